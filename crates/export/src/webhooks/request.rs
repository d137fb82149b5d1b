//! Signs and sends one message, as the Standard Webhooks specification describes.

use base64::{Engine, engine::general_purpose::STANDARD};
use jiff::fmt::rfc2822::DateTimeParser;
use ring::hmac;
use std::time::Duration;
use tollgate_casework::webhooks::{
    Webhook,
    queue::{AttemptError, DELAY_MAX_US},
};
use tollgate_sys::{
    clock,
    http_client::{PostClient, Url, UrlError},
};

const SECRET_PREFIX: &str = "whsec_";
const TIMEOUT: Duration = Duration::from_secs(15);
const URL_BYTES_MAX: usize = 2048;

/// Generates a signing secret.
pub fn new_secret() -> String {
    format!("{SECRET_PREFIX}{}", STANDARD.encode(clock::secret()))
}

/// The reason that a URL cannot be the target of a webhook.
#[derive(Debug, thiserror::Error)]
pub enum WebhookUrlError {
    #[error("url must not be longer than {URL_BYTES_MAX} bytes")]
    TooLong,
    #[error("url {0}")]
    Invalid(UrlError),
    #[error("url must not be a link-local or metadata address")]
    MetadataAddress,
}

/// Parses the URL of an endpoint.
///
/// # Errors
///
/// Returns the reason why the URL is not allowed, without quoting it.
pub fn parse_url(text: &str) -> Result<Url, WebhookUrlError> {
    if text.len() > URL_BYTES_MAX {
        return Err(WebhookUrlError::TooLong);
    }

    // Normalizing reveals addresses that are spelled as a single number.
    let normalized = text.parse::<Url>().and_then(|url| url.to_reqwest()?.as_str().parse::<Url>());
    match normalized.map_err(WebhookUrlError::Invalid)? {
        url if url.is_metadata_service() => Err(WebhookUrlError::MetadataAddress),
        url => Ok(url),
    }
}

/// Creates a client for an endpoint.
pub(super) fn connect(url: &str) -> Result<PostClient, String> {
    PostClient::new(&parse_url(url).map_err(|error| error.to_string())?, TIMEOUT)
        .map_err(|error| error.to_string())
}

fn sign(secret: &str, id: &str, timestamp: &str, body: &str) -> String {
    let key = STANDARD.decode(&secret[SECRET_PREFIX.len()..]).expect("the server generated the secret");
    let content = format!("{id}.{timestamp}.{body}");
    format!(
        "v1,{}",
        STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), content.as_bytes()))
    )
}

/// Converts a `Retry-After` header, which is a number of seconds or a date, to a delay.
fn retry_after_us(header: &str, now_us: i64) -> i64 {
    let seconds = header.parse::<i64>().ok().map(|seconds| seconds.saturating_mul(1_000_000));
    let date = || Some(DateTimeParser::new().parse_timestamp(header).ok()?.as_microsecond() - now_us);
    seconds.or_else(date).unwrap_or(0).clamp(0, DELAY_MAX_US)
}

/// Makes one attempt, and returns the status of a successful response.
pub(super) async fn send(
    client: Result<PostClient, String>,
    webhook: &Webhook,
    id: &str,
    body: &str,
) -> Result<u16, AttemptError> {
    let no_response = |message| AttemptError { status: None, message, retry_after_us: 0 };
    // The receiver compares the timestamp with its own clock.
    let timestamp = (clock::system_us() / 1_000_000).to_string();
    let signatures =
        Vec::from_iter(webhook.secrets(clock::wall_us()).map(|secret| sign(secret, id, &timestamp, body)));
    let headers = [
        ("content-type", "application/json"),
        ("user-agent", concat!("Tollgate/", env!("CARGO_PKG_VERSION"))),
        ("webhook-id", id),
        ("webhook-timestamp", &timestamp),
        ("webhook-signature", &signatures.join(" ")),
    ];

    let response = client.map_err(no_response)?.post(&headers, body.to_string()).await;
    let response = response.map_err(|error| no_response(error.to_string()))?;
    let message = match response.status {
        200..300 => return Ok(response.status),
        status @ 300..400 => format!("HTTP status {status}; redirects are not followed, so update the URL"),
        status => format!("HTTP status {status}"),
    };

    let delay = response.headers.get("retry-after").and_then(|value| value.to_str().ok());
    let retry_after_us = delay.map_or(0, |header| retry_after_us(header, clock::system_us()));
    Err(AttemptError { status: Some(response.status), message, retry_after_us })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_matches_the_standard_webhooks_test_vector() {
        let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
        let id = "msg_p5jXN8AQM9LWM0D4loKWxJek";
        let signature = sign(secret, id, "1614265330", r#"{"test": 2432232314}"#);
        assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn retry_after_accepts_seconds_and_dates_up_to_the_limit() {
        let headers = ["7", "Thu, 01 Jan 1970 00:01:00 GMT", "99999999999999999", "-5", "soon"];
        assert_eq!(
            headers.map(|header| retry_after_us(header, 10_000_000) / 1_000_000),
            [7, 50, 3_600, 0, 0]
        );
    }

    #[test]
    fn unsafe_urls_are_rejected() {
        for url in ["ftp://a/", "https://me:secret@a/", "http://[fd00:ec2::254]/", "http://2852039166/", ""] {
            assert!(!parse_url(url).unwrap_err().to_string().contains("secret"), "{url}");
        }
        assert!(matches!(
            parse_url("http://[::ffff:169.254.169.254]/"),
            Err(WebhookUrlError::MetadataAddress)
        ));
        assert_eq!(parse_url("https://your-app/hook?token=1").unwrap().query, "token=1");
    }
}
