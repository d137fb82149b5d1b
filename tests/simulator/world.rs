//! The simulated world: one queue of events in virtual time, one generator of chance.

mod corruption;
mod incidents;
mod stalls;

use super::{
    clock::Clock,
    faults::{Faults, chance},
    member::{Member, PARTITIONS},
    oracle::{self, Final, Outcome, Seen},
    workload::{self, KEYS, Operation},
};
use bytes::Bytes;
use rand::{Rng, SeedableRng, rngs::SmallRng, seq::IteratorRandom};
use std::{
    collections::BTreeMap,
    hash::{Hash, Hasher},
    sync::{Arc, atomic::Ordering},
};
use tollgate_cluster::{
    consensus::{FOUNDER, Frame, LogEvent, SnapshotOffer, TICK_MS},
    disk::CrashRetention as KeepOnDisk,
    replica::CommittedEntry,
};
use tollgate_engine::{call::Target, expiry::Retention};
use tollgate_schema::{codec::status::Status, ddl, record, ring::Ring, value::Value};
use tollgate_storage::Store;

const CLIENTS: usize = 8;
const TICK_US: i64 = TICK_MS as i64 * 1_000;
const CHAOS_US: i64 = 12_000_000;
/// After everything has healed, the members must agree and answer within this time.
const LIVENESS_US: i64 = 20_000_000;
/// A member that runs answers every call within this time, whatever happens to the others.
const ANSWER_US: i64 = 5_000_000;
const CLIENT_WAITS_US: i64 = 2_000_000;

/// What a run came to; equal for equal seeds.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) history: u64,
    pub(super) acknowledged: u64,
    pub(super) not_applied: u64,
    pub(super) unknown: u64,
    pub(super) crashes: u64,
    pub(super) stalls: u64,
    pub(super) snapshots: u64,
    pub(super) corruptions: corruption::Corruptions,
    /// Damaged ones that were passed over.
    pub(super) refused: u64,
    /// Calls that were asked for again and got the answer that was stored.
    pub(super) repeated: u64,
    /// Snapshots that came from another member.
    pub(super) fetched: u64,
    pub(super) wiped: u64,
}

enum Event {
    Tick(usize),
    CheckProgress,
    Deliver { to: usize, life: u32, from: u64, frame: Bytes },
    Fetch { member: usize, life: u32, offer: SnapshotOffer },
    Incident,
    Wake(usize),
    Log { member: usize, life: u32 },
    Client(usize),
    Crash,
    Corrupt,
    Restart(usize),
    Cut,
    Heal,
    ClockJump,
    Snapshot,
}

#[derive(Default, Clone)]
struct Client {
    waits_for: Option<(i64, i64)>,
    /// The call before, if it may be asked for again.
    last: Option<i64>,
}

/// The members, the clients, the network between them, and what clients have seen.
pub(super) struct World {
    now_us: i64,
    queue: BTreeMap<(i64, u64), Event>,
    scheduled: u64,
    rng: SmallRng,
    faults: Faults,
    chaos: bool,
    members: Vec<Member>,
    /// Id and name of those whose disks are lost.
    former: Vec<(u64, String)>,
    /// Whether messages from one member to another pass.
    connected: Vec<Vec<bool>>,
    clients: Vec<Client>,
    next_operation: i64,
    history: BTreeMap<i64, Seen>,
    /// What any member has heard to be committed, by index.
    committed: BTreeMap<u64, CommittedEntry>,
    /// Who led, by term.
    leaders: BTreeMap<u64, u64>,
    /// Since when each member owes an answer to each call.
    owed: BTreeMap<(usize, i64), i64>,
    hasher: rustc_hash::FxHasher,
    report: Report,
    ring: Arc<Ring>,
    stalls: stalls::Stalls,
}

