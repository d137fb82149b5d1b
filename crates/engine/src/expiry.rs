//! Expiry of rows in `USING TTL` tables, old stream rows and old idempotency sessions.
//!
//! The leader advances each table's cutoff in an ordinary transaction. See [`Store::expire`].

#[cfg(test)]
mod decision_tests;

use crate::{idempotency, limits};
use tollgate_procedures::builtin::{self, exports};
use tollgate_rules::runtime::{cases, notifications, retention};
use tollgate_schema::{
    catalog::{Catalog, TableId, TableKind, Ttl},
    decision_tables::{self, DecisionTable},
    row::RowBuf,
};
use tollgate_storage::{Expired, Store, dynamic, tier::DiskError};

/// Retention limits for streams and idempotency sessions.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Retention {
    /// The number of rows to retain per stream and partition.
    pub stream_rows: u64,
    /// The lifetime of an idempotency session.
    pub sessions_us: i64,
    pub exports: Vec<ExportRetention>,
}

/// A bounded allowance for retaining unexported stream rows beyond [`Retention::stream_rows`].
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ExportRetention {
    pub export: String,
    /// The stream name, in uppercase.
    pub stream: String,
    /// The maximum backlog per partition.
    pub backlog_rows_max: u64,
}

impl Retention {
    /// Raises these limits to also retain everything that `other` retains.
    pub fn widen(&mut self, other: &Retention) {
        self.stream_rows = self.stream_rows.max(other.stream_rows);
        self.sessions_us = self.sessions_us.max(other.sessions_us);
        for export in &other.exports {
            if !self.exports.contains(export) {
                self.exports.push(export.clone());
            }
        }
    }

    /// Returns the offset of the first row that the stream's row limit retains.
    fn first_within_limit(&self, store: &Store, stream: TableId, next: u64) -> u64 {
        let def = store.catalog().table(stream);
        let first = next.saturating_sub(self.stream_rows);
        if def.is_notification_stream() {
            // Wait for the slowest webhook, but do not let a dead one grow the stream without bound.
            let undelivered = exports::slowest_webhook(store, &def.name).unwrap_or(next);
            first.min(undelivered).max(next.saturating_sub(notifications::ROWS_MAX))
        } else if def.name == builtin::audit::STREAM {
            first.min(next.saturating_sub(builtin::audit::ROWS_RETAINED_MIN))
        } else {
            first
        }
    }

    /// Removes the stream's rows before the offset `before`, except those that an export still needs.
    fn trim(&self, store: &mut Store, stream: TableId, before: u64) {
        let name = &store.catalog().table(stream).name;
        let (first, next) = store.stream_bounds(stream);
        let unexported = self.exports.iter().filter(|export| export.stream == *name).map(|export| {
            let position = exports::position(store, &export.export, name).unwrap_or(0);
            position.max(next.saturating_sub(export.backlog_rows_max))
        });

        let before = unexported.fold(before, u64::min);
        if before > first {
            store.trim_stream(stream, before);
        }
    }
}

/// The expiry state of one partition.
#[derive(Debug)]
pub(crate) struct Expiry {
    tables: Vec<TtlTable>,
    streams: Vec<TableId>,
}

/// The number of rows expired from one table of one partition, since startup and in the last run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpiryCounts {
    pub table: TableId,
    pub rows: u64,
    pub last_rows: u64,
    /// The partition time of the last run, in microseconds since the Unix epoch, or 0 if there was none.
    pub last_us: i64,
}

/// The expiry state of a table with a TTL.
#[derive(Debug)]
struct TtlTable {
    table: TableId,
    ttl: Ttl,
    /// For a decision table, the position of its event table among the tables with a TTL.
    events: Option<usize>,
    /// The time before which the last run left no rows.
    reached_us: i64,
    /// The earliest start time of the next run.
    due_us: i64,
    /// Whether the last run failed to read the disk.
    is_failing: bool,
    expired: ExpiryCounts,
}

/// Maximum number of overdue runs performed in one tick.
const RUNS_PER_TICK_MAX: u32 = 8;

