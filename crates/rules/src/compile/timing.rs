//! When rules run that decide nothing: some time `after` a decision, or `every` so often.

use super::{PolicyCompiler, event::EventColumns};
use crate::{
    compile::definition::{Members, RuleDefinition},
    model::{ColumnSource, EventTable, FollowUp, Policy, Ruleset, Schedule, TimeMode, words},
};
use std::collections::BTreeSet;
use tollgate_cel::{Zone, span_text, span_us};
use tollgate_schema::{
    catalog::{TableId, TableKind, TableOrganization},
    timestamp::MICROS_PER_DAY,
    types::Type,
    value::timestamp::parse_moment,
};
use toml::Spanned;

/// Each delay is a row for each decision.
const DELAYS_MAX: usize = 8;

/// A length of time from none to a hundred years, in microseconds.
pub fn length_us(text: &str) -> Result<i64, String> {
    let length_us = span_us(text).ok().filter(|length_us| (0..=36_500 * MICROS_PER_DAY).contains(length_us));
    length_us.ok_or_else(|| {
        format!("'{text}' is no length of time such as 30s, 10m or 7d, of at most a hundred years")
    })
}

fn delay_of(rule: &RuleDefinition) -> Option<i64> {
    rule.after.as_ref().map(|after| length_us(after.get_ref()).unwrap_or(0))
}

impl<'a> PolicyCompiler<'a> {
    /// The rules of each delay are a policy of their own, so that a decision does not pay for what they read.
    pub(super) fn compile_with_follow_ups(mut self, ruleset: Ruleset) -> Option<Policy> {
        let mut policy = self.compile(ruleset)?;
        let mut delays = BTreeSet::new();
        for rule in &self.definition.rules {
            let Some(after) = &rule.after else { continue };
            let (name, period_us) = (rule.name.get_ref(), policy.event.ttl.as_ref().map(|ttl| ttl.period_us));
            let wrong = match length_us(after.get_ref()) {
                Err(reason) => reason,
                _ if policy.trigger.schedule.is_some() => {
                    "a policy with `every` has no event to come after".to_string()
                }
                _ if self.definition.rules.iter().filter(|other| other.name == rule.name).count() > 1 => {
                    format!("there are two rules {name}")
                }
                Ok(delay_us) if period_us.is_some_and(|period_us| period_us <= delay_us) => {
                    format!(
                        "{name} would run when its event is gone: give {} a longer TTL",
                        policy.event.table_name
                    )
                }
                Ok(delay_us) if delays.insert(delay_us) && delays.len() > DELAYS_MAX => {
                    format!("the rules of a policy have at most {DELAYS_MAX} different delays")
                }
                Ok(_) => continue,
            };
            self.findings.error(after.span().start, wrong);
        }
        for delay_us in delays {
            // What all rules share would be told again.
            if self.findings.all().iter().any(|finding| finding.is_error) {
                return None;
            }
            self.delay_us = Some(delay_us);
            policy.follow_ups.push(FollowUp { delay_us, rules: self.compile(ruleset)? });
        }
        Some(policy)
    }

    /// Whether a caller waits for the rules that are compiled.
    pub(super) fn decides(&self) -> bool {
        self.delay_us.is_none() && self.definition.event.is_some()
    }

    /// The rules that are compiled now.
    pub(super) fn own_rules(&self) -> impl Iterator<Item = &'a RuleDefinition> + use<'a> {
        let delay_us = self.delay_us;
        self.definition.rules.iter().filter(move |rule| delay_of(rule) == delay_us)
    }

    /// The definitions and models for these rules. What is defined is observed, so where there are rules of
    /// several delays, each get only what they name.
    pub(super) fn needed<T>(&self, all: &'a Members<T>) -> Vec<&'a (String, T)> {
        let named = self.definition.rules.iter().any(|rule| rule.after.is_some()).then(|| self.named());
        all.0
            .iter()
            .filter(|(name, _)| named.as_ref().is_none_or(|named| named.contains(name.as_str())))
            .collect()
    }

    fn named(&self) -> BTreeSet<&'a str> {
        let texts = self.own_rules().flat_map(|rule| {
            [Some(&rule.when), rule.reason.as_ref(), rule.customer.as_ref(), rule.severity.as_ref()]
        });
        let is_table =
            |file: &String| self.definition.tables.iter().any(|table| table.file.get_ref() == file);
        let tables = self.surroundings.pack.files.iter().filter(|(file, _)| self.decides() && is_table(file));
        let texts = texts.flatten().map(Spanned::get_ref).chain(tables.map(|(_, text)| text));
        let mut named: BTreeSet<&str> = texts.flat_map(|text| words(text)).collect();
        for (name, model) in self.definition.models.0.iter().rev() {
            if named.contains(name.as_str()) {
                named.extend(model.inputs.iter().flat_map(|input| words(input.get_ref())));
            }
        }
        for (name, text) in self.definition.lets.0.iter().rev() {
            if named.contains(name.as_str()) {
                named.extend(words(text.get_ref()));
            }
        }
        named
    }

