//! A well-behaved client that sends taps sequentially on its own thread and verifies every response. It fails
//! if a response takes longer than `wait::TIMEOUT`: a server under attack may slow down, but must not hang.

use crate::support::{Server, line, wait};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::JoinHandle,
};
use tollgate_schema::value::Value;

const BALANCE_CENTS: i32 = 1_000_000_000;

pub(super) struct HonestClient {
    completed: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    caller: JoinHandle<()>,
}

impl HonestClient {
    pub(super) fn start(server: &Server) -> HonestClient {
        let completed = Arc::new(AtomicUsize::new(0));
        let stop = Arc::new(AtomicBool::new(false));
        let mut connection = server.connect();
        line::new_card(&mut connection, 1, BALANCE_CENTS);

        let caller = {
            let completed = completed.clone();
            let stop = stop.clone();
            std::thread::spawn(move || {
                let mut at_ms = line::MORNING_MS;
                while !stop.load(Ordering::Relaxed) {
                    at_ms += 600_000;
                    let card = Value::Integer(1);
                    let station = Value::Integer(4);
                    let tap = [card, Value::BigInt(at_ms), station, Value::TinyInt(1), Value::Integer(0)];
                    let start = wait::now();
                    let accepted = line::succeed(&mut connection, "ValidateEntry", &tap);
                    assert_eq!(accepted, Some(Value::TinyInt(1)));
                    assert!(start.elapsed() < wait::TIMEOUT, "a response took {:?}", start.elapsed());
                    completed.fetch_add(1, Ordering::Relaxed);
                }
            })
        };

        HonestClient { completed, stop, caller }
    }

    /// Waits for `count` more responses.
    pub(super) fn wait_for_responses(&self, count: usize) {
        let target = self.completed.load(Ordering::Relaxed) + count;
        let reached = wait::until_true(|| {
            assert!(!self.caller.is_finished(), "the honest client failed");
            self.completed.load(Ordering::Relaxed) >= target
        });
        assert!(reached.is_some(), "the honest client made no progress");
    }

    pub(super) fn finish(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        self.caller.join().expect("the honest client failed");
        self.completed.load(Ordering::Relaxed)
    }
}
