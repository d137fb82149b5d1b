//! The node's [`Consensus`] behind a lock. Whoever has something for it does that on its own thread and hands
//! on what comes of it: an executor a round, the log thread a sync, the peers' thread a frame or a tick. So a
//! call waits for no further thread, and no procedure holds up a heartbeat.
//!
//! It never knows: sockets, what is in a round.

use super::{
    backlog::CommitBacklog, executor::LogNotification, executors::Executors, log_thread, mailbox::RunOn,
    receipts::Receipts, thread::ExitOnPanic,
};
use bytes::Bytes;
use crossbeam::channel::Sender;
use parking_lot::{Mutex, MutexGuard};
use std::{sync::Arc, time::Instant};
use tokio::sync::{mpsc, watch};
use tollgate_cluster::{
    consensus::{
        Actions, Consensus, Frame, LeaderEpoch, LogEvent, Now, ReadIndexTicket, ReplicatedLog, SnapshotOffer,
    },
    log::LogBatch,
    replica::Position,
};
use tollgate_config::limits;
use tollgate_sys::clock;

/// A handle to the replicated log. Cheap to clone.
#[derive(Clone)]
pub struct Replication(Arc<Inner>);

struct Inner {
    member: u64,
    state: Mutex<State>,
    log: Sender<log_thread::Request>,
    executors: Executors,
    backlog: CommitBacklog,
    receipts: Receipts,
    network: Arc<dyn Network>,
    offers: mpsc::UnboundedSender<SnapshotOffer>,
    leadership: watch::Sender<Leadership>,
    /// The number of the last proof of leadership that has come.
    proof: watch::Sender<u64>,
}

struct State {
    consensus: Consensus,
    actions: Actions,
    /// See [`Replication::gather`].
    is_gathering: bool,
}

impl State {
    fn change<T>(&mut self, work: impl FnOnce(&mut Consensus) -> T) -> T {
        self.consensus.set_time(Now { steady_us: clock::stopwatch_us(), wall_us: clock::node_us() });
        // Tasks of a runtime outlive a panic, and must not go on with a state that it left half changed.
        let guard = ExitOnPanic;
        let outcome = work(&mut self.consensus);
        self.consensus.poll(&mut self.actions);
        clock::limit_offset(self.consensus.wall_offset_max_us());
        std::mem::forget(guard);
        outcome
    }
}

/// The way to the other members. Frames may get lost on it, and no call of it waits.
pub trait Network: Send + Sync {
    /// Puts a frame behind those that wait for the member.
    fn queue(&self, member: u64, frame: Frame);
    /// Sends all that wait.
    fn flush(&self);
}

/// Who runs calls, as far as this node knows.
#[derive(Clone, Copy, Debug)]
pub struct Leadership {
    /// Of this node, while it leads.
    pub tenure: Option<LeaderEpoch>,
    /// Everything is ready for clients in that tenure.
    pub is_serving: bool,
    /// The member that leads, if it is another one.
    pub other: Option<u64>,
    /// Since when calls have had nowhere to go, while that is so.
    pub(crate) vacant_since: Instant,
}

impl Replication {
    pub fn new(
        member: u64,
        consensus: Consensus,
        log: Sender<log_thread::Request>,
        executors: Executors,
        network: Arc<dyn Network>,
        offers: mpsc::UnboundedSender<SnapshotOffer>,
    ) -> Replication {
        let nobody = Leadership { tenure: None, is_serving: false, other: None, vacant_since: clock::now() };

        Replication(Arc::new(Inner {
            member,
            receipts: Receipts::new(consensus.view().members[0].committed_index, clock::entropy()),
            state: Mutex::new(State { consensus, actions: Actions::default(), is_gathering: false }),
            log,
            executors,
            backlog: CommitBacklog::default(),
            network,
            offers,
            leadership: watch::Sender::new(nobody),
            proof: watch::Sender::new(0),
        }))
    }

