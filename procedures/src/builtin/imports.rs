//! The positions of imports from external Kafka clusters.
//!
//! A batch of records starts with an [`ImportAdvance`], so its offsets commit with its effects. That call
//! succeeds only for the next batch of the current *epoch*. Every other change begins a new epoch, which
//! fences the batches that are still in flight.

use super::tables::{
    Tables, TollgateImportClocks, TollgateImportClocksRef, TollgateImportEpochs, TollgateImportOffsets,
    TollgateImports,
};
use crate::{
    abort::Abort,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use tollgate_storage::{Store, typed::Access};

/// The partition that stores the positions.
pub const PARTITION: u16 = 0;

/// The time by which a record may trail its import's clock and still see the list entries of its own time.
pub const LATENESS_US_MAX: i64 = 300_000_000;

/// The name of the row among the clocks that stores [`lists_expired_until_us`]. No import has this name.
const LIST_EXPIRY: &str = "";

message! {
    /// The offset of the next record to apply from a topic partition.
    struct PartitionOffset {
        partition: i32,
        next_offset: i64,
        /// A leader epoch in which the log had reached the offset. If that epoch now ends earlier, the log
        /// has been truncated (KIP-320).
        leader_epoch: Option<i32>,
        /// The record timestamp at which to start, while the partition's leader has yet to give its offset.
        starts_at_us: Option<i64>,
    }
}

message! {
    /// The topic to which an import's offsets refer.
    struct SourceTopic {
        name: String,
        /// The ID that Kafka assigned to the topic. It is all zeros if the brokers are older than 2.8.
        id: [u8; 16],
    }
}

message! {
    /// The stored state of an import.
    struct StoredImport {
        epoch: i64,
        is_paused: bool,
        /// The time of the last [`ImportClockSet`], or `None` if expiry does not wait for the import.
        clock_set_us: Option<i64>,
        /// `None` until the import has reached the brokers.
        topic: Option<SourceTopic>,
        /// The offsets in partition order.
        offsets: Vec<PartitionOffset>,
    }
}

system_call! {
    /// Returns the state of an import. One that has never run is in epoch 0.
    ImportRead("@Import") -> StoredImport {
        name: String,
    }
}

system_call! {
    /// Begins a new epoch, and returns the state. Returns `None` if the import is not in `expected_epoch`.
    ImportUpdate("@ImportUpdate") -> Option<StoredImport> {
        name: String,
        expected_epoch: Option<i64>,
        is_paused: Option<bool>,
        /// If it differs from the stored topic, the stored offsets are discarded.
        topic: Option<SourceTopic>,
        offsets: Vec<PartitionOffset>,
    }
}

system_call! {
    /// Stores the offsets after a batch. Fails as unavailable, which rolls back the whole batch, unless that
    /// batch is the next one.
    ImportAdvance("@ImportAdvance") -> () {
        name: String,
        epoch: i64,
        /// The number of earlier batches in the epoch.
        batch: i64,
        offsets: Vec<PartitionOffset>,
    }
}

system_call! {
    /// Records in one partition the time that an import has reached. See [`slowest_clock_us`].
    ImportClockSet("@ImportClockSet") -> () {
        name: String,
        clock_us: i64,
    }
}

system_call! {
    /// Deletes a partition's clocks, except those of the named imports.
    ImportClocksRetain("@ImportClocksRetain") -> () {
        names: Vec<String>,
    }
}

pub(super) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::system(|tx, ImportRead { name }| Ok(read(tx, &name))).read_only(),
        Procedure::system(update),
        Procedure::system(advance),
        Procedure::system(set_clock),
        Procedure::system(retain_clocks),
    ]
}

fn read(tx: &Tx<'_>, name: &str) -> StoredImport {
    let tables = tx.read();
    let clock_set_us = tables.tollgate_import_clocks().get(name).map(|row| row.at());
    let Some(row) = tables.tollgate_imports().get(name) else {
        return StoredImport { epoch: 0, is_paused: false, clock_set_us, topic: None, offsets: Vec::new() };
    };

    let rows = tables.tollgate_import_offsets().scan().filter(|row| row.name() == name);
    let offsets = rows.map(|row| {
        let details = tables.tollgate_import_epochs().get(name, row.part());
        PartitionOffset {
            partition: row.part(),
            next_offset: row.next_offset(),
            leader_epoch: details.and_then(|details| details.leader_epoch()),
            starts_at_us: details.and_then(|details| details.starts_at()),
        }
    });
    let mut offsets = Vec::from_iter(offsets);
    offsets.sort_by_key(|offset| offset.partition);

    let id = row.topic_id().try_into().unwrap_or_default();
    let topic = (!row.topic().is_empty()).then(|| SourceTopic { name: row.topic().to_string(), id });
    StoredImport { epoch: row.epoch(), is_paused: row.is_paused(), clock_set_us, topic, offsets }
}

