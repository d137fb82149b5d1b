//! The context for compiling policies: the tables, the pack's other policies, and the names derived from
//! them. For example, `player.bets` resolves to the table BETS, clustered by the column that identifies the
//! player.

use super::{PolicyCompiler, consequences::ledgers_of, event::EventColumns};
use crate::{
    compile::definition::{ListDefinition, PolicyDefinition, Shorthand},
    model::{EntityPath, HistoryPath, Ledger, LedgerKind, ListUse, ListsTable, SystemTables},
    runtime::stored_decision::row_mark,
};
use tollgate_cel::{Entity, EventHistory, LedgerName, Names, Program, Variable, span_us};
use tollgate_schema::{
    catalog::{Catalog, PackDef, TableId, TableKind, TableOrganization},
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
    pub(super) own_tables: SystemTables,
}

/// An entity of a policy, before it is known what the rules ask of it.
pub(super) struct EntityColumns {
    entity: Entity,
    /// The column of events that names it.
    column: String,
}

impl<'a> CompileContext<'a> {
    pub(super) fn new<'d>(
        catalog: &'a Catalog,
        pack: &'a PackDef,
        definitions: impl Iterator<Item = &'d PolicyDefinition> + Clone,
    ) -> CompileContext<'a> {
        let own_tables = SystemTables::new(catalog);
        let ledgers = definitions.clone().flat_map(|policy| ledgers_of(policy, pack, &own_tables));
        let ledgers = ledgers.filter_map(|(_, ledger)| ledger.ok()).collect();
        let mut histories: Vec<EventHistory> = Vec::new();
        let add = |histories: &mut Vec<EventHistory>, name: String, table: TableId, time: usize| {
            if histories.iter().all(|known| known.name != name) {
                histories.push(EventHistory { name, table, time });
            }
        };
        for event in definitions.filter_map(|definition| definition.event.as_ref()) {
            let Some(table) = catalog.find(event.table.get_ref()) else { continue };
            let Some(time) = catalog.table(table).column(event.time.get_ref()) else { continue };
            add(&mut histories, event.history_name(), table, time);
        }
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
            own_tables,
        }
    }

    fn ledgers_of(&self, entity: &str) -> impl Iterator<Item = &Ledger> {
        self.ledgers.iter().filter(move |ledger| ledger.entity == entity)
    }

    /// `None` in a catalogue without the server's own tables.
    pub(super) fn lists_table(&self) -> Option<ListsTable> {
        let table = self.catalog.find("TOLLGATE_LISTS")?;
        let lists = self.catalog.table(table);
        let Slot::Fixed { offset } = lists.layout.slots[lists.column("UNTIL")?] else { return None };
        Some(ListsTable { table, until_offset: offset as usize })
    }
}

impl<'a> PolicyCompiler<'a> {
    /// Whom the policy is about. `None`: it can't be told, and was told why.
    pub(super) fn entities(&mut self, event: &EventColumns) -> Option<Vec<EntityColumns>> {
        let mut entities = Vec::new();
        let catalog = self.surroundings.catalog;
        for (name, definition) in &self.definition.entities.0 {
            let at = definition.span().start;
            let definition = &definition.get_ref().0;
            let column = definition.column.to_ascii_uppercase();
            if event.value(&column).is_none() {
                let hint = did_you_mean(&definition.column, event.table.names.iter().map(String::as_str));
                self.findings.error(at, format!("{} is no value of the event{hint}", definition.column));
                return None;
            }
            if let Some(read) = definition
                .read
                .as_deref()
                .filter(|read| *read != "strict" && !span_us(read).is_ok_and(|age_us| age_us >= 0))
            {
                self.findings
                    .error(at, format!("read is \"strict\", or an age such as \"1s\", not \"{read}\""));
            }
            let row = match &definition.row {
                None => None,
                Some(table) => match self.row_table(table, &column) {
                    Ok(table) => Some(table),
                    Err(message) => {
                        self.findings.error(at, message);
                        return None;
                    }
                },
            };
            let has_column = |table: TableId| catalog.table(table).column(&column).is_some();
            let histories = self.surroundings.histories.iter().filter(|history| has_column(history.table));
            let ledgers = self.surroundings.ledgers_of(name).map(|ledger| LedgerName {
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
                    self.findings.error(
                        at,
                        format!(
                            "{name}.{ledger} is a column or a history already: call the ledger otherwise"
                        ),
                    );
                }
            }
            entities.push(EntityColumns { entity, column });
        }
        Some(entities)
    }

