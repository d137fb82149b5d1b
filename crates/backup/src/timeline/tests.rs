//! Compares restore plans for random histories against a simple reference model.

use super::*;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tollgate_cluster::{DatabaseId, consensus::GROUP};

const PARTITIONS: u16 = 3;

/// A block's partition, log index and timestamp.
type Change = (u32, u64, i64);

/// A complete log with one round per record, and snapshots at random positions.
struct History {
    records: Vec<Vec<Change>>,
    snapshots: Vec<Change>,
}

/// Returns the index of the last entry before `record`.
fn index_before(record: usize) -> u64 {
    FOUNDING_INDEX + record as u64
}

/// Encodes a round with an empty block for each change.
fn round_of(partitions: u16, changes: &[Change]) -> Bytes {
    let mut round = round::RoundWriter::new(partitions, 0, &[]);
    for &(partition, _, time_us) in changes {
        round.add(partition as u16, false, |out| {
            let start = out.len();
            block::begin(out);
            block::finish(&mut out[start..], 0, time_us, 1);
        });
    }

    round.finish()
}

impl History {
    fn new(random: &mut SmallRng) -> History {
        let mut times = [0i64; 3];
        let mut records = Vec::new();
        let mut snapshots = Vec::new();
        for number in 0..40 {
            let mut record = Vec::new();
            for (group, time_us) in times.iter_mut().enumerate() {
                if random.random_bool(0.4) {
                    // Executors read the clock at slightly different times.
                    *time_us = (number * 10 + random.random_range(0..15)).max(*time_us + 1);
                    record.push((group as u32, index_before(number as usize) + 1, *time_us));
                }
            }

            for &(group, index, time_us) in record.iter().filter(|_| random.random_bool(0.3)) {
                snapshots.push((group, index, time_us));
            }

            records.push(record);
        }

        History { records, snapshots }
    }

    /// Returns the parts of `record` in a log that was compacted up to record `from`.
    fn parts(&self, from: usize, record: usize) -> Vec<GroupAppend> {
        let round = round_of(PARTITIONS, &self.records[record]);
        let part = GroupAppend::from_blocks(GROUP, 1, index_before(record) + 1, vec![round]);
        if record > from {
            return vec![part];
        }

        let members = Membership::from_voters(&[1]);
        vec![part.with_start(LogStart { reset: false, index: index_before(from), term: 1, members })]
    }

    fn plan(&self, from: usize, until_us: Option<i64>) -> Result<Plan, TimelineError> {
        let head = |&(group, index, state_us): &Change| SnapshotHeader {
            database: DatabaseId::UNKNOWN,
            group,
            meta: SnapshotMeta { index, term: 1, members: Membership::from_voters(&[1]) },
            created_us: 0,
            state_us,
            manifest: Bytes::new(),
            files: Vec::new(),
        };

        let snapshots = self.snapshots.iter().map(head).collect();
        let mut timeline = Timeline::new(PARTITIONS, snapshots, -1, until_us);
        for record in from..self.records.len() {
            timeline.record(record as u64 + 1, &self.parts(from, record));
            if timeline.is_resolved() {
                break;
            }
        }

        timeline.finish()
    }

    /// Returns the number of records up to `until_us`, and each partition's starting index if it can be
    /// restored.
    fn expected(&self, from: usize, until_us: i64) -> (usize, Vec<Option<u64>>) {
        let later = |record: &Vec<Change>| record.iter().any(|change| change.2 > until_us);
        let end =
            self.records[from..].iter().position(later).map_or(self.records.len(), |offset| from + offset);
        let base = |group| {
            let available = index_before(from)..=index_before(end.max(from));
            let usable =
                |change: &&Change| change.0 == group && available.contains(&change.1) && change.2 <= until_us;
            let newest = self.snapshots.iter().filter(usable).map(|change| change.1).max();
            newest.or((index_before(from) == FOUNDING_INDEX && until_us >= -1).then_some(FOUNDING_INDEX))
        };

        (end, (0..3).map(base).collect())
    }
}

