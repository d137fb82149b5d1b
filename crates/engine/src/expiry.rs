//! Expiry of rows in `USING TTL` tables, old stream rows and the replies for idempotency keys.
//!
//! The leader advances each table's cutoff in an ordinary transaction. See [`expire`]. The tables are
//! consistent after every such transaction, so a TTL can change at any time:
//!
//! - A *global* table, which is replicated or has derived rows in other partitions, expires while all
//!   partitions are locked, together with its entity copies.
//! - Reviews, then decisions with their labels, and then decision IDs follow the events. None of them
//!   passes the time that its predecessor has reached.
//! - Events expire by the clock of the slowest import from Kafka, if that is behind.
//! - Rows outlive their TTL if the windows of late events can reach them.

#[cfg(test)]
mod decision_tests;

use crate::idempotency::sessions;
use tollgate_procedures::builtin::{self, exports, imports, lake, replies};
use tollgate_rules::{
    model::Policies,
    runtime::{cases, notifications, retention},
};
use tollgate_schema::{
    catalog::{Catalog, JOURNAL_STREAM, TableId, TableKind, Ttl},
    decision_tables::{self, DecisionTable},
    derived,
    row::RowBuf,
};
use tollgate_storage::{Expired, Store, dynamic, expire, replicated, tier::DiskError};

/// Retention limits for streams and idempotency keys.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Retention {
    /// The number of rows to retain per stream and partition.
    pub stream_rows: u64,
    /// The lifetime of the reply for an idempotency key.
    pub sessions_us: i64,
    pub exports: Vec<ExportRetention>,
    /// The maximum number of rows per stream and partition that are retained for a webhook.
    pub webhook_backlog_rows: u64,
}

/// An allowance for retaining unexported stream rows beyond [`Retention::stream_rows`].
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
        self.webhook_backlog_rows = self.webhook_backlog_rows.max(other.webhook_backlog_rows);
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
            first.max(next.saturating_sub(notifications::ROWS_MAX))
        } else if def.name == builtin::audit::STREAM {
            first.min(next.saturating_sub(builtin::audit::ROWS_RETAINED_MIN))
        } else {
            first
        }
    }

    /// Removes the stream's rows before the offset `before`, except those that still await delivery.
    fn trim(&self, store: &mut Store, stream: TableId, before: u64) {
        store.trim_stream(stream, before.min(self.backlog_start(store, stream)));
    }

    /// Returns the offset of the first row that must be retained until it is delivered.
    fn backlog_start(&self, store: &Store, stream: TableId) -> u64 {
        let def = store.catalog().table(stream);
        let name = &def.name;
        if def.export_target.is_some() && self.exports.iter().all(|export| export.stream != *name) {
            return 0;
        }

        let (_, next) = store.stream_bounds(stream);
        let unexported = self.exports.iter().filter(|export| export.stream == *name).map(|export| {
            // An export has a position in the journal as soon as it follows anything.
            let start = if name == JOURNAL_STREAM { next } else { 0 };
            let position = exports::position(store, &export.export, name).unwrap_or(start);
            position.max(next.saturating_sub(export.backlog_rows_max))
        });

        let webhook = if def.is_notification_stream() { exports::slowest_webhook(store, name) } else { None };
        let undelivered =
            webhook.map(|position| position.max(next.saturating_sub(self.webhook_backlog_rows)));

        unexported.chain(undelivered).fold(next, u64::min)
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
    is_global: bool,
    is_replicated: bool,
    /// Whether [`Retention::sessions_us`] determines the period.
    holds_replies: bool,
    /// Whether the table is replicated and had no expired rows at the last tick, so that locking all
    /// partitions would be pointless.
    is_idle: bool,
    /// Whether rules read the table as of an event's time, which trails the clock in an import's backlog.
    waits_for_imports: bool,
    /// The time by which expiry trails the slowest import, for the sake of late records.
    import_margin_us: i64,
    /// The time by which rows outlive the TTL, for the sake of late events.
    delay_us: i64,
    /// The event table, if this is one of its decision tables.
    events: Option<TableId>,
    /// The labels, if this table holds decisions.
    labels: Option<TableId>,
    predecessor: Option<Predecessor>,
    /// The time that the predecessor has reached.
    limit_us: i64,
    /// The time before which the last run left no rows.
    reached_us: i64,
    /// The earliest start time of the next run.
    due_us: i64,
    /// Whether the last run failed to read the disk.
    is_failing: bool,
    expired: ExpiryCounts,
}