impl World {
    pub(super) fn new(members: usize, seed: u64) -> World {
        let mut rng = SmallRng::seed_from_u64(seed);
        let faults = Faults::swarm(&mut rng);
        let registry = Arc::new(workload::registry());
        let ring = Arc::new(Ring::new(PARTITIONS));
        // The first one founds the cluster, and the others join it amid the chaos.
        let new = |id| Member::new(id, seed ^ id, registry.clone(), ring.clone());
        let members: Vec<Member> = (FOUNDER..).take(members).map(new).collect();
        let connected = vec![vec![true; members.len()]; members.len()];
        let mut world = World {
            now_us: 0,
            queue: BTreeMap::new(),
            scheduled: 0,
            rng,
            stalls: stalls::Stalls::default(),
            faults,
            chaos: true,
            members,
            former: Vec::new(),
            connected,
            clients: vec![Client::default(); CLIENTS],
            next_operation: 1,
            history: BTreeMap::new(),
            committed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            owed: BTreeMap::new(),
            hasher: rustc_hash::FxHasher::default(),
            report: Report::default(),
            ring,
        };
        world.prepare();
        world
    }

    fn prepare(&mut self) {
        self.at(0, Event::CheckProgress);
        for member in 0..self.members.len() {
            self.restart(member);
            self.at(member as i64 * 1_000, Event::Tick(member));
        }
        for client in 0..CLIENTS {
            self.at(100_000 + client as i64 * 777, Event::Client(client));
        }
        let Faults { crash_every_us, cut_every_us, clock_jump_every_us, snapshot_every_us, .. } = self.faults;
        self.at(crash_every_us, Event::Crash);
        self.at(2_500_000, Event::Corrupt);
        self.at(cut_every_us, Event::Cut);
        self.at(self.faults.incident_every_us, Event::Incident);
        self.at(clock_jump_every_us, Event::ClockJump);
        self.at(snapshot_every_us, Event::Snapshot);
    }

    fn at(&mut self, delay_us: i64, event: Event) {
        self.scheduled += 1;
        self.queue.insert((self.now_us + delay_us, self.scheduled), event);
    }

    /// Chaos, then healing, then the checks.
    pub(super) fn run(mut self) -> Report {
        self.run_until(CHAOS_US);
        self.heal();
        // Long enough for what was under way to end.
        self.run_until(CHAOS_US + CLIENT_WAITS_US);
        let before = self.report.acknowledged;
        self.run_while("the cluster is whole and answers", |world| {
            !world.is_whole() || world.report.acknowledged < before + 20
        });
        self.check();
        self.report.history = self.hasher.finish();
        self.report
    }

    fn run_while(&mut self, goal: &str, goes_on: impl Fn(&World) -> bool) {
        let end_us = self.now_us + LIVENESS_US;
        while goes_on(self) {
            let views = || {
                self.members.iter().map(|m| m.up.as_ref().map(|up| up.consensus.view())).collect::<Vec<_>>()
            };
            assert!(self.now_us < end_us, "after everything has healed, {goal}: {:#?}", views());
            self.run_until(self.now_us + 4 * TICK_US);
        }
    }

