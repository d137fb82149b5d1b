//! Configures the library's clients from our settings and each provider's standard environment variables.

use super::{
    Store,
    aws_credentials::{Chain, Profiles},
    failure::Failure,
    transport::Connector,
};
use crate::object_storage::Retries;
use anyhow::{Context, Result, anyhow, ensure};
use object_store::{
    BackoffConfig, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum},
    azure::{AzureConfigKey, MicrosoftAzure, MicrosoftAzureBuilder},
    gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder},
};
use std::{collections::BTreeMap, path::Path, str::FromStr, time::Duration};
use tollgate_config::{BucketLocation, S3Config, StorageProvider};
use tollgate_sys::{http_client::Url, tls};

const NO_AWS_CREDENTIALS: &str = "no credentials found; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, \
    AWS_PROFILE or s3.credentials_file, or attach an IAM role";
const NO_GOOGLE_CREDENTIALS: &str =
    "no credentials found; set GOOGLE_APPLICATION_CREDENTIALS, or attach a service account";
const NO_AZURE_CREDENTIALS: &str = "no credentials found; set AZURE_STORAGE_ACCOUNT_KEY or \
    AZURE_STORAGE_SAS_TOKEN, or attach a managed identity";

/// The environment variables that are not empty.
pub(super) struct Environment(pub BTreeMap<String, String>);

impl Environment {
    pub(super) fn from_process() -> Environment {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_str()?.trim().to_string())));
        Environment(variables.filter(|(_, value)| !value.is_empty()).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the library's settings among the variables that start with `prefix`. Its HTTP client options
    /// are omitted, because all outgoing requests share one configuration.
    fn settings<K: FromStr>(&self, prefix: &str) -> impl Iterator<Item = (K, &str)> {
        self.0.iter().filter_map(move |(name, value)| {
            let option = name.strip_prefix(prefix)?.to_ascii_lowercase();
            let key = name.to_ascii_lowercase().parse().ok()?;
            option.parse::<object_store::ClientConfigKey>().is_err().then_some((key, value.as_str()))
        })
    }
}

pub(super) fn build(
    location: &BucketLocation,
    config: &S3Config,
    retries: &Retries,
    environment: &Environment,
) -> Result<Box<dyn Store>> {
    ensure!(
        location.provider == StorageProvider::S3 || *config == S3Config::default(),
        "--endpoint and the `s3` settings apply only to s3:// locations; configure {} with environment \
         variables (see docs/operations/object-storage.md)",
        location.provider.name()
    );

    let (max_retries, timeout_s) = match retries {
        Retries::Command => (usize::MAX, 60),
        Retries::Background(_) => (3, 20),
    };
    let backoff = BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(4),
        base: 3.0,
    };

    let retry = RetryConfig { backoff, max_retries, retry_timeout: Duration::from_secs(timeout_s) };
    Ok(match location.provider {
        StorageProvider::S3 => Box::new(s3(&location.name, config, retry, environment)?),
        StorageProvider::Google => Box::new(google(&location.name, retry, environment)?),
        StorageProvider::Azure => Box::new(azure(&location.name, retry, environment)?),
    })
}

/// Validates an endpoint and removes its trailing slash.
fn endpoint(text: &str) -> Result<String> {
    Ok(text.parse::<Url>().map_err(|error| anyhow!("the endpoint {error}"))?.to_string())
}

