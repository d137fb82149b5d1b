//! Checks that malicious or broken clients cannot affect other clients. During each attack, a well-behaved
//! client keeps sending taps, and the server must be healthy afterward.

mod connections;
mod expensive;
mod frames;
mod honest;
mod kafka;
mod kafka_overload;
mod raw;
mod request_limits;
mod request_memory;

use crate::support::{Server, Settings, http};
use honest::HonestClient;
use parking_lot::{Condvar, Mutex};

/// A permit that limits the attacks to two at a time. Floods use all available CPUs, and some of these tests
/// measure time.
struct Permit;

static FREE_PERMITS: Mutex<usize> = Mutex::new(2);
static PERMIT_RELEASED: Condvar = Condvar::new();

impl Permit {
    fn acquire() -> Permit {
        let mut left = FREE_PERMITS.lock();
        PERMIT_RELEASED.wait_while(&mut left, |left| *left == 0);
        *left -= 1;
        Permit
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *FREE_PERMITS.lock() += 1;
        PERMIT_RELEASED.notify_one();
    }
}

/// Runs `attack` against a new server while a well-behaved client sends taps.
fn under_attack(attack: impl FnOnce(&Server)) {
    under_attack_with("", attack);
}

/// Like [`under_attack`], with more sections in the configuration.
fn under_attack_with(sections: &str, attack: impl FnOnce(&Server)) {
    let _permit = Permit::acquire();
    let server = Server::with(&Settings { dynamic_sections: sections.to_string(), ..Settings::default() });
    crate::support::line::load(&server);

    let honest = HonestClient::start(&server);
    attack(&server);

    // Require responses to calls that were sent after the attack took effect.
    honest.wait_for_responses(50);
    let completed = honest.finish();
    assert!(completed > 0, "the honest client received no responses");
    assert_eq!(http::get(server.http, "/api/v1/health").unwrap().status, 200);
}

/// Returns the server's resident memory in bytes.
fn resident_bytes(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.process_id())).unwrap();
    let line =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("the status has a VmRSS line");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number of KiB") * 1024
}