    /// Whether every member is a voter that has caught up, and knows of no other.
    fn is_whole(&self) -> bool {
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

    /// Until when an event has to wait for its member's process, or for that one's disk.
    fn held_until_us(&self, event: &Event) -> i64 {
        match *event {
            Event::Tick(member) | Event::Deliver { to: member, .. } => self.members[member].paused_until_us,
            Event::Log { member, .. } | Event::Fetch { member, .. } => {
                self.members[member].paused_until_us.max(self.members[member].stalled_until_us)
            }
            _ => 0,
        }
    }

    fn handle(&mut self, event: Event) {
        let wait_us =
            self.held_until_us(&event).max(self.stalls.held_until_us(&event, self.now_us)) - self.now_us;
        if wait_us > 0 {
            return self.at(wait_us, event);
        }
        match event {
            Event::Tick(member) => self.tick(member),
            Event::CheckProgress => self.check_progress(),
            Event::Deliver { to: member, life, .. }
            | Event::Log { member, life }
            | Event::Fetch { member, life, .. }
                if self.members[member].up.is_none() || self.members[member].life != life => {}
            Event::Deliver { to, from, frame, .. } => self.deliver(to, from, &frame),
            Event::Fetch { member, offer, .. } => self.fetch(member, offer),
            Event::Log { member, .. } => self.log(member),
            Event::Corrupt => self.corrupt(),
            Event::Client(client) => self.client(client),
            Event::Wake(member) => self.wake(member),
            Event::Restart(member) => self.restart(member),
            Event::Heal => self.connected.iter_mut().for_each(|row| row.fill(true)),
            Event::Crash | Event::Cut | Event::ClockJump | Event::Snapshot | Event::Incident
                if !self.chaos => {}
            Event::Incident => {
                self.incident();
                self.at(self.faults.incident_every_us, Event::Incident);
            }
            Event::Crash => {
                let member = self.rng.random_range(0..self.members.len());
                self.crash(member);
                self.at(self.faults.crash_every_us, Event::Crash);
            }
            Event::Cut => self.cut(),
            Event::ClockJump => {
                Clock::disturb(
                    self.members.iter_mut().map(|member| &mut member.clock).collect(),
                    &mut self.rng,
                );
                self.at(self.faults.clock_jump_every_us, Event::ClockJump);
            }
            Event::Snapshot => {
                self.snapshot();
                self.at(self.faults.snapshot_every_us, Event::Snapshot);
            }
        }
    }

    fn tick(&mut self, member: usize) {
        self.at(TICK_US, Event::Tick(member));
        let may_expire = self.members[member].check_clock(self.now_us);
        let member_us = self.members[member].clock.node_us(self.now_us);
        let Some(up) = self.members[member].at(self.now_us) else { return };
        up.consensus.tick();
        // An executor ticks half as often, the snapshot thread looks twice a second.
        let ticks = self.now_us / TICK_US;
        if ticks % 2 == 0 {
            up.core.tick();
            let keep =
                Retention { stream_rows: u64::MAX, sessions_us: 3600 * 1_000_000, exports: Vec::new() };
            up.core.expire(member_us, may_expire, &keep);
        }
        if self.chaos && chance(&mut self.rng, 15) {
            up.core.partition_mut(self.rng.random_range(0..PARTITIONS)).expect("it has all").compare();
        }
        if ticks % 20 == 0 && up.consensus.needs_snapshots() {
            self.members[member].freeze(Target::All);
        }
        self.pump(member);
    }

    fn deliver(&mut self, to: usize, from: u64, frame: &Bytes) {
        let up = self.members[to].at(self.now_us).expect("it runs");
        up.consensus.receive(from, Frame::decode(frame).expect("as it was sent")).expect("no copy goes bad");
        self.pump(to);
    }

    /// One partition's snapshot arrives, or the fetch ends.
    fn fetch(&mut self, member: usize, offer: SnapshotOffer) {
        self.hear(member, false);
        let up = self.members[member].up.as_ref().expect("it is up");
        let behind = (0..PARTITIONS).find(|&partition| up.snapshots.newest_index(partition) < offer.index);
        let source = self.place_of(offer.member).filter(|&source| self.connected[source][member]);
        if let Some((partition, source)) = behind.zip(source)
            && let Some(file) = self.members[source].newest_snapshot(partition)
            && self.members[member].adopt(partition, offer.index, &file).is_ok()
        {
            self.report.fetched += 1;
            self.begin_fetch(member, offer);
        } else {
            let up = self.members[member].at(self.now_us).expect("it runs");
            up.consensus.fetched(behind.is_none()).expect("no copy goes bad");
        }
        self.pump(member);
    }

    fn begin_fetch(&mut self, member: usize, offer: SnapshotOffer) {
        let delay_us = self.rng.random_range(1..200_000);
        self.at(delay_us, Event::Fetch { member, life: self.members[member].life, offer });
    }

    fn place_of(&self, id: u64) -> Option<usize> {
        self.members.iter().position(|member| member.id == id)
    }

    /// Has a member's engine hear the log, and compares that with what the others have heard.
    fn hear(&mut self, member: usize, is_behind: bool) {
        let member = &mut self.members[member];
        for event in member.pump(is_behind) {
            if let LogEvent::Commit(entry) = event {
                let first = self.committed.entry(entry.position.index).or_insert_with(|| entry.clone());
                assert_eq!(*first, entry, "nothing that is committed changes");
            }
        }
        let up = member.up.as_ref().expect("it is up");
        if up.consensus.tenure().is_some() {
            assert_eq!(
                *self.leaders.entry(up.consensus.term()).or_insert(member.id),
                member.id,
                "a term has one leader"
            );
        } else if !is_behind {
            let journal = member.registry().catalog().find("journal").expect("in the DDL");
            for partition in up.core.partitions().filter(|partition| !partition.serves()) {
                let told = up.high_watermarks.end(journal, partition.id);
                assert_eq!(
                    told,
                    partition.store().stream_bounds(journal).1,
                    "readers hear of every committed row"
                );
            }
        }
    }

    fn log(&mut self, member: usize) {
        if self.chaos && chance(&mut self.rng, self.faults.disk_failure) {
            let next = self.members[member].disk.operations() + self.rng.random_range(1..4);
            match self.rng.random_bool(0.5) {
                true => self.members[member].disk.fail_at(next),
                false => self.members[member].disk.crash_at(next),
            }
        }
        match self.members[member].write_log() {
            Ok(()) => self.pump(member),
            // A failed write or sync ends the process.
            Err(_) => self.crash(member),
        }
    }

    /// Lets a member do what it can, sends what it says, starts a log write if one is due, and takes its
    /// replies.
    fn pump(&mut self, member: usize) {
        let is_behind = self.stalls.blocks_calls(member, self.now_us)
            || self.chaos && chance(&mut self.rng, self.faults.executor_lag);
        self.hear(member, is_behind);
        let actions = &mut self.members[member].up.as_mut().expect("it is up").actions;
        let (frames, fetch) = (std::mem::take(&mut actions.frames), actions.fetch.take());
        frames.iter().for_each(|(to, frame)| self.send(member, *to, frame));
        fetch.into_iter().for_each(|offer| self.begin_fetch(member, offer));
        let (life, up) = (self.members[member].life, self.members[member].up.as_mut().expect("it is up"));
        if !up.disk_busy && !up.actions.appends.is_empty() {
            up.disk_busy = true;
            let disk_us =
                self.rng.random_range(1..=self.faults.disk_us * 2) + self.stalls.sync_delay_us(self.now_us);
            self.at(disk_us, Event::Log { member, life });
        }
        self.replies(member);
        match self.members[member].write_snapshots() {
            Ok(count) => self.report.snapshots += u64::from(count),
            // The server would go on without the snapshot; this disk is broken, so the process will end soon.
            Err(_) => self.crash(member),
        }
    }

    fn send(&mut self, from: usize, to: u64, frame: &Frame) {
        let Some(to) = self.place_of(to) else { return };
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
            let life = self.members[to].life;
            self.at(
                delay_us,
                Event::Deliver { to, life, from: self.members[from].id, frame: Bytes::from(bytes.clone()) },
            );
        }
    }

