//! Conversion of a call's `TOKEN` arguments. It precedes routing, because a token can be the partitioning
//! key, so no procedure ever sees the numbers.

use crate::{
    Procedure,
    parameter::{ParameterError, is_null},
};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    codec::{ParamReader, ParamWriter, RawParam, TableHeader, TableReader, TableWriter, code},
    token::{self, TOKEN, TOKEN_BYTES, TokenizeError, Tokenizer},
    value::Value,
};

impl Procedure {
    /// Returns whether the arguments of a call must pass through [`Procedure::tokenize`].
    #[inline]
    pub fn takes_tokens(&self) -> bool {
        !self.token_parameters.is_empty() || self.takes_rows
    }

    /// Returns a copy of a parameter set in which the token parameters and token columns hold tokens.
    ///
    /// # Errors
    ///
    /// Fails if the set is malformed or a number cannot be converted.
    pub fn tokenize(
        &self,
        catalog: impl FnOnce() -> Arc<Catalog>,
        key: Option<&dyn Tokenizer>,
        set: &[u8],
    ) -> Result<Vec<u8>, ParameterError> {
        let mut reader = ParamReader::new(set)?;
        let mut out = Vec::with_capacity(set.len() + TOKEN_BYTES * self.token_parameters.len());
        out.extend_from_slice(&set[..set.len() - reader.rest().len()]);

        // The rows of a bulk load follow the name of their table.
        let catalog = self.takes_rows.then(catalog);
        let mut table = None;
        for position in 0..reader.total() {
            let before = reader.rest();
            let raw = reader.next_param()?.expect("the position is below the total");
            let replacement = match raw {
                _ if self.token_parameters.contains(&position) => {
                    tokenize_argument(key, raw).map_err(|reason| self.invalid_token(position, reason))?
                }
                RawParam::Varchar(name) if let Some(catalog) = &catalog => {
                    table = catalog.find(name).map(|id| catalog.table(id));
                    None
                }
                RawParam::Table(rows) if let Some(table) = table => tokenize_rows(key, table, rows)
                    .map_err(|reason| ParameterError::value("rows", position, reason))?,
                _ => None,
            };

            match replacement {
                // A set of one parameter starts with its two-byte count.
                Some(single) => out.extend_from_slice(&single[2..]),
                None => out.extend_from_slice(&before[..before.len() - reader.rest().len()]),
            }
        }

        reader.finish()?;
        Ok(out)
    }

    /// Checks that the token parameters of a call that is about to run have been converted.
    ///
    /// # Errors
    ///
    /// Fails if one of them holds anything but tokens and NULLs.
    #[inline]
    pub fn check_tokens(&self, set: &[u8]) -> Result<(), ParameterError> {
        if self.token_parameters.is_empty() { Ok(()) } else { self.find_plaintext(set) }
    }

    #[inline(never)]
    fn find_plaintext(&self, set: &[u8]) -> Result<(), ParameterError> {
        let count = self.token_parameters.iter().max().map_or(0, |last| last + 1);
        for (position, raw) in ParamReader::new(set)?.take(count).enumerate() {
            if self.token_parameters.contains(&position) && !is_converted(raw?) {
                let reason = "must be tokenized but was received in plaintext; retry the request";
                return Err(self.invalid_token(position, reason));
            }
        }

        Ok(())
    }

    fn invalid_token(&self, position: usize, reason: impl std::fmt::Display) -> ParameterError {
        ParameterError::value(&self.routed_parameters()[position].name, position, reason)
    }
}

fn is_converted(raw: RawParam<'_>) -> bool {
    match raw {
        RawParam::Varchar(text) if token::is_token(text) => true,
        RawParam::Array(mut elements) => elements.all(is_converted),
        _ => is_null(&raw, TOKEN.storage),
    }
}

fn single_parameter(write: impl FnOnce(&mut ParamWriter<'_>)) -> Vec<u8> {
    let mut set = Vec::new();
    let mut writer = ParamWriter::new(&mut set);
    write(&mut writer);
    writer.finish();
    set
}

/// Returns the converted argument as a parameter set, or `None` if it is NULL.
fn tokenize_argument(
    key: Option<&dyn Tokenizer>,
    raw: RawParam<'_>,
) -> Result<Option<Vec<u8>>, TokenizeError> {
    let convert = |raw: RawParam<'_>| match raw {
        _ if is_null(&raw, TOKEN.storage) => Ok(None),
        RawParam::Varchar(text) => Ok(Some(token::convert(key, text)?.into_owned())),
        _ => Err(TokenizeError::Invalid),
    };

    match raw {
        _ if is_null(&raw, TOKEN.storage) => Ok(None),
        RawParam::Array(elements) => {
            let tokens = elements.map(convert).collect::<Result<Vec<_>, _>>()?;
            let tokens = Vec::from_iter(tokens.iter().map(Option::as_deref));
            Ok(Some(single_parameter(|writer| _ = writer.put_str_array(&tokens))))
        }
        _ => Ok(convert(raw)?.map(|token| single_parameter(|writer| _ = writer.put_str(&token)))),
    }
}

/// Returns the converted rows as a parameter set, or `None` if the table has no token column. Malformed rows
/// are left for the loader to reject.
fn tokenize_rows(
    key: Option<&dyn Tokenizer>,
    table: &TableDef,
    body: &[u8],
) -> Result<Option<Vec<u8>>, TokenizeError> {
    let decode = || {
        table.columns.iter().find(|column| column.is_token())?;
        let reader = TableReader::new(body).ok()?;
        let columns = reader.columns().map(|(name, type_code)| Some((name, code::to_type(type_code)?)));
        Some((TableHeader::new(columns.collect::<Option<Vec<_>>>()?), reader))
    };
    let Some((header, reader)) = decode() else { return Ok(None) };

    let mut encoded = Vec::with_capacity(body.len());
    let mut writer = TableWriter::new(&mut encoded, &header);
    for row in reader.rows() {
        let Ok(mut values) = row.and_then(|row| row.to_values()) else { return Ok(None) };
        for (value, column) in values.iter_mut().zip(&table.columns) {
            if let Value::Varchar(text) = value
                && column.is_token()
            {
                *text = token::convert(key, text)?.into_owned();
            }
        }

        writer.row(|cells| {
            for value in &values {
                cells.put_value(value);
            }
        });
    }

    writer.finish();
    Ok(Some(single_parameter(|set| _ = set.put_table(&encoded))))
}
