//! Validates `CREATE PROCEDURE` and `PARTITION PROCEDURE`.

use super::{
    super::{
        DdlError, DdlErrorKind, Dialect, Result,
        statement::{CreateProcedure, Drop, Name, PartitionOn},
    },
    Builder, find_column,
};
use crate::{
    catalog::{PartitionClause, ProcedureDecl},
    plpgsql::ParameterDecl,
};

/// Returns whether `drop` names `procedure`. Its parameter list, if any, may omit the OUT parameters.
pub(super) fn is_dropped(procedure: &ProcedureDecl, drop: &Drop) -> bool {
    let identity = ParameterDecl::type_identity;
    procedure.name.eq_ignore_ascii_case(&drop.name.text)
        && drop.signature.as_ref().zip(procedure.plpgsql.as_ref()).is_none_or(|(requested, declared)| {
            requested.inputs().map(identity).eq(declared.inputs().map(identity))
                || requested.parameters.iter().map(identity).eq(declared.parameters.iter().map(identity))
        })
}

impl Builder {
    pub(super) fn create_procedure(&mut self, create: &CreateProcedure) -> Result<()> {
        let Name { text: name, at } = &create.name;
        let existing = self.catalog.procedures.iter().position(|other| other.name.eq_ignore_ascii_case(name));
        if existing.is_some_and(|position| !create.replaces || position < self.base.procedures) {
            return Err(DdlErrorKind::DuplicateProcedure.at(*at, format!("procedure {name} already exists")));
        }

        if self.dialect == Dialect::PostgreSql && create.sql.is_some() && create.plpgsql.is_none() {
            let message = format!(
                "procedure {name} follows VoltDB's conventions, so casts, rounding and NULL ordering can differ \
                 from those of your queries; use LANGUAGE plpgsql for PostgreSQL's"
            );
            self.warn(*at, message);
        }

        let procedure = self.procedure(create)?;
        match existing.map(|position| &mut self.catalog.procedures[position]) {
            // Keep the spelling of the name, so that in-flight calls still find the procedure.
            Some(old) => *old = ProcedureDecl { name: old.name.clone(), ..procedure },
            None => self.catalog.procedures.push(procedure),
        }
        Ok(())
    }

    pub(in super::super) fn procedure(&self, create: &CreateProcedure) -> Result<ProcedureDecl> {
        Ok(ProcedureDecl {
            name: create.name.text.clone(),
            directed: create.directed,
            partition: create.partition.as_ref().map(|clause| self.partition_clause(clause)).transpose()?,
            allow: create.allow.clone(),
            class: create.class.clone(),
            sql: create.sql.clone(),
            plpgsql: create.plpgsql.clone(),
        })
    }

    pub(super) fn partition_procedure(&mut self, name: &Name, clause: &PartitionOn) -> Result<()> {
        let clause = self.partition_clause(clause)?;
        let mut modifiable = self.catalog.procedures.iter_mut().skip(self.base.procedures);
        let error = |message: String| Err(DdlError::at(name.at, message));
        match modifiable.find(|existing| existing.name.eq_ignore_ascii_case(&name.text)) {
            None => {
                let message = format!("procedure {} does not exist", name.text);
                return Err(DdlErrorKind::UnknownProcedure.at(name.at, message));
            }
            Some(existing) if existing.directed => {
                return error(format!("cannot partition DIRECTED procedure {}", name.text));
            }
            Some(existing) => existing.partition = Some(clause),
        }

        Ok(())
    }

    pub(in super::super) fn partition_clause(&self, clause: &PartitionOn) -> Result<PartitionClause> {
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

        let other_parameters = clause.other_parameters.clone();
        Ok(PartitionClause { table: id, column, parameter: clause.parameter, other_parameters })
    }
}
