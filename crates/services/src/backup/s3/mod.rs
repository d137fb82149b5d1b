//! Backups in a bucket of S3, or of a store that speaks as it does. Four requests are all that is used: put,
//! get, list and delete. A large file is in pieces already, each an object, so none needs a multipart upload.
//! The lake writes its files by the same client.
//!
//! [`credentials`]: who asks; [`signature`]: the proof of that; [`responses`]: what the store says.
//! It never knows: what is in an object.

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

/// Gives the value of a variable that is set and not empty.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A store says now and then that it is busy; one that is away is the caller's to try again.
const PAUSES_BEFORE_RETRIES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];
/// A request takes at most so long, and a second more for each [`BYTES_PER_SECOND_MIN`] that it sends.
const REQUEST_MAX: Duration = Duration::from_secs(15);
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;
/// How long an object will be is not known before it is read.
const READING_MAX: Duration = Duration::from_secs(180);
/// Far more than a piece or a manifest has.
const OBJECT_BYTES_MAX: usize = 64 << 20;
/// Of a thousand objects each; a listing that goes on beyond them never ends.
const PAGES_MAX: usize = 20_000;
/// One connection to S3 carries some 80 MB a second.
const PARALLEL_REQUESTS: usize = 8;

/// The objects under a prefix in a bucket.
pub(crate) struct Bucket {
    /// `s3://bucket/prefix`.
    shown: String,
    /// Of the bucket itself.
    url: Url,
    prefix: String,
    region: String,
    credentials: CredentialSource,
    client: Client,
}

impl Bucket {
    /// Asks the store nothing yet.
    pub(crate) fn new(name: &str, prefix: &str, config: &S3Config) -> Result<Bucket> {
        let environment = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let (url, region) = locate(name, config, &environment)?;
        let named = Some(config.ca.clone()).filter(|file| !file.as_os_str().is_empty());
        let authorities = named.or_else(|| environment("AWS_CA_BUNDLE").map(PathBuf::from));
        Ok(Bucket {
            shown: format!("s3://{name}/{prefix}").trim_end_matches('/').to_string(),
            url,
            prefix: prefix.to_string(),
            region,
            credentials: CredentialSource::find(&config.credentials_file, &environment)?,
            client: Client::new(authorities.as_deref())?,
        })
    }

    fn request(&self, method: &str, name: &str) -> Request {
        let parts: Vec<String> = format!("{}{name}", self.prefix).split('/').map(escape).collect();
        let url = self.url.join(&format!("/{}", parts.join("/")), "");
        Request { time_max: REQUEST_MAX, ..Request::new(method, url) }
    }

    fn put_request(&self, name: &str, content: Bytes) -> Request {
        let time_max = REQUEST_MAX + Duration::from_secs(content.len() as u64 / BYTES_PER_SECOND_MIN);
        Request { time_max, ..self.request("PUT", name).body(content) }
    }

    /// Writes an object unless there is one of that name; whether it did. A store that knows no conditions
    /// replaces the object.
    pub(crate) fn create(&self, name: &str, content: Bytes) -> Result<bool> {
        const PRECONDITION_FAILED: u16 = 412;
        const NOT_IMPLEMENTED: u16 = 501;
        let request = self.put_request(name, content);
        let conditional = request.clone().header("if-none-match", "*");
        let answer = self.send_expecting(conditional, &[PRECONDITION_FAILED, NOT_IMPLEMENTED]);
        let is_new = answer.and_then(|response| match response.status {
            NOT_IMPLEMENTED => self.send(request).map(|_| true),
            status => Ok(status != PRECONDITION_FAILED),
        });
        is_new.with_context(|| format!("{}/{name} could not be written", self.shown))
    }

    /// The body of a success. Each of the four requests may be repeated without harm.
    fn send(&self, request: Request) -> Result<Bytes> {
        self.send_expecting(request, &[]).map(|response| response.body)
    }

