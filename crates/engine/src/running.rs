//! Tracks the running call, so that the watchdog can detect and cancel long calls.
//!
//! The tracker is updated for every call, so it uses relaxed atomics and reads no clock.

use crate::call::{PartitionId, ReplySink};
use parking_lot::Mutex;
use std::{
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
};
use tollgate_procedures::interrupt::Interrupt;
use tollgate_registry::registry::ProcedureId;
use tollgate_storage::meter::Meter;

/// The running call of one job, written by its executor and read by the watchdog.
#[derive(Default)]
// The executor writes this on every call, so align it to avoid false sharing.
#[repr(align(128))]
pub struct CallTracker {
    /// The packed [`RunningCall`], or 0 when idle.
    call: AtomicU64,
    last: AtomicU32,
    pub interrupt: Interrupt,
    caller: Mutex<Option<Arc<dyn ReplySink>>>,
    /// The reason the call was interrupted.
    reason: Mutex<String>,
    is_isolated: bool,
}

/// The identity of a running call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunningCall {
    /// The number to pass to `CallTracker::cancel`. Consecutive calls of a tracker have different numbers.
    pub number: u64,
    /// The call's partition, or `None` for a multi-partition call.
    pub partition: Option<PartitionId>,
    pub procedure: ProcedureId,
}

const ALL: PartitionId = PartitionId::MAX;

impl CallTracker {
    /// Creates a tracker for a long call on its own thread. If such a call is canceled, it fails instead
    /// of being restarted.
    pub fn isolated() -> CallTracker {
        CallTracker { is_isolated: true, ..CallTracker::default() }
    }

    pub fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// Records the client whose calls run next.
    pub fn set_caller(&self, caller: &Arc<dyn ReplySink>) {
        *self.caller.lock() = Some(caller.clone());
    }

    /// Clears the current client.
    pub fn clear_caller(&self) {
        *self.caller.lock() = None;
    }

    /// Records the start of a call and returns its number.
    #[inline]
    pub fn begin(&self, partition: Option<PartitionId>, procedure: ProcedureId) -> u64 {
        // Skip 0 on wraparound, because a packed value of 0 means idle.
        let number = self.last.load(Ordering::Relaxed).wrapping_add(1).max(1);
        self.last.store(number, Ordering::Relaxed);

        // One atomic word lets the watchdog read all three fields consistently without a lock.
        let target = u64::from(partition.unwrap_or(ALL)) << 16 | u64::from(procedure);
        let call = u64::from(number) << 32 | target;
        self.call.store(call, Ordering::Relaxed);
        call
    }

    /// Records the end of the running call.
    #[inline]
    pub fn finish(&self) {
        self.call.store(0, Ordering::Relaxed);
    }

    /// Returns the running call, if any.
    pub fn call(&self) -> Option<RunningCall> {
        let number = self.call.load(Ordering::Relaxed);
        let partition = (number >> 16) as PartitionId;
        let partition = (partition != ALL).then_some(partition);
        (number != 0).then_some(RunningCall { number, partition, procedure: number as ProcedureId })
    }

    /// Returns a meter that interrupts the running call once it is canceled.
    pub(crate) fn meter(self: &Arc<Self>) -> Meter {
        let tracker = self.clone();
        Rc::new(move |_steps| {
            if let Some(call) = tracker.call() {
                tracker.interrupt.check(call.number);
            }
        })
    }

    /// Returns the current client's [reason to cancel](ReplySink::cancellation) its call, if any.
    pub fn cancellation(&self) -> Option<String> {
        self.caller.lock().as_ref()?.cancellation()
    }

    /// Returns a description of the current client, or an empty string.
    pub fn caller(&self) -> String {
        self.caller.lock().as_ref().map_or_else(String::new, |caller| caller.caller())
    }

    /// Requests cancellation of call `number`. This takes effect only if the call is still running and checks
    /// for interrupts.
    pub fn cancel(&self, number: u64, reason: &str) {
        // Set the reason first, because the call reads it as soon as it sees the interrupt.
        reason.clone_into(&mut self.reason.lock());
        self.interrupt.cancel(number);
    }

    /// Returns the reason for the last cancellation.
    pub fn reason(&self) -> String {
        self.reason.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracker_reports_running_call() {
        let running = CallTracker::default();
        assert_eq!(running.call(), None);

        for (partition, procedure) in [(Some(0), 0), (Some(3), 7), (None, u16::MAX)] {
            let number = running.begin(partition, procedure);
            assert_eq!(running.call(), Some(RunningCall { number, partition, procedure }));
        }

        running.finish();
        assert_eq!(running.call(), None);
    }
}
