//! Reply buffering and batching.
//!
//! Replies are computed on uncommitted state, so they are held until their block commits. Released replies
//! are grouped by connection. They may be out of order, so clients match them to calls by handle.

use crate::{
    call::{Arrival, Batch, Call, ReplySink},
    failure::{FailedCall, Failure, FailureKind},
};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::{ops::Range, sync::Arc};
use tollgate_schema::codec::frame::{self, Frame};
use tollgate_storage::prefetch_past_end;

/// Buffered response frames, in execution order, and failures, for any number of connections.
#[derive(Default)]
pub(crate) struct Replies {
    pub bytes: Vec<u8>,
    parts: Vec<Part>,
    failed: Vec<Failed>,
}

struct Failed {
    sink: Arc<dyn ReplySink>,
    received_us: u64,
    call: FailedCall,
}

struct Part {
    sink: Arc<dyn ReplySink>,
    end: usize,
    arrival: Arrival,
}

impl Replies {
    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.failed.is_empty()
    }

    /// Returns the size of the frames that have been assigned to a sink.
    fn closed_bytes(&self) -> usize {
        self.parts.last().map_or(0, |part| part.end)
    }

    /// Records that a frame for `sink` was appended to `bytes`.
    #[inline]
    pub(crate) fn close_frame(&mut self, sink: &Arc<dyn ReplySink>, received_us: u64) {
        prefetch_past_end(&self.bytes);
        let end = self.bytes.len();
        debug_assert!(end > self.closed_bytes(), "no frame was appended");

        // Consecutive replies to one batch share a part, which saves cloning the sink for each call.
        match self.parts.last_mut() {
            Some(last) if last.arrival.received_us == received_us && Arc::ptr_eq(&last.sink, sink) => {
                last.end = end;
                last.arrival.calls += 1;
            }
            _ => self.parts.push(Part { sink: sink.clone(), end, arrival: Arrival::one(received_us) }),
        }
    }

    /// Records a failed call.
    #[cold]
    pub(crate) fn fail(&mut self, batch: &Batch, call: &Call, failure: Failure) {
        self.failed.push(Failed {
            sink: batch.sink.clone(),
            received_us: batch.received_us,
            call: (call.handle, failure),
        });
    }

    pub(crate) fn failure_count(&self) -> usize {
        self.failed.len()
    }

    pub(crate) fn failure(&self, index: usize) -> Option<&FailedCall> {
        self.failed.get(index).map(|failed| &failed.call)
    }

    /// Moves all replies of `other` to the end of these.
    pub(crate) fn append(&mut self, other: &mut Replies) {
        debug_assert_eq!(other.bytes.len(), other.closed_bytes(), "a frame was left open");

        // Swapping avoids a copy, and leaves `other` an allocated buffer to reuse.
        if self.is_empty() {
            std::mem::swap(self, other);
            return;
        }

        let offset = self.bytes.len();
        self.bytes.append(&mut other.bytes);
        other.bytes.shrink_to(SPARE_BYTES_MAX);
        self.parts.extend(other.parts.drain(..).map(|part| Part { end: part.end + offset, ..part }));
        self.failed.append(&mut other.failed);
    }

    /// Replaces every reply with a retryable failure, because the calls were rolled back.
    pub(crate) fn not_applied(self, text: &str) -> Replies {
        self.all_failed(&Failure::new(FailureKind::Unavailable, text))
    }

    /// Replaces every reply with an unknown-outcome failure.
    pub(crate) fn unknown(self) -> Replies {
        let text =
            "the outcome is unknown: this node lost contact with a quorum before the commit was confirmed";
        self.all_failed(&Failure::new(FailureKind::OutcomeUnknown, text))
    }

    fn all_failed(self, failure: &Failure) -> Replies {
        let mut failed = Vec::new();
        for (part, range) in self.ranges() {
            let sink = &part.sink;
            let received_us = part.arrival.received_us;
            for_each_handle(&self.bytes[range], |handle| {
                failed.push(Failed { sink: sink.clone(), received_us, call: (handle, failure.clone()) });
            });
        }

        // Even a failure, such as a constraint violation, may have depended on the uncommitted state.
        let replace_failure =
            |original: Failed| Failed { call: (original.call.0, failure.clone()), ..original };
        failed.extend(self.failed.into_iter().map(replace_failure));
        Replies { failed, ..Replies::default() }
    }

    /// Returns each part with the byte range of its frames.
    fn ranges(&self) -> impl Iterator<Item = (&Part, Range<usize>)> {
        let starts = std::iter::once(0).chain(self.parts.iter().map(|part| part.end));
        self.parts.iter().zip(starts).map(|(part, start)| (part, start..part.end))
    }
}

