//! Checks that a policy's tables retain their rows for as long as its rules need them.

use super::{PolicyCompiler, diagnostic::TtlCut};
use crate::model::{ColumnSource, OutputField, Policy, TimeMode};
use tollgate_cel::format_duration;
use tollgate_schema::{catalog::TableId, row::Slot};

impl PolicyCompiler<'_> {
    pub(super) fn check_ttls(&mut self, policy: &Policy) {
        let policy_offset = self.definition.policy.span().start;
        let mut has_own_window = false;

        for window in policy.logic.program.windows() {
            let history = policy.sources.entities[window.entity].histories[window.history];
            has_own_window |= history.table == policy.event.table;

            let ttl_us = self.retention_us(policy, history.table, history.time_offset);
            let Some(ttl_us) = ttl_us.filter(|ttl_us| *ttl_us < window.reach_us) else { continue };
            let message = format!(
                "`{}` looks back further than the {} TTL of {}, so it misses events; shorten the window or \
                 lengthen the TTL",
                window.text,
                format_duration(ttl_us),
                self.context.catalog.table(history.table).name
            );
            let offset = self.diagnostics.offset_of(&window.text).unwrap_or(policy_offset);
            self.report_cut(offset, history.table, message);
        }

        if has_own_window {
            self.check_max_age(policy);
        }
    }

    pub(super) fn report_cut(&mut self, offset: usize, table: TableId, message: String) {
        let cut = TtlCut { table, policy: self.full_name() };
        self.diagnostics.cut(offset, cut, message);
    }

    /// Returns a table's TTL, if it counts from the time of the history or from the arrival of a row. Another
    /// column, such as an expiry date, says nothing about the age of the rows.
    fn retention_us(&self, policy: &Policy, id: TableId, time_offset: usize) -> Option<i64> {
        let table = self.context.catalog.table(id);
        let ttl = table.ttl.as_ref()?;
        let source = policy.event.column_sources.get(ttl.column).filter(|_| id == policy.event.table);

        let follows_events = table.layout.slots[ttl.column] == Slot::Fixed { offset: time_offset as u32 }
            || table.columns[ttl.column].default_now
            || source == Some(&ColumnSource::Output(OutputField::At));
        follows_events.then_some(ttl.period_us)
    }

    /// Reports a `max_age` that admits events whose rows expire on arrival, and so escape every limit.
    fn check_max_age(&mut self, policy: &Policy) {
        let event = &policy.event;
        let Some(max_age) = self.definition.event.as_ref().and_then(|event| event.max_age.as_ref()) else {
            return;
        };

        if let Some(ttl_us) = event.ttl_from_event_us()
            && event.is_time_given
            && event.time_bounds.mode == TimeMode::Event
            && ttl_us < event.time_bounds.max_age_us
        {
            let message = format!(
                "max_age admits events that are older than the {} TTL of {}, which no window would count; \
                 lower max_age or lengthen the TTL",
                format_duration(ttl_us),
                event.table_name
            );
            self.report_cut(max_age.span().start, event.table, message);
        }
    }
}
