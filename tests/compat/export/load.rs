//! Recharges of cards, each of which is an alert, until they are enough or the server dies.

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
/// So many go at once. Rows have to be on their way at any moment, and all of them are read back in the end.
const BURST: i32 = 4;

pub(super) struct Load {
    made: Arc<AtomicU64>,
    is_enough: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Load {
    pub(super) fn start(server: &Server, cards: i32) -> Load {
        let made = Arc::new(AtomicU64::new(0));
        let counted = made.clone();
        let on_reply = move |(): (), reply: Reply<'_>| {
            counted.fetch_add(u64::from(reply.response.is_some()), Ordering::Relaxed);
        };
        let mut pipeline =
            Pipeline::open(&server.volt.into(), WINDOW, on_reply).expect("the server is there");
        let is_enough = Arc::new(AtomicBool::new(false));
        let ends = is_enough.clone();
        let thread = std::thread::spawn(move || {
            for n in 0.. {
                if ends.load(Ordering::Relaxed) {
                    break;
                }
                let parameters = [Value::Integer(1 + n % cards), Value::Integer(100), Value::Integer(1)];
                let called = pipeline.call("RechargeCard", (), wait::now(), |params| {
                    for value in &parameters {
                        params.put_value(value);
                    }
                });
                if called.is_err() {
                    break;
                }
                if n % BURST == 0 {
                    wait::pause(Duration::from_millis(15));
                }
            }
            // If the server is gone, nothing is answered any more.
            let _ = pipeline.finish(wait::PATIENCE);
        });
        Load { made, is_enough, thread }
    }

    /// Recharges that were answered.
    pub(super) fn made(&self) -> u64 {
        self.made.load(Ordering::Relaxed)
    }

    pub(super) fn wait_for(&self, made: u64) {
        let reached = wait::until(|| (self.made() >= made).then_some(()));
        assert!(reached.is_some(), "{made} recharges were not answered in time");
    }

    /// Waits for the answers to what was sent, if the server is still there.
    pub(super) fn finish(self) {
        self.is_enough.store(true, Ordering::Relaxed);
        self.thread.join().expect("the load ends");
    }
}
