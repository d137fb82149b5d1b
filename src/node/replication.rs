//! The node's [`Consensus`] behind a lock. Whoever has something for it does that on its own thread and hands
//! on what comes of it: an executor a round, the log thread a sync, the peers' thread a frame or a tick. So a
//! call waits for no further thread, and no procedure holds up a heartbeat.
//!
//! It never knows: sockets, what is in a round.

use super::{
    backlog::CommitBacklog, executor::News, executors::Executors, log_thread, mailbox::RunOn,
    thread::EndOnPanic,
};
use crate::{limits, os::clock};
use bytes::Bytes;
use crossbeam::channel::Sender;
use parking_lot::Mutex;
use std::{sync::Arc, time::Instant};
use tokio::sync::{mpsc, watch};
use tollgate_cluster::{
    consensus::{Actions, Consensus, Frame, Now, ProofRequest, ReplicatedLog, SnapshotOffer, Tenure},
    log::LogBatch,
    replica::Position,
};

/// A handle to the replicated log. Cheap to clone.
#[derive(Clone)]
pub struct Replication(Arc<Inner>);

struct Inner {
    member: u64,
    state: Mutex<(Consensus, Actions)>,
    log: Sender<log_thread::Request>,
    executors: Executors,
    backlog: CommitBacklog,
    transport: mpsc::UnboundedSender<TransportTask>,
    leadership: watch::Sender<Leadership>,
}

/// What the peers' thread is to do.
#[allow(clippy::large_enum_variant, reason = "nearly all are frames")]
pub(crate) enum TransportTask {
    Send(u64, Frame),
    Fetch(SnapshotOffer),
}

/// Who runs calls, as far as this node knows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leadership {
    /// Of this node, while it leads.
    pub(crate) tenure: Option<Tenure>,
    /// Everything is ready for clients in that tenure.
    pub(crate) is_serving: bool,
    /// The member that leads, if it is another one.
    pub(crate) other: Option<u64>,
    /// Since when calls have had nowhere to go, while that is so.
    pub(crate) vacant_since: Instant,
}

impl Replication {
    pub(crate) fn new(
        member: u64,
        consensus: Consensus,
        log: Sender<log_thread::Request>,
        executors: Executors,
        transport: mpsc::UnboundedSender<TransportTask>,
    ) -> Replication {
        let nobody = Leadership { tenure: None, is_serving: false, other: None, vacant_since: clock::now() };
        let (state, leadership) = (Mutex::new((consensus, Actions::default())), watch::Sender::new(nobody));
        Replication(Arc::new(Inner {
            member,
            state,
            log,
            executors,
            backlog: CommitBacklog::default(),
            transport,
            leadership,
        }))
    }

    /// This node's member id.
    pub(crate) fn member(&self) -> u64 {
        self.0.member
    }

    /// Looks at the state machine, for a moment.
    pub(crate) fn read<T>(&self, look: impl FnOnce(&Consensus) -> T) -> T {
        look(&self.0.state.lock().0)
    }

    /// Changes the state machine and hands on what it wants done, under the lock so that the order stays.
    pub(crate) fn change<T>(&self, work: impl FnOnce(&mut Consensus) -> T) -> T {
        let Inner { member, state, executors, transport, .. } = &*self.0;
        let (consensus, actions) = &mut *state.lock();
        consensus.set_time(Now { steady_us: clock::stopwatch_us(), wall_us: clock::wall_us() });
        // Tasks of a runtime outlive a panic, and must not go on with a state that it left half changed.
        let guard = EndOnPanic;
        let outcome = work(consensus);
        consensus.poll(actions);
        std::mem::forget(guard);
        let frames = actions.frames.drain(..).map(|(to, frame)| TransportTask::Send(to, frame));
        // Without the peers' thread they are lost, as on any network.
        frames
            .chain(actions.fetch.take().map(TransportTask::Fetch))
            .for_each(|task| drop(transport.send(task)));
        if !actions.appends.is_empty() {
            self.ask_log(log_thread::Request::Append(LogBatch {
                groups: std::mem::take(&mut actions.appends),
            }));
        }
        if !actions.events.is_empty() {
            let events = self.0.backlog.add(std::mem::take(&mut actions.events));
            // A follower's net thread passes calls on, and must not be held by a long entry.
            let by = match consensus.tenure() {
                Some(_) => RunOn::NetThread,
                None if self.backlog_bytes() < limits::FOLLOWER_BYTES_WORTH_A_WAKE => RunOn::NextTick,
                None => RunOn::Owner,
            };
            executors.mailboxes().iter().for_each(|mailbox| mailbox.answer(News::Log(events.clone()), by));
        }
        let (tenure, other) = (consensus.tenure(), consensus.leader().filter(|leader| leader != member));
        let known = self.leadership();
        if (known.tenure, known.other) != (tenure, other) {
            self.publish(|known| *known = Leadership { tenure, other, is_serving: false, ..*known });
        }
        outcome
    }

    /// If the log thread is gone the process is ending, and whoever waits for an answer hears of that.
    pub(crate) fn ask_log(&self, request: log_thread::Request) {
        let _ = self.0.log.send(request);
    }

    /// Bytes of committed entries that wait for an executor.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.0.backlog.bytes()
    }

    pub(crate) fn leadership(&self) -> Leadership {
        *self.0.leadership.borrow()
    }

    /// Waits until that holds.
    pub(crate) async fn wait_for(&self, holds: impl FnMut(&Leadership) -> bool) -> Leadership {
        *self.0.leadership.subscribe().wait_for(holds).await.expect("the sender is here")
    }

    /// Clients' calls run here, or no longer do, if that tenure still lasts.
    pub(crate) fn set_serving(&self, tenure: Tenure, is_serving: bool) {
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
    fn propose(&mut self, tenure: Tenure, data: Bytes) -> Option<Position> {
        self.change(|consensus| consensus.propose(tenure, data))
    }

    fn prove(&mut self, tenure: Tenure) -> Option<ProofRequest> {
        self.change(|consensus| consensus.prove(tenure))
    }
}
