//! Parsing of a registry request's path, query string and body.

use super::response::Rejection;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

/// Maximum number of path segments.
const SEGMENTS_MAX: usize = 6;
/// Maximum length of a subject name.
const SUBJECT_BYTES_MAX: usize = 249;

/// Splits a path into percent-decoded segments. Returns `None` if there are too many or one is not
/// UTF-8.
pub(super) fn segments(path: &str) -> Option<Vec<String>> {
    let path = path.trim_matches('/');
    if path.is_empty() {
        return Some(Vec::new());
    }
    if path.split('/').count() > SEGMENTS_MAX {
        return None;
    }

    path.split('/')
        .map(|segment| Some(percent_decode_str(segment).decode_utf8().ok()?.into_owned()))
        .collect()
}

/// A raw query string.
#[derive(Clone, Copy, Debug)]
pub(super) struct Query<'a>(pub(super) &'a str);

impl Query<'_> {
    pub(super) fn text(self, name: &str) -> Option<String> {
        let mut pairs = form_urlencoded::parse(self.0.as_bytes());
        pairs.find(|(known, _)| known == name).map(|(_, value)| value.into_owned())
    }

    pub(super) fn flag(self, name: &str) -> bool {
        self.text(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// Deserializes a JSON request body.
pub(super) fn body<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Rejection> {
    serde_json::from_slice(bytes).map_err(|error| Rejection::Body(error.to_string()))
}

/// Validates the name of a new subject.
pub(super) fn check_subject(name: &str) -> Result<(), Rejection> {
    if name.is_empty() || name.len() > SUBJECT_BYTES_MAX || name.chars().any(char::is_control) {
        return Err(Rejection::InvalidSubject(name.chars().take(SUBJECT_BYTES_MAX).collect()));
    }
    Ok(())
}
