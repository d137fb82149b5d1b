//! Errors in TLS certificate and key files. The messages never contain key material.

use std::path::{Path, PathBuf};
use thiserror::Error;

/// An error in a TLS file, with the file's path.
#[derive(Debug, Error)]
#[error("{}: {fault}", file.display())]
pub struct TlsError {
    pub file: PathBuf,
    #[source]
    pub fault: TlsFault,
}

/// The problem with a TLS file.
#[derive(Debug, Error)]
pub enum TlsFault {
    #[error("cannot be read: {0}")]
    Read(std::io::Error),
    #[error("file is larger than {bytes_max} bytes")]
    TooLarge { bytes_max: u64 },
    #[error("not valid PEM: {0}")]
    Pem(String),
    #[error("no CERTIFICATE found (expected PEM)")]
    NoCertificate,
    #[error("no PRIVATE KEY found (expected PEM without a passphrase)")]
    NoKey,
    #[error("more than one PRIVATE KEY found")]
    SeveralKeys,
    #[error("certificate {number}: {reason}")]
    Certificate { number: usize, reason: String },
    #[error("the private key cannot be used: {0}")]
    Key(String),
    #[error("the first certificate does not match the private key in {}", key.display())]
    KeyMismatch { key: PathBuf },
    #[error("{0}")]
    Setup(String),
}

impl TlsFault {
    pub(super) fn in_file(self, file: &Path) -> TlsError {
        TlsError { file: file.to_owned(), fault: self }
    }
}
