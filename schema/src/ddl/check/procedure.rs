//! Validates `CREATE PROCEDURE` and `PARTITION PROCEDURE`.

use super::{
    super::{
        DdlError,
        statement::{CreateProcedure, Name, PartitionOn},
    },
    Builder, find_column,
};
use crate::catalog::{PartitionClause, ProcedureDecl};

impl Builder {
    pub(super) fn reject_duplicate_procedure(&self, name: &Name) -> Result<(), DdlError> {
        let existing =
            self.catalog.procedures.iter().any(|existing| existing.name.eq_ignore_ascii_case(&name.text));
        if existing {
            Err(DdlError::at(name.at, format!("procedure {} already exists", name.text)))
        } else {
            Ok(())
        }
    }

    pub(in super::super) fn procedure(&self, create: &CreateProcedure) -> Result<ProcedureDecl, DdlError> {
        Ok(ProcedureDecl {
            name: create.name.text.clone(),
            directed: create.directed,
            partition: create.partition.as_ref().map(|clause| self.partition_clause(clause)).transpose()?,
            allow: create.allow.clone(),
            class: create.class.clone(),
            sql: create.sql.clone(),
        })
    }

    pub(super) fn partition_procedure(&mut self, name: &Name, clause: &PartitionOn) -> Result<(), DdlError> {
        let clause = self.partition_clause(clause)?;
        let mut modifiable = self.catalog.procedures.iter_mut().skip(self.base.procedures);
        let error = |message: String| Err(DdlError::at(name.at, message));
        match modifiable.find(|existing| existing.name.eq_ignore_ascii_case(&name.text)) {
            None => return error(format!("procedure {} does not exist", name.text)),
            Some(existing) if existing.directed => {
                return error(format!("cannot partition DIRECTED procedure {}", name.text));
            }
            Some(existing) => existing.partition = Some(clause),
        }
        Ok(())
    }

    pub(in super::super) fn partition_clause(
        &self,
        clause: &PartitionOn,
    ) -> Result<PartitionClause, DdlError> {
        let id = self.find(&clause.table, "table")?;
        let table = self.catalog.table(id);
        if table.is_view() {
            let message = format!("{} is a view; expected a table or a stream", table.name);
            return Err(DdlError::at(clause.table.at, message));
        }
        let column = find_column(table, &clause.column)?;
        if table.partition_column != Some(column) {
            let message = match table.partition_column {
                Some(other) => format!("{} is partitioned on {}", table.name, table.columns[other].name),
                None => format!("{} is not partitioned", table.name),
            };
            return Err(DdlError::at(clause.column.at, message));
        }
        Ok(PartitionClause { table: id, column, parameter: clause.parameter })
    }
}
