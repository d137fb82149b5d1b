//! The AWS credential chain. The library implements web identity, container and instance roles. This module
//! selects the source and adds those that the library lacks, mainly the profiles in `~/.aws`. Errors never
//! quote keys or file contents.

use super::{
    failure::{Failure, find_cause, xml_field},
    settings::Environment,
    transport::Connector,
};
use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use object_store::{
    ClientOptions, CredentialProvider,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsAuthorizer, AwsCredential, AwsCredentialProvider},
    client::{HttpClient, HttpConnector, HttpRequest, HttpRequestBody},
};
use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};
use tokio::sync::Mutex;
use tollgate_schema::value::timestamp;
use tollgate_sys::clock;

/// Temporary credentials are renewed this long before they expire.
const RENEWAL_MARGIN_US: i64 = 300_000_000;
/// Maximum length of a chain of `source_profile` references.
const ROLE_CHAIN_MAX: usize = 8;
const PROCESS_TIMEOUT: Duration = Duration::from_secs(60);
const SESSION_NAME: &str = "tollgate";

type Profile = BTreeMap<String, String>;

/// The locations of the shared AWS configuration and credentials files.
#[derive(Clone)]
pub(super) struct Profiles {
    /// The name of the profile to use.
    pub selected: String,
    /// The files, in increasing order of precedence.
    files: Vec<PathBuf>,
    /// Whether the only file is `credentials_file`, which excludes all other sources.
    is_configured: bool,
}

impl Profiles {
    pub(super) fn locate(configured: &Path, environment: &Environment) -> Profiles {
        let shared =
            [("AWS_CONFIG_FILE", ".aws/config"), ("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials")];
        let shared = shared.into_iter().filter_map(|(variable, default)| {
            let default = || Some(Path::new(environment.get("HOME")?).join(default));
            environment.get(variable).map(PathBuf::from).or_else(default).filter(|path| path.exists())
        });
        let is_configured = !configured.as_os_str().is_empty();
        let files = if is_configured { vec![configured.to_path_buf()] } else { shared.collect() };

        Profiles {
            selected: environment.get("AWS_PROFILE").unwrap_or("default").to_string(),
            files,
            is_configured,
        }
    }

    /// Returns the settings of a profile, which are empty if it does not exist.
    pub(super) fn read(&self, name: &str) -> Result<Profile> {
        let mut profile = Profile::new();
        for path in &self.files {
            let text =
                std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;

            // Lines that are indented below a key without a value are nested settings.
            let mut is_selected = false;
            let mut parent_indent = None;
            for line in text.trim_start_matches('\u{feff}').lines() {
                let indent = line.len() - line.trim_start().len();
                let line = line.trim();
                if let Some((heading, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                    is_selected =
                        heading.trim().trim_start_matches("profile ").trim().trim_matches('"') == name;
                    parent_indent = None;
                } else if let Some((key, value)) = line.split_once('=')
                    && !line.starts_with(['#', ';'])
                    && parent_indent.is_none_or(|parent| indent <= parent)
                {
                    parent_indent = value.is_empty().then_some(indent);
                    if is_selected && !value.is_empty() {
                        profile.insert(key.trim().to_ascii_lowercase(), value.trim().to_string());
                    }
                }
            }
        }

        Ok(profile)
    }

    fn keys(&self, name: &str) -> Result<AwsCredential> {
        let mut profile = self.read(name)?;
        let mut take = |key: &str| {
            profile.remove(key).with_context(|| format!("missing key `{key}` in AWS profile [{name}]"))
        };

        Ok(AwsCredential {
            key_id: take("aws_access_key_id")?,
            secret_key: take("aws_secret_access_key")?,
            token: take("aws_session_token").ok(),
        })
    }
}

/// The inputs for selecting a source of credentials.
pub(super) struct Chain<'a> {
    pub environment: &'a Environment,
    pub profiles: &'a Profiles,
    /// A builder without any credential settings.
    pub base: &'a AmazonS3Builder,
    pub connector: &'a Connector,
    pub region: &'a str,
    /// The URL of the AWS Security Token Service.
    pub sts: &'a str,
}

