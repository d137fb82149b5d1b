//! The columns of tables and views under each set of conventions: their names, types, defaults and assignment
//! casts. Also plans CHECK constraints.

use super::{Conventions, Field, PlanContext, Planner, Relation, State, Typed};
use crate::{
    Datum, ErrorKind, PlanBudget, Script, SqlError, SqlType,
    error::Result,
    expression::Expr,
    plan::{Load, Node},
    postgres::Modifier,
};
use sqlparser::ast;
use tollgate_schema::{
    catalog::{Catalog, ColumnDef, TableDef, TableId},
    lexer::{Kind, Lexer},
    refinement::DeclaredType,
};

impl Planner<'_> {
    pub(super) fn column_type(&self, column: &ColumnDef) -> SqlType {
        if self.is_postgresql() { column.declared_type().into() } else { column.column_type.into() }
    }

    /// Assigns a slot to each column of a table. Also returns the fields of those that are not hidden.
    pub(super) fn table_columns(&mut self, table: &TableDef) -> (Vec<Load>, Vec<Field>) {
        let mut loads = Vec::new();
        let mut fields = Vec::new();
        for (column, &location) in table.columns.iter().zip(&table.layout.slots) {
            let slot = self.slot();
            let storage = column.column_type;
            if column.is_token() {
                self.mark_carrier(slot);
            }

            // With VoltDB's conventions, JSON is an ordinary string.
            let is_plain_string = !self.is_postgresql() && column.declared_type().is_json();
            let refinement = if is_plain_string { None } else { column.refinement };
            loads.push(Load { slot, location, column_type: storage, refinement });
            if column.hidden {
                continue;
            }

            let name = if self.is_postgresql() { column.postgres_name() } else { column.name.clone() };
            fields.push(Field {
                table: self.fold_case(&table.name),
                declared: Some(DeclaredType { storage, refinement }),
                ..Field::new(name, slot, self.column_type(column))
            });
        }

        (loads, fields)
    }

    /// Plans reading a table. The aggregates of a materialized view get the types that a query would give.
    pub(super) fn stored_relation(&mut self, id: TableId) -> Result<Relation> {
        let (scan, fields) = self.scan(id);
        let catalog = self.context.catalog;
        let relation = Relation { node: Node::Scan(Box::new(scan)), fields };
        let table = catalog.table(id);
        if !self.is_postgresql() || !table.is_view() {
            return Ok(relation);
        }

        self.cast_fields(relation, |position, field| {
            let wanted = SqlType::from(catalog.postgres_type(table, position));
            (wanted != field.sql_type).then_some((wanted, None))
        })
    }

    /// Converts the columns of a view that this planner has expanded to the types that `reader` uses.
    pub(super) fn for_reader(&mut self, mut relation: Relation, reader: Conventions) -> Result<Relation> {
        if reader == self.context.conventions {
            return Ok(relation);
        }

        if self.is_postgresql() {
            relation = self.cast_fields(relation, |_, field| match field.sql_type {
                SqlType::Jsonb | SqlType::Array(SqlType::Jsonb) => Some((field.sql_type.voltdb(), None)),
                SqlType::Decimal if field.declared.is_none() => {
                    Some((SqlType::Decimal, Some(Modifier::Numeric(38, 12))))
                }
                _ => None,
            })?;
        }

        for field in &mut relation.fields {
            field.sql_type = match reader {
                Conventions::VoltDb => field.sql_type.voltdb(),
                Conventions::PostgreSql => field.declared.map_or(field.sql_type, SqlType::from),
            };
        }

        Ok(relation)
    }

    fn cast_fields(
        &mut self,
        Relation { node, mut fields }: Relation,
        target: impl Fn(usize, &Field) -> Option<(SqlType, Option<Modifier>)>,
    ) -> Result<Relation> {
        let mut computed = Vec::new();
        for (position, field) in fields.iter_mut().enumerate() {
            let Some((to, modifier)) = target(position, field) else { continue };
            let expr = self.assign_cast(field.typed(), to, modifier)?;
            field.is_integral |= field.sql_type.is_integer();
            field.slot = self.slot_for(to, [&expr]);
            field.sql_type = to;
            field.declared = None;
            computed.push((field.slot, expr));
        }

        Ok(Relation { node: node.project(computed), fields })
    }

    /// Applies the assignment cast to a column's type. PostgreSQL's includes the length, precision and scale.
    pub(super) fn cast_to_column(&mut self, typed: Typed, column: &ColumnDef) -> Result<Expr> {
        let modifier = if self.is_postgresql() { Modifier::of_column(column.declared_type()) } else { None };
        self.assign_cast(typed, self.column_type(column), modifier)
    }

    /// Returns a column's default, as a value of its type.
    pub(super) fn default_of(&mut self, column: &ColumnDef) -> Result<Expr> {
        if !column.default_now {
            Ok(Expr::Literal(Datum::from_column(&column.default, column.column_type)))
        } else if self.is_postgresql() {
            // The current date and local time depend on the session's time zone.
            self.cast_to_column(Typed::new(Expr::Now, SqlType::Timestamp), column)
        } else {
            Ok(Expr::Now)
        }
    }
}

/// A planned CHECK constraint.
#[derive(Debug)]
pub(crate) struct CheckPlan {
    pub(crate) condition: Expr,
    /// The columns that the condition reads.
    pub(crate) loads: Vec<Load>,
    pub(crate) frame: crate::execute::Frame,
}

/// Plans the condition of a CHECK constraint, which can depend only on the row.
pub(crate) fn plan_check(table: &TableDef, sql: &str, budget: &PlanBudget) -> Result<CheckPlan> {
    let not_allowed = |feature: &str| {
        let message = format!("{feature} is not supported in a CHECK constraint; use only the row's columns");
        Err(SqlError::new(ErrorKind::Unsupported, message))
    };
    if Lexer::new(sql).any(|token| token.kind == Kind::Word && token.is("SELECT")) {
        return not_allowed("a subquery");
    }

    let script = Script::parse_as(&format!("VALUES (({sql}))"), Conventions::PostgreSql, budget)?;
    let script = script.filter(|script| script.parameters == 0);
    let Some((script, expr)) = script.as_ref().and_then(|script| Some((script, only_value(script)?))) else {
        return Err(SqlError::syntax("expected a condition without parameters"));
    };

    let catalog = Catalog::default();
    let context = PlanContext { conventions: Conventions::PostgreSql, ..PlanContext::new(&catalog) };
    let mut planner = Planner::new(&context, State { budget: budget.clone(), ..State::default() });
    planner.spend(64 * table.columns.len())?;

    let (mut loads, fields) = planner.table_columns(table);
    let condition = script.with_stack(|| planner.with_scope(fields, |planner| planner.condition(expr)))?;
    let mut feature = None;
    condition.visit(&mut |expr| match expr {
        Expr::Now => feature = Some("the current time"),
        Expr::Volatile(..) => feature = Some("a volatile function"),
        _ if expr.subquery().is_some() => feature = Some("a subquery"),
        _ => {}
    });
    if let Some(feature) = feature {
        return not_allowed(feature);
    }

    let slots = condition.slots();
    loads.retain(|load| slots.contains(&load.slot));
    Ok(CheckPlan { condition, loads, frame: planner.state.frame })
}

fn only_value(script: &Script) -> Option<&ast::Expr> {
    let ast::Statement::Query(query) = &script.statements.first()?.tree else { return None };
    let ast::SetExpr::Values(values) = &*query.body else { return None };
    values.rows.first()?.first()
}
