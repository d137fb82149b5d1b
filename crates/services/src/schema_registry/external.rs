//! A registry that is somewhere else, asked over HTTP. What is learned is remembered by whoever asked.

use super::{RegistryResponse, Request, SchemasError, core::CONTENT_TYPE};
use anyhow::Context;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use tollgate_config::schema_registry::SchemaRegistryConfig;
use tollgate_sys::http_client::{self, Client, Url};

/// The address of another registry, and how to log in there.
pub(crate) struct External {
    url: String,
    location: Url,
    client: Client,
    authorization: Option<String>,
}

impl External {
    /// `None`: the configuration names no other registry.
    pub(super) fn new(config: &SchemaRegistryConfig) -> anyhow::Result<Option<External>> {
        let Some(location) = config.location()? else { return Ok(None) };
        let authorities = Some(config.ca.as_path()).filter(|file| !file.as_os_str().is_empty());
        let client = Client::new(authorities).context("[schema_registry]")?;
        let authorization = config.password.as_ref().map(|password| {
            let pair = format!("{}:{}", config.user, password.reveal());
            format!("Basic {}", BASE64_STANDARD.encode(pair))
        });
        Ok(Some(External { url: config.url.clone(), location, client, authorization }))
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    pub(super) async fn answer(&self, request: Request) -> Result<RegistryResponse, SchemasError> {
        let url = self.location.join(&request.path, &request.query);
        let mut request = http_client::Request::new(&request.method, url)
            .header("accept", CONTENT_TYPE)
            .header("content-type", CONTENT_TYPE)
            .body(request.body);
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        match self.client.send(request).await {
            Ok(response) => Ok(RegistryResponse { status: response.status, body: response.body.to_vec() }),
            Err(error) => Err(SchemasError::External { url: self.url.clone(), reason: error.to_string() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}";

    /// What became of a request that is answered so, what was asked, and where.
    fn asked(keys: &str, answer: &[u8]) -> (Result<RegistryResponse, SchemasError>, String, String) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let at = listener.local_addr().unwrap();
            let config = toml::from_str(&format!("url = 'http://{at}/base/'\n{keys}")).unwrap();
            let external = External::new(&config).unwrap().expect("it is elsewhere");
            let serve = async {
                let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
                while !request.ends_with(b"body") {
                    assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
                }
                stream.write_all(answer).await.unwrap();
                String::from_utf8(request).unwrap()
            };
            let (method, path, query) = ("POST".into(), "/subjects/a%2Fb".into(), "x=1".into());
            let request = Request { method, path, query, body: b"body".to_vec() };
            let (answer, asked) = tokio::join!(external.answer(request), serve);
            (answer, asked, at.to_string())
        })
    }

    #[test]
    fn what_is_asked_and_answered() {
        let (answer, asked, _) = asked("user = 'u'\npassword = 'p'", OK);
        assert_eq!(answer, Ok(RegistryResponse { status: 200, body: b"{}".to_vec() }));
        assert!(asked.starts_with("POST /base/subjects/a%2Fb?x=1 HTTP/1.1\r\n"), "{asked}");
        assert!(asked.contains("authorization: Basic dTpw\r\n"), "{asked}");
    }

    #[test]
    fn an_answer_that_is_none_says_where_it_comes_from() {
        let (failed, _, at) = asked("", b"nonsense\r\n\r\n");
        let text = failed.unwrap_err().to_string();
        assert!(text.contains("invalid HTTP version") && text.contains(&at), "{text}");
    }
}
