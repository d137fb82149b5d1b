//! Tests of the three providers against stub servers.

use super::*;
use object_store::signer::Signer;
use parking_lot::Mutex;
use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::Arc,
};
use tollgate_config::StorageLocation;
use tollgate_sys::stop::StopSignal;

type Reply = (u16, String);
type Variables<'a> = &'a [(&'a str, &'a str)];

const LOCATIONS: [&str; 3] = ["s3://b/p", "gs://b/p", "az://b/p"];
const ROLE_JSON: &str = r#"{"AccessKeyId": "role", "SecretAccessKey": "hidden", "Token": "hidden",
    "Expiration": "2200-01-01T00:00:00Z"}"#;
const ROLE_XML: &str = "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>role</AccessKeyId>\
    <SecretAccessKey>hidden</SecretAccessKey><SessionToken>hidden</SessionToken>\
    <Expiration>2200-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>";

/// An HTTP server that records the head and the start of the body of each request.
struct Stub {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Stub {
    fn start(mut respond: impl FnMut(&str) -> Reply + Send + 'static) -> Stub {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stub =
            Stub { url: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = stub.requests.clone();

        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = BufReader::new(stream.unwrap());
                let mut request = String::new();
                while stream.read_line(&mut request).unwrap() > 2 {}

                let length =
                    request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                let mut body = vec![0; length.unwrap_or(0)];
                stream.read_exact(&mut body).unwrap();
                request += &String::from_utf8_lossy(&body[..body.len().min(500)]);

                let (status, body) = respond(&request);
                requests.lock().push(request);
                let headers = "Connection: close\r\nETag: x\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT";
                let response = format!(
                    "HTTP/1.1 {status} X\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                );
                let _ = stream.get_mut().write_all(response.as_bytes());
            }
        });

        stub
    }

    /// Starts a server that sends the replies in order, and then empty successful responses.
    fn script<const N: usize>(replies: [Reply; N]) -> Stub {
        let mut replies = replies.into_iter();
        Stub::start(move |_| replies.next().unwrap_or_else(|| ok("")))
    }

    /// Opens a bucket on this server with static credentials.
    fn bucket(&self, location: &str, variables: Variables<'_>) -> CloudBucket {
        let azure = format!("AccountName=a;AccountKey=aGlkZGVu;BlobEndpoint={}/", self.url);
        let defaults = [
            ("AWS_ENDPOINT_URL", &*self.url),
            ("AWS_ACCESS_KEY_ID", "fixed"),
            ("AWS_SECRET_ACCESS_KEY", "hidden"),
            ("GOOGLE_BASE_URL", &self.url),
            ("GOOGLE_BEARER_TOKEN", "hidden"),
            ("AZURE_STORAGE_CONNECTION_STRING", &azure),
        ];

        bucket(location, &S3Config::default(), &[&defaults[..], variables].concat()).unwrap()
    }

    fn take(&self) -> String {
        std::mem::take(&mut *self.requests.lock()).concat()
    }

    fn as_endpoint(&self) -> S3Config {
        S3Config { endpoint: self.url.clone(), ..S3Config::default() }
    }
}

