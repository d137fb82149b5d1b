//! A Kafka client connection, with pipelined requests and in-order responses.
//!
//! The reader starts each request as soon as it arrives. The writer finishes any remaining work when that
//! response is next in line.

use crate::{
    broker::KafkaBroker,
    dispatch::{self, Session},
    login::Login,
    login_delay::FAILURE_DELAY,
    metadata::Address,
};
use bytes::{Buf, Bytes, BytesMut};
use std::{
    future::Future,
    io,
    pin::{Pin, pin},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::{
        OwnedSemaphorePermit, Semaphore,
        mpsc::{Receiver, Sender, channel},
    },
};
use tollgate_config::limits;
use tollgate_node::ports::{
    client::{Client, discard_rest, read_large_frame},
    disconnect::Disconnect,
    port::{ConnectionSlot, Reason},
};
use tollgate_protocol::kafka::messages::{Out, read_header};
use tollgate_sys::{
    clock,
    memory_pool::{MemoryPool, Reservation},
    offload,
};

/// Size of the read buffer before authentication.
const LOGIN_READ_BYTES: usize = 2 << 10;

/// Responses are coalesced into writes of about this size.
const WRITE_BYTES: usize = 256 << 10;
/// The maximum time for which a connection stays open after the broker closes.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(limits::LEADER_WAIT_MAX_MS);

/// The result of dispatching a request.
pub(crate) enum Disposition {
    /// A complete response, which is empty if the client expects none.
    Now(Out),
    /// A response that the writer awaits once all earlier responses are sent.
    Later(Pin<Box<dyn Future<Output = Out> + Send>>),
    /// The response to a failed login. After sending it, the connection stops reading and closes after a
    /// delay.
    Last(Out),
}

/// The resources that a request holds until its response is ready.
struct Admission {
    memory: Reservation,
    /// The request's share of the bytes that one connection may pipeline.
    _window: OwnedSemaphorePermit,
}

type PendingResponse = (Disposition, Option<Admission>);

/// Serves a connection until it ends.
pub(crate) async fn run(client: Client, broker: Arc<KafkaBroker>) -> io::Result<()> {
    let Client { stream, slot, identity, .. } = client;
    let local = stream.socket().local_addr()?;
    let disconnect = Disconnect::new(&stream);
    let (mut read, write) = stream.into_split();

    let advertised = broker.context.cluster.as_ref().map(|cluster| &cluster.profile.kafka_advertised);
    let advertised = advertised.map(|advertised| (&*advertised.host, advertised.port));
    let address = match advertised.or(broker.context.config.kafka.advertised_parts()) {
        Some((host, port)) => Address { host: host.to_string(), port },
        None => Address { host: local.ip().to_string(), port: local.port() },
    };

    let (login, caller) = Login::new(&broker.context.security, &identity);
    // The slot stays occupied until the last response is sent.
    let slot = Arc::new(slot);
    let mut session = Session {
        broker: broker.clone(),
        address,
        slot: slot.clone(),
        login,
        caller,
        disconnect,
        is_producer: false,
    };

    let (responses, outgoing) = channel(limits::KAFKA_REQUESTS_MAX);
    // Dropping the `JoinSet` aborts the writer, so it cannot outlive this task.
    let mut writer = tokio::task::JoinSet::new();
    writer.spawn(offload::task(write_responses(
        write,
        outgoing,
        broker.context.memory_pool.clone(),
        slot.clone(),
    )));

    let serve = async {
        let outcome = read_requests(&mut read, &mut session, &responses).await;
        if session.is_producer {
            pause_before_close(&responses);
        }

        drop(responses);
        // Producers need their pending responses, or they would resend committed records. Other clients can
        // safely retry on the new leader immediately.
        if broker.is_closed() && !session.is_producer {
            return outcome;
        }

        // A client that has closed only its write half still gets its pending responses.
        let stall_max = Duration::from_millis(limits::REPLY_STALL_MAX_MS);
        let _ = tokio::time::timeout(stall_max, writer.join_next()).await;
        if broker.is_closed() {
            let _ = discard_rest(&mut read).await;
        }

        outcome
    };

    let drain_deadline = async {
        broker.closed().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    };

    tokio::select! {
        outcome = serve => outcome,
        () = drain_deadline => Ok(()),
    }
}

