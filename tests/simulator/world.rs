//! The simulation's event loop, driven by one queue in virtual time and one random number generator.

mod corruption;
mod incidents;
mod stalls;

use super::{
    clock::Clock,
    faults::{Faults, chance},
    member::{Member, PARTITIONS},
    oracle::{self, FinalState, Observation, Outcome},
    policy,
    workload::{self, KEYS, Operation},
};
use crate::payments::model::Coverage;
use bytes::Bytes;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IteratorRandom};
use std::{
    collections::BTreeMap,
    hash::{Hash, Hasher},
    sync::{Arc, atomic::Ordering},
};
use tollgate_cluster::{
    consensus::{FOUNDER, Frame, LogEvent, SnapshotOffer, TICK_MS},
    faulty_disk::CrashRetention as KeepOnDisk,
    replica::CommittedEntry,
};
use tollgate_engine::{call::Target, engine::Visit, expiry::Retention};
use tollgate_schema::{codec::status::Status, ddl, record, ring::Ring, value::Value};
use tollgate_storage::Store;

const CLIENTS: usize = 8;
const TICK_US: i64 = TICK_MS as i64 * 1_000;
const CHAOS_US: i64 = 12_000_000;
/// Time limit for the cluster to converge and serve calls after all faults have healed.
const LIVENESS_US: i64 = 20_000_000;
/// Time limit for a running member to reply to a call, regardless of the state of other members.
const REPLY_DEADLINE_US: i64 = 5_000_000;
const CLIENT_TIMEOUT_US: i64 = 2_000_000;

/// Statistics of a run. The same seed always produces the same report.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) history: u64,
    pub(super) acknowledged: u64,
    pub(super) not_applied: u64,
    pub(super) unknown: u64,
    pub(super) crashes: u64,
    pub(super) tiered_crashes: u64,
    pub(super) failed_snapshots: u64,
    pub(super) stalls: u64,
    pub(super) snapshots: u64,
    pub(super) corruptions: corruption::Corruptions,
    /// Number of corrupt snapshots skipped during recovery.
    pub(super) snapshots_rejected: u64,
    /// Number of retries that received a stored response.
    pub(super) repeated: u64,
    /// Number of snapshots fetched from another member.
    pub(super) fetched: u64,
    pub(super) wiped: u64,
    pub(super) policy: Coverage,
}

/// The kind of operations that the clients send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    Counters,
    Policy,
}

enum Event {
    Tick(usize),
    CheckProgress,
    Deliver { to: usize, incarnation: u32, from: u64, frame: Bytes },
    Fetch { member: usize, incarnation: u32, offer: SnapshotOffer },
    Incident,
    Wake(usize),
    Log { member: usize, incarnation: u32 },
    Client(usize),
    Crash,
    Corrupt,
    Restart(usize),
    NetSplit,
    Heal,
    ClockJump,
    Snapshot,
}

#[derive(Default, Clone)]
struct Client {
    waits_for: Option<(i64, i64)>,
    /// The previous operation, if it can be retried.
    last: Option<i64>,
}

/// The complete simulation state: members, clients, network and client history.
pub(super) struct World {
    workload: Workload,
    now_us: i64,
    queue: BTreeMap<(i64, u64), Event>,
    scheduled: u64,
    rng: SmallRng,
    faults: Faults,
    chaos: bool,
    members: Vec<Member>,
    /// IDs and names of the members that lost their disks.
    wiped_members: Vec<(u64, String)>,
    /// Network reachability, indexed by sender and then receiver.
    connected: Vec<Vec<bool>>,
    clients: Vec<Client>,
    next_operation: i64,
    history: BTreeMap<i64, Observation>,
    /// Entries that any member has seen committed, by log index.
    committed: BTreeMap<u64, CommittedEntry>,
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// Send time of each call that awaits a reply, by member and operation.
    pending_replies: BTreeMap<(usize, i64), i64>,
    hasher: rustc_hash::FxHasher,
    report: Report,
    ring: Arc<Ring>,
    stalls: stalls::Stalls,
}

impl World {
    pub(super) fn new(members: usize, seed: u64) -> World {
        World::with_workload(Workload::Counters, members, seed)
    }