impl Expiry {
    pub(crate) fn new(catalog: &Catalog) -> Expiry {
        let all = || catalog.tables.iter().zip(0..);
        let tables = all().filter_map(|(def, table)| {
            let ttl = def.ttl.clone().filter(|_| matches!(def.kind, TableKind::Table(_)))?;
            let expired = ExpiryCounts { table, ..ExpiryCounts::default() };

            Some(TtlTable {
                table,
                ttl,
                events: None,
                reached_us: i64::MIN,
                is_failing: false,
                due_us: i64::MIN,
                expired,
            })
        });

        let mut tables = Vec::from_iter(tables);
        for position in 0..tables.len() {
            let name = &catalog.table(tables[position].table).name;
            let records = DecisionTable::ALL.map(|kind| catalog.decision_table_of(kind, name));
            for expiring in tables.iter_mut().filter(|expiring| records.contains(&Some(expiring.table))) {
                expiring.events = Some(position);
            }
        }

        let streams = all().filter(|(def, _)| def.is_stream()).map(|(_, id)| id);
        Expiry { tables, streams: streams.collect() }
    }

    /// Rebuilds the state for a new catalog, preserving the counts of existing tables.
    pub(crate) fn sync_catalog(&mut self, catalog: &Catalog) {
        let before = std::mem::replace(self, Expiry::new(catalog));
        for expiring in &mut self.tables {
            if let Some(previous) = before.tables.iter().find(|previous| previous.table == expiring.table) {
                expiring.expired = previous.expired;
            }
        }
    }

    /// Returns the expiry counts of each table with a TTL.
    pub(crate) fn expired(&self) -> impl Iterator<Item = ExpiryCounts> {
        self.tables.iter().map(|expiring| expiring.expired)
    }

    /// Returns whether any table needs more than one run per second.
    pub(crate) fn needs_ticks(&self) -> bool {
        let is_behind = |expiring: &TtlTable| expiring.due_us == expiring.expired.last_us + 1;
        self.tables.iter().any(|expiring| expiring.ttl.max_frequency > 1 || is_behind(expiring))
    }

    /// Deletes the rows that have expired at `now_us`, within the limits of each table's pace.
    pub(crate) fn run(&mut self, store: &mut Store, now_us: i64, retention: &Retention) {
        for position in 0..self.tables.len() {
            let events = self.tables[position]
                .events
                .map(|events| (self.tables[events].table, self.tables[events].reached_us));
            let expiring = &mut self.tables[position];
            let start = store.mark();
            if let Err(error) = DiskError::catch(|| expiring.run(store, now_us, events)) {
                store.rollback_to(start);
                if !expiring.is_failing {
                    expiring.is_failing = true;
                    let table = &store.catalog().table(expiring.table).name;
                    tracing::error!(%table, %error, "cannot expire rows; retrying");
                }
            }
        }

        store.release_pins();
        store.release_stale_shared();
        self.trim_streams(store, retention);
        self.expire_notifications(store, now_us, retention);

        if !builtin::has_tables(store) {
            return;
        }

        idempotency::expire(
            store,
            now_us.saturating_sub(retention.sessions_us),
            limits::SESSIONS_EXPIRED_PER_TICK_MAX,
        );
    }

    /// Enforces the row limit of streams, which does not depend on time.
    pub(crate) fn trim_streams(&self, store: &mut Store, retention: &Retention) {
        for &stream in &self.streams {
            let (first, next) = store.stream_bounds(stream);
            if next - first > retention.stream_rows.min(notifications::ROWS_MAX) {
                let before = retention.first_within_limit(store, stream, next);
                retention.trim(store, stream, before);
            }
        }
    }

    /// Enforces the age limit of the built-in streams.
    fn expire_notifications(&self, store: &mut Store, now_us: i64, retention: &Retention) {
        const ROWS_PER_TICK_MAX: usize = 1_000;

        let cutoff_us = now_us.saturating_sub(notifications::RETENTION_US);
        for &stream in &self.streams {
            if store.catalog().table(stream).is_notification_stream() {
                let oldest = store.stream_read(stream, 0, ROWS_PER_TICK_MAX);
                let last = oldest.take_while(|(_, at_us, _)| *at_us < cutoff_us).last().map(|row| row.0);
                if let Some(last) = last {
                    retention.trim(store, stream, last + 1);
                }
            }
        }
    }
}