    /// A success, or an answer with one of these statuses.
    fn send_expecting(&self, request: Request, statuses: &[u16]) -> Result<Response> {
        let mut pauses = PAUSES_BEFORE_RETRIES.into_iter();
        loop {
            let credentials = self.credentials.current()?;
            let signed = signature::sign(request.clone(), &credentials, &self.region, clock::system_us());
            let (reason, may_pass) = match self.client.send_blocking(signed) {
                Ok(response) if (200..300).contains(&response.status) => return Ok(response),
                Ok(response) if statuses.contains(&response.status) => return Ok(response),
                Ok(response) if responses::is_no_such_key(response.status, &response.body) => bail!(NotFound),
                Ok(response) => {
                    let region = response.headers.get("x-amz-bucket-region").and_then(|v| v.to_str().ok());
                    let reason = responses::refusal(response.status, region, &response.body);
                    (reason, matches!(response.status, 408 | 429 | 500..))
                }
                Err(error) => (error.to_string(), true),
            };
            match pauses.next().filter(|_| may_pass) {
                Some(pause) => std::thread::park_timeout(pause),
                None => bail!("{}: {reason}", self.url),
            }
        }
    }

    fn objects(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        let prefix = format!("{}{folder}/", self.prefix);
        let (mut found, mut continuation) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let query = format!("{continuation}delimiter=%2F&list-type=2&prefix={}", escape(&prefix));
            let request = Request::new("GET", Url { query, ..self.url.clone() });
            let page = responses::page(&self.send(Request { time_max: REQUEST_MAX, ..request })?)
                .with_context(|| format!("the answer of {} is no listing of S3", self.url))?;
            // Consoles show a folder as an object with the folder's own name.
            let objects = page.objects.into_iter().filter(|(key, _)| *key != prefix);
            found.extend(objects.filter_map(|(key, bytes)| {
                Some((format!("{folder}/{}", key.strip_prefix(&prefix)?), bytes))
            }));
            let Some(next) = page.next else {
                found.sort_unstable();
                return Ok(found);
            };
            continuation = format!("continuation-token={}&", escape(&next));
        }
        bail!("the listing has no end")
    }
}

/// The URL of a bucket, and its region.
fn locate(name: &str, config: &S3Config, environment: Environment<'_>) -> Result<(Url, String)> {
    let setting = |configured: &str, variables: [&str; 2]| {
        let configured = (!configured.is_empty()).then(|| configured.to_string());
        configured.or_else(|| variables.into_iter().find_map(environment))
    };
    let region = setting(&config.region, ["AWS_REGION", "AWS_DEFAULT_REGION"]);
    let region = region.unwrap_or_else(|| "us-east-1".to_string());
    let is_name = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    ensure!(is_name, "the region {region:?} is no name such as eu-central-1");
    let host = format!("s3.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" });
    let url = match setting(&config.endpoint, ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]) {
        Some(endpoint) => format!("{}/{name}", endpoint.trim_end_matches('/')),
        // AWS's certificate does not cover a name with dots.
        None if name.contains('.') => format!("https://{host}/{name}"),
        None => format!("https://{name}.{host}"),
    };
    Ok((url.parse().map_err(|error| anyhow!("the endpoint of the object store {error}"))?, region))
}

impl Target for Bucket {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        let request = self.put_request(name, Bytes::copy_from_slice(content));
        self.send(request).map(drop).with_context(|| format!("{}/{name} could not be written", self.shown))
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        let request = self.request("GET", name);
        self.send(Request { time_max: READING_MAX, answer_bytes_max: OBJECT_BYTES_MAX, ..request })
            .with_context(|| format!("{}/{name} could not be read", self.shown))
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        self.objects(folder).with_context(|| format!("{}/{folder} could not be listed", self.shown))
    }

    fn delete(&self, name: &str) -> Result<()> {
        let deleted = self.send(self.request("DELETE", name));
        deleted.map(drop).with_context(|| format!("{}/{name} could not be removed", self.shown))
    }

    fn describe(&self) -> String {
        self.shown.clone()
    }

    fn parallel_requests(&self) -> usize {
        PARALLEL_REQUESTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_a_bucket_is() {
        let url = |name: &str, endpoint: &str, variables: &[(&str, &str)]| {
            let environment = |name: &str| Some(variables.iter().find(|v| v.0 == name)?.1.to_string());
            let config = S3Config { endpoint: endpoint.to_string(), ..S3Config::default() };
            locate(name, &config, &environment).unwrap().0.to_string()
        };
        assert_eq!(url("b", "", &[]), "https://b.s3.us-east-1.amazonaws.com");
        assert_eq!(url("b.c", "", &[("AWS_REGION", "eu-west-1")]), "https://s3.eu-west-1.amazonaws.com/b.c");
        let elsewhere = [("AWS_ENDPOINT_URL", "http://minio:9000/")];
        assert_eq!(url("b", "", &elsewhere), "http://minio:9000/b");
        assert_eq!(url("b", "https://ceph", &elsewhere), "https://ceph/b");
    }
}
