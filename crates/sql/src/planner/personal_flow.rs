//! Tracking of the values that derive from `PERSONAL` columns, which only such columns may store.
//!
//! A condition does not make a value personal, and neither does a count. Otherwise no statement could select
//! rows by a personal column.

use super::{Planner, type_error};
use crate::{
    error::Result,
    expression::{Expr, Slot, SubqueryUse},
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
        let is_personal = |part: &Expr| self.is_personal(part);
        match expr {
            _ if self.state.personal_slots.is_empty() => false,
            Expr::Slot(slot) => self.state.personal_slots.contains(slot),
            Expr::Subquery(SubqueryUse::Exists, _) => false,
            Expr::Subquery(_, subquery) => subquery.column.is_some_and(|slot| is_personal(&Expr::Slot(slot))),
            Expr::Case(parts) => parts.iter().skip(1).step_by(2).chain(parts.last()).any(is_personal),
            Expr::Compare(..) | Expr::Identical(_) | Expr::IsNull(_) => false,
            Expr::Any(..) | Expr::In(..) | Expr::InSubquery(..) => false,
            _ => expr.operands().iter().any(is_personal),
        }
    }

    /// Checks that a column may store a value.
    pub(super) fn track_personal_write(
        &mut self,
        expr: &Expr,
        table: &TableDef,
        column: &ColumnDef,
    ) -> Result<()> {
        if column.personal {
            if let Expr::Slot(slot) = expr
                && let Some(variable) = self.variables.get(*slot)
            {
                self.state.personal_writes.variables.push(variable.slot);
            }
            return Ok(());
        }

        // A token does not reveal its number.
        if column.is_token() || !self.is_personal(expr) {
            return Ok(());
        }

        let target = format!("{}.{}", table.name, column.name);
        if !self.context.is_stored_procedure {
            return Err(type_error(unmasked_copy(&target)));
        }

        self.state.personal_writes.unmasked_columns.push(target);
        Ok(())
    }
}

/// The flows of personal data in a write of a stored procedure.
#[derive(Clone, Debug, Default)]
pub struct PersonalWrites {
    /// The columns that receive personal values without being `PERSONAL`, as `TABLE.COLUMN`.
    pub unmasked_columns: Vec<String>,
    /// The slots of the variables that are stored unchanged in a `PERSONAL` column.
    pub variables: Vec<usize>,
}

/// Returns the error for storing a personal value in `column`, which is not `PERSONAL`.
pub fn unmasked_copy(column: &str) -> String {
    format!("{column} would store a personal value unmasked; declare that column PERSONAL too")
}