impl TtlTable {
    /// Performs the runs that are due. For a decision table, `events` is its event table and how far that is.
    fn run(&mut self, store: &mut Store, now_us: i64, events: Option<(TableId, i64)>) {
        let interval_us = 1_000_000 / i64::from(self.ttl.max_frequency.max(1));
        // The clock may have been set back.
        self.due_us = self.due_us.min(now_us.saturating_add(interval_us));

        for _ in 0..RUNS_PER_TICK_MAX {
            if now_us < self.due_us {
                return;
            }

            // Do not catch up on runs that are more than a second overdue.
            let late_us = now_us.saturating_sub(self.due_us);
            let start_us = if late_us > 1_000_000 { now_us } else { self.due_us };
            self.due_us = start_us + interval_us;
            self.expire_batch(store, now_us, events);
        }
    }

    fn expire_batch(&mut self, store: &mut Store, now_us: i64, events: Option<(TableId, i64)>) {
        if retention::is_rebasing(store, self.table) {
            return;
        }

        let mut cutoff = self.ttl.cutoff(now_us);
        let mut owed = store.owed_cutoff(self.table);
        if let Some((events, reached_us)) = events {
            // While an event's row exists, its decision must detect retries.
            cutoff = cutoff.min(reached_us);
            owed = owed.filter(|_| store.owed_cutoff(events).is_none());
        }

        let uncounted = retention::uncounted_cutoff(store, self.table).unwrap_or(i64::MAX);
        let cutoff = cutoff.max(owed.unwrap_or(i64::MIN)).min(uncounted);
        let rows_max = self.ttl.batch_size as usize;
        let Expired { rows, is_complete, reached } =
            if cases::tracks_reviews(store.catalog().table(self.table)) {
                expire_reviews(store, self.table, cutoff, now_us)
            } else {
                store.expire(self.table, cutoff, rows_max)
            };

        if is_complete && owed.is_some_and(|owed| owed <= cutoff) {
            store.settle_cutoff(self.table);
        }

        self.reached_us = reached.saturating_mul(self.ttl.unit_us);
        self.is_failing = false;
        self.expired.rows += rows;
        self.expired.last_rows = rows;
        self.expired.last_us = now_us;

        // With the default settings, a table that receives more than 1,000 rows per second would grow
        // forever. Run again at the next tick if the batch was full.
        if !is_complete && (self.ttl.batch_size, self.ttl.max_frequency) == Ttl::DEFAULT_PACE {
            self.due_us = now_us + 1;
        }
    }
}

