//! Pipelined calls on a single connection.
//!
//! The caller's thread writes requests. A reader thread passes each reply to a callback, together with the
//! tag supplied for that call. The number of in-flight calls is limited by a window, and the caller blocks
//! while the window is full.

use crate::{
    ClientError, Credentials, ServerAddress,
    channel::Channel,
    connection::write_call,
    error::Malformed,
    slots::Slots,
    socket::{self, FrameBuffer},
};
use parking_lot::{Condvar, Mutex};
use std::{
    io::{self, Write},
    net::Shutdown,
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tollgate_protocol::volt::invocation::{HANDLE_PUSH_PROCEDURES, HANDLE_PUSH_TOPOLOGY};
use tollgate_schema::codec::{ParamWriter, frame::FRAME_BYTES_MAX, response::Response};
use tollgate_sys::clock;

/// The send buffer is flushed automatically when it reaches this size.
const SEND_BYTES: usize = 64 << 10;

/// The outcome of a pipelined call.
pub struct Reply<'a> {
    /// The response, or `None` if the connection was lost first. In that case the call may or may not have
    /// been executed.
    pub response: Option<Response<'a>>,
    /// Time from the call's scheduled start until its response was read.
    pub latency: Duration,
}

struct Call<T> {
    tag: T,
    scheduled_at: Instant,
}

struct State<T> {
    calls: Slots<Call<T>>,
    /// The reason the reader stopped, or `None` while it is running.
    ended: Option<CloseReason>,
    /// Whether calls were still in flight when the reader stopped.
    lost_calls: bool,
}

enum CloseReason {
    Io(io::Error),
    Malformed(Malformed),
}

struct Shared<T> {
    state: Mutex<State<T>>,
    /// Notified when calls complete or the connection closes.
    slot_freed: Condvar,
}

/// A connection with multiple in-flight calls, each carrying a caller-defined tag of type `T`. Dropping it
/// without calling [`Pipeline::finish`] closes the connection immediately.
pub struct Pipeline<T> {
    stream: Channel,
    server: ServerAddress,
    shared: Arc<Shared<T>>,
    reader: Option<JoinHandle<()>>,
    out: Vec<u8>,
    parameters: Vec<u8>,
}

