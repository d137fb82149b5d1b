//! Decodes a CSV record into procedure parameters, matching fields by position.

use crate::{decoder::Field, error::DecodeError, options::CsvOptions, parameter::excerpt};
use std::borrow::Cow;
use tollgate_schema::{codec::ParamWriter, types::Type};

/// A NULL marker that is accepted in addition to the empty field, unless `config.csv.null` is set.
pub(crate) const NULL_TEXT: &[u8] = b"\\N";

/// A CSV record decoder.
#[derive(Clone, Debug)]
pub(crate) struct CsvReader {
    options: CsvOptions,
}

/// The contents of a field, with quotes and escapes removed.
struct FieldText<'a> {
    text: Cow<'a, [u8]>,
    quoted: bool,
}

impl CsvReader {
    pub(crate) fn new(options: &CsvOptions) -> CsvReader {
        CsvReader { options: options.clone() }
    }

    /// Appends one parameter for each of `fields`.
    pub(crate) fn record(
        &self,
        value: &[u8],
        fields: &[Field],
        writer: &mut ParamWriter<'_>,
    ) -> Result<(), DecodeError> {
        let mut rest = Some(without_line_end(value));
        for (number, field) in fields.iter().enumerate() {
            let Some(bytes) = rest else {
                // The producer may have been written before the trailing columns were added. In that case the
                // procedure supplies their values.
                if fields[number..].iter().all(|field| field.target.omittable) {
                    return Ok(());
                }
                let (name, position) = (field.name.clone(), field.position);
                return Err(DecodeError::Missing { name, position, got: number });
            };
            let (text, after) = self.next(bytes).map_err(|reason| field.error(reason))?;
            self.put(&text, field, writer).map_err(|reason| field.error(reason))?;
            rest = after;
        }
        match (rest, fields.last()) {
            (None, _) | (Some(b""), None) => Ok(()),
            (Some(_), Some(last)) => {
                Err(DecodeError::Extra { expected: fields.len(), last: last.name.clone() })
            }
            (Some(rest), None) => {
                let reason = format!("expected no fields, found {:?}", excerpt(rest));
                Err(DecodeError::Malformed { reason })
            }
        }
    }

    #[inline]
    fn put(&self, field: &FieldText<'_>, to: &Field, writer: &mut ParamWriter<'_>) -> Result<(), String> {
        let target = to.target;
        if !field.quoted {
            if self.is_null(&field.text) {
                return target.null(writer);
            }
            let is_text = matches!(target.parameter_type, Type::Varchar { .. });
            if self.options.strict_quotes && is_text {
                return Err(format!("{:?} is not quoted (config.csv.strictQuotes)", excerpt(&field.text)));
            }
        }
        target.text(&field.text, writer)
    }

    fn is_null(&self, text: &[u8]) -> bool {
        match &self.options.null {
            None => text.is_empty() || text == NULL_TEXT,
            Some(null) => text == null.as_bytes(),
        }
    }

    /// Returns the first field and the input after its separator, which is `None` if this is the last field.
    #[inline]
    fn next<'a>(&self, bytes: &'a [u8]) -> Result<(FieldText<'a>, Option<&'a [u8]>), String> {
        let CsvOptions { separator, quote, trim_whitespace: ignore_blanks, .. } = self.options;
        let start = if ignore_blanks { self.leading_whitespace(bytes) } else { 0 };
        if bytes.get(start) == Some(&quote) {
            return self.next_quoted(&bytes[start + 1..]);
        }
        let is_end = |byte: &u8| *byte == separator || *byte == b'\n' || *byte == b'\r';
        let end = bytes.iter().position(is_end).unwrap_or(bytes.len());
        let rest = match bytes.get(end) {
            None => None,
            Some(byte) if *byte == separator => Some(&bytes[end + 1..]),
            Some(_) => {
                return Err("unquoted line break; a message must contain exactly one record".to_owned());
            }
        };
        // A field that contains only whitespace becomes empty.
        let mut text = &bytes[start.min(end)..end];
        if ignore_blanks {
            while let [head @ .., b' ' | b'\t'] = text {
                text = head;
            }
        }
        Ok((FieldText { text: Cow::Borrowed(text), quoted: false }, rest))
    }

    /// Counts leading spaces and tabs, stopping at the separator.
    fn leading_whitespace(&self, bytes: &[u8]) -> usize {
        let is_blank = |byte: &&u8| matches!(byte, b' ' | b'\t') && **byte != self.options.separator;
        bytes.iter().take_while(is_blank).count()
    }

    /// Parses a quoted field like `next`. `bytes` starts after the opening quote.
    fn next_quoted<'a>(&self, bytes: &'a [u8]) -> Result<(FieldText<'a>, Option<&'a [u8]>), String> {
        let CsvOptions { separator, quote, escape, .. } = self.options;
        let escape = escape.filter(|escape| *escape != quote);
        let mut text: Cow<'a, [u8]> = Cow::Borrowed(b"");
        // Bytes before this offset have been copied into `text`.
        let mut copied = 0;
        let mut at = 0;
        loop {
            let Some(&byte) = bytes.get(at) else { return Err("unterminated quoted field".to_owned()) };
            let after = bytes.get(at + 1);
            let is_escaped = |after: &u8| *after == quote || Some(*after) == escape;
            if Some(byte) == escape && after.is_some_and(is_escaped) || byte == quote && after == Some(&quote)
            {
                // Drop the escape character. The escaped character is copied with the next run of bytes.
                text.to_mut().extend_from_slice(&bytes[copied..at]);
                copied = at + 1;
                at += 2;
            } else if byte == quote {
                break;
            } else {
                at += 1;
            }
        }
        if copied == 0 {
            text = Cow::Borrowed(&bytes[..at]);
        } else {
            text.to_mut().extend_from_slice(&bytes[copied..at]);
        }
        let mut rest = &bytes[at + 1..];
        if self.options.trim_whitespace {
            rest = &rest[self.leading_whitespace(rest)..];
        }
        let rest = match rest.split_first() {
            None => None,
            Some((byte, rest)) if *byte == separator => Some(rest),
            Some(_) => return Err(format!("unexpected {:?} after the closing quote", excerpt(rest))),
        };
        Ok((FieldText { text, quoted: true }, rest))
    }
}

/// Strips one trailing line terminator.
fn without_line_end(value: &[u8]) -> &[u8] {
    let value = value.strip_suffix(b"\n").unwrap_or(value);
    value.strip_suffix(b"\r").unwrap_or(value)
}
