//! Background load that recharges cards until it is stopped or the server dies. Each recharge emits an alert.

use crate::support::{Server, wait};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};
use tollgate_client::{Pipeline, Reply};
use tollgate_schema::value::Value;

const WINDOW: u32 = 32;
/// Calls between pauses. The load must keep rows in flight, yet be small enough to read back in full.
const BURST: i32 = 4;

pub(super) struct Load {
    completed: Arc<AtomicU64>,
    should_stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Load {
    pub(super) fn start(server: &Server, cards: i32) -> Load {
        let completed = Arc::new(AtomicU64::new(0));
        let counter = completed.clone();
        let on_reply = move |(): (), reply: Reply<'_>| {
            counter.fetch_add(u64::from(reply.response.is_some()), Ordering::Relaxed);
        };
        let mut pipeline =
            Pipeline::open(&server.volt.into(), WINDOW, on_reply).expect("cannot connect to the server");

        let should_stop = Arc::new(AtomicBool::new(false));
        let stop_flag = should_stop.clone();
        let thread = std::thread::spawn(move || {
            for number in 0.. {
                if stop_flag.load(Ordering::Relaxed) {
                    break;
                }

                let parameters = [Value::Integer(1 + number % cards), Value::Integer(100), Value::Integer(1)];
                let called = pipeline.call("RechargeCard", (), wait::now(), |params| {
                    for value in &parameters {
                        params.put_value(value);
                    }
                });
                if called.is_err() {
                    break;
                }
                if number % BURST == 0 {
                    wait::pause(Duration::from_millis(15));
                }
            }

            // This fails if the server was killed.
            let _ = pipeline.finish(wait::TIMEOUT);
        });

        Load { completed, should_stop, thread }
    }

    /// Returns the number of recharges that have received a response.
    pub(super) fn completed(&self) -> u64 {
        self.completed.load(Ordering::Relaxed)
    }

    pub(super) fn wait_for(&self, completed: u64) {
        let reached = wait::until_true(|| self.completed() >= completed);
        assert!(reached.is_some(), "timed out waiting for {completed} recharges");
    }

    /// Stops the load and waits for outstanding responses, unless the server has died.
    pub(super) fn finish(self) {
        self.should_stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the load thread panicked");
    }
}
