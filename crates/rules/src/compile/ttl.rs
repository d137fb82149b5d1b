//! Checks that a policy's tables retain their rows for as long as its rules need them.

use super::{PolicyCompiler, diagnostic::TtlCut};
use crate::model::{Policy, TimeMode};
use tollgate_cel::format_duration;
use tollgate_schema::catalog::TableId;

impl PolicyCompiler<'_> {
    pub(super) fn check_ttls(&mut self, policy: &Policy) {
        let policy_offset = self.definition.policy.span().start;
        let mut has_own_window = false;

        for window in policy.logic.program.windows() {
            let history = policy.sources.entities[window.entity].histories[window.history];
            has_own_window |= history.table == policy.event.table;

            let ttl_us = policy.retention_us(self.context.catalog, &history);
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
