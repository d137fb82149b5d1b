//! The replicated state of Parquet exports, which puts each row in exactly one file.
//!
//! Files are written in [batches](Batch). A batch is durably *claimed* before it is written, and no other is
//! granted until it is confirmed. A new leader and a deposed one therefore write the same rows under the same
//! names, and the destination keeps the first copy.
//!
//! An export follows *subjects*: event tables, entity tables and lists. Transactions record their changes to
//! a subject in the *journal*, a stream. Its *history*, which precedes that, is read from snapshots.

use super::{
    exports::commit_position,
    tables::{Tables, TollgateJournaled, TollgateJournaledRef, TollgateLakes},
};
use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{Message, system_call},
    transaction::{MultiTx, Tx},
};
use bytes::BytesMut;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_schema::{
    catalog::{JOURNAL_STREAM, JOURNALED_TABLE, TableId},
    decision_tables::DecisionTable,
};
use tollgate_storage::{Store, typed::Access};

/// The prefix that distinguishes the name of a list from that of a table.
pub const LIST_PREFIX: &str = "list ";

/// The name of the row that holds the time of the latest restore. No export can have it.
const RESTORE_ROW: &str = "";

/// The state of one export.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LakeState {
    pub timeline: Timeline,
    /// The directory or bucket.
    pub destination: String,
    /// The ID of the last claimed batch.
    pub last_batch: i64,
    /// That batch, until it is confirmed.
    pub open: Option<Batch>,
    pub subjects: BTreeMap<String, Subject>,
    /// The batches that restores have undone.
    pub undone: Vec<Undone>,
    /// Whether the destination lacks the current list of undone batches.
    pub owes_restore: bool,
}

/// The identity of a database between two restores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// The cluster ID and the export's name.
    pub source: String,
    /// The cluster epoch, which changes when a cluster is founded on a copy of the data.
    pub epoch: u64,
    /// The time of the latest `tollgate restore`, or 0.
    pub restored_us: i64,
    /// The time at which the export noticed either change, or 0.
    pub id: i64,
}

/// The batches of a source between two IDs, which are both excluded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undone {
    pub source: String,
    pub after: i64,
    pub before: i64,
}

/// The commit times that the journal does not cover for a subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    pub from_us: i64,
    /// The exclusive end, or `i64::MAX` while the export does not follow the subject.
    pub to_us: i64,
    /// The partitions whose history in that range has not been exported.
    pub pending: BTreeSet<u16>,
}

impl Subject {
    pub fn is_followed(&self) -> bool {
        self.to_us != i64::MAX
    }
}

/// The files that are written under one claim: at most one per dataset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The time of the claim, in microseconds since the Unix epoch. It increases with every batch.
    pub id: i64,
    pub timeline: Timeline,
    pub subjects: BTreeMap<String, Subject>,
    pub content: Content,
}

/// The rows of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// The first and the end offset in each partition, by stream.
    Streams(BTreeMap<String, Vec<(u64, u64)>>),
    /// The pending history of a partition.
    History(u16),
    Restore(Vec<Undone>),
}

macro_rules! json_message {
    ($($name:ty),*) => {$(
        impl Message for $name {
            fn write(&self, out: &mut Vec<u8>) {
                serde_json::json!(self).write(out);
            }

            fn read(from: &mut BytesMut) -> Option<$name> {
                serde_json::from_value(Message::read(from)?).ok()
            }
        }
    )*};
}
json_message!(LakeState, Content);

impl LakeState {
    /// Claims a batch, unless one is open or the caller has not seen the last one.
    pub fn claim(&mut self, last_batch: i64, content: Content, now_us: i64) {
        if self.open.is_none() && self.last_batch == last_batch {
            self.last_batch = now_us.max(last_batch + 1);
            let timeline = self.timeline.clone();
            self.open =
                Some(Batch { id: self.last_batch, timeline, subjects: self.subjects.clone(), content });
        }
    }

