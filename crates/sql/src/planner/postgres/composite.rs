//! Planning of whole-row references, and of the aggregates that build JSON, arrays and strings.
//!
//! There is no record type, so a whole row is only allowed where it is converted to JSON.

use crate::{
    Datum, SqlError, SqlType,
    error::Result,
    expression::Expr,
    plan::{Aggregate, AggregateKind, SortKey},
    planner::{Field, Planner, Typed},
    postgres::json::{self, JsonAggregate},
};
use sqlparser::ast::{self, Expr as E};
use std::sync::Arc;

/// The meaning of the name of a field's table when that name is used as a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::planner) enum WholeRow {
    Record,
    /// A record that an outer join may replace with NULL.
    Nullable,
    /// The field itself, which is the only result of a function.
    Scalar,
}

impl<'a> Planner<'a> {
    /// Returns the fields of the innermost table with this name.
    pub(in crate::planner) fn fields_of(&self, table: &ast::Ident) -> Vec<&Field> {
        let is_in_table = |field: &&Field| field.table.eq_ignore_ascii_case(&table.value);
        let mut tables =
            self.scopes.iter().rev().map(|scope| scope.fields.iter().filter(is_in_table).collect::<Vec<_>>());
        tables.find(|fields| !fields.is_empty()).unwrap_or_default()
    }

    /// Converts a whole row to `json`. Returns `None` if `expr` is not the name of a table.
    fn row_to_json(&mut self, expr: &E) -> Result<Option<Typed>> {
        let E::Identifier(name) = expr else { return Ok(None) };
        self.spend(self.scopes.iter().map(|scope| scope.fields.len()).sum())?;
        let fields = self.fields_of(name);
        let mut all = self.scopes.iter().flat_map(|scope| &scope.fields);

        match fields.first().map(|field| field.whole_row) {
            _ if all.any(|field| field.name.eq_ignore_ascii_case(&name.value)) => return Ok(None),
            None | Some(WholeRow::Scalar) => return Ok(None),
            Some(WholeRow::Nullable) => {
                let message =
                    format!("cannot use the whole row of outer-joined table {name}; use json_build_object");
                return Err(SqlError::coded("0A000", message));
            }
            Some(WholeRow::Record) => {}
        }

        let members = fields
            .iter()
            .flat_map(|field| [Typed::literal(field.name.as_str()), field.typed()])
            .collect::<Vec<_>>();
        self.grow(members.len())?;

        let members = members.into_iter().map(|typed| self.displayed(typed)).collect::<Result<Vec<_>>>()?;
        let (types, exprs): (Vec<_>, _) =
            members.into_iter().map(|typed| (typed.sql_type, typed.expr)).unzip();
        let function = json::row_to_json(&types, self.context.time_zone);
        Ok(Some(Typed::new(Expr::Call(Arc::new(function), exprs), SqlType::Json)))
    }

    /// Plans a call that converts a whole row to JSON. Returns `None` for any other call.
    pub(in crate::planner) fn whole_row_call(
        &mut self,
        name: &str,
        arguments: &[&E],
    ) -> Result<Option<Typed>> {
        if !self.is_postgresql() || !matches!(name, "row_to_json" | "to_json" | "to_jsonb") {
            return Ok(None);
        }
        let [row] = arguments else { return Ok(None) };

        match self.row_to_json(row)? {
            Some(json) if name == "to_jsonb" => self.apply(name, vec![json]).map(Some),
            None if name == "row_to_json" => {
                Err(SqlError::coded("42883", "row_to_json requires a table name or alias"))
            }
            json => Ok(json),
        }
    }

    /// Plans the arguments of a JSON aggregate as a key and a value. For an array, the key is the original
    /// value, which DISTINCT compares.
    pub(in crate::planner) fn json_aggregate_arguments(
        &mut self,
        aggregate: &mut JsonAggregate,
        arguments: &[&'a E],
        is_distinct: bool,
    ) -> Result<Vec<Typed>> {
        let (key, value) = match (arguments, aggregate.is_object) {
            _ if !self.is_postgresql() => {
                return Err(SqlError::coded("42883", "JSON aggregates require PostgreSQL conventions"));
            }
            (&[key, value], true) => (Some(self.call_with("_json_key", [key])?), value),
            (&[value], false) => (None, value),
            _ => {
                return Err(SqlError::coded(
                    "42883",
                    "expected json_agg(value) or json_object_agg(key, value)",
                ));
            }
        };

        let row = self.row_to_json(value)?;
        let is_row = row.is_some();
        let value = match row {
            Some(row) => row,
            None => self.expr(value)?,
        };
        aggregate.is_multiline = is_row || value.sql_type.element().is_some();

        let key = match key {
            key if !is_distinct => key.unwrap_or(Typed::literal(Datum::Null)),
            None if !is_row => self.copy(&value)?,
            _ => return Err(SqlError::unsupported("DISTINCT on rows or key-value pairs")),
        };
        Ok(vec![key, self.apply("to_json", vec![value])?])
    }

    /// Sorts the values that a DISTINCT aggregate collects, as PostgreSQL does to find duplicates.
    pub(in crate::planner) fn sort_distinct(&mut self, aggregate: &mut Aggregate) -> Result<()> {
        if aggregate.order.iter().any(|key| !aggregate.arguments.contains(&key.expr)) {
            return Err(SqlError::coded(
                "42P10",
                "an aggregate with DISTINCT can only be ordered by its arguments",
            ));
        }

        let is_column = |slot: &usize| *slot >= self.state.parameters.len();
        if aggregate.kind == AggregateKind::Text && aggregate.arguments[1].slots().iter().any(is_column) {
            return Err(SqlError::unsupported("string_agg with DISTINCT and a variable delimiter"));
        }

        let expr = self.copy(&Typed::new(aggregate.arguments[0].clone(), SqlType::Unknown))?.expr;
        aggregate.order.push(SortKey { expr, is_descending: false, has_nulls_first: false });
        Ok(())
    }
}
