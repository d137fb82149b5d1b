//! The log thread, which implements group commit: it writes all queued batches to the write-ahead log as
//! one record, syncs once and reports the result. Batches that arrive during a sync form the next group.

use super::status_board::StatusBoard;
use crossbeam::channel::{Receiver, RecvError, RecvTimeoutError, Select, Sender};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tollgate_cluster::log::{LogBatch, LogError, LogFiles, LogWriter};
use tollgate_sys::clock;

/// A request to the log thread.
pub enum Request {
    Append(LogBatch),
    /// Syncs all earlier appends, even with async durability, and then replies.
    Sync(Sender<()>),
    /// Syncs, and then replies with the WAL files so that they can be copied.
    Lend(Sender<LogFiles>),
    /// See [`LogWriter::seal`].
    Seal(Sender<u64>),
    Stop,
}

/// Size at which a record stops taking more batches. A follower can receive an unbounded amount at once.
const RECORD_BYTES: usize = 64 << 20;

/// Runs the log thread until it is stopped.
///
/// `persisted` receives the Raft ready number of each written record. `sync_every` is the sync interval for a
/// writer with async durability.
///
/// # Errors
///
/// Any error is fatal. Nothing may be acknowledged after a failed sync, so the process must exit (invariant
/// 14).
pub fn run(
    mut writer: LogWriter,
    requests: Receiver<Request>,
    persisted: impl Fn(u64),
    board: Arc<StatusBoard>,
    commit_delay: Duration,
    sync_every: Option<Duration>,
) -> Result<(), LogError> {
    let mut schedule = SyncSchedule { interval: sync_every, deadline: None };
    loop {
        let first = match schedule.deadline {
            None => recv_without_yield(&requests).map_err(|_| RecvTimeoutError::Disconnected),
            Some(deadline) => requests.recv_deadline(deadline),
        };

        let mut waiting = Vec::new();
        match first {
            Ok(Request::Append(mut batch)) => {
                waiting = fill_batch(&mut batch, &requests, commit_delay);
                write_batch(&mut writer, &batch, &persisted, &board)?;
                schedule.appended(clock::now());
            }
            Ok(request) => waiting.push(request),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return writer.sync(),
        }

        // Check after every batch, because under load the receive above never times out.
        if schedule.is_due(clock::now()) || !waiting.is_empty() {
            writer.sync()?;
            schedule.synced();
            board.log.lock().stats = writer.stats();
        }

        for request in waiting {
            // The requester may no longer be waiting.
            match request {
                Request::Append(_) => unreachable!("appends are handled above"),
                Request::Sync(done) => {
                    let _ = done.send(());
                }
                Request::Lend(files) => {
                    let _ = files.send(writer.pin_files()?);
                }
                Request::Seal(reply) => {
                    let segment = writer.seal()?;
                    board.log.lock().stats = writer.stats();
                    let _ = reply.send(segment);
                }
                Request::Stop => return Ok(()),
            }
        }
    }
}

/// Waits for a request without yielding first. `Receiver::recv` yields the CPU several times before it parks,
/// and a thread that has yielded cannot be woken. On a busy machine, the next batch would wait for other
/// threads to use up their time slices.
fn recv_without_yield(requests: &Receiver<Request>) -> Result<Request, RecvError> {
    let mut select = Select::new();
    select.recv(requests);
    select.select().recv(requests)
}

/// Extends `batch` with the appends that are queued or arrive within `commit_delay`. Returns the other
/// requests, which all need a sync and therefore end the delay.
fn fill_batch(batch: &mut LogBatch, requests: &Receiver<Request>, commit_delay: Duration) -> Vec<Request> {
    let deadline = clock::now() + commit_delay;
    let receive = |may_wait: bool| {
        if may_wait && !commit_delay.is_zero() {
            requests.recv_deadline(deadline).ok()
        } else {
            requests.try_recv().ok()
        }
    };

    let mut waiting = Vec::new();
    let mut bytes = batch.data_bytes();
    while bytes < RECORD_BYTES
        && let Some(next) = receive(waiting.is_empty())
    {
        match next {
            Request::Append(next) => {
                bytes += next.data_bytes();
                batch.groups.extend(next.groups);
            }
            request => waiting.push(request),
        }
    }

    waiting
}

/// Writes a batch as one record and reports it to `persisted`.
fn write_batch(
    writer: &mut LogWriter,
    batch: &LogBatch,
    persisted: &dyn Fn(u64),
    board: &StatusBoard,
) -> Result<(), LogError> {
    let started = clock::now();
    writer.append(batch)?;
    let took_us = started.elapsed().as_micros() as u64;
    // Replies wait for this, so it precedes taking the lock for the statistics.
    persisted(batch.ready_number());

    let mut log_stats = board.log.lock();
    log_stats.stats = writer.stats();
    log_stats.syncs += 1;
    log_stats.sync_us += took_us;
    Ok(())
}

