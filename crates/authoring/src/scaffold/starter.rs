//! The features and rules of a new pack, each rule with a test scenario.

use super::{design::Design, names::Names, render::quoted_list, thresholds::Thresholds};
use tollgate_schema::{timestamp::MICROS_PER_DAY, types::Type};

/// The score from which events are reviewed.
pub(super) const REVIEW_POINTS: u32 = 40;

pub(super) struct Rule {
    pub(super) name: String,
    pub(super) comment: &'static str,
    pub(super) when: String,
    pub(super) points: u32,
    pub(super) reason: String,
    pub(super) scenario: Scenario,
}

/// A sequence of made-up events, of which only the last matches the rule.
#[derive(Default)]
pub(super) struct Scenario {
    /// The entity that the events have in common.
    pub(super) entity: Option<usize>,
    pub(super) amounts: Vec<f64>,
    /// Whether the events are a second apart instead of a day.
    pub(super) is_burst: bool,
    /// Whether each event is labeled as fraud before the next.
    pub(super) is_fraud: bool,
}

pub(super) struct Starter {
    /// The name and expression of each feature.
    pub(super) features: Vec<(String, String)>,
    pub(super) rules: Vec<Rule>,
    /// The file's fraud labels, and the default ones unless the file gives them another meaning.
    pub(super) fraud: Vec<String>,
    names: Names,
}

impl Starter {
    pub(super) fn new(design: &Design, thresholds: &Thresholds) -> Starter {
        let mut fraud = design.roles.fraud.clone();
        let labels = design.roles.label.and_then(|index| design.file.columns[index].categories());

        // pandas writes `True` and `1.0` for labels that clients send as `true` and `1`.
        let sent = design.roles.fraud.iter().filter_map(|label| {
            if label.eq_ignore_ascii_case("true") { Some("true") } else { label.strip_suffix(".0") }
        });
        for label in sent.chain(["fraud", "chargeback"]).map(String::from) {
            if !fraud.contains(&label) && labels.is_none_or(|all| !all.contains(&label)) {
                fraud.push(label);
            }
        }

        let mut starter =
            Starter { features: Vec::new(), rules: Vec::new(), fraud, names: design.names.clone() };
        starter.feature("hour_of_day", "now.getHours()".to_owned());
        starter.feature("day_of_week", "now.getDayOfWeek()".to_owned());

        let (large, usual) = match design.amount.as_ref().map(|amount| amount.column_type) {
            Some(Type::BigInt) => (thresholds.amount.max(4.0), (thresholds.amount / 4.0).floor().max(1.0)),
            _ => (thresholds.amount, thresholds.amount / 4.0),
        };
        starter.add_amount_rules(design, large, usual);

        for (index, velocity) in thresholds.velocities.iter().enumerate() {
            starter.add_entity_rules(design, index, *velocity, usual);
        }

        starter
    }

    /// Adds a feature unless its expression already has one, and returns its name.
    fn feature(&mut self, name: &str, expression: String) -> String {
        if let Some((name, _)) = self.features.iter().find(|(_, other)| *other == expression) {
            return name.clone();
        }

        let name = self.names.add(name.trim_start_matches("by_"));
        self.features.push((name.clone(), expression));
        name
    }

    fn count(&mut self, entity: &str, window: &str) -> String {
        self.feature(
            &format!("{entity}_count_{window}"),
            format!("{entity}.events.within(\"{window}\").size()"),
        )
    }

    fn add_amount_rules(&mut self, design: &Design, large: f64, usual: f64) {
        let Some(column) = &design.amount else { return };
        let Some(index) = design.roles.amount else { return };
        let size = |row: &str| {
            if design.file.columns[index].has_negative {
                format!("math.abs({row}{})", column.name)
            } else {
                format!("{row}{}", column.name)
            }
        };

        let amount = size("");
        self.feature("log_amount", format!("math.log1p({amount})"));
        self.rules.push(Rule {
            name: "large_amount".to_owned(),
            comment: "The threshold is the file's 99.5th percentile, rounded.",
            when: format!("{amount} > {large}"),
            points: REVIEW_POINTS,
            reason: format!("The amount is over {large}"),
            scenario: Scenario { amounts: vec![large, large.floor() + 1.0], ..Scenario::default() },
        });

        let Some((entity, key)) = design.entities.first() else { return };
        let average = format!("{entity}.events.within(\"30d\").avg(e, {})", size("e."));
        let average = self.feature(&format!("{entity}_average_30d"), average);
        let ratio = self.feature("amount_ratio", format!("double({amount}) / {average}"));
        let count = self.count(entity, "30d");

        self.rules.push(Rule {
            name: "unusual_amount".to_owned(),
            comment: "An average of fewer than five events is unreliable.",
            when: format!("{count} >= 5 && {ratio} > 3"),
            points: REVIEW_POINTS,
            reason: format!("More than three times the 30-day average for this {}", key.name),
            scenario: Scenario {
                entity: Some(0),
                amounts: [vec![usual; 5], vec![large]].concat(),
                ..Scenario::default()
            },
        });
    }

    fn add_entity_rules(
        &mut self,
        design: &Design,
        index: usize,
        velocity: Option<(&str, usize)>,
        usual: f64,
    ) {
        let (entity, key) = &design.entities[index];
        let prefix = entity.trim_start_matches("by_");
        let scenario =
            |events| Scenario { entity: Some(index), amounts: vec![usual; events], ..Scenario::default() };

        for window in ["30d", "7d", "1d"] {
            self.count(entity, window);
        }

        if let Some((window, threshold)) = velocity {
            let count = self.count(entity, window);
            self.rules.push(Rule {
                name: self.names.add(&format!("{prefix}_velocity")),
                comment: "The threshold is above the file's 99.5th percentile.",
                when: format!("{count} >= {threshold}"),
                points: REVIEW_POINTS / 2,
                reason: format!("{{{count}}} earlier events with this {} within {window}", key.name),
                scenario: Scenario { is_burst: true, ..scenario(threshold + 1) },
            });
        }

        if design.roles.label.is_some() {
            let roles = &design.roles;
            let days =
                if roles.label_time.is_some() { 60 } else { roles.label_delay_us / MICROS_PER_DAY + 7 };
            let labels = quoted_list(&self.fraud);
            let frauds = format!("{entity}.events.within(\"{days}d\").filter(e, e.label in {labels}).size()");
            let frauds = self.feature(&format!("{entity}_frauds_{days}d"), frauds);

            self.rules.push(Rule {
                name: self.names.add(&format!("{prefix}_known_fraud")),
                comment: "A label counts only from the time at which it became known.",
                when: format!("{frauds} >= 2"),
                // The first entity is usually the victim, whose later events are mostly genuine.
                points: if index == 0 { REVIEW_POINTS / 2 } else { REVIEW_POINTS },
                reason: format!("{{{frauds}}} known frauds with this {} within {days}d", key.name),
                scenario: Scenario { is_fraud: true, ..scenario(3) },
            });
        }
    }
}
