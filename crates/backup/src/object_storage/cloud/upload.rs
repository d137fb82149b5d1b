//! Creates objects of any size, buffering one part at a time.

use super::{CloudBucket, failure::Failure};
use crate::object_storage::NewFile;
use anyhow::{Context, Result};
use object_store::{MultipartUpload, ObjectStoreExt, PutMode, PutPayload, path::Path};
use std::io::{self, Write};

/// Size of each part but the last. S3 and Google Cloud Storage allow 10,000 parts.
pub(super) const PART_BYTES: usize = 16 << 20;

/// An object that is being written. It must be discarded after an error.
pub(super) struct Upload<'a> {
    bucket: &'a CloudBucket,
    directory: String,
    /// The object's name, including the directory.
    name: String,
    key: Path,
    buffer: Vec<u8>,
    /// The incomplete multipart upload, once the content exceeds one part.
    parts: Option<Box<dyn MultipartUpload>>,
}

impl<'a> Upload<'a> {
    pub(super) fn new(bucket: &'a CloudBucket, directory: &str, name: &str) -> Result<Upload<'a>> {
        let name = format!("{directory}/{name}");
        Ok(Upload {
            bucket,
            directory: directory.to_string(),
            key: bucket.key(&name)?,
            name,
            buffer: Vec::new(),
            parts: None,
        })
    }

    fn send_part(&mut self) -> Result<(), Failure> {
        let content = std::mem::take(&mut self.buffer).into();
        let parts = match &mut self.parts {
            Some(parts) => parts,
            none => none.insert(self.bucket.run(self.bucket.store.put_multipart(&self.key))?),
        };
        self.bucket.run(parts.put_part(content))
    }

    fn finish(&mut self) -> Result<bool> {
        let bucket = self.bucket;
        let content = PutPayload::from(std::mem::take(&mut self.buffer));
        if self.parts.is_none() {
            match bucket.run(bucket.store.put_opts(&self.key, content.clone(), PutMode::Create.into())) {
                Ok(_) => return Ok(true),
                Err(failure) if failure.already_exists() => return Ok(false),
                Err(failure) if failure.is_unsupported() || failure.is_retained() => {}
                Err(failure) => return Err(failure.into()),
            }
        }

        // Without a conditional write, check first. A listing does not require permission to read objects.
        if bucket.objects(&self.directory)?.iter().any(|(name, _)| *name == self.name) {
            return Ok(false);
        }

        match &mut self.parts {
            Some(parts) => bucket.run(parts.put_part(content)).and_then(|()| bucket.run(parts.complete()))?,
            None => bucket.run(bucket.store.put(&self.key, content))?,
        };

        self.parts = None;
        Ok(true)
    }

    fn error_context(&self) -> String {
        format!("cannot write {}/{}", self.bucket.location, self.name)
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == PART_BYTES && !bytes.is_empty() {
            self.send_part()
                .map_err(|failure| io::Error::other(format!("{}: {failure}", self.error_context())))?;
        }

        let count = bytes.len().min(PART_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl NewFile for Upload<'_> {
    fn publish(mut self: Box<Self>) -> Result<bool> {
        self.finish().with_context(|| self.error_context())
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        if let Some(parts) = &mut self.parts
            && let Err(failure) = self.bucket.run(parts.abort())
        {
            tracing::debug!("cannot abort the upload of {}: {failure}", self.name);
        }
    }
}