    /// Closes and returns the open batch, if it has this ID.
    pub fn confirm(&mut self, id: i64) -> Option<Batch> {
        let batch = self.open.take_if(|batch| batch.id == id)?;
        match &batch.content {
            Content::Streams(_) => {}
            Content::History(partition) => {
                for (name, subject) in &mut self.subjects {
                    if batch.subjects.get(name) == Some(subject) && subject.is_followed() {
                        subject.pending.remove(partition);
                    }
                }
            }
            Content::Restore(undone) => self.owes_restore &= *undone != self.undone,
        }

        Some(batch)
    }

    /// Starts a new timeline if the database has been restored. Any later batch in the destination is then
    /// unknown to it.
    pub fn enter(&mut self, timeline: Timeline, partitions: u16, now_us: i64) {
        if self.timeline.source.is_empty() {
            // The backup may predate the export's first batch.
            self.timeline = Timeline { restored_us: 0, ..timeline.clone() };
        }
        if self.timeline == (Timeline { id: self.timeline.id, ..timeline.clone() }) {
            return;
        }

        let mut after = self.last_batch;
        if self.timeline.source != timeline.source {
            // The partitions have changed, so offsets and partition numbers are void.
            after -= i64::from(self.open.take().is_some());
            for subject in self.subjects.values_mut().filter(|subject| !subject.pending.is_empty()) {
                subject.pending = (0..partitions).collect();
            }
        }

        let previous = std::mem::replace(&mut self.timeline, timeline);
        self.undo(vec![previous.source], after, now_us);
    }

    /// Undoes the batches of `sources` that follow the batch `after`, and gives the timeline a new ID.
    fn undo(&mut self, sources: Vec<String>, after: i64, now_us: i64) {
        // An empty batch ends the range, so that the next one is outside it.
        let before = now_us.max(self.last_batch + 1);
        self.undone.extend(sources.into_iter().map(|source| Undone { source, after, before }));
        self.last_batch = before;
        self.timeline.id = before;
        self.owes_restore = true;
    }

    /// Follows exactly the named subjects. `filled` returns the partitions that have data of a subject.
    fn follow(&mut self, names: &[String], filled: impl Fn(&str) -> BTreeSet<u16>, now_us: i64) {
        for (name, subject) in &mut self.subjects {
            if subject.is_followed() && !names.contains(name) {
                subject.from_us = if subject.pending.is_empty() { now_us } else { subject.from_us };
                subject.to_us = i64::MAX;
            }
        }

        for name in names {
            let new = Subject { from_us: i64::MIN, to_us: i64::MAX, pending: BTreeSet::new() };
            let subject = self.subjects.entry(name.clone()).or_insert(new);
            if !subject.is_followed() {
                subject.to_us = now_us;
                subject.pending = filled(name);
            }
        }
    }
}

system_call! {
    /// Records a restore, and stops the journal for the exports that are no longer configured.
    LakeStart("@LakeStart") -> () {
        exports: Vec<String>,
        /// The time at which the leader's data directory was restored, or 0.
        restored_us: i64,
    }
}

system_call! {
    /// Sets the subjects of an export, and returns its state.
    LakeFollow("@LakeFollow") -> LakeState {
        export: String,
        source: String,
        epoch: u64,
        destination: String,
        subjects: Vec<String>,
    }
}

system_call! {
    /// Undoes the batches that another copy of the database has written to `sources` since the last batch of
    /// this one. Runs in partition 0, and returns the new state.
    LakeTakeOver("@LakeTakeOver") -> LakeState {
        export: String,
        sources: Vec<String>,
    }
}

system_call! {
    /// Applies [`LakeState::claim`] in partition 0, and returns the new state.
    LakeClaim("@LakeClaim") -> LakeState {
        export: String,
        last_batch: i64,
        content: Content,
    }
}

