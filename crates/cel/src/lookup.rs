//! Lookup tables: one column of a pack's CSV file, keyed by the file's first column.

use crate::{
    csv_file,
    scalar::{Kind, Scalar},
};
use ring::digest::{Digest, SHA256, digest};
use std::{collections::BTreeMap, fmt};
use tollgate_schema::suggest::did_you_mean;

#[derive(Clone)]
pub(crate) struct LookupTable {
    /// The type of the values.
    pub(crate) kind: Kind,
    values: BTreeMap<String, Scalar<'static>>,
    /// The file's digest, the column and the key type.
    identity: (Digest, usize, Kind),
}

impl LookupTable {
    /// Reads `column` of a CSV file. `key_kind` is either [`Kind::Text`] or [`Kind::Integer`].
    pub(crate) fn read(text: &str, key_kind: Kind, column: &str) -> Result<LookupTable, String> {
        let mut reader = csv_file::reader_for(text).from_reader(text.as_bytes());
        let header = reader.headers().map_err(|error| error.to_string())?;
        let Some(index) = header.iter().position(|name| name == column) else {
            return Err(format!("the file has no column {column}{}", did_you_mean(column, header.iter())));
        };

        let mut cells = BTreeMap::new();
        for record in reader.records() {
            let record = record.map_err(|error| error.to_string())?;
            if record.iter().all(str::is_empty) {
                continue;
            }

            let error = |problem: &str| {
                let line = text[..csv_file::row_start(text, record.position())].lines().count() + 1;
                format!("line {line}: key {:?} {problem}", &record[0])
            };

            let key = match (key_kind, record[0].parse::<i64>()) {
                (Kind::Text, _) => record[0].to_owned(),
                (_, Ok(number)) => number.to_string(),
                _ => return Err(error("is not an integer; correct it, or look up string(…) instead")),
            };
            if cells.insert(key, record[index].to_owned()).is_some() {
                return Err(error("appears twice; remove one of the rows"));
            }
        }

        cells.retain(|_, cell| !cell.is_empty());
        if cells.is_empty() {
            return Err(format!("column {column} has no values; add at least one"));
        }

        let fits = |kind: &Kind| cells.values().all(|cell| parse(cell, *kind).is_some());
        let kind = [Kind::Bool, Kind::Decimal, Kind::Float].into_iter().find(fits).unwrap_or(Kind::Text);
        let values = cells.into_iter().filter_map(|(key, cell)| Some((key, parse(&cell, kind)?))).collect();
        Ok(LookupTable { kind, values, identity: (digest(&SHA256, text.as_bytes()), index, key_kind) })
    }

    pub(crate) fn get(&self, key: &str) -> Option<Scalar<'_>> {
        Some(match self.values.get(key)? {
            Scalar::Text(text) => Scalar::Text(text.as_ref().into()),
            other => other.clone(),
        })
    }
}

fn parse(cell: &str, kind: Kind) -> Option<Scalar<'static>> {
    match kind {
        Kind::Text => Some(Scalar::Text(cell.to_owned().into())),
        Kind::Bool => cell.to_ascii_lowercase().parse().ok().map(Scalar::Bool),
        // Codes such as 0742 and +43 are not numbers.
        _ if matches!(cell.as_bytes(), [b'0', b'0'..=b'9', ..] | [b'+', ..]) => None,
        Kind::Decimal => cell.parse().ok().map(Scalar::Decimal),
        _ => cell.parse().ok().and_then(Scalar::float),
    }
}

/// Identifies the contents, because the signatures of running totals are derived from this output.
impl fmt::Debug for LookupTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.identity.fmt(f)
    }
}
