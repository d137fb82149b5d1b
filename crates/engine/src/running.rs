//! The call that runs at one place, for those who watch how long calls take. Whoever runs calls writes it
//! down, which must not show in a profile; nobody here reads a clock.

use crate::call::{PartitionId, ReplySink};
use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicU64, Ordering},
};
use tollgate_procedures::interrupt::Interrupt;
use tollgate_registry::registry::ProcedureId;

/// The call that runs in one place, written by its executor and read by the watchdog.
#[derive(Default)]
// Its executor writes here at each call: nobody else may have anything in the same cache lines.
#[repr(align(128))]
pub struct CallTracker {
    /// The packed [`RunningCall`], or 0 when idle.
    call: AtomicU64,
    last: AtomicU32,
    pub interrupt: Interrupt,
    caller: Mutex<Option<Arc<dyn ReplySink>>>,
    /// The reason the call was interrupted.
    reason: Mutex<String>,
    is_alone: bool,
}

/// A call that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunningCall {
    /// Of this place, for [`CallTracker::end`]; no two calls in a row have the same.
    pub number: u64,
    /// `None`: all.
    pub partition: Option<PartitionId>,
    pub procedure: ProcedureId,
}

const ALL: PartitionId = PartitionId::MAX;

impl CallTracker {
    /// Of a call that has its partitions for itself: when it is ended, its caller is told.
    pub fn alone() -> CallTracker {
        CallTracker { is_alone: true, ..CallTracker::default() }
    }

    pub fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// From now on calls of this caller run.
    pub fn serve(&self, caller: &Arc<dyn ReplySink>) {
        *self.caller.lock() = Some(caller.clone());
    }

    /// Nobody's calls run.
    pub fn rest(&self) {
        *self.caller.lock() = None;
    }

    /// A call begins; its number.
    #[inline]
    pub fn begin(&self, partition: Option<PartitionId>, procedure: ProcedureId) -> u64 {
        let number = self.last.load(Ordering::Relaxed).wrapping_add(1).max(1);
        self.last.store(number, Ordering::Relaxed);
        let place = u64::from(partition.unwrap_or(ALL)) << 16 | u64::from(procedure);
        let call = u64::from(number) << 32 | place;
        self.call.store(call, Ordering::Relaxed);
        call
    }

    /// It is over.
    #[inline]
    pub fn over(&self) {
        self.call.store(0, Ordering::Relaxed);
    }

    /// The call that runs.
    pub fn call(&self) -> Option<RunningCall> {
        let number = self.call.load(Ordering::Relaxed);
        let partition = (number >> 16) as PartitionId;
        let partition = (partition != ALL).then_some(partition);
        (number != 0).then_some(RunningCall { number, partition, procedure: number as ProcedureId })
    }

    /// Who sent it.
    pub fn caller(&self) -> String {
        self.caller.lock().as_ref().map_or_else(String::new, |caller| caller.caller())
    }

    /// Has the call of that number end, if it still runs and ever looks.
    pub fn end(&self, number: u64, reason: &str) {
        reason.clone_into(&mut self.reason.lock());
        self.interrupt.end(number);
    }

    /// Why the last one was ended.
    pub fn reason(&self) -> String {
        self.reason.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_down_is_read() {
        let running = CallTracker::default();
        assert_eq!(running.call(), None);
        for (partition, procedure) in [(Some(0), 0), (Some(3), 7), (None, u16::MAX)] {
            let number = running.begin(partition, procedure);
            assert_eq!(running.call(), Some(RunningCall { number, partition, procedure }));
        }
        running.over();
        assert_eq!(running.call(), None);
    }
}
