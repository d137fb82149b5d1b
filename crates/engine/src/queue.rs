//! The queue that decides which work may run, in two stages.
//!
//! 1. *Ordering.* Each partition has a FIFO *lane* of exclusive entries. A keyed entry waits for the earlier
//!    entries in its partitions' lanes, and for those that share a key with it. It does not join the lanes,
//!    so a keyed entry that is held up delays only its keys.
//! 2. *Locking.* An entry without predecessors is *ready*. It takes all its partition locks at once, so there
//!    are no deadlocks.
//!
//! An entry keeps its position until it is removed. It can therefore release its locks to wait for the disk,
//! or restart with more partitions, without being overtaken by its successors.

use rustc_hash::FxHashMap;
use std::collections::VecDeque;
use tollgate_procedures::{Footprint, PartitionSet};

pub(crate) type EntryId = usize;

/// Maximum number of ready keyed entries that a search examines.
const SEARCH_WINDOW: usize = 64;

/// Number of ready keyed entries from which those with the same home partition run together.
const GROUPING_BACKLOG_MIN: usize = 32;
/// Maximum number of entries that are examined for such a group.
const GROUPING_WINDOW: usize = 512;

/// Ticks after which a running entry is treated as long. It exceeds the time after which the watchdog
/// preempts a call, so it affects only calls that cannot be interrupted.
const STUCK_TICKS: u64 = 30;

#[derive(Default)]
pub(crate) struct Entry<T> {
    pub work: T,
    /// The partitions that the entry needs in order to run.
    pub locks: PartitionSet,
    /// Whether the entry is expected to hold its locks for a long time.
    pub is_long: bool,
    /// The lanes that the entry is in, and its keys.
    order: Footprint,
    /// The number of lanes and keys in which it has a predecessor.
    blockers: usize,
    /// The next entry for each of its keys.
    successors: Vec<EntryId>,
    /// The sequence number that the entry received when it became ready.
    ticket: u64,
    /// The partition in which a keyed entry does most of its work.
    home: Option<u16>,
    is_keyed: bool,
    has_started: bool,
}

/// The fields of a ready keyed entry that searches need, stored contiguously.
#[derive(Clone, Copy)]
struct Candidate {
    id: EntryId,
    locks: PartitionSet,
    home: Option<u16>,
}

/// An exclusive entry's position in one lane.
struct Turn {
    id: EntryId,
    is_multi_partition: bool,
    /// The keyed entries that wait for it.
    followers: Vec<EntryId>,
}

#[derive(Default)]
pub(crate) struct Queue<T> {
    entries: Vec<Entry<T>>,
    free: Vec<EntryId>,
    lanes: Vec<VecDeque<Turn>>,
    last_with_key: FxHashMap<u64, EntryId>,
    /// Ready entries that get their locks in FIFO order.
    ready: VecDeque<EntryId>,
    /// Ready keyed entries that have not started yet.
    keyed: VecDeque<Candidate>,
    /// Entries that were moved out of `keyed` because they need a stalled partition.
    set_aside: Vec<Candidate>,
    /// Maximum number of partitions that a group of keyed entries locks.
    pub group_locks_max: usize,
    last_ticket: u64,
    locked: PartitionSet,
    /// The partitions that long or stuck entries hold.
    long: PartitionSet,
    /// The partitions that have been locked since the last tick.
    locked_at_tick: PartitionSet,
    /// The partitions that long entries hold, or that have been locked for a whole tick.
    stalled: PartitionSet,
    /// The partitions that have been locked since the last multiple of `STUCK_TICKS`.
    locked_at_check: PartitionSet,
    ticks: u64,
}

impl<T: Default> Queue<T> {
    pub(crate) fn new(partitions: u16) -> Queue<T> {
        Queue { lanes: (0..partitions).map(|_| VecDeque::new()).collect(), ..Queue::default() }
    }

    #[inline]
    pub(crate) fn entry(&mut self, id: EntryId) -> &mut Entry<T> {
        &mut self.entries[id]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.len() == self.free.len()
    }

    pub(crate) fn long_partitions(&self) -> PartitionSet {
        self.long
    }

    /// Allocates an entry. It keeps the `work` of a removed entry, so that buffers can be reused.
    fn allocate(&mut self, locks: PartitionSet) -> EntryId {
        let id = self.free.pop().unwrap_or_else(|| {
            self.entries.push(Entry::default());
            self.entries.len() - 1
        });

        let entry = &mut self.entries[id];
        debug_assert!(entry.blockers == 0 && entry.successors.is_empty(), "the entry is still in use");
        entry.locks = locks;
        // The caller removes this initial blocker once it has counted the predecessors.
        entry.blockers = 1;
        entry.is_keyed = false;
        entry.has_started = false;
        id
    }

