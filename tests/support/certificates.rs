//! A test certificate authority that issues certificates as PEM files.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use std::{fs, path::PathBuf};
use tempfile::TempDir;

/// A self-signed CA. Its files are deleted when it is dropped.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    directory: TempDir,
}

impl Authority {
    pub(crate) fn new() -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "an authority of the tests");
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];

        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        let authority =
            Authority { issuer: Issuer::new(params, key), directory: tempfile::tempdir().unwrap() };
        fs::write(authority.file(), certificate).unwrap();
        authority
    }

    /// Returns the path of the CA certificate.
    pub(crate) fn file(&self) -> PathBuf {
        self.directory.path().join("ca.pem")
    }

    /// Issues a localhost certificate with the given common name. Returns the certificate and key paths.
    pub(crate) fn issue(&self, name: &str) -> (PathBuf, PathBuf) {
        let mut params = CertificateParams::new(["localhost", "127.0.0.1"].map(String::from)).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.use_authority_key_identifier_extension = true;

        let key = KeyPair::generate().unwrap();
        let certificate_path = self.directory.path().join(format!("{name}.pem"));
        let key_path = self.directory.path().join(format!("{name}.key"));
        fs::write(&certificate_path, params.signed_by(&key, &self.issuer).unwrap().pem()).unwrap();
        fs::write(&key_path, key.serialize_pem()).unwrap();
        (certificate_path, key_path)
    }

    /// Returns a `[tls]` configuration section, to which more keys can be appended.
    pub(crate) fn section(&self) -> String {
        let (certificate, key) = self.issue("server");
        format!("[tls]\ncertificate = {certificate:?}\nkey = {key:?}\n")
    }
}