/// The released replies. The engine only queues them, so that they can be grouped and sent, and their callers
/// woken, without access to the engine.
#[derive(Default)]
pub struct ReplyBatcher {
    released: Mutex<Vec<Replies>>,
    /// Empty buffers for reuse, which are likely to be in the CPU cache.
    spare_replies: Mutex<Vec<Replies>>,
    /// Locked for a whole [`ReplyBatcher::send`], so that later replies cannot overtake earlier ones.
    groups: Mutex<Groups>,
}

/// Replies grouped by connection. Each connection gets one message, regardless of how many partitions and
/// batches contributed to it.
#[derive(Default)]
struct Groups {
    groups: Vec<ConnectionReplies>,
    /// Indexes into `groups`, keyed by sink address. The groups keep the sinks alive, so addresses are
    /// unique.
    group_indexes: FxHashMap<usize, usize>,
    spare_arrivals: Vec<Vec<Arrival>>,
}

struct ConnectionReplies {
    sink: Arc<dyn ReplySink>,
    frames: Vec<u8>,
    failed: Vec<FailedCall>,
    arrivals: Vec<Arrival>,
}

impl ConnectionReplies {
    fn count(&mut self, arrival: Arrival) {
        match self.arrivals.last_mut() {
            Some(last) if last.received_us == arrival.received_us => last.calls += arrival.calls,
            _ => self.arrivals.push(arrival),
        }
    }
}

/// Maximum number of pooled buffers. It exceeds the number of rounds in flight.
const SPARES_MAX: usize = 32;
/// Maximum capacity of a pooled buffer, well above the typical size.
const SPARE_BYTES_MAX: usize = 1 << 20;

impl ReplyBatcher {
    /// Returns an empty reply buffer, reusing a pooled one if possible.
    pub(crate) fn spare(&self) -> Replies {
        self.spare_replies.lock().pop().unwrap_or_default()
    }

    /// Releases replies for the next [`ReplyBatcher::send`].
    pub(crate) fn add(&self, replies: Replies) {
        self.released.lock().push(replies);
    }

    /// Sends all released replies to their sinks, unless another thread has already taken them.
    pub fn send(&self) {
        if self.released.lock().is_empty() {
            return;
        }

        let mut groups = self.groups.lock();
        let released = std::mem::take(&mut *self.released.lock());
        for mut replies in released {
            groups.add(&mut replies);
            let mut spares = self.spare_replies.lock();
            if spares.len() < SPARES_MAX && replies.bytes.capacity() <= SPARE_BYTES_MAX {
                spares.push(replies);
            }
        }

        groups.send();
    }
}

impl Groups {
    /// Takes the content of `replies`.
    fn add(&mut self, replies: &mut Replies) {
        for (part, range) in replies.ranges() {
            let group = self.group(&part.sink);
            group.frames.extend_from_slice(&replies.bytes[range]);
            group.count(part.arrival);
        }

        for Failed { sink, received_us, call } in replies.failed.drain(..) {
            let group = self.group(&sink);
            group.failed.push(call);
            group.count(Arrival::one(received_us));
        }

        replies.bytes.clear();
        replies.parts.clear();
    }

    fn group(&mut self, sink: &Arc<dyn ReplySink>) -> &mut ConnectionReplies {
        let address = Arc::as_ptr(sink).cast::<()>() as usize;
        let index = *self.group_indexes.entry(address).or_insert_with(|| {
            let arrivals = self.spare_arrivals.pop().unwrap_or_default();
            self.groups.push(ConnectionReplies {
                sink: sink.clone(),
                frames: sink.buffer(),
                failed: Vec::new(),
                arrivals,
            });
            self.groups.len() - 1
        });

        &mut self.groups[index]
    }

