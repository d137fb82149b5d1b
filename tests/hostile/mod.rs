//! Callers that mean harm, or are broken: none of them may hurt anyone else. While each of them does its
//! worst, an ordinary caller keeps tapping ([`honest`]); afterwards the server is well. [`raw`] speaks the
//! protocol, or not.

mod connections;
mod frames;
mod honest;
mod kafka;
mod kafka_crowds;
mod raw;
mod request_memory;

use crate::support::{Server, Settings, http};
use honest::Honest;
use parking_lot::{Condvar, Mutex};

/// A flood takes what processors it can get, and some tests here look at the clock. So only two of them run
/// at a time, however many tests do.
struct Turn;

static TURNS_LEFT: Mutex<usize> = Mutex::new(2);
static TURN_IS_OVER: Condvar = Condvar::new();

impl Turn {
    fn take() -> Turn {
        let mut left = TURNS_LEFT.lock();
        TURN_IS_OVER.wait_while(&mut left, |left| *left == 0);
        *left -= 1;
        Turn
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *TURNS_LEFT.lock() += 1;
        TURN_IS_OVER.notify_one();
    }
}

/// A server, and an ordinary caller that is at work during `attack`.
fn under_attack(attack: impl FnOnce(&Server)) {
    under_attack_with("", attack);
}

/// Like [`under_attack`], with more sections in the configuration.
fn under_attack_with(sections: &str, attack: impl FnOnce(&Server)) {
    let _turn = Turn::take();
    let server = Server::with(&Settings { made: sections.to_string(), ..Settings::default() });
    crate::support::line::load(&server);
    let honest = Honest::start(&server);
    attack(&server);
    // Answers that were asked for after the attack began to bite, not before it.
    honest.wait_for_answers(50);
    let answered = honest.finish();
    assert!(answered > 0, "the ordinary caller got answers");
    assert_eq!(http::get(server.http, "/api/v1/health").unwrap().status, 200);
}

/// Resident memory of the server, in bytes.
fn resident_bytes(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.process_id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("Linux says so");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number of KiB") * 1024
}
