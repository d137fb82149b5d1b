//! AWS Signature Version 4 for S3. The path is signed exactly as sent. A header carries the SHA-256 of the
//! body, so the store rejects a body that was modified in transit.

use super::credentials::Credentials;
use hmac::{Hmac, Mac};
use sha2::{Digest, Sha256};
use tollgate_schema::value::timestamp;
use tollgate_sys::http_client::Request;

/// Adds the authentication headers to a request.
///
/// All existing headers are signed and must have lowercase names. Each query parameter must contain `=` and
/// be escaped with [`tollgate_formats::url::escape`].
pub(super) fn sign(request: Request, credentials: &Credentials, region: &str, now_us: i64) -> Request {
    let digits: String = timestamp::Display(now_us).to_string().matches(char::is_numeric).collect();
    let (day, time) = (&digits[..8], format!("{}T{}Z", &digits[..8], &digits[8..14]));
    let body_hash = hex(&Sha256::digest(&request.body));
    let mut request = request.header("x-amz-content-sha256", &body_hash).header("x-amz-date", &time);
    if let Some(token) = &credentials.session_token {
        request = request.header("x-amz-security-token", token);
    }
    let mut headers = request.headers.clone();
    headers.push(("host".to_string(), request.url.authority()));
    headers.sort();
    let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let names = headers.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(";");
    let mut query: Vec<&str> = request.url.query.split('&').collect();
    query.sort_by_key(|pair| pair.split_once('='));
    let (method, path, query) = (&request.method, &request.url.path, query.join("&"));
    let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{body_hash}");
    let scope = format!("{day}/{region}/s3/aws4_request");
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex(&Sha256::digest(canonical)));
    let key = format!("AWS4{}", credentials.secret_key).into_bytes();
    let signature = hex(&[day, region, "s3", "aws4_request", &text].into_iter().fold(key, hmac));
    let credential = format!("Credential={}/{scope}", credentials.key_id);
    let authorization =
        format!("AWS4-HMAC-SHA256 {credential}, SignedHeaders={names}, Signature={signature}");
    request.header("authorization", &authorization)
}

fn hmac(key: Vec<u8>, text: &str) -> Vec<u8> {
    let mac = Hmac::<Sha256>::new_from_slice(&key).expect("HMAC takes a key of any length");
    mac.chain_update(text).finalize().into_bytes().to_vec()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The four examples of "Signature Calculations for the Authorization Header" in S3's API reference.
    #[test]
    fn signatures_match_aws_examples() {
        let credentials = Credentials {
            key_id: "AKIAIOSFODNN7EXAMPLE".to_string(),
            secret_key: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_string(),
            session_token: None,
        };
        let request = |method, target: &str| {
            Request::new(method, format!("https://examplebucket.s3.amazonaws.com{target}").parse().unwrap())
        };
        let put = request("PUT", "/test%24file.text")
            .header("date", "Fri, 24 May 2013 00:00:00 GMT")
            .header("x-amz-storage-class", "REDUCED_REDUNDANCY")
            .body("Welcome to Amazon S3.");
        let get = request("GET", "/test.txt").header("range", "bytes=0-9");
        let (lifecycle, list) = (request("GET", "/?lifecycle="), request("GET", "/?prefix=J&max-keys=2"));
        for (request, signature) in [
            (get, "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"),
            (put, "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd"),
            (lifecycle, "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"),
            (list, "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"),
        ] {
            let now_us = timestamp::parse_timestamp("2013-05-24").unwrap();
            let (_, authorization) = sign(request, &credentials, "us-east-1", now_us).headers.pop().unwrap();
            assert!(
                authorization.contains("Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request,")
            );
            assert!(authorization.ends_with(&format!("Signature={signature}")), "{authorization}");
        }
    }
}
