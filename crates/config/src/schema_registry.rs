//! `[schema_registry]` of the configuration: which registry has the schemas of messages in Avro.

use crate::units;
use serde::Deserialize;
use std::path::PathBuf;
use tollgate_sys::{http_client::Url, password::Password};

/// `[schema_registry]`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SchemaRegistryConfig {
    /// `http://host:port` or `https://host:port` of a registry with Confluent's interface, with a path in
    /// front of its own if it has one; empty: this node's own registry, at its HTTP port.
    pub url: String,
    /// Who the registry is told to be asked by; empty: nobody.
    pub user: String,
    pub password: Option<Password>,
    /// A PEM file with the authorities that the registry's certificate may be of, for `https`; empty: the
    /// system's.
    #[serde(deserialize_with = "units::path")]
    pub ca: PathBuf,
}

impl SchemaRegistryConfig {
    /// Where the registry is; `None`: here. The error names the key.
    pub fn location(&self) -> anyhow::Result<Option<Url>> {
        if self.url.is_empty() {
            let is_alone = self.user.is_empty() && self.password.is_none() && self.ca.as_os_str().is_empty();
            anyhow::ensure!(is_alone, "schema_registry.url is missing, other keys are set");
            return Ok(None);
        }
        let url: Url = self.url.parse().map_err(|error| anyhow::anyhow!("schema_registry.url {error}"))?;
        anyhow::ensure!(url.query.is_empty(), "schema_registry.url may not have a query");
        anyhow::ensure!(
            url.is_https || self.ca.as_os_str().is_empty(),
            "schema_registry.ca is set, but schema_registry.url is not https"
        );
        anyhow::ensure!(
            self.user.is_empty() == self.password.is_none(),
            "schema_registry.user and schema_registry.password belong together"
        );
        Ok(Some(url))
    }

    /// What serde cannot check.
    pub fn check(&self) -> anyhow::Result<()> {
        self.location().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> SchemaRegistryConfig {
        toml::from_str(text).expect("it is well formed")
    }

    #[test]
    fn where_it_is() {
        let location = |text: &str| config(text).location().expect("it is right");
        assert_eq!(location(""), None);
        for url in ["http://reg:8081/", "http://reg/apis/ccompat/v7", "https://reg"] {
            assert_eq!(location(&format!("url = '{url}'")), url.parse().ok());
        }
        assert!(location("url = 'https://reg'\nca = 'c.pem'\nuser = 'u'\npassword = 'p'").is_some());
    }

    #[test]
    fn refusals_name_the_key() {
        for (text, part) in [
            ("user = 'u'", "schema_registry.url is missing"),
            ("url = 'reg:8081'", "must begin with http://"),
            ("url = 'ftp://reg'", "must begin with http://"),
            ("url = 'http://'", "schema_registry.url"),
            ("url = 'http://u:p@reg'", "may not have a user"),
            ("url = 'http://reg?a=b'", "may not have a query"),
            ("url = 'http://reg'\nca = 'c.pem'", "schema_registry.ca is set"),
            ("url = 'http://reg'\nuser = 'u'", "belong together"),
            ("url = 'http://reg'\npassword = 'p'", "belong together"),
        ] {
            let error = config(text).check().unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