    /// A table with one row for each entity.
    fn row_table(&self, name: &str, column: &str) -> Result<TableId, String> {
        let catalog = self.surroundings.catalog;
        let Some(id) = catalog.find(name).filter(|&id| !catalog.table(id).is_internal()) else {
            let names = catalog.tables.iter().filter(|table| !table.is_internal());
            return Err(format!(
                "there is no table {name}{}",
                did_you_mean(name, names.map(|t| t.name.as_str()))
            ));
        };
        let table = catalog.table(id);
        let key = table.primary_key.as_ref().map_or(&[][..], |key| &key.columns);
        match key {
            [key] if table.columns[*key].name == column => Ok(id),
            _ => Err(format!("{name} has no row for each {column}: its primary key is another one")),
        }
    }

    /// What expressions may name.
    pub(super) fn names(&self, event: &EventColumns, entities: &[EntityColumns]) -> Names<'a> {
        let mut variables = event.variables();
        if self.delay_us.is_some() {
            variables.push(Variable {
                name: "decided".to_string(),
                column_type: VARCHAR_DEFAULT,
                nullable: false,
            });
        }
        Names {
            catalog: self.surroundings.catalog,
            variables,
            entities: entities.iter().map(|entity| entity.entity.clone()).collect(),
            lists: self.definition.lists.0.iter().map(|(name, _)| name.clone()).collect(),
            files: &self.surroundings.pack.files,
        }
    }

    pub(super) fn lists(&self, event: &EventColumns) -> Vec<ListUse> {
        let lists = self.definition.lists.0.iter().map(|(name, list)| ListUse::new(name, list));
        lists.map(|list| ListUse { number_type: event.table.number_type(&list.of), ..list }).collect()
    }

    /// How the rows of entities are found. `None`: of one that the rules ask for, they can't be.
    pub(super) fn paths(
        &mut self,
        event: &EventColumns,
        entities: Vec<EntityColumns>,
        program: &Program,
    ) -> Option<Vec<EntityPath>> {
        let catalog = self.surroundings.catalog;
        let events = catalog.table(event.table.table);
        let home = events.partition_column.map(|column| events.columns[column].name.as_str());
        let mut paths = Vec::new();
        for (position, EntityColumns { entity, column }) in entities.into_iter().enumerate() {
            let is_name = |name: &String| name.eq_ignore_ascii_case(&column);
            let value = event.table.names.iter().position(is_name)?;
            let at = self.definition.entities.0[position].1.span().start;
            let key_type = events.columns[events.column(&column)?].column_type;
            if !key_type.is_integer() && !matches!(key_type, Type::Varchar { .. }) {
                self.findings.error(at, format!("{column} is {key_type}: an entity is a number or a text"));
            }
            let mut histories = Vec::new();
            for (number, history) in entity.histories.iter().enumerate() {
                let table = catalog.table(history.table);
                let path = table
                    .column(&column)
                    .and_then(|key| HistoryPath::find(table, history.table, key, history.time));
                if path.is_none() && program.reads_history(position, number) {
                    let lower = str::to_ascii_lowercase;
                    let (name, column) = (lower(&table.name), lower(&column));
                    let time = lower(&table.columns[history.time].name);
                    self.findings.error(
                        at,
                        format!(
                            "{}.{} would look through all of {name}: CREATE INDEX {name}_of_{} ON {name} ({column}, {time})",
                            entity.name, history.name, entity.name
                        ),
                    );
                }
                histories.push(path.unwrap_or(HistoryPath {
                    table: history.table,
                    index: None,
                    time_offset: 0,
                    is_scattered: false,
                }));
            }
            let is_home = home == Some(column.as_str());
            if position == 0 && !is_home {
                let home = home.unwrap_or("no column");
                let message = format!(
                    "the first entity is the one whose rows lie together: {} is partitioned by {home}, not {column}",
                    events.name
                );
                self.findings.error(at, message);
            }
            let row_columns = entity.row.map_or_else(Vec::new, |row| {
                let table = catalog.table(row);
                let marked = |column: usize| (column, row_mark(&entity.name, &table.columns[column].name));
                program.row_columns(position, table).into_iter().map(marked).collect()
            });
            paths.push(EntityPath {
                ledgers: self.surroundings.ledgers_of(&entity.name).cloned().collect(),
                row_columns,
                is_token: self
                    .definition
                    .event
                    .iter()
                    .flat_map(|event| &event.tokens)
                    .any(|name| is_name(name.get_ref())),
                name: entity.name,
                value,
                key_type,
                is_home,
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
        let ListDefinition { of, first, matching } = &list.get_ref().0;
        let first = first.iter().filter_map(|entry| matching.entry(entry).ok()).collect();
        ListUse {
            name: name.to_string(),
            first,
            matching: *matching,
            of: of.clone(),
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