system_call! {
    /// Records that the files of a batch exist, so that its rows can be trimmed. Returns the new state.
    LakeConfirm("@LakeConfirm") -> LakeState {
        export: String,
        batch: i64,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::system_multi(start).freeing_space(),
        Procedure::system_multi(follow).freeing_space(),
        Procedure::system(take_over).freeing_space(),
        Procedure::system(claim).freeing_space(),
        Procedure::system_multi(confirm).freeing_space(),
    ]
}

fn load_all(tx: &Tx<'_>) -> Result<BTreeMap<String, LakeState>, Abort> {
    let rows = tx.read().tollgate_lakes().scan().map(|row| {
        let state = serde_json::from_str(row.state()).map_err(|error| Abort::Internal(error.to_string()))?;
        Ok((row.name().to_string(), state))
    });
    rows.collect()
}

fn load(tx: &Tx<'_>, export: &str) -> Result<LakeState, Abort> {
    Ok(load_all(tx)?.remove(export).unwrap_or_default())
}

fn save(tx: &mut Tx<'_>, name: &str, state: &LakeState) -> Result<(), Abort> {
    if load(tx, name)? != *state {
        tx.tollgate_lakes().upsert(TollgateLakes { name, state: &serde_json::json!(state).to_string() })?;
    }
    Ok(())
}

fn start(tx: &mut MultiTx<'_>, call: LakeStart) -> Result<(), Abort> {
    let now_us = tx.now_us();
    let mut states = load_all(&tx.partition(0))?;
    let latest = &mut states.entry(RESTORE_ROW.to_string()).or_default().timeline;

    // Only one node of a cluster has the restored directory. It is the first leader.
    if call.restored_us != 0 {
        latest.restored_us = call.restored_us;
    }

    for (name, mut state) in states {
        if !call.exports.contains(&name) {
            state.follow(&[], |_| BTreeSet::new(), now_us);
            save(&mut tx.partition(0), &name, &state)?;
        }
    }

    publish_subjects(tx)
}

fn follow(tx: &mut MultiTx<'_>, call: LakeFollow) -> Result<LakeState, Abort> {
    let LakeFollow { export, source, epoch, destination, subjects } = call;
    let now_us = tx.now_us();
    let restored_us = load(&tx.partition(0), RESTORE_ROW)?.timeline.restored_us;
    let mut state = load(&tx.partition(0), &export)?;
    state.enter(Timeline { source, epoch, restored_us, id: 0 }, tx.partitions() as u16, now_us);
    state.destination = destination;
    check_exclusive(&tx.partition(0), &state, &subjects)?;

    if state.subjects.is_empty() && !subjects.is_empty() {
        for partition in 0..tx.partitions() {
            let mut tx = tx.partition(partition);
            let journal = tx.store().catalog().find(JOURNAL_STREAM).expect("the system tables exist");
            let end = tx.store().stream_bounds(journal).1;
            commit_position(&mut tx, &export, JOURNAL_STREAM, end as i64)?;
        }
    }

    let stores = &*tx.stores();
    let filled = |name: &str| {
        let numbered = (0..).zip(stores.iter());
        numbered.filter(|(number, store)| has_data(store, *number, name)).map(|(number, _)| number).collect()
    };
    state.follow(&subjects, filled, now_us);

    save(&mut tx.partition(0), &export, &state)?;
    publish_subjects(tx)?;
    Ok(state)
}

/// Fails if an export is about to repeat an event table that another has written to the same destination.
fn check_exclusive(tx: &Tx<'_>, state: &LakeState, subjects: &[String]) -> Result<(), Abort> {
    let catalog = tx.store().catalog();
    let added = subjects.iter().filter(|name| !state.subjects.contains_key(*name));
    for table in added.filter(|name| catalog.decision_table_of(DecisionTable::Decisions, name).is_some()) {
        let mut others =
            load_all(tx)?.into_iter().filter(|(_, other)| other.destination == state.destination);
        if let Some((name, _)) = others.find(|(_, other)| other.subjects.contains_key(table)) {
            return Err(Abort::user(format!(
                "the export {name} has already written {table} to {}, so its decisions would appear twice; \
                 use that name, or another destination",
                state.destination
            )));
        }
    }

    Ok(())
}

