//! `DROP`: of what the same text declared, or of anything where a catalogue is changed.

use super::{
    super::{
        DdlError,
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
    pub(super) fn drop(&mut self, drop: &Drop) -> Result<(), DdlError> {
        if !exists(&self.catalog, drop)? {
            let message = format!("there is no {} {}", drop.kind.word(), drop.name.text);
            return if drop.if_exists { Ok(()) } else { Err(DdlError::at(drop.name.at, message)) };
        }
        let is_name = |name: &str| name.eq_ignore_ascii_case(&drop.name.text);
        match drop.kind {
            DropKind::Topic => {
                let position = self.catalog.topics.iter().position(|topic| is_name(&topic.name));
                self.drop_topic(position.expect("it exists"), drop)
            }
            DropKind::Procedure => {
                let position = self.catalog.procedures.iter().position(|procedure| is_name(&procedure.name));
                let position = position.expect("it exists");
                self.refuse_base(position < self.base.procedures, drop)?;
                let calls_it = |task: &TaskDef| is_name(&task.procedure);
                if let Some(task) = self.catalog.tasks.iter().find(|task| calls_it(task) && !drop.cascade) {
                    return Err(depends(&format!("the task {}", task.name), drop));
                }
                self.catalog.tasks.retain(|task| !calls_it(task));
                self.catalog.procedures.remove(position);
                Ok(())
            }
            DropKind::Pack => {
                let position = self.catalog.packs.iter().position(|pack| is_name(&pack.name));
                let position = position.expect("it exists");
                self.refuse_base(position < self.base.packs, drop)?;
                self.catalog.packs.remove(position);
                Ok(())
            }
            DropKind::Task => {
                let position =
                    self.catalog.tasks.iter().position(|task| is_name(&task.name)).expect("it exists");
                self.refuse_base(position < self.base.tasks, drop)?;
                self.catalog.tasks.remove(position);
                Ok(())
            }
            DropKind::Role => {
                let position =
                    self.catalog.roles.iter().position(|role| is_name(&role.name)).expect("it exists");
                self.refuse_base(position < self.base.roles, drop)?;
                self.catalog.roles.remove(position);
                Ok(())
            }
            DropKind::View if self.catalog.query_view(&drop.name.text).is_some() => {
                let position = self.catalog.query_views.iter().position(|view| is_name(&view.name));
                self.refuse_base(position.expect("it exists") < self.base.query_views, drop)?;
                self.drop_readers(&drop.name.text, drop)?;
                self.remove_query_views(is_name);
                Ok(())
            }
            DropKind::Index => {
                let tables = &mut self.catalog.tables;
                let has_index = |table: &TableDef| index_names(table).any(|name| is_name(name));
                let table = tables.iter().position(has_index).expect("it exists");
                self.refuse_base(table < self.base.tables, drop)?;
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

    fn refuse_base(&self, is_base: bool, drop: &Drop) -> Result<(), DdlError> {
        if is_base {
            let message = format!(
                "the {} {} is in the catalogue already and can't be dropped",
                drop.kind.word(),
                drop.name.text
            );
            return Err(DdlError::at(drop.name.at, message));
        }
        Ok(())
    }

    fn drop_topic(&mut self, position: usize, drop: &Drop) -> Result<(), DdlError> {
        self.refuse_base(position < self.base.topics, drop)?;
        let topic = self.catalog.topics.remove(position);
        for table in &mut self.catalog.tables {
            if let TableKind::Stream { key, topic: published } = &mut table.kind
                && published.as_ref() == Some(&topic.name)
            {
                (*key, *published) = (Vec::new(), None);
            }
        }
        Ok(())
    }

    /// With CASCADE, what depends on it goes too.
    fn drop_table(&mut self, id: TableId, drop: &Drop) -> Result<(), DdlError> {
        self.refuse_base(usize::from(id) < self.base.tables, drop)?;
        let dependents = self.dependents(id);
        if let (Some(dependent), false) = (dependents.first(), drop.cascade) {
            return Err(depends(dependent, drop));
        }
        let name = self.catalog.table(id).name.clone();
        self.drop_readers(&name, drop)?;
        let is_view_on_it = |kind: &TableKind| matches!(kind, TableKind::View(view) if view.source == id);
        while let Some(view) = self.catalog.tables.iter().position(|table| is_view_on_it(&table.kind)) {
            self.drop_readers(&self.catalog.tables[view].name.clone(), drop)?;
            self.remove(view as TableId);
        }
        self.catalog.topics.retain(|topic| topic.source != TopicSource::Stream(name.clone()));
        self.catalog
            .procedures
            .retain(|procedure| procedure.partition.as_ref().is_none_or(|p| p.table != id));
        // A view stands behind its source, so the source kept its place.
        self.remove(id);
        Ok(())
    }

    /// Drops the views that are not stored and read that table or view, if the statement says CASCADE.
    fn drop_readers(&mut self, name: &str, drop: &Drop) -> Result<(), DdlError> {
        let readers = self.view_readers().of(name);
        if let Some(reader) = readers.first().filter(|_| !drop.cascade) {
            return Err(depends(&format!("the view {reader}"), drop));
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
        let procedures =
            catalog.procedures.iter().filter(|p| p.partition.as_ref().is_some_and(|p| p.table == id));
        let views = views.map(|view| format!("the view {}", view.name));
        let topics = topics.map(|topic| format!("the topic {}", topic.name));
        views.chain(topics).chain(procedures.map(|p| format!("the procedure {}", p.name))).collect()
    }

    /// Takes out a table and closes the gap in the numbering; or leaves a table without rows in its place,
    /// where rows go by the numbers already.
    fn remove(&mut self, id: TableId) {
        if self.keeps_numbers {
            self.catalog.tables[usize::from(id)] = TableDef::dropped(id);
            return;
        }
        self.catalog.tables.remove(usize::from(id));
        let close = |table: &mut TableId| *table -= TableId::from(*table > id);
        for table in &mut self.catalog.tables {
            if let TableKind::View(view) = &mut table.kind {
                close(&mut view.source);
            }
        }
        self.catalog
            .procedures
            .iter_mut()
            .filter_map(|p| p.partition.as_mut())
            .for_each(|p| close(&mut p.table));
    }
}

fn depends(dependent: &str, drop: &Drop) -> DdlError {
    DdlError::at(
        drop.name.at,
        format!("{dependent} depends on {}: drop it first, or CASCADE", drop.name.text),
    )
}

/// Whether there is what the statement drops. An error when the name belongs to something of another kind.
pub(in super::super) fn exists(catalog: &Catalog, drop: &Drop) -> Result<bool, DdlError> {
    let is_name = |name: &str| name.eq_ignore_ascii_case(&drop.name.text);
    Ok(match drop.kind {
        DropKind::Topic => catalog.topic(&drop.name.text).is_some(),
        DropKind::Procedure => catalog.procedures.iter().any(|procedure| is_name(&procedure.name)),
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
