//! Validates virtual (non-materialized) views and tracks their dependencies. The SQL planner validates their
//! queries.

use rustc_hash::{FxHashMap, FxHashSet};

use super::{
    super::{
        DdlError, DdlErrorKind, DdlWarning, Dialect, Result,
        render::table_text,
        statement::{CreateQueryView, CreateView, Name, Statement},
        tokens::upper_name,
    },
    Builder,
};
use crate::{
    catalog::{INTERNAL_PREFIX, QueryView, TableDef},
    lexer::Lexer,
};

/// The result of `CREATE VIEW`: a materialized view or a virtual view.
pub(in super::super) enum AnyView {
    Materialized(Box<TableDef>),
    /// A virtual view, with the reason it cannot be materialized.
    Query(CreateQueryView),
}

impl CreateQueryView {
    /// Returns a warning that the view is not materialized, unless it was declared VIRTUAL.
    pub(in super::super) fn warning(&self) -> Option<DdlWarning> {
        let name = &self.name.text;
        let reason = &self.reason.as_ref()?.message;
        let message = format!("view {name} is not materialized and will be computed on every read: {reason}");
        Some(DdlWarning { at: self.name.at, message })
    }
}

impl Builder {
    /// Builds a materialized view if possible, and falls back to a virtual view.
    pub(in super::super) fn any_view(&self, create: &CreateView) -> Result<AnyView> {
        let materialized = match self.view(create) {
            // The SQL planner decides whether the query is valid with PostgreSQL's conventions.
            Err(reason) if create.dialect == Dialect::PostgreSql => Err(reason),
            other => other?,
        };

        Ok(match materialized {
            Ok(view) => AnyView::Materialized(Box::new(view)),
            Err(reason) => AnyView::Query(CreateQueryView {
                name: create.name.clone(),
                column_names: create.column_names.clone(),
                sql: create.sql.clone(),
                reason: Some(reason),
                dialect: create.dialect,
            }),
        })
    }

    pub(in super::super) fn query_view(&self, create: &CreateQueryView) -> Result<QueryView> {
        let error = |message: String| Err(DdlError::at(create.name.at, message));
        let sources = sources_of(&create.sql);
        let is_stream =
            |name: &String| self.catalog.find(name).is_some_and(|id| self.catalog.table(id).is_stream());
        if let Some(reason) = &create.reason
            && sources.iter().any(is_stream)
        {
            // Streams discard old rows, so only a materialized view can aggregate all of them.
            return Err(reason.clone());
        }
        if create.name.text.starts_with(INTERNAL_PREFIX) {
            return error(format!("the name prefix {INTERNAL_PREFIX} is reserved for system tables"));
        }
        if sources.iter().any(|name| name.starts_with(INTERNAL_PREFIX)) {
            return error("cannot create a view on a system table".to_string());
        }

        let columns: Vec<String> = create.column_names.iter().map(|name| name.text.clone()).collect();
        let mut seen = FxHashSet::default();
        if let Some(name) = columns.iter().find(|name| !seen.insert(name.as_str())) {
            let message = format!("the view already has a column named {name}");
            return Err(DdlErrorKind::DuplicateColumn.at(create.name.at, message));
        }

        Ok(QueryView {
            name: create.name.text.clone(),
            columns,
            sql: create.sql.clone(),
            dialect: create.dialect,
        })
    }

    pub(super) fn create_query_view(&mut self, create: &CreateQueryView) -> Result<()> {
        let view = self.query_view(create)?;
        self.check_new_table(&create.name)?;
        let readers = self.view_readers().dependents(&view.name);
        let sources = sources_of(&view.sql);
        if readers.iter().chain([&view.name]).any(|name| sources.binary_search(name).is_ok()) {
            return Err(DdlError::at(create.name.at, format!("view {} would depend on itself", view.name)));
        }

        self.warnings.extend(create.warning());
        self.view_readers().add(&view);
        self.catalog.query_views.push(view);
        Ok(())
    }