    pub(super) fn with_workload(workload: Workload, members: usize, seed: u64) -> World {
        let mut rng = SmallRng::seed_from_u64(seed);
        let faults = Faults::swarm(&mut rng);
        let registry = Arc::new(match workload {
            Workload::Counters => workload::registry(),
            Workload::Policy => policy::registry(),
        });
        let ring = Arc::new(Ring::new(PARTITIONS));

        // The first member creates the cluster, and the others join while faults are being injected.
        let new = |id| Member::new(id, seed ^ id, registry.clone(), ring.clone());
        let members: Vec<Member> = (FOUNDER..).take(members).map(new).collect();
        let connected = vec![vec![true; members.len()]; members.len()];
        let mut world = World {
            workload,
            now_us: 0,
            queue: BTreeMap::new(),
            scheduled: 0,
            rng,
            stalls: stalls::Stalls::default(),
            faults,
            chaos: true,
            members,
            wiped_members: Vec::new(),
            connected,
            clients: vec![Client::default(); CLIENTS],
            next_operation: 1,
            history: BTreeMap::new(),
            committed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            pending_replies: BTreeMap::new(),
            hasher: rustc_hash::FxHasher::default(),
            report: Report::default(),
            ring,
        };

        world.prepare();
        world
    }

    fn prepare(&mut self) {
        self.schedule(0, Event::CheckProgress);
        for member in 0..self.members.len() {
            self.restart(member);
            self.schedule(member as i64 * 1_000, Event::Tick(member));
        }

        for client in 0..CLIENTS {
            self.schedule(100_000 + client as i64 * 777, Event::Client(client));
        }

        let Faults { crash_every_us, net_split_every_us, clock_jump_every_us, snapshot_every_us, .. } =
            self.faults;
        self.schedule(crash_every_us, Event::Crash);
        self.schedule(2_500_000, Event::Corrupt);
        self.schedule(net_split_every_us, Event::NetSplit);
        self.schedule(self.faults.incident_every_us, Event::Incident);
        self.schedule(clock_jump_every_us, Event::ClockJump);
        self.schedule(snapshot_every_us, Event::Snapshot);
    }

    fn schedule(&mut self, delay_us: i64, event: Event) {
        self.scheduled += 1;
        self.queue.insert((self.now_us + delay_us, self.scheduled), event);
    }

    /// Injects faults, heals them, and checks the result.
    pub(super) fn run(mut self) -> Report {
        self.run_until(CHAOS_US);
        self.heal();

        // Let in-flight calls finish or time out.
        self.run_until(CHAOS_US + CLIENT_TIMEOUT_US);
        let before = self.report.acknowledged;
        self.run_while("the cluster is healthy and serves calls", |world| {
            !world.is_healthy() || world.report.acknowledged < before + 20
        });

        self.check();
        self.report.history = self.hasher.finish();
        self.report
    }

    fn run_while(&mut self, goal: &str, condition: impl Fn(&World) -> bool) {
        let end_us = self.now_us + LIVENESS_US;
        while condition(self) {
            let views = || {
                self.members
                    .iter()
                    .map(|member| member.up.as_ref().map(|up| up.consensus.view()))
                    .collect::<Vec<_>>()
            };
            assert!(self.now_us < end_us, "timed out waiting until {goal}: {:#?}", views());
            self.run_until(self.now_us + 4 * TICK_US);
        }
    }

    /// Returns whether every member is a caught-up voter and no former members remain.
    fn is_healthy(&self) -> bool {
        let mut views =
            self.members.iter().map(|member| member.up.as_ref().map(|up| up.consensus.view().members));
        views.all(|view| view.is_some_and(|nodes| nodes.len() == self.members.len() && nodes[0].is_caught_up))
    }

    fn run_until(&mut self, end_us: i64) {
        while let Some(entry) = self.queue.first_entry() {
            if entry.key().0 > end_us {
                break;
            }

            let ((now_us, _), event) = entry.remove_entry();
            self.now_us = now_us;
            self.handle(event);
        }
        self.now_us = self.now_us.max(end_us);
    }

    /// Returns the time until which a process pause or disk stall delays an event.
    fn delayed_until_us(&self, event: &Event) -> i64 {
        match *event {
            Event::Tick(member) | Event::Deliver { to: member, .. } => self.members[member].paused_until_us,
            Event::Log { member, .. } | Event::Fetch { member, .. } => {
                self.members[member].paused_until_us.max(self.members[member].stalled_until_us)
            }
            _ => 0,
        }
    }

