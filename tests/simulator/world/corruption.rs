//! Corruption of log records and of entries in transit, and power cuts on all nodes at once.

use super::{Event, World};
use crate::simulator::{
    faults::chance,
    member::{LOG, PARTITIONS, SNAPSHOTS},
};
use rand::{RngExt, seq::IndexedRandom};
use std::path::Path;
use tollgate_cluster::{
    DatabaseId,
    consensus::Frame,
    faulty_disk::{CrashRetention, FaultyDisk},
    log::{self, RecordSummary},
};
use tollgate_node::runtime::log_repair;

const RECORD_HEADER_BYTES: u64 = 32;

/// Counts of the injected faults.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::simulator) struct Corruptions {
    pub(in crate::simulator) tails: u64,
    pub(in crate::simulator) obsolete_records: u64,
    pub(in crate::simulator) frames: u64,
    pub(in crate::simulator) power_cuts: u64,
}

impl World {
    pub(super) fn corrupt(&mut self) {
        if !self.chaos {
            return;
        }

        let member = self.rng.random_range(0..self.members.len());
        match self.rng.random_range(0..8) {
            0 => self.cut_all_power(),
            1 => self.corrupt_obsolete_record(member),
            // Like the loss of a disk, corrupting the end of the log destroys one member's copy of the
            // entries, so all other copies must be intact.
            _ if self.may_lose_a_disk() => self.corrupt_tail(member),
            _ => {}
        }

        let delay_us = self.rng.random_range(500_000..5_000_000);
        self.schedule(delay_us, Event::Corrupt);
    }

    /// Crashes all members. A member that has pending appends crashes in the middle of writing them.
    fn cut_all_power(&mut self) {
        self.report.corruptions.power_cuts += 1;
        for index in 0..self.members.len() {
            let member = &mut self.members[index];
            if member.up.is_some() {
                member.disk.crash_at(member.disk.operations() + 2);
                let _ = member.write_log();
            }
            self.crash(index);
        }
    }

    /// Commits entries while one follower is down, then crashes the leader and `member`, and corrupts the
    /// last record in the log of `member`.
    fn corrupt_tail(&mut self, member: usize) {
        let Some(leader) = self.members.iter().position(|member| member.serves()) else { return };
        let absent = (0..self.members.len()).find(|&other| other != leader && other != member);
        self.crash(absent.expect("there are at least three members"));

        let acknowledged = self.report.acknowledged;
        let end_us = self.now_us + 100_000;
        while self.report.acknowledged == acknowledged && self.now_us < end_us {
            self.run_until(self.now_us + 200);
        }

        self.crash(leader);
        self.crash(member);

        // Apply the corruption only if the log still passes verification. If the last record allowed older
        // segments to be deleted, corrupting it would leave a node that cannot start and has to be replaced.
        if let Some(record) = self.records(member).last()
            && let disk = self.with_flipped_bit(member, record)
            && log::verify(&disk, Path::new(LOG)).is_ok()
        {
            self.members[member].disk = disk;
            self.report.corruptions.tails += 1;
        }
    }

    /// Corrupts a log record that is no longer needed: its entries, and at least one entry of a later record,
    /// have been compacted. The log must be repairable.
    fn corrupt_obsolete_record(&mut self, member: usize) {
        self.crash(member);
        let records = self.records(member);
        let parts = records.iter().flat_map(|record| &record.groups);
        let start = parts.filter_map(|part| part.start).map(|(_, index, _)| index).max();
        let is_compacted = |record: &RecordSummary| {
            record.groups.iter().flat_map(|part| &part.entries).any(|entry| Some(entry.index) <= start)
        };
        let obsolete = &records[..records.iter().rposition(is_compacted).unwrap_or(0)];
        let Some(record) = obsolete.choose(&mut self.rng) else { return };

        let disk = self.with_flipped_bit(member, record);
        let directory = Path::new(LOG);
        assert!(log::verify(&disk, directory).is_err(), "the corruption is detected");

        let plan = log_repair::plan(&disk, directory, Path::new(SNAPSHOTS), DatabaseId::UNKNOWN, PARTITIONS);
        plan.unwrap().expect("the record is not needed").apply().unwrap();
        self.members[member].disk = disk;
        self.report.corruptions.obsolete_records += 1;
    }

    fn records(&self, member: usize) -> Vec<RecordSummary> {
        let disk = &self.members[member].disk;
        let mut records = Vec::new();
        if !disk.files().is_empty() {
            log::inspect(disk, Path::new(LOG), &mut |record| records.push(record)).unwrap();
        }

        records
    }

    /// Returns a copy of a stopped member's disk with one bit of the record flipped.
    fn with_flipped_bit(&mut self, member: usize, record: &RecordSummary) -> FaultyDisk {
        let disk = self.members[member].disk.after_crash(CrashRetention::Everything, self.rng.random());
        let position = self.rng.random_range(0..RECORD_HEADER_BYTES + record.payload_bytes as u64);
        disk.flip_bit(
            &Path::new(LOG).join(&record.file),
            record.offset + position,
            self.rng.random_range(0..8),
        );
        disk
    }

    /// Occasionally flips a bit in the first round (log entry) of an encoded frame.
    pub(super) fn corrupt_in_transit(&mut self, frame: &Frame, bytes: &mut [u8]) {
        const ROUND_HEADER: [u8; 3] = [tollgate_cluster::LAYOUT_VERSION as u8, PARTITIONS as u8, 0];
        const ROUND_BYTES_MIN: usize = 27;

        if self.chaos
            && frame.entry_bytes() > 0
            && chance(&mut self.rng, 5)
            && let Some(start) =
                bytes.windows(ROUND_BYTES_MIN).position(|round| round.starts_with(&ROUND_HEADER))
        {
            bytes[start + self.rng.random_range(0..ROUND_BYTES_MIN)] ^= 1 << self.rng.random_range(0..8);
            self.report.corruptions.frames += 1;
        }
    }
}
