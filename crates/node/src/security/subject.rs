//! The subject column of the audit log: redaction of card numbers, splitting of long subjects, and
//! descriptions of catalog changes.

use std::collections::BTreeMap;
use tollgate_procedures::builtin::audit::TEXT_BYTES_MAX;
use tollgate_schema::{catalog::Catalog, ddl, mask};

const CARD_DIGITS_MIN: usize = 13;
const CONTINUED: &str = "(continued) ";

/// Masks every sequence of 13 or more digits, however it is grouped or percent-encoded. Tokens, decision
/// IDs, UUIDs and SHA-256 digests are left intact.
pub fn redact(text: String) -> String {
    if text.bytes().filter(u8::is_ascii_digit).count() < CARD_DIGITS_MIN {
        return text;
    }

    // Hide the digits of identifiers from the search below. The output is copied from `text`, so they
    // still appear in it.
    let mut units = percent_decode(&text);
    for word in units.split_mut(|unit| !unit.byte.is_ascii_alphanumeric() && unit.byte != b'-') {
        let groups = || word.split(|unit| unit.byte == b'-').map(<[Unit]>::len);
        let is_identifier = (groups().eq([32]) || groups().eq([64]) || groups().eq([8, 4, 4, 4, 12]))
            && word.iter().all(|unit| unit.byte.is_ascii_hexdigit() || unit.byte == b'-')
            && word.iter().any(|unit| unit.byte.is_ascii_alphabetic());
        if is_identifier {
            for unit in word.iter_mut() {
                unit.byte = b'x';
            }
        }
    }

    let mut redacted = String::new();
    let mut copied = 0;
    // Only a letter or a comma ends a number. Any other character may be a group separator.
    for run in units.split(|unit| unit.byte.is_ascii_alphabetic() || unit.byte == b',') {
        let digits: Vec<_> = run.iter().filter(|unit| unit.byte.is_ascii_digit()).collect();
        if digits.len() >= CARD_DIGITS_MIN {
            redacted += &text[copied..digits[0].start];
            redacted += &mask::text(&digits.iter().map(|unit| char::from(unit.byte)).collect::<String>());
            copied = digits[digits.len() - 1].end;
        }
    }

    redacted + &text[copied..]
}

/// A decoded byte and its range in the encoded text.
struct Unit {
    byte: u8,
    start: usize,
    end: usize,
}

fn percent_decode(text: &str) -> Vec<Unit> {
    let mut units = Vec::new();
    let mut start = 0;
    while let Some(&first) = text.as_bytes().get(start) {
        let mut byte = first;
        let mut end = start + 1;
        // Repeat to undo multiple encoding, such as `%2520` for a space.
        while byte == b'%'
            && let Some(Ok(decoded)) = text.get(end..end + 2).map(|hex| u8::from_str_radix(hex, 16))
        {
            byte = decoded;
            end += 2;
        }

        units.push(Unit { byte, start, end });
        start = end;
    }

    units
}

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
    fn card_numbers_are_redacted_in_any_notation() {
        for separator in ["", " ", "-", ".", "/", "+", "_", "%20", "%2F", "%2520", "%C2%A0", "\u{2013}"] {
            let number = ["4012", "8888", "8888", "1881"].join(separator);
            assert_eq!(redact(format!("GET /card-{number}/give")), "GET /card-****1881/give");
        }

        assert_eq!(redact("%34012888888881%38%38%31".to_string()), "****1881");
        for text in ["tok_a1234567890123456789012345678901", "/1234567a-1234-1234-1234-123456789012", "7 %"] {
            assert_eq!(redact(text.to_string()), text);
        }
    }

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
