//! Tracking of the variables that hold personal data. The planner follows it inside SQL statements.
//!
//! A variable is personal everywhere if any assignment makes it so, because a loop can run that one first.
//! A parameter is personal if its value reaches a personal column, also through other variables.

use super::{Binding, Compiler};
use crate::program::{Program, Slot, Value};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    ops::Range,
};
use tollgate_schema::catalog::TableId;
use tollgate_sql::Write;

/// The personal variables of a procedure.
#[derive(Default)]
pub(super) struct PersonalVariables {
    slots: BTreeSet<Slot>,
    /// The variables that statements of this compilation have read as not personal.
    assumed_public: BTreeSet<Slot>,
    /// The variables from which this compilation has assigned to each variable.
    sources: BTreeMap<Slot, BTreeSet<Slot>>,
    /// The variables whose values this compilation has stored in personal columns.
    stored: Vec<Slot>,
    /// The variables that have the texts of caught errors in this compilation.
    error_texts: Vec<Slot>,
}

impl PersonalVariables {
    /// Returns whether a variable that a statement reads is known to be personal.
    pub(super) fn read(&mut self, slot: Slot) -> bool {
        let is_personal = self.slots.contains(&slot);
        if !is_personal {
            self.assumed_public.insert(slot);
        }
        is_personal
    }

    /// Ends a compilation. Returns `false` if it must be repeated, because it read a variable before that was
    /// known to be personal.
    pub(super) fn settle(&mut self, program: &Program) -> bool {
        let parameters = program.signature.parameters.len();
        while let Some(slot) = self.stored.pop() {
            self.slots.extend((slot < parameters).then_some(slot));
            self.stored.extend(self.sources.remove(&slot).unwrap_or_default());
        }

        // An error can quote any value that the procedure handles.
        let error_texts = take(&mut self.error_texts);
        if !self.slots.is_empty() || !program.personal_reads.is_empty() {
            self.slots.extend(error_texts);
        }

        take(&mut self.assumed_public).is_disjoint(&self.slots)
    }
}

impl Compiler<'_> {
    /// Records the assignment of a value to a variable.
    pub(super) fn track_personal_assignment(&self, binding: Binding, is_personal: bool, sources: &[Slot]) {
        let Binding::Scalar(slot) = binding else { return };

        let mut personal = self.personal.borrow_mut();
        personal.sources.entry(slot).or_default().extend(sources);
        if is_personal {
            personal.slots.insert(slot);
        }
    }

    /// Records that variables receive the texts of a caught error.
    pub(super) fn track_error_texts(&self, slots: Range<Slot>) {
        self.personal.borrow_mut().error_texts.extend(slots);
    }

    /// Like [`Compiler::track_personal_write`], for an argument that a routine stores in these columns.
    pub(super) fn track_personal_argument(&mut self, stored_in: &[(TableId, usize)], value: &Value) {
        let catalog = self.catalog;
        let columns =
            stored_in.iter().map(|&(id, position)| (catalog.table(id), &catalog.table(id).columns[position]));

        if value.is_personal {
            let unmasked = columns.filter(|(_, column)| !column.personal && !column.is_token());
            let names = unmasked.map(|(table, column)| format!("{}.{}", table.name, column.name));
            self.program.unmasked_columns.extend(names);
        } else if !stored_in.is_empty() && columns.into_iter().all(|(_, column)| column.personal) {
            self.personal.borrow_mut().stored.extend(&value.variables);
        }
    }

    /// Records what a statement stores.
    pub(super) fn track_personal_write(&mut self, write: &Write) {
        let writes = write.personal_writes();
        self.program.unmasked_columns.extend(writes.unmasked_columns.iter().cloned());
        self.personal.borrow_mut().stored.extend(&writes.variables);
    }
}
