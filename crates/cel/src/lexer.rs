//! Splits an expression into tokens: identifiers, numbers, string literals and operators.

use crate::{error::ExpressionError, syntax::Span};

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Token<'t> {
    Name(&'t str),
    /// Without a sign.
    Integer(u64),
    /// With a point or an exponent, as written.
    Number(&'t str),
    Text(String),
    Binary(Vec<u8>),
    Sign(&'static str),
    End,
}

/// All signs; where one begins another, the longer comes first.
const SIGNS: [&str; 25] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "=", "!", "&", "|", "+", "-", "*", "/", "%", "?", ":", ".",
    ",", "(", ")", "[", "]",
];

/// A lexer that returns one token at a time.
#[derive(Clone, Debug)]
pub(crate) struct Lexer<'t> {
    pub(crate) text: &'t str,
    next: usize,
}

impl<'t> Lexer<'t> {
    /// From that byte on, which begins a character.
    pub(crate) fn new(text: &'t str, at: usize) -> Lexer<'t> {
        Lexer { text, next: at }
    }

    fn rest(&self) -> &'t [u8] {
        &self.text.as_bytes()[self.next..]
    }

    fn take_while(&mut self, belongs: impl Fn(u8) -> bool) {
        self.next += self.rest().iter().take_while(|byte| belongs(**byte)).count();
    }

    fn skip_blanks(&mut self) {
        loop {
            self.take_while(|byte| byte.is_ascii_whitespace());
            if !self.rest().starts_with(b"//") {
                return;
            }
            self.take_while(|byte| byte != b'\n');
        }
    }

    /// The next word and where it stands.
    pub(crate) fn read(&mut self) -> Result<(Token<'t>, Span), ExpressionError> {
        self.skip_blanks();
        let start = self.next;
        let token = match self.rest() {
            [] => Token::End,
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => self.number()?,
            [b'"' | b'\'', ..] => self.quoted(false, false)?,
            [b'r' | b'R', b'"' | b'\'', ..] => self.prefixed(1, true, false)?,
            [b'b' | b'B', b'"' | b'\'', ..] => self.prefixed(1, false, true)?,
            [b'r' | b'R', b'b' | b'B', b'"' | b'\'', ..] | [b'b' | b'B', b'r' | b'R', b'"' | b'\'', ..] => {
                self.prefixed(2, true, true)?
            }
            [first, ..] if first.is_ascii_alphabetic() || *first == b'_' => {
                self.take_while(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
                Token::Name(&self.text[start..self.next])
            }
            rest => match SIGNS.iter().find(|sign| rest.starts_with(sign.as_bytes())) {
                Some(sign) => {
                    self.next += sign.len();
                    Token::Sign(sign)
                }
                None => return Err(self.stray(start)),
            },
        };
        Ok((token, Span::new(start, self.next)))
    }

    fn stray(&self, start: usize) -> ExpressionError {
        let found = self.text[start..].chars().next().unwrap_or(' ');
        let hint = match found {
            '{' | '}' => ": maps and messages are not part of the rule language",
            '“' | '”' | '‘' | '’' | '`' => ": texts stand in straight quotes, \"so\" or 'so'",
            _ => "",
        };
        ExpressionError::new(start, format!("`{}` has no meaning here{hint}", found.escape_debug()))
    }

    fn number(&mut self) -> Result<Token<'t>, ExpressionError> {
        let start = self.next;
        let error = |message: String| Err(ExpressionError::new(start, message));
        if let [b'0', b'x' | b'X', ..] = self.rest() {
            self.next += 2;
            self.take_while(|byte| byte.is_ascii_hexdigit());
            let digits = &self.text[start + 2..self.next];
            return match u64::from_str_radix(digits, 16) {
                Ok(number) => self.number_ended(start, Token::Integer(number)),
                Err(_) => error(format!("0x{digits} is no hexadecimal number of at most 16 digits")),
            };
        }
        self.take_while(|byte| byte.is_ascii_digit());
        let mut is_whole = true;
        if let [b'.', b'0'..=b'9', ..] = self.rest() {
            is_whole = false;
            self.next += 1;
            self.take_while(|byte| byte.is_ascii_digit());
        }
        if let [b'e' | b'E', b'0'..=b'9', ..] | [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] = self.rest() {
            is_whole = false;
            self.next += 2;
            self.take_while(|byte| byte.is_ascii_digit());
        }
        let written = &self.text[start..self.next];
        if !is_whole {
            return self.number_ended(start, Token::Number(written));
        }
        match written.parse() {
            Ok(number) => self.number_ended(start, Token::Integer(number)),
            Err(_) => error(format!("{written} is too large for an integer")),
        }
    }

