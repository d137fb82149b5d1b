//! The context for compiling policies: the tables, the pack's other policies, and the names derived from
//! them. For example, `player.bets` resolves to the table BETS, clustered by the column that identifies the
//! player.

use super::{PolicyCompiler, event::EventColumns, recovery, side_effects::ledgers_of};
use crate::{
    compile::definition::{ListDefinition, PolicyDefinition, Shorthand},
    model::{EntityPath, HistoryPath, Ledger, LedgerKind, ListUse, ListsTable, SystemTables},
    runtime::stored_decision::row_column_hash,
};
use tollgate_cel::{Entity, EventHistory, LedgerName, Names, Program, Variable};
use tollgate_schema::{
    catalog::{Catalog, PackDef, TableId, TableKind, TableOrganization},
    duration,
    row::Slot,
    suggest::did_you_mean,
    types::{Type, VARCHAR_DEFAULT},
};
use toml::Spanned;

pub(super) struct CompileContext<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) pack: &'a PackDef,
    pub(super) models: super::models::ModelCache,
    /// The name of each policy's event history.
    pub(super) histories: Vec<EventHistory>,
    /// The number of leading `histories` that belong to the pack's own policies.
    pub(super) own_histories: usize,
    /// The ledgers of all policies, because one policy can read points that another awards.
    pub(super) ledgers: Vec<Ledger>,
    pub(super) system_tables: SystemTables,
    /// The names whose definitions have errors. Expressions that use them are not reported.
    pub(super) invalid_names: Vec<String>,
}

/// An entity of a policy, before its access paths are resolved.
pub(super) struct EntityColumns {
    entity: Entity,
    /// The event column that holds the entity's key.
    column: String,
}

impl<'a> CompileContext<'a> {
    pub(super) fn new<'d>(
        catalog: &'a Catalog,
        pack: &'a PackDef,
        definitions: impl Iterator<Item = &'d PolicyDefinition> + Clone,
        mut invalid_names: Vec<String>,
    ) -> CompileContext<'a> {
        let system_tables = SystemTables::new(catalog);
        let ledgers = definitions.clone().flat_map(|policy| ledgers_of(policy, pack, &system_tables));
        let ledgers: Vec<Ledger> = ledgers.filter_map(|(_, ledger)| ledger.ok()).collect();

        // An invalid ledger is reported at its declaration, and not again in each rule that reads it.
        let declared =
            definitions.clone().flat_map(|policy| [&policy.penalties, &policy.rewards, &policy.tags]);
        let declared =
            declared.flat_map(|section| &section.0).map(|(name, _)| name).take(recovery::INVALID_NAMES_MAX);
        invalid_names
            .extend(declared.filter(|name| ledgers.iter().all(|valid| valid.name != **name)).cloned());

        // The first history with a name wins, so the pack's own come before those of other tables.
        let mut histories: Vec<EventHistory> = Vec::new();
        let add = |histories: &mut Vec<EventHistory>, name: String, table: TableId, time: usize| {
            if histories.iter().all(|known| known.name != name) {
                histories.push(EventHistory { name, table, time });
            }
        };

        for event in definitions.filter_map(|definition| definition.event.as_ref()) {
            match recovery::likely_history(catalog, event) {
                Some((table, time)) => add(&mut histories, event.history_name(), table, time),
                None => invalid_names.push(event.history_name()),
            }
        }
        invalid_names.truncate(recovery::INVALID_NAMES_MAX);

        let own_histories = histories.len();
        for (id, table) in catalog.tables.iter().enumerate().filter(|(_, table)| !table.is_internal()) {
            if let TableKind::Table(TableOrganization::History { time, .. }) = table.kind {
                add(&mut histories, table.name.to_ascii_lowercase(), id as TableId, time);
            }
        }

        CompileContext {
            catalog,
            pack,
            models: Default::default(),
            histories,
            own_histories,
            ledgers,
            system_tables,
            invalid_names,
        }
    }

    fn ledgers_of(&self, entity: &str) -> impl Iterator<Item = &Ledger> {
        self.ledgers.iter().filter(move |ledger| ledger.entity == entity)
    }

    /// Returns the list table, or `None` if the catalog has no system tables.
    pub(super) fn lists_table(&self) -> Option<ListsTable> {
        let table = self.catalog.find("TOLLGATE_LISTS")?;
        let lists = self.catalog.table(table);
        let Slot::Fixed { offset } = lists.layout.slots[lists.column("UNTIL")?] else { return None };
        Some(ListsTable { table, until_offset: offset as usize })
    }
}

