//! Reads the standard `OTEL_*` environment variables.
//!
//! Platforms set these variables for every process. As the OpenTelemetry specification requires, an invalid
//! value is therefore ignored with a warning instead of preventing startup.

use anyhow::Result;
use tollgate_config::TracesConfig;
use tollgate_sys::http_client::Url;

/// A function that looks up an environment variable.
#[derive(Clone, Copy)]
pub(super) struct Variables<'a>(pub(super) &'a dyn Fn(&str) -> Option<String>);

impl Variables<'_> {
    pub(super) const PROCESS: Variables<'static> = Variables(&|name| std::env::var(name).ok());

    /// Returns the value of a variable, unless it is empty.
    pub(super) fn text(self, name: &str) -> Option<String> {
        self.0(name).map(|value| value.trim().to_string()).filter(|value| !value.is_empty())
    }

    /// Parses a variable. The warning for an invalid value omits the value, which may contain a secret.
    pub(super) fn parse<T>(self, name: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        let value = parse(&self.text(name)?);
        if value.is_none() {
            tracing::warn!("ignoring {name}: expected {expected}");
        }
        value
    }

    /// Returns the name of the variable for an exporter setting, preferring its `TRACES` variant.
    pub(super) fn exporter(self, setting: &str) -> String {
        let specific = format!("OTEL_EXPORTER_OTLP_TRACES_{setting}");
        if self.text(&specific).is_some() { specific } else { format!("OTEL_EXPORTER_OTLP_{setting}") }
    }

    /// Returns the URL to post spans to, or `None` if tracing is disabled.
    pub(super) fn endpoint(self, config: &TracesConfig) -> Result<Option<Url>> {
        let is_disabled =
            self.parse("OTEL_SDK_DISABLED", "true or false", |text| text.to_lowercase().parse().ok());
        let is_requested = self.parse("OTEL_TRACES_EXPORTER", "otlp or none", |list| {
            let has = |name| list.split(',').any(|item| item.trim().eq_ignore_ascii_case(name));
            if has("otlp") {
                Some(true)
            } else if has("none") {
                Some(false)
            } else {
                None
            }
        });
        if is_disabled == Some(true) || is_requested == Some(false) {
            return Ok(None);
        }

        // A variable must not redirect the credentials in `traces.headers` to another host.
        if let Some(url) = config.url()? {
            return Ok(Some(url));
        }

        let name = self.exporter("ENDPOINT");
        if is_requested == Some(true) && self.text(&name).is_none() {
            return Ok(Some("http://localhost:4318/v1/traces".parse()?));
        }

        Ok(self.parse(&name, "a URL without credentials, such as http://collector:4318", |text| {
            let url: Url = text.parse().ok()?;
            // By specification, the signal-specific variable is a full URL, and the general one a base URL.
            Some(if name.contains("TRACES") { url } else { url.join("/v1/traces", &url.query) })
        }))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns a lookup function for space-separated `NAME=value` pairs.
    pub(in crate::traces) fn lookup(pairs: &str) -> impl Fn(&str) -> Option<String> {
        move |name| {
            pairs.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_string()))
        }
    }

    #[test]
    fn endpoint_follows_the_documented_precedence() {
        for (configured, pairs, expected) in [
            ("", "OTEL_SERVICE_NAME=a OTEL_EXPORTER_OTLP_ENDPOINT=", ""),
            ("", "OTEL_EXPORTER_OTLP_ENDPOINT=a:4317", ""),
            ("", "OTEL_EXPORTER_OTLP_ENDPOINT=http://a/b/", "http://a/b/v1/traces"),
            (
                "",
                "OTEL_EXPORTER_OTLP_ENDPOINT=http://a OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://b",
                "http://b",
            ),
            ("", "OTEL_TRACES_EXPORTER=console,otlp", "http://localhost:4318/v1/traces"),
            ("http://c", "OTEL_EXPORTER_OTLP_ENDPOINT=http://a", "http://c/v1/traces"),
            ("http://c", "OTEL_SDK_DISABLED=TRUE", ""),
            ("http://c", "OTEL_TRACES_EXPORTER=none", ""),
        ] {
            let config = TracesConfig { endpoint: configured.to_string(), ..TracesConfig::default() };
            let url = Variables(&lookup(pairs)).endpoint(&config).unwrap();
            assert_eq!(url.map(|url| url.to_string()).unwrap_or_default(), expected, "{pairs}");
        }
    }
}
