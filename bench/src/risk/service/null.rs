//! A minimal durable service, used as a latency baseline.
//!
//! One thread writes incoming requests to a file, syncs it, and sends a fixed response. The resulting latency
//! is the cost of the disk, the scheduler and the load generator.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::{fd::AsRawFd as _, unix::fs::FileExt as _},
    path::Path,
};

use super::{Measurement, Plan, connect, open_loop, requests};
use crate::{
    load::poll::{self, Interest},
    machine,
};

const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";

/// Size of the circular log file, which is preallocated like Tollgate's write-ahead log.
const LOG_BYTES: usize = if cfg!(test) { 1 << 12 } else { 64 << 20 };

/// Measures the baseline with the connection count of `other`. `directory` must be on the disk that the
/// other service used.
pub(in crate::risk) fn run(
    other: &Measurement,
    plan: &Plan,
    directory: &Path,
) -> anyhow::Result<Measurement> {
    let log = tempfile::tempfile_in(directory)?;
    log.write_all_at(&vec![0; LOG_BYTES], 0)?;
    log.sync_all()?;

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut connections = Vec::new();
    let mut sockets = Vec::new();
    for _ in 0..other.callers {
        connections.extend(connect(listener.local_addr()?, 1)?);
        sockets.push(listener.accept()?.0);
    }

    let mut requests = requests(plan.seed).into_iter().cycle();
    machine::settle()?;
    let server = std::thread::spawn(move || serve(sockets, &log));
    let measurement = Measurement {
        name: "null",
        version: format!("baseline without rules, with as many connections as {}", other.name),
        callers: other.callers,
        ..Measurement::default()
    };

    let mut next_call = || requests.next().expect("a cycle never ends");
    let mut pass = |measurement| open_loop(measurement, plan, &mut next_call, &mut connections);

    // Run twice. The first pass only triggers the page faults of the connection buffers. For other services,
    // the saturated phase has the same effect.
    let measurement = pass(measurement).and_then(pass);
    drop(connections);
    server.join().expect("server thread panicked")?;
    measurement
}

/// Serves requests until any client disconnects.
fn serve(mut sockets: Vec<TcpStream>, log: &File) -> std::io::Result<()> {
    for socket in &sockets {
        socket.set_nodelay(true)?;
    }

    let mut interests: Vec<_> =
        sockets.iter().map(|socket| Interest::new(socket.as_raw_fd(), false)).collect();
    let mut input = [0; 4096];
    let mut record = Vec::new();
    let mut callers = Vec::new();
    let mut offset = 0;

    loop {
        if !poll::wait(&mut interests, 1_000_000_000)? {
            continue;
        }

        for caller in (0..sockets.len()).filter(|caller| interests[*caller].readable()) {
            // One read returns one request: requests are short, not pipelined, and not fragmented on
            // loopback.
            match sockets[caller].read(&mut input)? {
                0 => return Ok(()),
                bytes => record.extend_from_slice(&input[..bytes]),
            }
            callers.push(caller);
        }

        log.write_all_at(&record, offset as u64)?;
        log.sync_data()?;
        offset = (offset + record.len()) % LOG_BYTES;
        record.clear();

        for caller in callers.drain(..) {
            sockets[caller].write_all(RESPONSE)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn baseline_completes_without_errors() {
        let other = Measurement { name: "another", callers: 3, ..Measurement::default() };
        let plan = Plan { seconds: 0.05, seed: 1, verified: 0, callers: None };
        let measurement = run(&other, &plan, &std::env::temp_dir()).unwrap();
        assert!(measurement.errors == 0 && measurement.max_ms > 0.0, "{measurement:?}");
    }
}