#[test]
fn plans_match_reference_model() {
    let mut found = 0;
    let mut rejected = 0;
    for seed in 0..60 {
        let mut random = SmallRng::seed_from_u64(seed);
        let history = History::new(&mut random);
        let from = random.random_range(0..20);
        let mut earliest = None;

        for until_us in (-2..420).step_by(3) {
            let (end, bases) = history.expected(from, until_us);
            match history.plan(from, Some(until_us)) {
                Ok(plan) => {
                    found += 1;
                    let begins =
                        plan.bases.iter().map(|base| base.start_record.start().map(|start| start.index));
                    assert_eq!(begins.collect::<Vec<_>>(), bases, "seed {seed}, until {until_us}");
                    assert_eq!(plan.last_sequence as usize, history.records.len().min(end + 1));
                    assert!(plan.last_change_us <= until_us && plan.earliest_us <= until_us);
                    assert_eq!(*earliest.get_or_insert(plan.earliest_us), plan.earliest_us);
                }
                Err(TimelineError::TooEarly { earliest_us }) => {
                    rejected += 1;
                    assert!(until_us < earliest_us && bases.contains(&None), "seed {seed}, until {until_us}");
                    assert_eq!(*earliest.get_or_insert(earliest_us), earliest_us);
                }
                Err(TimelineError::NoSnapshot(group)) => assert_eq!(bases[group as usize], None),
                Err(other) => panic!("{other}"),
            }
        }
    }

    assert!(found > 2_000 && rejected > 500, "{found} found, {rejected} rejected");
}

#[test]
fn default_target_is_the_end_of_the_log() {
    let history = History::new(&mut SmallRng::seed_from_u64(1));
    let plan = history.plan(0, None).unwrap();
    let latest = history.records.iter().flatten().map(|change| change.2).max();
    assert_eq!((plan.last_sequence, Some(plan.last_change_us)), (history.records.len() as u64, latest));
}

#[test]
fn catch_up_record_is_split_at_the_target_time() {
    let rounds = |term, offset: u64, times_us: &[i64]| {
        let round = |time_us: &i64| round_of(1, &[(0, 0, *time_us)]);
        GroupAppend::from_blocks(GROUP, term, FOUNDING_INDEX + offset, times_us.iter().map(round).collect())
    };
    let initial =
        LogStart { reset: true, index: FOUNDING_INDEX, term: 1, members: Membership::from_voters(&[1]) };

    // The member was the leader in term 1, and its last two entries were never replicated.
    let records =
        [GroupAppend::reset(GROUP, initial), rounds(1, 1, &[10, 20, 30]), rounds(2, 2, &[40, 50, 60])];
    let spans = |until_us| {
        let mut timeline = Timeline::new(1, Vec::new(), 0, Some(until_us));
        for (sequence, part) in (1..).zip(&records) {
            timeline.record(sequence, std::slice::from_ref(part));
        }

        let plan = timeline.finish().unwrap();
        let restored = plan.entries(&records[..plan.last_sequence as usize]);
        let spans = restored.iter().filter_map(GroupAppend::span);
        Vec::from_iter(spans.map(|(first, last)| (first - FOUNDING_INDEX, last - FOUNDING_INDEX)))
    };

    assert_eq!(spans(35), [(1, 1)]);
    assert_eq!(spans(55), [(1, 3), (2, 3)]);
    assert_eq!(spans(99), [(1, 3), (2, 4)]);
}

#[test]
fn invalid_block_error_names_the_record() {
    let mut timeline = Timeline::new(1, Vec::new(), 0, None);
    let mut round = round::RoundWriter::new(1, 0, &[]);
    round.add(0, false, |out| out.push(b'x'));
    timeline.record(7, &[GroupAppend::from_blocks(GROUP, 1, 2, vec![round.finish()])]);
    assert!(timeline.finish().unwrap_err().to_string().starts_with("log record 7 contains an invalid block"));
}
