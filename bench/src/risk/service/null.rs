//! The least that a durable service does: one thread reads what has come, writes it to a file, syncs, and
//! gives each caller the same answer. Its latencies are what the disk, the scheduler and the generator add.
//! It never knows: what a request says.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::{fd::AsRawFd as _, unix::fs::FileExt as _},
    path::Path,
};

use super::{Figures, Plan, connect, open_loop, requests};
use crate::{
    load::poll::{self, Interest},
    machine,
};

const ANSWER: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";

/// The file is written in advance, as Tollgate's log is, and then again and again from its beginning.
const LOG_BYTES: usize = if cfg!(test) { 1 << 12 } else { 64 << 20 };

/// Measures it with the callers and at the half rate of another service. `directory`: where that had its log.
pub(in crate::risk) fn run(beside: &Figures, plan: &Plan, directory: &Path) -> anyhow::Result<Figures> {
    let log = tempfile::tempfile_in(directory)?;
    log.write_all_at(&vec![0; LOG_BYTES], 0)?;
    log.sync_all()?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let (mut connections, mut sockets) = (Vec::new(), Vec::new());
    for _ in 0..beside.callers {
        connections.extend(connect(listener.local_addr()?, 1)?);
        sockets.push(listener.accept()?.0);
    }
    let mut requests = requests(plan.seed).into_iter().cycle();
    machine::settle()?;
    let server = std::thread::spawn(move || serve(sockets, &log));
    let figures = Figures {
        name: "null",
        version: format!("baseline without rules, at the same request rate as {}", beside.name),
        callers: beside.callers,
        ..Figures::default()
    };
    let mut next_call = || requests.next().expect("a cycle never ends");
    let mut pass =
        |figures| open_loop(figures, beside.answers_per_s / 2.0, plan, &mut next_call, &mut connections);
    // The first touches the callers' buffers, as the saturated phase of a service does.
    let figures = pass(figures).and_then(pass);
    drop(connections);
    server.join().expect("it does not panic")?;
    figures
}

/// Ends when a caller hangs up.
fn serve(mut sockets: Vec<TcpStream>, log: &File) -> std::io::Result<()> {
    sockets.iter().try_for_each(|socket| socket.set_nodelay(true))?;
    let mut interests = Vec::from_iter(sockets.iter().map(|socket| Interest::new(socket.as_raw_fd(), false)));
    let (mut input, mut record, mut callers, mut offset) = ([0; 4096], Vec::new(), Vec::new(), 0);
    loop {
        if !poll::wait(&mut interests, 1_000_000_000)? {
            continue;
        }
        for caller in (0..sockets.len()).filter(|caller| interests[*caller].readable()) {
            // A caller sends one short request at a time, and the loopback device does not cut it.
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
        callers.drain(..).try_for_each(|caller| sockets[caller].write_all(ANSWER))?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_answers_every_call_and_ends() {
        let beside = Figures { name: "another", callers: 3, answers_per_s: 2_000.0, ..Figures::default() };
        let plan = Plan { seconds: 0.05, seed: 1, verified: 0, callers: None };
        let figures = run(&beside, &plan, &std::env::temp_dir()).unwrap();
        assert!(figures.errors == 0 && figures.max_ms > 0.0, "{figures:?}");
    }
}
