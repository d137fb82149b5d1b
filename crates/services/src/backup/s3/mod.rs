//! A minimal client for S3-compatible object stores, used by backups and the Parquet export.
//!
//! It supports put, get, list and delete. Multipart uploads are not needed because large files are already
//! split into pieces. The submodules load credentials, sign requests and parse responses.

mod credentials;
pub mod responses;
mod signature;

use super::target::{NotFound, Target};
use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use credentials::CredentialSource;
use std::{path::PathBuf, time::Duration};
use tollgate_config::S3Config;
use tollgate_formats::url::escape;
use tollgate_sys::{
    clock,
    http_client::{Client, Request, Response, Url},
};

/// A lookup function for environment variables. It returns `None` for unset or empty variables.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Delays before retrying transient errors such as throttling. The caller handles longer outages.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];
/// Base request timeout. Uploads get one extra second per [`BYTES_PER_SECOND_MIN`] bytes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;
/// Download timeout. It is fixed because the object size is not known in advance.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(180);
/// Size limit of a downloaded object, far above the size of any piece or manifest.
const OBJECT_BYTES_MAX: usize = 64 << 20;
/// Maximum number of 1,000-object pages in a listing, as a guard against endless pagination.
const PAGES_MAX: usize = 20_000;
/// Number of concurrent requests. A single S3 connection transfers about 80 MB/s.
const PARALLEL_REQUESTS: usize = 8;

/// The objects under a prefix in a bucket.
pub(crate) struct Bucket {
    /// The location for use in messages: `s3://bucket/prefix`.
    display_url: String,
    /// The bucket's HTTP URL, without the prefix.
    url: Url,
    prefix: String,
    region: String,
    credentials: CredentialSource,
    client: Client,
}

impl Bucket {
    /// Creates a client without contacting the store.
    pub(crate) fn new(name: &str, prefix: &str, config: &S3Config) -> Result<Bucket> {
        let environment = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let (url, region) = locate(name, config, &environment)?;
        let configured = Some(config.ca.clone()).filter(|file| !file.as_os_str().is_empty());
        let ca_file = configured.or_else(|| environment("AWS_CA_BUNDLE").map(PathBuf::from));
        Ok(Bucket {
            display_url: format!("s3://{name}/{prefix}").trim_end_matches('/').to_string(),
            url,
            prefix: prefix.to_string(),
            region,
            credentials: CredentialSource::find(&config.credentials_file, &environment)?,
            client: Client::new(ca_file.as_deref())?,
        })
    }

    fn request(&self, method: &str, name: &str) -> Request {
        let parts: Vec<String> = format!("{}{name}", self.prefix).split('/').map(escape).collect();
        let url = self.url.join(&format!("/{}", parts.join("/")), "");
        Request { timeout: REQUEST_TIMEOUT, ..Request::new(method, url) }
    }

    fn put_request(&self, name: &str, content: Bytes) -> Request {
        let time_max = REQUEST_TIMEOUT + Duration::from_secs(content.len() as u64 / BYTES_PER_SECOND_MIN);
        Request { timeout: time_max, ..self.request("PUT", name).body(content) }
    }

    /// Writes an object unless it already exists, and returns whether it was written. A store without
    /// conditional writes overwrites the object.
    pub(crate) fn create(&self, name: &str, content: Bytes) -> Result<bool> {
        const PRECONDITION_FAILED: u16 = 412;
        const NOT_IMPLEMENTED: u16 = 501;
        let request = self.put_request(name, content);
        let conditional = request.clone().header("if-none-match", "*");
        let result = self.send_expecting(conditional, &[PRECONDITION_FAILED, NOT_IMPLEMENTED]);
        let is_new = result.and_then(|response| match response.status {
            NOT_IMPLEMENTED => self.send(request).map(|_| true),
            status => Ok(status != PRECONDITION_FAILED),
        });
        is_new.with_context(|| format!("cannot write {}/{name}", self.display_url))
    }

    /// Sends a request and returns the body of the successful response.
    fn send(&self, request: Request) -> Result<Bytes> {
        self.send_expecting(request, &[]).map(|response| response.body)
    }