fn environment(variables: Variables<'_>) -> Environment {
    Environment(variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
}

fn bucket(location: &str, config: &S3Config, variables: Variables<'_>) -> Result<CloudBucket> {
    let Ok(StorageLocation::Bucket(location)) = location.parse() else { panic!("not a bucket: {location}") };
    CloudBucket::new(&location, config, Retries::Command, &environment(variables))
}

fn ok(body: &str) -> Reply {
    (200, body.to_string())
}

fn error(status: u16, code: &str) -> Reply {
    (status, format!("<Error><Code>{code}</Code><Message>hidden</Message><Region>eu-west-1</Region></Error>"))
}

fn listing(keys: &[&str], extra: &str) -> Reply {
    let details = "<Size>7</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
    let objects: Vec<_> =
        keys.iter().map(|key| format!("<Contents><Key>{key}</Key>{details}</Contents>")).collect();
    ok(&format!("<ListBucketResult>{}{extra}</ListBucketResult>", objects.concat()))
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in {text}");
}

#[track_caller]
fn assert_fails<T>(outcome: Result<T>, part: &str) {
    let text = format!("{:#}", outcome.err().expect("expected an error"));
    assert!(text.contains(part) && !text.contains("hidden"), "expected {part:?} and no secret in {text}");
}

fn create(bucket: &CloudBucket, bytes: usize) -> Result<bool> {
    let mut file = bucket.create("d", "a")?;
    file.write_all(&vec![0; bytes])?;
    file.publish()
}

#[test]
fn keys_contain_the_literal_prefix() {
    let stub = Stub::script([ok(""), listing(&["a b/%20#é~*/d/", "a b/%20#é~*/d/x"], "")]);
    let bucket = stub.bucket("s3://b/a b/%20#é~*", &[("AWS_BUCKET", "other")]);
    bucket.put("d/x", b"").unwrap();
    assert_contains(&stub.take(), &["PUT /b/a%20b/%2520%23%C3%A9~%2A/d/x "]);
    assert_eq!(bucket.list("d").unwrap(), [("d/x".to_string(), 7)]);
    assert_contains(&stub.take(), &["prefix=a%20b%2F"]);
}

#[test]
fn s3_url_follows_region_and_endpoint() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    for (name, endpoint, variable, expected) in [
        ("b", "", ("AWS_DEFAULT_REGION", "eu-west-1"), "https://b.s3.eu-west-1.amazonaws.com/x?"),
        ("b.c", "", ("UNRELATED", "1"), "https://s3.us-east-1.amazonaws.com/b.c/x?"),
        ("b", "", ("AWS_REGION", "cn-north-1"), "/s3.cn-north-1.amazonaws.com.cn/b/x?"),
        ("b", "", ("AWS_ENDPOINT_URL", "http://minio:9000/"), "http://minio:9000/b/x?"),
        ("b", "https://ceph", ("AWS_ENDPOINT_URL_S3", "http://minio"), "https://ceph/b/x?"),
    ] {
        let variables = environment(&[("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "s"), variable]);
        let config = S3Config { endpoint: endpoint.to_string(), ..S3Config::default() };
        let store = settings::s3(name, &config, Default::default(), &variables).unwrap();
        let url =
            runtime.block_on(store.signed_url(reqwest::Method::GET, &"x".into(), Duration::from_secs(1)));
        assert_contains(url.unwrap().as_str(), &[expected]);
    }
}

#[test]
fn uploads_carry_a_checksum_and_the_kms_key() {
    let stub = Stub::script([]);
    let put = |variable| stub.bucket("s3://b", &[variable]).put("d/a", b"").map(|()| stub.take()).unwrap();
    let headers = ["x-amz-checksum-sha256: 47DEQpj8", "encryption: aws:kms", "kms-key-id: alias/k"];
    assert_contains(&put(("AWS_SSE_KMS_KEY_ID", "alias/k")), &headers);
    assert!(!put(("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required")).contains("x-amz-checksum"));
}

#[test]
fn only_a_confirmed_absence_is_a_missing_object() {
    for (location, code) in LOCATIONS.into_iter().zip(["NoSuchKey", "NoSuchKey", "BlobNotFound"]) {
        let get = |reply| Stub::script([reply]).bucket(location, &[]).get("d/a");
        assert_eq!(get(ok("content")).unwrap(), "content");
        assert!(get(error(404, code)).unwrap_err().is::<NotFound>());
        assert_fails(get((404, "hidden".into())), "HTTP 404 (no error code)");
        assert_fails(get(error(404, "NoSuchBucket")), "create the bucket first");
        assert_fails(get(error(400, "ExpiredToken")), "check the credentials");
        assert_fails(get(error(301, "PermanentRedirect")), "the bucket is in eu-west-1");
        Stub::script([error(404, code)]).bucket(location, &[]).delete("d/a").unwrap();
    }
}

#[test]
fn transient_failures_are_retried() {
    let failures = [error(503, "SlowDown"), error(429, "TooManyRequests"), error(500, "OperationTimedOut")];
    for (location, failure) in LOCATIONS.into_iter().zip(failures) {
        let stub = Stub::script([failure]);
        assert!(create(&stub.bucket(location, &[]), 1).unwrap());
        assert_eq!(stub.requests.lock().len(), 2);
    }
}

#[test]
fn stop_signal_cancels_a_request() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let stop = Arc::new(StopSignal::default());
    let stub = Stub { url: format!("http://{}", silent.local_addr().unwrap()), requests: Arc::default() };
    stop.stop();

    let bucket = CloudBucket { retries: Retries::Background(Some(stop)), ..stub.bucket("s3://b", &[]) };
    assert_fails(bucket.list("d"), "canceled");
}

#[test]
fn incomplete_listings_are_rejected() {
    let first = listing(&["d/b"], "<NextContinuationToken>1</NextContinuationToken>");
    let list = |second| Stub::script([first.clone(), second]).bucket("s3://b", &[]).list("d");
    assert_eq!(list(listing(&["d/a"], "")).unwrap(), ["d/a", "d/b"].map(|name| (name.to_string(), 7)));
    assert_fails(list(first.clone()), "the same page twice");
    assert_fails(list(ok("<html>hidden</html>")), "not a valid object listing");
    assert_fails(list(listing(&[], "<IsTruncated>true</IsTruncated>")), "not a valid object listing");
    assert_fails(list(ok(&format!("<ListBucketResult>{}", "<a>".repeat(100_000)))), "cannot list");
}

#[test]
fn existing_objects_are_not_replaced() {
    let conflicts = [error(412, "PreconditionFailed"), error(412, ""), error(409, "BlobAlreadyExists")];
    for (location, conflict) in LOCATIONS.into_iter().zip(conflicts) {
        let bucket = Stub::script([conflict, error(409, "ContainerBeingDeleted")]).bucket(location, &[]);
        assert!(!create(&bucket, 1).unwrap());
        assert_fails(create(&bucket, 1), "409");
    }

    for (existing, is_new) in [("d/a", false), ("d/b", true)] {
        let stub = Stub::script([error(501, "NotImplemented"), listing(&[existing], "")]);
        assert_eq!(create(&stub.bucket("s3://b", &[]), 1).unwrap(), is_new);
    }
}

#[test]
fn retained_object_can_be_rewritten_only_with_the_same_content() {
    let stub = || Stub::script([error(403, "RetentionPolicyNotMet"), ok("same")]);
    stub().bucket("gs://b", &[]).put("d/a", b"same").unwrap();
    assert_fails(stub().bucket("gs://b", &[]).put("d/a", b"other"), "retention policy");
}

#[test]
fn large_object_is_uploaded_in_parts_or_aborted() {
    for (existing, is_new, last) in [("d/b", true, "POST "), ("d/a", false, "DELETE ")] {
        let started = ok("<R><UploadId>u</UploadId></R>");
        let completed = ok("<R><ETag>x</ETag></R>");
        let stub = Stub::script([started, ok(""), listing(&[existing], ""), ok(""), completed]);
        assert_eq!(create(&stub.bucket("gs://b", &[]), upload::PART_BYTES + 3).unwrap(), is_new);
        assert_contains(&stub.requests.lock().pop().unwrap(), &[last, "uploadId=u"]);

        let requests = stub.take();
        assert_contains(&requests, &[&format!("content-length: {}\r", upload::PART_BYTES)]);
        assert_eq!(requests.contains("content-length: 3\r"), is_new);
    }
}

#[test]
fn each_aws_role_source_signs_requests_and_is_cached() {
    let store = Stub::script([]);
    let roles = Stub::start(|request| match request {
        _ if request.starts_with("POST") => ok(ROLE_XML),
        _ if request.contains("/api/token ") || request.contains("credentials/ ") => ok("name"),
        _ => ok(ROLE_JSON),
    });

    let directory = tempfile::tempdir().unwrap();
    let [token, keys, config] =
        ["token", "keys", "config"].map(|name| format!("{}/{name}", directory.path().display()));
    let profiles = format!(
        "[profile web]\nrole_arn = r\nweb_identity_token_file = {token}\n\
         [profile process]\ncredential_process = cat {keys}\n\
         [profile chained]\nrole_arn = r\nsource_profile = base\nexternal_id = e\n\
         [profile base]\naws_access_key_id = base\naws_secret_access_key = s"
    );

    for (path, content) in [(&token, "jwt"), (&keys, ROLE_JSON), (&config, &profiles)] {
        fs::write(path, content).unwrap();
    }

    let container = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*roles.url);
    let sources: [(Variables<'_>, &[&str]); 7] = [
        (&[("AWS_WEB_IDENTITY_TOKEN_FILE", &token), ("AWS_ROLE_ARN", "r")], &["WebIdentityToken=jwt"]),
        (&[container, ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &token)], &["authorization: jwt"]),
        (&[container, ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "inline")], &["authorization: inline"]),
        (&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &roles.url)], &["security-credentials/name"]),
        (&[("AWS_PROFILE", "web")], &["WebIdentityToken=jwt"]),
        (&[("AWS_PROFILE", "process")], &[]),
        (&[("AWS_PROFILE", "chained")], &["Credential=base/", "Action=AssumeRole&", "ExternalId=e"]),
    ];

    for (variables, expected) in sources {
        let common = [("AWS_CONFIG_FILE", &*config), ("AWS_ENDPOINT_URL_STS", &*roles.url)];
        let bucket = bucket("s3://b", &store.as_endpoint(), &[&common[..], variables].concat()).unwrap();
        bucket.put("d/a", b"").unwrap();
        assert_contains(&store.take(), &["Credential=role/", "x-amz-security-token: hidden"]);
        assert_contains(&roles.take(), expected);

        bucket.put("d/a", b"").unwrap();
        assert_eq!((store.take().is_empty(), &*roles.take()), (false, ""));
    }
}