    /// Adds an entry that waits only for its locks.
    pub(crate) fn push_unordered(&mut self, partitions: PartitionSet) -> EntryId {
        let id = self.allocate(partitions);
        self.unblock(id);
        id
    }

    pub(crate) fn push_exclusive(&mut self, partitions: PartitionSet) -> EntryId {
        self.push_exclusive_with_keys(Footprint { partitions, ..Footprint::default() })
    }

    /// Adds an exclusive entry that is also ordered with the entries that share a key with it.
    pub(crate) fn push_exclusive_with_keys(&mut self, footprint: Footprint) -> EntryId {
        let partitions = footprint.partitions;
        let id = self.allocate(partitions);
        self.entries[id].order.partitions = partitions;
        for partition in partitions.iter() {
            let lane = &mut self.lanes[usize::from(partition)];
            if !lane.is_empty() {
                self.entries[id].blockers += 1;
            }
            lane.push_back(Turn { id, is_multi_partition: partitions.len() > 1, followers: Vec::new() });
        }

        self.order_by_keys(id, footprint);
        self.unblock(id);
        id
    }

    pub(crate) fn push_keyed(&mut self, footprint: Footprint, home: Option<u16>) -> EntryId {
        let id = self.allocate(footprint.partitions);
        self.entries[id].home = home;
        for partition in footprint.partitions.iter() {
            if let Some(last) = self.lanes[usize::from(partition)].back_mut() {
                last.followers.push(id);
                self.entries[id].blockers += 1;
            }
        }

        self.order_by_keys(id, footprint);
        self.entries[id].is_keyed = true;
        self.unblock(id);
        id
    }

    fn order_by_keys(&mut self, id: EntryId, footprint: Footprint) {
        for key in &footprint.keys {
            // A footprint can list a key twice, and an entry must not wait for itself.
            if let Some(previous) = self.last_with_key.insert(*key, id).filter(|previous| *previous != id) {
                self.entries[previous].successors.push(id);
                self.entries[id].blockers += 1;
            }
        }

        self.entries[id].order.keys = footprint.keys;
    }

    /// Returns the exclusive entry for exactly these partitions to which more work can be appended, if any.
    pub(crate) fn tail(&self, partitions: PartitionSet) -> Option<EntryId> {
        let mut tails =
            partitions.iter().map(|lane| self.lanes[usize::from(lane)].back().map(|turn| turn.id));
        let id = tails.next()??;
        let entry = &self.entries[id];
        (!entry.has_started && entry.locks == partitions && tails.all(|tail| tail == Some(id))).then_some(id)
    }

    fn unblock(&mut self, id: EntryId) {
        let entry = &mut self.entries[id];
        debug_assert!(entry.blockers > 0, "the entry is already ready");
        entry.blockers -= 1;
        self.last_ticket += 1;
        entry.ticket = self.last_ticket;

        match (entry.blockers, entry.is_keyed) {
            (0, true) => self.keyed.push_back(Candidate { id, locks: entry.locks, home: entry.home }),
            (0, false) => self.ready.push_back(id),
            _ => {}
        }
    }

    fn end_turn(&mut self, lane: usize) {
        let turn = self.lanes[lane].pop_front().expect("the lane is not empty");
        // The keyed followers arrived before the next exclusive entry, so they get the earlier tickets.
        let next = self.lanes[lane].front().map(|next| next.id);
        for id in turn.followers.into_iter().chain(next) {
            self.unblock(id);
        }
    }

    /// Lets other work overtake the exclusive multi-partition entries that wait for a long entry. Otherwise,
    /// one long call would stop all partitions.
    fn bypass_long_waits(&mut self) {
        for partition in PartitionSet::all(self.lanes.len() as u16).difference(self.long).iter() {
            let lane = usize::from(partition);
            while let Some(&Turn { id, is_multi_partition: true, .. }) = self.lanes[lane].front()
                && self.entries[id].locks.intersects(self.long)
            {
                // Leave the lane for good, so that `remove` does not end another entry's turn.
                let lanes = &mut self.entries[id].order.partitions;
                *lanes = lanes.difference(PartitionSet::one(partition));
                self.end_turn(lane);
            }
        }
    }

