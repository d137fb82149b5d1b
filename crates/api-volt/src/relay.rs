//! Routes a connection's calls in a cluster: to the local dispatcher on the leader, and otherwise to a
//! [`Forwarder`].

use crate::{
    VoltContext,
    dispatch::Dispatcher,
    system,
    upstream::{Calls, DRAIN_MAX, ForwardedCall, Forwarder},
    writer::ConnectionSink,
};
use bytes::{Bytes, BytesMut};
use std::{io, sync::Arc};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    task::JoinHandle,
    time::timeout,
};
use tollgate_config::limits;
use tollgate_node::{
    calls::volt::SystemError,
    peers::{
        cluster::{Cluster, NoRoute, Route},
        ticket::Ticket,
    },
    ports::client::ClientIdentity,
    runtime::mailbox::RunOn,
};
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_schema::codec::{
    frame::{self, Frame},
    status::Status,
};
use tollgate_sys::memory_pool::attach_guard;

/// The cluster routing state of one connection.
pub(crate) struct Relay {
    context: Arc<VoltContext>,
    cluster: Arc<Cluster>,
    sink: Arc<ConnectionSink>,
    identity: ClientIdentity,
    forwarder: Option<(mpsc::Sender<Calls>, JoinHandle<()>)>,
    /// Limits the bytes retained for resubmission.
    window: Arc<Semaphore>,
    client: watch::Sender<()>,
}

/// A call for the leader, and its frame.
type RemoteCall<'a> = (Invocation<'a>, &'a [u8]);

impl Relay {
    /// Returns `None` outside a cluster.
    pub(crate) fn new(
        context: Arc<VoltContext>,
        sink: Arc<ConnectionSink>,
        identity: ClientIdentity,
    ) -> Option<Relay> {
        let cluster = context.cluster.clone()?;
        let window = Arc::new(Semaphore::new(limits::FORWARDED_BYTES_MAX));
        Some(Relay {
            context,
            cluster,
            sink,
            identity,
            forwarder: None,
            window,
            client: watch::Sender::new(()),
        })
    }

    /// Dispatches complete frames locally or forwards them to the leader. See [`Dispatcher::dispatch`].
    pub(crate) async fn dispatch(
        &mut self,
        dispatcher: &mut Dispatcher,
        bytes: BytesMut,
        run_on: RunOn,
        received_us: u64,
    ) -> io::Result<()> {
        let cluster = self.cluster.clone();
        let no_route = loop {
            let route = match &self.sink.channel {
                Some(channel) => cluster.admit(channel).await.map(Route::Here).ok_or(NoRoute::NoLongerLeader),
                None => cluster.route().await,
            };
            let Ok(Route::Here(admission)) = route else { break route.err() };
            let Some((queue, task)) = self.forwarder.take() else {
                return dispatcher.dispatch(bytes, run_on, received_us).await;
            };

            // This node has become the leader. Calls that it forwarded earlier run first.
            drop(admission);
            drop(queue);
            let _ = timeout(DRAIN_MAX, task).await;
        };

        let (local, calls) = split(&bytes);
        self.sink.add_pending(calls.len() as u32);
        let outcome = match no_route {
            _ if calls.is_empty() => Ok(()),
            Some(no_route) => Err(no_route.to_string()),
            None => self.forward(&calls).await,
        };
        if let Err(text) = outcome {
            let error = || SystemError { status: Status::ServerUnavailable, text: text.clone() };
            self.sink.fail(calls.iter().map(|(call, _)| (call.handle, error())));
        }

        dispatcher.dispatch(local, run_on, received_us).await
    }

    async fn forward(&mut self, remote: &[RemoteCall<'_>]) -> Result<(), String> {
        let length: usize = remote.iter().map(|(_, frame)| frame.len()).sum();
        let bytes = length + remote.len() * size_of::<ForwardedCall>();
        let window = self.window.clone().acquire_many_owned(bytes.min(limits::FORWARDED_BYTES_MAX) as u32);
        let permit = window.await.expect("the window is never closed");
        let mut memory = self.context.memory_pool.reservation();
        memory.resize(bytes).await.map_err(|error| error.to_string())?;

        let registry = self.context.router.registry();
        let mut frames = Vec::with_capacity(length);
        let mut calls = Vec::with_capacity(remote.len());
        for run in remote.chunk_by(|(left, _), (right, _)| left.name == right.name) {
            let is_bounded =
                registry.find(run[0].0.name).is_some_and(|id| registry.get(id).procedure.is_bounded);
            for (call, frame) in run {
                let ticket = Ticket::new(&self.cluster, is_bounded);
                // The handle follows the name.
                let offset =
                    frames.len() + (call.name.as_ptr() as usize - frame.as_ptr() as usize) + call.name.len();
                frames.extend_from_slice(frame);
                frames[offset..offset + 8].copy_from_slice(&ticket.request().to_be_bytes());

                calls.push(ForwardedCall {
                    ticket,
                    handle: call.handle,
                    is_batch: call.batch,
                    frame: Bytes::new(),
                });
            }
        }

        // The frames count against the window and the memory pool until all their calls complete.
        let frames = attach_guard(frames.into(), (permit, memory));
        let mut rest = frames.clone();
        for (call, (_, frame)) in calls.iter_mut().zip(remote) {
            call.frame = rest.split_to(frame.len());
        }

        let (queue, _) = self.forwarder.get_or_insert_with(|| {
            let forwarder = Forwarder {
                cluster: self.cluster.clone(),
                sink: self.sink.clone(),
                identity: self.identity.clone(),
                client: self.client.subscribe(),
                in_flight: Default::default(),
            };

            let (queue, calls) = mpsc::channel(1);
            (queue, tokio::spawn(forwarder.run(calls)))
        });
        queue.send((calls, frames)).await.map_err(|_| NoRoute::Stopping.to_string())
    }
}

/// Separates the frames that this node handles locally from the calls for the leader.
fn split(mut bytes: &[u8]) -> (BytesMut, Vec<RemoteCall<'_>>) {
    let mut local = BytesMut::new();
    let mut calls = Vec::new();
    while let Ok(Frame::Whole { body, rest }) = frame::split(bytes) {
        let whole = &bytes[..bytes.len() - rest.len()];
        match Invocation::read(body) {
            Ok(call) if !system::is_node_local(call.name) => calls.push((call, whole)),
            _ => local.extend_from_slice(whole),
        }
        bytes = rest;
    }

    (local, calls)
}
