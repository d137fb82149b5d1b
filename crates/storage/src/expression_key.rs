//! Key computation for unique indexes on expressions.

use crate::key::{self, encode_fixed};
use tollgate_schema::{
    catalog::{TableDef, UniqueExpressions},
    record::value_at,
    row::{RowRef, Slot},
    types::Type,
    value::Value,
};

#[derive(Clone, Debug)]
pub(crate) struct ExpressionKey {
    expressions: UniqueExpressions,
    columns: Vec<(Slot, Type)>,
}

impl ExpressionKey {
    pub(crate) fn new(table: &TableDef, expressions: &UniqueExpressions) -> ExpressionKey {
        let types = table.columns.iter().map(|column| column.column_type);
        let columns = table.layout.slots.iter().copied().zip(types).collect();
        ExpressionKey { expressions: expressions.clone(), columns }
    }

    /// Returns the row's key, or `None` if the filter or `NULLS DISTINCT` exempts the row.
    ///
    /// No key is a prefix of another. An expression that fails, such as a division by zero, is treated as
    /// NULL.
    pub(crate) fn key_of(&self, row: RowRef<'_>) -> Option<Vec<u8>> {
        let column = |column: usize| value_at(row, self.columns[column].0, self.columns[column].1);
        if self.expressions.filter.as_ref().is_some_and(|filter| filter.holds(&column) != Ok(Some(true))) {
            return None;
        }

        let mut bytes = Vec::new();
        for part in &self.expressions.parts {
            let value = part.value(&column).unwrap_or(Value::Null);
            // The marker keeps (NULL, x) distinct from (x, NULL). Only equality matters, not order.
            bytes.push(u8::from(value != Value::Null));
            match value {
                Value::Null if self.expressions.nulls_distinct => return None,
                Value::Null => {}
                Value::Varchar(text) => key::push_text(Some(text.as_bytes()), &mut bytes),
                Value::Varbinary(value) => key::push_text(Some(&value), &mut bytes),
                Value::Decimal(number) => bytes.extend(number.0.to_be_bytes()),
                Value::Timestamp(time_us) => bytes.extend(time_us.to_be_bytes()),
                Value::Float(number) => {
                    let mut encoded = [0; 8];
                    encode_fixed(&number.to_le_bytes(), Type::Float, &mut encoded);
                    bytes.extend(encoded);
                }
                // The same expression can produce integers of different widths.
                integer => bytes.extend(integer.as_integer().unwrap_or_default().to_be_bytes()),
            }
        }

        Some(bytes)
    }
}
