//! TLS handshake and file error tests, using generated certificates.

use super::*;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName},
};
use std::{fs, path::PathBuf};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::{TlsAcceptor, TlsConnector};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn signed(authority: &Authority) -> (rcgen::Certificate, KeyPair) {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    (params.signed_by(&key, authority).unwrap(), key)
}

struct Files {
    _directory: TempDir,
    authority: Authority,
    certificate: PathBuf,
    key: PathBuf,
    client_ca: PathBuf,
    garbage: PathBuf,
}

fn files() -> Files {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: String| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        path
    };

    let authority = authority();
    let (certificate, key) = signed(&authority);
    Files {
        certificate: write("server.pem", certificate.pem()),
        key: write("server.key", key.serialize_pem()),
        client_ca: write("ca.pem", authority.pem()),
        garbage: write("garbage.pem", "no PEM at all".to_owned()),
        authority,
        _directory: directory,
    }
}

/// Returns whether the handshake succeeds and a byte is echoed back.
fn can_connect(
    server: Arc<ServerConfig>,
    trusted: &Authority,
    client_issuer: Option<&Authority>,
    use_tls12: bool,
) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.der().clone()).unwrap();

    let versions = if use_tls12 { [&TLS12] } else { [&TLS13] };
    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&versions)
        .unwrap()
        .with_root_certificates(roots);
    let client = match client_issuer.map(signed) {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
            let chain: Vec<CertificateDer<'static>> = vec![certificate.der().clone()];
            builder.with_client_auth_cert(chain, key).unwrap()
        }
    };

    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let (near, far) = tokio::io::duplex(16 << 10);
        let serve = async {
            let mut stream = TlsAcceptor::from(server).accept(near).await?;
            let byte = stream.read_u8().await?;
            stream.write_u8(byte).await?;
            stream.flush().await
        };

        let request = async {
            let name = ServerName::try_from("localhost").unwrap();
            let mut stream = TlsConnector::from(Arc::new(client)).connect(name, far).await?;
            stream.write_u8(7).await?;
            stream.flush().await?;
            stream.read_u8().await
        };

        let (served, echoed) = tokio::join!(serve, request);
        served.is_ok() && echoed.is_ok_and(|byte| byte == 7)
    })
}

#[test]
fn handshakes_need_the_right_certificates() {
    let files = files();
    let untrusted = authority();
    let trusted = Some(&files.authority);
    let other = Some(&untrusted);
    let authorities = files.client_ca.as_path();

    for use_tls12 in [false, true] {
        for (clients, none_works, trusted_works, other_works) in [
            (ClientCertificates::None, true, true, true),
            (ClientCertificates::Optional { authorities }, true, true, false),
            (ClientCertificates::Required { authorities }, false, true, false),
        ] {
            let config = server_config(&files.certificate, &files.key, clients).unwrap();
            assert_eq!(
                can_connect(config.clone(), &files.authority, None, use_tls12),
                none_works,
                "{clients:?}"
            );
            assert_eq!(
                can_connect(config.clone(), &files.authority, trusted, use_tls12),
                trusted_works,
                "{clients:?}"
            );

            // With `ClientCertificates::None`, the server never requests the untrusted certificate.
            assert_eq!(
                can_connect(config.clone(), &files.authority, other, use_tls12),
                other_works,
                "{clients:?}"
            );
            assert!(
                !can_connect(config, &untrusted, trusted, use_tls12),
                "the client trusts another authority"
            );
        }
    }
}

#[test]
fn errors_name_the_file() {
    let files = files();
    let none = ClientCertificates::None;
    let error = |certificate: &Path, key: &Path, clients| {
        server_config(certificate, key, clients).unwrap_err().to_string()
    };
    let certificate = &*files.certificate;
    let key = &*files.key;
    let garbage = &*files.garbage;

    assert!(error(garbage, key, none).ends_with("garbage.pem: no CERTIFICATE found (expected PEM)"));
    assert!(error(certificate, garbage, none).contains("garbage.pem: no PRIVATE KEY"));
    assert!(error(certificate, certificate, none).contains("server.pem: no PRIVATE KEY"));

    let clients = ClientCertificates::Required { authorities: garbage };
    assert!(error(certificate, key, clients).contains("garbage.pem: no CERTIFICATE"));
    assert!(error(&garbage.with_file_name("absent"), key, none).contains("absent: cannot be read"));

    let broken = garbage.with_file_name("broken.pem");
    fs::write(&broken, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n").unwrap();
    assert!(error(&broken, key, none).contains("broken.pem: certificate 1: "));

    let clients = ClientCertificates::Optional { authorities: &broken };
    assert!(error(certificate, key, clients).contains("broken.pem: certificate 1: "));

    fs::write(&broken, "-----BEGIN CERTIFICATE-----\n!!!!\n-----END CERTIFICATE-----\n").unwrap();
    assert!(error(&broken, key, none).contains("broken.pem: not valid PEM: "));

    fs::write(&broken, "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n").unwrap();
    assert!(error(certificate, &broken, none).contains("broken.pem: the private key cannot be used"));

    fs::write(&broken, signed(&files.authority).1.serialize_pem()).unwrap();
    assert!(error(certificate, &broken, none).contains("server.pem: the first certificate does not match"));

    fs::write(&broken, vec![b'x'; (1 << 20) + 1]).unwrap();
    assert!(error(&broken, key, none).contains("larger than 1048576 bytes"));
}
