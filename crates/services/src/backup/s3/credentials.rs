//! Who an object store is asked as: the keys of AWS's environment variables, or those of a file. No error
//! shows a value or a line of the file, and the keys cannot be printed.

use super::Environment;
use anyhow::{Context, Result};
use std::path::{Path, PathBuf};

#[derive(Clone)]
pub(super) struct Credentials {
    pub key_id: String,
    pub secret_key: String,
    /// Of keys that expire.
    pub session_token: Option<String>,
}

/// Where the keys come from.
pub(super) enum CredentialSource {
    Environment(Credentials),
    /// It is read for each request, so that keys can be replaced while a node runs.
    File {
        path: PathBuf,
        profile: String,
    },
}

const NONE: &str = "there are no credentials for the object store: set AWS_ACCESS_KEY_ID and \
                    AWS_SECRET_ACCESS_KEY, or name a file in AWS_SHARED_CREDENTIALS_FILE (for a node also in \
                    backup.s3.credentials_file)";

impl CredentialSource {
    /// A file that is named goes first, then the environment's keys, then the file of AWS's own tools.
    pub(super) fn find(named: &Path, environment: Environment<'_>) -> Result<CredentialSource> {
        let named = (!named.as_os_str().is_empty()).then(|| named.to_path_buf());
        if named.is_none()
            && let Some(key_id) = environment("AWS_ACCESS_KEY_ID")
        {
            let secret_key = environment("AWS_SECRET_ACCESS_KEY")
                .context("AWS_ACCESS_KEY_ID is set, and AWS_SECRET_ACCESS_KEY is not")?;
            let session_token = environment("AWS_SESSION_TOKEN");
            return Ok(CredentialSource::Environment(Credentials { key_id, secret_key, session_token }));
        }
        let usual = || Some(Path::new(&environment("HOME")?).join(".aws/credentials"));
        let path = named.or_else(|| environment("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from));
        let path = path.or_else(|| usual().filter(|path| path.exists())).context(NONE)?;
        let profile = environment("AWS_PROFILE").unwrap_or_else(|| "default".to_string());
        let source = CredentialSource::File { path, profile };
        source.current().map(|_| source)
    }

    pub(super) fn current(&self) -> Result<Credentials> {
        match self {
            CredentialSource::Environment(credentials) => Ok(credentials.clone()),
            CredentialSource::File { path, profile } => {
                let read = || parse(&std::fs::read_to_string(path)?, profile);
                read().with_context(|| format!("the credentials in {} cannot be used", path.display()))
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
    let needed = |key: &str| value(key).with_context(|| format!("there is no `{key} = …` under {heading}"));
    Ok(Credentials {
        key_id: needed("aws_access_key_id")?,
        secret_key: needed("aws_secret_access_key")?,
        session_token: value("aws_session_token"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_file_goes_before_the_environment_and_is_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("credentials");
        let text = "# keys\n[other]\naws_access_key_id=o\naws_secret_access_key=hidden\n\n[default]\n\
                    aws_access_key_id = d\naws_secret_access_key = s=\n[last]\naws_session_token = hidden";
        std::fs::write(&path, text).unwrap();
        let find = |named: &Path, variables: &[(&str, &str)]| {
            let environment = |name: &str| Some(variables.iter().find(|v| v.0 == name)?.1.to_string());
            CredentialSource::find(named, &environment).map_err(|error| format!("{error:#}"))
        };
        let keys = [("AWS_ACCESS_KEY_ID", "e"), ("AWS_SECRET_ACCESS_KEY", "hidden")];
        let none = Path::new("");
        assert_eq!(find(none, &keys).unwrap().current().unwrap().key_id, "e");
        let shared = [("AWS_SHARED_CREDENTIALS_FILE", path.to_str().unwrap()), ("AWS_PROFILE", "other")];
        assert_eq!(find(none, &shared).unwrap().current().unwrap().key_id, "o");
        for (outcome, part) in [
            (find(none, &[]), "there are no credentials"),
            (find(none, &keys[..1]), "AWS_SECRET_ACCESS_KEY is not"),
            (find(&path, &[("AWS_PROFILE", "last")]), "no `aws_access_key_id = …` under [last]"),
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