impl<T: Send + 'static> Pipeline<T> {
    /// Connects and logs in. At most `window` calls can be in flight.
    ///
    /// `on_reply` is invoked exactly once per call, with its tag and outcome. It runs on the reader thread
    /// and must not block.
    pub fn open(
        server: &ServerAddress,
        window: u32,
        on_reply: impl FnMut(T, Reply<'_>) + Send + 'static,
    ) -> Result<Pipeline<T>, ClientError> {
        let (reading, server, _) = socket::log_in(server, &Credentials::from_env()?)?;
        let lost = |error| ClientError::Lost { server: server.clone(), error };
        let state = Mutex::new(State { calls: Slots::new(window), ended: None, lost_calls: false });
        let shared = Arc::new(Shared { state, slot_freed: Condvar::new() });
        let stream = reading.writer().map_err(lost)?;

        let thread = std::thread::Builder::new().name("replies".to_string());
        let for_reader = shared.clone();
        let reader = thread.spawn(move || read_replies(reading, &for_reader, on_reply)).map_err(lost)?;
        Ok(Pipeline { stream, server, shared, reader: Some(reader), out: Vec::new(), parameters: Vec::new() })
    }

    /// Queues a call, blocking while the window is full. The call is sent by [`Pipeline::flush`] or when the
    /// send buffer fills up. Its latency is measured from `scheduled_at`.
    pub fn call(
        &mut self,
        procedure: &str,
        tag: T,
        scheduled_at: Instant,
        fill: impl FnOnce(&mut ParamWriter<'_>),
    ) -> Result<(), ClientError> {
        let handle = self.admit(Call { tag, scheduled_at })?;
        if let Err(error) = write_call(&mut self.out, &mut self.parameters, procedure, handle, fill) {
            self.shared.state.lock().calls.take(handle);
            return Err(error);
        }

        if self.out.len() >= SEND_BYTES { self.flush() } else { Ok(()) }
    }

    fn admit(&mut self, call: Call<T>) -> Result<i64, ClientError> {
        let mut call = match self.try_admit(call)? {
            Ok(handle) => return Ok(handle),
            Err(call) => call,
        };

        // Buffered calls must be sent before waiting, because only their replies can free slots.
        self.flush()?;
        let mut state = self.shared.state.lock();
        loop {
            if let Some(ended) = &state.ended {
                return Err(self.close_error(ended));
            }

            match state.calls.put(call) {
                Ok(handle) => return Ok(handle),
                Err(rejected) => call = rejected,
            }
            self.shared.slot_freed.wait(&mut state);
        }
    }

    fn try_admit(&self, call: Call<T>) -> Result<Result<i64, Call<T>>, ClientError> {
        let mut state = self.shared.state.lock();
        match &state.ended {
            Some(ended) => Err(self.close_error(ended)),
            None => Ok(state.calls.put(call)),
        }
    }

    /// Sends all buffered calls.
    pub fn flush(&mut self) -> Result<(), ClientError> {
        if self.out.is_empty() {
            return Ok(());
        }

        let sent = self.stream.write_all(&self.out);
        self.out.clear();
        sent.map_err(|error| {
            // This also stops the reader, which reports all in-flight calls as lost.
            let _ = self.stream.socket().shutdown(Shutdown::Both);
            ClientError::Lost { server: self.server.clone(), error }
        })
    }

    /// Flushes, waits up to `wait_max` for outstanding replies and closes the connection.
    ///
    /// # Errors
    ///
    /// Fails if any call gets no response. Such calls are reported to the callback before this returns.
    pub fn finish(mut self, wait_max: Duration) -> Result<(), ClientError> {
        let flushed = self.flush();
        let deadline = clock::now() + wait_max;
        let mut state = self.shared.state.lock();
        while state.ended.is_none() && state.calls.len() > 0 {
            if self.shared.slot_freed.wait_until(&mut state, deadline).timed_out() {
                break;
            }
        }

        let outcome = match &state.ended {
            Some(ended) if state.lost_calls => Err(self.close_error(ended)),
            None if state.calls.len() > 0 => {
                Err(self.close_error(&CloseReason::Io(io::ErrorKind::TimedOut.into())))
            }
            _ => Ok(()),
        };

        drop(state);
        self.close();
        flushed.and(outcome)
    }

    fn close_error(&self, ended: &CloseReason) -> ClientError {
        let server = self.server.clone();
        match ended {
            CloseReason::Io(error) => {
                ClientError::Lost { server, error: io::Error::new(error.kind(), error.to_string()) }
            }
            CloseReason::Malformed(reason) => {
                let error = io::Error::new(io::ErrorKind::InvalidData, reason.to_string());
                ClientError::Lost { server, error }
            }
        }
    }
}

impl<T> Pipeline<T> {
    fn close(&mut self) {
        // Ignore errors, because the server may have closed the socket already.
        let _ = self.stream.socket().shutdown(Shutdown::Both);
        if let Some(reader) = self.reader.take()
            && let Err(panic) = reader.join()
        {
            std::panic::resume_unwind(panic);
        }
    }
}

impl<T> Drop for Pipeline<T> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.close();
        }
    }
}

