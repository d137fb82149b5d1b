//! Creates the demo's database with the history of the `shop` pack.
//!
//! A temporary server runs with its clock set back, so decisions, cases and totals result from the same code
//! as in production. The data directory gets its final name only when the history is complete.

use crate::server::Node;
use anyhow::{Context, Result, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use std::{fs, net::SocketAddr, path::PathBuf, sync::Arc};
use tollgate_config::{Config, Durability, Listen};
use tollgate_loadgen::simulate::drive::shop::Replay;
use tollgate_registry::Registry;
use tollgate_rules::bundled::SHOP;
use tollgate_schema::timestamp::MICROS_PER_DAY;
use tollgate_sys::{
    clock::{self, Backdate},
    stop::StopSignal,
};

/// Creates `config.data_dir` with `days` of history. Returns the IDs of the checkouts whose chargebacks are
/// still to come.
pub(super) fn generate(
    config: &Config,
    registry: Arc<Registry>,
    days: u8,
    stop: &StopSignal,
) -> Result<Vec<String>> {
    eprintln!("generating {days} days of history");
    let data_dir: PathBuf = config.data_dir.components().collect();
    let staging = data_dir.with_added_extension(format!("partial-{:x}", clock::entropy()));
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let config = Config {
        data_dir: staging.clone(),
        durability: Durability::Async,
        listen: Listen { volt: any, http: any, kafka: any, postgres: Some(any), names: Vec::new() },
        ..config.clone()
    };

    let result = replay(config, registry, days.into(), stop).and_then(|pending| {
        fs::rename(&staging, data_dir)?;
        Ok(pending)
    });
    if result.is_err() {
        let _ = fs::remove_dir_all(&staging);
    }

    result.context("cannot generate the history")
}

fn replay(config: Config, registry: Arc<Registry>, days: i64, stop: &StopSignal) -> Result<Vec<String>> {
    let style = ProgressStyle::with_template("{bar:40} day {pos}/{len}")?;
    let bar = ProgressBar::new(days.unsigned_abs()).with_style(style);
    let end_us = clock::wall_us();
    let start_us = end_us - days * MICROS_PER_DAY;
    let clock = Backdate::to(start_us);
    let node = Node::start(config, registry)?;

    let result = Replay::new(&node.http_address.into(), SHOP, days, end_us).and_then(|replay| {
        replay.run(&mut |at_us| {
            ensure!(!stop.is_stopped(), "interrupted");
            clock.advance_to(at_us);
            bar.set_position(((at_us - start_us) / MICROS_PER_DAY).unsigned_abs());
            Ok(())
        })
    });

    bar.finish_and_clear();
    node.stop();
    result
}
