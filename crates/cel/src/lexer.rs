//! Splits an expression into tokens: identifiers, numbers, string literals and operators.

use crate::{error::ExpressionError, syntax::Span};

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Token<'t> {
    Name(&'t str),
    /// An integer literal without its sign.
    Integer(u64),
    /// The source of a number with a decimal point or an exponent.
    Number(&'t str),
    Text(String),
    Binary(Vec<u8>),
    Symbol(&'static str),
    End,
}

/// Operators and punctuation. Longer symbols precede their prefixes.
const SYMBOLS: [&str; 25] = [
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
    /// Creates a lexer that starts at the byte `offset`, which must be a character boundary.
    pub(crate) fn new(text: &'t str, offset: usize) -> Lexer<'t> {
        Lexer { text, next: offset }
    }

    fn rest(&self) -> &'t [u8] {
        &self.text.as_bytes()[self.next..]
    }

    fn take_while(&mut self, predicate: impl Fn(u8) -> bool) {
        self.next += self.rest().iter().take_while(|byte| predicate(**byte)).count();
    }

    fn skip_trivia(&mut self) {
        loop {
            self.take_while(|byte| byte.is_ascii_whitespace());
            if !self.rest().starts_with(b"//") {
                return;
            }
            self.take_while(|byte| byte != b'\n');
        }
    }

    /// Returns the next token and its span.
    pub(crate) fn read(&mut self) -> Result<(Token<'t>, Span), ExpressionError> {
        self.skip_trivia();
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
            rest => match SYMBOLS.iter().find(|symbol| rest.starts_with(symbol.as_bytes())) {
                Some(symbol) => {
                    self.next += symbol.len();
                    Token::Symbol(symbol)
                }
                None => return Err(self.unexpected_character(start)),
            },
        };

        Ok((token, Span::new(start, self.next)))
    }

    fn unexpected_character(&self, start: usize) -> ExpressionError {
        let found = self.text[start..].chars().next().unwrap_or(' ');
        let hint = match found {
            '{' | '}' => ": maps and messages are not supported",
            '“' | '”' | '‘' | '’' | '`' => {
                ": enclose strings in straight quotes, as in \"abc\" or 'abc'"
            }
            _ => "",
        };

        ExpressionError::new(start, format!("unexpected character `{}`{hint}", found.escape_debug()))
    }

    fn number(&mut self) -> Result<Token<'t>, ExpressionError> {
        let start = self.next;
        let error = |message: String| Err(ExpressionError::new(start, message));

        if let [b'0', b'x' | b'X', ..] = self.rest() {
            self.next += 2;
            self.take_while(|byte| byte.is_ascii_hexdigit());
            let digits = &self.text[start + 2..self.next];
            return match u64::from_str_radix(digits, 16) {
                Ok(number) => self.reject_suffix(start, Token::Integer(number)),
                Err(_) => error(format!("invalid hexadecimal number 0x{digits}: expected 1 to 16 digits")),
            };
        }

        self.take_while(|byte| byte.is_ascii_digit());
        let mut is_integer = true;
        if let [b'.', b'0'..=b'9', ..] = self.rest() {
            is_integer = false;
            self.next += 1;
            self.take_while(|byte| byte.is_ascii_digit());
        }

        if let [b'e' | b'E', b'0'..=b'9', ..] | [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] = self.rest() {
            is_integer = false;
            self.next += 2;
            self.take_while(|byte| byte.is_ascii_digit());
        }

        let written = &self.text[start..self.next];
        if !is_integer {
            return self.reject_suffix(start, Token::Number(written));
        }

        match written.parse() {
            Ok(number) => self.reject_suffix(start, Token::Integer(number)),
            Err(_) => error(format!("{written} is too large for an integer")),
        }
    }

    /// Returns `token`, or an error if the number has a suffix, as in `10h` or `5u`.
    fn reject_suffix(&mut self, start: usize, token: Token<'t>) -> Result<Token<'t>, ExpressionError> {
        let end = self.next;
        self.take_while(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if self.next == end {
            return Ok(token);
        }

        let message = match &self.text[end..self.next] {
            "u" | "U" => "unsigned integers are not supported; remove the u suffix".to_owned(),
            "ms" | "s" | "m" | "h" | "d" | "w" => {
                let written = &self.text[start..self.next];
                format!("durations must be quoted: use duration(\"{written}\"), or \"{written}\" in a window")
            }
            letters => format!("invalid suffix `{letters}` on a number"),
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
        let is_triple_quoted = self.rest().starts_with(&closing);
        let closing = &closing[..if is_triple_quoted { 3 } else { 1 }];

        self.next += closing.len();
        let mut bytes = Vec::new();
        loop {
            let rest = self.rest();
            if rest.starts_with(closing) {
                self.next += closing.len();
                break;
            }

            match rest {
                [] => return Err(ExpressionError::new(start, "string has no closing quote")),
                [b'\n' | b'\r', ..] if !is_triple_quoted => {
                    return Err(ExpressionError::new(
                        start,
                        "string has no closing quote before the end of the line",
                    ));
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
        text.map(Token::Text).map_err(|_| ExpressionError::new(start, "string is not valid UTF-8"))
    }

    /// Decodes the escape sequence at the current position and appends it to `bytes`.
    fn escape(&mut self, binary: bool, bytes: &mut Vec<u8>) -> Result<(), ExpressionError> {
        let start = self.next;
        let error = |message: &str| Err(ExpressionError::new(start, message));
        let Some(letter) = self.rest().get(1) else { return error("string has no closing quote") };
        self.next += 2;

        if let Some(byte) = escaped_byte(*letter) {
            bytes.push(byte);
            return Ok(());
        }

        let (digits, radix) = match letter {
            b'x' | b'X' => (2, 16),
            b'u' if !binary => (4, 16),
            b'U' if !binary => (8, 16),
            b'0'..=b'3' => {
                self.next -= 1;
                (3, 8)
            }
            _ => {
                return error(
                    "invalid escape sequence; use \\\\ for a backslash, or a raw string such as r\"\\d\"",
                );
            }
        };

        let end = self.next + digits;
        let number =
            self.text.get(self.next..end).filter(|text| text.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let Some(number) = number.and_then(|text| u32::from_str_radix(text, radix).ok()) else {
            return error(&format!("escape sequence requires {digits} digits"));
        };

        self.next = end;
        if binary {
            bytes.push(number as u8);
            return Ok(());
        }

        let Some(character) = char::from_u32(number) else { return error("invalid Unicode code point") };
        bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        Ok(())
    }
}

/// Returns the byte that a single-letter escape sequence stands for.
fn escaped_byte(letter: u8) -> Option<u8> {
    Some(match letter {
        b'a' => 7,
        b'b' => 8,
        b'f' => 12,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 11,
        b'\\' | b'\'' | b'"' | b'`' | b'?' => letter,
        _ => return None,
    })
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
    fn lexes_every_token_kind() {
        use Token::{Binary, Integer, Name, Number, Symbol, Text};

        let text = r#"a_1.b>=0x1F 12 .5 1.5e-3 2e3 'it''s' "\u00e9\x41\101\n" r'\d' b'\xff' // the rest"#;
        let expected = [
            Name("a_1"),
            Symbol("."),
            Name("b"),
            Symbol(">="),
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
    fn errors_include_offset_and_hint() {
        let check = |text: &str, offset: usize, part: &str| {
            let error = read(text).expect_err(text);
            assert_eq!(error.at, offset, "{text}: {error}");
            assert!(error.message.contains(part), "{text}: {error}");
        };

        check("a == “x”", 5, "straight quotes");
        check("a > 'x", 4, "no closing quote");
        check("5 > 10h", 6, "duration(\"10h\")");
        check("a == 5u", 6, "remove the u suffix");
        check("'a\\q'", 2, "invalid escape sequence");
        check("'\\ud800'", 1, "invalid Unicode code point");
        check("'\\u12é4'", 1, "4 digits");
        check("99999999999999999999", 0, "too large");
        check("{'a': 1}", 0, "maps");
        check("a \u{0} b", 2, "unexpected character");
    }
}
