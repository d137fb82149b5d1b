//! Fair admission of work that runs on blocking threads, such as planning and table scans.
//!
//! A few slots are common to all users. A user who has no slot gets an additional one, so one user's long
//! queries never keep another user waiting. A free slot goes to the waiting user who has the fewest.

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::{collections::VecDeque, sync::Arc};
use tokio::sync::oneshot;
use tollgate_config::limits;
use tollgate_scalar::SqlError;
use tollgate_sys::threads;

/// A kind of work. Each has its own slots, so it never waits for the other kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// The arguments of a CALL, which must be cheap to evaluate.
    Call,
    /// Parsing and planning.
    Plan,
    /// Table scans and other slow work.
    Query,
    /// Compiling, comparing and testing rules.
    Compile,
}

/// The reason that work produced no result.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum SlotError {
    #[error("the server is busy; please try again")]
    Busy,
    /// The request was canceled or timed out.
    #[error(transparent)]
    Interrupted(#[from] SqlError),
    #[error("{0}")]
    Panic(String),
}

impl From<tokio::task::JoinError> for SlotError {
    fn from(error: tokio::task::JoinError) -> SlotError {
        SlotError::Panic(error.to_string())
    }
}

/// The slots of one lane.
#[derive(Default)]
pub(super) struct Slots(Mutex<State>);

#[derive(Default)]
struct State {
    /// The number of slots of each user who has any.
    taken: FxHashMap<String, usize>,
    waiting: VecDeque<(String, oneshot::Sender<Slot>)>,
}

/// A slot, which is released when it is dropped.
pub struct Slot {
    slots: Arc<Slots>,
    user: String,
}

impl State {
    fn taken_by(&self, user: &str) -> usize {
        self.taken.get(user).copied().unwrap_or(0)
    }

    /// Takes a slot for `user` if one is available to them.
    fn try_take(&mut self, user: &str) -> bool {
        let has_slot = self.taken.contains_key(user);
        let limit = if has_slot { limits::CONCURRENT_QUERIES_MAX } else { limits::CONCURRENT_USERS_MAX };
        if self.taken.values().sum::<usize>() >= limit {
            return false;
        }

        *self.taken.entry(user.to_string()).or_default() += 1;
        true
    }

    /// Takes a slot for the next waiting request, and returns that request.
    fn admit_next(&mut self) -> Option<(String, oneshot::Sender<Slot>)> {
        self.waiting.retain(|(_, sender)| !sender.is_closed());
        let next = (0..self.waiting.len()).min_by_key(|&index| self.taken_by(&self.waiting[index].0))?;

        let user = self.waiting[next].0.clone();
        if self.try_take(&user) { self.waiting.remove(next) } else { None }
    }
}

impl Slots {
    /// Waits for a slot. Fails if too many requests, or too many of this user's, are waiting.
    pub(super) async fn acquire(self: &Arc<Self>, user: &str) -> Result<Slot, SlotError> {
        let admitted = {
            let mut state = self.0.lock();
            if state.try_take(user) {
                return Ok(Slot { slots: self.clone(), user: user.to_string() });
            }

            state.waiting.retain(|(_, sender)| !sender.is_closed());
            let queued = state.waiting.iter().filter(|(waiting, _)| waiting == user).count();
            if queued >= limits::QUERIES_WAITING_MAX || state.waiting.len() >= limits::ALL_QUERIES_WAITING_MAX
            {
                return Err(SlotError::Busy);
            }

            let (sender, admitted) = oneshot::channel();
            state.waiting.push_back((user.to_string(), sender));
            admitted
        };

        admitted.await.map_err(|_| SlotError::Busy)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.slots.0.lock();
        let taken = state.taken.get_mut(&self.user).expect("the slot was counted");
        *taken -= 1;
        if *taken == 0 {
            state.taken.remove(&self.user);
        }

        // If the request is gone by now, the slot is dropped again, which needs the lock.
        let next = state.admit_next();
        drop(state);
        if let Some((user, sender)) = next {
            let _ = sender.send(Slot { slots: self.slots.clone(), user });
        }
    }
}

/// Runs `work` on a new low-priority thread and blocks until it finishes. Tokio's pooled threads cannot be
/// used, because a thread cannot raise its priority again.
pub fn run_at_low_priority<R: Send>(work: impl FnOnce() -> R + Send) -> Result<R, SlotError> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("query".to_string()).spawn_scoped(scope, || {
            threads::leave_inherited_cpu();
            threads::lower_priority();
            work()
        });

        let thread = thread.map_err(|_| SlotError::Busy)?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        pin::Pin,
        task::{Context, Poll, Waker},
    };

    type Acquisition<'a> = Pin<Box<dyn Future<Output = Result<Slot, SlotError>> + 'a>>;

    fn poll(acquisition: &mut Acquisition<'_>) -> Option<Result<Slot, SlotError>> {
        match acquisition.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(outcome) => Some(outcome),
            Poll::Pending => None,
        }
    }

    fn take(slots: &Arc<Slots>, user: &str) -> Result<Slot, SlotError> {
        poll(&mut (Box::pin(slots.acquire(user)) as Acquisition<'_>)).expect("the request does not wait")
    }

    fn enqueue<'a>(slots: &'a Arc<Slots>, user: &'a str) -> Acquisition<'a> {
        let mut acquisition: Acquisition<'_> = Box::pin(slots.acquire(user));
        assert!(poll(&mut acquisition).is_none(), "the request must wait");
        acquisition
    }

    #[test]
    fn a_user_who_fills_the_slots_and_the_queue_delays_nobody_else() {
        let slots = Arc::default();
        let _running = [(); limits::CONCURRENT_QUERIES_MAX].map(|()| take(&slots, "analyst").unwrap());
        let mut queued = Vec::from_iter((0..limits::QUERIES_WAITING_MAX).map(|_| enqueue(&slots, "analyst")));
        assert_eq!(take(&slots, "analyst").err(), Some(SlotError::Busy));

        let first = take(&slots, "application").unwrap();
        let mut second = enqueue(&slots, "application");
        drop(first);
        assert!(poll(&mut second).unwrap().is_ok());
        assert!(poll(&mut queued[0]).is_none());
    }

    #[test]
    fn an_abandoned_request_passes_its_slot_on() {
        let slots = Arc::default();
        let [first, _second] = [(); 2].map(|()| take(&slots, "analyst").unwrap());
        let [gone_early, gone_late, mut last] = [(); 3].map(|()| enqueue(&slots, "analyst"));

        drop(gone_early);
        drop(first);
        assert!(poll(&mut last).is_none());

        drop(gone_late);
        assert!(poll(&mut last).unwrap().is_ok());
    }

    #[test]
    fn the_number_of_running_users_is_limited() {
        let slots = Arc::default();
        let mut running: Vec<_> =
            (0..limits::CONCURRENT_USERS_MAX).map(|user| take(&slots, &user.to_string()).unwrap()).collect();

        let mut late = enqueue(&slots, "late");
        running.pop();
        assert!(poll(&mut late).unwrap().is_ok());
    }
}