/// The schedule of background syncs. With async durability, each append must be synced within the configured
/// loss window. With sync durability, `interval` is `None`.
struct SyncSchedule {
    interval: Option<Duration>,
    /// The time by which the oldest unsynced append must be synced.
    deadline: Option<Instant>,
}

impl SyncSchedule {
    fn appended(&mut self, now: Instant) {
        if let Some(interval) = self.interval {
            // Later appends must not postpone the sync of an earlier one.
            self.deadline.get_or_insert(now + interval);
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    fn synced(&mut self) {
        self.deadline = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use crossbeam::channel::unbounded;
    use std::path::Path;
    use tollgate_cluster::{
        faulty_disk::{CrashRetention, FaultyDisk},
        log::{self, GroupAppend, LogConfig},
    };

    /// With async durability, only an acknowledged sync guarantees that appends survive a power failure.
    #[test]
    fn sync_request_makes_earlier_appends_durable() {
        let disk = FaultyDisk::new(1);
        let path = Path::new("/log");
        let config =
            LogConfig { durability: log::Durability::Async, spares_at_open: 0, ..LogConfig::default() };
        let opened = log::open(Arc::new(disk.clone()), path, config.clone()).expect("an empty log");
        let (requests, queue) = unbounded();
        let (reply, replies) = unbounded();
        let persisted = move |number| reply.send(number).expect("the receiver is alive");
        let hour = Duration::from_secs(3600);
        let thread = std::thread::spawn(move || {
            run(opened.writer, queue, persisted, Arc::default(), Duration::ZERO, Some(hour))
        });

        let append = |first_index| {
            let batch = LogBatch {
                groups: vec![GroupAppend::from_blocks(0, 1, first_index, vec![Bytes::from_static(b"block")])],
            };
            requests.send(Request::Append(batch)).expect("the log thread is running");
            replies.recv().expect("a reply");
        };

        let blocks_after_crash = || {
            let after = Arc::new(disk.after_crash(CrashRetention::Durable, 1));
            let mut opened = log::open(after, path, config.clone()).expect("the log opens again");
            opened.take_group(0).blocks().count()
        };

        append(1);
        assert_eq!(blocks_after_crash(), 0, "no sync was requested");

        let (done, synced) = unbounded();
        requests.send(Request::Sync(done)).expect("the log thread is running");
        synced.recv().expect("a reply");
        assert_eq!(blocks_after_crash(), 1);

        append(2);
        assert_eq!(blocks_after_crash(), 1, "an append after the sync is not durable");

        drop(requests);
        thread.join().expect("no panic").expect("no failure");
        assert_eq!(blocks_after_crash(), 2, "shutdown syncs everything");
    }

    #[test]
    fn group_commit_merges_batches_and_honors_delay() {
        let (requests, queue) = unbounded();
        let part =
            |index| LogBatch { groups: vec![GroupAppend::from_blocks(0, 1, index, vec![Bytes::new()])] };
        let mut batch = part(1);

        for (index, delay) in [(2, Duration::ZERO), (3, Duration::from_millis(5))] {
            requests.send(Request::Append(part(index))).expect("the queue is open");
            let started = clock::now();
            assert!(fill_batch(&mut batch, &queue, delay).is_empty());
            assert!(started.elapsed() >= delay);
            assert_eq!(batch.groups.len() as u64, index);
        }

        requests.send(Request::Stop).expect("the queue is open");
        let others = fill_batch(&mut batch, &queue, Duration::from_secs(3600));
        assert!(matches!(others[..], [Request::Stop]), "a stop request ends the delay");
    }

    #[test]
    fn async_sync_deadline_starts_at_first_append() {
        let interval = Some(Duration::from_millis(200));
        let mut schedule = SyncSchedule { interval, deadline: None };
        let start = clock::now();
        assert!(!schedule.is_due(start + Duration::from_secs(9)), "nothing was appended");

        schedule.appended(start);
        schedule.appended(start + Duration::from_millis(150));
        assert!(!schedule.is_due(start + Duration::from_millis(199)));
        assert!(
            schedule.is_due(start + Duration::from_millis(200)),
            "a later append does not move the deadline"
        );

        schedule.synced();
        assert!(!schedule.is_due(start + Duration::from_secs(9)), "everything is synced");

        schedule.appended(start + Duration::from_secs(1));
        assert!(schedule.is_due(start + Duration::from_millis(1200)));
    }

    #[test]
    fn synced_appends_need_no_further_sync() {
        let mut schedule = SyncSchedule { interval: None, deadline: None };
        let start = clock::now();
        schedule.appended(start);
        assert_eq!(schedule.deadline, None);
    }
}