#[test]
fn credentials_file_takes_precedence_and_is_reloaded() {
    let store = Stub::script([]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "[default] # keys\nregion = eu-west-1\ns3 =\n  region = nested\naws_access_key_id = old\n\
                aws_secret_access_key = s=\n[half]\naws_secret_access_key = hidden\n\
                [loop]\nrole_arn = r\nsource_profile = loop\n[sso]\nsso_session = s";

    fs::write(&file, text).unwrap();
    let config = S3Config { credentials_file: file.path().into(), ..store.as_endpoint() };
    let opened = bucket("s3://b", &config, &[("AWS_ACCESS_KEY_ID", "e")]).unwrap();
    for key in ["old", "new"] {
        fs::write(&file, text.replace("old", key)).unwrap();
        opened.put("d/a", b"").unwrap();
        assert_contains(&store.take(), &[&format!("Credential={key}/"), "/eu-west-1/s3/"]);
    }

    for (profile, part) in [
        ("half", "missing key"),
        ("loop", "circular"),
        ("sso", "credential_process"),
        ("absent", "no credentials"),
    ] {
        assert_fails(bucket("s3://b", &config, &[("AWS_PROFILE", profile)]), part);
    }
}

#[test]
fn missing_or_invalid_settings_are_explained() {
    let no_role = Stub::start(|_| (404, String::new()));
    for (location, variable, part) in [
        ("s3://b", ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*no_role.url), "no credentials found; set AWS_"),
        ("s3://b", ("AWS_EC2_METADATA_DISABLED", "true"), "no credentials found; set AWS_"),
        ("s3://b", ("AWS_ACCESS_KEY_ID", "a"), "AWS_SECRET_ACCESS_KEY is not set"),
        ("s3://b", ("AWS_WEB_IDENTITY_TOKEN_FILE", "a"), "AWS_ROLE_ARN is not set"),
        ("s3://b", ("AWS_PROFILE", "absent"), "no such profile"),
        ("s3://b", ("AWS_ENDPOINT_URL", "http://a:hidden@host"), "user name or password"),
        ("gs://b", ("GOOGLE_SERVICE_ACCOUNT_KEY", "\"hidden\""), "service account"),
        ("az://b", ("AZURE_STORAGE_KEY", "hidden"), "set AZURE_STORAGE_ACCOUNT_NAME"),
        ("az://b", ("AZURE_STORAGE_ACCOUNT", "a"), "no credentials found; set AZURE_"),
    ] {
        let opened = bucket(location, &S3Config::default(), &[variable, ("IDENTITY_ENDPOINT", &no_role.url)]);
        assert_fails(opened.and_then(|bucket| bucket.get("d/a")), part);
    }

    assert_fails(bucket("gs://b", &no_role.as_endpoint(), &[]), "apply only to s3://");
}
