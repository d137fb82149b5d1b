//! Statements to catalogue entries: looks names up and holds the dialect's rules.

mod alter;
mod columns;
mod drop;
mod expression;
mod index;
mod pack;
mod procedure;
mod query_view;
mod stream;
mod table;
mod task;
mod topic;
mod view;

pub(super) use drop::exists;
pub(super) use query_view::AnyView;

use super::{
    DdlError, DdlWarning, Position,
    statement::{Name, Statement},
};
use crate::catalog::{Catalog, TableDef, TableId, TableKind};

/// Table ids are 16 bits wide; so many tables are more than any schema has.
const TABLES_MAX: usize = 4096;

/// A catalogue under way.
pub(super) struct Builder {
    catalog: Catalog,
    /// What can be neither changed nor dropped, for it was there before.
    base: Lengths,
    /// The others keep their numbers when a table is dropped.
    keeps_numbers: bool,
    /// Names of keys and indexes that were declared ASSUMEUNIQUE.
    assumed_unique: Vec<String>,
    /// Built on first use.
    view_readers: Option<query_view::Readers>,
    pub(super) warnings: Vec<DdlWarning>,
}

#[derive(Clone, Copy, Default)]
struct Lengths {
    tables: usize,
    topics: usize,
    procedures: usize,
    packs: usize,
    query_views: usize,
    tasks: usize,
    roles: usize,
}

impl Builder {
    pub(super) fn new(catalog: Catalog) -> Builder {
        let base = Lengths {
            tables: catalog.tables.len(),
            topics: catalog.topics.len(),
            procedures: catalog.procedures.len(),
            packs: catalog.packs.len(),
            query_views: catalog.query_views.len(),
            tasks: catalog.tasks.len(),
            roles: catalog.roles.len(),
        };
        Builder {
            catalog,
            base,
            keeps_numbers: false,
            assumed_unique: Vec::new(),
            view_readers: None,
            warnings: Vec::new(),
        }
    }

    /// The same, but what was there before can be changed and dropped, too.
    pub(super) fn changing(catalog: Catalog) -> Builder {
        Builder { base: Lengths::default(), keeps_numbers: true, ..Builder::new(catalog) }
    }

    fn warn(&mut self, at: Position, message: String) {
        self.warnings.push(DdlWarning { at, message });
    }

    pub(super) fn apply(&mut self, statement: &Statement) -> Result<(), DdlError> {
        match statement {
            Statement::CreateTable(create) => {
                let (table, assumed_unique) = self.table(create)?;
                self.assumed_unique.extend(assumed_unique);
                self.add_table(&create.name, table)
            }
            Statement::PartitionTable { table, column } => self.partition_table(table, column),
            Statement::CreateIndex(create) => self.create_index(create),
            Statement::CreateStream(create) => self.create_stream(create),
            Statement::CreateView(create) => match self.any_view(create)? {
                AnyView::Stored(view) => self.add_table(&create.name, *view),
                AnyView::Query(create) => self.create_query_view(&create),
            },
            Statement::CreateQueryView(create) => self.create_query_view(create),
            Statement::PartitionProcedure { name, partition } => self.partition_procedure(name, partition),
            Statement::CreateTask(create) => self.create_task(create),
            Statement::AlterTask(alter) => self.alter_task(alter),
            Statement::CreateRole(create) => self.create_role(create),
            Statement::CreateTopic(create) => self.create_topic(create),
            Statement::CreateProcedure(create) => {
                self.refuse_known_procedure(&create.name)?;
                let procedure = self.procedure(create)?;
                self.catalog.procedures.push(procedure);
                Ok(())
            }
            Statement::CreatePack(create) => self.create_pack(create),
            Statement::AlterTable(alter) => self.alter_table(alter),
            Statement::Drop(drop) => self.drop(drop),
        }
    }

    /// Settles what depends on statements that may come later.
    pub(super) fn finish(mut self) -> Catalog {
        for id in self.base.tables..self.catalog.tables.len() {
            let table = &self.catalog.tables[id];
            match &table.kind {
                TableKind::Table(_) => {
                    let organisation = table::organisation(table);
                    self.catalog.tables[id].kind = TableKind::Table(organisation);
                }
                TableKind::View(view) => {
                    let source = self.catalog.table(view.source);
                    self.catalog.tables[id].partition_column = view::partition_column(view, source);
                }
                TableKind::Stream { .. } => {}
            }
        }
        self.catalog
    }

    /// The next number is that of a table that was there and is not any more.
    pub(super) fn leave_place(&mut self) {
        let number = self.catalog.tables.len() as TableId;
        self.catalog.tables.push(TableDef::dropped(number));
    }

    fn refuse_known_table(&self, name: &Name) -> Result<(), DdlError> {
        let stored = self.catalog.find(&name.text).map(|known| self.catalog.table(known).kind_word());
        if let Some(what) = stored.or(self.catalog.query_view(&name.text).map(|_| "view")) {
            return Err(DdlError::at(name.at, format!("there is a {what} {} already", name.text)));
        }
        if self.catalog.tables.len() + self.catalog.query_views.len() >= TABLES_MAX {
            return Err(DdlError::at(name.at, format!("more than {TABLES_MAX} tables, streams and views")));
        }
        Ok(())
    }

    fn add_table(&mut self, name: &Name, table: TableDef) -> Result<(), DdlError> {
        self.refuse_known_table(name)?;
        self.catalog.tables.push(table);
        Ok(())
    }

    /// A table, stream or view by name.
    pub(super) fn find(&self, name: &Name, of_what: &str) -> Result<TableId, DdlError> {
        let unknown = || DdlError::at(name.at, format!("there is no {of_what} {}", name.text));
        self.catalog.find(&name.text).ok_or_else(unknown)
    }

    /// The same, for a change: what was there before the text can't be changed by it.
    fn find_own(&self, name: &Name, of_what: &str) -> Result<TableId, DdlError> {
        let id = self.find(name, of_what)?;
        if usize::from(id) < self.base.tables {
            let message = format!("{} is in the catalogue already and can't be changed", name.text);
            return Err(DdlError::at(name.at, message));
        }
        Ok(id)
    }
}

/// The position of a column.
pub(super) fn find_column(table: &TableDef, name: &Name) -> Result<usize, DdlError> {
    let unknown = || DdlError::at(name.at, format!("{} has no column {}", table.name, name.text));
    table.column(&name.text).ok_or_else(unknown)
}

/// The positions of columns, each named once.
fn find_columns(table: &TableDef, names: &[Name]) -> Result<Vec<usize>, DdlError> {
    let mut columns = Vec::with_capacity(names.len());
    for name in names {
        let column = find_column(table, name)?;
        if columns.contains(&column) {
            return Err(DdlError::at(name.at, format!("column {} is named twice", name.text)));
        }
        columns.push(column);
    }
    Ok(columns)
}