    /// This node's member id.
    pub fn member(&self) -> u64 {
        self.0.member
    }

    /// Looks at the state machine, for a moment.
    pub fn read<T>(&self, look: impl FnOnce(&Consensus) -> T) -> T {
        look(&self.0.state.lock().consensus)
    }

    /// Changes the state machine and hands on what it wants done, under the lock so that the order stays.
    pub fn change<T>(&self, work: impl FnOnce(&mut Consensus) -> T) -> T {
        let mut state = self.0.state.lock();
        let outcome = state.change(work);
        self.release(state);
        outcome
    }

    /// What is proposed during `work` reaches the log and the followers together, so each syncs once for it.
    pub fn gather(&self, work: impl FnOnce()) {
        self.0.state.lock().is_gathering = true;
        work();
        let mut state = self.0.state.lock();
        state.is_gathering = false;
        self.release(state);
    }

    fn release(&self, mut state: MutexGuard<'_, State>) {
        let State { consensus, actions, .. } = &mut *state;
        let has_frames = !actions.frames.is_empty();
        let news_for = self.hand_on(consensus, actions);
        // A thread that is woken often takes the waker's processor, and would then wait for this lock.
        drop(state);
        if has_frames {
            self.0.network.flush();
        }
        if let Some(by) = news_for {
            self.0.executors.mailboxes().iter().for_each(|mailbox| mailbox.call(by));
        }
    }

    /// Answers who is to be called if the executors have news.
    fn hand_on(&self, consensus: &Consensus, actions: &mut Actions) -> Option<RunOn> {
        let Inner { member, executors, network, offers, .. } = &*self.0;
        actions.frames.drain(..).for_each(|(to, frame)| network.queue(to, frame));
        if let Some(offer) = actions.fetch.take() {
            // Nobody takes it when the node stops.
            let _ = offers.send(offer);
        }
        if !actions.appends.is_empty() {
            self.ask_log(log_thread::Request::Append(LogBatch {
                groups: std::mem::take(&mut actions.appends),
            }));
        }
        for event in &actions.events {
            match event {
                LogEvent::Proof(number) => _ = self.0.proof.send_replace(*number),
                LogEvent::Commit(entry) => self.0.receipts.observe(entry),
                _ => {}
            }
        }
        let news_for = (!actions.events.is_empty()).then(|| {
            let events = self.0.backlog.add(std::mem::take(&mut actions.events));
            executors
                .mailboxes()
                .iter()
                .for_each(|mailbox| mailbox.answers.push(LogNotification::Log(events.clone())));
            // A follower's net thread passes calls on, and must not be held by a long entry.
            match consensus.tenure() {
                Some(_) => RunOn::NetThread,
                None if self.backlog_bytes() < limits::FOLLOWER_BYTES_WORTH_A_WAKE => RunOn::NextTick,
                None => RunOn::Owner,
            }
        });
        let (tenure, other) = (consensus.tenure(), consensus.leader().filter(|leader| leader != member));
        let known = self.leadership();
        if (known.tenure, known.other) != (tenure, other) {
            self.publish(|known| *known = Leadership { tenure, other, is_serving: false, ..*known });
        }
        news_for
    }

    /// If the log thread is gone the process is ending, and whoever waits for an answer hears of that.
    pub fn ask_log(&self, request: log_thread::Request) {
        let _ = self.0.log.send(request);
    }

    pub fn receipts(&self) -> &Receipts {
        &self.0.receipts
    }

