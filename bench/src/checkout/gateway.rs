//! A minimal HTTP server in front of Redis: the least that a service with Tollgate's interface would cost.
//!
//! One thread parses each JSON event and calls the Redis function. Concurrent calls share one pipelined
//! connection. There is no routing, authentication or validation.

use crate::wire::resp::encode_command;
use anyhow::{Context as _, Result, ensure};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::CONTENT_TYPE,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use std::net::SocketAddr;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    sync::{mpsc, oneshot},
};

/// Maximum number of commands in one write to Redis.
const PIPELINE_MAX: usize = 4096;

/// An encoded command, and the receiver of the status and body of its response.
type Call = (Vec<u8>, oneshot::Sender<(StatusCode, Bytes)>);

#[derive(serde::Deserialize)]
struct Event<'a> {
    id: &'a str,
    card: &'a str,
    device: &'a str,
    merchant: &'a str,
    cents: u32,
    at: i64,
}

/// Encodes a call of the Redis function. `keys` holds the ID, card, device and merchant.
pub(super) fn command([id, card, device, merchant]: [&str; 4], cents: u32, at_ms: i64) -> Vec<u8> {
    let cents = cents.to_string();
    let at_ms = at_ms.to_string();
    let arguments = ["FCALL", "Checkout", "4", id, card, device, merchant, id, &cents, &at_ms];

    let mut command = Vec::with_capacity(256);
    encode_command(&arguments.map(str::as_bytes), &mut command);
    command
}

/// Serves requests until the process is stopped, or the connection to Redis fails.
pub(crate) fn serve(address: SocketAddr, redis: SocketAddr) -> Result<()> {
    let (calls, queued) = mpsc::channel(PIPELINE_MAX);
    tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let link = TcpStream::connect(redis).await?;
        link.set_nodelay(true)?;
        let listener = TcpListener::bind(address).await?;

        tokio::select! {
            outcome = accept(listener, calls) => outcome,
            outcome = tokio::spawn(forward(link, queued)) => outcome?,
        }
    })
}

async fn accept(listener: TcpListener, calls: mpsc::Sender<Call>) -> Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;

        let calls = calls.clone();
        tokio::spawn(async move {
            let service = service_fn(|request| respond(&calls, request));
            let mut http = http1::Builder::new();
            // A failure closes the connection, which the load generator reports.
            let _ = http.half_close(true).writev(false).serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn respond(calls: &mpsc::Sender<Call>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
    let body = request.into_body().collect().await?.to_bytes();
    let Event { id, card, device, merchant, cents, at } = serde_json::from_slice(&body)?;

    let (reply, replied) = oneshot::channel();
    calls.send((command([id, card, device, merchant], cents, at / 1000), reply)).await?;
    let (status, body) = replied.await?;

    Ok(Response::builder().status(status).header(CONTENT_TYPE, "application/json").body(body.into())?)
}

/// Sends all waiting commands to Redis at once, and distributes the replies.
async fn forward(link: TcpStream, mut queued: mpsc::Receiver<Call>) -> Result<()> {
    let mut link = BufReader::new(link);
    let mut calls = Vec::new();
    let mut commands = Vec::new();

    while queued.recv_many(&mut calls, PIPELINE_MAX).await > 0 {
        commands.clear();
        for (command, _) in &calls {
            commands.extend_from_slice(command);
        }
        link.write_all(&commands).await?;

        for (_, reply) in calls.drain(..) {
            let mut line = Vec::with_capacity(64);
            link.read_until(b'\n', &mut line).await?;

            // An error takes one line. A string follows the line with its length, and has no line breaks.
            let mut status = StatusCode::CONFLICT;
            if *line.first().context("Redis closed the connection")? == b'$' {
                line.clear();
                ensure!(link.read_until(b'\n', &mut line).await? > 0, "Redis closed the connection");
                status = StatusCode::OK;
            }

            // The client may have left.
            let _ = reply.send((status, Bytes::from(line).slice(1..)));
        }
    }

    Ok(())
}
