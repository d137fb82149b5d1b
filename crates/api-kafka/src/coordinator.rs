//! Drives the consumer group state machine, and persists its changes before clients see them.

use bytes::Bytes;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{
        Notify,
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
        oneshot,
    },
    task::JoinSet,
};
use tollgate_config::KafkaConfig;
use tollgate_node::calls::{CallError, router::CallRouter, system};
use tollgate_procedures::builtin::groups::{GroupList, GroupSave, StoredGroup};
use tollgate_protocol::kafka::groups::{
    Config, Effect, GroupError, Groups, Identity, JoinError, JoinResult, LeaveResult, SyncResult,
};
use tollgate_sys::{clock, offload};

/// The group coordinator and its pending requests. One task persists changes in order. Its channel is
/// unbounded because each group has a bounded number of changes in flight.
pub(crate) struct Coordinator {
    /// The network thread that opened the broker.
    runtime: Handle,
    groups: Mutex<Groups>,
    waiting: Mutex<FxHashMap<u64, oneshot::Sender<GroupResponse>>>,
    last_waiter: AtomicU64,
    /// Wakes the timer task when the next deadline moves earlier.
    earlier_deadline: Notify,
    changes: UnboundedSender<Change>,
    pending_changes: Mutex<Option<UnboundedReceiver<Change>>>,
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

/// The state machine's response to a waiting request.
pub(crate) enum GroupResponse {
    Joined(Result<JoinResult, JoinError>),
    Synced(Result<SyncResult, GroupError>),
    Acknowledged(Result<(), GroupError>),
    Left(Vec<LeaveResult>),
}

/// Returns the monotonic time in milliseconds.
pub(crate) fn now_ms() -> u64 {
    clock::stopwatch_us() / 1000
}

impl Coordinator {
    pub(crate) fn new(config: &KafkaConfig) -> Coordinator {
        let (changes, pending_changes) = unbounded_channel();
        let initial_rebalance_delay_ms = config.group_initial_rebalance_delay_ms;
        Coordinator {
            runtime: Handle::current(),
            groups: Mutex::new(Groups::new(Config { initial_rebalance_delay_ms, ..Config::default() })),
            waiting: Mutex::default(),
            last_waiter: AtomicU64::new(0),
            earlier_deadline: Notify::new(),
            changes,
            pending_changes: Mutex::new(Some(pending_changes)),
            with_offsets: Mutex::default(),
            last_commit: AtomicU64::new(0),
        }
    }

    /// Handles a request on the coordinator's thread, so that no rebalance comes between checking a member's
    /// generation and queuing its write. Dropping the future cancels the request. Returns `None` at shutdown.
    pub(crate) async fn on_own_thread<T: Send + 'static>(
        &self,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let mut task = JoinSet::new();
        task.spawn_on(offload::task(request), &self.runtime);
        match task.join_next().await? {
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            outcome => outcome.ok(),
        }
    }

    /// Restores the stored groups with their members.
    pub(crate) async fn load(&self, router: &CallRouter) -> Result<(), CallError> {
        for partition in 0..router.ring().partitions() {
            let stored = system::call(router, Some(partition), GroupList {}).await?;
            for StoredGroup { group, state, empty_since_us } in stored {
                let Some(state) = state else {
                    self.record_commit(&group);
                    continue;
                };

                if let Err(error) = self.with_groups(|groups| groups.restore(&group, &state, now_ms())) {
                    // Its members detect this on their next heartbeat and rejoin.
                    tracing::error!(group, %error, "cannot restore consumer group");
                    continue;
                }

                // If an empty group has no `empty_since_us` yet, start its retention period now.
                let has_members = self.with_groups(|groups| groups.has_members(&group));
                if !has_members && empty_since_us.is_none() {
                    let call = GroupSave { group: group.clone(), state: Some(state), has_members };
                    if let Err(error) = system::call(router, None, call).await {
                        // A failure only delays the group's expiration.
                        tracing::debug!(group, %error, "cannot mark consumer group as empty");
                    }
                }
            }
        }

        Ok(())
    }

    /// Runs an operation on the state machine and applies its effects.
    pub(crate) fn with_groups<R>(&self, operation: impl FnOnce(&mut Groups) -> R) -> R {
        // The lock is held until the changes are queued, so that they keep their order across threads.
        let mut groups = self.groups.lock();
        let before_ms = groups.next_deadline_ms().unwrap_or(u64::MAX);
        let result = operation(&mut groups);
        if groups.next_deadline_ms().is_some_and(|deadline_ms| deadline_ms < before_ms) {
            self.earlier_deadline.notify_one();
        }

        for effect in groups.drain() {
            match effect {
                Effect::Joined { waiter, result } => self.respond(waiter, GroupResponse::Joined(result)),
                Effect::Synced { waiter, result } => self.respond(waiter, GroupResponse::Synced(result)),
                Effect::Heartbeat { waiter, result } => {
                    self.respond(waiter, GroupResponse::Acknowledged(result))
                }
                Effect::Left { waiter, members } => self.respond(waiter, GroupResponse::Left(members)),
                Effect::Persist { group, change: number, state, has_members } => {
                    // Sending fails only during shutdown, when no request is waiting.
                    let _ = self.changes.send(Change { group, number, state, has_members });
                }
            }
        }

        result
    }

