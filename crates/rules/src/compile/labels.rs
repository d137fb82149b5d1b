//! Finds the label columns that a policy reads, and the time that labels take.

use super::{PolicyCompiler, definition::EventDefinition, definitions_of};
use crate::{
    model::{EntityPath, LabeledHistory},
    runtime::label_times::Horizon,
};
use std::cell::LazyCell;
use tollgate_cel::Program;
use tollgate_schema::duration;

impl PolicyCompiler<'_> {
    pub(super) fn label_delay_us(&mut self) -> Option<i64> {
        let delay = self.definition.event.as_ref()?.label_delay.as_ref().filter(|_| self.is_synchronous())?;
        self.report_at(delay.span().start, duration::parse_us(delay.get_ref()))
    }

    /// Returns the histories whose labels `program` reads. `time` is the index of the event's timestamp.
    pub(super) fn labeled(
        &self,
        entities: &[EntityPath],
        program: &Program,
        time: usize,
    ) -> Vec<LabeledHistory> {
        let catalog = self.context.catalog;
        let pack = self.context.pack;

        // Any policy of any pack can declare the labels of a table.
        let events = LazyCell::new(|| {
            // The catalog may hold another version of the pack that is being compiled.
            let packs = catalog.packs.iter().filter(|other| other.name != pack.name).chain([pack]);
            packs.flat_map(definitions_of).filter_map(|(_, _, policy)| policy.event).collect::<Vec<_>>()
        });

        let sources = entities.iter().enumerate().flat_map(|(entity, path)| {
            path.histories.iter().enumerate().map(move |(history, path)| ((entity, history), *path))
        });
        let mut labeled = Vec::new();

        for (source, path) in sources.filter(|(source, _)| program.reads_history(source.0, source.1)) {
            let table = catalog.table(path.table);
            let writes = |event: &&EventDefinition| catalog.find(event.table.get_ref()) == Some(path.table);

            // If this policy declares the label itself, the other packs need not be parsed.
            let writers = match self.definition.event.as_ref().filter(writes) {
                Some(event) if event.label.is_some() => vec![event],
                _ => events.iter().filter(writes).collect(),
            };
            let labels = writers.iter().flat_map(|event| event.label.iter().chain(&event.later));
            let columns = labels.filter_map(|name| table.column(name.get_ref()));
            let columns =
                Vec::from_iter(columns.filter(|column| program.reads_column(source, table, *column)));

            if !columns.is_empty() {
                labeled.push(LabeledHistory {
                    source,
                    path,
                    id: writers.iter().find_map(|event| table.column(event.id.as_ref()?.get_ref())),
                    columns,
                    counters: Horizon::counter_names(&table.name),
                    reach_us: program.history_use(source).reach_us,
                    time,
                    delay_us: self.delay_us.unwrap_or(0),
                });
            }
        }

        labeled
    }
}
