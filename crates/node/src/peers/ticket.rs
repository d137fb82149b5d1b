//! Decides whether a forwarded request without a response is resubmitted.
//!
//! Receipts make resubmission exactly-once, but a request that took down one leader would take down the next.
//! A request that the lost leader did not finish is therefore not resubmitted if that leader crashed, if the
//! request had been running for long (it may have exhausted memory or hung a thread), or if it was lost
//! before.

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
    /// Its work is bounded, so a long wait is no sign that it harms the leader.
    pub is_bounded: bool,
    /// When the current attempt was sent. `None` once the leader has reported that it is done with it.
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

/// The failure of a request whose outcome this node cannot determine.
pub fn outcome_unknown() -> Failure {
    let text = "the outcome is unknown: the leader was lost before it answered";
    Failure::new(FailureKind::OutcomeUnknown, text)
}

/// The failure of a request that committed, but whose response cannot be rebuilt from its receipts.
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

    pub fn request(&self) -> u64 {
        self.subscription.request
    }

    /// Returns the encoded receipts of earlier attempts.
    pub fn receipts(&self) -> &[u8] {
        &self.receipts
    }

    /// Returns whether an earlier attempt committed anything. If so, report a later error as
    /// [`response_lost`], because the client would conclude from it that nothing was changed.
    pub fn has_committed(&self) -> bool {
        !self.receipts.is_empty()
    }

    /// Returns the committed response frame of a request that is a single call.
    pub fn committed_reply(&self) -> Option<&[u8]> {
        Receipt::read_all(&self.receipts).find(|it| it.step == ONLY_STEP).map(|it| it.reply)
    }

    /// Returns the failure to report when no further attempt is made.
    pub fn give_up(&self, reason: impl ToString) -> Failure {
        match self.has_committed() {
            true => response_lost(),
            false => Failure::new(FailureKind::Unavailable, reason.to_string()),
        }
    }

    /// Ends an attempt, given the result of [`Cluster::resolve`]. Succeeds if the request may be resubmitted.
    pub fn end_attempt(&mut self, ending: Option<CloseReason>) -> Result<(), Failure> {
        let collected = self.subscription.collected();
        self.receipts = collected.encoded;
        let ending = ending.filter(|_| !collected.has_gap).ok_or_else(outcome_unknown)?;
        let Some(sent) = self.running_since.take() else { return Ok(()) };
        let long = Duration::from_millis(limits::RESUBMITTED_RUNTIME_MAX_MS);
        let suspicion = match ending {
            CloseReason::Crashed => "the leader crashed while it had this request",
            CloseReason::Replaced { last_heard } if !self.is_bounded && last_heard > sent + long => {
                "the leader was lost during this long-running request"
            }
            _ if self.was_lost => "the connection to the leader was lost twice during this request",
            _ => {
                self.was_lost = true;
                return Ok(());
            }
        };
        Err(self.give_up(format_args!(
            "not applied: {suspicion}. It was not resubmitted, because it may be the cause; see that node's log"
        )))
    }
}
