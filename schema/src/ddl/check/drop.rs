//! Applies `DROP` statements. When extending a catalog, only objects created by the same script can be
//! dropped.

use super::{
    super::{
        DdlError, DdlErrorKind, Result,
        statement::{Drop, DropKind},
    },
    Builder,
    table::index_names,
};
use crate::{
    catalog::{Catalog, TableDef, TableId, TableKind, TopicSource},
    task::TaskDef,
};

impl Builder {
    pub(super) fn drop(&mut self, drop: &Drop) -> Result<()> {
        if !exists(&self.catalog, drop)? {
            let types = drop.signature.as_ref().map_or("", |signature| &signature.parameter_list);
            let message = format!("{} {}{types} does not exist", drop.kind.word(), drop.name.text);
            return if drop.if_exists { Ok(()) } else { Err(drop.kind.unknown().at(drop.name.at, message)) };
        }

        let is_name = |name: &str| name.eq_ignore_ascii_case(&drop.name.text);
        match drop.kind {
            DropKind::Topic => {
                let position = self.catalog.topics.iter().position(|topic| is_name(&topic.name));
                self.drop_topic(position.expect("checked above"), drop)
            }
            DropKind::Procedure => {
                let position = self.catalog.procedures.iter().position(|procedure| is_name(&procedure.name));
                let position = position.expect("checked above");
                self.reject_if_in_base(position < self.base.procedures, drop)?;

                let calls_procedure = |task: &TaskDef| is_name(&task.procedure);
                if !drop.cascade
                    && let Some(task) = self.catalog.tasks.iter().find(|task| calls_procedure(task))
                {
                    return Err(dependency_error(&format!("task {}", task.name), drop));
                }

                self.catalog.tasks.retain(|task| !calls_procedure(task));
                self.catalog.procedures.remove(position);
                Ok(())
            }
            DropKind::Pack => {
                let position = self.catalog.packs.iter().position(|pack| is_name(&pack.name));
                let position = position.expect("checked above");
                self.reject_if_in_base(position < self.base.packs, drop)?;
                self.catalog.packs.remove(position);
                Ok(())
            }
            DropKind::Task => {
                let position =
                    self.catalog.tasks.iter().position(|task| is_name(&task.name)).expect("checked above");
                self.reject_if_in_base(position < self.base.tasks, drop)?;
                self.catalog.tasks.remove(position);
                Ok(())
            }
            DropKind::Role => {
                let position =
                    self.catalog.roles.iter().position(|role| is_name(&role.name)).expect("checked above");
                self.reject_if_in_base(position < self.base.roles, drop)?;
                self.catalog.roles.remove(position);
                Ok(())
            }
            DropKind::View if self.catalog.query_view(&drop.name.text).is_some() => {
                let position = self.catalog.query_views.iter().position(|view| is_name(&view.name));
                self.reject_if_in_base(position.expect("checked above") < self.base.query_views, drop)?;
                self.drop_dependent_query_views(&drop.name.text, drop)?;
                self.remove_query_views(is_name);
                Ok(())
            }
            DropKind::Index => {
                let has_index = |table: &TableDef| index_names(table).any(|name| is_name(name));
                let table = self.catalog.tables.iter().position(has_index).expect("checked above");
                self.reject_if_in_base(table < self.base.tables, drop)?;
                self.catalog.tables[table].indexes.retain(|index| !is_name(&index.name));
                self.catalog.tables[table].expression_indexes.retain(|index| !is_name(&index.name));
                Ok(())
            }
            DropKind::Table | DropKind::View | DropKind::Stream => {
                let id = self.find(&drop.name, drop.kind.word())?;
                self.drop_table(id, drop)
            }
        }
    }

    fn reject_if_in_base(&self, is_base: bool, drop: &Drop) -> Result<()> {
        if is_base {
            let message = format!(
                "cannot drop {} {}: it is already defined by an earlier schema",
                drop.kind.word(),
                drop.name.text
            );
            return Err(DdlErrorKind::Redefinition.at(drop.name.at, message));
        }

        Ok(())
    }

    fn drop_topic(&mut self, position: usize, drop: &Drop) -> Result<()> {
        self.reject_if_in_base(position < self.base.topics, drop)?;
        let topic = self.catalog.topics.remove(position);
        for table in &mut self.catalog.tables {
            if let TableKind::Stream { key, topic: published } = &mut table.kind
                && published.as_ref() == Some(&topic.name)
            {
                *key = Vec::new();
                *published = None;
            }
        }

        Ok(())
    }