impl<'a> PolicyCompiler<'a> {
    /// Resolves the policy's entities, and omits those that have errors.
    pub(super) fn entities(&mut self, event: &EventColumns) -> Vec<EntityColumns> {
        let mut entities = Vec::new();
        let catalog = self.context.catalog;
        for (name, definition) in &self.definition.entities.0 {
            let offset = definition.span().start;
            let definition = &definition.get_ref().0;
            let column = definition.column.to_ascii_uppercase();
            if event.value(&column).is_none() {
                let hint = did_you_mean(&definition.column, event.table.names.iter().map(String::as_str));
                let message = format!("{} is not a column of the event{hint}", definition.column);
                self.diagnostics.error(offset, message);
                self.invalid_names.push(name.clone());
                continue;
            }

            if let Some(read) =
                definition.read.as_deref().filter(|read| *read != "strict" && duration::parse(read).is_err())
            {
                self.diagnostics.error(
                    offset,
                    format!(
                        "invalid read value \"{read}\"; expected \"strict\" or a duration such as \"1s\""
                    ),
                );
            }

            let row = match &definition.row {
                None => None,
                Some(table) => match self.row_table(table, &column) {
                    Ok(table) => Some(table),
                    Err(message) => {
                        self.diagnostics.error(offset, message);
                        self.invalid_names.push(name.clone());
                        continue;
                    }
                },
            };

            let has_column = |table: TableId| catalog.table(table).column(&column).is_some();
            let histories = self.context.histories.iter().filter(|history| has_column(history.table));
            let ledgers = self.context.ledgers_of(name).map(|ledger| LedgerName {
                name: ledger.name.clone(),
                is_tag: ledger.kind == LedgerKind::Tag,
            });
            let entity = Entity {
                name: name.clone(),
                row,
                histories: histories.cloned().collect(),
                ledgers: ledgers.collect(),
            };

            for LedgerName { name: ledger, .. } in &entity.ledgers {
                let is_column = row.is_some_and(|row| catalog.table(row).column(ledger).is_some());
                if is_column
                    || entity.histories.iter().any(|history| history.name.eq_ignore_ascii_case(ledger))
                {
                    self.diagnostics.error(
                        offset,
                        format!("{name}.{ledger} is already a column or history; rename the ledger"),
                    );
                }
            }

            entities.push(EntityColumns { entity, column });
        }

        self.is_incomplete |= entities.len() < self.definition.entities.0.len();
        entities
    }

    /// Resolves an entity's `row` table, whose primary key must be `column`.
    fn row_table(&self, name: &str, column: &str) -> Result<TableId, String> {
        let catalog = self.context.catalog;
        let Some(id) = catalog.find(name).filter(|&id| !catalog.table(id).is_internal()) else {
            let names = catalog.tables.iter().filter(|table| !table.is_internal());
            return Err(format!(
                "unknown table {name}{}",
                did_you_mean(name, names.map(|table| table.name.as_str()))
            ));
        };

        let table = catalog.table(id);
        let key = table.primary_key.as_ref().map_or(&[][..], |key| &key.columns);
        match key {
            [key] if table.columns[*key].name == column => Ok(id),
            _ => Err(format!("row table {name} must have {column} as its primary key")),
        }
    }

    /// Returns the names that are in scope for expressions.
    pub(super) fn names(&self, event: &EventColumns, entities: &[EntityColumns]) -> Names<'a> {
        let mut variables = event.variables();

        // Delayed rules can read the original action, which the timer appends to the event's values.
        if self.delay_us.is_some() {
            variables.push(Variable {
                name: "decided".to_string(),
                column_type: VARCHAR_DEFAULT,
                nullable: false,
            });
        }

