//! Tests of the HTTP client against a stub server that sends one canned response.

use super::{builder::Peer, url::UrlError, *};
use rcgen::{CertificateParams, KeyPair};
use std::net::SocketAddr;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

const OK: &[u8] = b"HTTP/1.1 200 OK\r\nETag: x\r\nContent-Length: 2\r\n\r\n{}";

fn run<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(future)
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    (listener, address)
}

/// Reads one request ending in `body`, sends `response`, and closes the stream. Returns the request.
async fn respond_once(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: &[u8]) -> String {
    let mut received = Vec::new();
    while !received.ends_with(b"body") {
        assert_ne!(stream.read_buf(&mut received).await.expect("read"), 0, "truncated request");
    }

    stream.write_all(response).await.expect("write");
    stream.shutdown().await.expect("shutdown");
    String::from_utf8(received).expect("valid UTF-8")
}

fn request(url: &str) -> Request {
    Request::new("POST", url.parse().expect("a URL")).header("x-key", "secret").body("body")
}

/// Sends a request to a server that replies with `response`. Returns the result and the raw request.
fn exchange(response: &[u8]) -> (Result<Response, RequestError>, String) {
    run(async {
        let (listener, address) = listen().await;
        let serve = async { respond_once(listener.accept().await.expect("a connection").0, response).await };
        let request = Request { response_bytes_max: 2, ..request(&format!("http://{address}/a%2Fb?x=1")) };
        let client = Client::new(None).expect("a client");
        tokio::join!(client.send(request), serve)
    })
}

#[test]
fn request_and_response_round_trip() {
    let (response, received) = exchange(OK);
    let response = response.unwrap();
    assert_eq!((response.status, &response.body[..]), (200, &b"{}"[..]));
    assert_eq!(response.headers["etag"], "x");
    assert!(received.starts_with("POST /a%2Fb?x=1 HTTP/1.1\r\n"), "{received}");
    assert!(received.contains("x-key: secret\r\n"), "{received}");
}

#[test]
fn invalid_responses_fail_without_leaking_secrets() {
    let long = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{ }";
    for (response, part) in
        [(&b"nonsense\r\n\r\n"[..], "invalid HTTP version"), (b"", "closed"), (long, "length limit")]
    {
        let text = exchange(response).0.unwrap_err().to_string();
        assert!(text.contains(part), "{part}: {text}");
        assert!(!text.contains("x=1") && !text.contains("secret"), "{text}");
    }
}

#[test]
fn unresponsive_server_times_out() {
    run(async {
        let (_listener, address) = listen().await;
        let request = Request { timeout: Duration::from_millis(20), ..request(&format!("http://{address}")) };
        let error = Client::new(None).unwrap().send(request).await.unwrap_err();
        assert!(error.to_string().contains("no response within"), "{error}");
    });
}

#[test]
fn tls_requires_trusted_ca() {
    let directory = tempfile::tempdir().unwrap();
    let chain = directory.path().join("server.pem");
    let private = directory.path().join("server.key");
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["127.0.0.1".to_string()]).unwrap().self_signed(&key).unwrap();

    std::fs::write(&chain, certificate.pem()).unwrap();
    std::fs::write(&private, key.serialize_pem()).unwrap();
    let server = tls::server_config(&chain, &private, tls::ClientCertificates::None).unwrap();

    run(async {
        let (listener, address) = listen().await;
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if let Ok(stream) = TlsAcceptor::from(server.clone()).accept(stream).await {
                    respond_once(stream, OK).await;
                }
            }
        });

        let request = request(&format!("https://{address}"));
        assert_eq!(Client::new(Some(&chain)).unwrap().send(request.clone()).await.unwrap().status, 200);

        let error = Client::new(None).unwrap().send(request).await.unwrap_err().to_string();
        assert!(error.contains("certificate"), "expected an untrusted certificate: {error}");
    });
}

