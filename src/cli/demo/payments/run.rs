//! A run under way: who pays, and what is counted meanwhile.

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
    /// `pack`: the name of the rules that are watched.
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

    /// Takes the records of the topic of decisions.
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

    /// Begins: payments are made over HTTP and over Kafka.
    pub(super) fn start(
        &mut self,
        drive: &DriverContext,
        node: &Node,
        rate: Rate,
        kafka_rate: f64,
    ) -> Result<Simulators> {
        self.began = clock::now();
        self.rules.begin(&node.router().registry(), self.began);
        // Ids of another run on the same data are those of other payments.
        let run = format!("{:x}", clock::wall_us());
        let payments =
            |kind: &str| Payments::new(&format!("{kind}{run}"), SmallRng::seed_from_u64(clock::entropy()));
        let mut simulators = Simulators::default();
        let (http, tally, made) = (node.http_address.into(), self.assessments.clone(), payments("h"));
        simulators.spawn("payments over HTTP", drive, move |drive| {
            drive::payments::payments(drive, &http, rate, made, &tally)
        })?;
        let (kafka, tally, made) = (node.kafka_address.to_string(), self.transactions.clone(), payments("k"));
        simulators.spawn("payments over Kafka", drive, move |drive| {
            drive::kafka::payments(drive, &kafka, kafka_rate, made, &tally)
        })?;
        Ok(simulators)
    }

    /// How long payments took since this was last asked.
    pub(super) fn take_interval(&self) -> LatencySummary {
        self.assessments.lock().take_interval().summary()
    }

    /// Payments that the Kafka port took.
    pub(super) fn transactions(&self) -> u64 {
        self.transactions.lock().done
    }

    /// What the run has come to by now.
    pub(super) fn facts(&mut self, node: &Node) -> PaymentStats {
        let now = clock::now();
        self.rules.look(&node.router().registry(), now);
        PaymentStats {
            seconds: now.duration_since(self.began).as_secs_f64(),
            assessments: self.assessments.lock().clone(),
            transactions: self.transactions.lock().clone(),
            decisions: self.decisions.lock().clone(),
            rule_hits: self.rules.hits(),
            rulesets: self.rules.rulesets(),
            in_force: self.rules.text(now),
            node: NodeStats::of(&node.status()),
        }
    }
}
