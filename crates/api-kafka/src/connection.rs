//! One connection: frames in, responses out in the order of their requests. What a request starts, it starts
//! when it is read; the rest of its work is done when its response is due.

use crate::{
    broker::KafkaBroker,
    dispatch::{self, Session},
    login::Login,
    login_delay::REFUSED_FOR,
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
use tollgate_protocol::kafka::messages::{Out, read_head};
use tollgate_sys::{
    clock,
    memory_pool::{MemoryPool, Reservation},
    offload,
};

/// Size of the read buffer before authentication.
const LOGIN_READ_BYTES: usize = 2 << 10;

/// Written together.
const WRITE_BYTES: usize = 256 << 10;
/// No connection outlasts its front by more.
const LAST_RESPONSES_MAX: Duration = Duration::from_millis(limits::LEADER_WAIT_MAX_MS);

/// The result of dispatching a request.
pub(crate) enum Disposition {
    /// A complete response, which is empty if the client expects none.
    Now(Out),
    Later(Pin<Box<dyn Future<Output = Out> + Send>>),
    /// The response to a failed login. After sending it, the connection stops reading and closes after a
    /// delay.
    Last(Out),
}

/// The resources that a request holds until it is answered.
struct Admission {
    memory: Reservation,
    /// Its share of the bytes that one connection may pipeline.
    _window: OwnedSemaphorePermit,
}

type PendingResponse = (Disposition, Option<Admission>);

/// Serves a connection until it ends.
pub(crate) async fn run(client: Client, front: Arc<KafkaBroker>) -> io::Result<()> {
    let Client { stream, place, voucher, .. } = client;
    let local = stream.socket().local_addr()?;
    let disconnect = Disconnect::of(&stream);
    let (mut read, write) = stream.into_split();
    let own = front.context.cluster.as_ref().map(|cluster| &cluster.own.kafka_advertised);
    let address =
        match own.map(|own| (&*own.host, own.port)).or(front.context.config.kafka.advertised_parts()) {
            Some((host, port)) => Address { host: host.to_string(), port },
            None => Address { host: local.ip().to_string(), port: local.port() },
        };
    let (login, caller) = Login::new(&front.context.security, &voucher);
    // It is taken until the last response is sent.
    let place = Arc::new(place);
    let mut session = Session {
        front: front.clone(),
        address,
        place: place.clone(),
        login,
        caller,
        disconnect,
        is_producer: false,
    };
    let (due, outgoing) = channel(limits::KAFKA_REQUESTS_MAX);
    // The writer ends with this task, however that ends.
    let mut writer = tokio::task::JoinSet::new();
    writer.spawn(offload::task(write_responses(
        write,
        outgoing,
        front.context.memory_pool.clone(),
        place.clone(),
    )));
    let serve = async {
        let outcome = read_requests(&mut read, &mut session, &due).await;
        if session.is_producer {
            pause_before_end(&due);
        }
        drop(due);
        // A producer would send records again that are carried out. Others lose nothing by asking the next
        // leader at once.
        if front.is_closed() && !session.is_producer {
            return outcome;
        }
        // Responses that are on their way still go out to a peer that closed only its sending half.
        let stall_max = Duration::from_millis(limits::REPLY_STALL_MAX_MS);
        let _ = tokio::time::timeout(stall_max, writer.join_next()).await;
        if front.is_closed() {
            let _ = discard_rest(&mut read).await;
        }
        outcome
    };
    let last_moment = async {
        front.closed().await;
        tokio::time::sleep(LAST_RESPONSES_MAX).await;
    };
    tokio::select! {
        outcome = serve => outcome,
        () = last_moment => Ok(()),
    }
}

/// kafka-python throws away the responses that it reads together with the end of their connection.
fn pause_before_end(due: &Sender<PendingResponse>) {
    let pause = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        Out::default()
    };
    // A writer that has no room for it is not at its end.
    let _ = due.try_send((Disposition::Later(Box::pin(pause)), None));
}

