//! Creates and recharges cards over the VoltDB protocol.

use super::{DRAIN_TIMEOUT, DriverContext, DriverResult, Stopwatch, card_loader::CardLoader};
use crate::simulate::{
    cards::{self, Card, Recharge},
    choice::StationChoice,
    tally::CallTally,
};
use anyhow::{Result, ensure};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use std::{sync::Arc, time::Instant};
use tollgate_client::{Connection, Pipeline, ServerAddress, pacer::Pacer};
use tollgate_schema::{codec::ParamWriter, value::Value};

/// Creates cards 1 to `count`, reporting the number sent to `progress`. Returns `false` if they already
/// exist.
pub fn create(drive: &DriverContext, count: i32, progress: &mut dyn FnMut(i32)) -> Result<bool> {
    if all_exist(&drive.server, count)? {
        return Ok(false);
    }

    // An interrupted run may have created some of the cards.
    let mut loader = CardLoader::open(&drive.server, drive.window)?;
    for card_id in 1..count {
        if card_id % PROGRESS_EVERY == 0 {
            progress(card_id);
            ensure!(!drive.stop.is_stopped(), "stopped before all cards were created; run again to continue");
        }
        loader.insert(card_id, |params| put_card(params, &cards::card(card_id)))?;
    }
    loader.finish()?;

    // The last card marks the set as complete, so it is inserted only after all others have succeeded.
    let mut last = CardLoader::open(&drive.server, 1)?;
    last.insert(count, |params| put_card(params, &cards::card(count)))?;
    last.finish()?;

    progress(count);
    Ok(true)
}

const PROGRESS_EVERY: i32 = 1_000;

/// Returns whether cards 1 to `count` exist.
pub fn all_exist(server: &ServerAddress, count: i32) -> Result<bool> {
    let response = Connection::open(server)?.call("CARDS.select", &[Value::Integer(count)])?;
    ensure!(response.is_success(), "CARDS.select: {}", response.status_text);
    Ok(!response.into_first_table().rows.is_empty())
}

/// Writes a card's values in column order.
fn put_card(params: &mut ParamWriter<'_>, card: &Card) {
    params.put_i32(card.card_id).put_i8(1).put_i8(0).put_i32(card.balance_cents).put_null();
    params.put_str(&card.name).put_str(&card.phone).put_str(&card.email).put_i8(card.notify);
}

/// A paced source of random recharges.
pub(super) struct RechargeSchedule {
    pacer: Pacer,
    cards: i32,
    random: SmallRng,
    stations: StationChoice,
    watch: Stopwatch,
}

impl RechargeSchedule {
    pub(super) fn new(per_second: f64, cards: i32, random: SmallRng) -> RechargeSchedule {
        let stations = StationChoice::default();
        let watch = Stopwatch::start();
        RechargeSchedule { pacer: Pacer::new(per_second, 0), cards, random, stations, watch }
    }

    /// Waits for the next recharges and returns them with their due times, or `None` when the run ends.
    pub(super) fn next(&mut self, drive: &DriverContext) -> Option<Vec<(Recharge, Instant)>> {
        if !drive.wait_until(self.watch.at(self.pacer.next_us())) {
            return None;
        }

        let now_us = self.watch.now_us();
        let mut batch = Vec::new();
        while let Some(due_us) = self.pacer.take(now_us) {
            let station = self.stations.draw(&mut self.random).id;
            batch.push((cards::recharge(self.cards, station, &mut self.random), self.watch.at(due_us)));
        }

        Some(batch)
    }
}

/// Recharges random cards from 1 to `cards` at the given rate.
pub fn recharges(
    drive: &DriverContext,
    per_second: f64,
    cards: i32,
    random: SmallRng,
    tally: &Arc<Mutex<CallTally>>,
) -> DriverResult {
    let counted = tally.clone();
    let mut pipeline = Pipeline::open(&drive.server, drive.window, move |(), reply| {
        counted.lock().add(&reply);
    })?;
    let mut due = RechargeSchedule::new(per_second, cards, random);

    while let Some(batch) = due.next(drive) {
        for (recharge, due) in batch {
            pipeline.call("RechargeCard", (), due, |params| {
                params.put_i32(recharge.card_id).put_i32(recharge.amount_cents);
                params.put_i32(i32::from(recharge.station_id));
            })?;
        }
        pipeline.flush()?;
    }

    pipeline.finish(DRAIN_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use tollgate_client::testing;
    use tollgate_schema::{
        codec::{
            ParamReader, TableHeader,
            response::{self, Tables},
            status::Status,
        },
        types::Type,
    };
    use tollgate_sys::stop::StopSignal;

    /// A card that the mock server rejects although it does not exist.
    const INVALID_CARD: i64 = 2_600;

    /// Starts a mock server that stores `cards` and rejects duplicates.
    fn server(cards: &Arc<Mutex<BTreeSet<i64>>>, connections: usize) -> tollgate_client::ServerAddress {
        let cards = cards.clone();
        testing::serve_many(connections, move |call, out| {
            let mut params = ParamReader::new(call.params).unwrap();
            let card_id = params.next_param().unwrap().unwrap().as_integer().unwrap();
            let mut table = Vec::new();
            let header = TableHeader::new([("CARD_ID", Type::Integer)]);

            match call.name {
                "CARDS.select" if cards.lock().contains(&card_id) => {
                    header.one_row(&mut table, |row| {
                        row.put_i32(card_id as i32);
                    });
                    response::write_success(out, call.handle, Tables { count: 1, bytes: &table });
                }
                "CARDS.insert" if card_id == INVALID_CARD || !cards.lock().insert(card_id) => {
                    let text = "violates a constraint";
                    response::write_failure(out, call.handle, Status::GracefulFailure, text);
                }
                _ => response::write_success(out, call.handle, Tables::default()),
            }

            true
        })
    }

    #[test]
    fn create_adds_only_missing_cards() {
        let cards = Arc::new(Mutex::new(BTreeSet::from([5, 6])));
        let server = server(&cards, 5);
        let drive = DriverContext { server, stop: Arc::new(StopSignal::default()), end: None, window: 16 };
        let mut reported = Vec::new();
        assert!(create(&drive, 2_500, &mut |sent| reported.push(sent)).unwrap());
        assert_eq!(*cards.lock(), (1..=2_500).collect());
        assert_eq!(reported, [1_000, 2_000, 2_500]);
        assert!(!create(&drive, 2_500, &mut |_| panic!("nothing to do")).unwrap());
    }

    #[test]
    fn create_reports_a_failure_that_is_not_a_duplicate() {
        let cards = Arc::new(Mutex::new(BTreeSet::from([5, 6])));
        let server = server(&cards, 3);
        let drive = DriverContext { server, stop: Arc::new(StopSignal::default()), end: None, window: 16 };

        let error = create(&drive, 2_700, &mut |_| ()).unwrap_err();
        assert_eq!(
            error.to_string(),
            "card 2600 could not be created: GRACEFUL_FAILURE: violates a constraint"
        );
        assert!(!cards.lock().contains(&2_700));
    }

    #[test]
    fn interrupted_create_omits_last_card() {
        let cards = Arc::new(Mutex::new(BTreeSet::new()));
        let server = server(&cards, 2);
        let stop = Arc::new(StopSignal::default());
        stop.stop();

        let drive = DriverContext { server, stop, end: None, window: 16 };
        assert!(create(&drive, 2_500, &mut |_| ()).is_err());
        assert!(!cards.lock().contains(&2_500));
    }
}