/// Delays closing the connection, because kafka-python discards responses that it reads together with EOF.
fn pause_before_close(responses: &Sender<PendingResponse>) {
    let pause = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        Out::default()
    };

    // If the queue is full, the writer is not about to close the connection anyway.
    let _ = responses.try_send((Disposition::Later(Box::pin(pause)), None));
}

/// Reads and dispatches requests. When the broker closes, it stops between requests, so that every started
/// request gets a response.
async fn read_requests(
    read: &mut (impl AsyncRead + Unpin),
    session: &mut Session,
    responses: &Sender<PendingResponse>,
) -> io::Result<()> {
    let broker = session.broker.clone();
    let window = Arc::new(Semaphore::new(limits::KAFKA_FRAME_BYTES_MAX));
    let pool = &broker.context.memory_pool;
    let login_deadline = clock::now() + Duration::from_millis(limits::LOGIN_MAX_MS);
    let mut closed = pin!(broker.closed());

    // Start with a tiny buffer, so that silent clients use little memory.
    let mut buffer = BytesMut::with_capacity(size_of::<i32>());
    let first_deadline = (!session.login.is_done()).then_some(login_deadline);
    let first_bytes = tokio::select! {
        () = &mut closed => 0,
        bytes = with_login_deadline(first_deadline, read.read_buf(&mut buffer)) => bytes?,
    };
    if first_bytes == 0 {
        return Ok(());
    }

    loop {
        let login_deadline = (!session.login.is_done()).then_some(login_deadline);
        let next = tokio::select! {
            biased;
            () = &mut closed => None,
            next = read_frame(read, &mut buffer, pool, &window, session.frame_bytes_max(), login_deadline) => next?,
        };

        let Some((frame, mut admission)) = next else { return Ok(()) };
        let disposition = begin(session, frame, &mut admission.memory).await?;
        let is_last = matches!(disposition, Disposition::Last(_));
        if responses.send((disposition, Some(admission))).await.is_err() || is_last {
            return Ok(());
        }
    }
}

/// Reads the next request frame and reserves resources for it. Returns `None` at EOF.
async fn read_frame(
    read: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    pool: &MemoryPool,
    window: &Arc<Semaphore>,
    bytes_max: usize,
    login_deadline: Option<Instant>,
) -> io::Result<Option<(Bytes, Admission)>> {
    let (mut memory, read_bytes) = match login_deadline {
        Some(_) => (pool.unauthenticated_reservation(), LOGIN_READ_BYTES),
        None => (pool.reservation(), limits::READ_BYTES),
    };

    // Wait for data before reserving memory, so that a length prefix alone cannot exhaust the pool.
    let (frame, length) = loop {
        let length = length(buffer).unwrap_or(0) as usize;
        let frame = take_frame(buffer, bytes_max)?;
        if frame.is_some() || buffer.len() >= read_bytes {
            break (frame, length);
        }
        if buffer.capacity() - buffer.len() < read_bytes / 4 {
            buffer.reserve(read_bytes - buffer.len());
        }
        if with_login_deadline(login_deadline, read.read_buf(buffer)).await? == 0 {
            return Ok(None);
        }
    };

    let window = window.clone().acquire_many_owned(length as u32).await.map_err(io::Error::other)?;
    memory.resize(length).await?;
    let frame = match frame {
        Some(frame) => frame,
        None => with_login_deadline(login_deadline, read_large_frame(read, &buffer.split()[4..], length))
            .await?
            .freeze(),
    };

    Ok(Some((frame, Admission { memory, _window: window })))
}

/// Limits a read to the login deadline, if there is one.
async fn with_login_deadline<T>(
    login_deadline: Option<Instant>,
    read: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let Some(deadline) = login_deadline else { return read.await };
    tokio::time::timeout_at(deadline.into(), read).await.unwrap_or_else(|_| Err(timeout_error("a login")))
}