    /// What the clock gives a policy in the place of an event: an entity's key, and the time.
    pub(super) fn scheduled_event(&mut self) -> Option<EventColumns> {
        let (catalog, policy) = (self.surroundings.catalog, self.definition);
        let at = policy.policy.span().start;
        if policy.every.is_none() {
            self.findings.error(at, "the policy has no [event] that it judges");
            return None;
        }
        let is_called = policy.http.is_some() || policy.kafka.is_some() || policy.asked_by.is_some();
        let ([(name, entity)], false) = (&policy.entities.0[..], is_called) else {
            self.findings
                .error(at, "a policy with `every` has one entity, and no [http], [kafka] or `asked_by`");
            return None;
        };
        let entity = &entity.get_ref().0;
        let row = entity.row.iter().filter_map(|row| catalog.find(row));
        // Any table of the server may have a column of that name, so those come last that the pack neither
        // fills nor names.
        let (own, others) = self.surroundings.histories.split_at(self.surroundings.own_histories);
        let named = self.named();
        let read = others.iter().filter(|history| named.contains(history.name.as_str()));
        let mut tables = row.chain(own.iter().chain(read).chain(others).map(|history| history.table));
        let found = tables.find_map(|id| {
            let table = catalog.table(id);
            let key = table.column(&entity.column).filter(|key| table.partition_column == Some(*key))?;
            Some((id, table.name.clone(), table.columns[key].column_type))
        });
        let Some((table, table_name, key_type)) = found else {
            self.findings
                .error(at, format!("{name} has no row or history that is partitioned by {}", entity.column));
            return None;
        };
        let names = vec![entity.column.to_ascii_lowercase(), "at".to_string()];
        Some(EventColumns {
            table: EventTable { table, table_name, names, time: 1, ..EventTable::default() },
            types: vec![(key_type, false), (Type::Timestamp, false)],
        })
    }

    pub(super) fn schedule(&mut self) -> Option<Schedule> {
        let (policy, every) = (self.definition, self.definition.every.as_ref()?);
        if policy.event.is_some() {
            self.findings.error(every.span().start, "a policy has `every` or an [event], not both");
        }
        let every_us = self.read(every, "length of time of 1s or more", |text| {
            length_us(text).ok().filter(|every_us| *every_us >= 1_000_000)
        })?;
        let offset_us = match &policy.at {
            Some(at) => {
                self.read(at, "time of day such as 03:00", |at| parse_moment(&format!("1970-01-01 {at}:00")))?
            }
            None => 0,
        };
        let zone = match &policy.zone {
            Some(zone) => Some(self.read(zone, "time zone such as Europe/Vienna", Zone::find)?),
            None => None,
        };
        let zone_name = policy.zone.as_ref().map_or("UTC", |zone| zone.get_ref());
        let times = format!("every {} at {} {zone_name}", span_text(every_us), span_text(offset_us));
        Some(Schedule { every_us, offset_us, zone, times })
    }

    /// A review is due in a day unless the policy says otherwise.
    pub(super) fn review_within_us(&mut self) -> i64 {
        let policy = self.definition;
        let Some(within) = policy.review.as_ref().and_then(|review| review.within.as_ref()) else {
            return MICROS_PER_DAY;
        };
        self.read(within, "length of time such as 4h", |text| length_us(text).ok()).unwrap_or(MICROS_PER_DAY)
    }

    fn read<T>(&mut self, text: &Spanned<String>, what: &str, read: impl Fn(&str) -> Option<T>) -> Option<T> {
        let value = read(text.get_ref());
        if value.is_none() {
            self.findings.error(text.span().start, format!("'{}' is no {what}", text.get_ref()));
        }
        value
    }

    /// An alert is written in the event's partition.
    pub(super) fn alerts(&mut self, event: &EventColumns) -> Option<(TableId, Vec<ColumnSource>)> {
        let definition = self.definition.alerts.as_ref()?;
        let (stream, fills) = self.publish(event, Some(definition))?;
        let [key, home] = [stream, event.table.table].map(|table| {
            let table = self.surroundings.catalog.table(table);
            table.partition_column.map(|column| &table.columns[column].name)
        });
        if let Some(home) = home.filter(|_| key != home) {
            let message = format!("the stream of alerts needs PARTITION ON COLUMN {home}, like the events");
            self.findings.error(definition.stream.span().start, message);
        }
        Some((stream, fills))
    }

    pub(super) fn alerts_if_late(&mut self, event: &EventColumns) -> bool {
        let wanted = self.definition.event.as_ref().and_then(|event| event.alert_if_late.as_ref());
        let Some(wanted) = wanted.filter(|wanted| *wanted.get_ref()) else { return false };
        if event.table.time_bounds.mode == TimeMode::Arrival {
            let message = "no event is late with time_mode = \"arrival\"; remove it or alert_if_late";
            self.findings.error(wanted.span().start, message);
        }
        let kind = &self.surroundings.catalog.table(event.table.table).kind;
        let is_history = matches!(kind, TableKind::Table(TableOrganization::History { .. }));
        if !is_history
            || event.table.id.is_none()
            || self.definition.alerts.is_none()
            || self.definition.entities.0.is_empty()
        {
            let message = "this needs [alerts], an `id`, and a table without a primary key that has an index by the first entity and the time";
            self.findings.error(wanted.span().start, message);
        }
        true
    }
}
