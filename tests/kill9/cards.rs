//! The expected state of each card, derived from the calls sent and acknowledged.
//!
//! Each card uses one connection and one partition, so the applied calls are always a prefix of the sent
//! calls.

use crate::support::{ad_hoc, line::MORNING_MS};
use tollgate_client::Connection;
use tollgate_schema::value::Value;

pub(super) const CARDS: i32 = 96;
/// Large enough to pay for every tap in the test.
pub(super) const INITIAL_BALANCE_CENTS: i32 = 100_000_000;
const FARE_CENTS: i64 = 250;
/// Long enough that no fraud rule matches.
const TAP_INTERVAL_MS: i64 = 600_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Operation {
    Tap { at_ms: i64 },
    Recharge { cents: i32 },
}

/// An operation that was sent since the last restart.
pub(super) struct Sent {
    pub(super) operation: Operation,
    pub(super) acknowledged: bool,
}

pub(super) struct Card {
    pub(super) id: i32,
    balance_cents: i64,
    taps: i64,
    pub(super) recharges: i64,
    pub(super) sent: Vec<Sent>,
}

impl Card {
    pub(super) fn new(id: i32) -> Card {
        Card { id, balance_cents: i64::from(INITIAL_BALANCE_CENTS), taps: 0, recharges: 0, sent: Vec::new() }
    }

    pub(super) fn station(&self) -> i32 {
        self.id % 17 + 1
    }

    /// Generates and records the next operation: three taps for every recharge, each with a unique time or
    /// amount.
    pub(super) fn next(&mut self) -> Operation {
        let taps =
            self.sent.iter().filter(|sent| matches!(sent.operation, Operation::Tap { .. })).count() as i64;
        let recharges = self.sent.len() as i64 - taps;
        let operation = if self.sent.len() % 4 == 3 {
            Operation::Recharge { cents: (self.recharges + recharges + 1) as i32 }
        } else {
            Operation::Tap { at_ms: self.tap_time_ms(self.taps + taps) }
        };

        self.sent.push(Sent { operation, acknowledged: false });
        operation
    }

    fn tap_time_ms(&self, number: i64) -> i64 {
        MORNING_MS + number * TAP_INTERVAL_MS
    }

    /// Checks the server's state after a restart, and updates the model with the in-doubt calls that were
    /// applied.
    pub(super) fn reconcile(&mut self, connection: &mut Connection) {
        let acknowledged = self.sent.iter().rposition(|sent| sent.acknowledged).map_or(0, |last| last + 1);
        let taps = self.taps_since(connection, self.taps);
        let recharges = self.stored_recharges(connection) - self.recharges;
        let applied = taps.len() + usize::try_from(recharges).expect("the recharge count never decreases");
        assert!(
            applied >= acknowledged,
            "card {}: {applied} calls were applied, but {acknowledged} were acknowledged",
            self.id
        );
        assert!(
            applied <= self.sent.len(),
            "card {}: {applied} calls were applied, but only {} were sent",
            self.id,
            self.sent.len()
        );

        let mut expected_taps = Vec::new();
        for sent in self.sent.drain(..).take(applied) {
            match sent.operation {
                Operation::Tap { at_ms } => {
                    expected_taps.push(at_ms * 1000);
                    self.taps += 1;
                    self.balance_cents -= FARE_CENTS;
                }
                Operation::Recharge { cents } => {
                    self.recharges += 1;
                    self.balance_cents += i64::from(cents);
                }
            }
        }

        assert_eq!(taps, expected_taps, "card {}: taps since the last restart", self.id);
        assert_eq!(self.stored_balance(connection), self.balance_cents, "card {}: balance", self.id);
    }

    /// Checks the card's taps, recharges and balance over the whole test.
    pub(super) fn check_full_history(&self, connection: &mut Connection) {
        let expected: Vec<i64> = (0..self.taps).map(|number| self.tap_time_ms(number) * 1000).collect();
        assert_eq!(self.taps_since(connection, 0), expected, "card {}: all taps", self.id);
        assert_eq!(self.stored_recharges(connection), self.recharges, "card {}: all recharges", self.id);

        let recharged: i64 = (1..=self.recharges).sum();
        let balance = i64::from(INITIAL_BALANCE_CENTS) + recharged - FARE_CENTS * self.taps;
        assert_eq!(self.stored_balance(connection), balance, "card {}: balance", self.id);
    }

    /// Returns the timestamps of the stored taps starting at index `number`, oldest first. Panics unless each
    /// was accepted at the standard fare.
    fn taps_since(&self, connection: &mut Connection, number: i64) -> Vec<i64> {
        let since_us = self.tap_time_ms(number) * 1000;
        let sql = format!(
            "SELECT date_time, amount, accept FROM card_events WHERE card_id = {} AND date_time >= \
             {since_us} ORDER BY date_time",
            self.id
        );

        let response = connection.call("@AdHoc", &[Value::Varchar(sql)]).expect("the server responds");
        assert!(response.is_success(), "{}", response.status_text);

        let rows = response.into_first_table().rows.into_iter().map(|row| match row.as_slice() {
            [Value::Timestamp(at), Value::Integer(250), Value::TinyInt(1)] => *at,
            other => panic!("card {}: unexpected tap {other:?}", self.id),
        });
        rows.collect()
    }

    /// Returns the recharge count from the view over the alert stream. Only recharges raise alerts in this
    /// test.
    fn stored_recharges(&self, connection: &mut Connection) -> i64 {
        let sql = format!("SELECT SUM(rechargecount) FROM card_export_stats WHERE card_id = {}", self.id);
        match ad_hoc::value(connection, &sql) {
            Some(Value::BigInt(count)) => count,
            Some(Value::Null) | None => 0,
            other => panic!("card {}: invalid count {other:?}", self.id),
        }
    }

    fn stored_balance(&self, connection: &mut Connection) -> i64 {
        let sql = format!("SELECT balance FROM cards WHERE card_id = {}", self.id);
        match ad_hoc::value(connection, &sql) {
            Some(Value::Integer(cents)) => i64::from(cents),
            other => panic!("card {}: invalid balance {other:?}", self.id),
        }
    }
}
