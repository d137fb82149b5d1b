//! The subject column of the audit log: splitting of long subjects, and descriptions of catalog changes.

use std::collections::BTreeMap;
use tollgate_procedures::builtin::audit::TEXT_BYTES_MAX;
use tollgate_schema::{catalog::Catalog, ddl};

const CONTINUED: &str = "(continued) ";

/// Splits a subject into parts that each fit in a row. Truncating instead would let a client hide a change
/// behind padding.
pub(super) fn split(mut rest: &str) -> Vec<String> {
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let prefix = if parts.is_empty() { "" } else { CONTINUED };
        let mut end = rest.floor_char_boundary(TEXT_BYTES_MAX - prefix.len());
        if end < rest.len() {
            end = rest[..end].rfind(' ').map_or(end, |space| space + 1);
        }

        parts.push(format!("{prefix}{}", &rest[..end]));
        rest = &rest[end..];
    }

    parts
}

#[derive(PartialEq)]
struct Definition {
    ddl: String,
    /// Changes when a table is dropped and created again, which deletes its rows.
    table_id: Option<u16>,
}

/// Returns the canonical definition of each user-defined object by kind and name.
fn definitions(catalog: &Catalog) -> BTreeMap<(String, String), Definition> {
    let tables: BTreeMap<_, _> =
        catalog.tables.iter().zip(0..).map(|(table, id)| (&*table.name, id)).collect();
    let define = |(key, text): (String, String)| {
        let (mut kind, name) = key.split_once(' ')?;
        let mut ddl = text.trim_end().trim_end_matches(';').replace('\n', " ");
        let table_id = if kind == "table" { tables.get(name).copied() } else { None };
        if let Some(table) = table_id.map(|id| catalog.table(id)) {
            if table.is_internal() {
                return None;
            }
            kind = table.kind_word();
        } else if kind == "pack" {
            let pack = catalog.packs.iter().find(|pack| pack.name == name)?;
            ddl = format!("CREATE PACK {name} with SHA-256 {}", tollgate_rules::sha256(pack));
        }

        // A topic that is part of its stream's definition has no text.
        (!ddl.is_empty()).then(|| ((kind.to_uppercase(), name.to_string()), Definition { ddl, table_id }))
    };

    ddl::declarations(catalog).into_iter().filter_map(define).collect()
}

/// Describes each object that was created, altered or dropped, regardless of how the change was requested.
pub fn catalog_changes(before: &Catalog, after: &Catalog) -> Vec<String> {
    let mut old = definitions(before);
    let mut changes = Vec::new();
    for (key @ (kind, name), new) in &definitions(after) {
        match old.remove(key) {
            None => changes.push(new.ddl.clone()),
            Some(old) if old == *new => {}
            Some(old) if old.table_id != new.table_id => {
                changes.push(format!("DROP {kind} {name}; {}", new.ddl))
            }
            Some(old) => {
                // Unmasking a column gets its own row, because it is easy to miss in the full definitions.
                if let Some(id) = new.table_id {
                    let table = after.table(id);
                    let is_public =
                        |name: &str| table.column(name).is_some_and(|index| !table.columns[index].personal);
                    let was_personal = before.table(id).columns.iter().filter(|column| column.personal);
                    for column in was_personal.filter(|column| is_public(&column.name)) {
                        changes.push(format!(
                            "ALTER {kind} {name} ALTER COLUMN {} SET NOT PERSONAL",
                            column.name
                        ));
                    }
                }

                changes.push(format!("ALTER {kind} {name}; after: {}; before: {}", new.ddl, old.ddl));
            }
        }
    }

    changes.extend(old.keys().map(|(kind, name)| format!("DROP {kind} {name}")));
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splitting_loses_nothing() {
        let subject = format!("{} {}end", "é".repeat(2000), "role ".repeat(500));
        let parts = split(&subject);
        assert!(parts.iter().all(|part| part.len() <= TEXT_BYTES_MAX));
        assert_eq!(parts.concat().replace(CONTINUED, ""), subject);
    }

    #[test]
    fn recreating_a_table_is_a_change() {
        let before = ddl::parse("CREATE TABLE t (n INTEGER)").unwrap();
        let mut after = before.clone();
        ddl::change(&mut after, "DROP TABLE t; CREATE TABLE t (n INTEGER)").unwrap();
        assert_eq!(catalog_changes(&before, &after), ["DROP TABLE T; CREATE TABLE T (N INTEGER)"]);
    }
}