fn read_replies<T>(mut stream: Channel, shared: &Shared<T>, mut on_reply: impl FnMut(T, Reply<'_>)) {
    let mut frames = FrameBuffer::new(FRAME_BYTES_MAX);
    let ended = loop {
        let mut received = None;
        let read = frames.read_frames(&mut stream, |body| {
            let received = *received.get_or_insert_with(clock::now);
            let response = Response::read(body)?;
            if matches!(response.handle, HANDLE_PUSH_PROCEDURES | HANDLE_PUSH_TOPOLOGY) {
                return Ok(());
            }

            let call = shared.state.lock().calls.take(response.handle);
            let call = call.ok_or(Malformed::UnknownHandle(response.handle))?;
            let latency = received.saturating_duration_since(call.scheduled_at);
            on_reply(call.tag, Reply { response: Some(response), latency });
            Ok(())
        });

        match read {
            Ok(Ok(())) => shared.slot_freed.notify_one(),
            Ok(Err(malformed)) => break CloseReason::Malformed(malformed),
            Err(error) => break CloseReason::Io(error),
        };
    };

    let lost = {
        let mut state = shared.state.lock();
        let lost = state.calls.take_all();
        state.ended = Some(ended);
        state.lost_calls = !lost.is_empty();
        lost
    };

    let now = clock::now();
    for call in lost {
        let latency = now.saturating_duration_since(call.scheduled_at);
        on_reply(call.tag, Reply { response: None, latency });
    }

    shared.slot_freed.notify_all();
}

#[cfg(test)]
mod tests {
    use super::{super::testing, *};
    use std::sync::mpsc;
    use tollgate_schema::codec::response::{self, Tables};

    const WAIT: Duration = Duration::from_secs(30);

    #[test]
    fn out_of_order_replies_match_their_calls() {
        let mut held = Vec::new();
        let server = testing::serve(move |call, out| {
            held.push(call.handle);
            // Reply in batches of four, in reverse order.
            if held.len() == 4 {
                for handle in held.drain(..).rev() {
                    let text = handle.to_string();
                    response::Response {
                        status_text: Some(&text),
                        ..response::Response::success(handle, Tables::default())
                    }
                    .write(out);
                }
            }

            true
        });

        let (sender, replies) = mpsc::channel();
        let mut pipeline = Pipeline::open(&server, 8, move |tag: u32, reply| {
            let response = reply.response.expect("a response");
            assert_eq!(response.status_text, Some(response.handle.to_string().as_str()));
            sender.send(tag).unwrap();
        })
        .unwrap();

        for tag in 0..1000 {
            pipeline.call("P", tag, clock::now(), |_| ()).unwrap();
            assert!(pipeline.shared.state.lock().calls.len() <= 8);
        }

        pipeline.finish(WAIT).unwrap();
        let mut tags: Vec<u32> = replies.iter().collect();
        tags.sort_unstable();
        assert_eq!(tags, (0..1000).collect::<Vec<_>>());
    }

    #[test]
    fn disconnect_reports_in_flight_calls() {
        let mut answered = 0;
        let server = testing::serve(move |call, out| {
            response::write_success(out, call.handle, Tables::default());
            answered += 1;
            answered < 10
        });

        let (sender, replies) = mpsc::channel();
        let mut pipeline = Pipeline::open(&server, 100, move |(), reply: Reply<'_>| {
            sender.send(reply.response.is_some()).unwrap();
        })
        .unwrap();

        let mut sent = 0;
        let error = loop {
            let outcome = pipeline.call("P", (), clock::now(), |_| ()).and_then(|()| pipeline.flush());
            match outcome {
                Ok(()) => sent += 1,
                Err(error) => break error,
            }
        };
        assert!(matches!(error, ClientError::Lost { .. }), "{error}");

        drop(pipeline);
        let outcomes: Vec<bool> = replies.iter().collect();
        let done = outcomes.iter().filter(|done| **done).count();

        // The call that failed to send may also have been reported.
        assert!(outcomes.len() == sent || outcomes.len() == sent + 1, "{} of {sent}", outcomes.len());
        assert!(done <= 10);
    }

    #[test]
    fn finish_times_out() {
        let server = testing::serve(|_, _| true);
        let (sender, replies) = mpsc::channel();
        let mut pipeline = Pipeline::open(&server, 4, move |tag: u8, reply: Reply<'_>| {
            sender.send((tag, reply.response.is_none())).unwrap();
        })
        .unwrap();

        pipeline.call("P", 7, clock::now(), |_| ()).unwrap();
        let error = pipeline.finish(Duration::from_millis(20)).unwrap_err();
        assert!(matches!(error, ClientError::Lost { .. }));
        assert_eq!(replies.iter().collect::<Vec<_>>(), [(7, true)]);
    }

    #[test]
    fn malformed_frame_closes_the_pipeline() {
        let server = testing::serve(|_, out| {
            out.extend_from_slice(&[0xff; 8]);
            true
        });
        let mut pipeline = Pipeline::open(&server, 1, |(), _: Reply<'_>| ()).unwrap();

        pipeline.call("P", (), clock::now(), |_| ()).unwrap();
        let error = pipeline.finish(WAIT).unwrap_err();
        assert!(error.to_string().contains("invalid frame length -1"), "{error}");
    }
}
