//! One connection: frames in, responses out in the order of their requests. What a request starts, it starts
//! when it is read; the rest of its work is done when its response is due.

use super::{
    dispatch::{self, Session},
    front::KafkaFront,
    late,
    login::{Login, REFUSED_FOR},
    memory_budget::{ConnectionBudget, Reservation},
    metadata::Address,
};
use crate::{
    limits,
    os::clock,
    ports::client::{Client, discard_rest},
    wire::kafka::protocol::{Out, read_head},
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
    sync::mpsc::{Receiver, Sender, channel},
};

/// Read from a socket in one go, of a large frame: other connections wait meanwhile.
const READ_AT_ONCE: u64 = 1 << 20;
/// Written together.
const WRITE_BYTES: usize = 256 << 10;
/// No connection outlasts its front by more.
const LAST_RESPONSES_MAX: Duration = Duration::from_millis(limits::LEADER_WAIT_MAX_MS);

/// What becomes of a request.
pub(super) enum Due {
    /// A whole response, or nothing: the client wants none.
    Now(Out),
    Later(Pin<Box<dyn Future<Output = Out> + Send>>),
    /// A login was refused: this is told, then nothing is read, and after a while the connection ends.
    Last(Out),
}

/// Something due, and the room that its request takes until then.
type PendingResponse = (Due, Reservation);

