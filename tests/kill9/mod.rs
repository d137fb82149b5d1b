//! Crash recovery tests that repeatedly send SIGKILL to a server under load.
//!
//! Every acknowledged call must be applied exactly once, and balances must add up. [`cards`] models the
//! expected state, [`load`] generates the calls, and [`kafka`] runs the equivalent test on the Kafka port.

mod cards;
mod kafka;
mod load;

use crate::support::{Server, Settings, line, stream, wait};
use cards::{CARDS, Card};
use load::Load;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use std::time::Duration;

const LOADERS: usize = 3;

/// Low size limits, so that the test exercises snapshots, log compaction and recovery from both.
const SMALL_FILES: &str = "[log]\nsegment_bytes = 1048576\n[snapshot]\nlog_bytes = 2097152\n";

#[test]
fn acknowledged_calls_survive_repeated_kills() {
    let mut random = SmallRng::seed_from_u64(9);
    let mut server = Server::with(&Settings { sections: SMALL_FILES, ..Settings::default() });
    line::load(&server);

    let mut cards: Vec<Card> = (1..=CARDS).map(Card::new).collect();
    let mut connection = server.connect();
    for card in &cards {
        line::new_card(&mut connection, card.id, cards::INITIAL_BALANCE_CENTS);
    }
    drop(connection);

    let mut acknowledged = 0;
    let mut in_doubt = 0;
    let rounds = crate::support::scale(15, 50);
    for round in 0..rounds {
        let per_loader = cards.len().div_ceil(LOADERS);
        let loads: Vec<Load<'_>> =
            cards.chunks_mut(per_loader).map(|cards| Load::start(&server, cards)).collect();
        let threshold = random.random_range(10..1500);
        let reached = wait::until_true(|| loads.iter().map(Load::acknowledged).sum::<usize>() >= threshold);
        assert!(reached.is_some(), "round {round}: {threshold} calls were not acknowledged in time");

        server.kill();
        for load in loads {
            let counts = load.finish();
            acknowledged += counts.acknowledged;
            in_doubt += counts.in_doubt;
        }

        if round % 5 == 4 {
            // Kill the server again during recovery.
            server.spawn();
            wait::pause(Duration::from_millis(random.random_range(0..60)));
            server.kill();
        }

        server.restart();
        let mut connection = server.connect();
        for card in &mut cards {
            card.reconcile(&mut connection);
        }
    }

    let mut connection = server.connect();
    for card in &cards {
        card.check_full_history(&mut connection);
    }
    check_alerts(&server, &cards);
    assert!(server.stop().success(), "{}", server.log());
    println!("{rounds} rounds: {acknowledged} calls acknowledged, {in_doubt} in doubt when the server died");
    assert!(in_doubt > 0, "no kill interrupted a call");
}

/// Asserts that the alert stream has one row per recharge and no offset gaps.
fn check_alerts(server: &Server, cards: &[Card]) {
    let mut alerts = vec![0; cards.len() + 1];
    for row in stream::rows(server, "card_alert_export") {
        let id = row["CARD_ID"].as_i64().and_then(|id| usize::try_from(id).ok()).expect("valid card ID");
        alerts[id] += 1;
    }

    let recharges = cards.iter().map(|card| card.recharges);
    assert_eq!(alerts[1..], recharges.collect::<Vec<i64>>());
}