    /// Returns the oldest acceptable entry that can take its locks now.
    ///
    /// To prevent starvation, a waiting entry reserves its partitions against later ones. If it waits for a
    /// stalled partition, the reservation applies only to long entries. Among new keyed entries, only the
    /// oldest reserves.
    pub(crate) fn find(&mut self, accept: impl Fn(&Entry<T>) -> bool) -> Option<EntryId> {
        if !self.long.is_empty() {
            self.bypass_long_waits();
        }

        let mut taken = self.locked;
        let mut taken_for_long = PartitionSet::EMPTY;
        let mut ready = self.ready.iter().copied().peekable();
        let mut index = 0;

        loop {
            let keyed = if index < SEARCH_WINDOW { self.keyed.get(index) } else { None };
            let is_busy = |candidate: &Candidate| {
                candidate.locks.intersects(taken) && !candidate.locks.intersects(self.stalled)
            };
            // Only the oldest keyed entry reserves, so other busy ones can be skipped without loading them.
            if index > 0 && keyed.is_some_and(is_busy) {
                index += 1;
                continue;
            }

            // Merge the two ready lists by ticket.
            let keyed = keyed.map(|candidate| candidate.id);
            let keyed_ticket = keyed.map_or(u64::MAX, |id| self.entries[id].ticket);
            let id = ready.next_if(|id| self.entries[*id].ticket < keyed_ticket).or(keyed)?;
            let entry = &self.entries[id];
            let is_keyed = keyed == Some(id);
            let is_stalled = entry.locks.intersects(self.stalled);

            if is_stalled && is_keyed {
                // Keep the search window free for entries that can run. `unlock` puts this one back.
                self.set_aside.extend(self.keyed.remove(index));
            } else if is_stalled || entry.is_long && entry.locks.intersects(taken_for_long) {
                // Short work may use the partitions meanwhile, but more long work could starve this entry.
                taken_for_long = taken_for_long.union(entry.locks);
            } else if !entry.locks.intersects(taken) && accept(entry) {
                return Some(id);
            } else {
                if !is_keyed || index == 0 {
                    taken = taken.union(entry.locks);
                }
                if is_keyed {
                    index += 1;
                }
            }
        }
    }

    /// Takes the locks of the entry that [`Queue::find`] returned, and appends it to `started`. A keyed entry
    /// brings along other keyed entries that need no further locks, and its group.
    pub(crate) fn start(&mut self, id: EntryId, started: &mut Vec<EntryId>) {
        let entry = &mut self.entries[id];
        let locks = entry.locks;
        debug_assert!(!locks.intersects(self.locked), "a partition is already locked");
        debug_assert_eq!(entry.blockers, 0, "the entry has predecessors");

        let is_new = !entry.has_started;
        entry.has_started = true;
        self.locked = self.locked.union(locks);
        if entry.is_long {
            self.long = self.long.union(locks);
            self.stalled = self.stalled.union(locks);
        }

        // A keyed entry that was resumed waits in `ready`, like an exclusive one.
        if !(entry.is_keyed && is_new) {
            let index = self.ready.iter().position(|ready| *ready == id).expect("the entry is ready");
            self.ready.remove(index);
            started.push(id);
            return;
        }

        // This includes the entry itself, which `find` located within the same window.
        let home = entry.home;
        let mut index = 0;
        for _ in 0..self.keyed.len().min(SEARCH_WINDOW) {
            if self.keyed[index].locks.is_subset(locks) {
                started.push(self.start_keyed(index));
            } else {
                index += 1;
            }
        }
        debug_assert!(started.contains(&id), "the entry is outside the search window");

        if home.is_some() && self.keyed.len() >= GROUPING_BACKLOG_MIN && locks.len() < self.group_locks_max {
            self.start_group(home, locks, started);
        }
    }

    fn start_keyed(&mut self, index: usize) -> EntryId {
        let id = self.keyed.remove(index).expect("the index is in range").id;
        self.entries[id].has_started = true;
        id
    }

    /// Starts further entries with the same home. They could not run in parallel anyway, and running them
    /// consecutively keeps that partition's tables in the CPU cache.
    fn start_group(&mut self, home: Option<u16>, mut held: PartitionSet, started: &mut Vec<EntryId>) {
        // Leave the oldest waiting entries their partitions, so that groups cannot starve them.
        let oldest = &self.entries[self.keyed[0].id];
        let older =
            self.ready.iter().map(|id| &self.entries[*id]).filter(|entry| entry.ticket < oldest.ticket);
        let reserved = older.fold(oldest.locks, |reserved, entry| reserved.union(entry.locks));
        let taken = self.locked.union(reserved).difference(held);
        let mut index = 0;

        for _ in 0..self.keyed.len().min(GROUPING_WINDOW) {
            let next = &self.keyed[index];
            if next.home == home
                && !next.locks.intersects(taken)
                && held.union(next.locks).len() <= self.group_locks_max
                && started.len() < SEARCH_WINDOW
            {
                held = held.union(next.locks);
                started.push(self.start_keyed(index));
            } else {
                index += 1;
            }
        }

        self.locked = self.locked.union(held);
    }