    fn handle(&mut self, event: Event) {
        let wait_us = self.delayed_until_us(&event).max(self.stalls.delayed_until_us(&event, self.now_us))
            - self.now_us;
        if wait_us > 0 {
            self.schedule(wait_us, event);
            return;
        }

        match event {
            Event::Tick(member) => self.tick(member),
            Event::CheckProgress => self.check_progress(),
            Event::Deliver { to: member, incarnation, .. }
            | Event::Log { member, incarnation }
            | Event::Fetch { member, incarnation, .. }
                if self.members[member].up.is_none() || self.members[member].incarnation != incarnation => {}
            Event::Deliver { to, from, frame, .. } => self.deliver(to, from, &frame),
            Event::Fetch { member, offer, .. } => self.fetch(member, offer),
            Event::Log { member, .. } => self.log(member),
            Event::Corrupt => self.corrupt(),
            Event::Client(client) => self.client(client),
            Event::Wake(member) => self.wake(member),
            Event::Restart(member) => self.restart(member),
            Event::Heal => self.heal_network(),
            Event::Crash | Event::NetSplit | Event::ClockJump | Event::Snapshot | Event::Incident
                if !self.chaos => {}
            Event::Incident => {
                self.incident();
                self.schedule(self.faults.incident_every_us, Event::Incident);
            }
            Event::Crash => {
                let member = self.rng.random_range(0..self.members.len());
                self.crash(member);
                self.schedule(self.faults.crash_every_us, Event::Crash);
            }
            Event::NetSplit => self.split_network(),
            Event::ClockJump => {
                Clock::disturb(
                    self.members.iter_mut().map(|member| &mut member.clock).collect(),
                    &mut self.rng,
                );
                self.schedule(self.faults.clock_jump_every_us, Event::ClockJump);
            }
            Event::Snapshot => {
                self.snapshot();
                self.schedule(self.faults.snapshot_every_us, Event::Snapshot);
            }
        }
    }

    fn tick(&mut self, member: usize) {
        self.schedule(TICK_US, Event::Tick(member));
        let may_expire = self.members[member].check_clock(self.now_us);
        let member_us = self.members[member].clock.node_us(self.now_us);
        let Some(up) = self.members[member].running_at(self.now_us) else { return };

        up.consensus.tick();
        up.finish_jobs(member_us);

        // The executor ticks at half the consensus rate, and the snapshot thread polls twice per second.
        let ticks = self.now_us / TICK_US;
        if ticks % 2 == 0 {
            up.engine.tick();
            let retention = Retention {
                stream_rows: u64::MAX,
                sessions_us: 3600 * 1_000_000,
                exports: Vec::new(),
                webhook_backlog_rows: u64::MAX,
            };
            up.engine.expire(member_us, may_expire, &retention);
        }

        if self.chaos && chance(&mut self.rng, 15) {
            up.engine.visit(Visit::once(self.rng.random_range(0..PARTITIONS), |partition| {
                partition.request_digest()
            }));
            up.engine.run_queued(member_us);
        }
        let is_indexing = up.engine.partitions().any(|partition| partition.store().has_unbuilt_indexes());
        if ticks % 20 == 0 && (up.consensus.needs_snapshots() || is_indexing) {
            self.members[member].freeze(Target::All);
        }

        self.pump(member);
    }

    fn deliver(&mut self, to: usize, from: u64, frame: &Bytes) {
        let up = self.members[to].running_at(self.now_us).expect("the member is running");
        up.consensus
            .receive(from, Frame::decode(frame).expect("valid frame"))
            .expect("replicas do not diverge");
        self.pump(to);
    }

    /// Transfers one partition's snapshot, or ends the fetch if it is complete or has failed.
    fn fetch(&mut self, member: usize, offer: SnapshotOffer) {
        self.deliver_log_events(member, false);
        let up = self.members[member].up.as_ref().expect("the member is running");
        let behind = (0..PARTITIONS).find(|&partition| up.snapshots.newest_index(partition) < offer.index);
        let source = self.index_of(offer.member).filter(|&source| self.connected[source][member]);

        if let Some(partition) = behind
            && let Some(source) = source
            && let Some(file) = self.members[source].newest_snapshot(partition)
            && self.members[member].adopt(partition, offer.index, &file).is_ok()
        {
            self.report.fetched += 1;
            self.begin_fetch(member, offer);
        } else if self.members[member].disk.is_crashed() {
            // A member that awaits a snapshot writes no log, so nothing else would notice the power loss.
            return self.crash(member);
        } else {
            let up = self.members[member].running_at(self.now_us).expect("the member is running");
            up.consensus.fetched(behind.is_none()).expect("replicas do not diverge");
        }

        self.pump(member);
    }