    /// Applies `CREATE OR REPLACE VIEW`. The SQL planner checks that dependent views remain valid.
    pub(super) fn replace_view(&mut self, name: &Name, create: &Statement) -> Result<()> {
        self.remove_query_views(|view| view == name.text);
        if let Some(id) = self.catalog.find(&name.text).filter(|id| self.catalog.table(*id).is_view()) {
            // Recreating an unchanged view over a stream would discard its groups.
            if let Statement::CreateView(create) = create
                && let AnyView::Materialized(new) = self.any_view(create)?
                && table_text(&self.catalog, &new) == table_text(&self.catalog, self.catalog.table(id))
            {
                return Ok(());
            }
            self.remove(id);
        }

        self.apply(create)
    }

    pub(super) fn view_readers(&mut self) -> &mut Readers {
        self.view_readers.get_or_insert_with(|| {
            let mut readers = Readers::default();
            for view in &self.catalog.query_views {
                readers.add(view);
            }
            readers
        })
    }

    pub(super) fn remove_query_views(&mut self, is_removed: impl Fn(&str) -> bool) {
        for view in self.catalog.query_views.extract_if(.., |view| is_removed(&view.name)) {
            if let Some(readers) = &mut self.view_readers {
                readers.remove(&view);
            }
        }
    }
}

/// The dependency graph of virtual views: for each table or view name, the views that read it directly.
#[derive(Default)]
pub(super) struct Readers(FxHashMap<String, Vec<String>>);

impl Readers {
    fn add(&mut self, view: &QueryView) {
        for source in sources_of(&view.sql) {
            self.0.entry(source).or_default().push(view.name.clone());
        }
    }

    fn remove(&mut self, view: &QueryView) {
        for source in sources_of(&view.sql) {
            self.0.entry(source).or_default().retain(|reader| *reader != view.name);
        }
    }

    /// Returns the virtual views that read a table or view, directly or indirectly.
    pub(super) fn dependents(&self, name: &str) -> Vec<String> {
        let name = name.to_ascii_uppercase();
        let mut readers = Vec::new();
        let mut seen = FxHashSet::default();
        let mut open = vec![&name];

        while let Some(name) = open.pop() {
            for reader in self.0.get(name).into_iter().flatten().filter(|reader| seen.insert(*reader)) {
                readers.push(reader.clone());
                open.push(reader);
            }
        }

        readers
    }
}

/// Returns the distinct names in the FROM clauses of a query, sorted and in upper case.
fn sources_of(sql: &str) -> Vec<String> {
    const ENDS: [&str; 9] =
        ["WHERE", "GROUP", "HAVING", "ORDER", "LIMIT", "WINDOW", "UNION", "INTERSECT", "EXCEPT"];

    #[derive(Clone, Copy, PartialEq)]
    enum Clause {
        /// Inside parentheses without a SELECT, where FROM is part of a function call.
        None,
        Select,
        From,
    }

    let mut sources = Vec::new();
    let mut outer = Vec::new();
    let mut clause = Clause::None;
    let mut is_source = false;

    for token in Lexer::new(sql) {
        let was_source = std::mem::take(&mut is_source);
        match token.text {
            "(" => {
                outer.push(clause);
                clause = if was_source { Clause::From } else { Clause::None };
                is_source = was_source;
            }
            ")" => clause = outer.pop().unwrap_or(Clause::None),
            _ if token.is("SELECT") => clause = Clause::Select,
            _ if clause == Clause::None => {}
            _ if token.is("FROM") || token.is("JOIN") => {
                clause = Clause::From;
                is_source = true;
            }
            _ if token.is_any(&ENDS) => clause = Clause::Select,
            "." if sources.last().is_some_and(|schema| schema == "PUBLIC") => {
                sources.pop();
                is_source = true;
            }
            "," => is_source = clause == Clause::From,
            _ if was_source => sources.extend(upper_name(&token)),
            _ => {}
        }
    }

    sources.sort_unstable();
    sources.dedup();
    sources
}
