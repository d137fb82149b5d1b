//! The simulated clients, network and storage, and the invariants checked on each coordinator response.

use super::super::*;
use super::client::{Client, ClientState, REQUEST_TIMEOUT_MS};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::VecDeque;

/// Fault rates. Each fault occurs with probability 1/N, and 0 disables it.
#[derive(Clone)]
pub(super) struct Chaos {
    lose: u32,
    crash: u32,
    leave: u32,
    change: u32,
    fail_persist: u32,
    restart: u32,
}

impl Chaos {
    pub(super) fn none() -> Chaos {
        Chaos { lose: 0, crash: 0, leave: 0, change: 0, fail_persist: 0, restart: 0 }
    }

    pub(super) fn all() -> Chaos {
        Chaos { lose: 20, crash: 400, leave: 400, change: 300, fail_persist: 10, restart: 150 }
    }
}

#[derive(Clone)]
enum Request {
    Join(JoinGroup),
    Sync(SyncGroup),
    Heartbeat(Identity),
    Leave(LeavingMember),
}

/// A request that is awaiting a response.
struct PendingRequest {
    client: usize,
    request: Request,
}

/// The assignments that a leader submitted in one sync.
struct Proposal {
    generation: i32,
    assignments: FxHashMap<String, Bytes>,
}

pub(super) struct World {
    pub(super) now_ms: u64,
    pub(super) syncs_completed: u64,
    pub(super) restarts: u64,
    pub(super) generations_started: u64,
    rng: SmallRng,
    chaos: Chaos,
    groups: Groups,
    clients: Vec<Client>,
    /// Requests in transit, as (arrival time, waiter, request).
    requests: Vec<(u64, u64, Request)>,
    /// Responses in transit, with their arrival times.
    responses: Vec<(u64, Effect)>,
    /// Pending log writes in order, as (completion time, change, state).
    persists: VecDeque<(u64, u64, Option<Vec<u8>>)>,
    durable: Option<Vec<u8>>,
    pending: FxHashMap<u64, PendingRequest>,
    /// The client index of each response in transit, by waiter.
    recipients: FxHashMap<u64, usize>,
    waiters: u64,
    /// All proposals so far. Each assignment starts with the index of its proposal.
    proposals: Vec<Proposal>,
    /// The proposal delivered in each generation. Absent until a non-empty assignment is delivered.
    accepted: FxHashMap<i32, usize>,
    /// The highest generation across all coordinator restarts.
    highest_generation: i32,
    /// The current generation, which reverts to the last durable one on restart.
    current_generation: i32,
    durable_generations: FxHashSet<i32>,
    /// The instance ID of each static member, by member ID.
    instances: FxHashMap<String, String>,
}

fn generation_of(state: &[u8]) -> i32 {
    i32::from_be_bytes(state[1..5].try_into().expect("slice has 4 bytes"))
}

impl World {
    pub(super) fn new(seed: u64, chaos: Chaos) -> World {
        let mut rng = SmallRng::seed_from_u64(seed);
        let delay_ms = if rng.random_ratio(1, 2) { 0 } else { 3_000 };
        let count = rng.random_range(1..6);

        World {
            now_ms: 0,
            syncs_completed: 0,
            restarts: 0,
            generations_started: 0,
            rng,
            chaos,
            groups: Groups::new(config(delay_ms)),
            clients: (0..count).map(Client::new).collect(),
            requests: Vec::new(),
            responses: Vec::new(),
            persists: VecDeque::new(),
            durable: None,
            pending: FxHashMap::default(),
            recipients: FxHashMap::default(),
            waiters: 0,
            proposals: Vec::new(),
            accepted: FxHashMap::default(),
            highest_generation: 0,
            current_generation: 0,
            durable_generations: FxHashSet::default(),
            instances: FxHashMap::default(),
        }
    }

    fn happens(&mut self, one_in: u32) -> bool {
        one_in > 0 && self.rng.random_ratio(1, one_in)
    }

    pub(super) fn step(&mut self) {
        self.now_ms += self.rng.random_range(1..400);
        if self.happens(self.chaos.restart) {
            self.restart();
        }

        for client in 0..self.clients.len() {
            self.act(client);
        }

        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.requests).into_iter().partition(|entry| entry.0 <= self.now_ms);
        self.requests = later;
        for (_, waiter, request) in due {
            self.arrive(waiter, request);
            self.take_effects();
        }

        while self.persists.front().is_some_and(|(due_ms, ..)| *due_ms <= self.now_ms) {
            self.persist_next();
        }

