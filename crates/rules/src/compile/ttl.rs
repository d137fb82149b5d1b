//! Checks that a policy's tables retain their rows for as long as its rules need them.

use super::{PolicyCompiler, diagnostic::TtlCut};
use crate::model::{Policy, TimeMode};
use tollgate_cel::format_duration;
use tollgate_schema::{catalog::TableId, timestamp::MICROS_PER_SECOND};

/// A late event may miss one part in this many of a window, which is a day of a 30-day window.
const TOLERANCE_DIVISOR: i64 = 30;

/// The lateness that every window tolerates, so that ordinary latency does not get events rejected.
const TOLERANCE_MIN_US: i64 = 60 * MICROS_PER_SECOND;

impl PolicyCompiler<'_> {
    pub(super) fn check_ttls(&mut self, policy: &Policy) {
        let policy_offset = self.definition.policy.span().start;

        for window in policy.logic.program.windows() {
            let history = policy.sources.entities[window.entity].histories[window.history];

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
    }

    pub(super) fn report_cut(&mut self, offset: usize, table: TableId, message: String) {
        let cut = TtlCut { table, policy: self.full_name() };
        self.diagnostics.cut(offset, cut, message);
    }

    /// Keeps events from being so late that their windows reach expired rows, or that their own rows expire
    /// before other events count them. Lowers the default `max_age`, and reports an explicit one.
    pub(super) fn limit_max_age(&mut self, policy: &mut Policy) {
        let event = &policy.event;
        if !self.is_synchronous() || !event.is_time_given || event.time_bounds.mode != TimeMode::Event {
            return;
        }

        let allowances = policy.logic.program.windows().filter_map(|window| {
            let history = policy.sources.entities[window.entity].histories[window.history];
            let ttl_us = policy.retention_us(self.context.catalog, &history)?;
            Some((allowed_age_us(ttl_us, window.reach_us), history.table))
        });
        let Some((allowed_us, table)) = allowances.min().filter(|(us, _)| *us < event.time_bounds.max_age_us)
        else {
            return;
        };

        let Some(max_age) = self.definition.event.as_ref().and_then(|event| event.max_age.as_ref()) else {
            policy.event.time_bounds.max_age_us = allowed_us;
            return;
        };
        let message = format!(
            "max_age admits events whose windows reach rows that have expired from {}; lower it to {}, or \
             lengthen the TTL so that it covers the longest window plus max_age",
            self.context.catalog.table(table).name,
            format_duration(allowed_us)
        );
        self.report_cut(max_age.span().start, table, message);
    }
}

/// Returns how late an event can be for a window of `reach_us`. Every event is somewhat late, so a window as
/// long as the TTL may lose a small part of its oldest rows.
fn allowed_age_us(ttl_us: i64, reach_us: i64) -> i64 {
    (ttl_us - reach_us).max(reach_us / TOLERANCE_DIVISOR).max(TOLERANCE_MIN_US).min(ttl_us)
}