    /// Letters that follow a number at once belong to neither.
    fn number_ended(&mut self, start: usize, token: Token<'t>) -> Result<Token<'t>, ExpressionError> {
        let end = self.next;
        self.take_while(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if self.next == end {
            return Ok(token);
        }
        let message = match &self.text[end..self.next] {
            "u" | "U" => "there are no unsigned integers here; leave out the u".to_owned(),
            "ms" | "s" | "m" | "h" | "d" | "w" => {
                let written = &self.text[start..self.next];
                format!("a time span stands in quotes: duration(\"{written}\"), or \"{written}\" in a window")
            }
            letters => format!("`{letters}` can't follow a number"),
        };
        Err(ExpressionError::new(end, message))
    }

    fn prefixed(&mut self, letters: usize, raw: bool, binary: bool) -> Result<Token<'t>, ExpressionError> {
        self.next += letters;
        self.quoted(raw, binary)
    }

    fn quoted(&mut self, raw: bool, binary: bool) -> Result<Token<'t>, ExpressionError> {
        let start = self.next;
        let quote = self.rest()[0];
        let closing = [quote; 3];
        let is_long = self.rest().starts_with(&closing);
        let closing = &closing[..if is_long { 3 } else { 1 }];
        self.next += closing.len();
        let mut bytes = Vec::new();
        loop {
            let rest = self.rest();
            if rest.starts_with(closing) {
                self.next += closing.len();
                break;
            }
            match rest {
                [] => return Err(ExpressionError::new(start, "this text has no closing quote")),
                [b'\n' | b'\r', ..] if !is_long => {
                    return Err(ExpressionError::new(start, "this text has no closing quote in its line"));
                }
                [b'\\', ..] if !raw => self.escape(binary, &mut bytes)?,
                [byte, ..] => {
                    bytes.push(*byte);
                    self.next += 1;
                }
            }
        }
        if binary {
            return Ok(Token::Binary(bytes));
        }
        let text = String::from_utf8(bytes);
        text.map(Token::Text).map_err(|_| ExpressionError::new(start, "this is no text in UTF-8"))
    }

    /// Reads what a backslash begins.
    fn escape(&mut self, binary: bool, bytes: &mut Vec<u8>) -> Result<(), ExpressionError> {
        let start = self.next;
        let error = |message: &str| Err(ExpressionError::new(start, message));
        let Some(letter) = self.rest().get(1) else { return error("this text has no closing quote") };
        self.next += 2;
        let (digits, radix) = match letter {
            b'a' => return self.escaped(7, bytes),
            b'b' => return self.escaped(8, bytes),
            b'f' => return self.escaped(12, bytes),
            b'n' => return self.escaped(b'\n', bytes),
            b'r' => return self.escaped(b'\r', bytes),
            b't' => return self.escaped(b'\t', bytes),
            b'v' => return self.escaped(11, bytes),
            b'\\' | b'\'' | b'"' | b'`' | b'?' => return self.escaped(*letter, bytes),
            b'x' | b'X' => (2, 16),
            b'u' if !binary => (4, 16),
            b'U' if !binary => (8, 16),
            b'0'..=b'3' => {
                self.next -= 1;
                (3, 8)
            }
            _ => return error("no such escape; a backslash itself is written \\\\, or the text r\"so\""),
        };
        let end = self.next + digits;
        let number = self.text.get(self.next..end).filter(|text| text.bytes().all(|b| b.is_ascii_hexdigit()));
        let Some(number) = number.and_then(|text| u32::from_str_radix(text, radix).ok()) else {
            return error(&format!("this escape needs {digits} digits"));
        };
        self.next = end;
        if binary {
            bytes.push(number as u8);
            return Ok(());
        }
        let Some(character) = char::from_u32(number) else { return error("there is no such character") };
        bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        Ok(())
    }

    fn escaped(&mut self, byte: u8, bytes: &mut Vec<u8>) -> Result<(), ExpressionError> {
        bytes.push(byte);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<Token<'_>>, ExpressionError> {
        let mut tokens = Lexer::new(text, 0);
        let mut read = Vec::new();
        loop {
            match tokens.read()?.0 {
                Token::End => return Ok(read),
                token => read.push(token),
            }
        }
    }

    #[test]
    fn every_kind_of_word() {
        use Token::{Binary, Integer, Name, Number, Sign, Text};
        let text = r#"a_1.b>=0x1F 12 .5 1.5e-3 2e3 'it''s' "\u00e9\x41\101\n" r'\d' b'\xff' // the rest"#;
        let expected = [
            Name("a_1"),
            Sign("."),
            Name("b"),
            Sign(">="),
            Integer(31),
            Integer(12),
            Number(".5"),
            Number("1.5e-3"),
            Number("2e3"),
            Text("it".to_owned()),
            Text("s".to_owned()),
            Text("éAA\n".to_owned()),
            Text(r"\d".to_owned()),
            Binary(vec![255]),
        ];
        assert_eq!(read(text), Ok(expected.to_vec()));
        assert_eq!(read("'''a\n'b'''"), Ok(vec![Text("a\n'b".to_owned())]));
    }

    #[test]
    fn errors_tell_the_place_and_the_remedy() {
        let check = |text: &str, at: usize, part: &str| {
            let error = read(text).expect_err(text);
            assert_eq!(error.at, at, "{text}: {error}");
            assert!(error.message.contains(part), "{text}: {error}");
        };
        check("a == “x”", 5, "straight quotes");
        check("a > 'x", 4, "no closing quote");
        check("5 > 10h", 6, "duration(\"10h\")");
        check("a == 5u", 6, "leave out the u");
        check("'a\\q'", 2, "no such escape");
        check("'\\ud800'", 1, "no such character");
        check("'\\u12é4'", 1, "4 digits");
        check("99999999999999999999", 0, "too large");
        check("{'a': 1}", 0, "maps");
        check("a \u{0} b", 2, "no meaning");
    }
}