/// Ends between two requests when the front is closed: what has begun gets its response.
async fn read_requests(
    read: &mut (impl AsyncRead + Unpin),
    session: &mut Session,
    due: &Sender<PendingResponse>,
) -> io::Result<()> {
    let (front, window) = (session.front.clone(), Arc::new(Semaphore::new(limits::KAFKA_FRAME_BYTES_MAX)));
    let pool = &front.context.memory_pool;
    let login_end = clock::now() + Duration::from_millis(limits::LOGIN_MAX_MS);
    let mut closed = pin!(front.closed());
    // Whoever sends nothing takes no large buffer.
    let mut buffer = BytesMut::with_capacity(size_of::<i32>());
    let first_end = (!session.login.is_done()).then_some(login_end);
    let first_bytes = tokio::select! {
        () = &mut closed => 0,
        bytes = before(first_end, read.read_buf(&mut buffer)) => bytes?,
    };
    if first_bytes == 0 {
        return Ok(());
    }
    loop {
        let login_end = (!session.login.is_done()).then_some(login_end);
        let next = tokio::select! {
            biased;
            () = &mut closed => None,
            next = read_frame(read, &mut buffer, pool, &window, session.frame_bytes_max(), login_end) => next?,
        };
        let Some((frame, mut held)) = next else { return Ok(()) };
        let begun = begin(session, frame, &mut held.memory).await?;
        let is_last = matches!(begun, Disposition::Last(_));
        if due.send((begun, Some(held))).await.is_err() || is_last {
            return Ok(());
        }
    }
}

/// The next request, with the room that it takes. `None`: the peer has sent all it will send.
async fn read_frame(
    read: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    pool: &MemoryPool,
    window: &Arc<Semaphore>,
    bytes_max: usize,
    login_end: Option<Instant>,
) -> io::Result<Option<(Bytes, Admission)>> {
    let (mut memory, read_bytes) = match login_end {
        Some(_) => (pool.unauthenticated_reservation(), LOGIN_READ_BYTES),
        None => (pool.reservation(), limits::READ_BYTES),
    };
    // A length that is only claimed takes no memory from others.
    let (frame, length) = loop {
        let length = length(buffer).unwrap_or(0) as usize;
        let frame = take_frame(buffer, bytes_max)?;
        if frame.is_some() || buffer.len() >= read_bytes {
            break (frame, length);
        }
        if buffer.capacity() - buffer.len() < read_bytes / 4 {
            buffer.reserve(read_bytes - buffer.len());
        }
        if before(login_end, read.read_buf(buffer)).await? == 0 {
            return Ok(None);
        }
    };
    let window = window.clone().acquire_many_owned(length as u32).await.map_err(io::Error::other)?;
    memory.resize(length).await?;
    let frame = match frame {
        Some(frame) => frame,
        None => before(login_end, read_large_frame(read, &buffer.split()[4..], length)).await?.freeze(),
    };
    Ok(Some((frame, Admission { memory, _window: window })))
}

/// Limits a read to the login deadline, if there is one.
async fn before<T>(login_end: Option<Instant>, read: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let Some(deadline) = login_end else { return read.await };
    tokio::time::timeout_at(deadline.into(), read).await.unwrap_or_else(|_| Err(late("a login")))
}

/// A request whose head can't be read ends the connection: nobody could be told.
async fn begin(session: &mut Session, frame: Bytes, memory: &mut Reservation) -> io::Result<Disposition> {
    if session.login.takes_raw_tokens() {
        return Ok(session.login_token(&frame).await);
    }
    let broken =
        |error: &dyn std::fmt::Display| io::Error::new(io::ErrorKind::InvalidData, error.to_string());
    match offload::when(frame.len() > limits::KAFKA_INLINE_PLAIN_BYTES_MAX, async { read_head(frame) }).await
    {
        Ok((head, body)) => {
            if !Login::precedes(head.api) {
                session.place.called();
            }
            dispatch::begin(session, head, body, memory).await
        }
        Err(error) => match error.answer() {
            Some(answer) => Ok(Disposition::Now(answer)),
            None => Err(broken(&error)),
        },
    }
}

