//! Predicates on unique keys and message keys, shared by validation and rendering.

use crate::catalog::TableDef;

/// Returns whether a key omits the table's partitioning column. Such a key can only be ASSUMEUNIQUE.
pub(super) fn lacks_partition_column(table: &TableDef, key_columns: &[usize]) -> bool {
    table.partition_column.is_some_and(|column| !key_columns.contains(&column))
}

/// Returns whether a topic property lists the columns of the message key.
pub(super) fn is_key_property(name: &str) -> bool {
    name.eq_ignore_ascii_case("consumer.keys") || name.eq_ignore_ascii_case("consumer.key")
}