        Names {
            catalog: self.context.catalog,
            variables,
            entities: entities.iter().map(|entity| entity.entity.clone()).collect(),
            lists: self.definition.lists.0.iter().map(|(name, _)| name.clone()).collect(),
            files: &self.context.pack.files,
        }
    }

    pub(super) fn lists(&self, event: &EventColumns) -> Vec<ListUse> {
        let lists = self.definition.lists.0.iter().map(|(name, list)| ListUse::new(name, list));
        lists.map(|list| ListUse { number_type: event.table.number_type(&list.column), ..list }).collect()
    }

    /// Resolves the access paths of the entities. Reports an error for each history that the rules read
    /// without a suitable index.
    pub(super) fn paths(
        &mut self,
        event: &EventColumns,
        entities: Vec<EntityColumns>,
        program: &Program,
    ) -> Option<Vec<EntityPath>> {
        let catalog = self.context.catalog;
        let events = catalog.table(event.table.table);
        let home = events.partition_column.map(|column| events.columns[column].name.as_str());
        let mut paths = Vec::new();

        for (position, EntityColumns { entity, column }) in entities.into_iter().enumerate() {
            let is_name = |name: &String| name.eq_ignore_ascii_case(&column);
            let value = event.table.names.iter().position(is_name)?;
            let offset = self.definition.entities.0[position].1.span().start;
            let key_type = events.columns[events.column(&column)?].column_type;

            if !key_type.is_integer() && !matches!(key_type, Type::Varchar { .. } | Type::Uuid) {
                self.diagnostics.error(
                    offset,
                    format!(
                        "entity key {column} has type {key_type}; expected an integer type, UUID or VARCHAR"
                    ),
                );
            }

            let mut histories = Vec::new();
            for (number, history) in entity.histories.iter().enumerate() {
                let table = catalog.table(history.table);
                let path = table
                    .column(&column)
                    .and_then(|key| HistoryPath::find(table, history.table, key, history.time));

                if path.is_none() && program.reads_history(position, number) {
                    let name = table.name.to_ascii_lowercase();
                    let column = column.to_ascii_lowercase();
                    let time = table.columns[history.time].name.to_ascii_lowercase();

                    self.diagnostics.missing_index(
                        offset,
                        &format!("{}.{} would require a full scan of {name}", entity.name, history.name),
                        format!("CREATE INDEX {name}_of_{} ON {name} ({column}, {time})", entity.name),
                    );
                }

                // The program refers to histories by index, so one without a path needs a placeholder.
                let path = path.unwrap_or(HistoryPath { table: history.table, ..HistoryPath::default() });
                let is_ordered = program.history_use((position, number)).depends_on_order;
                histories.push(HistoryPath { is_ordered, ..path });
            }

            let is_home = home == Some(column.as_str());
            if position == 0 && !is_home {
                let home = home.unwrap_or("no column");
                let message = format!(
                    "the first entity must use the partitioning column: {} is partitioned by {home}, not \
                     {column}",
                    events.name
                );
                self.diagnostics.error(offset, message);
            }

            let within = self.definition.entities.0[position].1.get_ref().0.within.clone();
            if let Some(within) = within.as_ref().filter(|within| events.column(within).is_none()) {
                let hint = did_you_mean(within, events.columns.iter().map(|column| column.name.as_str()));
                self.diagnostics
                    .error(offset, format!("within: {} has no column {within}{hint}", events.name));
            }

            let row_columns = entity.row.map_or_else(Vec::new, |row| {
                let table = catalog.table(row);
                let with_hash =
                    |column: usize| (column, row_column_hash(&entity.name, &table.columns[column].name));
                program.row_columns(position, table).into_iter().map(with_hash).collect()
            });

            paths.push(EntityPath {
                ledgers: self.context.ledgers_of(&entity.name).cloned().collect(),
                row_columns,
                is_token: event.table.is_token(&column),
                key_id: Default::default(),
                name: entity.name,
                value,
                key_type,
                normalizer: event.table.normalizer(&column),
                column,
                is_home,
                within,
                row: entity.row,
                histories,
                history_names: entity.histories.into_iter().map(|history| history.name).collect(),
            });
        }

        Some(paths)
    }
}

impl ListUse {
    pub(super) fn new(name: &str, list: &Spanned<Shorthand<ListDefinition>>) -> ListUse {
        let ListDefinition { column, first, matching } = &list.get_ref().0;
        let initial_entries = first.iter().filter_map(|entry| matching.entry(entry).ok()).collect();
        ListUse {
            name: name.to_string(),
            initial_entries,
            matching: *matching,
            column: column.clone(),
            number_type: None,
            is_provisional: false,
        }
    }
}

impl EventColumns {
    fn variables(&self) -> Vec<Variable> {
        self.table
            .names
            .iter()
            .zip(&self.types)
            .map(|(name, (column_type, nullable))| Variable {
                name: name.clone(),
                column_type: *column_type,
                nullable: *nullable,
            })
            .collect()
    }
}
