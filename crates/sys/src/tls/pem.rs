//! Reads certificates and private keys from PEM files.

use super::error::{TlsError, TlsFault};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use std::{fs::File, io::Read, path::Path};

/// Maximum file size. Even a bundle of all public CAs is under 500 KB.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads all certificates in `file`, in order. Fails if there are none.
pub(super) fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bytes = read(file)?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let certificates = certificates.map_err(|error| TlsFault::Pem(error.to_string()).in_file(file))?;
    if certificates.is_empty() { Err(TlsFault::NoCertificate.in_file(file)) } else { Ok(certificates) }
}

/// Reads the private key in `file`. Fails unless there is exactly one.
pub(super) fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let bytes = read(file)?;
    let mut keys = PrivateKeyDer::pem_slice_iter(&bytes);
    let key = keys.next().ok_or_else(|| TlsFault::NoKey.in_file(file))?;
    let key = key.map_err(|error| TlsFault::Pem(error.to_string()).in_file(file))?;
    if keys.next().is_some() { Err(TlsFault::SeveralKeys.in_file(file)) } else { Ok(key) }
}

fn read(file: &Path) -> Result<Vec<u8>, TlsError> {
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|opened| opened.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| TlsFault::Read(error).in_file(file))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(TlsFault::TooLarge { bytes_max: FILE_BYTES_MAX }.in_file(file));
    }

    Ok(bytes)
}
