//! A connection that brings event after event to a policy, as a payment switch's does. To spare each of
//! them hyper's request and response, they are read and written here (docs/DESIGN.md has the figures). At the
//! first request of another kind the connection goes to hyper for good, with all that is not answered yet.
//!
//! Never knows: who may ask, and what he is answered. [`Service`] says both, as it does to hyper.

use super::{
    connection::Service,
    event_head::EventHead,
    pages,
    policies::{Answer, DEADLINE_MS},
};
use crate::{
    limits,
    os::clock,
    ports::{client::Voucher, port::Place},
};
use axum::{http::StatusCode, response::Response};
use bytes::Bytes;
use std::{
    io,
    ops::Range,
    pin::pin,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::{Instant, sleep, timeout},
};

/// Most requests fit, and most answers.
const BUFFER_BYTES: usize = 2048;

/// Many clients send a body a moment behind its head. One that takes longer is left to hyper.
const BODY_WAIT_MAX: Duration = Duration::from_millis(250);

/// Answers events for as long as nothing else comes, and then gives the bytes that it has read beyond them.
pub(super) async fn serve(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    service: &Service,
    place: &Arc<Place>,
    voucher: &Voucher,
) -> io::Result<Bytes> {
    let idle_max = Duration::from_millis(limits::HTTP_IDLE_MAX_MS);
    let mut idle_end = pin!(sleep(idle_max));
    let (mut input, mut output, mut known) = (Vec::with_capacity(BUFFER_BYTES), Output::default(), None);
    loop {
        if input.is_empty() {
            tokio::select! {
                biased;
                read = stream.read_buf(&mut input) => read?,
                () = &mut idle_end => return Err(io::ErrorKind::TimedOut.into()),
            };
        }
        let Some((head, body)) = next_event(&mut known, &input, service) else { break };
        let under_way = place.under_way();
        // A deadline counts from the head, so none of its time is spent here before hyper might take over.
        if input.len() < body.end
            && (head.parts.headers.contains_key(&DEADLINE_MS)
                || !read_up_to(body.end, stream, &mut input).await?)
        {
            break;
        }
        match service.handlers.answer_event(&head.parts, &input[body.clone()], voucher).await {
            Ok(answer) => output.put_answer(&answer),
            Err(refusal) => Box::pin(output.put_refusal(refusal)).await?,
        }
        input.drain(..body.end);
        idle_end.as_mut().reset(Instant::now() + idle_max);
        stream.write_all(&output.bytes).await?;
        stream.flush().await?;
        output.clear();
        drop(under_way);
    }
    Ok(input.into())
}

/// The head that the input begins with and the place of its body, if that is an event. `known`: the head of
/// the one before.
fn next_event<'a>(
    known: &'a mut Option<EventHead>,
    input: &[u8],
    service: &Service,
) -> Option<(&'a EventHead, Range<usize>)> {
    let body = known.as_ref().and_then(|head| head.body_in(input)).or_else(|| {
        *known = EventHead::parse(input).filter(|head| service.is_event(&head.parts));
        known.as_ref()?.body_in(input)
    });
    known.as_ref().zip(body)
}

/// False if the input does not get so long soon.
async fn read_up_to(
    length: usize,
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut Vec<u8>,
) -> io::Result<bool> {
    input.reserve(length - input.len());
    let read = async {
        while input.len() < length && stream.read_buf(input).await? > 0 {}
        Ok(input.len() >= length)
    };
    timeout(BODY_WAIT_MAX, read).await.unwrap_or(Ok(false))
}

/// One response on its way out.
#[derive(Default)]
struct Output {
    bytes: Vec<u8>,
    /// The headers that all responses of a second have.
    common_headers: Vec<u8>,
    /// That second, since 1970.
    second: Option<u64>,
}

impl Output {
    fn put_answer(&mut self, answer: &Answer) {
        self.put(answer.status, answer.headers().map(|(name, value)| (name, value.as_bytes())), &answer.body);
    }

    async fn put_refusal(&mut self, refusal: Response) -> io::Result<()> {
        let (head, body) = refusal.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.map_err(io::Error::other)?;
        self.put(
            head.status,
            head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())),
            &body,
        );
        Ok(())
    }

    fn put<'a>(
        &mut self,
        status: StatusCode,
        headers: impl IntoIterator<Item = (&'a str, &'a [u8])>,
        body: &[u8],
    ) {
        self.follow_clock();
        let out = &mut self.bytes;
        for piece in ["HTTP/1.1 ", status.as_str(), " ", status.canonical_reason().unwrap_or_default()] {
            out.extend_from_slice(piece.as_bytes());
        }
        headers.into_iter().for_each(|(name, value)| push_header(name, value, out));
        if status != StatusCode::NO_CONTENT {
            push_header("content-length", itoa::Buffer::new().format(body.len()).as_bytes(), out);
        }
        out.extend_from_slice(&self.common_headers);
        out.extend_from_slice(b"\r\n\r\n");
        out.extend_from_slice(body);
    }

    fn follow_clock(&mut self) {
        let second = u64::try_from(clock::wall_us() / 1_000_000).unwrap_or(0);
        if self.second.replace(second) == Some(second) {
            return;
        }
        self.common_headers.clear();
        for (name, value) in pages::headers(false) {
            push_header(name.as_str(), value.as_bytes(), &mut self.common_headers);
        }
        let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
        push_header("date", date.as_bytes(), &mut self.common_headers);
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(BUFFER_BYTES);
    }
}

/// It ends the line before it, and not its own.
#[inline]
fn push_header(name: &str, value: &[u8], out: &mut Vec<u8>) {
    for piece in [b"\r\n", name.as_bytes(), b": ", value] {
        out.extend_from_slice(piece);
    }
}
