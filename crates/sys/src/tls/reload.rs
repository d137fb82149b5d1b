//! Reloads values built from certificate files when the files change, so that expiring certificates can be
//! replaced without a restart. Existing connections keep their certificates.

use super::TlsError;
use parking_lot::Mutex;
use std::{fs, path::PathBuf, time::SystemTime};

type Load<T> = Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>;

/// When each file was written, and its length; `None`: it is not there.
type Stamps = Vec<Option<(SystemTime, u64)>>;

pub struct Reloadable<T> {
    files: Vec<PathBuf>,
    load: Load<T>,
    stamps: Mutex<Stamps>,
    current: Mutex<T>,
}

fn stamps(files: &[PathBuf]) -> Stamps {
    let stamp = |file| fs::metadata(file).and_then(|found| Ok((found.modified()?, found.len()))).ok();
    files.iter().map(stamp).collect()
}

impl<T: Clone> Reloadable<T> {
    /// `files`: those that `load` reads.
    pub fn new(
        files: Vec<PathBuf>,
        load: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Reloadable<T>, TlsError> {
        let stamps = Mutex::new(stamps(&files));
        Ok(Reloadable { current: Mutex::new(load()?), files, load: Box::new(load), stamps })
    }

    pub fn get(&self) -> T {
        self.current.lock().clone()
    }

    /// Reads the files if one has changed. Files that do not fit, as while a certificate is replaced and its
    /// key is not yet, leave things as they are.
    pub fn renew(&self) {
        let now = stamps(&self.files);
        if std::mem::replace(&mut *self.stamps.lock(), now.clone()) == now {
            return;
        }
        match (self.load)() {
            Ok(renewed) => {
                *self.current.lock() = renewed;
                tracing::info!("{} is read again", self.files[0].display());
            }
            Err(error) => tracing::warn!("the certificate stays as it was: {error}"),
        }
    }
}
