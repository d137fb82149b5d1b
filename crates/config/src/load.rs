//! Loads the configuration from a file and the environment.

use crate::{
    Config, InvalidSetting,
    environment::{self, Environment},
    parse::parse,
};
use anyhow::{Error, Result, anyhow};
use serde::{Deserialize, de};
use std::{env, fs, path::Path, str::FromStr};
use toml::de::DeTable;

/// The configuration of a server that has no file.
const WITHOUT_FILE: &str = "compiled_schemas = \"auto\"";

impl Config {
    /// Reads the configuration file, if any, applies the `TOLLGATE_*` variables and validates the result.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or a setting is invalid. The message names the file or the variable.
    pub fn load(file: Option<&Path>) -> Result<Config> {
        let text = match file {
            Some(path) => fs::read_to_string(path).map_err(|error| {
                anyhow!("{}: {error} (run `tollgate init` to create a configuration)", path.display())
            })?,
            None => WITHOUT_FILE.to_string(),
        };
        Config::from_sources(file, &text, &Environment::new(env::vars_os()))
    }

    /// Parses and validates a configuration, ignoring the environment.
    ///
    /// # Errors
    ///
    /// Returns an error that names the offending line or key.
    pub fn parse(text: &str) -> Result<Config> {
        Config::from_sources(None, text, &Environment::default())
    }

    pub(crate) fn from_sources(file: Option<&Path>, text: &str, environment: &Environment) -> Result<Config> {
        let prefix = file.map(|path| format!("{}: ", path.display())).unwrap_or_default();
        // A misspelled variable can be the reason for an error.
        let failure =
            |message: String| Error::msg([&[message], &environment.warnings[..]].concat().join("\n"));

        let config = parse(&prefix, text, environment).map_err(failure)?;
        config.check().map_err(|error| failure(format!("{prefix}{}", config.name_variables(error))))?;
        Ok(config)
    }

    /// Extends a validation error with the environment variables that set its keys.
    pub fn name_variables(&self, error: InvalidSetting) -> Error {
        let variables = environment::variables_for(&self.overrides, &error.keys).join(", ");
        if variables.is_empty() {
            error.into()
        } else {
            anyhow!("{error} (the environment sets {variables})")
        }
    }
}

/// The format of the server's diagnostic log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    /// Returns the format in which to report that [`Config::load`] failed, ignoring all other settings.
    pub fn for_invalid_config(file: Option<&Path>) -> LogFormat {
        let in_file = || -> Option<LogFormat> {
            let text = fs::read_to_string(file?).ok()?;
            let (root, _errors) = DeTable::parse_recoverable(&text);
            root.get_ref().get("log_format")?.get_ref().as_str()?.parse().ok()
        };

        env::var("TOLLGATE_LOG_FORMAT")
            .ok()
            .and_then(|name| name.parse().ok())
            .or_else(in_file)
            .unwrap_or_default()
    }
}

impl FromStr for LogFormat {
    type Err = de::value::Error;

    fn from_str(name: &str) -> Result<LogFormat, Self::Err> {
        LogFormat::deserialize(de::value::StrDeserializer::new(name))
    }
}