    fn begin_fetch(&mut self, member: usize, offer: SnapshotOffer) {
        let delay_us = self.rng.random_range(1..200_000);
        self.schedule(
            delay_us,
            Event::Fetch { member, incarnation: self.members[member].incarnation, offer },
        );
    }

    fn index_of(&self, id: u64) -> Option<usize> {
        self.members.iter().position(|member| member.id == id)
    }

    /// Delivers log events to a member's engine, and checks that they agree with those of other members.
    fn deliver_log_events(&mut self, member: usize, is_behind: bool) {
        let member = &mut self.members[member];
        for event in member.pump(is_behind) {
            if let LogEvent::Commit(entry) = event {
                let first = self.committed.entry(entry.position.index).or_insert_with(|| entry.clone());
                assert_eq!(*first, entry, "a committed entry changed");
            }
        }

        if self.workload == Workload::Policy {
            member.up.as_mut().expect("the member is running").sync_registry();
        }

        let up = member.up.as_ref().expect("the member is running");
        // No read faults are injected, so this would be a bug that a server hides by repairing itself.
        assert!(!up.engine.partitions().any(|partition| partition.has_failed()), "a data file is unreadable");

        if up.consensus.leader_epoch().is_some() {
            assert_eq!(
                *self.leaders.entry(up.consensus.term()).or_insert(member.id),
                member.id,
                "two leaders in one term"
            );
        } else if !is_behind {
            let journal = member.registry().catalog().find("journal").expect("the table exists");
            for partition in up.engine.partitions().filter(|partition| !partition.is_serving()) {
                let high_watermark = up.high_watermarks.end(journal, partition.id);
                assert_eq!(
                    high_watermark,
                    partition.store().stream_bounds(journal).1,
                    "the high watermark must cover every committed row"
                );
            }
        }
    }

    fn log(&mut self, member: usize) {
        if self.chaos && chance(&mut self.rng, self.faults.disk_failure) {
            let next = self.members[member].disk.operations() + self.rng.random_range(1..4);
            if self.rng.random_bool(0.5) {
                self.members[member].disk.fail_at(next)
            } else {
                self.members[member].disk.crash_at(next)
            }
        }

        match self.members[member].write_log() {
            Ok(()) => self.pump(member),
            // A failed write or sync ends the process.
            Err(_) => self.crash(member),
        }
    }

    /// Runs a member's pending work, sends its messages, schedules a log write if needed, and collects its
    /// replies.
    fn pump(&mut self, member: usize) {
        let is_behind = self.stalls.blocks_calls(member, self.now_us)
            || self.chaos && chance(&mut self.rng, self.faults.executor_lag);
        self.deliver_log_events(member, is_behind);

        let actions = &mut self.members[member].up.as_mut().expect("the member is running").actions;
        let frames = std::mem::take(&mut actions.frames);
        let fetch = actions.fetch.take();
        for (to, frame) in frames.iter() {
            self.send(member, *to, frame);
        }

        if let Some(offer) = fetch {
            self.begin_fetch(member, offer);
        }

        let incarnation = self.members[member].incarnation;
        let up = self.members[member].up.as_mut().expect("the member is running");
        if !up.disk_busy && !up.actions.appends.is_empty() {
            up.disk_busy = true;
            let disk_us =
                self.rng.random_range(1..=self.faults.disk_us * 2) + self.stalls.sync_delay_us(self.now_us);
            self.schedule(disk_us, Event::Log { member, incarnation });
        }

        self.replies(member);
        match self.members[member].write_snapshots() {
            Ok(count) => self.report.snapshots += u64::from(count),
            // A real server tolerates a failed snapshot, but this disk is broken and would soon crash the
            // member anyway.
            Err(error) => {
                assert!(self.faults.disk_failure > 0, "{error:#}");
                self.report.failed_snapshots += 1;
                self.crash(member);
            }
        }
    }

