//! Parses the XML responses of an object store: listing pages and errors. This module performs no I/O.

use anyhow::{Context, Result, ensure};
use roxmltree::{Document, Node};

/// A part of a listing.
#[derive(Debug, PartialEq, Eq)]
pub struct Page {
    /// Keys and lengths.
    pub objects: Vec<(String, u64)>,
    /// What the next page is asked for by, if there is one.
    pub next: Option<String>,
}

fn parse(body: &[u8]) -> Result<Document<'_>> {
    Ok(Document::parse(std::str::from_utf8(body)?)?)
}

fn text_of<'a>(parent: Node<'a, '_>, name: &str) -> Option<&'a str> {
    parent.children().find(|child| child.tag_name().name() == name)?.text()
}

/// Reads the answer to `ListObjectsV2`.
///
/// # Errors
/// If it is no listing, or not a whole one.
pub fn page(body: &[u8]) -> Result<Page> {
    let document = parse(body)?;
    let root = document.root_element();
    ensure!(root.tag_name().name() == "ListBucketResult", "it is no ListBucketResult");
    let object = |node| Some((text_of(node, "Key")?.to_string(), text_of(node, "Size")?.parse().ok()?));
    let contents = root.children().filter(|child| child.tag_name().name() == "Contents");
    let objects = contents.map(object).collect::<Option<_>>().context("an object lacks its key or size")?;
    let next = match text_of(root, "IsTruncated") {
        Some("true") => Some(text_of(root, "NextContinuationToken").context("it is cut short")?.to_string()),
        _ => None,
    };
    Ok(Page { objects, next })
}

/// Returns whether a response says that the object does not exist. A 404 alone may come from a proxy.
pub(super) fn is_no_such_key(status: u16, body: &[u8]) -> bool {
    status == 404
        && parse(body).is_ok_and(|document| text_of(document.root_element(), "Code") == Some("NoSuchKey"))
}

/// A refusal's status and code, with what to do about it. The store's own message is left out: some repeat
/// the request in it, with its token.
pub fn refusal(status: u16, region: Option<&str>, body: &[u8]) -> String {
    let document = parse(body).ok();
    let field = |name| text_of(document.as_ref()?.root_element(), name);
    let is_word =
        |text: &&str| text.len() <= 64 && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let code = field("Code").filter(is_word).unwrap_or("without a code");
    let region = region.or_else(|| field("Region")).filter(is_word);
    let advice = match (code, region) {
        ("PermanentRedirect" | "AuthorizationHeaderMalformed", Some(region)) => {
            &format!(": the bucket is in {region}; say so in AWS_REGION or backup.s3.region")
        }
        ("NoSuchBucket", _) => ": make the bucket first",
        ("InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken", _) => {
            ": check the credentials"
        }
        ("AccessDenied", _) => {
            ": restoring needs s3:ListBucket and s3:GetObject, backing up s3:PutObject and s3:DeleteObject too"
        }
        ("RequestTimeTooSkewed", _) => ": set this machine's clock",
        _ => "",
    };
    format!("it answers {status} {code}{advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
        <ListBucketResult xmlns="urn:s3"><IsTruncated>true</IsTruncated><Marker/>
        <Contents><Key>a&amp;b/c</Key><Size>7</Size></Contents>
        <NextContinuationToken>1/+=</NextContinuationToken></ListBucketResult>"#;

    #[test]
    fn a_listing_is_whole_or_refused() {
        let objects = vec![("a&b/c".to_string(), 7)];
        assert_eq!(page(PAGE.as_bytes()).unwrap(), Page { objects, next: Some("1/+=".to_string()) });
        assert!((0..PAGE.len()).all(|end| page(&PAGE.as_bytes()[..end]).is_err()));
        let wrong = [PAGE.replace("Next", ""), PAGE.replace('7', "-7"), "<a>".repeat(100_000)];
        assert!(wrong.iter().all(|text| page(text.as_bytes()).is_err()));
    }

    #[test]
    fn a_refusal_says_what_to_do_and_repeats_nothing() {
        let body = b"<Error><Code>SignatureDoesNotMatch</Code><Message>token=hidden</Message></Error>";
        assert_eq!(refusal(403, None, body), "it answers 403 SignatureDoesNotMatch: check the credentials");
        let moved = refusal(301, Some("eu-west-1"), b"<Error><Code>PermanentRedirect</Code></Error>");
        assert!(moved.contains("the bucket is in eu-west-1"), "{moved}");
        assert_eq!(refusal(502, None, b"Bad Gateway"), "it answers 502 without a code");
    }
}
