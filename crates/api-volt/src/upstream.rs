//! The task that forwards one client's calls to the leader. It retains each call until it has a response.
//! When the leader is lost, committed calls get their replies from the log, and the others are resubmitted in
//! their original order, ahead of any new call.

use crate::writer::{ConnectionSink, HANDLE_CHANNEL_CLOSED};
use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use std::{collections::BTreeMap, io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufWriter},
    sync::{Notify, mpsc, watch},
    time::{sleep, timeout},
};
use tollgate_cluster::consensus::TICK_MS;
use tollgate_config::limits;
use tollgate_engine::forwarding::set_handle;
use tollgate_node::{
    calls::volt,
    peers::{
        cluster::{Cluster, NoRoute},
        forwarding::Upstream,
        relay::Service,
        ticket::{Ticket, response_lost},
    },
    ports::client::ClientIdentity,
};
use tollgate_protocol::volt::login::{LoginReply, LoginRequest};
use tollgate_schema::codec::{
    frame::{self, Frame},
    response::Response,
    status::Status,
};
use tollgate_sys::{
    clock,
    tls::{ReadHalf, Stream, WriteHalf},
};

/// The maximum time that new calls wait for earlier ones when the route changes.
pub(crate) const DRAIN_MAX: Duration = Duration::from_millis(limits::LEADER_WAIT_MAX_MS);
const TERM_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A call that is retained until its outcome is known.
pub(crate) struct ForwardedCall {
    pub(crate) ticket: Ticket,
    /// The call handle that the client chose, which need not be unique. `frame` contains the ticket's request
    /// ID instead of this handle.
    pub(crate) handle: i64,
    pub(crate) is_batch: bool,
    pub(crate) frame: Bytes,
}

/// The calls of one socket read, and the buffer that holds their frames.
pub(crate) type Calls = (Vec<ForwardedCall>, Bytes);

/// The state of one connection's forwarding task.
pub(crate) struct Forwarder {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) sink: Arc<ConnectionSink>,
    pub(crate) identity: ClientIdentity,
    /// Closes when the client stops sending.
    pub(crate) client: watch::Receiver<()>,
    /// Pending calls, keyed by request ID and therefore in arrival order.
    pub(crate) in_flight: Mutex<BTreeMap<u64, ForwardedCall>>,
}

impl Forwarder {
    /// Forwards calls until the queue is closed and every call has a response, or until the client
    /// disconnects.
    pub(crate) async fn run(self, mut queue: mpsc::Receiver<Calls>) {
        while !self.sink.is_closed() {
            if self.in_flight.lock().is_empty() {
                let Some((calls, _)) = queue.recv().await else { return };
                self.retain(calls);
            }

            match self.connect().await {
                Ok((stream, upstream)) => {
                    self.exchange(stream, &upstream, &mut queue).await;
                    self.recover(&upstream).await;
                }
                Err(no_route) => {
                    let calls = std::mem::take(&mut *self.in_flight.lock()).into_values();
                    self.sink.fail(calls.map(|call| (call.handle, call.ticket.give_up(&no_route).into())));
                }
            }
        }
    }

    fn retain(&self, calls: Vec<ForwardedCall>) {
        let mut in_flight = self.in_flight.lock();
        let now = clock::now();
        for mut call in calls {
            call.ticket.running_since = Some(now);
            in_flight.insert(call.ticket.request(), call);
        }
    }

    fn is_any_running(&self, matches: fn(&Ticket) -> bool) -> bool {
        self.in_flight
            .lock()
            .values()
            .rev()
            .any(|call| call.ticket.running_since.is_some() && matches(&call.ticket))
    }

    async fn connect(&self) -> Result<(Stream, Upstream), NoRoute> {
        let mut receipts = Vec::new();
        let since = clock::now();
        for call in self.in_flight.lock().values() {
            receipts.extend_from_slice(call.ticket.receipts());
        }

        loop {
            let (mut stream, upstream) =
                self.cluster.open_upstream(Service::Volt, Some(&self.identity), &receipts, since).await?;
            let is_logged_in = tokio::select! {
                outcome = log_in(&mut stream) => outcome.is_ok(),
                () = self.cluster.wait_until_replaced(upstream.leader) => false,
            };
            if is_logged_in {
                return Ok((stream, upstream));
            }

            self.cluster.back_off(upstream.leader).await;
        }
    }

    /// Uses one connection until no more responses are expected on it.
    async fn exchange(&self, stream: Stream, upstream: &Upstream, queue: &mut mpsc::Receiver<Calls>) {
        let (read, mut write) = stream.into_split();
        let is_draining = watch::Sender::new(false);
        let progress = Notify::new();

        let sending = async {
            self.send_calls(&mut write, queue, &is_draining).await?;
            let mut client = self.client.clone();
            let mut is_shut_down = false;
            while self.is_any_running(|_| true) {
                tokio::select! {
                    () = progress.notified() => {}
                    _ = client.changed(), if !is_shut_down => {
                        // The leader cancels the queries of a client that has left.
                        write.shutdown().await?;
                        is_shut_down = true;
                    }
                }
            }

            io::Result::Ok(())
        };

        tokio::select! {
            _ = sending => {}
            _ = self.receive_replies(read, &is_draining, &progress) => {}
            () = self.drain_when_replaced(upstream, &is_draining) => {}
            () = self.cluster.wait_until_lost(upstream.leader) => {}
        }
    }

