//! File input: reads plain files, gzip files and standard input, and resolves the files included by SQL
//! scripts.

use anyhow::{Context, Result};
use flate2::read::MultiGzDecoder;
use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
};
use tollgate_schema::ddl;

/// Resolves an included file relative to the script. Falls back to the current directory, as sqlcmd does.
pub fn resolve_include(script: Option<&Path>, name: &str) -> PathBuf {
    let sibling = script.and_then(Path::parent).map(|directory| directory.join(name));
    sibling.filter(|path| path.exists()).unwrap_or_else(|| name.into())
}

/// Reads a schema file and the files that it includes.
pub fn schema_file(path: &Path) -> Result<ddl::Source> {
    let name = path.display().to_string();
    let text = std::fs::read_to_string(path).with_context(|| format!("schema: {name} could not be read"))?;
    let mut find = |script: &str, name: &str| {
        let path = resolve_include(Some(Path::new(script)), name);
        Some((path.display().to_string(), std::fs::read_to_string(&path).ok()?))
    };

    ddl::Source::with_files(&name, &text, &mut find)
        .map_err(|(file, error)| anyhow::anyhow!("schema {file}: {error}"))
}

/// An input stream that decompresses gzip and tracks its progress.
pub struct Source {
    reader: BufReader<Box<dyn Read>>,
    /// File size before decompression. `None` for standard input.
    pub total_bytes: Option<u64>,
    /// Bytes read so far, before decompression.
    pub read_bytes: Arc<AtomicU64>,
}

struct Counting<R> {
    inner: R,
    read_bytes: Arc<AtomicU64>,
}

impl<R: Read> Read for Counting<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(out)?;
        self.read_bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

const BUFFER_BYTES: usize = 256 << 10;

/// A reader that runs another reader on its own thread, so that decompression overlaps with parsing.
struct ReadAhead {
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    current: io::Cursor<Vec<u8>>,
}

impl ReadAhead {
    fn new(mut inner: impl Read + Send + 'static) -> io::Result<ReadAhead> {
        let (sender, chunks) = mpsc::sync_channel(8);
        std::thread::Builder::new().name("read-ahead".to_string()).spawn(move || {
            loop {
                let mut chunk = Vec::with_capacity(BUFFER_BYTES);
                let read = inner.by_ref().take(BUFFER_BYTES as u64).read_to_end(&mut chunk);

                // The bytes before an error are delivered too.
                match (sender.send(Ok(chunk)), read) {
                    (Ok(()), Ok(1..)) => {}
                    (_, Err(error)) => {
                        let _ = sender.send(Err(error));
                        return;
                    }
                    _ => return,
                }
            }
        })?;

        Ok(ReadAhead { chunks, current: io::Cursor::default() })
    }
}

impl Read for ReadAhead {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.current.fill_buf()?.is_empty()
            && let Ok(chunk) = self.chunks.recv()
        {
            self.current = io::Cursor::new(chunk?);
        }
        self.current.read(out)
    }
}

impl Source {
    pub fn open(path: &Path) -> Result<Source> {
        let (inner, total_bytes): (Box<dyn Read + Send>, _) = if path == Path::new("-") {
            (Box::new(io::stdin()), None)
        } else {
            let file = File::open(path).with_context(|| format!("{} could not be opened", path.display()))?;
            let total = file.metadata().ok().map(|metadata| metadata.len());
            (Box::new(file), total)
        };
        let read_bytes = Arc::new(AtomicU64::new(0));
        let mut input = BufReader::new(Counting { inner, read_bytes: read_bytes.clone() });

        // The next read reports any error.
        let compressed = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("gz"))
            || input.fill_buf().is_ok_and(|start| start.starts_with(&[0x1f, 0x8b]));
        let input: Box<dyn Read> =
            if compressed { Box::new(ReadAhead::new(MultiGzDecoder::new(input))?) } else { Box::new(input) };
        Ok(Source { reader: BufReader::with_capacity(BUFFER_BYTES, input), total_bytes, read_bytes })
    }

    /// Skips `lines` lines and returns a reader for the rest.
    pub fn skip_lines(mut self, lines: u64) -> Result<impl BufRead> {
        for _ in 0..lines {
            let skipped = self.reader.skip_until(b'\n').context("the file cannot be read")?;
            if skipped == 0 {
                break;
            }
        }
        Ok(self.reader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, write::GzEncoder};
    use std::io::Write;

    #[test]
    fn reads_plain_and_gzip_files() {
        let temporary = tempfile::tempdir().unwrap();
        let text = "skipped\nkept\n";
        let plain = temporary.path().join("a.csv");
        std::fs::write(&plain, text).unwrap();

        let compressed = temporary.path().join("a.csv.gz");
        let mut encoder = GzEncoder::new(File::create(&compressed).unwrap(), Compression::fast());
        encoder.write_all(text.as_bytes()).unwrap();
        encoder.finish().unwrap();

        let misnamed = temporary.path().join("b.csv");
        std::fs::copy(&compressed, &misnamed).unwrap();

        for path in [plain, compressed, misnamed] {
            let source = Source::open(&path).unwrap();
            let total = source.total_bytes;
            let read = source.read_bytes.clone();
            let mut rest = String::new();
            source.skip_lines(1).unwrap().read_to_string(&mut rest).unwrap();
            assert_eq!(rest, "kept\n");
            assert_eq!(Some(read.load(Ordering::Relaxed)), total);
        }
    }

    #[test]
    fn missing_file_error_includes_path() {
        let error = Source::open(Path::new("no/such.csv")).err().expect("opening should fail");
        assert!(error.to_string().contains("no/such.csv"));
    }
}
