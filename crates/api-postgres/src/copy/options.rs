//! Parses the options of COPY, in either the parenthesized or the legacy syntax.

use super::{CopyFormat, CopyOptions};
use crate::{
    command::{Tokens, take_value},
    error::{Error, Result, code},
};
use tollgate_config::limits;

fn value(tokens: &mut Tokens<'_>) -> Result<String> {
    tokens.accept("as");
    take_value(tokens, "an option value")
}

fn character(tokens: &mut Tokens<'_>) -> Result<Option<u8>> {
    match *value(tokens)?.as_bytes() {
        [byte] if !b"\r\n".contains(&byte) => Ok(Some(byte)),
        _ => Err(Error::new(
            code::INVALID_VALUE,
            "COPY DELIMITER, QUOTE and ESCAPE must be a single byte other than newline or carriage return",
        )),
    }
}

/// Consumes the next token if its value, quoted or not, is one of `values`.
fn accept_value(tokens: &mut Tokens<'_>, values: &[&str]) -> bool {
    let is_match = values.contains(&tokens.peek().value().to_lowercase().as_str());
    if is_match {
        tokens.take();
    }
    is_match
}

/// Parses column names, with or without enclosing parentheses.
pub(crate) fn column_list(tokens: &mut Tokens<'_>) -> Result<Vec<String>> {
    let is_enclosed = tokens.accept("(");
    let mut names = Vec::new();
    while names.is_empty() || names.len() < tollgate_sql::limits::COLUMNS_MAX && tokens.accept(",") {
        names.push(take_value(tokens, "a column name")?);
    }

    if is_enclosed {
        tokens.expect(")")?;
    }

    Ok(names)
}

impl CopyOptions {
    /// Parses the rest of a COPY FROM statement if `is_input`, and of a COPY TO statement otherwise.
    pub(crate) fn parse(tokens: &mut Tokens<'_>, is_input: bool) -> Result<CopyOptions> {
        let mut options = CopyOptions::default();
        tokens.accept("with");
        while !tokens.at_end() {
            if tokens.accept_any(&["(", ",", ")", "format"]) {
                continue;
            }

            match take_value(tokens, "an option")?.as_str() {
                "text" => options.format = CopyFormat::Text,
                "csv" => options.format = CopyFormat::Csv,
                "binary" => options.format = CopyFormat::Binary,
                "header" => {
                    options.has_header = !accept_value(tokens, &["false", "off", "0"]);
                    options.matches_header = is_input && accept_value(tokens, &["match"]);
                    accept_value(tokens, &["true", "on", "1"]);
                }
                "delimiter" => options.delimiter = character(tokens)?,
                "quote" => options.quote = character(tokens)?,
                "escape" => options.escape = character(tokens)?,
                "null" => options.null = Some(value(tokens)?),
                "force_quote" if !is_input && tokens.accept("*") => options.quotes_all = true,
                "force" if !is_input && tokens.accept("quote *") => options.quotes_all = true,
                "force_null" if is_input => options.force_null = column_list(tokens)?,
                "force" if is_input && tokens.accept("null") => options.force_null = column_list(tokens)?,
                "force_not_null" if is_input => options.force_not_null = column_list(tokens)?,
                "force" if is_input && tokens.accept("not null") => {
                    options.force_not_null = column_list(tokens)?
                }
                "encoding" if crate::settings::is_utf8(&value(tokens)?) => {}
                other => {
                    let forced = if is_input { "FORCE_NULL, FORCE_NOT_NULL" } else { "FORCE_QUOTE *" };
                    let message = format!(
                        "unsupported COPY option or value for {other:.40}; supported options are FORMAT \
                         (text, csv, binary), HEADER, DELIMITER, NULL, QUOTE, ESCAPE, {forced} and \
                         ENCODING 'UTF8'"
                    );
                    return Err(Error::new(code::NOT_SUPPORTED, message));
                }
            }
        }

        options.check()?;
        Ok(options)
    }

    /// Rejects options that do not apply to the format or that make the data ambiguous.
    fn check(&self) -> Result<()> {
        let is_csv = self.format == CopyFormat::Csv;
        let delimiter = self.delimiter();
        let null = self.null();
        let is_forced = self.quotes_all || !self.force_null.is_empty() || !self.force_not_null.is_empty();
        let has_text_option = self.has_header || self.delimiter.is_some() || self.null.is_some();
        let is_special =
            |byte: &u8| [delimiter, b'\r', b'\n'].contains(byte) || is_csv && *byte == self.quote();
        let limit = limits::POSTGRES_NAME_BYTES_MAX;

        let (code, problem) = if !is_csv && (is_forced || self.quote.or(self.escape).is_some()) {
            (code::NOT_SUPPORTED, "QUOTE, ESCAPE and the FORCE options require FORMAT csv")
        } else if self.format == CopyFormat::Binary && has_text_option {
            (code::SYNTAX, "HEADER, DELIMITER and NULL do not apply to FORMAT binary")
        } else if is_csv && delimiter == self.quote() {
            (code::INVALID_VALUE, "DELIMITER and QUOTE must differ")
        } else if !is_csv && matches!(delimiter, b'\\' | b'.' | b'a'..=b'z' | b'0'..=b'9') {
            (code::INVALID_VALUE, "DELIMITER cannot be a backslash, period, lowercase letter or digit")
        } else if null.iter().any(is_special) {
            (code::INVALID_VALUE, "NULL string cannot contain the delimiter, the quote or a line break")
        } else if null.len() > limit {
            // The string is repeated for every NULL and could inflate the output.
            return Err(Error::new(
                code::INVALID_VALUE,
                format!("COPY NULL string must be at most {limit} bytes"),
            ));
        } else {
            return Ok(());
        };

        Err(Error::new(code, format!("COPY {problem}")))
    }
}
