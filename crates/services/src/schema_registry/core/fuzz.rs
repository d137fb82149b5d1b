//! Fuzz entry points that interpret arbitrary bytes as a registry request or a stored change.

use super::{Change, Registry, change::ChangeError, response::Response};

impl Registry {
    /// Handles a request and applies its change without persisting it.
    pub(super) fn handle(
        &mut self,
        method: &str,
        path: &str,
        query: &str,
        body: &[u8],
    ) -> Result<Response, ChangeError> {
        let response = self.decide(method, path, query, body);
        if let Some(change) = &response.change {
            self.apply(change)?;
        }
        Ok(response)
    }
}

/// Runs a request of the form `METHOD PATH QUERY\nBODY`. Returns the response body as an error unless the
/// status is 200.
pub(super) fn request(bytes: &[u8]) -> Result<(), String> {
    let mut registry = Registry::default();
    let schema = br#"{"schema":"{\"type\":\"record\",\"name\":\"r\",\"fields\":[]}"}"#;
    registry.handle("POST", "/subjects/s/versions", "", schema).expect("the first registration succeeds");

    let (line, body) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n').unwrap_or(bytes.len()));
    let line = String::from_utf8_lossy(line);
    let mut words = line.split(' ');
    let method = words.next().unwrap_or_default();
    let path = words.next().unwrap_or_default();
    let query = words.next().unwrap_or_default();

    let response = registry.handle(method, path, query, body.get(1..).unwrap_or_default());
    let response = response.expect("a change returned by `decide` can be applied");
    assert!((200..500).contains(&response.status));
    assert!(serde_json::from_str::<serde_json::Value>(&response.body).is_ok());
    assert!(response.status == 200 || response.change.is_none());

    if response.status == 200 { Ok(()) } else { Err(response.body) }
}

/// Decodes a stored change and applies it to an empty registry.
pub(super) fn change(bytes: &[u8]) -> Result<(), ChangeError> {
    let change = Change::from_bytes(bytes)?;
    assert_eq!(Change::from_bytes(&change.to_bytes()), Ok(change.clone()));

    let mut registry = Registry::default();
    let applied = registry.apply(&change);
    assert_eq!(registry.changes(), u64::from(applied.is_ok()));
    applied
}