    /// Stops sending new calls when the route changes. Returns when the remaining calls can be resubmitted,
    /// or after `DRAIN_MAX`.
    async fn drain_when_replaced(&self, upstream: &Upstream, is_draining: &watch::Sender<bool>) {
        let superseded = async {
            while !self.cluster.is_superseded(upstream) {
                sleep(TERM_CHECK_INTERVAL).await;
            }
        };

        tokio::select! {
            () = until_set(is_draining) => {}
            () = self.cluster.wait_until_replaced(upstream.leader) => {}
            () = superseded => {}
        }
        is_draining.send_replace(true);

        let can_resubmit = async {
            while !self.cluster.is_superseded(upstream) || self.is_any_running(|ticket| !ticket.is_bounded) {
                sleep(Duration::from_millis(TICK_MS)).await;
            }
        };
        let _ = timeout(DRAIN_MAX, can_resubmit).await;
    }

    async fn send_calls(
        &self,
        socket: &mut WriteHalf,
        queue: &mut mpsc::Receiver<Calls>,
        is_draining: &watch::Sender<bool>,
    ) -> io::Result<()> {
        let mut retained = Vec::new();
        let now = clock::now();
        for call in self.in_flight.lock().values_mut() {
            call.ticket.running_since = Some(now);
            retained.push(call.frame.clone());
        }

        let mut socket = BufWriter::new(socket);
        for frame in retained {
            socket.write_all(&frame).await?;
        }

        let mut draining = std::pin::pin!(until_set(is_draining));
        loop {
            socket.flush().await?;
            let next = tokio::select! {
                biased;
                () = &mut draining => None,
                next = queue.recv() => next,
            };

            let Some((calls, frames)) = next else { return Ok(()) };
            self.retain(calls);
            socket.write_all(&frames).await?;
        }
    }

    async fn receive_replies(
        &self,
        mut socket: ReadHalf,
        is_draining: &watch::Sender<bool>,
        progress: &Notify,
    ) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        let mut is_closed = false;
        while !self.sink.is_closed() {
            buffer.reserve(limits::READ_BYTES / 4);
            if socket.read_buf(&mut buffer).await? == 0 {
                break;
            }

            let mut frames = self.sink.buffer();
            let mut calls = 0;
            while let Ok(Frame::Whole { body, rest }) = frame::split(&buffer) {
                let bytes = buffer.len() - rest.len();
                match body.get(1..9).map(|mut handle| handle.get_i64()) {
                    Some(HANDLE_CHANNEL_CLOSED) => {
                        is_closed = true;
                        is_draining.send_replace(true);
                    }
                    Some(id) => {
                        let is_complete =
                            self.complete_call(id as u64, &buffer[..bytes], is_closed, &mut frames);
                        calls += u32::from(is_complete);
                    }
                    None => {}
                }

                buffer.advance(bytes);
            }

            self.sink.enqueue(frames, calls);
            progress.notify_one();
            frame::split(&buffer).map_err(io::Error::other)?;
        }

        Ok(())
    }

    /// Appends the client's response to `out`. Returns false if `reply` is unsolicited or not final.
    fn complete_call(&self, request: u64, reply: &[u8], is_channel_closed: bool, out: &mut Vec<u8>) -> bool {
        let mut in_flight = self.in_flight.lock();
        let Some(mut call) = in_flight.remove(&request) else { return false };
        let has_failed =
            || !Response::from_frame(reply).is_ok_and(|response| response.status == Status::Success);

        // After the forwarding channel closes, a failure is not final, so keep the call for `recover`. Batch
        // calls are always kept, because a successful batch response may contain failed rows.
        if is_channel_closed && (call.is_batch || has_failed()) {
            call.ticket.running_since = None;
            in_flight.insert(request, call);
            return false;
        }

        if call.ticket.has_committed() && has_failed() {
            volt::write_failure(out, call.handle, &response_lost().into());
        } else {
            write_reply(out, reply, call.handle);
        }

        true
    }

    /// Completes the calls of an abandoned leader connection, except for those that will be resubmitted.
    async fn recover(&self, upstream: &Upstream) {
        if self.in_flight.lock().is_empty() || self.sink.is_closed() {
            return;
        }

        let ending = self.cluster.resolve(upstream).await;

        let mut in_flight = self.in_flight.lock();
        let mut frames = Vec::new();
        let before = in_flight.len();
        in_flight.retain(|_, call| {
            match (call.ticket.end_attempt(ending), call.ticket.committed_reply()) {
                (_, Some(reply)) => write_reply(&mut frames, reply, call.handle),
                (Err(error), None) => volt::write_failure(&mut frames, call.handle, &error.into()),
                (Ok(()), None) => return true,
            }
            false
        });
        self.sink.enqueue(frames, (before - in_flight.len()) as u32);
    }
}

fn write_reply(out: &mut Vec<u8>, reply: &[u8], handle: i64) {
    let start = out.len();
    out.extend_from_slice(reply);
    set_handle(&mut out[start..], handle);
}

async fn until_set(flag: &watch::Sender<bool>) {
    let _ = flag.subscribe().wait_for(|is_set| *is_set).await;
}

async fn log_in(stream: &mut Stream) -> io::Result<()> {
    let mut login = Vec::new();
    LoginRequest::write(&mut login, "", "");
    stream.write_all(&login).await?;
    stream.flush().await?;

    let mut reply = vec![0; (stream.read_u32().await? as usize).min(limits::VOLT_LOGIN_BYTES_MAX)];
    stream.read_exact(&mut reply).await?;
    LoginReply::read(&reply).map(drop).map_err(io::Error::other)
}
