//! A request's path, query and body, taken apart.

use super::response::Rejection;
use serde::de::DeserializeOwned;
use tollgate_formats::url;

/// A path has at most this many parts that matter.
const SEGMENTS_MAX: usize = 6;
/// Longer subjects are not taken.
const SUBJECT_BYTES_MAX: usize = 249;

/// The parts of a path, decoded. `None`: no path of ours is like that.
pub(super) fn segments(path: &str) -> Option<Vec<String>> {
    let path = path.trim_matches('/');
    if path.is_empty() {
        return Some(Vec::new());
    }
    if path.split('/').count() > SEGMENTS_MAX {
        return None;
    }
    path.split('/').map(|segment| url::unescape(segment, false)).collect()
}

/// What stands behind the path.
#[derive(Clone, Copy, Debug)]
pub(super) struct Query<'a>(pub(super) &'a str);

impl Query<'_> {
    pub(super) fn text(self, name: &str) -> Option<String> {
        let pairs = self.0.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.into_iter().find(|(known, _)| *known == name).and_then(|(_, value)| url::unescape(value, true))
    }

    pub(super) fn flag(self, name: &str) -> bool {
        self.text(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// A body of JSON.
pub(super) fn body<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Rejection> {
    serde_json::from_slice(bytes).map_err(|error| Rejection::Body(error.to_string()))
}

/// Whether a new subject may be called so.
pub(super) fn check_subject(name: &str) -> Result<(), Rejection> {
    if name.is_empty() || name.len() > SUBJECT_BYTES_MAX || name.chars().any(char::is_control) {
        return Err(Rejection::InvalidSubject(name.chars().take(SUBJECT_BYTES_MAX).collect()));
    }
    Ok(())
}