fn take_over(tx: &mut Tx<'_>, call: LakeTakeOver) -> Result<LakeState, Abort> {
    let mut state = load(tx, &call.export)?;
    state.undo(call.sources, state.last_batch, tx.now_us());
    save(tx, &call.export, &state)?;
    Ok(state)
}

/// Returns whether a partition stores any data of a subject.
fn has_data(store: &Store, partition: u16, name: &str) -> bool {
    let catalog = store.catalog();
    let Some(table) = catalog.find(name).filter(|table| !catalog.is_replicated(*table)) else {
        return partition == 0;
    };

    let decisions = catalog.decision_table_of(DecisionTable::Decisions, name);
    decisions.into_iter().chain([table]).any(|table| !store.is_empty(table))
}

fn claim(tx: &mut Tx<'_>, call: LakeClaim) -> Result<LakeState, Abort> {
    let mut state = load(tx, &call.export)?;
    state.claim(call.last_batch, call.content, tx.now_us());
    save(tx, &call.export, &state)?;
    Ok(state)
}

fn confirm(tx: &mut MultiTx<'_>, call: LakeConfirm) -> Result<LakeState, Abort> {
    let mut state = load(&tx.partition(0), &call.export)?;
    let batch = state.confirm(call.batch);
    save(&mut tx.partition(0), &call.export, &state)?;

    match batch.map(|batch| batch.content) {
        Some(Content::Streams(streams)) => {
            for (stream, ranges) in streams {
                for (partition, (_, to)) in ranges.into_iter().enumerate().filter(|(_, (from, to))| from < to)
                {
                    commit_position(&mut tx.partition(partition), &call.export, &stream, to as i64)?;
                }
            }
        }
        Some(Content::History(_)) => publish_subjects(tx)?,
        Some(Content::Restore(_)) | None => {}
    }

    Ok(state)
}

/// Updates each partition's list of the subjects that any export follows.
fn publish_subjects(tx: &mut MultiTx<'_>) -> Result<(), Abort> {
    let mut wanted = BTreeMap::<String, bool>::new();
    let subjects = load_all(&tx.partition(0))?.into_values().flat_map(|state| state.subjects);
    for (name, subject) in subjects.filter(|(_, subject)| subject.is_followed()) {
        *wanted.entry(name).or_default() |= !subject.pending.is_empty();
    }

    let first = tx.partition(0);
    let rows = first.read().tollgate_journaled().scan();
    let stored = BTreeMap::from_iter(rows.map(|row| (row.name().to_string(), row.has_history() != 0)));
    if stored == wanted {
        return Ok(());
    }

    for partition in 0..tx.partitions() {
        let mut tx = tx.partition(partition);
        for name in stored.keys() {
            tx.tollgate_journaled().delete(name)?;
        }
        for (name, has_history) in &wanted {
            tx.tollgate_journaled().insert(TollgateJournaled { name, has_history: (*has_history).into() })?;
        }
    }

    Ok(())
}

/// Returns whether an export has yet to read the history of a table, which must not expire until then.
pub fn awaits_export(store: &Store, table: TableId) -> bool {
    let name = &store.catalog().table(table).name;
    has_history(store, |subject| subject == name)
}

/// Returns whether an export has yet to read the history of any subject.
pub fn is_exporting_history(store: &Store) -> bool {
    has_history(store, |_| true)
}

