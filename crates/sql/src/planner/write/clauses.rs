//! Planning of the clauses of write statements: SET, ON CONFLICT, FROM or USING, and RETURNING.

use super::{columns_of, expected};
use crate::{
    Column, SqlError,
    error::Result,
    expression::{Expr, Slots},
    plan::{Node, Scan},
    planner::{Field, Planner, check_width, resolve_unknown, split_name},
    write::{Arbiter, Joined, OnConflict, Returning},
};
use sqlparser::ast;
use std::collections::BTreeSet;
use tollgate_schema::catalog::{TableDef, TableId};

/// The target table of a statement, and its alias.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) id: TableId,
    pub(super) table: &'a TableDef,
    pub(super) alias: Option<&'a ast::Ident>,
}

pub(super) fn slots_of<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> Slots {
    let mut slots = Slots::new();
    for expr in exprs {
        expr.add_slots(&mut slots);
    }
    slots
}

impl<'a> Planner<'a> {
    /// Returns a scan with slots for one version of a target row, and its fields.
    pub(super) fn target_row(&mut self, target: Target<'_>) -> Result<(Scan, Vec<Field>)> {
        let (scan, mut fields) = self.scan(target.id);
        self.grow(fields.len())?;
        if let Some(alias) = target.alias {
            let name = self.name_of(alias)?;
            for field in &mut fields {
                field.table = name.clone();
            }
        }

        Ok((scan, fields))
    }

    /// Plans a SET clause in the current scope.
    pub(super) fn assignments(
        &mut self,
        assignments: &'a [ast::Assignment],
        table: &TableDef,
    ) -> Result<Vec<(usize, Expr)>> {
        let mut pairs = Vec::new();
        for ast::Assignment { target, value } in assignments {
            match (target, value) {
                (ast::AssignmentTarget::ColumnName(name), _) => pairs.push((name, value)),
                (ast::AssignmentTarget::Tuple(names), ast::Expr::Tuple(values))
                    if names.len() == values.len() =>
                {
                    pairs.extend(names.iter().zip(values))
                }
                _ => return Err(expected("SET column = value or SET (column, …) = (value, …)")),
            }
        }

        if self.is_postgresql() && pairs.iter().any(|(name, _)| name.0.len() > 1) {
            return Err(SqlError::coded(
                "42703",
                "a column in SET cannot be qualified; remove the table name",
            ));
        }

        let names = pairs.iter().map(|(name, _)| Ok(split_name(name)?.1)).collect::<Result<Vec<_>>>()?;
        let columns = columns_of(table, names, "assigned")?.into_iter().zip(pairs);
        columns
            .map(|(index, (_, value))| Ok((index, self.cell(value, table, &table.columns[index])?)))
            .collect()
    }

    /// Plans a RETURNING clause. `others` are the fields of FROM or USING.
    pub(super) fn returning(
        &mut self,
        items: Option<&'a [ast::SelectItem]>,
        target: Target<'_>,
        others: &[Field],
    ) -> Result<Option<Box<Returning>>> {
        let Some(items) = items else { return Ok(None) };
        let (mut row, fields) = self.target_row(target)?;
        let mut outputs = Vec::new();
        self.with_scope([&fields, others].concat(), |planner| {
            for item in items {
                planner.add_item(item, &mut outputs)?;
                check_width(outputs.len())?;
            }
            Ok(())
        })?;

        let mut columns = Vec::new();
        let mut values = Vec::new();
        for (name, typed) in outputs {
            let typed = match self.context.extension.and_then(|extension| extension.output(typed.sql_type)) {
                Some(function) => self.invoke(function, vec![typed])?,
                None => typed,
            };
            let sql_type = resolve_unknown(typed.sql_type);

            let carries_token = self.carries_token(&typed.expr, sql_type);
            let is_personal = self.is_personal(&typed.expr);
            let column =
                Column { variables: self.source_variables(&typed.expr), ..Column::new(name, sql_type) };
            columns.push(Column { declared: typed.declared, carries_token, is_personal, ..column });
            values.push(typed.expr);
        }

        row.choose_columns(&slots_of(&values));
        Ok(Some(Box::new(Returning { row, columns, values })))
    }