        if self.groups.next_deadline_ms().is_some_and(|deadline_ms| deadline_ms <= self.now_ms) {
            self.groups.tick(self.now_ms);
            self.take_effects();
            assert!(self.groups.next_deadline_ms().is_none_or(|deadline_ms| deadline_ms > self.now_ms));
        }

        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.responses).into_iter().partition(|entry| entry.0 <= self.now_ms);
        self.responses = later;
        for (_, effect) in due {
            self.deliver(effect);
        }
    }

    fn send(&mut self, client: usize, request: Request) -> u64 {
        self.waiters += 1;
        let waiter = self.waiters;
        if self.happens(self.chaos.lose) {
            return waiter;
        }

        // Some requests arrive long after the client has given up on them.
        let late = self.chaos.lose > 0 && self.rng.random_ratio(1, 50);
        let delay_ms = if late { self.rng.random_range(0..40_000) } else { self.rng.random_range(0..300) };
        let pending = PendingRequest { client, request: request.clone() };
        self.pending.insert(waiter, pending);
        self.requests.push((self.now_ms + delay_ms, waiter, request));
        waiter
    }

    fn act(&mut self, index: usize) {
        let now_ms = self.now_ms;
        if self.happens(self.chaos.crash) {
            let until_ms = now_ms + self.rng.random_range(0..30_000);
            let client = &mut self.clients[index];
            client.member_id.clear();
            client.state = ClientState::Down { until_ms };
        }

        let change = self.happens(self.chaos.change);
        let leave = self.happens(self.chaos.leave);
        let client = &mut self.clients[index];
        if change && matches!(client.state, ClientState::Working { .. }) {
            client.metadata += 1;
            client.state = ClientState::WaitingToJoin { at_ms: now_ms };
        }

        if leave && !client.member_id.is_empty() && matches!(client.state, ClientState::Working { .. }) {
            let leaving = LeavingMember {
                member_id: client.member_id.clone(),
                instance_id: client.instance_id.clone(),
            };
            client.member_id.clear();
            client.state = ClientState::Down { until_ms: now_ms + 5_000 };
            self.send(index, Request::Leave(leaving));
            return;
        }

        match client.state {
            ClientState::Down { until_ms } if until_ms <= now_ms => {
                client.state = ClientState::WaitingToJoin { at_ms: now_ms }
            }
            ClientState::WaitingToJoin { at_ms } if at_ms <= now_ms => {
                let request = Request::Join(client.join());
                let waiter = self.send(index, request);
                self.clients[index].state = ClientState::Joining { waiter, since_ms: now_ms };
            }
            ClientState::Joining { since_ms, .. } | ClientState::Syncing { since_ms, .. }
                if since_ms + REQUEST_TIMEOUT_MS <= now_ms =>
            {
                client.state = ClientState::WaitingToJoin { at_ms: now_ms };
            }
            ClientState::Working { heartbeat_at_ms } if heartbeat_at_ms <= now_ms => {
                client.state = ClientState::Working { heartbeat_at_ms: now_ms + 3_000 };
                let identity = client.identity();
                self.send(index, Request::Heartbeat(identity));
            }
            _ => {}
        }
    }

    fn arrive(&mut self, waiter: u64, request: Request) {
        match request {
            Request::Join(request) => {
                let suffix = self.rng.random();
                self.groups.join(request, suffix, waiter, self.now_ms);
            }
            Request::Sync(request) => self.groups.sync(request, waiter, self.now_ms),
            Request::Heartbeat(identity) => self.groups.heartbeat(&identity, waiter, self.now_ms),
            Request::Leave(leaving) => self.groups.leave("g", vec![leaving], waiter, self.now_ms),
        }
    }

    fn persist_next(&mut self) {
        let Some((_, change, state)) = self.persists.pop_front() else { return };
        let ok = !self.happens(self.chaos.fail_persist);

        // A write that reports failure may still have become durable.
        if ok || self.rng.random_ratio(1, 2) {
            if let Some(state) = &state {
                self.durable_generations.insert(generation_of(state));
            }
            self.durable = state;
        }

        self.groups.persisted("g", change, ok, self.now_ms);
        self.take_effects();
    }

    /// Restarts the coordinator from durable state. A random prefix of the pending writes survives.
    fn restart(&mut self) {
        self.restarts += 1;
        let count = self.rng.random_range(0..=self.persists.len());
        for (_, _, state) in self.persists.drain(..).take(count) {
            if let Some(state) = &state {
                self.durable_generations.insert(generation_of(state));
            }
            self.durable = state;
        }

        self.groups = Groups::new(config(if self.rng.random_ratio(1, 2) { 0 } else { 3_000 }));
        match &self.durable {
            Some(state) => {
                self.groups.restore("g", state, self.now_ms).expect("the persisted state is valid");
                self.current_generation = generation_of(state);
            }
            // Without durable state, all old member IDs are unknown, so generations may safely start over.
            None => {
                self.highest_generation = 0;
                self.current_generation = 0;
                self.accepted.clear();
            }
        }

        // The restart closes all connections, which drops every message in transit.
        self.pending.clear();
        self.requests.clear();
        self.responses.clear();
        self.recipients.clear();

        for client in &mut self.clients {
            if matches!(client.state, ClientState::Joining { .. } | ClientState::Syncing { .. }) {
                client.state = ClientState::WaitingToJoin { at_ms: self.now_ms + 500 };
            }
        }
    }

    /// Checks and schedules the coordinator's effects. Responses are checked even if they are then lost.
    fn take_effects(&mut self) {
        for effect in self.groups.drain() {
            let waiter = match &effect {
                Effect::Persist { group, change, state, .. } => {
                    assert_eq!(group, "g");
                    let due_ms = self.persists.back().map_or(0, |last| last.0);
                    let due_ms = due_ms.max(self.now_ms + self.rng.random_range(0..1_000));
                    self.persists.push_back((due_ms, *change, state.clone()));
                    continue;
                }
                Effect::Joined { waiter, .. }
                | Effect::Synced { waiter, .. }
                | Effect::Heartbeat { waiter, .. }
                | Effect::Left { waiter, .. } => *waiter,
            };

            let pending =
                self.pending.remove(&waiter).unwrap_or_else(|| panic!("unexpected response for {waiter}"));
            match (&effect, &pending.request) {
                (Effect::Joined { result: Ok(joined), .. }, Request::Join(request)) => {
                    self.check_joined(joined, request);
                }
                (Effect::Synced { result: Ok(synced), .. }, Request::Sync(request)) => {
                    self.check_synced(synced, request);
                }
                (Effect::Joined { .. }, Request::Join(_))
                | (Effect::Synced { .. }, Request::Sync(_))
                | (Effect::Heartbeat { .. }, Request::Heartbeat(_))
                | (Effect::Left { .. }, Request::Leave(_)) => {}
                _ => panic!("response does not match the request type: {effect:?}"),
            }

            if self.happens(self.chaos.lose) {
                continue;
            }

            self.recipients.insert(waiter, pending.client);
            self.responses.push((self.now_ms + self.rng.random_range(0..300), effect));
        }
    }

    fn check_joined(&mut self, joined: &JoinResult, request: &JoinGroup) {
        if joined.generation != self.current_generation {
            assert!(joined.generation > self.highest_generation, "generation decreased or was reused");
            self.generations_started += 1;
            self.current_generation = joined.generation;
            self.highest_generation = joined.generation;
        }

        if let Some(instance_id) = &request.instance_id {
            self.instances.insert(joined.member_id.clone(), instance_id.clone());
        }

        if joined.leader == joined.member_id {
            assert!(joined.members.iter().any(|member| member.member_id == joined.member_id));
        } else {
            assert!(joined.members.is_empty());
        }
    }

    fn check_synced(&mut self, synced: &SyncResult, request: &SyncGroup) {
        self.syncs_completed += 1;
        let generation = request.generation;
        assert!(
            self.durable_generations.contains(&generation),
            "generation {generation} was synced before it was durable"
        );

        let accepted = self.accepted.get(&generation).copied();
        if synced.assignment.is_empty() {
            if let Some(number) = accepted {
                assert!(
                    self.assignment(number, &request.member_id).is_none_or(Bytes::is_empty),
                    "the member's assignment was lost"
                );
            }
            return;
        }

        let text = std::str::from_utf8(&synced.assignment).expect("valid UTF-8");
        let number: usize = text.split('/').next().expect("non-empty").parse().expect("proposal index");
        assert_eq!(accepted.unwrap_or(number), number, "generation {generation} has two assignments");

        self.accepted.insert(generation, number);
        assert_eq!(self.proposals[number].generation, generation, "assignment is from another generation");
        assert_eq!(
            self.assignment(number, &request.member_id),
            Some(&synced.assignment),
            "wrong member's assignment"
        );
    }

    /// Returns a proposal's assignment for this member or for the static member that it replaced.
    fn assignment(&self, number: usize, member_id: &str) -> Option<&Bytes> {
        let assignments = &self.proposals[number].assignments;
        let instance = self.instances.get(member_id);
        let same = |other: &String| instance.is_some() && self.instances.get(other) == instance;

        assignments
            .get(member_id)
            .or_else(|| assignments.iter().find(|(other, _)| same(other)).map(|(_, assignment)| assignment))
    }

    fn deliver(&mut self, effect: Effect) {
        let now_ms = self.now_ms;
        match effect {
            Effect::Joined { waiter, result } => {
                let Some(index) = self.recipients.remove(&waiter) else { return };
                let client = &mut self.clients[index];
                if !matches!(client.state, ClientState::Joining { waiter: current, .. } if current == waiter)
                {
                    return;
                }

                match result {
                    Ok(joined) => self.sync(index, &joined),
                    Err(rejection) => {
                        if rejection.error == GroupError::MemberIdRequired {
                            client.member_id = rejection.member_id;
                        }
                        client.on_error(rejection.error, now_ms);
                    }
                }
            }
            Effect::Synced { waiter, result } => {
                let Some(index) = self.recipients.remove(&waiter) else { return };
                let client = &mut self.clients[index];
                if !matches!(client.state, ClientState::Syncing { waiter: current, .. } if current == waiter)
                {
                    return;
                }

                match result {
                    Ok(synced) => {
                        client.assignment = synced.assignment;
                        client.state = ClientState::Working { heartbeat_at_ms: now_ms + 3_000 };
                    }
                    Err(error) => client.on_error(error, now_ms),
                }
            }
            Effect::Heartbeat { waiter, result } => {
                let Some(index) = self.recipients.remove(&waiter) else { return };
                let client = &mut self.clients[index];
                if let Err(error) = result
                    && matches!(client.state, ClientState::Working { .. })
                {
                    client.on_error(error, now_ms);
                }
            }
            Effect::Left { waiter, .. } => {
                self.recipients.remove(&waiter);
            }
            Effect::Persist { .. } => unreachable!("not a response"),
        }
    }

    /// Sends the SyncGroup request that follows a join. A leader includes the assignments of all members.
    fn sync(&mut self, index: usize, joined: &JoinResult) {
        let client = &mut self.clients[index];
        client.member_id.clone_from(&joined.member_id);
        client.generation = joined.generation;

        let mut request = sync_request(joined.generation, &joined.member_id, &[]);
        request.instance_id.clone_from(&client.instance_id);
        request.protocol_type = Some(joined.protocol_type.clone());
        request.protocol_name = Some(joined.protocol_name.clone());

        if joined.leader == joined.member_id && !joined.skip_assignment {
            let number = self.proposals.len();
            for member in &joined.members {
                // Skip some members, as happens when there are more members than partitions.
                if !self.rng.random_ratio(1, 8) {
                    let assignment = format!("{number}/{}", member.member_id);
                    request.assignments.push((member.member_id.clone(), Bytes::from(assignment)));
                }
                if let Some(instance_id) = &member.instance_id {
                    self.instances.insert(member.member_id.clone(), instance_id.clone());
                }
            }

            let assignments = request.assignments.iter().cloned().collect();
            self.proposals.push(Proposal { generation: joined.generation, assignments });
        }

        let waiter = self.send(index, Request::Sync(request));
        self.clients[index].state = ClientState::Syncing { waiter, since_ms: self.now_ms };
    }

    pub(super) fn stop_faults(&mut self) {
        self.chaos = Chaos::none();
    }

    pub(super) fn check_converged(&self) {
        let group = self.groups.describe("g").expect("the group exists");
        assert_eq!(group.state, GroupState::Stable, "{group:?} {:?}", self.clients);
        assert_eq!(group.members.len(), self.clients.len(), "{group:?} {:?}", self.clients);

        for client in &self.clients {
            assert!(matches!(client.state, ClientState::Working { .. }), "{client:?}");
            assert_eq!(client.generation, group.generation, "{client:?}");
            let member = group.members.iter().find(|member| member.member_id == client.member_id);
            assert_eq!(member.expect("the client is a member").assignment, client.assignment);
        }

        let waiting = self
            .pending
            .values()
            .filter(|pending| matches!(pending.request, Request::Join(_) | Request::Sync(_)));
        assert_eq!(waiting.count(), 0, "a join or sync never received a response");
    }
}
