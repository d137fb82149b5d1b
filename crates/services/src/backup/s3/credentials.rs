//! Object store credentials, read from the AWS environment variables or a credentials file. To avoid leaking
//! secrets, errors never quote values or file contents, and the types do not implement `Debug`.

use super::Environment;
use anyhow::{Context, Result};
use std::path::{Path, PathBuf};

#[derive(Clone)]
pub(super) struct Credentials {
    pub key_id: String,
    pub secret_key: String,
    /// The token that accompanies temporary credentials.
    pub session_token: Option<String>,
}

/// The source of the access keys.
pub(super) enum CredentialSource {
    Environment(Credentials),
    /// A credentials file. It is read for each request, so keys can be rotated without a restart.
    File {
        path: PathBuf,
        profile: String,
    },
}

const NO_CREDENTIALS: &str = "no credentials found for the object store; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
     specify a file in AWS_SHARED_CREDENTIALS_FILE or, for a node, in backup.s3.credentials_file";

impl CredentialSource {
    /// Selects the first available source: the configured file, keys in the environment, or the shared AWS
    /// credentials file.
    pub(super) fn find(configured: &Path, environment: Environment<'_>) -> Result<CredentialSource> {
        let configured = (!configured.as_os_str().is_empty()).then(|| configured.to_path_buf());
        if configured.is_none()
            && let Some(key_id) = environment("AWS_ACCESS_KEY_ID")
        {
            let secret_key = environment("AWS_SECRET_ACCESS_KEY")
                .context("AWS_ACCESS_KEY_ID is set, but AWS_SECRET_ACCESS_KEY is not")?;
            let session_token = environment("AWS_SESSION_TOKEN");
            return Ok(CredentialSource::Environment(Credentials { key_id, secret_key, session_token }));
        }
        let default_path = || Some(Path::new(&environment("HOME")?).join(".aws/credentials"));
        let path = configured.or_else(|| environment("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from));
        let path = path.or_else(|| default_path().filter(|path| path.exists())).context(NO_CREDENTIALS)?;
        let profile = environment("AWS_PROFILE").unwrap_or_else(|| "default".to_string());
        let source = CredentialSource::File { path, profile };
        source.current().map(|_| source)
    }

    pub(super) fn current(&self) -> Result<Credentials> {
        match self {
            CredentialSource::Environment(credentials) => Ok(credentials.clone()),
            CredentialSource::File { path, profile } => {
                let read = || parse(&std::fs::read_to_string(path)?, profile);
                read().with_context(|| format!("cannot load credentials from {}", path.display()))
            }
        }
    }
}

fn parse(text: &str, profile: &str) -> Result<Credentials> {
    let heading = format!("[{profile}]");
    let value = |key: &str| {
        let lines = text.lines().map(str::trim).skip_while(|line| *line != heading).skip(1);
        let mut pairs =
            lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
        let found = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(key));
        found.map(|(_, value)| value.trim().to_string()).filter(|value| !value.is_empty())
    };
    let required =
        |key: &str| value(key).with_context(|| format!("missing key `{key}` in profile {heading}"));
    Ok(Credentials {
        key_id: required("aws_access_key_id")?,
        secret_key: required("aws_secret_access_key")?,
        session_token: value("aws_session_token"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_file_takes_precedence_and_is_reloaded() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("credentials");
        let text = "# keys\n[other]\naws_access_key_id=o\naws_secret_access_key=hidden\n\n[default]\n\
                    aws_access_key_id = d\naws_secret_access_key = s=\n[last]\naws_session_token = hidden";
        std::fs::write(&path, text).unwrap();
        let find = |configured: &Path, variables: &[(&str, &str)]| {
            let environment = |name: &str| Some(variables.iter().find(|v| v.0 == name)?.1.to_string());
            CredentialSource::find(configured, &environment).map_err(|error| format!("{error:#}"))
        };
        let keys = [("AWS_ACCESS_KEY_ID", "e"), ("AWS_SECRET_ACCESS_KEY", "hidden")];
        let none = Path::new("");
        assert_eq!(find(none, &keys).unwrap().current().unwrap().key_id, "e");
        let shared = [("AWS_SHARED_CREDENTIALS_FILE", path.to_str().unwrap()), ("AWS_PROFILE", "other")];
        assert_eq!(find(none, &shared).unwrap().current().unwrap().key_id, "o");
        for (outcome, part) in [
            (find(none, &[]), "no credentials found"),
            (find(none, &keys[..1]), "AWS_SECRET_ACCESS_KEY is not"),
            (find(&path, &[("AWS_PROFILE", "last")]), "missing key `aws_access_key_id` in profile [last]"),
        ] {
            let error = outcome.err().unwrap();
            assert!(error.contains(part) && !error.contains("hidden"), "{error}");
        }
        let source = find(&path, &keys).unwrap();
        let Credentials { key_id, secret_key, session_token } = source.current().unwrap();
        assert_eq!((&*key_id, &*secret_key, session_token), ("d", "s=", None));
        std::fs::write(&path, text.replace("= d", "= new")).unwrap();
        assert_eq!(source.current().unwrap().key_id, "new");
    }
}
