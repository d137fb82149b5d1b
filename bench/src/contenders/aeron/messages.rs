//! Encodes requests for `TransitService.java` and decodes its responses. Integers use native byte order, like
//! Aeron's buffers.

use crate::{
    transit::{
        population::{Card, FARE_CENTS, Station},
        reference::Outcome,
        stream::{ENTRY, Tap},
    },
    wire::Reply,
};

/// Size of a response as stored by the client: latency, outcome, message length and message.
pub(super) const RESPONSE_BYTES: usize = 56;

pub(super) fn station(station: &Station) -> Vec<u8> {
    with_length(&[
        b"S",
        &station.id.to_ne_bytes(),
        &FARE_CENTS.to_ne_bytes(),
        &with_length(&[station.name.as_bytes()]),
    ])
}

pub(super) fn card(card: &Card) -> Vec<u8> {
    let profile = [card.name(), card.phone(), card.email()].join(",");
    with_length(&[
        b"C",
        &card.id.to_ne_bytes(),
        &card.balance_cents.to_ne_bytes(),
        &card.expires_ms.unwrap_or(0).to_ne_bytes(),
        &[card.enabled.into(), card.unlimited.into(), card.notify as u8],
        &with_length(&[profile.as_bytes()]),
    ])
}

pub(super) fn tap(tap: &Tap) -> Vec<u8> {
    let amount = 0i32;
    with_length(&[
        b"T",
        &tap.card_id.to_ne_bytes(),
        &tap.time_ms.to_ne_bytes(),
        &tap.station_id.to_ne_bytes(),
        &amount.to_ne_bytes(),
        &ENTRY.to_ne_bytes(),
    ])
}

fn with_length(fields: &[&[u8]]) -> Vec<u8> {
    let bytes = fields.concat();
    [&(bytes.len() as u32).to_ne_bytes(), &bytes[..]].concat()
}

/// Returns the reply and its latency in nanoseconds.
pub(super) fn decode_response(bytes: &[u8]) -> Option<(Reply<'_>, u64)> {
    let (latency_ns, rest) = bytes.split_first_chunk()?;
    let (&[outcome, length], text) = rest.split_first_chunk()?;
    let outcome = match outcome as i8 {
        1 => Outcome::Accepted,
        0 => Outcome::Rejected,
        -1 => Outcome::Fraud,
        _ => Outcome::Failed,
    };

    let reply = Reply { handle: None, outcome, message: text.get(..usize::from(length))? };
    Some((reply, u64::from_ne_bytes(*latency_ns)))
}
