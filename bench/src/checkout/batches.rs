//! Clients that send checkouts in batches on one connection. Each waits for a batch before it sends the next,
//! so the checkouts are decided in order.

use super::{systems::to_json, workload::Checkout};
use crate::{
    contenders::{Contender as _, redis::Redis, tollgate::Tollgate},
    kafka::sender::Sender,
    load::{connection::Connection, poll},
    transit::reference::Outcome,
    wire::{
        Codec, Parsed, PreEncoded, Reply,
        http::{HttpCodec, post_as},
        resp::{Form, RespCodec},
        volt::{Parameter, any_reply, encode_call},
    },
};
use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    net::{SocketAddr, TcpStream},
};

/// The topic that the policy reads.
pub(super) const TOPIC: &str = "events";

const REPLY_TIMEOUT_NS: u64 = 60_000_000_000;

/// The number of stored checkouts that one query returns.
const QUERY_ROWS: usize = 50_000;

/// Sends `requests` at once, and passes each reply to `on_reply`. Fails if any reply is an error.
fn exchange(
    connection: &mut Connection<Vec<u8>>,
    requests: impl IntoIterator<Item = Vec<u8>>,
    mut on_reply: impl FnMut(&[u8]),
) -> Result<()> {
    for request in requests {
        connection.queue(0, &request);
    }

    let mut failure = None;
    while connection.is_waiting() {
        connection.flush()?;
        ensure!(poll::wait(&mut [connection.interest()], REPLY_TIMEOUT_NS)?, "no reply within 60 s");
        connection.receive(&mut |_, reply| match reply.outcome {
            Outcome::Failed => failure = Some(String::from_utf8_lossy(reply.message).into_owned()),
            _ => on_reply(reply.message),
        })?;
    }

    failure.map_or(Ok(()), |message| Err(anyhow::anyhow!("a request failed: {message}")))
}

/// Pipelines calls of the Redis function, and returns the decisions.
pub(super) fn redis(redis: &Redis, checkouts: &[Checkout], size: usize) -> Result<Vec<String>> {
    let mut connection = Connection::new(redis.connect()?, Box::new(PreEncoded(RespCodec(Form::Packed))))?;
    let mut decisions = Vec::new();
    for batch in checkouts.chunks(size) {
        let commands = batch.iter().map(Checkout::redis_command);
        exchange(&mut connection, commands, |reply| decisions.push(String::from_utf8_lossy(reply).into()))?;
    }

    Ok(decisions)
}

/// Posts batches as JSON Lines, and returns the decisions.
pub(super) fn json_lines(node: &Tollgate, checkouts: &[Checkout], size: usize) -> Result<Vec<String>> {
    let mut connection = Connection::new(TcpStream::connect(node.http())?, Box::new(HttpCodec))?;
    let mut decisions = Vec::new();
    for batch in checkouts.chunks(size) {
        let body = Vec::from_iter(batch.iter().map(to_json)).join("\n");
        let mut response = Vec::new();
        let request = post_as("/checkout", "application/x-ndjson", &body);
        exchange(&mut connection, [request], |reply| response = reply.to_vec())?;

        for line in serde_json::Deserializer::from_slice(&response).into_iter::<Value>() {
            let line = line?;
            ensure!(line["status"] == 200, "a line failed: {line}");
            decisions.push(line["response"].to_string());
        }
    }

    Ok(decisions)
}

/// A codec for encoded VoltDB calls that reads only the status of each reply.
struct VoltStatus;

impl Codec<Vec<u8>> for VoltStatus {
    fn encode(&mut self, _handle: u64, request: &Vec<u8>, out: &mut Vec<u8>) {
        out.extend_from_slice(request);
    }

    fn decode_reply<'a>(&mut self, bytes: &'a [u8]) -> Parsed<(usize, Reply<'a>)> {
        let Some((used, _, result)) = any_reply(bytes)? else { return Ok(None) };
        let outcome = if result.is_ok() { Outcome::Accepted } else { Outcome::Failed };
        Ok(Some((used, Reply { handle: None, outcome, message: &bytes[..used] })))
    }
}

/// Pipelines calls on the VoltDB port.
pub(super) fn volt(node: &Tollgate, checkouts: &[Checkout], size: usize) -> Result<()> {
    let encode = |(checkout, handle): (&Checkout, u64)| {
        let Checkout { id, card, device, merchant, cents, at_ms, .. } = checkout;
        let mut parameters = Vec::from([id, card, device, merchant].map(|text| Parameter::Text(text)));
        parameters.extend([Parameter::Integer(*cents as i32), Parameter::Timestamp(Some(at_ms * 1000))]);

        let mut call = Vec::new();
        encode_call("checkout", handle, &parameters, &mut call);
        call
    };

    let mut connection = Connection::new(node.connect()?, Box::new(VoltStatus))?;
    checkouts
        .chunks(size)
        .try_for_each(|batch| exchange(&mut connection, batch.iter().zip(0..).map(encode), |_| ()))
}

/// Produces the checkouts to one partition of the policy's topic, and waits for their acknowledgments.
pub(super) fn kafka(broker: SocketAddr, checkouts: &[Checkout], size: usize) -> Result<()> {
    let size = size.to_string();
    let properties = [
        // This partitioner sends all records without a key to the same partition.
        ("partitioner", "consistent"),
        ("batch.num.messages", &size),
        ("linger.ms", "100"),
        ("max.in.flight.requests.per.connection", "1"),
    ];

    let sender = Sender::connect(broker, TOPIC, &properties)?;
    sender.saturate(checkouts.len() as u64, |index| to_json(&checkouts[index as usize])).map(drop)
}

/// Returns the action that the node has stored for each checkout.
pub(super) fn stored_actions(node: &Tollgate, checkouts: &[Checkout]) -> Result<Vec<String>> {
    let mut times = Vec::from_iter(checkouts.iter().map(|checkout| checkout.at_ms));
    times.sort_unstable();

    let mut actions = BTreeMap::new();
    for range in times.chunks(QUERY_ROWS) {
        let sql = format!(
            "SELECT id, action FROM checkouts WHERE at BETWEEN TO_TIMESTAMP(MILLIS, {}) AND \
             TO_TIMESTAMP(MILLIS, {})",
            range[0],
            range[range.len() - 1]
        );
        let response = node.post_for_body("/api/v1/sql", &json!({ "sql": sql }).to_string())?;
        let response: Value = serde_json::from_slice(&response)?;
        actions.extend(Vec::<(String, String)>::deserialize(&response["results"][0]["rows"])?);
    }

    let action = |checkout: &Checkout| {
        actions.get(&checkout.id).cloned().with_context(|| format!("checkout {} is not stored", checkout.id))
    };
    checkouts.iter().map(action).collect()
}
