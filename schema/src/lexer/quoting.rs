//! Resolves the quotes and escape sequences of string literals and quoted identifiers.

/// Returns the content of a terminated token, or `None` if it is malformed. Binary literals are unchanged.
pub(super) fn unquote(text: &str) -> Option<String> {
    let after = |opening: usize| &text[opening..text.len() - 1];
    match text.as_bytes()[0].to_ascii_uppercase() {
        b'\'' | b'"' | b'`' => {
            let quote = &text[..1];
            Some(after(1).replace(&quote.repeat(2), quote))
        }
        b'N' => unquote(&text[1..]),
        b'E' => unescape(after(2), backslash_escape),
        b'U' => unescape(after(3), unicode_escape),
        b'B' | b'X' => Some(text.to_owned()),
        b'$' => {
            let tag = text[1..].find('$')? + 2;
            Some(text[tag..text.len() - tag].to_owned())
        }
        _ => None,
    }
}

/// Resolves doubled quotes, and calls `escape` to consume what follows each backslash.
fn unescape(mut rest: &str, escape: fn(&mut &str) -> Option<char>) -> Option<String> {
    let mut content = String::with_capacity(rest.len());
    while let Some(character) = take_character(&mut rest) {
        content.push(match character {
            '\\' => escape(&mut rest).filter(|escaped| *escaped != '\0')?,
            '\'' => take_character(&mut rest)?,
            _ => character,
        });
    }

    Some(content)
}

/// Consumes an escape sequence of `E'…'`. A byte must be ASCII, so that the result is valid UTF-8.
fn backslash_escape(rest: &mut &str) -> Option<char> {
    let ascii = |code: u32| Some(char::from(code as u8)).filter(char::is_ascii);
    if let Some(code) = take_number(rest, 8, 1, 3) {
        return ascii(code);
    }

    match take_character(rest)? {
        'b' => Some('\x08'),
        'f' => Some('\x0c'),
        'n' => Some('\n'),
        'r' => Some('\r'),
        't' => Some('\t'),
        'u' => take_code_point(rest, 4),
        'U' => take_code_point(rest, 8),
        'x' if let Some(code) = take_number(rest, 16, 1, 2) => ascii(code),
        other => Some(other),
    }
}

/// Consumes an escape sequence of `U&'…'`.
fn unicode_escape(rest: &mut &str) -> Option<char> {
    if !rest.starts_with(['\\', '+']) {
        return take_code_point(rest, 4);
    }

    match take_character(rest)? {
        '+' => take_code_point(rest, 6),
        backslash => Some(backslash),
    }
}

fn take_character(rest: &mut &str) -> Option<char> {
    let character = rest.chars().next()?;
    *rest = &rest[character.len_utf8()..];
    Some(character)
}

fn take_code_point(rest: &mut &str, digits: usize) -> Option<char> {
    char::from_u32(take_number(rest, 16, digits, digits)?)
}

fn take_number(rest: &mut &str, radix: u32, digits_min: usize, digits_max: usize) -> Option<u32> {
    let count = rest.chars().take(digits_max).take_while(|digit| digit.is_digit(radix)).count();
    let (digits, after) = rest.split_at(count);
    *rest = after;
    if count < digits_min { None } else { u32::from_str_radix(digits, radix).ok() }
}
