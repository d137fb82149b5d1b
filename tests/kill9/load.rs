//! Load generator that pipelines calls on one connection until the server dies, and records which calls were
//! acknowledged.

use super::cards::{Card, Operation};
use crate::support::{Server, wait};
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread::JoinHandle,
};
use tollgate_client::{CallResponse, Pipeline, Reply};
use tollgate_schema::value::Value;

const WINDOW: u32 = 64;

/// A call identifier: the card's index in this load, and the call's index in `Card::sent`.
type Tag = (usize, usize);

pub(super) struct Counts {
    pub(super) acknowledged: usize,
    pub(super) in_doubt: usize,
}

/// Results recorded by the reader thread.
#[derive(Default)]
struct Results {
    acknowledged: Vec<Tag>,
    errors: Vec<String>,
}

pub(super) struct Load<'a> {
    cards: &'a mut [Card],
    acknowledged: Arc<AtomicUsize>,
    results: Arc<Mutex<Results>>,
    /// The sender thread, which returns the cards with their sent operations.
    sender: JoinHandle<Vec<Card>>,
}

impl<'a> Load<'a> {
    pub(super) fn start(server: &Server, cards: &'a mut [Card]) -> Load<'a> {
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let results = Arc::new(Mutex::new(Results::default()));
        let on_reply = {
            let acknowledged = acknowledged.clone();
            let results = results.clone();
            move |tag: Tag, reply: Reply<'_>| {
                let Some(response) = reply.response else { return };
                let mut results = results.lock().unwrap_or_else(PoisonError::into_inner);
                let decoded = CallResponse::decode(&response).expect("valid response");
                if let Some(error) = describe_unexpected(&decoded) {
                    results.errors.push(error);
                }

                results.acknowledged.push(tag);
                acknowledged.fetch_add(1, Ordering::Relaxed);
            }
        };

        let owned: Vec<Card> =
            cards.iter_mut().map(|card| std::mem::replace(card, Card::new(card.id))).collect();

        // Connect before spawning the thread. Otherwise the other loads could trigger the kill first.
        let pipeline = Pipeline::open(&server.volt.into(), WINDOW, on_reply)
            .expect("the server is running at the start of a round");
        let sender = std::thread::spawn(move || send(pipeline, owned));
        Load { cards, acknowledged, results, sender }
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until the connection is lost, then marks the acknowledged operations on each card.
    pub(super) fn finish(self) -> Counts {
        let sent = self.sender.join().expect("the sender thread panicked");
        for (slot, card) in self.cards.iter_mut().zip(sent) {
            *slot = card;
        }

        let results = self.results.lock().unwrap_or_else(PoisonError::into_inner);
        assert!(results.errors.is_empty(), "unexpected responses: {:?}", results.errors);

        for &(card, call) in &results.acknowledged {
            self.cards[card].sent[call].acknowledged = true;
        }

        let sent: usize = self.cards.iter().map(|card| card.sent.len()).sum();
        let acknowledged = results.acknowledged.len();
        Counts { acknowledged, in_doubt: sent - acknowledged }
    }
}

/// Sends calls until the connection is lost. All received replies are recorded before this returns.
fn send(mut pipeline: Pipeline<Tag>, mut cards: Vec<Card>) -> Vec<Card> {
    loop {
        for index in 0..cards.len() {
            let card = &mut cards[index];
            let operation = card.next();
            let tag = (index, card.sent.len() - 1);
            if send_call(&mut pipeline, card, operation, tag).is_err() {
                // Fail the in-flight calls and stop the reader thread.
                let _ = pipeline.finish(wait::TIMEOUT);
                return cards;
            }
        }
    }
}

fn send_call(
    pipeline: &mut Pipeline<Tag>,
    card: &Card,
    operation: Operation,
    tag: Tag,
) -> Result<(), tollgate_client::ClientError> {
    let id = Value::Integer(card.id);
    let station = Value::Integer(card.station());
    let (procedure, values) = match operation {
        Operation::Tap { at_ms } => {
            ("ValidateEntry", vec![id, Value::BigInt(at_ms), station, Value::TinyInt(1), Value::Integer(0)])
        }
        Operation::Recharge { cents } => ("RechargeCard", vec![id, Value::Integer(cents), station]),
    };

    pipeline.call(procedure, tag, wait::now(), |params| {
        for value in &values {
            params.put_value(value);
        }
    })
}

/// Returns a description of the response unless it is an accepted tap or a successful recharge.
fn describe_unexpected(decoded: &CallResponse) -> Option<String> {
    let table = decoded.tables.first();
    let first = table.and_then(|table| table.rows.first()).and_then(|row| row.first());
    match first {
        Some(Value::TinyInt(1) | Value::BigInt(0)) if decoded.is_success() => None,
        _ => Some(format!("{decoded:?}")),
    }
}
