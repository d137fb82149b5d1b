//! Checks that a policy's tables retain their rows for as long as its rules need them.

use super::{PolicyCompiler, diagnostic::TtlCut};
use crate::model::{Policy, TimeMode};
use tollgate_cel::format_duration;
use tollgate_schema::{catalog::TableId, timestamp::MICROS_PER_SECOND};

/// An event may always be late by one part in this many of a window, which is a day of a 30-day window.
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
    /// before other events count them. Lowers the default `max_age`, and reports an explicit one. Every event
    /// is somewhat late, so rows outlive a TTL that leaves no room for that.
    pub(super) fn retain_for_late_events(&mut self, policy: &mut Policy) {
        let event = &policy.event;
        if !self.is_synchronous() || !event.is_time_given || event.time_bounds.mode != TimeMode::Event {
            return;
        }

        let windows = Vec::from_iter(policy.logic.program.windows().filter_map(|window| {
            let history = policy.sources.entities[window.entity].histories[window.history];
            let ttl_us = policy.retention_us(self.context.catalog, &history)?;
            Some(ExpiringWindow { table: history.table, ttl_us, reach_us: window.reach_us })
        }));
        let Some(tightest) = windows.iter().min_by_key(|window| window.allowed_age_us()) else { return };

        let allowed_us = tightest.allowed_age_us();
        let bounds = &mut policy.event.time_bounds;
        let age_us = bounds.max_age_us.min(allowed_us);
        let room_us = windows.iter().map(ExpiringWindow::room_us).fold(i64::MAX, i64::min);
        bounds.retained_age_us = age_us.max(room_us);

        // An operator who has cut a window may need the disk space.
        let is_cut = |table| windows.iter().any(|window| window.table == table && window.room_us() < 0);
        let short = windows.iter().filter(|window| window.room_us() < age_us && !is_cut(window.table));
        policy.expiry_delays = short.map(|window| (window.table, age_us - window.room_us())).collect();

        match self.definition.event.as_ref().and_then(|event| event.max_age.as_ref()) {
            None => bounds.max_age_us = age_us,
            Some(max_age) if bounds.max_age_us > allowed_us => {
                let message = format!(
                    "max_age admits events whose windows reach rows that have expired from {}; lower it to \
                     {}, or lengthen the TTL so that it covers the longest window plus max_age",
                    self.context.catalog.table(tightest.table).name,
                    format_duration(allowed_us)
                );
                self.report_cut(max_age.span().start, tightest.table, message);
            }
            Some(_) => {}
        }
    }
}

/// A window on a table whose rows expire by age.
struct ExpiringWindow {
    table: TableId,
    ttl_us: i64,
    reach_us: i64,
}

impl ExpiringWindow {
    fn room_us(&self) -> i64 {
        self.ttl_us - self.reach_us
    }

    /// Returns how late an event can be.
    fn allowed_age_us(&self) -> i64 {
        let tolerance_us = (self.reach_us / TOLERANCE_DIVISOR).max(TOLERANCE_MIN_US);
        self.room_us().max(tolerance_us).min(self.ttl_us)
    }
}
