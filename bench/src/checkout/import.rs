//! Sends checkouts through an Apache Kafka broker, from which Tollgate imports them.

use super::{batches, workload::Checkout};
use crate::{clock, contenders::tollgate::Tollgate, kafka::broker::Broker, node::http};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::time::Duration;

const IMPORT_LIMIT: Duration = Duration::from_secs(600);

/// More frequent status requests would add to the CPU time of the node.
const STATUS_INTERVAL: Duration = Duration::from_millis(200);

/// Starts a broker, and restarts `node` with an import of the broker's topic.
pub(super) fn start(node: &mut Tollgate) -> Result<Broker> {
    let broker = Broker::start()?;
    broker.create_topic(batches::TOPIC, "")?;

    node.stop();
    node.configure(&format!(
        "\n[[import]]\nname = 'checkouts'\nbrokers = '{}'\ntopic = '{}'\npolicy = 'checkouts.checkout'\n",
        broker.address,
        batches::TOPIC
    ))?;
    node.restart()?;

    wait_for(node, |status| status["state"] == "running")?;
    Ok(broker)
}

/// Produces the checkouts, and waits until the node has decided them.
pub(super) fn send(node: &Tollgate, broker: &Broker, checkouts: &[Checkout], size: usize) -> Result<()> {
    batches::kafka(broker.address, checkouts, size)?;
    wait_for(node, |status| status["records"] == checkouts.len())
}

fn wait_for(node: &Tollgate, condition: impl Fn(&Value) -> bool) -> Result<()> {
    let status = || {
        let body = http::request(node.http(), "GET", "/api/v1/imports", Duration::from_secs(10)).ok()?;
        Some(serde_json::from_str::<Value>(&body).ok()?["imports"][0].take())
    };

    let is_met = clock::wait_until(IMPORT_LIMIT, || {
        clock::pause(STATUS_INTERVAL);
        status().is_some_and(|status| condition(&status))
    });
    ensure!(is_met, "timed out waiting for the import: {:?}", status());
    Ok(())
}