/// Starts processing a request. A malformed header closes the connection, because no response can be built
/// for it.
async fn begin(session: &mut Session, frame: Bytes, memory: &mut Reservation) -> io::Result<Disposition> {
    if session.login.takes_raw_tokens() {
        return Ok(session.login_token(&frame).await);
    }

    let is_large = frame.len() > limits::KAFKA_INLINE_PLAIN_BYTES_MAX;
    match offload::when(is_large, async { read_header(frame) }).await {
        Ok((head, body)) => {
            if !Login::is_pre_auth_api(head.api) {
                session.slot.record_call();
            }
            dispatch::begin(session, head, body, memory).await
        }
        Err(error) => match error.response_frame() {
            Some(response) => Ok(Disposition::Now(response)),
            None => Err(io::Error::new(io::ErrorKind::InvalidData, error.to_string())),
        },
    }
}

/// Returns the length prefix of the next frame.
fn length(buffer: &[u8]) -> Option<i32> {
    buffer.first_chunk().map(|length| i32::from_be_bytes(*length))
}

/// Removes a complete frame from the buffer, and returns it without its length prefix.
fn take_frame(buffer: &mut BytesMut, bytes_max: usize) -> io::Result<Option<Bytes>> {
    let Some(declared) = length(buffer) else { return Ok(None) };
    let Some(length) = usize::try_from(declared).ok().filter(|&length| length <= bytes_max) else {
        let text =
            format!("invalid frame length {declared}; expected 0 to {bytes_max}{}", protocol_hint(buffer));
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    };

    if buffer.len() < 4 + length {
        return Ok(None);
    }

    buffer.advance(4);
    Ok(Some(buffer.split_to(length).freeze()))
}

/// Returns a hint if an invalid length prefix looks like the start of another protocol.
fn protocol_hint(buffer: &[u8]) -> &'static str {
    /// The start of a handshake record in any TLS version.
    const TLS: &[u8] = &[0x16, 3];

    let begins_with = |word: &[u8]| buffer.starts_with(word);
    if begins_with(TLS) {
        return " (the client is using TLS, which requires a [tls] section on the server)";
    }

    let is_http = [&b"GET "[..], b"POST", b"HEAD", b"PUT ", b"OPTI"].into_iter().any(begins_with);
    if is_http { " (the client is using HTTP; connect to listen.http instead)" } else { "" }
}

async fn write_responses(
    mut write: impl AsyncWrite + Unpin,
    mut outgoing: Receiver<PendingResponse>,
    pool: MemoryPool,
    slot: Arc<ConnectionSlot>,
) {
    let mut out = Out::default();
    let mut unsent = pool.reservation();
    let stall_max = Duration::from_millis(limits::REPLY_STALL_MAX_MS);
    loop {
        let next = match outgoing.try_recv() {
            Ok(next) => Some(next),
            Err(_) if out.is_empty() => outgoing.recv().await,
            Err(_) => None,
        };

        let mut is_last = false;
        let (next, admission) = next.unzip();
        match next {
            Some(Disposition::Now(response)) => out.append(response),
            Some(Disposition::Last(response)) => {
                out.append(response);
                is_last = true;
            }
            Some(Disposition::Later(response)) => {
                // Flush earlier responses, so that they do not wait for this one.
                if !flush(&mut write, std::mem::take(&mut out), stall_max).await {
                    return;
                }
                out = response.await;
            }
            None if out.is_empty() => break,
            None => {}
        }

        drop(admission);
        if let Err(error) = unsent.try_resize(out.len()) {
            slot.refuse(Reason::Memory, &error.to_string());
            break;
        }
        if out.len() < WRITE_BYTES && !is_last && !outgoing.is_empty() {
            continue;
        }

        let is_sent = flush(&mut write, std::mem::take(&mut out), stall_max).await;
        unsent.force_resize(0);
        if is_last {
            // Give the client time to read the error. Closing a socket with unread input resets the
            // connection, which can discard data that was already sent.
            tokio::time::sleep(FAILURE_DELAY).await;
        }

        if !is_sent || is_last {
            break;
        }
    }

    let _ = write.shutdown().await;
}

/// Writes `out` to the client. Returns `false` on an error or timeout.
async fn flush(write: &mut (impl AsyncWrite + Unpin), out: Out, timeout: Duration) -> bool {
    if out.is_empty() {
        return true;
    }

    let written = async {
        write.write_all_buf(&mut out.into_parts()).await?;
        write.flush().await
    };
    matches!(tokio::time::timeout(timeout, written).await, Ok(Ok(())))
}

/// Returns the error for a client that did not send `expected` in time.
fn timeout_error(expected: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("timed out waiting for {expected}"))
}