    fn send(&mut self, from: usize, to: u64, frame: &Frame) {
        let Some(to) = self.index_of(to) else { return };
        let mut bytes = Vec::new();
        frame.encode(&mut bytes);
        self.corrupt_in_transit(frame, &mut bytes);
        bytes.hash(&mut self.hasher);

        let copies = if self.chaos && chance(&mut self.rng, self.faults.duplication) { 2 } else { 1 };
        for _ in 0..copies {
            let lost = self.chaos && chance(&mut self.rng, self.faults.loss);
            if lost || !self.connected[from][to] {
                continue;
            }

            let tail = if chance(&mut self.rng, 20) { self.faults.delay_tail } else { 1 };
            let delay_us = self.rng.random_range(1..=self.faults.delay_us * 2) * tail;
            let incarnation = self.members[to].incarnation;
            self.schedule(
                delay_us,
                Event::Deliver {
                    to,
                    incarnation,
                    from: self.members[from].id,
                    frame: Bytes::from(bytes.clone()),
                },
            );
        }
    }

    fn crash(&mut self, member: usize) {
        if self.members[member].up.is_none() {
            return;
        }

        // Replies sent before the crash still reach their clients.
        self.replies(member);
        self.count_repeated(member);
        self.report.crashes += 1;
        self.report.tiered_crashes += u64::from(stores(&self.members[member]).any(Store::is_tiered));

        let retention =
            [KeepOnDisk::Durable, KeepOnDisk::Subset, KeepOnDisk::Everything][self.rng.random_range(0..3)];
        let seed = self.rng.random();
        self.members[member].crash(retention, seed);
        self.pending_replies.retain(|&(owner, _), _| owner != member);

        // Peers notice a process crash through closed connections, but a power failure is silent.
        if matches!(retention, KeepOnDisk::Everything) {
            self.notify_disconnect(member);
        }

        let down_us = self.rng.random_range(1_000..2_000_000);
        self.schedule(down_us, Event::Restart(member));
    }

    fn count_repeated(&mut self, member: usize) {
        let up = self.members[member].up.as_ref().expect("the member is running");
        self.report.repeated += up.inbox.repeated.swap(0, Ordering::Relaxed);
    }

    fn restart(&mut self, member: usize) {
        if self.members[member].up.is_none() {
            let seed = self.rng.random();
            if chance(&mut self.rng, self.faults.snapshot_corruption) {
                self.members[member].corrupt_snapshot(&mut self.rng);
            }

            self.members[member].start(seed);
            self.introduce_all();
            self.report.snapshots_rejected +=
                self.members[member].up.as_ref().expect("the member is running").snapshots_rejected;
            self.pump(member);
        }
    }

    fn split_network(&mut self) {
        for from in 0..self.members.len() {
            for to in 0..self.members.len() {
                self.connected[from][to] = from == to || self.rng.random_bool(0.5);
            }
        }

        let duration_us = self.rng.random_range(100_000..3_000_000);
        self.schedule(duration_us, Event::Heal);
        self.schedule(self.faults.net_split_every_us, Event::NetSplit);
    }

    fn heal_network(&mut self) {
        for row in &mut self.connected {
            row.fill(true);
        }
    }

    fn snapshot(&mut self) {
        let member = self.rng.random_range(0..self.members.len());
        // Sometimes snapshot only one partition, so that snapshot positions differ.
        let single = Target::Partition(self.rng.random_range(0..PARTITIONS));
        if self.members[member].running_at(self.now_us).is_some() {
            if self.faults.disk_failure > 0 && chance(&mut self.rng, 50) {
                let disk = &self.members[member].disk;
                disk.crash_at(disk.operations() + self.rng.random_range(1..40));
            }

            self.members[member].freeze(if self.rng.random() { single } else { Target::All });
            self.pump(member);
        }
    }

