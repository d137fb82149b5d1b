//! Parses the XML responses of an object store: listing pages and errors. This module performs no I/O.

use anyhow::{Context, Result, ensure};
use roxmltree::{Document, Node};

/// One page of an object listing.
#[derive(Debug, PartialEq, Eq)]
pub struct Page {
    /// Object keys with their sizes in bytes.
    pub objects: Vec<(String, u64)>,
    /// The continuation token, if there is another page.
    pub next: Option<String>,
}

fn parse(body: &[u8]) -> Result<Document<'_>> {
    Ok(Document::parse(std::str::from_utf8(body)?)?)
}

fn text_of<'a>(parent: Node<'a, '_>, name: &str) -> Option<&'a str> {
    parent.children().find(|child| child.tag_name().name() == name)?.text()
}

/// Parses a `ListObjectsV2` response.
///
/// # Errors
///
/// Fails if the body is not a complete, valid listing.
pub fn page(body: &[u8]) -> Result<Page> {
    let document = parse(body)?;
    let root = document.root_element();
    ensure!(root.tag_name().name() == "ListBucketResult", "the root element is not ListBucketResult");
    let object = |node| Some((text_of(node, "Key")?.to_string(), text_of(node, "Size")?.parse().ok()?));
    let contents = root.children().filter(|child| child.tag_name().name() == "Contents");
    let objects =
        contents.map(object).collect::<Option<_>>().context("an object has no valid Key or Size")?;
    let next = match text_of(root, "IsTruncated") {
        Some("true") => Some(
            text_of(root, "NextContinuationToken").context("the continuation token is missing")?.to_string(),
        ),
        _ => None,
    };
    Ok(Page { objects, next })
}

/// Returns whether a response says that the object does not exist. A 404 alone may come from a proxy.
pub(super) fn is_no_such_key(status: u16, body: &[u8]) -> bool {
    status == 404
        && parse(body).is_ok_and(|document| text_of(document.root_element(), "Code") == Some("NoSuchKey"))
}

/// Formats an error response as its status, its error code and a hint. The store's message is omitted because
/// some stores echo the request, including the session token.
pub fn error_message(status: u16, region: Option<&str>, body: &[u8]) -> String {
    let document = parse(body).ok();
    let field = |name| text_of(document.as_ref()?.root_element(), name);
    let is_word =
        |text: &&str| text.len() <= 64 && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let code = field("Code").filter(is_word).unwrap_or("(no error code)");
    let region = region.or_else(|| field("Region")).filter(is_word);
    let advice = match (code, region) {
        ("PermanentRedirect" | "AuthorizationHeaderMalformed", Some(region)) => {
            &format!(": the bucket is in {region}; set AWS_REGION or backup.s3.region")
        }
        ("NoSuchBucket", _) => ": create the bucket first",
        ("InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken", _) => {
            ": check the credentials"
        }
        ("AccessDenied", _) => {
            ": restores require s3:ListBucket and s3:GetObject; backups also require s3:PutObject and \
             s3:DeleteObject"
        }
        ("RequestTimeTooSkewed", _) => ": synchronize the system clock",
        _ => "",
    };
    format!("HTTP {status} {code}{advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
        <ListBucketResult xmlns="urn:s3"><IsTruncated>true</IsTruncated><Marker/>
        <Contents><Key>a&amp;b/c</Key><Size>7</Size></Contents>
        <NextContinuationToken>1/+=</NextContinuationToken></ListBucketResult>"#;

    #[test]
    fn incomplete_or_invalid_listing_is_rejected() {
        let objects = vec![("a&b/c".to_string(), 7)];
        assert_eq!(page(PAGE.as_bytes()).unwrap(), Page { objects, next: Some("1/+=".to_string()) });
        assert!((0..PAGE.len()).all(|end| page(&PAGE.as_bytes()[..end]).is_err()));
        let wrong = [PAGE.replace("Next", ""), PAGE.replace('7', "-7"), "<a>".repeat(100_000)];
        assert!(wrong.iter().all(|text| page(text.as_bytes()).is_err()));
    }

    #[test]
    fn error_has_a_hint_and_omits_the_store_message() {
        let body = b"<Error><Code>SignatureDoesNotMatch</Code><Message>token=hidden</Message></Error>";
        assert_eq!(error_message(403, None, body), "HTTP 403 SignatureDoesNotMatch: check the credentials");
        let moved = error_message(301, Some("eu-west-1"), b"<Error><Code>PermanentRedirect</Code></Error>");
        assert!(moved.contains("the bucket is in eu-west-1"), "{moved}");
        assert_eq!(error_message(502, None, b"Bad Gateway"), "HTTP 502 (no error code)");
    }
}
