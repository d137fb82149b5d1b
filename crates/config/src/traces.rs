//! The `[traces]` section, which configures OpenTelemetry tracing (docs/operations/monitoring.md).

use crate::{
    units,
    validation::{InvalidSetting, invalid, require},
};
use hyper::header::{HeaderName, HeaderValue};
use serde::Deserialize;
use std::{collections::BTreeMap, path::PathBuf};
use tollgate_sys::{http_client::Url, password::Password};

/// Tracing settings.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TracesConfig {
    /// OTLP/HTTP endpoint of the collector. If empty, the `OTEL_*` variables can specify one.
    pub endpoint: String,
    /// Fraction of calls to trace among those without a `traceparent`.
    pub sample: f64,
    /// HTTP headers sent to the collector. The values are treated as secrets.
    pub headers: BTreeMap<String, Password>,
    /// PEM file with the CA certificates used to verify the collector. Defaults to the system trust store.
    #[serde(deserialize_with = "units::path")]
    pub ca: PathBuf,
}

impl Default for TracesConfig {
    fn default() -> TracesConfig {
        TracesConfig { endpoint: String::new(), sample: 0.001, headers: BTreeMap::new(), ca: PathBuf::new() }
    }
}

impl TracesConfig {
    /// Returns the URL to post spans to, or `None` if no endpoint is configured.
    ///
    /// # Errors
    ///
    /// Fails if the endpoint is not a valid URL.
    pub fn url(&self) -> Result<Option<Url>, InvalidSetting> {
        if self.endpoint.is_empty() {
            return Ok(None);
        }

        let url: Url = self
            .endpoint
            .parse()
            .map_err(|error| invalid!(["traces.endpoint"], "traces.endpoint {error}"))?;
        Ok(Some(if url.path == "/" { url.join("/v1/traces", &url.query) } else { url }))
    }

    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        let sample = self.sample;
        require!(
            ["traces.sample"],
            (0.0..=1.0).contains(&sample),
            "traces.sample must be between 0 and 1, not {sample}"
        );

        for (name, value) in &self.headers {
            let is_header =
                name.parse::<HeaderName>().is_ok() && value.reveal().parse::<HeaderValue>().is_ok();
            require!(
                ["traces.headers"],
                is_header,
                "traces.headers: header {name:?} has an invalid name or value"
            );
        }

        self.url().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_gets_default_path_and_errors_name_the_key() {
        let config = |text: &str| toml::from_str::<TracesConfig>(text).unwrap();
        let url = |text: &str| config(text).url().unwrap().map(|url| url.to_string());
        assert_eq!(url(""), None);
        assert_eq!(url("endpoint = 'http://otel:4318'").unwrap(), "http://otel:4318/v1/traces");
        assert_eq!(url("endpoint = 'http://otel/own'").unwrap(), "http://otel/own");

        for (text, key) in [
            ("endpoint = 'otel:4318'", "traces.endpoint"),
            ("sample = 10", "traces.sample"),
            ("sample = nan", "traces.sample"),
            ("headers = { key = \"hidden\\n\" }", "traces.headers"),
        ] {
            let error = config(text).check().unwrap_err().to_string();
            assert!(error.contains(key) && !error.contains("hidden"), "{error}");
        }
    }
}