    fn send(&mut self) {
        self.group_indexes.clear();
        for ConnectionReplies { sink, frames, failed, mut arrivals } in self.groups.drain(..) {
            sink.send(frames, failed, &arrivals);
            arrivals.clear();
            if self.spare_arrivals.len() < SPARES_MAX {
                self.spare_arrivals.push(arrivals);
            }
        }
    }
}

/// Calls `visit` with the handle of each of the concatenated response frames.
pub(crate) fn for_each_handle(mut frames: &[u8], mut visit: impl FnMut(i64)) {
    while let Ok(Frame::Whole { body, rest }) = frame::split(frames) {
        let handle = body.get(1..9).expect("response frames contain a handle");
        visit(i64::from_be_bytes(handle.try_into().expect("eight bytes")));
        frames = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use tollgate_schema::codec::response::{self, Response, Tables};

    /// The handle and success flag of each call, and the arrivals.
    type Message = (Vec<(i64, bool)>, Vec<Arrival>);

    /// A sink that records its messages.
    #[derive(Default)]
    struct Sink(Mutex<Vec<Message>>);

    impl ReplySink for Sink {
        fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, arrivals: &[Arrival]) {
            let mut responses: Vec<_> = failed.into_iter().map(|(handle, _)| (handle, false)).collect();
            let mut rest = &frames[..];
            while let Ok(Frame::Whole { body, rest: after }) = frame::split(rest) {
                let response = Response::read(body).expect("a response");
                responses.push((response.handle, true));
                rest = after;
            }

            self.0.lock().push((responses, arrivals.to_vec()));
        }
    }

    /// Spreads random calls over several connections and blocks, and fails some blocks. Each sink must get
    /// one message with all of its replies and arrivals, even though buffers are reused.
    #[test]
    fn each_sink_receives_its_replies_in_one_message() {
        let mut rng = SmallRng::seed_from_u64(4);
        let reply_batcher = ReplyBatcher::default();
        let sinks: Vec<Arc<Sink>> = (0..5).map(|_| Arc::default()).collect();
        for round in 0..200 {
            let mut expected: Vec<Vec<(i64, bool, u64)>> = vec![Vec::new(); sinks.len()];
            for _ in 0..rng.random_range(1..4) {
                let mut replies = reply_batcher.spare();
                assert!(replies.is_empty() && replies.bytes.is_empty());

                let fails = rng.random_ratio(1, 4);
                for _ in 0..rng.random_range(0..20) {
                    let to = rng.random_range(0..sinks.len());
                    let handle = rng.random();
                    let at = rng.random_range(0..3);
                    response::write_success(&mut replies.bytes, handle, Tables { count: 0, bytes: &[] });

                    let sink: Arc<dyn ReplySink> = sinks[to].clone();
                    replies.close_frame(&sink, at);
                    expected[to].push((handle, !fails, at));
                }

                let replies = if fails { replies.not_applied("no") } else { replies };
                reply_batcher.add(replies);
            }

            reply_batcher.send();
            for (sink, expected) in sinks.iter().zip(expected) {
                let sent = std::mem::take(&mut *sink.0.lock());
                assert_eq!(sent.len(), usize::from(!expected.is_empty()), "round {round}");

                let Some((mut responses, arrivals)) = sent.into_iter().next() else { continue };
                let mut expected_responses: Vec<_> =
                    expected.iter().map(|(handle, done, _)| (*handle, *done)).collect();
                responses.sort_unstable();
                expected_responses.sort_unstable();
                assert_eq!(responses, expected_responses);

                for at in 0..3 {
                    let counted: u32 = arrivals
                        .iter()
                        .filter(|arrival| arrival.received_us == at)
                        .map(|arrival| arrival.calls)
                        .sum();
                    assert_eq!(counted as usize, expected.iter().filter(|(.., time)| *time == at).count());
                }
            }
        }
    }
}
