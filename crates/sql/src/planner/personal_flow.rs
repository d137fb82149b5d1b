//! Tracking of the values that derive from `PERSONAL` columns, which only such columns may store.
//!
//! A condition does not make a value personal, and neither does a count. Otherwise no statement could select
//! rows by a personal column.
//!
//! A procedure's parameter is personal if a personal column stores it. That may be a later statement, so each
//! write also records which parameters or variables it stores.

use super::{Planner, State, token_flow::is_textual, type_error};
use crate::{
    SqlType,
    error::Result,
    expression::{Expr, Slot, Slots, SubqueryUse},
};
use tollgate_schema::{
    catalog::{ColumnDef, TableDef, TableId},
    mask::Mask,
};

impl Planner<'_> {
    /// Records the personal columns of a scan whose slots start at `first`.
    pub(super) fn track_personal_columns(&mut self, id: TableId, first: Slot) {
        let catalog = self.context.catalog;
        if !self.context.masks_personal
            && let Some(mask) = Mask::for_table(catalog, id)
        {
            let personal = (0..catalog.table(id).columns.len()).filter(|column| mask.hides(*column));
            self.state.personal_slots.extend(personal.map(|column| first + column));
        }
    }

    /// Returns whether a value derives from a personal column.
    pub(super) fn is_personal(&self, expr: &Expr) -> bool {
        let personal = &self.state.personal_slots;
        !personal.is_empty() && any_source(expr, &mut |slot| personal.contains(&slot))
    }

    /// Records that a slot is computed from `source`.
    pub(super) fn track_personal_source(&mut self, slot: Slot, source: &Expr) {
        if self.is_personal(source) {
            self.state.personal_slots.insert(slot);
        }

        let parameters = self.source_parameters(source);
        if !parameters.is_empty() {
            self.state.source_parameters.entry(slot).or_default().extend(parameters);
        }
    }

    /// Returns the parameters of a stored procedure's statement from which a value derives. One that is not
    /// text counts only by itself, so that adding an amount to a personal balance leaves it public.
    pub(super) fn source_parameters(&self, expr: &Expr) -> Slots {
        let mut found = Slots::new();
        if !self.context.is_stored_procedure {
            return found;
        }

        let State { parameters, source_parameters, .. } = &self.state;
        let parameters_of = |slot: Slot| {
            let own = (slot < parameters.len()).then_some(slot);
            own.into_iter().chain(source_parameters.get(&slot).into_iter().flatten().copied())
        };
        let may_be_text = |slot: &Slot| {
            let sql_type = parameters[*slot].sql_type;
            sql_type == SqlType::Unknown || is_textual(sql_type)
        };

        visit_whole_sources(expr, &mut |slot| found.extend(parameters_of(slot)));
        any_source(expr, &mut |slot| {
            found.extend(parameters_of(slot).filter(may_be_text));
            false
        });

        found
    }

    /// Implements [`Column::variables`](crate::Column::variables).
    pub(super) fn source_variables(&self, expr: &Expr) -> Vec<usize> {
        let variable_of = |slot: Slot| self.variables.get(slot).map_or(slot, |variable| variable.slot);
        self.source_parameters(expr).into_iter().map(variable_of).collect()
    }

    /// Checks that a column may store a value.
    pub(super) fn track_personal_write(
        &mut self,
        expr: &Expr,
        table: &TableDef,
        column: &ColumnDef,
    ) -> Result<()> {
        let variables = self.source_variables(expr);
        if column.personal {
            self.state.personal_writes.variables.extend(variables);
            return Ok(());
        }

        // A token does not reveal its number.
        if column.is_token() {
            return Ok(());
        }

        let target = || format!("{}.{}", table.name, column.name);
        self.state.personal_writes.copies.extend(variables.into_iter().map(|variable| (variable, target())));
        if !self.is_personal(expr) {
            return Ok(());
        }
        if !self.context.is_stored_procedure {
            return Err(type_error(unmasked_copy(&target())));
        }

        self.state.personal_writes.unmasked_columns.push(target());
        Ok(())
    }
}

/// Visits the slots whose values can show in that of `expr`, until `is_found` returns `true`.
fn any_source(expr: &Expr, is_found: &mut dyn FnMut(Slot) -> bool) -> bool {
    match expr {
        Expr::Slot(slot) => is_found(*slot),
        Expr::Subquery(SubqueryUse::Exists, _) => false,
        Expr::Subquery(_, subquery) => subquery.column.is_some_and(is_found),
        Expr::Case(parts) => {
            parts.iter().skip(1).step_by(2).chain(parts.last()).any(|part| any_source(part, is_found))
        }
        Expr::Compare(..) | Expr::Identical(_) | Expr::IsNull(_) => false,
        Expr::Any(..) | Expr::In(..) | Expr::InSubquery(..) => false,
        _ => expr.operands().iter().any(|part| any_source(part, is_found)),
    }
}

/// Visits the slots from each of which alone `expr` can get its value.
fn visit_whole_sources(expr: &Expr, visit: &mut dyn FnMut(Slot)) {
    let parts: Vec<&Expr> = match expr {
        Expr::Slot(slot) => return visit(*slot),
        Expr::Subquery(_, subquery) => return subquery.column.into_iter().for_each(visit),
        Expr::Case(parts) => parts.iter().skip(1).step_by(2).chain(parts.last()).collect(),
        Expr::Coalesce(parts) | Expr::Array(parts) => parts.iter().collect(),
        Expr::Call(function, parts)
            if parts.len() == 1 || matches!(&*function.name, "greatest" | "least") =>
        {
            parts.iter().collect()
        }
        Expr::Cast(part, _) => vec![part],
        _ => return,
    };

    for part in parts {
        visit_whole_sources(part, visit);
    }
}

/// The flows of personal data in a write of a stored procedure.
#[derive(Clone, Debug, Default)]
pub struct PersonalWrites {
    /// The columns that receive personal values without being `PERSONAL`, as `TABLE.COLUMN`.
    pub unmasked_columns: Vec<String>,
    /// The variables whose values are stored in a `PERSONAL` column.
    pub variables: Vec<usize>,
    /// The variables whose values are stored in another column, each with that column.
    pub copies: Vec<(usize, String)>,
}

/// Returns the error for storing a personal value in `column`, which is not `PERSONAL`.
pub fn unmasked_copy(column: &str) -> String {
    format!("{column} would store a personal value unmasked; declare that column PERSONAL too")
}
