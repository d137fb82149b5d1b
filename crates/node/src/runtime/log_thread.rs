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

/// What the log thread is asked: a closed list.
pub enum Request {
    Append(LogBatch),
    /// Sync all that was appended so far, with async durability too, and say so.
    Sync(Sender<()>),
    /// Sync likewise, and lend the log's files to somebody who copies them.
    Lend(Sender<LogFiles>),
    /// See [`LogWriter::seal`].
    Seal(Sender<u64>),
    Stop,
}

/// No more is added to a record that has so much: a follower may get any amount at once.
const RECORD_BYTES: usize = 64 << 20;

/// Runs until it is told to stop. `persisted` takes the ready number of each record. An error is final:
/// nothing may be promised after a failed sync, so the process ends (invariant 14). `sync_every`: for a
/// writer that does not sync each append itself.
pub fn run(
    mut writer: LogWriter,
    requests: Receiver<Request>,
    persisted: impl Fn(u64),
    board: Arc<StatusBoard>,
    commit_delay: Duration,
    sync_every: Option<Duration>,
) -> Result<(), LogError> {
    let mut due = SyncDue { interval: sync_every, deadline: None };
    loop {
        let first = match due.deadline {
            None => sleep_for_next(&requests).map_err(|_| RecvTimeoutError::Disconnected),
            Some(deadline) => requests.recv_deadline(deadline),
        };
        let mut waiting = Vec::new();
        match first {
            Ok(Request::Append(mut batch)) => {
                waiting = fill_batch(&mut batch, &requests, commit_delay);
                write_batch(&mut writer, &batch, &persisted, &board)?;
                due.appended(clock::now());
            }
            Ok(request) => waiting.push(request),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return writer.sync(),
        }
        // Asked after each batch too: under load the wait for one never lasts until the deadline.
        if due.is_due(clock::now()) || !waiting.is_empty() {
            writer.sync()?;
            due.synced();
            board.log.lock().stats = writer.stats();
        }
        for request in waiting {
            // Whoever asked may have gone.
            match request {
                Request::Append(_) => unreachable!("it was written"),
                Request::Sync(done) => drop(done.send(())),
                Request::Lend(files) => drop(files.send(writer.lend()?)),
                Request::Seal(answer) => {
                    let segment = writer.seal()?;
                    board.log.lock().stats = writer.stats();
                    let _ = answer.send(segment);
                }
                Request::Stop => return Ok(()),
            }
        }
    }
}

/// `recv` yields the processor several times before it sleeps. A thread that has yielded can't be woken: on a
/// busy machine the next batch would wait until the others have used up their slices.
fn sleep_for_next(requests: &Receiver<Request>) -> Result<Request, RecvError> {
    let mut select = Select::new();
    select.recv(requests);
    select.select().recv(requests)
}

/// Extends `batch` with the appends that are queued or arrive within `commit_delay`. Returns the other
/// requests, which all need a sync and therefore end the delay.
fn fill_batch(batch: &mut LogBatch, requests: &Receiver<Request>, commit_delay: Duration) -> Vec<Request> {
    let deadline = clock::now() + commit_delay;
    let receive = |may_wait: bool| match may_wait && !commit_delay.is_zero() {
        true => requests.recv_deadline(deadline).ok(),
        false => requests.try_recv().ok(),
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

/// Writes a batch as one record, then answers whoever waits for it.
fn write_batch(
    writer: &mut LogWriter,
    batch: &LogBatch,
    persisted: &dyn Fn(u64),
    board: &StatusBoard,
) -> Result<(), LogError> {
    let started = clock::now();
    writer.append(batch)?;
    let took_us = started.elapsed().as_micros() as u64;
    persisted(batch.ready_number());
    let mut facts = board.log.lock();
    facts.stats = writer.stats();
    facts.syncs += 1;
    facts.sync_us += took_us;
    Ok(())
}

/// When the log must be synced beyond what an append does: never with sync durability, where each append
/// syncs; with async durability within the interval that the configuration states as the loss window.
struct SyncDue {
    interval: Option<Duration>,
    /// When the first append that no sync covers must be covered.
    deadline: Option<Instant>,
}

impl SyncDue {
    fn appended(&mut self, now: Instant) {
        if let Some(interval) = self.interval {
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
        disk::{CrashRetention, FaultyDisk},
        log::{self, GroupAppend, LogConfig},
    };

    /// With async durability an answer to an append promises nothing about a power cut, an answer to a sync
    /// does.
    #[test]
    fn a_sync_that_was_asked_for_makes_durable_what_was_appended() {
        let (disk, path) = (FaultyDisk::new(1), Path::new("/log"));
        let config =
            LogConfig { durability: log::Durability::Async, spares_at_open: 0, ..LogConfig::default() };
        let opened = log::open(Arc::new(disk.clone()), path, config.clone()).expect("an empty log");
        let (requests, queue) = unbounded();
        let (answer, answers) = unbounded();
        let persisted = move |number| answer.send(number).expect("somebody waits");
        let hour = Duration::from_secs(3600);
        let thread = std::thread::spawn(move || {
            run(opened.writer, queue, persisted, Arc::default(), Duration::ZERO, Some(hour))
        });
        let append = |first_index| {
            let batch = LogBatch {
                groups: vec![GroupAppend::of_blocks(0, 1, first_index, vec![Bytes::from_static(b"block")])],
            };
            requests.send(Request::Append(batch)).expect("it runs");
            answers.recv().expect("an answer");
        };
        let survive = || {
            let after = Arc::new(disk.after_crash(CrashRetention::Durable, 1));
            let mut opened = log::open(after, path, config.clone()).expect("the log opens again");
            opened.take_group(0).blocks().count()
        };
        append(1);
        assert_eq!(survive(), 0, "nobody asked for a sync");
        let (done, synced) = unbounded();
        requests.send(Request::Sync(done)).expect("it runs");
        synced.recv().expect("an answer");
        assert_eq!(survive(), 1);
        append(2);
        assert_eq!(survive(), 1, "what came after it is not");
        drop(requests);
        thread.join().expect("no panic").expect("no failure");
        assert_eq!(survive(), 2, "at the end all of it is");
    }

    #[test]
    fn group_commit_takes_queued_batches_and_waits_for_the_commit_delay() {
        let (requests, queue) = unbounded();
        let part = |index| LogBatch { groups: vec![GroupAppend::of_blocks(0, 1, index, vec![Bytes::new()])] };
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
    fn async_appends_are_synced_within_the_interval_of_the_first() {
        let interval = Some(Duration::from_millis(200));
        let (mut due, start) = (SyncDue { interval, deadline: None }, clock::now());
        assert!(!due.is_due(start + Duration::from_secs(9)), "nothing was appended");
        due.appended(start);
        due.appended(start + Duration::from_millis(150));
        assert!(!due.is_due(start + Duration::from_millis(199)));
        assert!(due.is_due(start + Duration::from_millis(200)), "a later append does not move the deadline");
        due.synced();
        assert!(!due.is_due(start + Duration::from_secs(9)), "everything is synced");
        due.appended(start + Duration::from_secs(1));
        assert!(due.is_due(start + Duration::from_millis(1200)));
    }

    #[test]
    fn synced_appends_need_no_further_sync() {
        let (mut due, start) = (SyncDue { interval: None, deadline: None }, clock::now());
        due.appended(start);
        assert_eq!(due.deadline, None);
    }
}