    fn crash(&mut self, member: usize) {
        if self.members[member].up.is_none() {
            return;
        }
        // Replies that had left before it died did leave.
        self.replies(member);
        self.count_repeated(member);
        self.report.crashes += 1;
        let keep =
            [KeepOnDisk::Durable, KeepOnDisk::Subset, KeepOnDisk::Everything][self.rng.random_range(0..3)];
        let seed = self.rng.random();
        self.members[member].crash(keep, seed);
        self.owed.retain(|&(debtor, _), _| debtor != member);
        // Of a machine that lost power nobody hears.
        if matches!(keep, KeepOnDisk::Everything) {
            self.tell_gone(member);
        }
        let down_us = self.rng.random_range(1_000..2_000_000);
        self.at(down_us, Event::Restart(member));
    }

    fn count_repeated(&mut self, member: usize) {
        let up = self.members[member].up.as_ref().expect("it is up");
        self.report.repeated += up.inbox.repeated.swap(0, Ordering::Relaxed);
    }

    fn restart(&mut self, member: usize) {
        if self.members[member].up.is_none() {
            let seed = self.rng.random();
            if chance(&mut self.rng, self.faults.damage) {
                self.members[member].damage(&mut self.rng);
            }
            self.members[member].start(seed);
            self.introduce_all();
            self.report.refused += self.members[member].up.as_ref().expect("it started").snapshots_refused;
            self.pump(member);
        }
    }