fn update(tx: &mut Tx<'_>, call: ImportUpdate) -> Result<Option<StoredImport>, Abort> {
    let name = &call.name;
    let before = read(tx, name);
    if call.expected_epoch.is_some_and(|epoch| epoch != before.epoch) {
        return Ok(None);
    }

    let topic = call.topic.as_ref().or(before.topic.as_ref());
    if topic != before.topic.as_ref() {
        for offset in &before.offsets {
            tx.tollgate_import_offsets().delete(name, offset.partition)?;
            tx.tollgate_import_epochs().delete(name, offset.partition)?;
        }
    }

    tx.tollgate_imports().upsert(TollgateImports {
        name,
        epoch: before.epoch + 1,
        batches: 0,
        is_paused: call.is_paused.unwrap_or(before.is_paused),
        topic: topic.map_or("", |topic| &topic.name),
        topic_id: topic.map_or(&[], |topic| &topic.id),
    })?;
    store_offsets(tx, name, &call.offsets)?;

    Ok(Some(read(tx, name)))
}

fn advance(
    tx: &mut Tx<'_>,
    ImportAdvance { name, epoch, batch, offsets }: ImportAdvance,
) -> Result<(), Abort> {
    let stored = tx.read().tollgate_imports().get(&name).map(|row| (row.epoch(), row.batches()));
    if stored != Some((epoch, batch)) {
        return Err(Abort::Unavailable(format!("the position of import {name} has changed")));
    }

    tx.tollgate_imports().update(&name, |row| row.set_batches(batch + 1))?;
    store_offsets(tx, &name, &offsets)
}

fn store_offsets(tx: &mut Tx<'_>, name: &str, offsets: &[PartitionOffset]) -> Result<(), Abort> {
    for &PartitionOffset { partition: part, next_offset, leader_epoch, starts_at_us: starts_at } in offsets {
        tx.tollgate_import_offsets().upsert(TollgateImportOffsets { name, part, next_offset })?;
        tx.tollgate_import_epochs().upsert(TollgateImportEpochs { name, part, leader_epoch, starts_at })?;
    }

    Ok(())
}

fn set_clock(tx: &mut Tx<'_>, ImportClockSet { name, clock_us }: ImportClockSet) -> Result<(), Abort> {
    let at = tx.now_us();
    let expired_us = lists_expired_until_us(tx);
    tx.tollgate_import_clocks().upsert(TollgateImportClocks { name: LIST_EXPIRY, clock: expired_us, at })?;
    tx.tollgate_import_clocks().upsert(TollgateImportClocks { name: &name, clock: clock_us, at })?;
    Ok(())
}

fn retain_clocks(tx: &mut Tx<'_>, ImportClocksRetain { names }: ImportClocksRetain) -> Result<(), Abort> {
    let stored = Vec::from_iter(tx.read().tollgate_import_clocks().scan().map(|row| row.name().to_string()));
    for name in stored.iter().filter(|name| *name != LIST_EXPIRY && !names.contains(name)) {
        tx.tollgate_import_clocks().delete(name)?;
    }

    Ok(())
}

/// Returns the earliest time that any import has reached. Events must not expire by a later one, because the
/// windows of the events that are still to be imported would lack them.
pub fn slowest_clock_us(store: &Store) -> Option<i64> {
    let clocks = store.scan(store.catalog().find("TOLLGATE_IMPORT_CLOCKS")?);
    let clock_of = |row: TollgateImportClocksRef<'_>| (row.name() != LIST_EXPIRY).then(|| row.clock());
    clocks.filter_map(|row| clock_of(row.row().into())).min()
}

/// Returns the latest time by which list entries may have been deleted. Unlike the slowest clock, it does not
/// go back when an import starts in the past or seeks.
pub fn lists_expired_until_us(tx: &Tx<'_>) -> i64 {
    let current_us = slowest_clock_us(tx.store()).map_or(tx.now_us(), |clock_us| clock_us - LATENESS_US_MAX);
    let stored = tx.read().tollgate_import_clocks().get(LIST_EXPIRY);
    stored.map_or(current_us, |row| row.clock().max(current_us))
}
