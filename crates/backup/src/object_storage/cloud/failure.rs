//! Classifies failed requests. Messages contain the HTTP status and the error code, but not the store's own
//! text, because some stores echo the request, including its session token.

use object_store::HeaderMap;
use std::error::Error;

/// The reason that a request failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct Failure {
    message: String,
    /// The HTTP status, or 0 if there was no error response.
    status: u16,
    code: String,
}

/// Returns the first error of type `E` in a chain of causes.
pub(super) fn find_cause<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    error.downcast_ref().or_else(|| find_cause(error.source()?))
}

/// Returns the raw text of the first XML element called `name`.
pub(super) fn xml_field<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim())
}

impl Failure {
    pub(super) fn new(message: impl Into<String>) -> Failure {
        Failure { message: message.into(), status: 0, code: String::new() }
    }

    /// Describes an error response, with a remedy if one is known.
    pub(super) fn from_response(status: u16, headers: &HeaderMap, body: &[u8]) -> Failure {
        let body = String::from_utf8_lossy(&body[..body.len().min(16 << 10)]);
        let oauth: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        let field = |header: &str, element: &str| {
            headers.get(header).and_then(|value| value.to_str().ok()).or_else(|| xml_field(&body, element))
        };
        let is_word = |text: &&str| {
            text.len() <= 64 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        let code = field("x-ms-error-code", "Code").or(oauth["error"].as_str());
        let code = code.filter(is_word).unwrap_or("(no error code)");

        let mut failure =
            Failure { message: format!("HTTP {status} {code}"), status, code: code.to_string() };
        let remedy = match (code, field("x-amz-bucket-region", "Region").filter(is_word)) {
            ("PermanentRedirect" | "AuthorizationHeaderMalformed", Some(region)) => {
                &format!(": the bucket is in {region}; set AWS_REGION or s3.region")
            }
            ("NoSuchBucket", _) => ": create the bucket first",
            ("ContainerNotFound", _) => ": create the container first",
            ("InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken", _)
            | ("AuthenticationFailed" | "AuthenticationRequired", _) => ": check the credentials",
            ("RequestTimeTooSkewed", _) => ": synchronize the system clock",
            _ if failure.is_retained() => ": a retention policy or hold protects the object",
            _ if status == 403 => ": check the permissions (see docs/operations/object-storage.md)",
            _ => "",
        };

        failure.message.push_str(remedy);
        failure
    }

    pub(super) fn map_message(self, map: impl FnOnce(String) -> String) -> Failure {
        Failure { message: map(self.message), ..self }
    }

    /// Returns whether the store confirmed that the object does not exist. A 404 alone may come from a proxy,
    /// a credential service or a missing bucket.
    pub(super) fn is_missing(&self) -> bool {
        self.status == 404 && matches!(&*self.code, "NoSuchKey" | "BlobNotFound")
    }

    /// Returns whether a conditional write found an existing object. Other conflicts do not imply one.
    pub(super) fn already_exists(&self) -> bool {
        matches!(self.status, 304 | 412) || self.code == "BlobAlreadyExists"
    }

    pub(super) fn is_retained(&self) -> bool {
        matches!(&*self.code, "RetentionPolicyNotMet" | "ObjectUnderActiveHold")
            || self.code.starts_with("BlobImmutable")
    }

    /// Returns whether the store refused to modify the object.
    pub(super) fn is_refusal(&self) -> bool {
        // The library reports the status of an item in an Azure batch only as text.
        self.is_retained() || self.code == "AccessDenied" || self.message.ends_with("(code: 409)")
    }

    pub(super) fn is_unsupported(&self) -> bool {
        self.status == 501
    }

    pub(super) fn is_transient(&self) -> bool {
        matches!(self.status, 408 | 429 | 500 | 502..)
            || matches!(&*self.code, "RequestTimeout" | "ConditionalRequestConflict" | "Throttling")
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Failure {
        if let Some(failure) = find_cause::<Failure>(&error) {
            return failure.clone();
        }

        let (status, text) = match error {
            object_store::Error::Generic { source, .. } => (0, source.to_string()),
            object_store::Error::NotImplemented { .. } => (501, error.to_string()),
            _ => (0, error.to_string()),
        };

        // Parsers quote their input, which may be a key or a response body.
        let end = ["string \"", "<"].iter().filter_map(|quote| text.find(quote)).min().unwrap_or(text.len());
        let message: String = text[..end].trim_end_matches([':', ' ']).chars().take(400).collect();
        Failure { status, ..Failure::new(message) }
    }
}
