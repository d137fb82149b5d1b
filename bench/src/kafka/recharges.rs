//! Produces card recharges to a topic. Each record calls a stored procedure, which writes one row to
//! `CARD_ALERT_EXPORT`.

use super::{CARDS, sender::Sender};
use crate::{load::open_loop::Schedule, node::balances};
use anyhow::ensure;
use std::net::SocketAddr;

const TOPIC: &str = "RECHARGE";
const AMOUNT_CENTS: u64 = 500;
const PROPERTIES: [(&str, &str); 2] = [("linger.ms", "5"), ("enable.idempotence", "true")];

/// Sends recharges at full speed and returns records per second. Checks the total balance to verify that each
/// recharge was applied exactly once.
pub(super) fn run(kafka: SocketAddr, http: SocketAddr, records: u64) -> anyhow::Result<f64> {
    let before_cents = balances::sum_cents(http)?;
    let rate = Sender::connect(kafka, TOPIC, &PROPERTIES)?.saturate(records, value)?;
    let increase_cents = balances::sum_cents(http)? - before_cents;
    let expected_cents = (records * AMOUNT_CENTS) as i64;
    ensure!(
        increase_cents == expected_cents,
        "{records} recharges increased the total balance by {increase_cents} cents, expected {expected_cents}"
    );

    eprintln!(
        "kafka: tollgate: {records} recharges increased the total balance by {increase_cents} cents, as \
         expected"
    );
    Ok(rate)
}

/// Sends recharges at a fixed rate and waits for the last acknowledgment.
pub(super) fn paced(kafka: SocketAddr, records: u64, records_per_s: f64) -> anyhow::Result<Schedule> {
    Sender::connect(kafka, TOPIC, &PROPERTIES)?.paced(records, records_per_s, value)
}

fn value(number: u64) -> String {
    // A large stride that is coprime with `CARDS` visits every card and keeps consecutive cards far apart.
    let card = (number * 7919 % CARDS as u64) + 1;
    format!("{card},{AMOUNT_CENTS},{}", number % 17 + 1)
}
