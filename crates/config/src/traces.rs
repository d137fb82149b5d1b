//! `[traces]`: where the spans of sampled calls go ("Traces" in docs/operations/server.md).

use crate::units;
use anyhow::{Result, anyhow, ensure};
use hyper::header::{HeaderName, HeaderValue};
use serde::Deserialize;
use std::{collections::BTreeMap, path::PathBuf};
use tollgate_sys::{http_client::Url, password::Password};

/// `[traces]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TracesConfig {
    /// Of a collector that takes OTLP over HTTP; empty: no spans are made.
    pub endpoint: String,
    /// The share of the calls without a `traceparent` that get a span.
    pub sample: f64,
    /// Sent with each request; they are mostly keys.
    pub headers: BTreeMap<String, Password>,
    /// A PEM file with the authorities that the collector's certificate may be of; empty: the system's.
    #[serde(deserialize_with = "units::path")]
    pub ca: PathBuf,
}

impl Default for TracesConfig {
    fn default() -> TracesConfig {
        TracesConfig { endpoint: String::new(), sample: 0.001, headers: BTreeMap::new(), ca: PathBuf::new() }
    }
}

impl TracesConfig {
    /// Where spans are posted to; `None`: nowhere.
    pub fn url(&self) -> Result<Option<Url>> {
        if self.endpoint.is_empty() {
            return Ok(None);
        }
        let url: Url = self.endpoint.parse().map_err(|error| anyhow!("traces.endpoint {error}"))?;
        Ok(Some(if url.path == "/" { url.join("/v1/traces", &url.query) } else { url }))
    }

    pub(crate) fn check(&self) -> Result<()> {
        let sample = self.sample;
        ensure!((0.0..=1.0).contains(&sample), "traces.sample is a share from 0 to 1, not {sample}");
        for (name, value) in &self.headers {
            let is_header =
                name.parse::<HeaderName>().is_ok() && value.reveal().parse::<HeaderValue>().is_ok();
            ensure!(is_header, "traces.headers: the name or the value of {name:?} is none that HTTP allows");
        }
        self.url().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_without_a_path_gets_the_usual_one_and_refusals_name_the_key() {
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