/// Expires reviews one by one, because each must also leave its case.
fn expire_reviews(store: &mut Store, table: TableId, cutoff: i64, now_us: i64) -> Expired {
    /// A review can take several disk reads, during which the partition decides nothing.
    const REVIEWS_MAX: usize = 100;

    let reviews = store.expired_rows(table, cutoff, REVIEWS_MAX);
    if let Err(error) = cases::before_delete(store, table, reviews.iter().map(RowBuf::as_ref), now_us) {
        tracing::error!(%error, "cannot remove expired reviews from their cases");
    }

    for review in &reviews {
        dynamic::delete_row(store, table, review.as_ref()).expect("no view depends on reviews");
    }

    // The cutoff lets later runs skip the tombstones.
    let last = reviews.get(REVIEWS_MAX - 1).map(|row| decision_tables::ttl_base(row.as_ref()));
    store.expire(table, last.unwrap_or(cutoff), REVIEWS_MAX);
    Expired { rows: reviews.len() as u64, is_complete: last.is_none(), reached: last.unwrap_or(cutoff) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng, SeedableRng, rngs::SmallRng};
    use tollgate_procedures::Tx;
    use tollgate_registry::Registry;
    use tollgate_schema::{record::column_value, value::Value};

    const SECOND_US: i64 = 1_000_000;
    const RETENTION: Retention = Retention { stream_rows: 50, sessions_us: SECOND_US, exports: Vec::new() };

    /// Tables that cover every expiry path: indexed and unindexed keyed, history and heap tables, and both
    /// timestamp and integer TTL columns.
    const DDL: &str = "
        CREATE TABLE indexed (id INTEGER NOT NULL, at TIMESTAMP, PRIMARY KEY (id))
            USING TTL 10 SECONDS ON COLUMN at BATCH_SIZE 40 MAX_FREQUENCY 2;
        PARTITION TABLE indexed ON COLUMN id;
        CREATE INDEX indexed_at ON indexed (at);
        CREATE TABLE walked (id INTEGER NOT NULL, at TIMESTAMP, PRIMARY KEY (id))
            USING TTL 10 SECONDS ON COLUMN at BATCH_SIZE 40 MAX_FREQUENCY 2;
        PARTITION TABLE walked ON COLUMN id;
        CREATE TABLE history (id INTEGER NOT NULL, at TIMESTAMP)
            USING TTL 10 SECONDS ON COLUMN at BATCH_SIZE 40 MAX_FREQUENCY 2;
        PARTITION TABLE history ON COLUMN id;
        CREATE INDEX by_id ON history (id, at);
        CREATE TABLE heap (id INTEGER NOT NULL, at INTEGER)
            USING TTL 10 SECONDS ON COLUMN at BATCH_SIZE 40 MAX_FREQUENCY 2;
        CREATE TABLE seconds (id INTEGER NOT NULL, at INTEGER, PRIMARY KEY (id))
            USING TTL 10 SECONDS ON COLUMN at BATCH_SIZE 40 MAX_FREQUENCY 2;
        CREATE INDEX seconds_at ON seconds (at);
        CREATE TABLE unpaced (id INTEGER NOT NULL, at TIMESTAMP) USING TTL 10 SECONDS ON COLUMN at;
        CREATE STREAM notices (id INTEGER NOT NULL);
        CREATE VIEW counted (id, rows) AS SELECT id, COUNT(*) FROM history GROUP BY id;
    ";
    const TABLES: [&str; 5] = ["INDEXED", "WALKED", "HISTORY", "HEAP", "SECONDS"];

    struct World {
        store: Store,
        expiry: Expiry,
        now_us: i64,
    }

    impl World {
        fn new() -> World {
            let registry = Registry::new().schema("test", DDL, []).unwrap();
            let store = Store::new(registry.catalog().clone());
            let expiry = Expiry::new(store.catalog());
            World { store, expiry, now_us: 1_000_000 * SECOND_US }
        }

        fn id(&self, table: &str) -> TableId {
            self.store.catalog().find(table).unwrap()
        }

        /// Inserts a row of the given age, or with a NULL timestamp for `None`.
        fn add(&mut self, table: &str, id: i32, age_us: Option<i64>) {
            let at = match age_us.map(|age_us| self.now_us - age_us) {
                None => Value::Null,
                Some(at_us) if ["HEAP", "SECONDS"].contains(&table) => {
                    Value::Integer(at_us.div_euclid(SECOND_US) as i32)
                }
                Some(at_us) => Value::Timestamp(at_us),
            };

            let table = self.id(table);
            dynamic::insert(&mut self.store, table, &[Value::Integer(id), at], self.now_us).unwrap();
        }

        /// Returns the numbers of expired and unexpired rows.
        fn expired(&self, table: &str) -> (usize, usize) {
            let table = self.id(table);
            let def = self.store.catalog().table(table);
            let ttl = def.ttl.as_ref().unwrap();
            let expired = |value: i64| value * ttl.unit_us < self.now_us - ttl.period_us;
            let values = self.store.scan(table).map(|row| match column_value(def, row.row(), ttl.column) {
                Value::Timestamp(time_us) => Some(time_us),
                value => value.as_integer(),
            });
            let (expired, live): (Vec<_>, Vec<_>) = values.partition(|value| value.is_some_and(expired));

            (expired.len(), live.len())
        }

        fn run(&mut self) {
            self.expiry.run(&mut self.store, self.now_us, &RETENTION);
        }
    }

    #[test]
    fn built_in_streams_wait_for_webhooks_up_to_their_row_and_age_limits() {
        let World { mut store, mut expiry, now_us } = World::new();
        let name = "TOLLGATE_FINDINGS";
        let rows = notifications::ROWS_MAX;
        let stream = store.catalog().find(name).unwrap();
        let row = vec![Value::from(""); 12];

        for offset_us in 0..rows as i64 + 5 {
            dynamic::insert(&mut store, stream, &row, now_us + offset_us).unwrap();
        }

        let later_us = now_us + notifications::RETENTION_US + 30;
        for (position, at_us, first) in
            [(0, now_us, 5), (9, now_us, 9), (9, later_us, 30), (rows, later_us, rows - 45)]
        {
            let mut tx = Tx::new(&mut store, &builtin::FIRST_TABLES, at_us, 0);
            exports::commit_position(&mut tx, "webhook:app", name, position as i64).unwrap();
            expiry.run(&mut store, at_us, &RETENTION);
            assert_eq!(store.stream_bounds(stream).0, first);
        }
    }

    #[test]
    fn only_expired_rows_are_deleted_in_batches() {
        let mut rng = SmallRng::seed_from_u64(7);
        let mut world = World::new();
        for id in 0..2000 {
            for table in TABLES {
                let age_us = rng.random_ratio(9, 10).then(|| rng.random_range(0..20 * SECOND_US));
                world.add(table, id, age_us);
            }
        }

        let before = TABLES.map(|table| world.expired(table));
        for (table, (expired, _)) in TABLES.iter().zip(before) {
            assert!(expired > 500, "{table} has {expired} expired rows");
        }

        world.run();
        for (table, (expired, live)) in TABLES.iter().zip(before) {
            assert_eq!(world.expired(table), (expired - 40, live), "{table}: one batch");
        }

        world.run();
        for (table, (expired, live)) in TABLES.iter().zip(before) {
            assert_eq!(world.expired(table), (expired - 40, live), "{table}: twice a second at most");
        }

        // Advance the clock by one run interval at a time.
        let mut runs = 0;
        while TABLES.iter().any(|table| world.expired(table).0 > 0) {
            world.now_us += SECOND_US / 2;
            world.run();
            runs += 1;
            assert!(runs < 300, "expiry does not finish");
        }

        let live = TABLES.map(|table| world.expired(table).1);
        assert!(live.iter().all(|live| *live > 150), "NULL never expires: {live:?}");
    }

    #[test]
    fn default_ttl_runs_every_tick_while_behind() {
        let mut world = World::new();
        for id in 0..2500 {
            world.add("UNPACED", id, Some(20 * SECOND_US));
        }

        let left = [(); 4].map(|()| {
            world.add("UNPACED", -1, Some(20 * SECOND_US));
            world.now_us += SECOND_US / 20;
            world.run();
            world.expired("UNPACED").0
        });
        assert_eq!(left, [1501, 502, 0, 1], "once it has caught up, it waits for a second");
    }

    #[test]
    fn row_expires_only_after_ttl_boundary() {
        let mut world = World::new();
        for (id, table) in TABLES.iter().enumerate() {
            world.add(table, id as i32, Some(10 * SECOND_US));
        }

        world.run();
        assert_eq!(TABLES.map(|table| world.expired(table)), [(0, 1); 5]);

        world.now_us += SECOND_US;
        world.run();
        assert_eq!(TABLES.map(|table| world.expired(table)), [(0, 0); 5]);
    }

    #[test]
    fn catch_up_after_late_ticks_is_bounded() {
        let mut world = World::new();
        for id in 0..1000 {
            world.add("INDEXED", id, Some(100 * SECOND_US));
        }

        world.run();
        assert_eq!(world.expired("INDEXED").0, 960);

        world.now_us += SECOND_US;
        world.run();
        assert_eq!(world.expired("INDEXED").0, 880, "two runs per second");

        world.now_us += 3600 * SECOND_US;
        world.run();
        let indexed = world.id("INDEXED");
        let counts = world.expiry.expired().find(|counts| counts.table == indexed).unwrap();
        let last_us = world.now_us;
        assert_eq!(counts, ExpiryCounts { table: indexed, rows: 160, last_rows: 40, last_us });
        assert_eq!(world.expired("INDEXED").0, 840, "only one run after an hour without ticks");
    }

    #[test]
    fn streams_keep_their_newest_rows() {
        let mut world = World::new();
        let stream = world.id("NOTICES");
        for id in 0..120 {
            dynamic::insert(&mut world.store, stream, &[Value::Integer(id)], world.now_us).unwrap();
            world.run();
            let (first, next) = world.store.stream_bounds(stream);
            assert_eq!((first, next), ((id as u64 + 1).saturating_sub(50), id as u64 + 1));
        }
    }

    #[test]
    fn unexported_rows_are_retained_up_to_backlog_limit() {
        let mut rng = SmallRng::seed_from_u64(3);
        let mut world = World::new();
        let stream = world.id("NOTICES");
        let export_retention = |export: &str, backlog_rows_max| ExportRetention {
            export: export.to_string(),
            stream: "NOTICES".to_string(),
            backlog_rows_max,
        };

        let other = ExportRetention { stream: "OTHER".to_string(), ..export_retention("far", u64::MAX) };
        let retention = Retention {
            exports: vec![export_retention("near", 80), export_retention("far", 200), other],
            ..RETENTION
        };
        let mut positions = [0, 0];

        for id in 0..1_000u64 {
            dynamic::insert(&mut world.store, stream, &[Value::Integer(id as i32)], world.now_us).unwrap();
            for (position, export) in positions.iter_mut().zip(["near", "far"]) {
                if rng.random_ratio(1, 40) {
                    *position = rng.random_range(*position..=id + 1);
                    let mut tx = Tx::new(&mut world.store, &builtin::FIRST_TABLES, world.now_us, 0);
                    exports::commit_position(&mut tx, export, "NOTICES", *position as i64).unwrap();
                }
            }

            world.expiry.run(&mut world.store, world.now_us, &retention);
            let (first, next) = world.store.stream_bounds(stream);
            assert_eq!(next, id + 1);
            assert!(first <= next.saturating_sub(50), "the base retention still applies");

            let unexported = [(positions[0], 80), (positions[1], 200)];
            for (position, limit) in unexported {
                assert!(first <= position.max(next.saturating_sub(limit)), "unexported rows are retained");
            }

            let least = unexported.map(|(position, limit)| position.max(next.saturating_sub(limit)));
            let bound = least[0].min(least[1]).min(next.saturating_sub(50));
            assert!(first == bound || next - first <= 200, "too many rows retained: {first} {bound}");
        }
    }

    /// Expiry deletes can be rolled back and replicated like any other write.
    #[test]
    fn expiry_is_an_ordinary_transaction() {
        let mut rng = SmallRng::seed_from_u64(9);
        let mut world = World::new();
        let mut replica = Store::new(world.store.catalog().clone());
        for step in 0..200 {
            for table in TABLES {
                let age_us = rng.random_range(0..30 * SECOND_US);
                world.add(table, step, Some(age_us));
                world.add("HISTORY", rng.random_range(0..5), Some(age_us));
            }

            let mark = world.store.mark();
            let digest = world.store.state_digest();
            world.now_us += rng.random_range(0..SECOND_US);
            world.run();
            if rng.random_ratio(1, 5) {
                world.store.rollback_to(mark);
                assert_eq!(world.store.state_digest(), digest);
            }

            let effects = world.store.take_effects();
            world.store.release_to(world.store.mark());
            replica.apply(&effects).unwrap();
            assert_eq!(replica.state_digest(), world.store.state_digest(), "step {step}");
        }

        assert!(world.store.count(world.id("HISTORY")) < 400, "some rows expired");
    }
}
