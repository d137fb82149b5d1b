//! The variant of production size: 30 window features of up to 30 days, 50 rules, and a preloaded history.
//!
//! The Tollgate policy, the rules of the Redis function and the reference model all derive from the tables
//! in this file. Each threshold is a percentile of its feature, so the rules match at any history size.

use super::{
    Scenario,
    workload::{Checkout, Traffic, Workload},
};
use crate::cli::CheckoutArgs;
use std::collections::{BTreeMap, BTreeSet};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

/// The history is longer than the longest window, so that checkouts leave every window.
pub(super) const HISTORY_MS: i64 = 35 * DAY_MS;
/// The average number of checkouts per card in the history.
const CHECKOUTS_PER_CARD: u32 = 10;
/// The number of checkouts, at the end of the history, from which the thresholds are computed.
const SAMPLE_CHECKOUTS: usize = 2_000;
/// The number of rules that combine two features and the amount. Each feature has a rule of its own, too.
const COMBINED_RULES: usize = 20;

#[derive(Clone, Copy)]
enum Entity {
    Card,
    Device,
    Merchant,
}

impl Entity {
    fn column(self) -> &'static str {
        ["card", "device", "merchant"][self as usize]
    }

    /// Returns the entity's name in the policy.
    fn alias(self) -> &'static str {
        ["payer", "client", "seller"][self as usize]
    }

    fn key(self, checkout: &Checkout) -> &str {
        [&checkout.card, &checkout.device, &checkout.merchant][self as usize]
    }
}

#[derive(Clone, Copy)]
enum Aggregate {
    Count,
    Sum,
    Max,
    Distinct(Entity),
}

/// A window's name and length.
type Window = (&'static str, i64);

const M10: Window = ("10m", 10 * MINUTE_MS);
const H1: Window = ("1h", HOUR_MS);
const D1: Window = ("1d", DAY_MS);
const D7: Window = ("7d", 7 * DAY_MS);
const D30: Window = ("30d", 30 * DAY_MS);

/// The features, which `production.lua` computes under the same names.
const FEATURES: [(Entity, Aggregate, &[Window]); 11] = [
    (Entity::Card, Aggregate::Count, &[M10, H1, D1, D7, D30]),
    (Entity::Card, Aggregate::Sum, &[H1, D1, D7, D30]),
    (Entity::Card, Aggregate::Max, &[D7, D30]),
    (Entity::Card, Aggregate::Distinct(Entity::Merchant), &[D1, D7]),
    (Entity::Card, Aggregate::Distinct(Entity::Device), &[D1, D30]),
    (Entity::Device, Aggregate::Count, &[M10, H1, D1, D30]),
    (Entity::Device, Aggregate::Sum, &[D1]),
    (Entity::Device, Aggregate::Distinct(Entity::Card), &[H1, D1, D30]),
    (Entity::Merchant, Aggregate::Count, &[M10, H1, D1, D30]),
    (Entity::Merchant, Aggregate::Sum, &[D1, D30]),
    (Entity::Merchant, Aggregate::Distinct(Entity::Card), &[H1]),
];

struct Feature {
    entity: Entity,
    aggregate: Aggregate,
    window: Window,
}

impl Feature {
    fn name(&self) -> String {
        let aggregate = match self.aggregate {
            Aggregate::Count => "count".to_owned(),
            Aggregate::Sum => "sum".to_owned(),
            Aggregate::Max => "max".to_owned(),
            Aggregate::Distinct(other) => format!("{}s", other.column()),
        };
        format!("{}_{aggregate}_{}", self.entity.column(), self.window.0)
    }

    /// Returns the definition in the rule language.
    fn expression(&self) -> String {
        let rows = format!("{}.checkouts.within({:?})", self.entity.alias(), self.window.0);
        match self.aggregate {
            Aggregate::Count => format!("{rows}.size()"),
            Aggregate::Sum => format!("{rows}.sum(c, c.cents)"),
            Aggregate::Max => format!("coalesce({rows}.map(c, c.cents).max(), 0)"),
            Aggregate::Distinct(other) => format!("{rows}.map(c, c.{}).distinct().size()", other.column()),
        }
    }
}

/// The reference model, which computes each feature from the rows of its window.
struct Model<'a> {
    features: &'a [Feature],
    /// The checkouts of each card, device and merchant, oldest first.
    histories: BTreeMap<&'a str, Vec<&'a Checkout>>,
}

impl<'a> Model<'a> {
    fn store(&mut self, checkout: &'a Checkout) {
        for entity in [Entity::Card, Entity::Device, Entity::Merchant] {
            self.histories.entry(entity.key(checkout)).or_default().push(checkout);
        }
    }

    /// Returns the values of all features, and then stores the checkout.
    fn evaluate(&mut self, checkout: &'a Checkout) -> Vec<u64> {
        let value = |feature: &Feature| {
            let history = self.histories.get(feature.entity.key(checkout)).map_or(&[][..], Vec::as_slice);
            let rows =
                &history[history.partition_point(|row| checkout.at_ms - row.at_ms >= feature.window.1)..];
            let amounts = rows.iter().map(|row| u64::from(row.cents));

            match feature.aggregate {
                Aggregate::Count => rows.len() as u64,
                Aggregate::Sum => amounts.sum(),
                Aggregate::Max => amounts.max().unwrap_or(0),
                Aggregate::Distinct(other) => {
                    BTreeSet::from_iter(rows.iter().map(|row| other.key(row))).len() as u64
                }
            }
        };

        let values = self.features.iter().map(value).collect();
        self.store(checkout);
        values
    }
}

