//! Non-blocking diagnostic output. Log lines and panic messages go into a bounded queue, and a dedicated
//! thread writes them to stderr. If the reader of stderr stalls, new lines are dropped and counted.
//!
//! `tracing-appender` is not used because it bounds lines rather than bytes, and its shutdown prints to
//! stdout when the queue is full, which blocks if both streams share the stalled pipe.

use parking_lot::{Condvar, Mutex};
use std::{
    backtrace::{Backtrace, BacktraceStatus},
    collections::VecDeque,
    io::{self, Write},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

/// Maximum output buffered for a slow reader of stderr. Further lines are dropped and counted.
pub const LOG_OUTPUT_BYTES_MAX: usize = 4 << 20;

/// Maximum time that an exiting process waits for queued lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: Queue = Queue::new();
static IS_STARTED: AtomicBool = AtomicBool::new(false);

struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    lines: VecDeque<Vec<u8>>,
    /// Includes the line that is being written.
    bytes: usize,
    dropped: u64,
}

impl Queue {
    const fn new() -> Queue {
        let state = State { lines: VecDeque::new(), bytes: 0, dropped: 0 };
        Queue { state: Mutex::new(state), changed: Condvar::new() }
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.bytes + line.len() > LOG_OUTPUT_BYTES_MAX {
            state.dropped += 1;
            return;
        }

        state.bytes += line.len();
        state.lines.push_back(line.to_vec());
        self.changed.notify_all();
    }

    /// Waits for a line and writes it. Returns whether the output has caught up.
    fn write_next(&self, output: &mut impl Write) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.lines.is_empty());
        let line = state.lines.pop_front().expect("the queue is not empty");
        drop(state);

        let is_written = output.write_all(&line).is_ok();
        let mut state = self.state.lock();
        state.bytes -= line.len();
        if !is_written {
            state.dropped += 1;
        }
        self.changed.notify_all();
        is_written && state.lines.is_empty()
    }
}

/// Starts the writer thread and routes panic messages through it. Further calls do nothing.
pub fn start() -> io::Result<()> {
    if IS_STARTED.load(Ordering::Acquire) {
        return Ok(());
    }

    std::thread::Builder::new().name("stderr".to_string()).spawn(write_lines)?;
    IS_STARTED.store(true, Ordering::Release);

    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let trace = Backtrace::capture();
        let trace =
            if trace.status() == BacktraceStatus::Captured { trace.to_string() } else { String::new() };
        QUEUE.push(format!("thread '{}' {panic}\n{trace}", thread.name().unwrap_or("<unnamed>")).as_bytes());
    }));

    Ok(())
}

fn write_lines() {
    let mut reported = 0;
    loop {
        let has_caught_up = QUEUE.write_next(&mut io::stderr());
        let lines = dropped_lines() - reported;
        if has_caught_up && lines > 0 {
            reported += lines;
            tracing::warn!(lines, "log lines were dropped; check the process that reads stderr");
        }
    }
}

/// A writer to stderr that never blocks after [`start`]. Each write is queued or dropped as a whole.
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if !IS_STARTED.load(Ordering::Acquire) {
            return io::stderr().write(line);
        }
        QUEUE.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the number of lines dropped since startup.
pub fn dropped_lines() -> u64 {
    QUEUE.state.lock().dropped
}

/// Waits up to one second for the queued lines to be written.
pub fn flush() {
    QUEUE.changed.wait_while_for(&mut QUEUE.state.lock(), |state| state.bytes > 0, FLUSH_TIMEOUT);
}

/// Exits the process after a [`flush`].
pub fn exit(code: i32) -> ! {
    flush();
    std::process::exit(code)
}

/// A guard that calls [`flush`] when the main thread returns or panics.
pub struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overflow_and_write_errors_drop_and_count_whole_lines() {
        let queue = Queue::new();
        let mut output = Vec::new();
        let lines = b"abc".map(|byte| vec![byte; LOG_OUTPUT_BYTES_MAX / 2]);
        for line in &lines {
            queue.push(line);
        }
        assert_eq!(queue.state.lock().dropped, 1);
        assert_eq!([(); 2].map(|()| queue.write_next(&mut output)), [false, true]);
        assert!(output == lines[..2].concat());

        queue.push(b"the device is full\n");
        assert!(!queue.write_next(&mut [0_u8; 0].as_mut_slice()));
        let state = queue.state.lock();
        assert_eq!((state.dropped, state.bytes), (2, 0));
    }
}
