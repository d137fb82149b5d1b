//! Decides whether to resubmit a forwarded request that received no response.
//!
//! Receipts make resubmission exactly-once, but a request that took down one leader would also take down the
//! next. An unfinished request is therefore not resubmitted if:
//!
//! - the leader crashed,
//! - the request had been running for a long time (it may have exhausted memory or hung a thread), or
//! - an earlier attempt was also lost.

use super::cluster::Cluster;
use crate::runtime::receipts::Subscription;
use std::time::{Duration, Instant};
use tollgate_config::limits;
use tollgate_engine::{
    failure::{Failure, FailureKind},
    forwarding::{ONLY_STEP, Receipt},
};

/// A follower's record of one forwarded request, across all attempts.
pub struct Ticket {
    subscription: Subscription,
    /// Whether the request does a bounded amount of work. If so, a long wait does not suggest that it harmed
    /// the leader.
    pub is_bounded: bool,
    /// The time at which the current attempt was sent. `None` once the leader has reported the attempt as
    /// finished.
    pub running_since: Option<Instant>,
    was_lost: bool,
    receipts: Vec<u8>,
}

/// The reason a channel closed, known once this node's log holds everything committed through it.
#[derive(Clone, Copy)]
pub enum CloseReason {
    /// The leader has not changed.
    Disconnected,
    /// The leader was killed, paused, partitioned away or deposed.
    Replaced {
        last_heard: Instant,
    },
    Crashed,
}

/// Returns the error for a request whose outcome this node cannot determine.
pub fn outcome_unknown() -> Failure {
    let text = "the outcome is unknown: the leader was lost before it responded";
    Failure::new(FailureKind::OutcomeUnknown, text)
}

/// Returns the error for a committed request whose response cannot be rebuilt from its receipts.
pub fn response_lost() -> Failure {
    let text = "the request was committed, at least in part, but its response was lost with the leader; \
                check its effects before you send it again";
    Failure::new(FailureKind::OutcomeUnknown, text)
}

impl Ticket {
    pub fn new(cluster: &Cluster, is_bounded: bool) -> Ticket {
        let subscription = cluster.replication.receipts().subscribe();
        Ticket { subscription, is_bounded, running_since: None, was_lost: false, receipts: Vec::new() }
    }

    /// Returns the request ID, which is the same for all attempts.
    pub fn request(&self) -> u64 {
        self.subscription.request
    }

    /// Returns the encoded receipts of earlier attempts.
    pub fn receipts(&self) -> &[u8] {
        &self.receipts
    }

    /// Returns whether an earlier attempt committed anything. If so, report later errors as
    /// [`response_lost`], because any other error would imply that nothing was changed.
    pub fn has_committed(&self) -> bool {
        !self.receipts.is_empty()
    }

    /// Returns the committed response frame of a request that is a single call.
    pub fn committed_reply(&self) -> Option<&[u8]> {
        Receipt::read_all(&self.receipts)
            .find(|receipt| receipt.step == ONLY_STEP)
            .map(|receipt| receipt.reply)
    }

    /// Returns the failure to report when no further attempt is made.
    pub fn give_up(&self, reason: impl ToString) -> Failure {
        if self.has_committed() {
            response_lost()
        } else {
            Failure::new(FailureKind::Unavailable, reason.to_string())
        }
    }

    /// Ends an attempt, given the result of [`Cluster::resolve`]. Succeeds if the request may be resubmitted.
    pub fn end_attempt(&mut self, close_reason: Option<CloseReason>) -> Result<(), Failure> {
        let collected = self.subscription.collected();
        self.receipts = collected.encoded;
        // After a gap, a missing receipt does not prove that nothing was committed.
        if collected.has_gap {
            return Err(outcome_unknown());
        }
        let close_reason = close_reason.ok_or_else(outcome_unknown)?;
        // An attempt that the leader finished cannot have taken it down.
        let Some(sent) = self.running_since.take() else { return Ok(()) };

        let runtime_max = Duration::from_millis(limits::RESUBMITTED_RUNTIME_MAX_MS);
        let cause = match close_reason {
            CloseReason::Crashed => "the leader crashed while processing this request",
            CloseReason::Replaced { last_heard } if !self.is_bounded && last_heard > sent + runtime_max => {
                "the leader was lost during this long-running request"
            }
            _ if self.was_lost => "the connection to the leader was lost twice during this request",
            _ => {
                self.was_lost = true;
                return Ok(());
            }
        };

        Err(self.give_up(format_args!(
            "not applied: {cause}. It was not resubmitted, because it may be the cause; see that node's log"
        )))
    }
}