    /// Bytes of committed entries that wait for an executor.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.0.backlog.bytes()
    }

    pub fn leadership(&self) -> Leadership {
        *self.0.leadership.borrow()
    }

    /// Waits until that holds.
    pub async fn wait_for(&self, holds: impl FnMut(&Leadership) -> bool) -> Leadership {
        *self.0.leadership.subscribe().wait_for(holds).await.expect("the sender is here")
    }

    /// Asks a majority whether this node still leads. One that stood still does not know by itself, and what
    /// it has in memory may be out of date.
    pub(crate) async fn still_leads(&self) -> bool {
        let Some(tenure) = self.leadership().tenure else { return false };
        let wanted = match self.change(|consensus| consensus.prove(tenure)) {
            Some(ReadIndexTicket::Number(wanted)) => wanted,
            other => return other.is_some(),
        };
        let mut proofs = self.0.proof.subscribe();
        tokio::select! {
            biased;
            _ = self.wait_for(|now| now.tenure != Some(tenure)) => false,
            proof = proofs.wait_for(|number| *number >= wanted) => proof.is_ok(),
        }
    }

    /// Clients' calls run here, or no longer do, if that tenure still lasts.
    pub fn set_serving(&self, tenure: LeaderEpoch, is_serving: bool) {
        self.publish(|known| {
            if known.tenure == Some(tenure) {
                known.is_serving = is_serving;
            }
        });
    }

    fn publish(&self, change: impl FnOnce(&mut Leadership)) {
        self.0.leadership.send_modify(|known| {
            if known.is_serving || known.other.is_some() {
                known.vacant_since = clock::now();
            }
            change(known);
        });
    }
}

impl ReplicatedLog for Replication {
    fn propose(&mut self, tenure: LeaderEpoch, data: Bytes) -> Option<Position> {
        let mut state = self.0.state.lock();
        let position = state.change(|consensus| consensus.propose(tenure, data));
        if !state.is_gathering {
            self.release(state);
        }
        position
    }

    fn prove(&mut self, tenure: LeaderEpoch) -> Option<ReadIndexTicket> {
        self.change(|consensus| consensus.prove(tenure))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::runtime::executor::ExecutorMailbox;
    use std::path::Path;
    use tollgate_cluster::{
        consensus::{FOUNDER, GROUP, MemberConfig},
        disk::FaultyDisk,
        log::{self, LogConfig, RecoveredGroup},
    };

    struct NoNetwork;

    impl Network for NoNetwork {
        fn queue(&self, _member: u64, _frame: Frame) {}
        fn flush(&self) {}
    }

    /// That of a single node with one partition, whose executor does not run.
    pub(crate) fn alone(group: RecoveredGroup, log: Sender<log_thread::Request>) -> (Replication, Executors) {
        let executors = Executors::new(vec![Arc::new(ExecutorMailbox::new(Arc::default()))], 1);
        let alone = MemberConfig {
            member: FOUNDER,
            name: String::new(),
            recent_bytes_max: 0,
            election_timeout_ms: 500,
            seed: 1,
        };
        let (consensus, offers) = (Consensus::new(alone, group).unwrap(), mpsc::unbounded_channel().0);
        (Replication::new(FOUNDER, consensus, log, executors.clone(), Arc::new(NoNetwork), offers), executors)
    }

    #[test]
    fn gathered_proposals_reach_the_log_as_one_batch() {
        let config = LogConfig { spares_at_open: 0, ..LogConfig::default() };
        let mut opened = log::open(Arc::new(FaultyDisk::new(1)), Path::new("/log"), config).unwrap();
        let (log, requests) = crossbeam::channel::unbounded();
        let (replication, _) = alone(opened.take_group(GROUP), log);
        let persist = |request| {
            let log_thread::Request::Append(batch) = request else { panic!("nothing else is asked") };
            replication.change(|consensus| consensus.persisted(batch.ready_number()));
            batch.data_bytes()
        };
        let written_bytes = || requests.try_iter().map(persist).collect::<Vec<_>>();
        replication.change(|_| ());
        written_bytes();
        let tenure = replication.leadership().tenure.unwrap();
        let propose =
            || ["a", "bc"].into_iter().for_each(|data| _ = replication.clone().propose(tenure, data.into()));
        replication.gather(propose);
        assert_eq!(written_bytes(), [3]);
        propose();
        assert_eq!(written_bytes(), [1, 2]);
    }
}
