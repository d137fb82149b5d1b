//! Percent-encoding and decoding of URL components.

/// Percent-encodes a path segment or query component.
pub fn escape(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

/// Decodes `%XX` escapes. Set `plus_is_space` for query strings. Returns `None` if an escape is malformed or
/// the result is not UTF-8.
pub fn unescape(text: &str, plus_is_space: bool) -> Option<String> {
    let nibble = |byte: &u8| char::from(*byte).to_digit(16).map(|digit| digit as u8);
    let bytes = text.as_bytes();
    let mut plain = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(&byte) = bytes.get(at) {
        at += 1;
        plain.push(match byte {
            b'%' => {
                let (high, low) = (nibble(bytes.get(at)?)?, nibble(bytes.get(at + 1)?)?);
                at += 2;
                high << 4 | low
            }
            b'+' if plus_is_space => b' ',
            byte => byte,
        });
    }
    String::from_utf8(plain).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_round_trips() {
        for (text, escaped) in
            [("card_alert-export", "card_alert-export"), ("a b/é\r\n", "a%20b%2F%C3%A9%0D%0A")]
        {
            assert_eq!(escape(text), escaped);
            assert_eq!(unescape(escaped, false).as_deref(), Some(text));
        }
    }
}
