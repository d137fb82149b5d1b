//! Converts uppercase SQL names to Rust identifiers and detects the resulting name collisions.

use std::collections::BTreeMap;

use proc_macro2::Span;
use quote::format_ident;
use syn::Ident;
use tollgate_schema::ddl::{DdlError, DdlErrorKind};

use crate::{column::Column, row::Table};

/// Converts `CARD_ID` to `card_id`. Rust keywords become raw identifiers or get a trailing `_`.
pub(crate) fn snake(name: &str) -> Ident {
    let name = name.to_ascii_lowercase();
    match name.as_str() {
        "_" => Ident::new("_0", Span::call_site()),
        "self" | "super" | "crate" => format_ident!("{name}_"),
        _ if syn::parse_str::<Ident>(&name).is_err() => Ident::new_raw(&name, Span::call_site()),
        _ => Ident::new(&name, Span::call_site()),
    }
}

/// Converts `BALANCE` to `set_balance`.
pub(crate) fn setter(name: &str) -> Ident {
    format_ident!("set_{}", name.to_ascii_lowercase())
}

/// Converts `CARD_EVENTS` to `CardEvents`.
pub(crate) fn camel(name: &str) -> String {
    let words = name.split('_').filter(|word| !word.is_empty());
    let camel: String = words
        .map(|word| {
            let (first, rest) = word.split_at(1);
            first.to_ascii_uppercase() + &rest.to_ascii_lowercase()
        })
        .collect();

    match camel.chars().next() {
        Some(first) if first.is_ascii_alphabetic() && camel != "Self" => camel,
        _ => format!("T{camel}"),
    }
}

/// Checks that the generated Rust identifiers are unique. Error locations refer to `ddl`.
pub(crate) fn check(tables: &[Table<'_>], ddl: &str) -> Result<(), DdlError> {
    let reserved = ["Tables", "ReadTables"];
    let mut taken: BTreeMap<String, &str> =
        reserved.into_iter().map(|name| (name.to_owned(), "the schema! macro")).collect();

    for table in tables {
        let table_name = &table.def.name;
        let reject = |message: String| Err(error_at_declaration(ddl, &[table_name], message));
        for name in [&table.row, &table.row_ref, &table.row_mut, &table.rows, &table.table] {
            if let Some(other) = taken.insert(name.to_string(), table_name) {
                return reject(format!(
                    "{table_name} and {other} both generate the type `{name}`; rename {table_name}"
                ));
            }
        }

        if table.method == "read" {
            return reject(
                "table name READ conflicts with the generated method `tx.read()`; rename the table"
                    .to_owned(),
            );
        }

        check_columns(table, ddl)?;
    }

    Ok(())
}

fn check_columns(table: &Table<'_>, ddl: &str) -> Result<(), DdlError> {
    let mut methods: BTreeMap<String, &Column<'_>> = BTreeMap::new();
    let clash = |column: &Column<'_>, other: &Column<'_>| {
        let table = &table.def.name;
        let name = &column.def.name;
        let other = &other.def.name;
        let method = &column.name;
        let message = format!(
            "columns {other} and {name} of {table} both generate the method `{method}`; rename {name}"
        );

        Err(error_at_declaration(ddl, &[table, name], message))
    };

    for column in &table.columns {
        if let Some(other) = methods.insert(column.name.to_string(), column) {
            return clash(column, other);
        }
    }

    if !table.is_keyed() {
        return Ok(());
    }

    // The `Mut` row type has both setters and getters for fixed-width columns, so their names can collide.
    let key = table.key();
    let has_setter =
        |column: &&Column<'_>| !key.iter().any(|key_column| key_column.position == column.position);
    for other in table.columns.iter().filter(has_setter) {
        let same = methods.get(&setter(&other.def.name).to_string()).filter(|column| !column.is_in_tail());
        if let Some(column) = same {
            return clash(column, other);
        }
    }

    Ok(())
}

/// Creates an error that points to a declaration. `names` is a table name, optionally followed by a column.
fn error_at_declaration(ddl: &str, names: &[&String], message: String) -> DdlError {
    let is_name = |ch: char| ch.is_alphanumeric() || ch == '_';
    let mut offset = 0;
    let mut rest = names.iter();
    let mut wanted = rest.next();
    let mut before = "";

    for word in ddl.split(|ch| !is_name(ch)).filter(|word| !word.is_empty()) {
        let Some(name) = wanted else { break };
        // A comment may name a table before it is declared.
        let declares = ["TABLE", "STREAM", "VIEW"].iter().any(|kind| before.eq_ignore_ascii_case(kind));
        if word.eq_ignore_ascii_case(name) && (declares || offset > 0) {
            offset = word.as_ptr() as usize - ddl.as_ptr() as usize;
            wanted = rest.next();
        }

        before = word;
    }

    let line = ddl[..offset].rsplit('\n').next().unwrap_or_default();
    DdlError {
        kind: DdlErrorKind::InvalidDefinition,
        line: ddl[..offset].matches('\n').count() as u32 + 1,
        column: line.chars().count() as u32 + 1,
        message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        let check = |name: &str, expected_snake: &str, expected_camel: &str| {
            assert_eq!(
                (snake(name).to_string(), camel(name)),
                (expected_snake.to_owned(), expected_camel.to_owned())
            );
        };

        check("CARD_EVENTS", "card_events", "CardEvents");
        check("TYPE", "r#type", "Type");
        check("SELF", "self_", "TSelf");
        check("_2X", "_2x", "T2x");
        check("_", "_0", "T");
        check("A__B", "a__b", "AB");
    }
}