impl Chain<'_> {
    /// Selects the first source that is configured. An incomplete source is an error, because falling back to
    /// the next one would silently use another identity.
    pub(super) fn resolve(&self) -> Result<AwsCredentialProvider> {
        let Profiles { selected, is_configured, .. } = self.profiles;
        if !is_configured && self.environment.get("AWS_ACCESS_KEY_ID").is_some() {
            return self.environment_keys();
        }
        if let Some(provider) = self.profile(selected, 0)? {
            return Ok(provider);
        }

        ensure!(!is_configured, "s3.credentials_file has no credentials in profile [{selected}]");
        let exists = selected == "default" || !self.profiles.read(selected)?.is_empty();
        ensure!(exists, "AWS_PROFILE is {selected:?}, but there is no such profile");

        if let Some(file) = self.environment.get("AWS_WEB_IDENTITY_TOKEN_FILE") {
            return self.web_identity(
                file,
                self.required("AWS_ROLE_ARN")?,
                self.environment.get("AWS_ROLE_SESSION_NAME"),
            );
        }

        match self.container()? {
            Some(provider) => Ok(provider),
            None => self.instance(),
        }
    }

    fn required(&self, variable: &str) -> Result<&str> {
        self.environment
            .get(variable)
            .with_context(|| format!("incomplete credentials: {variable} is not set"))
    }

    /// Returns the library's provider for the given settings.
    fn built_in(&self, settings: &[(Key, Option<&str>)]) -> Result<AwsCredentialProvider> {
        let mut builder = self.base.clone();
        for &(key, value) in settings {
            if let Some(value) = value {
                builder = builder.with_config(key, value);
            }
        }
        Ok(builder.build().map_err(Failure::from)?.credentials().clone())
    }

    fn custom(&self, source: Source) -> Result<AwsCredentialProvider> {
        let http = self.connector.connect(&ClientOptions::new())?;
        Ok(Arc::new(Provider { source, http, cached: Mutex::new(None) }))
    }

    fn environment_keys(&self) -> Result<AwsCredentialProvider> {
        self.built_in(&[
            (Key::AccessKeyId, Some(self.required("AWS_ACCESS_KEY_ID")?)),
            (Key::SecretAccessKey, Some(self.required("AWS_SECRET_ACCESS_KEY")?)),
            (Key::Token, self.environment.get("AWS_SESSION_TOKEN")),
        ])
    }

    fn web_identity(&self, file: &str, role: &str, session: Option<&str>) -> Result<AwsCredentialProvider> {
        self.built_in(&[
            (Key::WebIdentityTokenFile, Some(file)),
            (Key::RoleArn, Some(role)),
            (Key::RoleSessionName, session.or(Some(SESSION_NAME))),
            (Key::StsEndpoint, Some(self.sts)),
        ])
    }

    fn container(&self) -> Result<Option<AwsCredentialProvider>> {
        let get = |name: &str| self.environment.get(&format!("AWS_CONTAINER_{name}"));
        match (get("CREDENTIALS_RELATIVE_URI"), get("CREDENTIALS_FULL_URI"), get("AUTHORIZATION_TOKEN_FILE"))
        {
            (None, None, _) => return Ok(None),
            (None, Some(url), None) => {
                let mut request = HttpRequest::new(HttpRequestBody::empty());
                *request.uri_mut() = url.parse().context("invalid AWS_CONTAINER_CREDENTIALS_FULL_URI")?;
                if let Some(token) = get("AUTHORIZATION_TOKEN") {
                    let token = token.parse().context("invalid AWS_CONTAINER_AUTHORIZATION_TOKEN")?;
                    request.headers_mut().insert("authorization", token);
                }

                self.custom(Source::Container(request))
            }
            (relative, full, token_file) => self.built_in(&[
                (Key::ContainerCredentialsRelativeUri, relative),
                (Key::ContainerCredentialsFullUri, full),
                (Key::ContainerAuthorizationTokenFile, token_file),
            ]),
        }
        .map(Some)
    }

    fn instance(&self) -> Result<AwsCredentialProvider> {
        let get = |name: &str| self.environment.get(name);
        let is_disabled =
            get("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        ensure!(!is_disabled, self.connector.no_credentials);

        let url = get("AWS_EC2_METADATA_SERVICE_ENDPOINT").or(get("AWS_METADATA_ENDPOINT"));
        self.built_in(&[(Key::MetadataEndpoint, url.map(|url| url.trim_end_matches('/')))])
    }

    /// Returns the provider for a profile, or `None` if the profile does not specify credentials.
    fn profile(&self, name: &str, depth: usize) -> Result<Option<AwsCredentialProvider>> {
        ensure!(
            depth < ROLE_CHAIN_MAX,
            "the source_profile chain of AWS profile [{name}] is circular or too long"
        );

        let profile = self.profiles.read(name)?;
        let get = |key: &str| profile.get(key).map(String::as_str);
        let has_keys = get("aws_access_key_id").or(get("aws_secret_access_key")).is_some();

        // The keys of a source profile take precedence over its role, so a profile can be its own source.
        let provider = if let Some(role) = get("role_arn")
            && (depth == 0 || !has_keys)
        {
            match get("web_identity_token_file") {
                Some(file) => self.web_identity(file, role, get("role_session_name"))?,
                None => self.assume_role(name, &profile, depth)?,
            }
        } else if has_keys {
            self.profiles.keys(name)?;
            self.custom(Source::File(self.profiles.clone(), name.to_string()))?
        } else if let Some(command) = get("credential_process") {
            self.custom(Source::Process(command.to_string()))?
        } else if get("sso_session").or(get("sso_start_url")).is_some() {
            bail!(
                "AWS profile [{name}] uses single sign-on; select another profile that has \
                 `credential_process = aws configure export-credentials --profile {name}`"
            );
        } else {
            return Ok(None);
        };

        Ok(Some(provider))
    }

    fn assume_role(&self, name: &str, profile: &Profile, depth: usize) -> Result<AwsCredentialProvider> {
        let get = |key: &str| profile.get(key).map(String::as_str);
        let signer = match (get("source_profile"), get("credential_source")) {
            (Some(source), _) => self.profile(source, depth + 1)?,
            (None, Some("Environment")) => Some(self.environment_keys()?),
            (None, Some("EcsContainer")) => self.container()?,
            (None, Some("Ec2InstanceMetadata")) => Some(self.instance()?),
            _ => None,
        };
        let signer = signer.with_context(|| {
            format!("AWS profile [{name}] has a role_arn, but no usable source_profile or credential_source")
        })?;

        let fields = [
            ("Action", Some("AssumeRole")),
            ("Version", Some("2011-06-15")),
            ("RoleArn", get("role_arn")),
            ("RoleSessionName", get("role_session_name").or(Some(SESSION_NAME))),
            ("ExternalId", get("external_id")),
            ("DurationSeconds", get("duration_seconds")),
        ];

        let fields = fields.into_iter().filter_map(|(key, value)| Some((key, value?)));
        let form: String = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let mut request = HttpRequest::new(form.into());
        *request.method_mut() = reqwest::Method::POST;
        *request.uri_mut() = self.sts.parse().context("invalid STS endpoint")?;
        request.headers_mut().insert("content-type", "application/x-www-form-urlencoded".parse()?);
        self.custom(Source::Role { request, signer, region: self.region.to_string() })
    }
}

