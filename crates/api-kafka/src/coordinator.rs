//! Drives the consumer group state machine, and persists its changes before clients see them.

use bytes::Bytes;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::sync::{
    Notify,
    mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    oneshot,
};
use tollgate_config::KafkaConfig;
use tollgate_node::calls::{CallError, router::CallRouter, system};
use tollgate_procedures::builtin::groups::{GroupKeep, GroupList, KeptGroup};
use tollgate_protocol::kafka::groups::{
    Config, Effect, GroupError, Groups, Identity, JoinError, JoinResult, LeaveResult, SyncResult,
};
use tollgate_sys::clock;

/// The group coordinator and its pending requests. One task persists changes in order. Its channel is
/// unbounded because each group has a bounded number of changes in flight.
pub(crate) struct Coordinator {
    groups: Mutex<Groups>,
    waiting: Mutex<FxHashMap<u64, oneshot::Sender<GroupResponse>>>,
    last_waiter: AtomicU64,
    /// Wakes the timer task when the next deadline moves earlier.
    earlier_deadline: Notify,
    changes: UnboundedSender<Change>,
    to_keep: Mutex<Option<UnboundedReceiver<Change>>>,
    /// Groups with committed offsets, each with the sequence number of its last commit.
    pub(crate) with_offsets: Mutex<BTreeMap<String, u64>>,
    last_commit: AtomicU64,
}

struct Change {
    group: String,
    number: u64,
    state: Option<Vec<u8>>,
    has_members: bool,
}

pub(crate) enum GroupResponse {
    Joined(Result<JoinResult, JoinError>),
    Synced(Result<SyncResult, GroupError>),
    Heard(Result<(), GroupError>),
    Left(Vec<LeaveResult>),
}

/// Returns the monotonic time in milliseconds.
pub(crate) fn now_ms() -> u64 {
    clock::stopwatch_us() / 1000
}

impl Coordinator {
    pub(crate) fn new(config: &KafkaConfig) -> Coordinator {
        let (changes, to_keep) = unbounded_channel();
        let initial_rebalance_delay_ms = config.group_initial_rebalance_delay_ms;
        Coordinator {
            groups: Mutex::new(Groups::new(Config { initial_rebalance_delay_ms, ..Config::default() })),
            waiting: Mutex::default(),
            last_waiter: AtomicU64::new(0),
            earlier_deadline: Notify::new(),
            changes,
            to_keep: Mutex::new(Some(to_keep)),
            with_offsets: Mutex::default(),
            last_commit: AtomicU64::new(0),
        }
    }

    /// Restores the stored groups with their members.
    pub(crate) async fn load(&self, router: &CallRouter) -> Result<(), CallError> {
        for partition in 0..router.ring().partitions() {
            let kept = system::call(router, Some(partition), GroupList {}).await?;
            for KeptGroup { group, state, deserted_us } in kept {
                let Some(state) = state else {
                    self.has_offsets(&group);
                    continue;
                };
                if let Err(error) = self.ask(|groups| groups.restore(&group, &state, now_ms())) {
                    // Its members detect this on their next heartbeat and rejoin.
                    tracing::error!(group, %error, "a consumer group could not be brought back");
                    continue;
                }
                // Nobody is in it, and it was not written down since when: since now, then.
                let has_members = self.ask(|groups| groups.has_members(&group));
                if !has_members && deserted_us.is_none() {
                    let call = GroupKeep { group: group.clone(), state: Some(state), has_members };
                    let kept = system::call(router, None, call).await;
                    // Without it, it is kept for longer.
                    kept.unwrap_or_else(
                        |error| tracing::debug!(group, %error, "that nobody is in it is not kept"),
                    );
                }
            }
        }
        Ok(())
    }

    /// Runs an operation on the state machine and applies its effects.
    pub(crate) fn ask<R>(&self, what: impl FnOnce(&mut Groups) -> R) -> R {
        // The lock is held until the changes are queued, so that they keep their order across threads.
        let mut groups = self.groups.lock();
        let before_ms = groups.next_deadline_ms().unwrap_or(u64::MAX);
        let result = what(&mut groups);
        if groups.next_deadline_ms().is_some_and(|deadline_ms| deadline_ms < before_ms) {
            self.earlier_deadline.notify_one();
        }
        for effect in groups.drain() {
            match effect {
                Effect::Joined { waiter, result } => self.answer(waiter, GroupResponse::Joined(result)),
                Effect::Synced { waiter, result } => self.answer(waiter, GroupResponse::Synced(result)),
                Effect::Answer { waiter, result } => self.answer(waiter, GroupResponse::Heard(result)),
                Effect::Left { waiter, members } => self.answer(waiter, GroupResponse::Left(members)),
                Effect::Persist { group, change: number, state, has_members } => {
                    // The task that keeps them ends with the server: then nobody waits.
                    let _ = self.changes.send(Change { group, number, state, has_members });
                }
            }
        }
        result
    }