    fn respond(&self, waiter: u64, response: GroupResponse) {
        if let Some(sender) = self.waiting.lock().remove(&waiter) {
            // The waiting client may have disconnected.
            let _ = sender.send(response);
        }
    }

    /// Runs an operation and waits for its response.
    pub(crate) async fn wait(&self, operation: impl FnOnce(&mut Groups, u64)) -> Option<GroupResponse> {
        let waiter = self.last_waiter.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = oneshot::channel();
        self.waiting.lock().insert(waiter, sender);
        self.with_groups(|groups| operation(groups, waiter));
        response.await.ok()
    }

    /// Fires timers and persists changes until the future is dropped.
    pub(crate) async fn run(&self, router: &CallRouter) {
        let Some(mut pending_changes) = self.pending_changes.lock().take() else { return };
        let ticks = async {
            loop {
                self.with_groups(|groups| groups.tick(now_ms()));
                let deadline_ms = self.groups.lock().next_deadline_ms().unwrap_or(u64::MAX);
                let wait = Duration::from_millis(deadline_ms.saturating_sub(now_ms()));
                let _ = tokio::time::timeout(wait, self.earlier_deadline.notified()).await;
            }
        };

        let persisting = async {
            while let Some(Change { group, number, state, has_members }) = pending_changes.recv().await {
                let call = GroupSave { group: group.clone(), state: state.map(Bytes::from), has_members };
                let stored = system::call(router, None, call).await;
                if let Err(error) = &stored {
                    tracing::warn!(group, %error, "cannot persist consumer group change");
                }

                self.with_groups(|groups| groups.persisted(&group, number, stored.is_ok(), now_ms()));
            }
        };
        tokio::join!(ticks, persisting);
    }

    /// Checks that a member may commit offsets.
    pub(crate) fn check_commit(&self, identity: &Identity) -> Result<(), GroupError> {
        self.with_groups(|groups| groups.check_commit(identity, now_ms()))
    }

    /// Returns the member count of each group.
    pub(crate) fn members(&self) -> BTreeMap<String, usize> {
        let mut all: BTreeMap<String, usize> =
            self.with_offsets.lock().keys().map(|group| (group.clone(), 0)).collect();
        all.extend(
            self.with_groups(|groups| groups.list()).into_iter().map(|listed| (listed.group, listed.members)),
        );
        all
    }

    /// Records that a group committed offsets.
    pub(crate) fn record_commit(&self, group: &str) {
        let number = self.last_commit.fetch_add(1, Ordering::Relaxed) + 1;
        let mut known = self.with_offsets.lock();
        if let Some(last) = known.get_mut(group) {
            *last = number;
        } else {
            known.insert(group.to_string(), number);
        }
    }

    /// Returns the sequence number of the last commit. Read it before deleting offsets, so that
    /// `record_offsets_deleted` can detect a concurrent commit.
    pub(crate) fn last_commit(&self) -> u64 {
        self.last_commit.load(Ordering::Relaxed)
    }

    /// Removes a group from memory after its stored state and offsets were deleted. The group remains if a
    /// member has joined in the meantime, or if it committed offsets after `last_commit`.
    pub(crate) fn record_group_deleted(&self, group: &str, last_commit: u64) {
        self.record_offsets_deleted(group, last_commit);
        self.with_groups(|groups| groups.on_expired(group));
    }

    /// Records that a group has no offsets, unless it committed after `last_commit`.
    pub(crate) fn record_offsets_deleted(&self, group: &str, last_commit: u64) {
        let mut known = self.with_offsets.lock();
        if known.get(group).is_some_and(|last| *last <= last_commit) {
            known.remove(group);
        }
    }

    /// Checks that a group's offsets for a topic may be deleted.
    pub(crate) fn check_offset_delete(&self, group: &str, topic: &str) -> Result<(), GroupError> {
        if !self.with_offsets.lock().contains_key(group)
            && self.with_groups(|groups| groups.describe(group)).is_none()
        {
            return Err(GroupError::GroupIdNotFound);
        }
        self.with_groups(|groups| groups.check_offset_delete(group, topic))
    }
}
