//! Creates the stations and cards that the replayed taps refer to.

use crate::{
    replay::{locations::Locations, survey::Survey, tap::Ticket},
    simulate::{drive::card_loader::CardLoader, tally::CallTally},
};
use anyhow::{Result, ensure};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tollgate_client::{Pipeline, ServerAddress};
use tollgate_sys::clock;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum in-flight station upserts. Writes to a replicated table are multi-partition and run serially.
const STATION_WINDOW: u32 = 64;
const BALANCE_CENTS: i32 = 10_000;
/// Validity period of a season ticket.
const SEASON_US: i64 = 366 * 24 * 3_600 * 1_000_000;

/// Upserts the stations and bus routes.
pub fn stations(server: &ServerAddress, locations: &Locations) -> Result<()> {
    let tally = Arc::new(Mutex::new(CallTally::default()));
    let counted = tally.clone();
    let mut pipeline = Pipeline::open(server, STATION_WINDOW, move |(), reply| {
        counted.lock().add(&reply);
    })?;

    for station in locations.new_stations() {
        pipeline.call("STATIONS.upsert", (), clock::now(), |params| {
            params.put_i16(station.id).put_str(&station.name).put_i16(station.fare_cents).put_i32(0);
        })?;
    }

    pipeline.finish(DRAIN_TIMEOUT)?;
    let tally = tally.lock();
    let reason = tally.failures.reasons.keys().next();
    ensure!(reason.is_none(), "STATIONS.upsert: {}", reason.map_or("", String::as_str));
    Ok(())
}

/// Creates the missing cards.
pub fn cards(server: &ServerAddress, window: u32, survey: &Survey, start_us: i64) -> Result<()> {
    let mut loader = CardLoader::open(server, window)?;
    for (card_id, ticket) in survey.cards() {
        let season = ticket == Ticket::Season;
        loader.insert(card_id, |params| {
            params.put_i32(card_id).put_i8(1).put_i8(i8::from(season));
            if season {
                params.put_i32(0).put_timestamp(start_us + SEASON_US);
            } else {
                params.put_i32(BALANCE_CENTS).put_null();
            }
            params.put_null().put_null().put_null().put_i8(0);
        })?;
    }

    loader.finish()
}