pub(super) fn s3(
    bucket: &str,
    config: &S3Config,
    retry: RetryConfig,
    environment: &Environment,
) -> Result<AmazonS3> {
    let profiles = Profiles::locate(&config.credentials_file, environment);
    // An unreadable file is reported later, if it is needed for credentials.
    let profile = profiles.read(&profiles.selected).unwrap_or_default();
    let setting = |configured: &str, variables: &[&str], profile_key: &str| {
        if !configured.is_empty() {
            return Some(configured.to_string());
        }
        let value = variables.iter().find_map(|name| environment.get(name));
        value.map(str::to_string).or_else(|| profile.get(profile_key).cloned())
    };

    let region = setting(&config.region, &["AWS_REGION", "AWS_DEFAULT_REGION"], "region");
    let region = region.as_deref().unwrap_or("us-east-1");
    let is_name = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    ensure!(is_name, "invalid region {region:?}: expected a name such as eu-central-1");

    // The library does not know the domain of the China regions.
    let is_china = region.starts_with("cn-");
    let regional = |service: &str| {
        format!("https://{service}.{region}.amazonaws.com{}", if is_china { ".cn" } else { "" })
    };
    let url = setting(
        &config.endpoint,
        &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"],
        "endpoint_url",
    );
    let url = url.or_else(|| is_china.then(|| regional("s3")));
    let sts = setting("", &["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"], "endpoint_url");
    let sts = sts.unwrap_or_else(|| regional("sts"));

    let ca = setting(&config.ca.to_string_lossy(), &["AWS_CA_BUNDLE"], "ca_bundle");
    let tls = ca.map(|file| tls::client_config(Path::new(&file))).transpose()?;
    let connector = Connector { tls, no_credentials: NO_AWS_CREDENTIALS };

    let base = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_retry(retry)
        .with_http_connector(connector.clone());
    let chain =
        Chain { environment, profiles: &profiles, base: &base, connector: &connector, region, sts: &sts };
    let credentials = chain.resolve()?;

    // AWS's wildcard certificate does not match bucket names with dots. Not every store has bulk deletion.
    let mut builder = base
        .with_virtual_hosted_style_request(url.is_none() && !bucket.contains('.'))
        .with_disable_bulk_delete(true);
    let checksums = setting("", &["AWS_REQUEST_CHECKSUM_CALCULATION"], "request_checksum_calculation");
    if !checksums.is_some_and(|when| when.eq_ignore_ascii_case("when_required")) {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }

    // The library would ignore a key that comes without an encryption type.
    if let Some(key) = environment.get("AWS_SSE_KMS_KEY_ID") {
        builder = builder.with_sse_kms_encryption(key);
    }
    for (key, value) in environment.settings("AWS_") {
        builder = builder.with_config(key, value);
    }
    if !config.kms_key_id.is_empty() {
        builder = builder.with_sse_kms_encryption(&config.kms_key_id);
    }

    if let Some(url) = url {
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint(&url)?);
    }
    builder = builder.with_bucket_name(bucket).with_region(region).with_credentials(credentials);
    Ok(builder.build().map_err(Failure::from)?)
}

fn google(bucket: &str, retry: RetryConfig, environment: &Environment) -> Result<GoogleCloudStorage> {
    let mut builder = GoogleCloudStorageBuilder::new().with_retry(retry).with_disable_bulk_delete(true);
    for (key, value) in environment.settings("GOOGLE_") {
        builder = builder.with_config(key, value);
    }

    if let Some(url) = environment.get("GOOGLE_BASE_URL") {
        builder = builder.with_base_url(&endpoint(url)?);
    }

    let connector = Connector { tls: None, no_credentials: NO_GOOGLE_CREDENTIALS };
    Ok(builder.with_bucket_name(bucket).with_http_connector(connector).build().map_err(Failure::from)?)
}

fn azure(container: &str, retry: RetryConfig, environment: &Environment) -> Result<MicrosoftAzure> {
    use AzureConfigKey::{AccessKey, AccountName, Endpoint, MsiEndpoint, SasKey, UseEmulator};

    let connection = |name: &str| {
        let pairs = environment.get("AZURE_STORAGE_CONNECTION_STRING")?.split(';');
        let mut pairs = pairs.filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    };

    let host = connection("AccountName").zip(connection("EndpointSuffix"));
    let url = host.map(|(account, suffix)| format!("https://{account}.blob.{suffix}"));
    let account_in_url = || connection("BlobEndpoint")?.split_once("://")?.1.split('.').next();

    // The library does not read the variables of the Azure CLI.
    let aliases = [
        (
            AccountName,
            connection("AccountName").or(environment.get("AZURE_STORAGE_ACCOUNT")).or_else(account_in_url),
        ),
        (AccessKey, connection("AccountKey").or(environment.get("AZURE_STORAGE_KEY"))),
        (SasKey, connection("SharedAccessSignature")),
        (Endpoint, connection("BlobEndpoint").or(url.as_deref())),
        (UseEmulator, connection("UseDevelopmentStorage")),
        (MsiEndpoint, environment.get("IDENTITY_ENDPOINT")),
    ];

    let aliases = aliases.into_iter().filter_map(|(key, value)| Some((key, value?)));
    let mut builder = MicrosoftAzureBuilder::new().with_retry(retry);
    for (key, value) in aliases.chain(environment.settings("AZURE_")) {
        builder =
            builder.with_config(key, if key == Endpoint { endpoint(value)? } else { value.to_string() });
    }

    if builder.get_config_value(&UseEmulator).as_deref() == Some("false") {
        builder
            .get_config_value(&AccountName)
            .context("no storage account; set AZURE_STORAGE_ACCOUNT_NAME")?;
    }

    let connector = Connector { tls: None, no_credentials: NO_AZURE_CREDENTIALS };
    Ok(builder
        .with_container_name(container)
        .with_http_connector(connector)
        .build()
        .map_err(Failure::from)?)
}
