//! Load progress on standard error: a progress bar on a terminal, otherwise a periodic line.

use crate::output::{counted, grouped};
use indicatif::{ProgressBar, ProgressStyle};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tollgate_sys::clock;

/// Interval between progress lines when standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// The progress display of a load.
pub struct Progress {
    bar: ProgressBar,
    /// Bytes read from the file, before decompression.
    read_bytes: Arc<AtomicU64>,
    total_bytes: Option<u64>,
    next_line: Instant,
}

impl Progress {
    pub fn new(read_bytes: Arc<AtomicU64>, total_bytes: Option<u64>) -> Progress {
        let (bar, template) = match total_bytes {
            Some(total) => (ProgressBar::new(total), "{bar:40} {bytes}/{total_bytes} {eta}  {msg}"),
            None => (ProgressBar::no_length(), "{spinner} {bytes}  {msg}"),
        };
        let style = ProgressStyle::with_template(template);
        let bar = bar.with_style(style.expect("the progress template should be valid"));
        Progress { bar, read_bytes, total_bytes, next_line: clock::now() + LINE_INTERVAL }
    }

    pub fn show(&mut self, loaded: u64, failed: u64) {
        let read = self.read_bytes.load(Ordering::Relaxed);
        if !self.bar.is_hidden() {
            self.bar.set_position(read);
            self.bar.set_message(counts(loaded, failed));
        } else if clock::now() >= self.next_line {
            self.next_line = clock::now() + LINE_INTERVAL;
            eprintln!("{}", line(read, self.total_bytes, loaded, failed));
        }
    }

    pub fn end(&self) {
        self.bar.finish_and_clear();
    }
}

fn counts(loaded: u64, failed: u64) -> String {
    format!("{} loaded, {} failed", counted(grouped(loaded), "row"), grouped(failed))
}

fn line(read: u64, total: Option<u64>, loaded: u64, failed: u64) -> String {
    let percent = total.and_then(|total| (read.min(total) * 100).checked_div(total));
    match percent {
        Some(percent) => format!("{percent} %: {}", counts(loaded, failed)),
        None => counts(loaded, failed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_progress_line() {
        assert_eq!(line(500, Some(1_000), 1_234, 5), "50 %: 1,234 rows loaded, 5 failed");
        assert_eq!(line(500, None, 1, 0), "1 row loaded, 0 failed");
        assert_eq!(line(0, Some(0), 0, 0), "0 rows loaded, 0 failed");
    }
}