/// A source of credentials that the library does not implement.
enum Source {
    /// The keys in a profile. They are read for each request, so they can be rotated without a restart.
    File(Profiles, String),
    /// A `credential_process` command.
    Process(String),
    /// A container credentials endpoint without a token file.
    Container(HttpRequest),
    /// An `AssumeRole` request.
    Role { request: HttpRequest, signer: AwsCredentialProvider, region: String },
}

/// Credentials and their expiration time in microseconds since the Unix epoch.
type Expiring = (Arc<AwsCredential>, i64);

struct Provider {
    source: Source,
    http: HttpClient,
    cached: Mutex<Option<Expiring>>,
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provider").finish_non_exhaustive()
    }
}

#[async_trait]
impl CredentialProvider for Provider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut cached = self.cached.lock().await;
        let valid_for = |cached: &Option<Expiring>, margin_us: i64| {
            let (keys, expires_us) = cached.as_ref()?;
            (*expires_us > clock::system_us() + margin_us).then(|| keys.clone())
        };
        if let Some(keys) = valid_for(&cached, RENEWAL_MARGIN_US) {
            return Ok(keys);
        }

        match self.fetch().await {
            Ok(renewed) => Ok(cached.insert(renewed).0.clone()),
            Err(error) => valid_for(&cached, 0).ok_or_else(|| {
                let reason =
                    find_cause::<Failure>(&*error).map_or_else(|| format!("{error:#}"), Failure::to_string);
                let failure = Failure::new(format!("cannot load credentials: {reason}"));
                object_store::Error::Generic { store: "S3", source: Box::new(failure) }
            }),
        }
    }
}

impl Provider {
    async fn fetch(&self) -> Result<Expiring> {
        let request = match &self.source {
            Source::File(profiles, name) => return Ok((Arc::new(profiles.keys(name)?), 0)),
            Source::Process(command) => {
                let command = command.clone();
                let run =
                    tokio::task::spawn_blocking(move || Command::new("sh").args(["-c", &command]).output());
                let output = tokio::time::timeout(PROCESS_TIMEOUT, run).await;
                let output = output
                    .context("credential_process timed out")??
                    .context("cannot run credential_process")?;
                ensure!(output.status.success(), "credential_process failed ({})", output.status);
                return parse(&output.stdout).context("invalid output of credential_process");
            }
            Source::Container(request) => request.clone(),
            Source::Role { request, signer, region } => {
                let keys = signer.get_credential().await.map_err(Failure::from)?;
                let mut request = request.clone();
                AwsAuthorizer::new(&keys, "sts", region).try_authorize(&mut request, None)?;
                request
            }
        };

        let body = self.http.execute(request).await?.into_body().bytes().await?;
        parse(&body).context("invalid response from the credential service")
    }
}

/// Parses credentials in JSON or XML, which use the same field names.
fn parse(body: &[u8]) -> Result<Expiring> {
    let text = String::from_utf8_lossy(body);
    let json: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
    let field = |name: &str| json[name].as_str().or_else(|| xml_field(&text, name)).map(str::to_string);
    let keys = AwsCredential {
        key_id: field("AccessKeyId").context("AccessKeyId is missing")?,
        secret_key: field("SecretAccessKey").context("SecretAccessKey is missing")?,
        token: field("SessionToken").or_else(|| field("Token")),
    };

    let expires_us = field("Expiration").map_or(Some(i64::MAX), |time| timestamp::parse_iso8601(&time));
    Ok((Arc::new(keys), expires_us.context("Expiration is not a timestamp")?))
}
