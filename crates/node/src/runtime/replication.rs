//! Shared access to the node's [`Consensus`] state machine.
//!
//! There is no consensus thread. Executors (proposals), the log thread (syncs) and the transport thread
//! (frames and ticks) each take the lock, update the state and dispatch the resulting actions. This saves a
//! thread hop per call, and a slow procedure cannot delay heartbeats.

use super::{
    backlog::CommitBacklog,
    executors::Executors,
    log_thread,
    mailbox::{LogNotification, RunOn},
    receipts::Receipts,
    thread::ExitOnPanic,
};
use bytes::Bytes;
use crossbeam::channel::Sender;
use parking_lot::{Mutex, MutexGuard};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{mpsc, watch};
use tollgate_cluster::{
    consensus::{
        Actions, Consensus, Frame, LeaderEpoch, LogEvent, Now, ReadIndexTicket, ReplicatedLog, SnapshotOffer,
    },
    log::{LogBatch, LogFiles},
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
    /// The number of the latest completed leadership confirmation.
    read_index_confirmed: watch::Sender<u64>,
}

struct State {
    consensus: Consensus,
    actions: Actions,
}

impl State {
    fn change<T>(&mut self, work: impl FnOnce(&mut Consensus) -> T) -> T {
        self.consensus.set_time(Now { monotonic_us: clock::stopwatch_us(), wall_us: clock::node_us() });
        // A Tokio runtime survives a panicking task, so exit before other tasks see half-updated state.
        let guard = ExitOnPanic;
        let outcome = work(&mut self.consensus);
        self.consensus.poll(&mut self.actions);
        clock::limit_offset(self.consensus.wall_offset_max_us());
        std::mem::forget(guard);
        outcome
    }
}

/// The transport to the other members. It may drop frames, and must never block.
pub trait Network: Send + Sync {
    /// Queues a frame for `member`.
    fn queue(&self, member: u64, frame: Frame);
    /// Sends all queued frames.
    fn flush(&self);
}

/// This node's view of the current leader.
#[derive(Clone, Copy, Debug)]
pub struct Leadership {
    /// The leader epoch, if this node is the leader.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Whether this node is the leader and ready to serve clients.
    pub is_serving: bool,
    /// The leader's member ID, if another node is the leader.
    pub remote_leader: Option<u64>,
    /// The time at which the last serving leader was lost. Meaningful only while there is none.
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
        let leaderless = Leadership {
            leader_epoch: None,
            is_serving: false,
            remote_leader: None,
            vacant_since: clock::now(),
        };