    pub(super) fn on_conflict(&mut self, on: &'a ast::OnInsert, target: Target<'_>) -> Result<OnConflict> {
        let ast::OnInsert::OnConflict(ast::OnConflict { conflict_target, action }) = on else {
            return Err(expected("ON CONFLICT instead of ON DUPLICATE KEY"));
        };

        let (mut existing, fields) = self.target_row(target)?;
        let (mut excluded, proposed) =
            self.target_row(Target { alias: Some(&ast::Ident::new("excluded")), ..target })?;
        let mut assignments = Vec::new();
        if let ast::OnConflictAction::DoUpdate(update) = action {
            if conflict_target.is_none() {
                return Err(SqlError::syntax(
                    "ON CONFLICT DO UPDATE requires a conflict target, such as ON CONFLICT (id)",
                ));
            }

            (assignments, existing.conditions) = self.with_scope([fields, proposed].concat(), |planner| {
                let assignments = planner.assignments(&update.assignments, target.table)?;
                Ok((assignments, planner.conditions(update.selection.as_ref())?))
            })?;
        }

        let needed = slots_of(assignments.iter().map(|(_, value)| value).chain(&existing.conditions));
        existing.choose_columns(&needed);
        excluded.choose_columns(&needed);

        let arbiters = arbiters(target.table, conflict_target.as_ref())?;
        Ok(OnConflict { arbiters, excluded, existing, assignments })
    }

    /// Joins the target `scan` with the tables of FROM or USING, and adds the slots they read to `needed`.
    pub(super) fn join_target(
        &mut self,
        scan: &mut Scan,
        others: Node,
        conditions: Vec<Expr>,
        needed: &mut Slots,
    ) -> Result<Joined> {
        let local = Slots::from_iter(scan.columns.iter().map(|column| column.slot));
        let foreign = others.written();
        let mut lookup = scan.clone();
        self.optimizer().plan_scan(&mut lookup, conditions.clone());

        let is_outer = !slots_of(lookup.access.keys.iter().map(|(key, _)| key)).is_disjoint(&foreign);
        // The inner side evaluates the conditions that read both sides.
        let (of_target, of_others): (Vec<_>, _) = conditions.into_iter().partition(|condition| {
            let slots = condition.slots();
            if is_outer { !slots.is_disjoint(&local) } else { slots.is_disjoint(&foreign) }
        });

        needed.extend(slots_of(of_target.iter().chain(&of_others)));
        self.optimizer().plan_scan(scan, of_target);

        let node = self.finish(others.filter(of_others), &needed.iter().copied().collect::<Vec<_>>())?;
        Ok(Joined { node, is_outer })
    }
}

/// Returns the unique keys that a conflict target selects. Without a target, returns all of them.
fn arbiters(table: &TableDef, target: Option<&ast::ConflictTarget>) -> Result<Vec<Arbiter>> {
    let primary = table.primary_key.iter().map(|key| (&key.name, None, &key.columns));
    let indexes = table.indexes.iter().zip(0..).filter(|(index, _)| index.unique);
    let uniques = table.uniques.iter().zip(table.indexes.len()..);
    let mut keys = primary
        .chain(indexes.map(|(index, position)| (&index.name, Some(position), &index.columns)))
        .chain(uniques.map(|(key, position)| (&key.name, Some(position), &key.columns)));
    let selected = match target {
        None if table.has_unique_expressions() => {
            return Err(expected(
                "ON CONFLICT (columns), because the table has a unique partial or expression index",
            ));
        }
        None => keys.collect(),
        Some(ast::ConflictTarget::Columns { predicate: Some(_), .. }) => {
            return Err(expected("ON CONFLICT (columns) without an index predicate"));
        }
        Some(ast::ConflictTarget::Columns { columns: names, predicate: None }) => {
            let wanted = BTreeSet::from_iter(columns_of(table, names, "specified")?);
            let key = keys.find(|(.., columns)| BTreeSet::from_iter(columns.iter().copied()) == wanted);
            vec![key.ok_or_else(|| {
                let message = format!(
                    "{} has no primary key or unique index on exactly the ON CONFLICT columns",
                    table.name
                );
                SqlError::coded("42P10", message)
            })?]
        }
        Some(ast::ConflictTarget::OnConstraint(name)) => {
            let name = split_name(name)?.1;
            vec![keys.find(|(key, ..)| key.eq_ignore_ascii_case(&name.value)).ok_or_else(|| {
                let message = format!("{} has no primary key or unique constraint {name}", table.name);
                SqlError::coded("42704", message).at(name.span)
            })?]
        }
    };

    let arbiter = |(name, index, columns): (_, _, &Vec<usize>)| match table.partition_column {
        Some(column) if !columns.contains(&column) => Err(expected(&format!(
            "a conflict target with the partitioning column; {name} is unique only within a partition"
        ))),
        _ => Ok(Arbiter { index, columns: columns.clone() }),
    };
    selected.into_iter().map(arbiter).collect()
}