#[test]
fn urls_are_parsed_and_validated() {
    let url: Url = "https://[::1]:9000/base/?key=secret".parse().unwrap();
    assert_eq!((url.host.as_str(), url.port, url.query.as_str()), ("[::1]", 9000, "key=secret"));
    assert_eq!(url.to_string(), "https://[::1]:9000/base");
    assert_eq!(url.join("/a", "b=c").to_reqwest().unwrap().as_str(), "https://[::1]:9000/base/a?b=c");

    let usual: Url = "https://host:443".parse().unwrap();
    assert_eq!((usual.authority().as_str(), usual.to_reqwest().unwrap().path()), ("host", "/"));

    for (text, error) in [
        ("host:80", UrlError::Scheme),
        ("ftp://host", UrlError::Scheme),
        ("http://", UrlError::Malformed),
        ("http://host:99999", UrlError::Malformed),
        ("http://u:p@host", UrlError::User),
    ] {
        assert_eq!(text.parse::<Url>(), Err(error), "{text}");
    }
}

#[test]
fn redirects_are_not_followed() {
    let redirect = b"HTTP/1.1 307 Moved\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n";
    assert_eq!(exchange(redirect).0.unwrap().status, 307);
}

#[test]
fn paths_cannot_escape_the_base_url() {
    let base: Url = "http://host/base".parse().unwrap();
    for path in ["/../admin", "/%2E%2e/admin", "/a/.", "/..\\admin"] {
        assert_eq!(base.join(path, "").to_reqwest(), Err(UrlError::Traversal), "{path}");
    }
    assert_eq!(base.join("/a..b/", "").to_reqwest().unwrap().path(), "/base/a..b/");
}

#[test]
fn local_hosts_are_recognized() {
    let is_local = |host: &str| format!("http://{host}").parse::<Url>().unwrap().is_local();
    assert_eq!(["LocalHost", "127.0.0.2", "[::1]", "0.0.0.0"].map(is_local), [true; 4]);
    assert_eq!(["localhost.example.com", "10.0.0.1"].map(is_local), [false; 2]);
}

#[test]
fn loopback_services_bypass_the_proxy_only_over_plain_http() {
    let urls = ["http://127.0.0.1", "https://127.0.0.1", "http://remote", "https://remote"];
    let bypasses = |peer: Peer| urls.map(|url| peer.bypasses_proxy(&url.parse::<Url>().unwrap()));
    assert_eq!(bypasses(Peer::Service), [true, false, false, false]);
    assert_eq!(bypasses(Peer::Node), [true, true, false, false]);
}

#[test]
fn metadata_services_bypass_the_proxy() {
    let bypasses = |host: &str| Peer::Service.bypasses_proxy(&format!("http://{host}").parse().unwrap());
    let hosts = ["169.254.169.254", "169.254.170.23", "[fd00:ec2::254]", "metadata.google.internal"];
    assert_eq!(hosts.map(bypasses), [true; 4]);
    assert_eq!(["169.253.0.1", "[fd00::1]"].map(bypasses), [false; 2]);
}

#[test]
fn metadata_addresses_are_recognized_in_every_ipv6_encoding() {
    let is_metadata = |address: &str| url::is_metadata_address(address.parse().unwrap());
    for address in [
        "::ffff:169.254.169.254",
        "::169.254.169.254",
        "::ffff:0:a9fe:a9fe",
        "64:ff9b::a9fe:a9fe",
        "64:ff9b:1:a9fe:a9:fe00::",
        "2002:a9fe:a9fe::1",
        "2001:0:808:808::5601:5601",
        "2001:db8::5efe:a9fe:a9fe",
        "::ffff:100.100.100.200",
        "fe80::1",
    ] {
        assert!(is_metadata(address), "{address}");
    }

    for address in ["::1", "::ffff:10.0.0.1", "64:ff9b::808:808", "2002:808:808::1", "2001:db8::a9fe:a9fe"] {
        assert!(!is_metadata(address), "{address}");
    }
}

#[test]
fn guarded_host_must_not_resolve_to_a_metadata_address() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let resolves = |host: &str, name: &str| {
        let resolver = GuardedResolver { host: host.to_string() };
        runtime.block_on(resolver.resolve(name.parse().unwrap())).is_ok()
    };

    assert!(!resolves("169.254.169.254", "169.254.169.254"));
    assert!(resolves("10.0.0.1", "10.0.0.1"));
    assert!(resolves("hooks.example", "169.254.0.1"), "a proxy may have any address");
}
