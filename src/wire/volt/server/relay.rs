//! Calls that came to a node which does not lead: they are passed on to the leader as they are, over
//! one connection for each client. None is ever sent twice. If the leader is lost, the calls that it had are
//! answered with RESPONSE_UNKNOWN; those that come later wait for its successor.

use super::{dispatch::Dispatcher, system, writer::ConnectionSink};
use crate::{
    limits,
    node::mailbox::RunOn,
    os::clock,
    peers::{
        cluster::{Cluster, LEADER_LOST, NoRoute, Route},
        relay::Service,
    },
    ports::client::Voucher,
    tls::{Stream, WriteHalf},
    wire::volt::{
        invocation::Invocation,
        login::{LoginReply, LoginRequest},
        system::SystemError,
    },
};
use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::{io, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
};
use tollgate_schema::codec::{
    frame::{self, Frame},
    status::Status,
};

/// Routes the calls of one connection.
pub(super) struct Relay {
    cluster: Arc<Cluster>,
    sink: Arc<ConnectionSink>,
    voucher: Voucher,
    /// The member that calls went to last, and the way to the task that sends them.
    upstream: Option<(u64, mpsc::Sender<CallFrames>)>,
}

/// Frames for the leader, and their handles.
#[derive(Default)]
struct CallFrames {
    frames: Vec<u8>,
    handles: Vec<i64>,
}

impl Relay {
    pub(super) fn new(cluster: Arc<Cluster>, sink: Arc<ConnectionSink>, voucher: Voucher) -> Relay {
        Relay { cluster, sink, voucher, upstream: None }
    }

    /// Takes whole frames, as [`Dispatcher::dispatch`] does.
    pub(super) async fn dispatch(
        &mut self,
        here: &mut Dispatcher,
        bytes: BytesMut,
        by: RunOn,
        received_us: u64,
    ) -> io::Result<()> {
        let (cluster, since) = (self.cluster.clone(), clock::now());
        let way = loop {
            match cluster.route().await {
                Ok(Route::Here(_admission)) => return here.dispatch(bytes, by, received_us).await,
                Ok(Route::Leader(leader)) => match self.way_to(leader, since).await.transpose() {
                    Some(way) => break way,
                    None => continue,
                },
                Err(no_route) => break Err(no_route),
            }
        };
        let (local, calls) = split(&bytes);
        self.sink.expect(calls.handles.len() as u32);
        match way {
            Ok(way) => drop(way.send(calls)),
            Err(no_route) => {
                fail(&self.sink, calls.handles, Status::ServerUnavailable, &no_route.to_string())
            }
        }
        here.dispatch(local, by, received_us).await
    }

    /// Room for calls to that leader. `None`: the route may have changed.
    async fn way_to(
        &mut self,
        leader: u64,
        since: std::time::Instant,
    ) -> Result<Option<mpsc::OwnedPermit<CallFrames>>, NoRoute> {
        if let Some((_, queue)) =
            self.upstream.as_ref().filter(|(to, queue)| *to == leader && !queue.is_closed())
        {
            return Ok(queue.clone().reserve_owned().await.ok());
        }
        let Some(mut stream) =
            self.cluster.connect(leader, Service::Volt, Some(self.voucher.clone()), since).await?
        else {
            return Ok(None);
        };
        let is_in = tokio::select! {
            outcome = log_in(&mut stream) => outcome.is_ok(),
            () = self.cluster.replaced(leader) => false,
        };
        if is_in {
            let (queue, calls) = mpsc::channel(1);
            let (cluster, sink) = (self.cluster.clone(), self.sink.clone());
            tokio::spawn(Upstream { cluster, leader, sink, waiting: Mutex::default() }.run(stream, calls));
            self.upstream = Some((leader, queue));
        } else {
            self.cluster.pause_for(leader).await;
        }
        Ok(None)
    }
}

