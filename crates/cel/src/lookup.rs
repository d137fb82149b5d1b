//! Lookup tables: one column of a pack's CSV file, keyed by the file's first column.

use crate::{
    Program,
    code::{Code, Node, NodeId, Resource, reachable},
    csv_file,
    scalar::{Kind, Scalar},
    signatures::Function,
};
use ring::digest::{Digest, SHA256, digest};
use std::{collections::BTreeMap, fmt};
use tollgate_schema::suggest::did_you_mean;

#[derive(Clone)]
pub(crate) struct LookupTable {
    /// The type of the values.
    pub(crate) kind: Kind,
    values: BTreeMap<String, Scalar<'static>>,
    /// The names of the file and the column.
    name: (String, String),
    /// The file's digest, the column and the key type.
    identity: (Digest, usize, Kind),
}

impl LookupTable {
    /// Reads `column` of a CSV file. `key_kind` is either [`Kind::Text`] or [`Kind::Integer`].
    pub(crate) fn read(file: &str, text: &str, key_kind: Kind, column: &str) -> Result<LookupTable, String> {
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
        let name = (file.to_owned(), column.to_owned());
        Ok(LookupTable { kind, values, name, identity: (digest(&SHA256, text.as_bytes()), index, key_kind) })
    }

    pub(crate) fn get(&self, key: &str) -> Option<Scalar<'_>> {
        Some(match self.values.get(key)? {
            Scalar::Text(text) => Scalar::Text(text.as_ref().into()),
            other => other.clone(),
        })
    }
}

impl Code {
    /// Returns the lookups within `root` whose keys come from a history row.
    pub(crate) fn row_lookups(&self, root: NodeId) -> Vec<NodeId> {
        let mut parts =
            reachable(vec![root], |node, pending| self.visit_parts(node, |part| pending.push(part)));
        parts.retain(|part| self.row_lookup_table(*part).is_some());
        parts
    }

    fn row_lookup_table(&self, id: NodeId) -> Option<&LookupTable> {
        let Node::Call(Function::Lookup, arguments) = self.node(id) else { return None };
        let Node::Resource(resource) = *self.node(arguments[0]) else { return None };
        match &self.resources[usize::from(resource)] {
            Resource::Lookup(table) if self.info(id).levels > 0 => Some(table),
            _ => None,
        }
    }

    /// Returns the tables in which aggregates look up past events without `given` or `coalesce`.
    fn history_lookup_tables(&self) -> Vec<&LookupTable> {
        let mut tables = Vec::new();
        for aggregate in &self.aggregates {
            let mut roots = Vec::new();
            aggregate.visit_row_parts(|part| roots.push(part));

            let parts = reachable(roots, |node, pending| self.visit_parts(node, |part| pending.push(part)));
            let tests = parts.iter().filter(|part| matches!(self.node(**part), Node::Given(_)));
            let tested = Vec::from_iter(tests.flat_map(|test| self.row_lookups(*test)));
            let untested = parts.iter().filter(|part| !tested.contains(part));
            tables.extend(untested.filter_map(|part| self.row_lookup_table(*part)));
        }

        tables
    }
}

impl Program {
    /// Returns a file and a key that `earlier` could look up for past events, if this program tries to and
    /// finds no value.
    pub fn lost_lookup_key<'p>(&'p self, earlier: &'p Program) -> Option<(&'p str, &'p str)> {
        let old_tables = earlier.code().history_lookup_tables();
        self.code().history_lookup_tables().into_iter().find_map(|new| {
            let old = old_tables.iter().find(|old| old.name == new.name)?;
            let key = old.values.keys().find(|key| !new.values.contains_key(*key))?;
            Some((new.name.0.as_str(), key.as_str()))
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
