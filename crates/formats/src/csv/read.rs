//! Decodes a CSV record into procedure parameters, matching fields by position.

use super::{CsvField, FieldDecoder, FieldEnd, Syntax, Trim};
use crate::{decoder::Field, error::DecodeError, options::CsvOptions, parameter::excerpt};
use tollgate_schema::{codec::ParamWriter, types::Type};

/// A NULL marker that is accepted in addition to the empty field, unless `config.csv.null` is set.
pub(crate) const NULL_TEXT: &[u8] = b"\\N";

/// A CSV record decoder.
#[derive(Clone, Debug)]
pub(crate) struct CsvReader {
    options: CsvOptions,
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
        let mut decoder = FieldDecoder::new(Syntax {
            separator: self.options.separator,
            quote: Some(self.options.quote),
            escape: self.options.escape,
            trim: if self.options.trim_whitespace { Trim::AroundFields } else { Trim::Never },
            ..Syntax::default()
        });

        let mut rest = Some(without_line_end(value));
        for (number, field) in fields.iter().enumerate() {
            let Some(mut bytes) = rest else {
                // The producer may have been written before the trailing columns were added. In that case the
                // procedure supplies their values.
                if fields[number..].iter().all(|field| field.target.omittable) {
                    return Ok(());
                }

                return Err(DecodeError::Missing {
                    name: field.name.clone(),
                    position: field.position,
                    got: number,
                });
            };

            let found = decoder.next_field(&mut bytes, true).expect("the message is complete");
            rest = match found.end {
                FieldEnd::Separator => Some(bytes),
                FieldEnd::EndOfData => None,
                end => return Err(field.error(syntax_error(end, bytes))),
            };
            self.put(&found, field, writer).map_err(|reason| field.error(reason))?;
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
    fn put(
        &self,
        field: &CsvField<'_>,
        parameter: &Field,
        writer: &mut ParamWriter<'_>,
    ) -> Result<(), String> {
        let target = parameter.target;
        if !field.is_quoted {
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
}

/// Describes a field that ends unexpectedly before `rest`.
#[cold]
fn syntax_error(end: FieldEnd, rest: &[u8]) -> String {
    match end {
        FieldEnd::LineBreak => "unquoted line break; a message must contain exactly one record".to_owned(),
        FieldEnd::TextAfterQuote => format!("unexpected {:?} after the closing quote", excerpt(rest)),
        _ => "unterminated quoted field".to_owned(),
    }
}

/// Strips one trailing line terminator.
fn without_line_end(value: &[u8]) -> &[u8] {
    let value = value.strip_suffix(b"\n").unwrap_or(value);
    value.strip_suffix(b"\r").unwrap_or(value)
}