/// The table whose rows must expire first.
#[derive(Clone, Copy, Debug)]
enum Predecessor {
    SamePartition(TableId),
    AllPartitions(TableId),
}

/// At the default pace, the number of batches that the partitions share in a run on a global table.
const GLOBAL_BATCHES_MAX: usize = 8;

/// The number of touched rows from which a global table expires at every tick, to keep each run short.
const BUSY_ROWS_MIN: usize = 100;

/// Maximum number of overdue runs performed in one tick.
const RUNS_PER_TICK_MAX: u32 = 8;

impl Expiry {
    pub(crate) fn new(catalog: &Catalog) -> Expiry {
        let all = || catalog.tables.iter().zip(0..);
        let remote_sources = derived::remote_sources(catalog, derived::Wanted::new());
        let mut tables = Vec::from_iter(all().filter_map(|(_, table)| {
            TtlTable::new(catalog, table, catalog.is_replicated(table) || remote_sources.contains(&table))
        }));

        // Predecessors run first.
        tables.sort_by_key(|expiring| (expiring.labels.is_some(), expiring.predecessor.is_some()));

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

    /// Retains the rows that the late events of `policies` need.
    pub(crate) fn sync_policies(&mut self, policies: &Policies) {
        for expiring in &mut self.tables {
            let delays_us = policies.iter().map(|policy| policy.expiry_delay_us(expiring.table));
            expiring.delay_us = delays_us.max().unwrap_or(0);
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

    /// Returns the time at which [`Expiry::run_global`] is due.
    pub(crate) fn global_due_us(&self) -> i64 {
        let global = self.tables.iter().filter(|expiring| expiring.is_global && !expiring.is_idle);
        global.map(|expiring| expiring.due_us).min().unwrap_or(i64::MAX)
    }

    fn reached_us(&self, table: TableId) -> i64 {
        let found = self.tables.iter().find(|expiring| expiring.table == table);
        found.map_or(i64::MIN, |expiring| expiring.reached_us)
    }

    /// Deletes the expired rows of global tables, given the state and the store of every partition.
    pub(crate) fn run_global(states: &mut [&mut Expiry], stores: &mut [&mut Store], now_us: i64) {
        for position in 0..states[0].tables.len() {
            // During a rebase, a decision can have a later base time than its ID.
            if let Some(Predecessor::AllPartitions(table)) = states[0].tables[position].predecessor
                && !stores.iter().any(|store| retention::is_rebasing(store, table))
            {
                let slowest_us = states.iter().map(|state| state.reached_us(table)).fold(i64::MAX, i64::min);
                for state in states.iter_mut() {
                    state.tables[position].set_limit(slowest_us);
                }
            }

            if states[0].tables[position].is_global {
                let mut parts = Vec::from_iter(states.iter_mut().map(|state| &mut state.tables[position]));
                if parts[0].is_replicated {
                    replicated::reclaim(stores, |stores| {
                        TtlTable::run(&mut parts[..1], &mut stores[..1], now_us)
                    });
                } else {
                    TtlTable::run(&mut parts, stores, now_us);
                }
            }
        }
    }

    /// Deletes the other rows that have expired at `now_us`, within the limits of each table's pace.
    pub(crate) fn run(&mut self, store: &mut Store, now_us: i64, retention: &Retention) {
        for position in 0..self.tables.len() {
            if let Some(Predecessor::SamePartition(table)) = self.tables[position].predecessor {
                let reached_us = self.reached_us(table);
                self.tables[position].set_limit(reached_us);
            }

            let expiring = &mut self.tables[position];
            if expiring.holds_replies {
                expiring.ttl.period_us = retention.sessions_us;
            }

            // The clock may have been set back.
            expiring.due_us = expiring.due_us.min(now_us.saturating_add(expiring.interval_us()));
            if !expiring.is_global {
                TtlTable::run(&mut [expiring], &mut [&mut *store], now_us);
            } else if expiring.is_replicated && store.owns_replicated() {
                expiring.is_idle =
                    store.expired_rows(expiring.table, expiring.ttl.cutoff(now_us), 1).is_empty();
            }
        }

        store.release_pins();
        self.trim_streams(store, retention);
        self.expire_notifications(store, now_us, retention);

        if !builtin::has_tables(store) {
            return;
        }

        sessions::expire(store, now_us.saturating_sub(retention.sessions_us));
    }

    /// Enforces the row limit of streams, which does not depend on time.
    pub(crate) fn trim_streams(&self, store: &mut Store, retention: &Retention) {
        for &stream in &self.streams {
            let (first, next) = store.stream_bounds(stream);
            if first < next && store.catalog().table(stream).name == JOURNAL_STREAM {
                retention.trim(store, stream, next);
            } else if next - first > retention.stream_rows.min(notifications::ROWS_MAX) {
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
            if !store.catalog().table(stream).is_notification_stream() || store.count(stream) == 0 {
                continue;
            }

            // The backlog may be on disk, and cannot expire.
            let delivered =
                retention.backlog_start(store, stream).saturating_sub(store.stream_bounds(stream).0);
            let oldest = store.stream_read(stream, 0, ROWS_PER_TICK_MAX.min(delivered as usize));
            let expired = oldest.take_while(|(_, at_us, _)| *at_us < cutoff_us).map(|row| row.0);

            // The disk reports an unreadable row, which remains until the row limit trims it.
            if let Ok(Some(last)) = DiskError::catch(|| expired.last()) {
                store.trim_stream(stream, last + 1);
            }
        }
    }
}

impl TtlTable {
    /// Returns `None` if the table has no TTL, or expires together with another table.
    fn new(catalog: &Catalog, table: TableId, is_global: bool) -> Option<TtlTable> {
        let def = catalog.table(table);
        let ttl = def.ttl.clone()?;
        if !matches!(def.kind, TableKind::Table(_)) || def.copy_source().is_some() {
            return None;
        }

        let kind = def.decision_table();
        let table_of = |kind, events: TableId| catalog.decision_table_of(kind, &catalog.table(events).name);
        let events = kind.and_then(|kind| {
            let mut expiring =
                (0..catalog.tables.len() as TableId).filter(|id| catalog.table(*id).ttl.is_some());
            expiring.find(|id| !catalog.table(*id).is_internal() && table_of(kind, *id) == Some(table))
        });

        let predecessor = match kind {
            Some(DecisionTable::ReviewTimes) => events.map(Predecessor::SamePartition),
            Some(DecisionTable::Decisions) => {
                Some(Predecessor::SamePartition(table + DecisionTable::ReviewTimes as TableId))
            }
            Some(DecisionTable::Labels) => return None,
            None => def
                .decision_ids_source()
                .and_then(|source| table_of(DecisionTable::Decisions, source))
                .map(Predecessor::AllPartitions),
        };

        let is_lists = def.name == "TOLLGATE_LISTS";
        Some(TtlTable {
            table,
            ttl,
            is_global,
            is_replicated: catalog.is_replicated(table),
            holds_replies: replies::is_table(def),
            is_idle: false,
            waits_for_imports: table_of(DecisionTable::Decisions, table).is_some() || is_lists,
            import_margin_us: if is_lists { imports::LATENESS_US_MAX } else { 0 },
            delay_us: 0,
            events,
            labels: (kind == Some(DecisionTable::Decisions))
                .then(|| table + DecisionTable::Labels as TableId),
            predecessor,
            limit_us: if predecessor.is_some() { i64::MIN } else { i64::MAX },
            reached_us: i64::MIN,
            due_us: i64::MIN,
            is_failing: false,
            expired: ExpiryCounts { table, ..ExpiryCounts::default() },
        })
    }

    fn interval_us(&self) -> i64 {
        1_000_000 / i64::from(self.ttl.max_frequency.max(1))
    }

    fn has_default_pace(&self) -> bool {
        (self.ttl.batch_size, self.ttl.max_frequency) == Ttl::DEFAULT_PACE
    }

    /// Records the time that the predecessor has reached, and follows it without delay.
    fn set_limit(&mut self, limit_us: i64) {
        if limit_us > self.limit_us {
            self.due_us = i64::MIN;
        }
        self.limit_us = limit_us;
    }

    /// Performs the runs that are due. `parts` has the table's state for each store. The first sets the pace.
    fn run(parts: &mut [&mut TtlTable], stores: &mut [&mut Store], now_us: i64) {
        for _ in 0..RUNS_PER_TICK_MAX {
            let first = &mut *parts[0];
            if now_us < first.due_us {
                return;
            }

            // Do not catch up on runs that are more than a second overdue.
            let late_us = now_us.saturating_sub(first.due_us);
            let start_us = if late_us > 1_000_000 { now_us } else { first.due_us };
            first.due_us = start_us + first.interval_us();
            let Some(results) = first.try_batch(stores, now_us) else { return };

            // With the default settings, a table that receives more than 1,000 rows per second would grow
            // forever. Run again at the next tick if the batch was full.
            let touched: usize = results.iter().map(|result| result.touched).sum();
            let is_busy = stores.len() > 1 && touched >= BUSY_ROWS_MIN;
            if first.has_default_pace() && (is_busy || !results[0].is_complete) {
                first.due_us = now_us + 1;
            }

            for (part, result) in parts.iter_mut().zip(results) {
                part.reached_us = result.reached.saturating_mul(part.ttl.unit_us);
                part.expired.rows += result.rows;
                part.expired.last_rows = result.rows;
                part.expired.last_us = now_us;
            }
        }
    }

    /// Expires one batch, or rolls it back in all stores if a disk read fails.
    fn try_batch(&mut self, stores: &mut [&mut Store], now_us: i64) -> Option<Vec<Expired>> {
        let savepoints = Vec::from_iter(stores.iter().map(|store| store.mark()));
        let outcome = DiskError::catch(|| self.expire_batch(stores, now_us));

        if let Err(error) = &outcome {
            for (store, savepoint) in stores.iter_mut().zip(savepoints) {
                store.rollback_to(savepoint);
            }

            if !self.is_failing {
                let table = &stores[0].catalog().table(self.table).name;
                tracing::error!(%table, %error, "cannot expire rows; retrying");
            }

            // Unreadable reviews must not retain all later decisions, which would fill the disk.
            if cases::tracks_reviews(stores[0].catalog().table(self.table)) && stores[0].has_corrupt_file() {
                self.reached_us = self.ttl.cutoff(now_us).min(self.limit_us);
            }
        }

        self.is_failing = outcome.is_err();
        outcome.ok().flatten()
    }

    /// Returns the result for each store, or `None` if expiry is suspended.
    fn expire_batch(&self, stores: &mut [&mut Store], now_us: i64) -> Option<Vec<Expired>> {
        // By an outdated base time, a decision could expire before its event.
        let store = &mut *stores[0];
        if retention::is_rebasing(store, self.table)
            && self.events.is_some_and(|events| !store.is_empty(events))
        {
            return None;
        }

        if self.waits_for_imports && lake::awaits_export(store, self.table) && !store.has_corrupt_file() {
            return None;
        }

        // A corrupt file can stop the indexer, and then leaves only if expiry does not wait for that.
        let uncounted =
            if store.has_corrupt_file() { None } else { retention::uncounted_cutoff(store, self.table) };
        let uncounted = uncounted.unwrap_or(i64::MAX);
        let import_us = if self.waits_for_imports { imports::slowest_clock_us(store) } else { None };
        let clock_us = import_us.map_or(now_us, |import_us| import_us.min(now_us) - self.import_margin_us);
        let cutoff = self.ttl.cutoff(clock_us - self.delay_us).min(self.limit_us).min(uncounted);
        if cases::tracks_reviews(store.catalog().table(self.table)) {
            return Some(vec![expire_reviews(store, self.table, cutoff, now_us)]);
        }

        // The stores are blocked for the sum of their batches.
        let mut rows_max = self.ttl.batch_size as usize;
        if self.has_default_pace() {
            let reads_disk = stores.iter().any(|store| store.expiry_reads_disk(self.table));
            let batches = if reads_disk { 1 } else { GLOBAL_BATCHES_MAX };
            rows_max = rows_max.min((rows_max * batches).div_ceil(stores.len()));
        }

        Some(expire(stores, self.table, self.labels.as_slice(), cutoff, rows_max))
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
    Expired {
        rows: reviews.len() as u64,
        touched: reviews.len(),
        is_complete: last.is_none(),
        reached: last.unwrap_or(cutoff),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use tollgate_procedures::Tx;
    use tollgate_registry::Registry;
    use tollgate_schema::{record::column_value, value::Value};

    const SECOND_US: i64 = 1_000_000;
    const RETENTION: Retention = Retention {
        stream_rows: 50,
        sessions_us: SECOND_US,
        exports: Vec::new(),
        webhook_backlog_rows: u64::MAX,
    };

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
            Expiry::run_global(&mut [&mut self.expiry], &mut [&mut self.store], self.now_us);
            self.expiry.run(&mut self.store, self.now_us, &RETENTION);
        }
    }

    #[test]
    fn built_in_streams_wait_for_webhooks_unless_the_backlog_is_limited() {
        let World { mut store, mut expiry, now_us } = World::new();
        let name = "TOLLGATE_FINDINGS";
        let rows = notifications::ROWS_MAX;
        let stream = store.catalog().find(name).unwrap();
        let row = vec![Value::from(""); 12];

        for offset_us in 0..rows as i64 + 5 {
            dynamic::insert(&mut store, stream, &row, now_us + offset_us).unwrap();
        }

        let later_us = now_us + notifications::RETENTION_US + 30;
        for (position, webhook_backlog_rows, at_us, first) in [
            (0, u64::MAX, later_us, 0),
            (0, rows, now_us, 5),
            (9, u64::MAX, later_us, 9),
            (rows, u64::MAX, later_us, rows - 45),
        ] {
            let mut tx = Tx::new(&mut store, &builtin::FIRST_TABLES, at_us, 0);
            exports::commit_position(&mut tx, "webhook:app", name, position as i64).unwrap();
            expiry.run(&mut store, at_us, &Retention { webhook_backlog_rows, ..RETENTION });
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
    fn stream_with_an_export_target_is_trimmed_only_once_it_has_an_export() {
        let ddl = format!("{} CREATE STREAM s EXPORT TO TARGET far (a INTEGER);", builtin::tables::DDL);
        let catalog = tollgate_schema::ddl::parse(&ddl).unwrap();
        let stream = catalog.find("S").unwrap();
        let expiry = Expiry::new(&catalog);
        let mut store = Store::new(catalog.into());
        for _ in 0..100 {
            dynamic::insert(&mut store, stream, &[Value::Integer(1)], 0).unwrap();
        }

        expiry.trim_streams(&mut store, &RETENTION);
        assert_eq!(store.stream_bounds(stream), (0, 100));

        let export = ExportRetention { export: "far".into(), stream: "S".into(), backlog_rows_max: 70 };
        expiry.trim_streams(&mut store, &Retention { exports: vec![export], ..RETENTION });
        assert_eq!(store.stream_bounds(stream), (30, 100));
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
