//! Texts as parts of URLs, and back.

/// Escapes a part of a path or of a query.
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

/// With `%XX` as bytes, which must be UTF-8, and `+` as a blank if it is a query's.
pub fn unescape(text: &str, plus_is_blank: bool) -> Option<String> {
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
            b'+' if plus_is_blank => b' ',
            byte => byte,
        });
    }
    String::from_utf8(plain).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_escaped_is_read_back() {
        for (text, escaped) in
            [("card_alert-export", "card_alert-export"), ("a b/é\r\n", "a%20b%2F%C3%A9%0D%0A")]
        {
            assert_eq!(escape(text), escaped);
            assert_eq!(unescape(escaped, false).as_deref(), Some(text));
        }
    }
}
