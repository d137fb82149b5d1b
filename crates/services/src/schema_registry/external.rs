//! An HTTP client for an external schema registry. Callers are responsible for caching.

use super::{RegistryResponse, Request, SchemasError, core::CONTENT_TYPE};
use anyhow::Context;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use tollgate_config::schema_registry::SchemaRegistryConfig;
use tollgate_sys::http_client::{self, Client, Url};

/// The address and credentials of an external registry.
pub(crate) struct External {
    url: String,
    location: Url,
    client: Client,
    authorization: Option<String>,
}

impl External {
    /// Creates a client, or returns `None` if no external registry is configured.
    pub(super) fn new(config: &SchemaRegistryConfig) -> anyhow::Result<Option<External>> {
        let Some(location) = config.location()? else { return Ok(None) };
        let ca_file = if config.ca.as_os_str().is_empty() { None } else { Some(config.ca.as_path()) };
        let client = Client::new(ca_file).context("[schema_registry]")?;
        let authorization = config.password.as_ref().map(|password| {
            let pair = format!("{}:{}", config.user, password.reveal());
            format!("Basic {}", BASE64_STANDARD.encode(pair))
        });

        Ok(Some(External { url: config.url.clone(), location, client, authorization }))
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    pub(super) async fn handle(&self, request: Request) -> Result<RegistryResponse, SchemasError> {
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

    /// Sends a request to a mock registry that replies with `response`. Returns the result, the raw request
    /// and the mock's address.
    fn exchange(keys: &str, response: &[u8]) -> (Result<RegistryResponse, SchemasError>, String, String) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let config = toml::from_str(&format!("url = 'http://{address}/base/'\n{keys}")).unwrap();
            let external = External::new(&config).unwrap().expect("a URL is configured");
            let serve = async {
                let mut stream = listener.accept().await.unwrap().0;
                let mut request = Vec::new();
                while !request.ends_with(b"body") {
                    assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
                }

                stream.write_all(response).await.unwrap();
                String::from_utf8(request).unwrap()
            };

            let request = Request {
                method: "POST".into(),
                path: "/subjects/a%2Fb".into(),
                query: "x=1".into(),
                body: b"body".to_vec(),
            };
            let (response, sent) = tokio::join!(external.handle(request), serve);
            (response, sent, address.to_string())
        })
    }

    #[test]
    fn request_includes_base_path_and_credentials() {
        let (response, sent, _) = exchange("user = 'u'\npassword = 'p'", OK);
        assert_eq!(response, Ok(RegistryResponse { status: 200, body: b"{}".to_vec() }));
        assert!(sent.starts_with("POST /base/subjects/a%2Fb?x=1 HTTP/1.1\r\n"), "{sent}");
        assert!(sent.contains("authorization: Basic dTpw\r\n"), "{sent}");
    }

    #[test]
    fn malformed_response_error_names_the_registry() {
        let (failed, _, address) = exchange("", b"nonsense\r\n\r\n");
        let text = failed.unwrap_err().to_string();
        assert!(text.contains("invalid HTTP version") && text.contains(&address), "{text}");
    }
}