    fn cut(&mut self) {
        for from in 0..self.members.len() {
            for to in 0..self.members.len() {
                self.connected[from][to] = from == to || self.rng.random_bool(0.5);
            }
        }
        let cut_us = self.rng.random_range(100_000..3_000_000);
        self.at(cut_us, Event::Heal);
        self.at(self.faults.cut_every_us, Event::Cut);
    }

    fn snapshot(&mut self) {
        let member = self.rng.random_range(0..self.members.len());
        // Partitions have snapshots at positions of their own.
        let one = Target::Partition(self.rng.random_range(0..PARTITIONS));
        if self.members[member].at(self.now_us).is_some() {
            self.members[member].freeze(if self.rng.random() { one } else { Target::All });
            self.pump(member);
        }
    }

    fn client(&mut self, client: usize) {
        if let Some((number, since_us)) = self.clients[client].waits_for {
            if self.now_us - since_us < CLIENT_WAITS_US {
                return self.at(CLIENT_WAITS_US / 4, Event::Client(client));
            }
            self.report.unknown += 1;
            number.hash(&mut self.hasher);
            self.clients[client].waits_for = None;
        }
        let think_us = self.rng.random_range(1_000..60_000);
        self.at(think_us, Event::Client(client));
        // Whoever does not know whether a call was done asks again, if the call has an identity; sometimes
        // even if it was answered.
        if let Some(number) = self.clients[client].last.take() {
            let seen = &self.history[&number];
            let asks = match seen.outcome {
                Outcome::Unknown | Outcome::NotApplied => 900,
                Outcome::Done(_) | Outcome::Aborted => 50,
            };
            if chance(&mut self.rng, asks) {
                return self.ask_somewhere(client, seen.operation, Some(number));
            }
        }
        let (key, choice) = (self.rng.random_range(0..=KEYS), self.rng.random_range(0..100));
        let operation = match choice {
            0..65 => Operation::Append { key },
            65..95 => Operation::Read { key },
            _ => Operation::Everywhere,
        };
        self.ask_somewhere(client, operation, None);
    }

    /// `again`: the number the operation has already.
    fn ask_somewhere(&mut self, client: usize, operation: Operation, again: Option<i64>) {
        // Clients mostly ask a member that believes it leads, and sometimes another.
        let leader = (0..self.members.len()).filter(|&m| self.members[m].serves()).choose(&mut self.rng);
        let anyone = self.rng.random_range(0..self.members.len());
        let member = leader.filter(|_| self.rng.random_bool(0.9)).unwrap_or(anyone);
        self.ask_member(client, member, operation, again);
    }

    fn ask_member(&mut self, client: usize, member: usize, operation: Operation, again: Option<i64>) {
        let target = match operation {
            Operation::Everywhere => Target::All,
            Operation::Append { key } | Operation::Read { key } => {
                Target::Partition(self.ring.partition_of_int(key))
            }
        };
        if self.members[member].at(self.now_us).is_none() || self.stalls.blocks_calls(member, self.now_us) {
            self.clients[client].last = again;
            return;
        }
        let number = again.unwrap_or(self.next_operation);
        match again {
            Some(number) => self.history.get_mut(&number).expect("it was asked for").again(),
            None => {
                self.next_operation += 1;
                self.history.insert(number, Seen::new(operation, self.now_us));
            }
        }
        self.ask(client, member, operation, number, target);
    }

    fn ask(&mut self, client: usize, member: usize, operation: Operation, number: i64, target: Target) {
        self.clients[client].last = Some(number).filter(|&number| operation.is_keyed(number));
        self.clients[client].waits_for = Some((number, self.now_us));
        self.owed.insert((member, number), self.now_us);
        let sink = self.members[member].up.as_ref().expect("it is up").inbox.clone();
        let batch = workload::batch(self.members[member].registry(), operation, number, target, sink);
        let now_us = self.now_us;
        self.members[member].call(&batch, now_us);
        self.pump(member);
    }