    fn client(&mut self, client: usize) {
        if let Some((number, since_us)) = self.clients[client].waits_for {
            if self.now_us - since_us < CLIENT_TIMEOUT_US {
                self.schedule(CLIENT_TIMEOUT_US / 4, Event::Client(client));
                return;
            }

            self.report.unknown += 1;
            number.hash(&mut self.hasher);
            self.clients[client].waits_for = None;
        }

        let think_us = self.rng.random_range(1_000..60_000);
        self.schedule(think_us, Event::Client(client));

        // Clients usually retry an idempotent call that failed or timed out, and occasionally one that
        // completed.
        if let Some(number) = self.clients[client].last.take() {
            let observed = &self.history[&number];
            let retry_chance = match observed.outcome {
                Outcome::Unknown | Outcome::NotApplied => 900,
                Outcome::Done(_) | Outcome::Aborted => 50,
            };
            if chance(&mut self.rng, retry_chance) {
                self.submit(client, observed.operation, Some(number));
                return;
            }
        }

        if self.workload == Workload::Policy {
            let operation = policy::choose(&mut self.rng, self.next_operation, &self.history);
            self.submit(client, operation, None);
            return;
        }

        let key = self.rng.random_range(0..=KEYS);
        let choice = self.rng.random_range(0..100);
        let operation = match choice {
            0..45 => Operation::Append { key },
            45..65 => Operation::Pair { key, other: (key + 1 + choice % KEYS) % (KEYS + 1) },
            65..95 => Operation::Read { key },
            _ => Operation::Everywhere,
        };
        self.submit(client, operation, None);
    }

    /// Sends an operation to a member. For a retry, `retry_of` is the original operation number.
    fn submit(&mut self, client: usize, operation: Operation, retry_of: Option<i64>) {
        // Clients usually pick a member that considers itself the leader.
        let leader =
            (0..self.members.len()).filter(|&index| self.members[index].serves()).choose(&mut self.rng);
        let random_member = self.rng.random_range(0..self.members.len());
        let member = match leader {
            Some(leader) if self.rng.random_bool(0.9) => leader,
            _ => random_member,
        };
        self.submit_to(client, member, operation, retry_of);
    }

    fn submit_to(&mut self, client: usize, member: usize, operation: Operation, retry_of: Option<i64>) {
        let target = match operation {
            Operation::Everywhere
            | Operation::Pair { .. }
            | Operation::Decide { .. }
            | Operation::Label { .. }
            | Operation::Deploy => Target::All,
            Operation::Append { key } | Operation::Read { key } => {
                Target::Partition(self.ring.partition_of_int(key))
            }
        };

        // A new leader may have outdated rules until all its partitions have caught up.
        let awaits_rules = self.workload == Workload::Policy && !self.members[member].serves();
        if self.members[member].running_at(self.now_us).is_none()
            || awaits_rules
            || self.stalls.blocks_calls(member, self.now_us)
        {
            self.clients[client].last = retry_of;
            return;
        }

        let number = retry_of.unwrap_or(self.next_operation);
        match retry_of {
            Some(number) => {
                self.history.get_mut(&number).expect("a retried operation is in the history").record_retry()
            }
            None => {
                self.next_operation += 1;
                self.history.insert(number, Observation::new(operation, self.now_us));
            }
        }
        self.execute(client, member, operation, number, target);
    }

    fn execute(&mut self, client: usize, member: usize, operation: Operation, number: i64, target: Target) {
        self.clients[client].last = operation.is_keyed(number).then_some(number);
        self.clients[client].waits_for = Some((number, self.now_us));
        self.pending_replies.insert((member, number), self.now_us);

        let sink = self.members[member].up.as_ref().expect("the member is running").inbox.clone();
        let batch = workload::batch(self.members[member].registry(), operation, number, target, sink);
        let now_us = self.now_us;
        if self.chaos && chance(&mut self.rng, 150) {
            self.members[member].call_slowly(batch, now_us)
        } else {
            self.members[member].call(&batch, now_us)
        }

        self.pump(member);
    }

    fn replies(&mut self, member: usize) {
        for reply in self.members[member].take_replies() {
            reply.hash(&mut self.hasher);
            let (number, status, result) = reply;
            let Member { paused_until_us, stalled_until_us, .. } = self.members[member];
            let sent_us = self.pending_replies.remove(&(member, number)).unwrap_or(self.now_us);
            let waited_us = self.now_us
                - sent_us.max(paused_until_us).max(stalled_until_us).max(self.stalls.end_us(member));
            assert!(waited_us <= REPLY_DEADLINE_US, "the reply to operation {number} took {waited_us} us");

            let observed = self.history.get_mut(&number).expect("every reply belongs to a known operation");
            let outcome = match (Status::from_code(status), result) {
                (Some(Status::Success), Some(value)) => Outcome::Done(value),
                (Some(Status::ServerUnavailable), None) => Outcome::NotApplied,
                (Some(Status::ResponseUnknown), None) => Outcome::Unknown,
                (Some(Status::UserAbort), None) => Outcome::Aborted,
                other => panic!("operation {number}: {other:?}"),
            };

            observed.record_reply(number, outcome, self.now_us);
            match outcome {
                Outcome::Done(_) => self.report.acknowledged += 1,
                Outcome::NotApplied => self.report.not_applied += 1,
                _ => {}
            }

            for client in &mut self.clients {
                if client.waits_for.is_some_and(|(waiting, _)| waiting == number) {
                    client.waits_for = None;
                }
            }
        }
    }

