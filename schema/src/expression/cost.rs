//! A static bound on the work that materialized views and unique expression indexes add to each written row.
//!
//! These expressions also run on replicas and during recovery, where they can neither fail nor be canceled.
//! So they are limited when the schema changes, not when they are evaluated.

use super::{Condition, Expression, Function};
use crate::{
    catalog::{Catalog, TableDef, TableKind},
    types::Type,
    value::Value,
};

/// A table whose views and indexes would make writes too expensive.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error(
    "the views and indexes of {table} would compute up to {bytes} bytes per row, and the limit is {limit}: \
     use fewer expressions, shorter literals or narrower columns"
)]
pub struct RowCostError {
    table: String,
    bytes: u64,
    limit: u64,
}

/// Limits on the bytes computed per row: the first for a row with empty strings, the second for a row with
/// strings of maximum length.
const ROW_BYTES_MAX: [u64; 2] = [256 << 10, 32 << 20];

/// The cost of a value apart from its string content.
const VALUE_BYTES: u64 = 32;

/// Checks that no table's rows are too expensive to write.
///
/// # Errors
/// Returns a message that names the table.
pub fn check_row_cost(catalog: &Catalog) -> Result<(), RowCostError> {
    for (is_widest, limit) in [false, true].into_iter().zip(ROW_BYTES_MAX) {
        for (id, bytes) in row_costs(catalog, is_widest).into_iter().enumerate() {
            if bytes > limit {
                return Err(RowCostError { table: catalog.tables[id].name.clone(), bytes, limit });
            }
        }
    }

    Ok(())
}

fn row_costs(catalog: &Catalog, is_widest: bool) -> Vec<u64> {
    let mut costs: Vec<_> = catalog.tables.iter().map(|table| Cost { table, is_widest, bytes: 0 }).collect();
    for (id, table) in catalog.tables.iter().enumerate() {
        if let TableKind::View(view) = &table.kind {
            for computed in &view.computed {
                costs[usize::from(view.source)].add(&computed.expression);
            }
        }

        for index in table.expression_indexes.iter().filter_map(|index| index.unique.as_ref()) {
            for part in &index.parts {
                costs[id].add(part);
            }
            if let Some(filter) = &index.filter {
                costs[id].add_condition(filter);
            }
        }
    }

    costs.into_iter().map(|cost| cost.bytes).collect()
}

/// The total size of all intermediate values for one row of a table.
struct Cost<'a> {
    table: &'a TableDef,
    is_widest: bool,
    bytes: u64,
}

impl Cost<'_> {
    /// Adds an expression, and returns the approximate maximum length of its value.
    fn add(&mut self, expression: &Expression) -> u64 {
        let length = match expression {
            Expression::Column(column) => match self.table.columns[*column].column_type.physical() {
                Type::Varchar { max, in_bytes: false } if self.is_widest => 4 * u64::from(max),
                Type::Varchar { max, .. } | Type::Varbinary { max } if self.is_widest => max.into(),
                _ => 0,
            },
            Expression::Literal(Value::Varchar(text)) => text.len() as u64,
            Expression::Literal(Value::Varbinary(bytes)) => bytes.len() as u64,
            Expression::Literal(_) => 0,
            Expression::Negate(operand) | Expression::Cast { operand, .. } => self.add(operand),
            Expression::Arithmetic { left, right, .. } => self.add(left).max(self.add(right)),
            Expression::Call { function, arguments } => {
                let lengths = arguments.iter().map(|argument| self.add(argument));
                if *function == Function::Concat { lengths.sum() } else { lengths.max().unwrap_or(0) }
            }
            Expression::Case { branches, otherwise } => {
                for (condition, _) in branches {
                    self.add_condition(condition);
                }
                let values = branches.iter().map(|(_, value)| value).chain(otherwise.as_deref());
                values.map(|value| self.add(value)).max().unwrap_or(0)
            }
        };

        self.bytes += VALUE_BYTES + length;
        length
    }

    fn add_condition(&mut self, condition: &Condition) {
        match condition {
            Condition::Compare { left, right, .. } => {
                self.add(left);
                self.add(right);
            }
            Condition::IsNull(operand) => {
                self.add(operand);
            }
            Condition::Not(operand) => self.add_condition(operand),
            Condition::And(operands) | Condition::Or(operands) => {
                for operand in operands {
                    self.add_condition(operand);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ddl;

    #[test]
    fn rejects_expensive_views_and_indexes() {
        let schema =
            |more: &str| ddl::parse(&format!("CREATE TABLE t (s VARCHAR(1000000 BYTES)); {more}")).unwrap();
        let literal = format!("UPPER(LOWER('{}'))", "x".repeat(100_000));
        for (expression, fits) in [("LOWER(s)", true), (&["s"; 20].join("||"), false), (&literal, false)] {
            for statement in [
                format!("CREATE UNIQUE INDEX i ON t ({expression})"),
                format!("CREATE VIEW v AS SELECT COUNT(*) FROM t WHERE {expression} = s"),
            ] {
                let after = schema(&statement);
                assert_eq!(check_row_cost(&after).is_ok(), fits, "{statement:.80}");
            }
        }
    }
}