    fn replies(&mut self, member: usize) {
        for reply in self.members[member].take_replies() {
            reply.hash(&mut self.hasher);
            let (number, status, answer) = reply;
            let Member { paused_until_us, stalled_until_us, .. } = self.members[member];
            let asked_us = self.owed.remove(&(member, number)).unwrap_or(self.now_us);
            let waited_us = self.now_us
                - asked_us.max(paused_until_us).max(stalled_until_us).max(self.stalls.end_us(member));
            assert!(waited_us <= ANSWER_US, "operation {number} was answered after {waited_us} us");
            let seen = self.history.get_mut(&number).expect("a reply to a call");
            let outcome = match (Status::from_code(status), answer) {
                (Some(Status::Success), Some(value)) => Outcome::Done(value),
                (Some(Status::ServerUnavailable), None) => Outcome::NotApplied,
                (Some(Status::ResponseUnknown), None) => Outcome::Unknown,
                (Some(Status::UserAbort), None) => Outcome::Aborted,
                other => panic!("operation {number}: {other:?}"),
            };
            seen.answered(number, outcome, self.now_us);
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
        self.connected.iter_mut().for_each(|row| row.fill(true));
        for member in 0..self.members.len() {
            self.members[member].clock = Clock::skewed(0);
            self.at(0, Event::Restart(member));
        }
    }

    fn check(&mut self) {
        // Clients stop; the log and the network come to rest.
        self.queue.retain(|_, event| !matches!(event, Event::Client(_)));
        self.run_while("every call is answered and the members come to rest", |world| {
            let applied = |member: &Member| {
                member.up.as_ref().map(|up| up.core.partitions().map(|p| p.applied_index()).min())
            };
            let is_at_rest = |member: &Member| {
                applied(member) == applied(&world.members[0])
                    && member.up.as_ref().is_some_and(|up| up.core.is_settled())
            };
            let leaders = world.members.iter().filter(|member| member.serves()).count();
            leaders != 1
                || !world.owed.is_empty()
                || !world.members.iter().all(is_at_rest)
                || has_recent_rows(&world.members[0])
        });
        let states: Vec<Vec<u64>> = self.members.iter().map(digests).collect();
        (0..self.members.len()).for_each(|member| self.count_repeated(member));
        assert!(states.iter().all(|s| *s == states[0]), "the members ended equal: {states:?}");
        let partitions = || self.members.iter().map(|member| stores(member).collect::<Vec<_>>());
        partitions().flatten().for_each(workload::check_schema);
        let schemas = || {
            partitions()
                .map(|stores| stores.into_iter().map(|s| ddl::render(s.catalog())).collect::<Vec<_>>())
        };
        assert!(schemas().all(|schema| Some(schema) == schemas().next()), "the members have equal schemas");
        oracle::check(&self.history, &last_state(&self.members[0]));
    }
}

fn stores(member: &Member) -> impl Iterator<Item = &Store> {
    member.up.as_ref().expect("all are up").core.partitions().map(|partition| partition.store())
}

fn has_recent_rows(member: &Member) -> bool {
    stores(member).any(|store| store.count(store.catalog().find("recent").expect("in the DDL")) > 0)
}

fn digests(member: &Member) -> Vec<u64> {
    stores(member).map(Store::state_digest).collect()
}

fn last_state(member: &Member) -> Final {
    let catalog = member.registry().catalog();
    let (journal_table, everywhere_table) =
        (catalog.find("journal").expect("in the DDL"), catalog.find("everywhere").expect("in the DDL"));
    let integer = |value: &Value| if let Value::BigInt(v) = value { *v } else { panic!("{value:?}") };
    let recent_table = catalog.find("recent").expect("in the DDL");
    let (journal, everywhere, partitions) = (Vec::new(), BTreeMap::new(), PARTITIONS.into());
    let mut last = Final { journal, everywhere, partitions, expired: 0 };
    for partition in member.up.as_ref().expect("all are up").core.partitions() {
        let store = partition.store();
        last.expired += store.count(recent_table);
        for (_, _, row) in store.stream_read(journal_table, 0, usize::MAX) {
            let values = record::decode_row(catalog.table(journal_table), row);
            last.journal.push((integer(&values[0]), integer(&values[1]), integer(&values[2])));
        }
        for row in store.scan(everywhere_table) {
            let operation = record::decode_row(catalog.table(everywhere_table), row.row());
            *last.everywhere.entry(integer(&operation[0])).or_default() += 1;
        }
    }
    last
}