    /// Drops a table, stream or materialized view. With CASCADE, also drops its dependents.
    fn drop_table(&mut self, id: TableId, drop: &Drop) -> Result<()> {
        self.reject_if_in_base(usize::from(id) < self.base.tables, drop)?;
        let dependents = self.dependents(id);
        if !drop.cascade
            && let Some(dependent) = dependents.first()
        {
            return Err(dependency_error(dependent, drop));
        }

        let name = self.catalog.table(id).name.clone();
        self.drop_dependent_query_views(&name, drop)?;

        let is_dependent_view = |kind: &TableKind| matches!(kind, TableKind::View(view) if view.source == id);
        while let Some(view) = self.catalog.tables.iter().position(|table| is_dependent_view(&table.kind)) {
            self.drop_dependent_query_views(&self.catalog.tables[view].name.clone(), drop)?;
            self.remove(view as TableId);
        }

        self.catalog.topics.retain(|topic| topic.source != TopicSource::Stream(name.clone()));
        self.catalog
            .procedures
            .retain(|procedure| procedure.partition.as_ref().is_none_or(|clause| clause.table != id));

        // A view has a higher ID than its source, so removing the views did not change `id`.
        self.remove(id);
        Ok(())
    }

    /// Drops the virtual views that depend on `name`. Without CASCADE, fails if there are any.
    fn drop_dependent_query_views(&mut self, name: &str, drop: &Drop) -> Result<()> {
        let readers = self.view_readers().dependents(name);
        if !drop.cascade
            && let Some(reader) = readers.first()
        {
            return Err(dependency_error(&format!("view {reader}"), drop));
        }

        self.remove_query_views(|view| readers.iter().any(|reader| reader == view));
        Ok(())
    }

    fn dependents(&self, id: TableId) -> Vec<String> {
        let catalog = &self.catalog;
        let views = catalog
            .tables
            .iter()
            .filter(|table| matches!(&table.kind, TableKind::View(view) if view.source == id));
        let name = &catalog.table(id).name;
        let topics = catalog.topics.iter().filter(|topic| topic.source == TopicSource::Stream(name.clone()));
        let procedures = catalog
            .procedures
            .iter()
            .filter(|procedure| procedure.partition.as_ref().is_some_and(|clause| clause.table == id));

        let views = views.map(|view| format!("view {}", view.name));
        let topics = topics.map(|topic| format!("topic {}", topic.name));
        views
            .chain(topics)
            .chain(procedures.map(|procedure| format!("procedure {}", procedure.name)))
            .collect()
    }

    /// Removes a table and renumbers the later ones. If stored data depends on the IDs, replaces the table
    /// with a placeholder instead.
    pub(super) fn remove(&mut self, id: TableId) {
        if self.stable_ids {
            self.catalog.tables[usize::from(id)] = TableDef::dropped(id);
            return;
        }

        self.catalog.tables.remove(usize::from(id));
        let renumber = |table: &mut TableId| {
            if *table > id {
                *table -= 1;
            }
        };
        for table in &mut self.catalog.tables {
            if let TableKind::View(view) = &mut table.kind {
                renumber(&mut view.source);
            }
        }

        for procedure in &mut self.catalog.procedures {
            if let Some(clause) = &mut procedure.partition {
                renumber(&mut clause.table);
            }
        }
    }
}

fn dependency_error(dependent: &str, drop: &Drop) -> DdlError {
    DdlErrorKind::DependentObjects.at(
        drop.name.at,
        format!("{dependent} depends on {}; drop the dependent object first, or use CASCADE", drop.name.text),
    )
}

/// Returns whether the object to drop exists. Fails if the name belongs to a different kind of object.
pub(in super::super) fn exists(catalog: &Catalog, drop: &Drop) -> Result<bool> {
    let is_name = |name: &str| name.eq_ignore_ascii_case(&drop.name.text);
    Ok(match drop.kind {
        DropKind::Topic => catalog.topic(&drop.name.text).is_some(),
        DropKind::Procedure => {
            catalog.procedures.iter().any(|procedure| super::procedure::is_dropped(procedure, drop))
        }
        DropKind::Pack => catalog.packs.iter().any(|pack| is_name(&pack.name)),
        DropKind::Task => catalog.tasks.iter().any(|task| is_name(&task.name)),
        DropKind::Role => catalog.roles.iter().any(|role| is_name(&role.name)),
        DropKind::Index => catalog.tables.iter().flat_map(index_names).any(|name| is_name(name)),
        DropKind::View if catalog.query_view(&drop.name.text).is_some() => true,
        DropKind::Table | DropKind::Stream if catalog.query_view(&drop.name.text).is_some() => {
            return Err(DdlError::at(drop.name.at, format!("{} is a view", drop.name.text)));
        }
        DropKind::Table | DropKind::View | DropKind::Stream => match catalog.find(&drop.name.text) {
            None => false,
            Some(id) if catalog.table(id).kind_word() == drop.kind.word() => true,
            Some(id) => {
                let message = format!("{} is a {}", drop.name.text, catalog.table(id).kind_word());
                return Err(DdlError::at(drop.name.at, message));
            }
        },
    })
}
