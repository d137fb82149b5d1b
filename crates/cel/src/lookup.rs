//! Lookup tables: one column of a pack's CSV file, keyed by the file's first column.

use crate::{
    Program,
    code::{Code, Node, NodeId, Resource, reachable},
    csv_file,
    needed_fields::{PastLookup, own_lookups, past_lookups},
    scalar::{Kind, Scalar},
    signatures::Function,
};
use ring::digest::{Digest, SHA256, digest};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};
use tollgate_schema::suggest::did_you_mean;

#[derive(Clone)]
pub(crate) struct LookupTable {
    /// The type of the values.
    pub(crate) kind: Kind,
    /// Whether a rule needs the key of every event. Other tables may list only some keys on purpose.
    pub(crate) is_complete: bool,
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
        let identity = (digest(&SHA256, text.as_bytes()), index, key_kind);
        Ok(LookupTable { kind, is_complete: false, values, name, identity })
    }

    pub(crate) fn get(&self, key: &str) -> Option<Scalar<'_>> {
        Some(match self.values.get(key)? {
            Scalar::Text(text) => Scalar::Text(text.as_ref().into()),
            other => other.clone(),
        })
    }
}

impl Code {
    /// Returns the index in `resources` of the table that a node looks up, if it is a lookup.
    fn lookup_resource(&self, id: NodeId) -> Option<usize> {
        let Node::Call(Function::Lookup, arguments) = self.node(id) else { return None };
        let Node::Resource(resource) = *self.node(arguments[0]) else { return None };
        Some(resource.into())
    }

    /// Returns the table that a node looks up, if it is a lookup.
    pub(crate) fn lookup_table(&self, id: NodeId) -> Option<&LookupTable> {
        match &self.resources[self.lookup_resource(id)?] {
            Resource::Lookup(table) => Some(table),
            _ => None,
        }
    }

    /// Returns whether `root` contains a lookup whose key comes from a history row.
    pub(crate) fn looks_up_row(&self, root: NodeId) -> bool {
        let parts = reachable(vec![root], |node, pending| self.visit_parts(node, |part| pending.push(part)));
        parts.into_iter().any(|part| self.lookup_resource(part).is_some() && self.info(part).levels > 0)
    }

    /// Marks the tables in which `conditions` need to find the event's own key.
    pub(crate) fn mark_complete_tables(&mut self, conditions: impl Iterator<Item = NodeId>) {
        for lookup in own_lookups(self, conditions) {
            let resource = self.lookup_resource(lookup).expect("the node is a lookup");
            if let Resource::Lookup(table) = &mut self.resources[resource] {
                table.is_complete = true;
            }
        }
    }

    /// Returns the tables in which aggregates look up past events without `given` or `coalesce`.
    fn past_lookup_tables(&self) -> Vec<&LookupTable> {
        past_lookups(self).into_iter().filter_map(|lookup| self.lookup_table(lookup.node)).collect()
    }
}

impl Program {
    /// Returns a file and a key that `earlier` could look up for past events, if this program tries to and
    /// finds no value.
    pub fn lost_lookup_key<'p>(&'p self, earlier: &'p Program) -> Option<(&'p str, &'p str)> {
        let old_tables = earlier.code().past_lookup_tables();
        self.code().past_lookup_tables().into_iter().find_map(|new| {
            let old = old_tables.iter().find(|old| old.name == new.name)?;
            let key = old.values.keys().find(|key| !new.values.contains_key(*key))?;
            Some((new.name.0.as_str(), key.as_str()))
        })
    }

    /// Returns the source text of each lookup whose failure would leave an accepted event out of an
    /// aggregate, without any sign of it.
    pub fn lookups_losing_rows(&self) -> BTreeSet<String> {
        let code = self.code();
        let is_safe = |lookup: &PastLookup| {
            lookup.is_guarded && code.lookup_table(lookup.node).is_some_and(|table| table.is_complete)
        };

        let losing = past_lookups(code).into_iter().filter(|lookup| !is_safe(lookup));
        losing.map(|lookup| self.source_text(code.info(lookup.node).origin)).collect()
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
        (self.identity, self.is_complete).fmt(f)
    }
}
