//! The `[schema_registry]` section, which selects the registry for record schemas.

use crate::{
    units,
    validation::{InvalidSetting, invalid, require},
};
use serde::Deserialize;
use std::path::PathBuf;
use tollgate_sys::{http_client::Url, password::Password};

/// Schema registry settings.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SchemaRegistryConfig {
    /// Base URL of a Confluent-compatible registry, optionally with a path prefix. If empty, the built-in
    /// registry on the HTTP port is used.
    pub url: String,
    /// User name for authentication. If empty, no credentials are sent.
    pub user: String,
    pub password: Option<Password>,
    /// PEM file with the CA certificates for `https`. If empty, the system trust store is used.
    #[serde(deserialize_with = "units::path")]
    pub ca: PathBuf,
}

impl SchemaRegistryConfig {
    /// Returns the URL of the external registry, or `None` for the built-in one.
    ///
    /// # Errors
    ///
    /// Returns an error that names the invalid key.
    pub fn location(&self) -> Result<Option<Url>, InvalidSetting> {
        if self.url.is_empty() {
            let others_unset =
                self.user.is_empty() && self.password.is_none() && self.ca.as_os_str().is_empty();
            require!(
                ["schema_registry.url"],
                others_unset,
                "schema_registry.url is missing, but other schema_registry keys are set"
            );
            return Ok(None);
        }

        let url: Url = self
            .url
            .parse()
            .map_err(|error| invalid!(["schema_registry.url"], "schema_registry.url {error}"))?;
        require!(
            ["schema_registry.url"],
            url.query.is_empty(),
            "schema_registry.url must not have a query string"
        );
        require!(
            ["schema_registry.ca", "schema_registry.url"],
            url.is_https || self.ca.as_os_str().is_empty(),
            "schema_registry.ca is set, but schema_registry.url is not https"
        );
        require!(
            ["schema_registry.user", "schema_registry.password"],
            self.user.is_empty() == self.password.is_none(),
            "schema_registry.user and schema_registry.password must be set together"
        );

        Ok(Some(url))
    }

    /// Validates the section.
    pub fn check(&self) -> Result<(), InvalidSetting> {
        self.location().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> SchemaRegistryConfig {
        toml::from_str(text).expect("valid TOML")
    }

    #[test]
    fn parses_registry_url() {
        let location = |text: &str| config(text).location().expect("valid settings");
        assert_eq!(location(""), None);

        for url in ["http://reg:8081/", "http://reg/apis/ccompat/v7", "https://reg"] {
            assert_eq!(location(&format!("url = '{url}'")), url.parse().ok());
        }

        assert!(location("url = 'https://reg'\nca = 'c.pem'\nuser = 'u'\npassword = 'p'").is_some());
    }

    #[test]
    fn validation_errors_name_the_key() {
        for (text, part) in [
            ("user = 'u'", "schema_registry.url is missing"),
            ("url = 'reg:8081'", "must begin with http://"),
            ("url = 'ftp://reg'", "must begin with http://"),
            ("url = 'http://'", "schema_registry.url"),
            ("url = 'http://u:p@reg'", "must not contain a user"),
            ("url = 'http://reg?a=b'", "must not have a query"),
            ("url = 'http://reg'\nca = 'c.pem'", "schema_registry.ca is set"),
            ("url = 'http://reg'\nuser = 'u'", "must be set together"),
            ("url = 'http://reg'\npassword = 'p'", "must be set together"),
        ] {
            let error = config(text).check().unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