    /// Sends a request and returns the response if its status is 2xx or in `statuses`. Transient errors are
    /// retried, which is safe because all requests are idempotent.
    fn send_expecting(&self, request: Request, statuses: &[u16]) -> Result<Response> {
        let mut pauses = RETRY_DELAYS.into_iter();
        loop {
            let credentials = self.credentials.current()?;
            let signed = signature::sign(request.clone(), &credentials, &self.region, clock::system_us());
            let (reason, is_transient) = match self.client.send_blocking(signed) {
                Ok(response) if (200..300).contains(&response.status) => return Ok(response),
                Ok(response) if statuses.contains(&response.status) => return Ok(response),
                Ok(response) if responses::is_no_such_key(response.status, &response.body) => bail!(NotFound),
                Ok(response) => {
                    let region = response.headers.get("x-amz-bucket-region").and_then(|v| v.to_str().ok());
                    let reason = responses::error_message(response.status, region, &response.body);
                    (reason, matches!(response.status, 408 | 429 | 500..))
                }
                Err(error) => (error.to_string(), true),
            };
            match pauses.next().filter(|_| is_transient) {
                Some(pause) => std::thread::park_timeout(pause),
                None => bail!("{}: {reason}", self.url),
            }
        }
    }

    fn objects(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let prefix = format!("{}{directory}/", self.prefix);
        let (mut found, mut continuation) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let query = format!("{continuation}delimiter=%2F&list-type=2&prefix={}", escape(&prefix));
            let request = Request::new("GET", Url { query, ..self.url.clone() });
            let page = responses::page(&self.send(Request { timeout: REQUEST_TIMEOUT, ..request })?)
                .with_context(|| format!("invalid S3 listing from {}", self.url))?;
            // Skip the placeholder object that web consoles create for a directory.
            let objects = page.objects.into_iter().filter(|(key, _)| *key != prefix);
            found.extend(objects.filter_map(|(key, bytes)| {
                Some((format!("{directory}/{}", key.strip_prefix(&prefix)?), bytes))
            }));
            let Some(next) = page.next else {
                found.sort_unstable();
                return Ok(found);
            };
            continuation = format!("continuation-token={}&", escape(&next));
        }
        bail!("the listing exceeds the page limit")
    }
}

/// Returns the URL and region of a bucket.
fn locate(name: &str, config: &S3Config, environment: Environment<'_>) -> Result<(Url, String)> {
    let setting = |configured: &str, variables: [&str; 2]| {
        let configured = (!configured.is_empty()).then(|| configured.to_string());
        configured.or_else(|| variables.into_iter().find_map(environment))
    };
    let region = setting(&config.region, ["AWS_REGION", "AWS_DEFAULT_REGION"]);
    let region = region.unwrap_or_else(|| "us-east-1".to_string());
    let is_name = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    ensure!(is_name, "invalid region {region:?}: expected a name such as eu-central-1");
    let host = format!("s3.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" });
    let url = match setting(&config.endpoint, ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]) {
        Some(endpoint) => format!("{}/{name}", endpoint.trim_end_matches('/')),
        // AWS's wildcard certificate does not match bucket names with dots, so use a path-style URL.
        None if name.contains('.') => format!("https://{host}/{name}"),
        None => format!("https://{name}.{host}"),
    };
    Ok((url.parse().map_err(|error| anyhow!("the endpoint of the object store {error}"))?, region))
}

impl Target for Bucket {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        let request = self.put_request(name, Bytes::copy_from_slice(content));
        self.send(request).map(drop).with_context(|| format!("cannot write {}/{name}", self.display_url))
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        let request = self.request("GET", name);
        self.send(Request { timeout: DOWNLOAD_TIMEOUT, response_bytes_max: OBJECT_BYTES_MAX, ..request })
            .with_context(|| format!("cannot read {}/{name}", self.display_url))
    }

    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        self.objects(directory).with_context(|| format!("cannot list {}/{directory}", self.display_url))
    }

    fn delete(&self, name: &str) -> Result<()> {
        let deleted = self.send(self.request("DELETE", name));
        deleted.map(drop).with_context(|| format!("cannot delete {}/{name}", self.display_url))
    }

    fn describe(&self) -> String {
        self.display_url.clone()
    }

    fn parallel_requests(&self) -> usize {
        PARALLEL_REQUESTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_url_follows_region_and_endpoint() {
        let url = |name: &str, endpoint: &str, variables: &[(&str, &str)]| {
            let environment = |name: &str| Some(variables.iter().find(|v| v.0 == name)?.1.to_string());
            let config = S3Config { endpoint: endpoint.to_string(), ..S3Config::default() };
            locate(name, &config, &environment).unwrap().0.to_string()
        };
        assert_eq!(url("b", "", &[]), "https://b.s3.us-east-1.amazonaws.com");
        assert_eq!(url("b.c", "", &[("AWS_REGION", "eu-west-1")]), "https://s3.eu-west-1.amazonaws.com/b.c");
        let custom_endpoint = [("AWS_ENDPOINT_URL", "http://minio:9000/")];
        assert_eq!(url("b", "", &custom_endpoint), "http://minio:9000/b");
        assert_eq!(url("b", "https://ceph", &custom_endpoint), "https://ceph/b");
    }
}