        Replication(Arc::new(Inner {
            member,
            receipts: Receipts::new(consensus.view().members[0].committed_index, clock::entropy()),
            state: Mutex::new(State { consensus, actions: Actions::default() }),
            log,
            executors,
            backlog: CommitBacklog::default(),
            network,
            offers,
            leadership: watch::Sender::new(leaderless),
            read_index_confirmed: watch::Sender::new(0),
        }))
    }

    /// Returns this node's member ID.
    pub fn member(&self) -> u64 {
        self.0.member
    }

    /// Reads the consensus state under its lock. Keep `inspect` short.
    pub fn read<T>(&self, inspect: impl FnOnce(&Consensus) -> T) -> T {
        inspect(&self.0.state.lock().consensus)
    }

    /// Updates the consensus state and dispatches the resulting actions. Both happen under the lock, which
    /// preserves their order.
    pub fn change<T>(&self, work: impl FnOnce(&mut Consensus) -> T) -> T {
        let mut state = self.0.state.lock();
        let outcome = state.change(work);
        self.release(state);
        outcome
    }

    fn release(&self, mut state: MutexGuard<'_, State>) {
        let State { consensus, actions } = &mut *state;
        let has_frames = !actions.frames.is_empty();
        let wake_on = self.dispatch(consensus, actions);

        // Unlock first. A woken thread often preempts its waker, and would then block on this lock.
        drop(state);
        if has_frames {
            self.0.network.flush();
        }
        if let Some(run_on) = wake_on {
            self.0.executors.mailbox().wake(run_on);
        }
    }

    /// Dispatches the pending actions. Returns the thread to wake if the executors received notifications.
    fn dispatch(&self, consensus: &Consensus, actions: &mut Actions) -> Option<RunOn> {
        let Inner { member, executors, network, offers, .. } = &*self.0;
        for (to, frame) in actions.frames.drain(..) {
            network.queue(to, frame);
        }

        if let Some(offer) = actions.fetch.take() {
            // The receiver is dropped during shutdown.
            let _ = offers.send(offer);
        }

        if !actions.appends.is_empty() {
            self.send_to_log(log_thread::Request::Append(LogBatch {
                groups: std::mem::take(&mut actions.appends),
            }));
        }

        for event in &actions.events {
            match event {
                LogEvent::ReadIndexConfirmed(number) => {
                    self.0.read_index_confirmed.send_replace(*number);
                }
                LogEvent::Commit(entry) => self.0.receipts.observe(entry),
                _ => {}
            }
        }

        let mut wake_on = None;
        if !actions.events.is_empty() {
            let events = self.0.backlog.add(std::mem::take(&mut actions.events));
            executors.mailbox().notifications.push(LogNotification::Log(events));

            // A follower's network thread forwards calls, so it must not be delayed by applying a large
            // entry.
            wake_on = Some(match consensus.leader_epoch() {
                Some(_) => RunOn::NetThread,
                None if self.backlog_bytes() < limits::FOLLOWER_WAKE_BYTES => RunOn::NextTick,
                None => RunOn::Executor,
            });
        }

        let leader_epoch = consensus.leader_epoch();
        let remote_leader = consensus.leader().filter(|leader| leader != member);
        let current = self.leadership();
        if current.leader_epoch != leader_epoch || current.remote_leader != remote_leader {
            // A new leader serves only after `set_serving`.
            self.publish(|current| {
                *current = Leadership { leader_epoch, remote_leader, is_serving: false, ..*current };
            });
        }

        wake_on
    }

    /// Sends a request to the log thread. If that thread has exited, the request is dropped, which closes its
    /// reply channel.
    pub fn send_to_log(&self, request: log_thread::Request) {
        let _ = self.0.log.send(request);
    }

    /// Syncs the WAL and returns its files, or `None` if the log thread has stopped or its disk is stalled.
    pub fn borrow_log(&self, timeout: Duration) -> Option<LogFiles> {
        let (reply, files) = crossbeam::channel::bounded(1);
        self.send_to_log(log_thread::Request::Lend(reply));
        files.recv_timeout(timeout).ok()
    }

    pub fn receipts(&self) -> &Receipts {
        &self.0.receipts
    }

    /// Returns the size of the committed entries that are not yet applied.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.0.backlog.bytes()
    }

    pub fn leadership(&self) -> Leadership {
        *self.0.leadership.borrow()
    }

    /// Waits until the leadership state satisfies `condition`, and returns that state.
    pub async fn wait_for(&self, condition: impl FnMut(&Leadership) -> bool) -> Leadership {
        *self.0.leadership.subscribe().wait_for(condition).await.expect("self owns the sender")
    }

    /// Starts `work` whenever this node begins to serve as the leader, and drops it when that ends. Never
    /// returns.
    pub async fn while_serving<F: Future<Output = ()>>(&self, mut work: impl FnMut() -> F) {
        loop {
            let leader_epoch = self.wait_for(|now| now.is_serving).await.leader_epoch;
            let run = work();
            tokio::select! {
                _ = self.wait_for(|now| !now.is_serving || now.leader_epoch != leader_epoch) => {}
                _ = async { tokio::join!(run, std::future::pending::<()>()) } => {}
            }
        }
    }

    /// Confirms with a quorum that this node is still the leader. A node that was paused may have been
    /// deposed without knowing it, and its data may be stale.
    pub(crate) async fn still_leads(&self) -> bool {
        let Some(leader_epoch) = self.leadership().leader_epoch else { return false };
        let ticket = match self.change(|consensus| consensus.request_read_index(leader_epoch)) {
            Some(ReadIndexTicket::Number(ticket)) => ticket,
            other => return other.is_some(),
        };

        // A watch channel retains its last value, so a confirmation that has already arrived is not missed.
        // `biased` checks the epoch first, because a higher number could belong to a later one.
        let mut confirmations = self.0.read_index_confirmed.subscribe();
        tokio::select! {
            biased;
            _ = self.wait_for(|leadership| leadership.leader_epoch != Some(leader_epoch)) => false,
            confirmed = confirmations.wait_for(|number| *number >= ticket) => confirmed.is_ok(),
        }
    }

    /// Starts or stops serving client calls. Does nothing if `leader_epoch` has ended.
    pub fn set_serving(&self, leader_epoch: LeaderEpoch, is_serving: bool) {
        self.publish(|current| {
            if current.leader_epoch == Some(leader_epoch) {
                current.is_serving = is_serving;
            }
        });
    }

    fn publish(&self, change: impl FnOnce(&mut Leadership)) {
        self.0.leadership.send_modify(|current| {
            // Only a change away from a known leader starts a vacancy. Failed elections do not restart it.
            if current.is_serving || current.remote_leader.is_some() {
                current.vacant_since = clock::now();
            }
            change(current);
            debug_assert!(!current.is_serving || current.leader_epoch.is_some(), "a follower is serving");
        });
    }
}

impl ReplicatedLog for Replication {
    fn propose(&mut self, leader_epoch: LeaderEpoch, data: Bytes) -> Option<Position> {
        self.change(|consensus| consensus.propose(leader_epoch, data))
    }

    fn request_read_index(&mut self, leader_epoch: LeaderEpoch) -> Option<ReadIndexTicket> {
        self.change(|consensus| consensus.request_read_index(leader_epoch))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use tollgate_cluster::{
        consensus::{FOUNDER, MemberConfig},
        log::RecoveredGroup,
    };

    struct NoNetwork;

    impl Network for NoNetwork {
        fn queue(&self, _member: u64, _frame: Frame) {}
        fn flush(&self) {}
    }

    /// Creates the replication state for a single node with one partition. Its executor is not started.
    pub(crate) fn single_node(
        group: RecoveredGroup,
        log: Sender<log_thread::Request>,
    ) -> (Replication, Executors) {
        let executors = Executors::new(1, 1);
        let single_node = MemberConfig {
            member: FOUNDER,
            name: String::new(),
            recent_bytes_max: 0,
            election_timeout_ms: 500,
            seed: 1,
        };

        let consensus = Consensus::new(single_node, group).unwrap();
        let offers = mpsc::unbounded_channel().0;
        (Replication::new(FOUNDER, consensus, log, executors.clone(), Arc::new(NoNetwork), offers), executors)
    }
}