    pub(crate) fn unlock(&mut self, partitions: PartitionSet) {
        debug_assert!(partitions.is_subset(self.locked), "a partition is not locked");

        // Restore the original order. `find` sets aside again those that are still stalled.
        if self.stalled.intersects(partitions) {
            for candidate in self.set_aside.drain(..).rev() {
                self.keyed.push_front(candidate);
            }
        }

        let Queue { locked, long, locked_at_tick, stalled, locked_at_check, .. } = self;
        for set in [locked, long, locked_at_tick, stalled, locked_at_check] {
            *set = set.difference(partitions);
        }
    }

    /// Lets the keyed entries that are ready now run before a started entry runs again.
    pub(crate) fn renew_ticket(&mut self, id: EntryId) {
        self.last_ticket += 1;
        self.entries[id].ticket = self.last_ticket;
    }

    /// Makes a started entry wait for its locks again.
    pub(crate) fn resume(&mut self, id: EntryId) {
        debug_assert!(self.entries[id].has_started, "the entry has not started");

        // Multi-partition entries that have left their lanes rely on this list for their mutual order.
        let entry = &self.entries[id];
        if !entry.is_keyed && entry.locks.len() > 1 {
            self.ready.push_front(id);
        } else {
            self.ready.push_back(id);
        }
    }

    /// Returns a keyed entry that has waited for the disk to its place among the new ones, so that it can
    /// share a job with them.
    pub(crate) fn unpark(&mut self, id: EntryId) {
        let entry = &mut self.entries[id];
        debug_assert!(entry.is_keyed && entry.has_started, "the entry is not parked");
        entry.has_started = false;

        let candidate = Candidate { id, locks: entry.locks, home: entry.home };
        let ticket = entry.ticket;
        let index = self.keyed.partition_point(|other| self.entries[other.id].ticket < ticket);
        self.keyed.insert(index, candidate);
    }

    /// Removes a started entry and unblocks its successors.
    pub(crate) fn remove(&mut self, id: EntryId) {
        debug_assert!(self.entries[id].has_started, "the entry has not run");

        let Footprint { partitions, keys, .. } = std::mem::take(&mut self.entries[id].order);
        for lane in partitions.iter() {
            debug_assert_eq!(self.lanes[usize::from(lane)][0].id, id, "the entry ran out of turn");
            self.end_turn(lane.into());
        }

        // If a later entry has taken over a key, new entries must still wait for that one.
        for key in keys {
            if self.last_with_key.get(&key) == Some(&id) {
                self.last_with_key.remove(&key);
            }
        }

        while let Some(successor) = self.entries[id].successors.pop() {
            self.unblock(successor);
        }

        self.entries[id].is_long = false;
        self.free.push(id);
    }

