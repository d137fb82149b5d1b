//! Starts the payment simulators and collects their statistics.

use super::{
    rules::ActiveRules,
    stats::{Decisions, PaymentStats},
};
use crate::{
    cli::demo::{node_stats::NodeStats, simulators::Simulators},
    server::Node,
};
use anyhow::Result;
use parking_lot::Mutex;
use rand::{SeedableRng, rngs::SmallRng};
use serde::Deserialize;
use std::{sync::Arc, time::Instant};
use tollgate_client::latency::LatencySummary;
use tollgate_loadgen::simulate::{
    assessments::AssessmentTally,
    drive::{self, DriverContext, Rate},
    payments::Payments,
    tally::CallTally,
};
use tollgate_sys::clock;

pub(super) struct Run {
    began: Instant,
    assessments: Arc<Mutex<AssessmentTally>>,
    transactions: Arc<Mutex<CallTally>>,
    decisions: Arc<Mutex<Decisions>>,
    rules: ActiveRules,
}

impl Run {
    /// Creates a run that tracks the rules of the named pack.
    pub(super) fn new(pack: &str) -> Run {
        Run {
            began: clock::now(),
            assessments: Arc::default(),
            transactions: Arc::default(),
            decisions: Arc::default(),
            rules: ActiveRules::new(pack),
        }
    }

    pub(super) fn began(&self) -> Instant {
        self.began
    }

    /// Returns a callback that counts the records of the decisions topic by action.
    pub(super) fn decision_counter(&self) -> impl Fn(&[u8]) + Send + 'static {
        #[derive(Deserialize)]
        struct Decision {
            #[serde(rename = "DECISION")]
            action: String,
        }

        let decisions = self.decisions.clone();
        move |record| {
            let action = serde_json::from_slice(record).map(|Decision { action }| action);
            *decisions.lock().entry(action.unwrap_or_default()).or_default() += 1;
        }
    }

    /// Starts sending payments over HTTP and Kafka.
    pub(super) fn start(
        &mut self,
        drive: &DriverContext,
        node: &Node,
        rate: Rate,
        kafka_rate: f64,
    ) -> Result<Simulators> {
        self.began = clock::now();
        self.rules.begin(&node.router().registry(), self.began);

        // A unique prefix prevents ID collisions with earlier runs on the same data.
        let run = format!("{:x}", clock::wall_us());
        let payments =
            |kind: &str| Payments::new(&format!("{kind}{run}"), SmallRng::seed_from_u64(clock::entropy()));
        let mut simulators = Simulators::default();

        let http = node.http_address.into();
        let tally = self.assessments.clone();
        let generator = payments("h");
        simulators.spawn("payments over HTTP", drive, move |drive| {
            drive::payments::payments(drive, &http, rate, generator, &tally)
        })?;

        let kafka = node.kafka_address.to_string();
        let tally = self.transactions.clone();
        let generator = payments("k");
        simulators.spawn("payments over Kafka", drive, move |drive| {
            drive::kafka::payments(drive, &kafka, kafka_rate, generator, &tally)
        })?;

        if node.router().registry().find("ShopCheckout").is_some() {
            let http = node.http_address.into();
            simulators.spawn("marketplace", drive, move |drive| drive::shop::checkouts(drive, &http))?;
        }

        Ok(simulators)
    }

    /// Returns the payment latencies recorded since the previous call.
    pub(super) fn take_interval(&self) -> LatencySummary {
        self.assessments.lock().take_interval().summary()
    }

    /// Returns the number of payments acknowledged by the Kafka port.
    pub(super) fn transactions(&self) -> u64 {
        self.transactions.lock().done
    }

    /// Returns the statistics so far.
    pub(super) fn stats(&mut self, node: &Node) -> PaymentStats {
        let now = clock::now();
        self.rules.observe(&node.router().registry(), now);
        PaymentStats {
            seconds: now.duration_since(self.began).as_secs_f64(),
            assessments: self.assessments.lock().clone(),
            transactions: self.transactions.lock().clone(),
            decisions: self.decisions.lock().clone(),
            rule_hits: self.rules.hits(),
            rulesets: self.rules.rulesets(),
            active_rules: self.rules.text(now),
            node: NodeStats::from_status(&node.status()),
        }
    }
}
