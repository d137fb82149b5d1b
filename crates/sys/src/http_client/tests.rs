//! The client against a server that answers once, rightly or not.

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

/// Answers one request, which ends in `body`, with some bytes and closes; what was asked.
async fn answer_once(mut stream: impl AsyncRead + AsyncWrite + Unpin, answer: &[u8]) -> String {
    let mut asked = Vec::new();
    while !asked.ends_with(b"body") {
        assert_ne!(stream.read_buf(&mut asked).await.expect("it can be read"), 0, "the request is cut");
    }
    stream.write_all(answer).await.expect("it can be written");
    stream.shutdown().await.expect("it can be closed");
    String::from_utf8(asked).expect("a text")
}

fn request(url: &str) -> Request {
    Request::new("POST", url.parse().expect("a URL")).header("x-key", "secret").body("body")
}

/// What became of a request that is answered so, and what was asked.
fn asked(answer: &[u8]) -> (Result<Response, RequestError>, String) {
    run(async {
        let (listener, at) = listen().await;
        let serve = async { answer_once(listener.accept().await.expect("a connection").0, answer).await };
        let request = Request { answer_bytes_max: 2, ..request(&format!("http://{at}/a%2Fb?x=1")) };
        let client = Client::new(None).expect("nothing is read yet");
        tokio::join!(client.send(request), serve)
    })
}

#[test]
fn what_is_asked_and_answered() {
    let (response, asked) = asked(OK);
    let response = response.unwrap();
    assert_eq!((response.status, &response.body[..]), (200, &b"{}"[..]));
    assert_eq!(response.headers["etag"], "x");
    assert!(asked.starts_with("POST /a%2Fb?x=1 HTTP/1.1\r\nhost: 127.0.0.1:"), "{asked}");
    assert!(asked.contains("x-key: secret\r\n"), "{asked}");
}

#[test]
fn answers_that_are_none() {
    let long = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{ }";
    for (answer, part) in
        [(&b"nonsense\r\n\r\n"[..], "invalid HTTP version"), (b"", "closed"), (long, "length limit")]
    {
        let text = asked(answer).0.unwrap_err().to_string();
        assert!(text.contains(part), "{part}: {text}");
        assert!(!text.contains("x=1") && !text.contains("secret"), "{text}");
    }
}

#[test]
fn a_server_that_never_answers_is_given_up_on() {
    run(async {
        let (_listener, at) = listen().await;
        let request = Request { time_max: Duration::from_millis(20), ..request(&format!("http://{at}")) };
        let error = Client::new(None).unwrap().send(request).await.unwrap_err();
        assert!(error.to_string().contains("did not answer"), "{error}");
    });
}

#[test]
fn over_tls_only_a_server_of_a_known_authority_is_spoken_to() {
    let directory = tempfile::tempdir().unwrap();
    let (chain, private) = (directory.path().join("server.pem"), directory.path().join("server.key"));
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["127.0.0.1".to_string()]).unwrap().self_signed(&key).unwrap();
    std::fs::write(&chain, certificate.pem()).unwrap();
    std::fs::write(&private, key.serialize_pem()).unwrap();
    let server = tls::server_config(&chain, &private, tls::ClientCertificates::None).unwrap();
    run(async {
        let (listener, at) = listen().await;
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if let Ok(stream) = TlsAcceptor::from(server.clone()).accept(stream).await {
                    answer_once(stream, OK).await;
                }
            }
        });
        let request = request(&format!("https://{at}"));
        assert_eq!(Client::new(Some(&chain)).unwrap().send(request.clone()).await.unwrap().status, 200);
        let error = Client::new(None).unwrap().send(request).await.unwrap_err().to_string();
        assert!(error.contains("certificate"), "the system does not know it: {error}");
    });
}

#[test]
fn urls() {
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
    assert_eq!(asked(redirect).0.unwrap().status, 307);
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