    fn heal(&mut self) {
        self.chaos = false;
        self.heal_network();

        for member in 0..self.members.len() {
            self.members[member].clock = Clock::skewed(0);
            self.schedule(0, Event::Restart(member));
        }
    }

    fn check(&mut self) {
        // Stop the clients, and let the log and the network drain.
        self.queue.retain(|_, event| !matches!(event, Event::Client(_)));
        self.run_while("every call has a reply and all members are idle", |world| {
            let applied = |member: &Member| {
                member
                    .up
                    .as_ref()
                    .map(|up| up.engine.partitions().map(|partition| partition.applied_index()).min())
            };
            let is_idle = |member: &Member| {
                applied(member) == applied(&world.members[0])
                    && member.up.as_ref().is_some_and(|up| up.engine.is_settled())
            };
            let leaders = world.members.iter().filter(|member| member.serves()).count();

            leaders != 1
                || !world.pending_replies.is_empty()
                || !world.members.iter().all(is_idle)
                || has_recent_rows(&world.members[0])
        });

        let states: Vec<Vec<u64>> = self.members.iter().map(digests).collect();
        for member in 0..self.members.len() {
            self.count_repeated(member);
        }
        assert!(states.iter().all(|state| *state == states[0]), "the members diverged: {states:?}");

        let partitions = || self.members.iter().map(|member| stores(member).collect::<Vec<_>>());
        for store in partitions().flatten() {
            workload::check_schema(store);
        }
        let schemas = || {
            partitions().map(|stores| {
                stores.into_iter().map(|store| ddl::render(store.catalog())).collect::<Vec<_>>()
            })
        };
        assert!(
            schemas().all(|schema| Some(schema) == schemas().next()),
            "the members have different schemas"
        );

        let final_state = final_state(&self.members[0]);
        oracle::check(&self.history, &final_state);
        if self.workload == Workload::Policy {
            self.check_policy();
        }
    }

    fn check_policy(&mut self) {
        let engine = &self.members[0].up.as_ref().expect("the member is running").engine;
        let end_us = engine.partitions().map(|partition| partition.last_timestamp_us()).fold(0, i64::max);
        self.report.policy = policy::check(&self.history, &Vec::from_iter(stores(&self.members[0])), end_us);

        self.run_while("all events have expired", |world| {
            world.members.iter().flat_map(stores).any(policy::has_events)
        });
    }
}

fn stores(member: &Member) -> impl Iterator<Item = &Store> {
    member
        .up
        .as_ref()
        .expect("all members are running")
        .engine
        .partitions()
        .map(|partition| partition.store())
}

fn has_recent_rows(member: &Member) -> bool {
    stores(member).any(|store| store.count(store.catalog().find("recent").expect("the table exists")) > 0)
}

fn digests(member: &Member) -> Vec<u64> {
    stores(member).map(Store::state_digest).collect()
}

fn final_state(member: &Member) -> FinalState {
    let catalog = member.registry().catalog();
    let journal_table = catalog.find("journal").expect("the table exists");
    let everywhere_table = catalog.find("everywhere").expect("the table exists");
    let recent_table = catalog.find("recent").expect("the table exists");
    let integer = |value: &Value| value.as_integer().expect("a BIGINT");

    let mut last = FinalState { journal: Vec::new(), everywhere: Default::default(), expired: 0 };
    for partition in member.up.as_ref().expect("all members are running").engine.partitions() {
        let store = partition.store();
        last.expired += store.count(recent_table);
        for (_, _, row) in store.stream_read(journal_table, 0, usize::MAX) {
            let values = record::decode_row(catalog.table(journal_table), row.row());
            last.journal.push((integer(&values[0]), integer(&values[1]), integer(&values[2])));
        }

        for row in store.scan(everywhere_table) {
            let operation = record::decode_row(catalog.table(everywhere_table), row.row());
            last.everywhere.insert(integer(&operation[0]));
        }
    }

    last
}