fn has_history(store: &Store, is_wanted: impl Fn(&str) -> bool) -> bool {
    let mut rows = store.catalog().find(JOURNALED_TABLE).into_iter().flat_map(|table| store.scan(table));
    rows.any(|row| {
        let row = TollgateJournaledRef::from(row.row());
        is_wanted(row.name()) && row.has_history() != 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A destination, which holds the first content that was written under each name.
    type Files = BTreeMap<i64, Content>;

    /// A database with one stream partition.
    #[derive(Clone, Default)]
    struct Database {
        state: LakeState,
        rows: u64,
        position: u64,
    }

    /// An export thread, whose copy of the state can be outdated.
    #[derive(Clone, Default)]
    struct Exporter {
        state: LakeState,
        position: u64,
        has_written: bool,
    }

    impl Exporter {
        fn start(database: &Database) -> Exporter {
            Exporter { state: database.state.clone(), position: database.position, has_written: false }
        }

        fn step(&mut self, database: &mut Database, files: &mut Files, now_us: i64) {
            match &self.state.open {
                None if self.state.owes_restore => {
                    let content = Content::Restore(self.state.undone.clone());
                    database.state.claim(self.state.last_batch, content, now_us);
                }
                None => {
                    let ranges = [(String::new(), vec![(self.position, database.rows)])];
                    database.state.claim(self.state.last_batch, Content::Streams(ranges.into()), now_us);
                }
                Some(batch) if !self.has_written => {
                    files.entry(batch.id).or_insert_with(|| batch.content.clone());
                    self.has_written = true;
                    return;
                }
                Some(batch) => {
                    if let Some(Content::Streams(ranges)) =
                        database.state.confirm(batch.id).map(|it| it.content)
                    {
                        database.position = ranges[""][0].1;
                    }
                }
            }

            *self = Exporter::start(database);
        }
    }

    /// Returns the rows that a reader sees.
    fn read(files: &Files) -> Vec<u64> {
        let undone = files.values().rev().find_map(|content| match content {
            Content::Restore(undone) => Some(undone),
            _ => None,
        });
        let is_undone = |id: i64| undone.into_iter().flatten().any(|it| it.after < id && id < it.before);

        let rows = files.iter().filter(|(id, _)| !is_undone(**id)).flat_map(|(_, content)| match content {
            Content::Streams(ranges) => ranges[""][0].0..ranges[""][0].1,
            _ => 0..0,
        });
        rows.collect()
    }

    #[test]
    fn readers_see_each_row_once_despite_crashes_deposed_leaders_and_restores() {
        for seed in 1..500_u64 {
            let mut bits = seed;
            let mut random = |count: usize| {
                bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (bits >> 33) as usize % count
            };
            let timeline = |restored_us| Timeline { source: "s".into(), epoch: 0, restored_us, id: 0 };

            let mut database = Database::default();
            let mut backups = vec![database.clone()];
            let mut files = Files::new();
            database.state.enter(timeline(0), 1, 0);
            let mut exporters = vec![Exporter::start(&database); 3];

            for now_us in 1..200 {
                match random(20) {
                    0 => backups.push(database.clone()),
                    // Any backup can be restored, even one of a timeline that was abandoned.
                    1 => {
                        database = backups[random(backups.len())].clone();
                        database.state.enter(timeline(now_us), 1, now_us);
                        exporters.fill(Exporter::start(&database));
                    }
                    2 | 3 => exporters[random(3)] = Exporter::start(&database),
                    4..8 => database.rows += 1,
                    _ => exporters[random(3)].step(&mut database, &mut files, now_us),
                }
            }

            for now_us in 200..215 {
                exporters[0].step(&mut database, &mut files, now_us);
            }
            assert_eq!(read(&files), Vec::from_iter(0..database.rows), "seed {seed}");
        }
    }

    #[test]
    fn history_covers_the_time_in_which_a_subject_was_not_followed() {
        let names = ["PAYS".to_string()];
        let filled = |_: &str| BTreeSet::from([1]);
        let mut state = LakeState::default();
        state.follow(&names, filled, 10);
        assert_eq!(state.subjects["PAYS"], Subject { from_us: i64::MIN, to_us: 10, pending: [1].into() });

        state.claim(0, Content::History(1), 11);
        state.confirm(11);
        state.follow(&[], filled, 20);
        state.follow(&names, filled, 30);
        assert_eq!(state.subjects["PAYS"], Subject { from_us: 20, to_us: 30, pending: [1].into() });
    }
}