    fn answer(&self, waiter: u64, answered: GroupResponse) {
        if let Some(sender) = self.waiting.lock().remove(&waiter) {
            // The waiting client may have disconnected.
            let _ = sender.send(answered);
        }
    }

    /// Runs an operation and waits for its response.
    pub(crate) async fn wait(&self, what: impl FnOnce(&mut Groups, u64)) -> Option<GroupResponse> {
        let waiter = self.last_waiter.fetch_add(1, Ordering::Relaxed);
        let (sender, answered) = oneshot::channel();
        self.waiting.lock().insert(waiter, sender);
        self.ask(|groups| what(groups, waiter));
        answered.await.ok()
    }

    /// Fires timers and persists changes until the future is dropped.
    pub(crate) async fn run(&self, router: &CallRouter) {
        let Some(mut to_keep) = self.to_keep.lock().take() else { return };
        let ticks = async {
            loop {
                self.ask(|groups| groups.tick(now_ms()));
                let deadline_ms = self.groups.lock().next_deadline_ms().unwrap_or(u64::MAX);
                let wait = Duration::from_millis(deadline_ms.saturating_sub(now_ms()));
                let _ = tokio::time::timeout(wait, self.earlier_deadline.notified()).await;
            }
        };
        let keeping = async {
            while let Some(Change { group, number, state, has_members }) = to_keep.recv().await {
                let (name, state) = (group.clone(), state.map(Bytes::from));
                let kept = system::call(router, None, GroupKeep { group: name, state, has_members }).await;
                if let Err(error) = &kept {
                    tracing::warn!(group, %error, "a change of a consumer group could not be kept");
                }
                self.ask(|groups| groups.persisted(&group, number, kept.is_ok(), now_ms()));
            }
        };
        tokio::join!(ticks, keeping);
    }

    /// Whether the member may commit.
    pub(crate) fn check_commit(&self, identity: &Identity) -> Result<(), GroupError> {
        self.ask(|groups| groups.check_commit(identity, now_ms()))
    }

    /// All groups by name, each with the number of its members.
    pub(crate) fn members(&self) -> BTreeMap<String, usize> {
        let only_offsets = self.with_offsets.lock().keys().map(|group| (group.clone(), 0)).collect();
        let mut all: BTreeMap<String, usize> = only_offsets;
        all.extend(self.ask(|groups| groups.list()).into_iter().map(|listed| (listed.group, listed.members)));
        all
    }

    /// Records that a group committed offsets.
    pub(crate) fn has_offsets(&self, group: &str) {
        let number = self.last_commit.fetch_add(1, Ordering::Relaxed) + 1;
        let mut known = self.with_offsets.lock();
        match known.get_mut(group) {
            Some(last) => *last = number,
            None => drop(known.insert(group.to_string(), number)),
        }
    }

    /// Returns the sequence number of the last commit. Read it before deleting offsets.
    pub(crate) fn last_commit(&self) -> u64 {
        self.last_commit.load(Ordering::Relaxed)
    }

    /// Nothing was left of a group when its offsets were deleted: it is gone, unless somebody came to it or
    /// committed after that commit.
    pub(crate) fn forgotten(&self, group: &str, last_commit: u64) {
        self.has_no_offsets(group, last_commit);
        self.ask(|groups| groups.forgotten(group));
    }

    /// Records that a group has no offsets, unless it committed after `last_commit`.
    pub(crate) fn has_no_offsets(&self, group: &str, last_commit: u64) {
        let mut known = self.with_offsets.lock();
        if known.get(group).is_some_and(|last| *last <= last_commit) {
            known.remove(group);
        }
    }

    /// Whether what a group has read of a topic may be deleted.
    pub(crate) fn check_forget(&self, group: &str, topic: &str) -> Result<(), GroupError> {
        if !self.with_offsets.lock().contains_key(group)
            && self.ask(|groups| groups.describe(group)).is_none()
        {
            return Err(GroupError::GroupIdNotFound);
        }
        self.ask(|groups| groups.check_forget(group, topic))
    }
}
