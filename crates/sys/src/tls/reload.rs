//! Reloads values built from certificate files when the files change, so that expiring certificates can be
//! replaced without a restart. Existing connections keep their certificates.

use super::TlsError;
use parking_lot::Mutex;
use std::{fs, path::PathBuf, time::SystemTime};

type Load<T> = Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>;

/// The modification time and size of each file, or `None` if it is missing.
type Stamps = Vec<Option<(SystemTime, u64)>>;

/// A value that is built from files and can be rebuilt when they change.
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
    /// Loads the initial value. `files` lists the files that `load` reads.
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

    /// Reloads the value if any file has changed since it was loaded.
    ///
    /// # Errors
    ///
    /// Fails if, for example, a certificate has been replaced but its key has not. The current value is kept.
    pub fn reload(&self) -> Result<(), TlsError> {
        let now = stamps(&self.files);
        if *self.stamps.lock() == now {
            return Ok(());
        }

        *self.current.lock() = (self.load)()?;
        *self.stamps.lock() = now;
        tracing::info!("reloaded {}", self.files[0].display());
        Ok(())
    }
}