/// Serves a connection until it ends.
pub(super) async fn run(client: Client, front: Arc<KafkaFront>) -> io::Result<()> {
    let Client { stream, place, voucher, .. } = client;
    let local = stream.socket().local_addr()?;
    let (mut read, write) = stream.into_split();
    let own = front.shared.cluster.as_ref().map(|cluster| &cluster.own.kafka_advertised);
    let address = match own.map(|own| (&*own.host, own.port)).or(front.shared.config.kafka.advertised_parts())
    {
        Some((host, port)) => Address { host: host.to_string(), port },
        None => Address { host: local.ip().to_string(), port: local.port() },
    };
    let (login, caller) = Login::new(&front.shared.security, &voucher);
    // It is taken until the last response is sent.
    let place = Arc::new(place);
    let mut session =
        Session { front: front.clone(), address, place: place.clone(), login, caller, is_producer: false };
    let (due, outgoing) = channel(limits::KAFKA_REQUESTS_MAX);
    // The writer ends with this task, however that ends.
    let mut writer = tokio::task::JoinSet::new();
    writer.spawn(write_responses(write, outgoing));
    let serve = async {
        let outcome = read_requests(&mut read, &mut session, &due).await;
        if session.is_producer {
            pause_before_end(&session.front, &due).await;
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
async fn pause_before_end(front: &KafkaFront, due: &Sender<PendingResponse>) {
    let pause = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        Out::default()
    };
    if let Ok(nothing) = front.room.of_connection().take(0).await {
        // A writer that has no room for it is not at its end.
        let _ = due.try_send((Due::Later(Box::pin(pause)), nothing));
    }
}

/// Ends between two requests when the front is closed: what has begun gets its response.
async fn read_requests(
    read: &mut (impl AsyncRead + Unpin),
    session: &mut Session,
    due: &Sender<PendingResponse>,
) -> io::Result<()> {
    let (front, room) = (session.front.clone(), session.front.room.of_connection());
    let login_end = clock::now() + Duration::from_millis(limits::LOGIN_MAX_MS);
    let mut closed = pin!(front.closed());
    // Whoever sends nothing takes no large buffer.
    let mut first = BytesMut::with_capacity(size_of::<i32>());
    let first_end = (!session.login.is_done()).then_some(login_end);
    let first_bytes = tokio::select! {
        () = &mut closed => 0,
        bytes = read_some(read, &mut first, first_end) => bytes?,
    };
    if first_bytes == 0 {
        return Ok(());
    }
    let mut buffer = BytesMut::with_capacity(limits::READ_BYTES);
    buffer.extend_from_slice(&first);
    loop {
        let login_end = (!session.login.is_done()).then_some(login_end);
        let next = tokio::select! {
            biased;
            () = &mut closed => None,
            next = read_frame(read, &mut buffer, &room, session.frame_bytes_max(), login_end) => next?,
        };
        let Some((frame, held)) = next else { return Ok(()) };
        let begun = begin(session, frame).await?;
        let is_last = matches!(begun, Due::Last(_));
        if due.send((begun, held)).await.is_err() || is_last {
            return Ok(());
        }
    }
}

/// The next request, with the room that it takes. `None`: the peer has sent all it will send.
async fn read_frame(
    read: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    room: &ConnectionBudget,
    bytes_max: usize,
    login_end: Option<Instant>,
) -> io::Result<Option<(Bytes, Reservation)>> {
    // Of the request, if it is large: until when it has to be there.
    let mut taken: Option<(Reservation, Instant)> = None;
    let frame = loop {
        if let Some(frame) = take_frame(buffer, bytes_max)? {
            break frame;
        }
        // A length that is only claimed takes no room from others.
        if taken.is_none() && buffer.len() >= limits::READ_BYTES {
            let held = room.take(length(buffer).unwrap_or(0) as usize).await?;
            taken = Some((held, clock::now() + Duration::from_millis(limits::KAFKA_REQUEST_MAX_MS)));
        }
        let deadline = taken.as_ref().map(|(_, deadline)| *deadline).or(login_end);
        // Its length alone is no reason to allocate; with room for it, it comes to lie where it stays.
        let most = if taken.is_some() { usize::MAX } else { limits::READ_BYTES };
        buffer.reserve(missing(buffer).clamp(limits::READ_BYTES / 4, most));
        if read_some(read, buffer, deadline).await? == 0 {
            return Ok(None);
        }
    };
    let held = match taken {
        Some((held, _)) => held,
        None => room.take(frame.len()).await?,
    };
    Ok(Some((frame, held)))
}

/// What one read brings, until the deadline, if there is one. Nothing: the peer has sent all it will send.
async fn read_some(
    read: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    deadline: Option<Instant>,
) -> io::Result<usize> {
    let mut some = read.take(READ_AT_ONCE);
    let read = some.read_buf(buffer);
    let Some(deadline) = deadline else { return read.await };
    let read = tokio::time::timeout_at(deadline.into(), read).await;
    read.unwrap_or_else(|_| Err(late("a login, or the rest of a large request,")))
}

/// A request whose head can't be read ends the connection: nobody could be told.
async fn begin(session: &mut Session, frame: Bytes) -> io::Result<Due> {
    if session.login.takes_raw_tokens() {
        return Ok(session.login_token(&frame).await);
    }
    let broken =
        |error: &dyn std::fmt::Display| io::Error::new(io::ErrorKind::InvalidData, error.to_string());
    match read_head(frame) {
        Ok((head, body)) => {
            if !Login::precedes(head.api) {
                session.place.called();
            }
            dispatch::begin(session, head, body).await
        }
        Err(error) => match error.answer() {
            Some(answer) => Ok(Due::Now(answer)),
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

/// What the frame at hand still needs.
fn missing(buffer: &[u8]) -> usize {
    length(buffer).map_or(4, |length| (4 + length.max(0) as usize).saturating_sub(buffer.len()))
}

async fn write_responses(mut write: impl AsyncWrite + Unpin, mut outgoing: Receiver<PendingResponse>) {
    let mut out = Out::default();
    let stall_max = Duration::from_millis(limits::REPLY_STALL_MAX_MS);
    loop {
        let next = match outgoing.try_recv() {
            Ok(next) => Some(next),
            Err(_) if out.is_empty() => outgoing.recv().await,
            Err(_) => None,
        };
        let mut is_last = false;
        let (next, _held) = next.unzip();
        match next {
            Some(Due::Now(response)) => out.append(response),
            Some(Due::Last(response)) => {
                out.append(response);
                is_last = true;
            }
            Some(Due::Later(response)) => {
                // What is due before it does not wait for it.
                if !flush(&mut write, std::mem::take(&mut out), stall_max).await {
                    return;
                }
                out = response.await;
            }
            None if out.is_empty() => return drop(write.shutdown().await),
            None => {}
        }
        if out.len() < WRITE_BYTES && !is_last && !outgoing.is_empty() {
            continue;
        }
        let is_taken = flush(&mut write, std::mem::take(&mut out), stall_max).await;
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