/// The frames that this node answers itself, and the others.
fn split(mut bytes: &[u8]) -> (BytesMut, CallFrames) {
    let (mut local, mut calls) = (BytesMut::new(), CallFrames::default());
    while let Ok(Frame::Whole { body, rest }) = frame::split(bytes) {
        let whole = &bytes[..bytes.len() - rest.len()];
        match Invocation::read(body) {
            Ok(call) if !system::is_about_this_node(call.name) => {
                calls.frames.extend_from_slice(whole);
                calls.handles.push(call.handle);
            }
            _ => local.extend_from_slice(whole),
        }
        bytes = rest;
    }
    (local, calls)
}

fn fail(sink: &ConnectionSink, handles: Vec<i64>, status: Status, text: &str) {
    sink.fail(handles.into_iter().map(|handle| (handle, SystemError { status, text: text.to_string() })));
}

async fn log_in(stream: &mut Stream) -> io::Result<()> {
    let mut login = Vec::new();
    LoginRequest::write(&mut login, "", "");
    stream.write_all(&login).await?;
    stream.flush().await?;
    let mut reply = vec![0; (stream.read_u32().await? as usize).min(super::LOGIN_BYTES_MAX)];
    stream.read_exact(&mut reply).await?;
    LoginReply::read(&reply).map(drop).map_err(io::Error::other)
}

/// One connection to a leader.
struct Upstream {
    cluster: Arc<Cluster>,
    leader: u64,
    sink: Arc<ConnectionSink>,
    /// How many calls wait under each handle: nothing makes a client choose different ones.
    waiting: Mutex<FxHashMap<i64, usize>>,
}

impl Upstream {
    /// Ends when every call that was queued has an answer.
    async fn run(self, stream: Stream, mut queue: mpsc::Receiver<CallFrames>) {
        let (read, write) = stream.into_split();
        tokio::select! {
            _ = self.pass_replies(read) => {}
            _ = self.pass_calls(write, &mut queue) => {}
            () = self.cluster.lost(self.leader) => {}
        }
        queue.close();
        let sent = self
            .waiting
            .into_inner()
            .into_iter()
            .flat_map(|(handle, calls)| std::iter::repeat_n(handle, calls));
        fail(&self.sink, sent.collect(), Status::ResponseUnknown, LEADER_LOST);
        while let Some(unsent) = queue.recv().await {
            let text = "not applied: the leader was lost before this was sent to it; please try again";
            fail(&self.sink, unsent.handles, Status::ServerUnavailable, text);
        }
    }

    /// Ends only by an error: when no more calls come, the leader answers the rest and hangs up.
    async fn pass_calls(
        &self,
        mut socket: WriteHalf,
        queue: &mut mpsc::Receiver<CallFrames>,
    ) -> io::Result<()> {
        loop {
            let calls = tokio::select! {
                calls = queue.recv() => calls,
                () = self.cluster.replaced(self.leader), if !queue.is_closed() => {
                    queue.close();
                    continue;
                }
            };
            let Some(CallFrames { frames, handles }) = calls else { break };
            handles.into_iter().for_each(|handle| *self.waiting.lock().entry(handle).or_default() += 1);
            socket.write_all(&frames).await?;
            socket.flush().await?;
        }
        socket.shutdown().await?;
        std::future::pending().await
    }

    async fn pass_replies(&self, mut socket: impl AsyncReadExt + Unpin) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        while !self.sink.is_closed() {
            buffer.reserve(limits::READ_BYTES / 4);
            if socket.read_buf(&mut buffer).await? == 0 {
                break;
            }
            let (mut frames, mut calls) = (self.sink.buffer(), 0);
            while let Frame::Whole { body, rest } = frame::split(&buffer).map_err(io::Error::other)? {
                let bytes = buffer.len() - rest.len();
                // What the leader sends unasked is about the leader's own connection.
                if body.get(1..9).is_some_and(|mut handle| self.take_waiting(handle.get_i64())) {
                    frames.extend_from_slice(&buffer[..bytes]);
                    calls += 1;
                }
                buffer.advance(bytes);
            }
            self.sink.answer(frames, calls);
        }
        Ok(())
    }

    fn take_waiting(&self, handle: i64) -> bool {
        let mut waiting = self.waiting.lock();
        let calls = waiting.remove(&handle).unwrap_or(0);
        if calls > 1 {
            waiting.insert(handle, calls - 1);
        }
        calls > 0
    }
}