/// The length that stands before a frame.
fn length(buffer: &[u8]) -> Option<i32> {
    buffer.first_chunk().map(|length| i32::from_be_bytes(*length))
}

/// A whole frame, without its length.
fn take_frame(buffer: &mut BytesMut, bytes_max: usize) -> io::Result<Option<Bytes>> {
    let Some(said) = length(buffer) else { return Ok(None) };
    let Some(length) = usize::try_from(said).ok().filter(|&length| length <= bytes_max) else {
        let text = format!("frame length: {said} is not from 0 to {bytes_max}{}", other_protocol(buffer));
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    };
    if buffer.len() < 4 + length {
        return Ok(None);
    }
    buffer.advance(4);
    Ok(Some(buffer.split_to(length).freeze()))
}

/// What a length that is none looks like, for whoever set up the client.
fn other_protocol(buffer: &[u8]) -> &'static str {
    /// A handshake's record, of any version of TLS.
    const TLS: &[u8] = &[0x16, 3];
    let begins_with = |word: &[u8]| buffer.starts_with(word);
    if begins_with(TLS) {
        return ": the client begins with TLS, which this port has only with [tls]";
    }
    let is_http = [&b"GET "[..], b"POST", b"HEAD", b"PUT ", b"OPTI"].into_iter().any(begins_with);
    if is_http { ": the client speaks HTTP, which is at [listen] http" } else { "" }
}

async fn write_responses(
    mut write: impl AsyncWrite + Unpin,
    mut outgoing: Receiver<PendingResponse>,
    pool: MemoryPool,
    place: Arc<ConnectionSlot>,
) {
    let (mut out, mut unsent) = (Out::default(), pool.reservation());
    let stall_max = Duration::from_millis(limits::REPLY_STALL_MAX_MS);
    loop {
        let next = match outgoing.try_recv() {
            Ok(next) => Some(next),
            Err(_) if out.is_empty() => outgoing.recv().await,
            Err(_) => None,
        };
        let mut is_last = false;
        let (next, held) = next.unzip();
        match next {
            Some(Disposition::Now(response)) => out.append(response),
            Some(Disposition::Last(response)) => {
                out.append(response);
                is_last = true;
            }
            Some(Disposition::Later(response)) => {
                // What is due before it does not wait for it.
                if !flush(&mut write, std::mem::take(&mut out), stall_max).await {
                    return;
                }
                out = response.await;
            }
            None if out.is_empty() => return drop(write.shutdown().await),
            None => {}
        }
        drop(held);
        if let Err(error) = unsent.try_resize(out.len()) {
            place.refuse(Reason::Memory, &error.to_string());
            return drop(write.shutdown().await);
        }
        if out.len() < WRITE_BYTES && !is_last && !outgoing.is_empty() {
            continue;
        }
        let is_taken = flush(&mut write, std::mem::take(&mut out), stall_max).await;
        unsent.force_resize(0);
        if is_last {
            // Time for its client to read what it was told: hanging up on bytes that were not read may take
            // those from it that were sent.
            tokio::time::sleep(REFUSED_FOR).await;
        }
        if !is_taken || is_last {
            let _ = write.shutdown().await;
            return;
        }
    }
}

/// False: the peer takes nothing any more.
async fn flush(write: &mut (impl AsyncWrite + Unpin), out: Out, most: Duration) -> bool {
    if out.is_empty() {
        return true;
    }
    let written = async {
        write.write_all_buf(&mut out.into_parts()).await?;
        write.flush().await
    };
    matches!(tokio::time::timeout(most, written).await, Ok(Ok(())))
}

/// Returns the error for a client that did not send `what` in time.
fn late(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{what} did not come in time"))
}