/// A rule that matches if some features and the amount all reach their thresholds.
struct Rule {
    name: String,
    action: &'static str,
    /// Pairs of a feature's position and its threshold.
    thresholds: Vec<(usize, u64)>,
    cents_min: Option<u32>,
}

impl Rule {
    /// Returns the condition, which differs between the rule language and Lua only in the `and` operator.
    fn condition(&self, features: &[Feature], and: &str) -> String {
        let terms =
            self.thresholds.iter().map(|(index, min)| format!("{} >= {min}", features[*index].name()));
        Vec::from_iter(terms.chain(self.cents_min.map(|min| format!("cents >= {min}")))).join(and)
    }

    fn matches(&self, values: &[u64], cents: u32) -> bool {
        self.thresholds.iter().all(|(index, min)| values[*index] >= *min) && Some(cents) >= self.cents_min
    }
}

/// Returns the rules in order of precedence. `sample` holds the feature values of typical checkouts.
fn rules(features: &[Feature], sample: &[Vec<u64>]) -> Vec<Rule> {
    let above = |index: usize, per_mille: usize| {
        let mut values = Vec::from_iter(sample.iter().map(|values| values[index]));
        values.sort_unstable();
        let percentile = values[values.len() * per_mille / 1_000];
        // A maximum cannot exceed the largest amount, which many cards have reached.
        (index, percentile + u64::from(!matches!(features[index].aggregate, Aggregate::Max)))
    };

    let combined = (0..COMBINED_RULES).map(|number| Rule {
        name: format!("combined_{number:02}"),
        action: "DECLINE",
        thresholds: [3 * number + number / 10, 7 * number + 17]
            .map(|index| above(index % features.len(), 850))
            .into(),
        cents_min: Some(15_000 + 200 * number as u32),
    });

    // These rules need their feature for every checkout, so Tollgate cannot skip what Redis computes.
    let single = features.iter().enumerate().map(|(index, feature)| Rule {
        name: format!("high_{}", feature.name()),
        action: "REVIEW",
        thresholds: vec![above(index, 995)],
        cents_min: matches!(feature.aggregate, Aggregate::Max).then_some(19_000),
    });

    combined.chain(single).collect()
}

fn policy(features: &[Feature], rules: &[Rule]) -> String {
    let (header, _) = super::POLICY.split_once("[[rule]]").expect("the small policy has rules");
    let mut policy = format!("{header}[features]\n");
    for feature in features {
        policy += &format!("{} = '{}'\n", feature.name(), feature.expression());
    }

    for rule in rules {
        let Rule { name, action, .. } = rule;
        let when = rule.condition(features, " && ");
        policy += &format!("\n[[rule]]\nname = {name:?}\nwhen = {when:?}\naction = {action:?}\n");
    }

    policy + "\n[otherwise]\naction = \"ACCEPT\"\n"
}

fn function(features: &[Feature], rules: &[Rule]) -> String {
    let statement = |rule: &Rule| {
        let Rule { name, action, .. } = rule;
        let when = rule.condition(features, " and ");
        format!("if {when} then rules[#rules + 1], action = '{name:?}', action or '{action}' end")
    };

    include_str!("production.lua")
        .replace("-- RULES", &Vec::from_iter(rules.iter().map(statement)).join("\n  "))
}

/// Generates the rules, the history and the requests with their expected responses.
pub(super) fn scenario(args: &CheckoutArgs) -> Scenario {
    let features = FEATURES.into_iter().flat_map(|(entity, aggregate, windows)| {
        windows.iter().map(move |&window| Feature { entity, aggregate, window })
    });
    let features = Vec::from_iter(features);

    let traffic = Traffic {
        cards: args.history / CHECKOUTS_PER_CARD,
        shared_devices: 1_000,
        merchants: 2_000,
        interval_ms: HISTORY_MS / i64::from(args.history),
    };

    // The last checkout must not be in the future.
    let timed_count = args.checkouts + args.paced;
    let total = i64::from(args.history) + i64::from(args.verify) + i64::from(timed_count);
    let start_ms = tollgate_sys::clock::wall_us() / 1000 - total * traffic.interval_ms;
    let mut workload = Workload::starting_at(args.seed, start_ms);
    let history = Vec::from_iter((0..args.history).map(|_| workload.generate(&traffic)));
    let [mut verified, mut timed] = [args.verify, timed_count]
        .map(|count| workload.with_retries(count, |workload| workload.generate(&traffic)));

    let mut model = Model { features: &features, histories: BTreeMap::new() };
    let (older, newest) = history.split_at(history.len().saturating_sub(SAMPLE_CHECKOUTS));
    for checkout in older {
        model.store(checkout);
    }
    let rules = rules(&features, &Vec::from_iter(newest.iter().map(|checkout| model.evaluate(checkout))));

    // A retry gets the response of its first attempt.
    let mut responses = BTreeMap::new();
    for checkout in verified.iter().chain(&timed) {
        responses.entry(checkout.id.clone()).or_insert_with(|| {
            let values = model.evaluate(checkout);
            let matched = Vec::from_iter(rules.iter().filter(|rule| rule.matches(&values, checkout.cents)));
            let action = matched.first().map_or("ACCEPT", |rule| rule.action);
            let names = Vec::from_iter(matched.iter().map(|rule| &rule.name));
            serde_json::json!({ "action": action, "rules": names }).to_string()
        });
    }
    for checkout in verified.iter_mut().chain(&mut timed) {
        checkout.expected.clone_from(&responses[&checkout.id]);
    }

    Scenario {
        policy: policy(&features, &rules),
        function: function(&features, &rules),
        sql: None,
        age: args.age,
        history,
        verified,
        timed,
    }
}