    pub(crate) fn tick(&mut self) {
        // `unlock` clears these sets, so whatever remains in them has been locked without interruption.
        self.stalled = self.stalled.union(self.locked_at_tick);
        self.locked_at_tick = self.locked;

        self.ticks += 1;
        if self.ticks.is_multiple_of(STUCK_TICKS) {
            self.long = self.long.union(self.locked_at_check);
            self.locked_at_check = self.locked;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    const PARTITIONS: u16 = 8;

    fn footprint(keys: impl IntoIterator<Item = u16>) -> Footprint {
        let mut footprint = Footprint::default();
        for key in keys {
            footprint.add_in(key % PARTITIONS, key);
        }
        footprint
    }

    fn start(queue: &mut Queue<()>) -> Vec<EntryId> {
        let mut started = Vec::new();
        if let Some(id) = queue.find(|_| true) {
            queue.start(id, &mut started);
        }
        started
    }

    /// Returns whether `later` must wait for `earlier`. An entry without keys is exclusive.
    fn conflict(earlier: &Footprint, later: &Footprint) -> bool {
        let shares_key = earlier.keys.iter().any(|key| later.keys.contains(key));
        shares_key || earlier.partitions.intersects(later.partitions) && earlier.keys.is_empty()
    }

    #[test]
    fn conflicting_entries_keep_their_order_across_restarts() {
        for seed in 0..50 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let mut queue = Queue::<()>::new(PARTITIONS);
            let mut unfinished: Vec<(EntryId, Footprint)> = Vec::new();
            let mut jobs = Vec::<(PartitionSet, Vec<EntryId>)>::new();
            let mut parked = Vec::new();

            for step in 0..6000 {
                match rng.random_range(0..7) {
                    0 if step < 2000 => {
                        let mut new = footprint((0..=step % 3).map(|_| rng.random_range(0..40)));
                        if rng.random_ratio(1, 6) {
                            new.keys.clear();
                            unfinished.push((queue.push_exclusive(new.partitions), new));
                        } else {
                            unfinished.push((queue.push_keyed(new.clone(), None), new));
                        }
                    }
                    1 => {
                        for id in parked.drain(..) {
                            if queue.entry(id).is_keyed && rng.random() {
                                queue.unpark(id);
                            } else {
                                queue.resume(id);
                            }
                        }
                    }
                    2 => {
                        // Stuck entries relax the order, so do not let any get that old.
                        queue.ticks = 0;
                        queue.tick();
                    }
                    3 | 4 if !jobs.is_empty() => {
                        let (held, ids) = jobs.swap_remove(rng.random_range(0..jobs.len()));
                        queue.unlock(held);
                        for id in ids {
                            if rng.random_ratio(1, 4) {
                                queue.entry(id).locks.insert(rng.random_range(0..PARTITIONS));
                                parked.push(id);
                            } else {
                                queue.remove(id);
                                unfinished.retain(|(other, _)| *other != id);
                            }
                        }
                    }
                    _ => {
                        let ids = start(&mut queue);
                        let held = ids.iter().flat_map(|id| queue.entries[*id].locks.iter()).collect();
                        assert!(jobs.iter().all(|(other, _)| !other.intersects(held)), "seed {seed}");

                        for id in &ids {
                            let index = unfinished.iter().position(|(other, _)| other == id).unwrap();
                            let (_, later) = &unfinished[index];
                            assert!(!unfinished[..index].iter().any(|(_, earlier)| conflict(earlier, later)));
                        }

                        if !ids.is_empty() {
                            jobs.push((held, ids));
                        }
                    }
                }
            }

            assert!(queue.is_empty() && queue.last_with_key.is_empty(), "seed {seed} left entries behind");
        }
    }

    #[test]
    fn group_takes_only_free_partitions_up_to_its_limit() {
        let mut queue = Queue { group_locks_max: 3, ..Queue::new(PARTITIONS) };
        let busy = queue.push_unordered(PartitionSet::one(2));
        assert_eq!(start(&mut queue), [busy]);

        let ids = [1, 2, 3, 4].map(|key| queue.push_keyed(footprint([key * PARTITIONS, key]), Some(0)));
        for key in 1..50 {
            queue.push_keyed(footprint([key * PARTITIONS + 3]), Some(3));
        }
        assert_eq!(start(&mut queue), [ids[0], ids[2]]);
        assert!(start(&mut queue).is_empty());
    }

    #[test]
    fn parked_entry_blocks_only_its_keys() {
        let mut queue = Queue::new(PARTITIONS);
        let parked = queue.push_keyed(footprint([1]), None);
        assert_eq!(start(&mut queue), [parked]);

        queue.unlock(PartitionSet::one(1));
        queue.push_keyed(footprint([1]), None);
        let other_key = queue.push_keyed(footprint([1 + PARTITIONS]), None);
        assert_eq!(start(&mut queue), [other_key]);
    }

    #[test]
    fn backlog_behind_long_entry_does_not_block_other_partitions() {
        let mut queue = Queue::new(PARTITIONS);
        let long = queue.push_unordered(PartitionSet::one(0));
        queue.entry(long).is_long = true;
        assert_eq!(start(&mut queue), [long]);

        for key in 0..500 {
            queue.push_keyed(footprint([key * PARTITIONS, key * PARTITIONS + 3]), None);
        }
        queue.push_exclusive(PartitionSet::all(PARTITIONS));

        let other = queue.push_keyed(footprint([1, 2]), None);
        assert_eq!(start(&mut queue), [other]);

        let exclusive = queue.push_exclusive(PartitionSet::one(3));
        assert_eq!(start(&mut queue), [exclusive]);
    }

    #[test]
    fn exclusive_entries_do_not_starve_keyed_entry() {
        let mut queue = Queue::new(PARTITIONS);
        let first = queue.push_unordered(PartitionSet::one(0));
        assert_eq!(start(&mut queue), [first]);

        let keyed = queue.push_keyed(footprint([0, 1]), None);
        queue.push_exclusive(PartitionSet::one(1));
        assert!(start(&mut queue).is_empty());

        queue.unlock(PartitionSet::one(0));
        assert_eq!(start(&mut queue), [keyed]);
    }
}
