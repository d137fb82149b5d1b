//! Compiles asynchronous rules: delayed rules (`after`) and scheduled policies (`every`).

use super::{PolicyCompiler, event::EventColumns};
use crate::{
    compile::definition::{Members, RuleDefinition},
    model::{ColumnSource, EventTable, FollowUp, Policy, Ruleset, Schedule, TimeMode, words},
};
use std::collections::BTreeSet;
use tollgate_cel::{Zone, format_duration};
use tollgate_schema::{
    catalog::{TableId, TableKind, TableOrganization},
    duration,
    timestamp::MICROS_PER_DAY,
    types::Type,
    value::timestamp::parse_iso8601,
};
use toml::Spanned;

/// The maximum number of distinct delays in a policy. Each one adds a timer row per decision.
const DELAYS_MAX: usize = 8;

fn delay_of(rule: &RuleDefinition) -> Option<i64> {
    rule.after.as_ref().map(|after| duration::parse_us(after.get_ref()).unwrap_or(0))
}

impl<'a> PolicyCompiler<'a> {
    /// Compiles the policy, plus a separate policy for each delay, so that decisions do not pay for the reads
    /// of delayed rules.
    pub(super) fn compile_with_follow_ups(mut self, ruleset: Ruleset) -> Option<Policy> {
        debug_assert!(self.delay_us.is_none(), "the immediate rules are compiled first");

        let mut policy = self.compile(ruleset);
        let mut delays = BTreeSet::new();
        for rule in self.definition.enabled_rules() {
            let Some(after) = &rule.after else { continue };
            let name = rule.name.get_ref();
            let problem = match duration::parse_us(after.get_ref()) {
                Err(error) => error.to_string(),
                _ if self.definition.every.is_some() => {
                    "`after` cannot be used in a policy with `every`".to_string()
                }
                _ if self.definition.rules.iter().filter(|other| other.name == rule.name).count() > 1 => {
                    format!("duplicate rule name {name}")
                }
                Ok(delay_us) => {
                    if let Some(event) = policy.as_ref().map(|policy| &policy.event)
                        && event.ttl.as_ref().is_some_and(|ttl| ttl.period_us <= delay_us)
                    {
                        let message = format!(
                            "rule {name} would run after its event has expired; increase the TTL of {}",
                            event.table_name
                        );
                        self.report_cut(after.span().start, event.table, message);
                    }

                    let is_new = delays.insert(delay_us);
                    if !is_new || delays.len() <= DELAYS_MAX {
                        continue;
                    }
                    format!("a policy can have at most {DELAYS_MAX} different delays")
                }
            };

            self.diagnostics.error(after.span().start, problem);
        }

        for delay_us in delays.into_iter().take(DELAYS_MAX) {
            self.delay_us = Some(delay_us);

            // Compile the delayed rules even if the policy failed, to report their errors too.
            let rules = self.compile(ruleset);
            if let Some(rules) = rules
                && let Some(policy) = &mut policy
            {
                policy.follow_ups.push(FollowUp { delay_us, rules });
            }
        }

        policy
    }

    /// Returns whether the rules being compiled make the decision that a caller waits for.
    pub(super) fn is_synchronous(&self) -> bool {
        self.delay_us.is_none() && self.definition.event.is_some()
    }

    /// Returns the rules for the delay being compiled.
    pub(super) fn current_rules(&self) -> impl Iterator<Item = &'a RuleDefinition> + use<'a> {
        let delay_us = self.delay_us;
        self.definition.enabled_rules().filter(move |rule| delay_of(rule) == delay_us)
    }

    /// Returns the `[let]` definitions or models to compile. Each one is evaluated for every event, so in a
    /// policy with delays, each group of rules gets only those that it references.
    pub(super) fn used_definitions<T>(&self, definitions: &'a Members<T>) -> Vec<&'a (String, T)> {
        if self.definition.rules.iter().all(|rule| rule.after.is_none()) {
            return definitions.0.iter().collect();
        }

        let referenced_names = self.referenced_names();
        definitions.0.iter().filter(|(name, _)| referenced_names.contains(name.as_str())).collect()
    }

    fn referenced_names(&self) -> BTreeSet<&str> {
        let texts = self.current_rules().flat_map(|rule| {
            [Some(&rule.when), rule.reason.as_ref(), rule.customer.as_ref(), rule.severity.as_ref()]
        });
        let is_table =
            |file: &String| self.definition.tables.iter().any(|table| table.file.get_ref() == file);
        let tables =
            self.context.pack.files.iter().filter(|(file, _)| self.is_synchronous() && is_table(file));

        let outputs = self.pending.iter().map(|output| &output.text).chain(self.formula_text());
        let texts = outputs.chain(texts.flatten()).map(Spanned::get_ref);
        let texts = texts.chain(tables.map(|(_, text)| text));
        let mut referenced_names: BTreeSet<&str> = texts.flat_map(|text| words(text)).collect();

        // Features are outputs of the decision, so they count as used even if no rule reads them.
        if self.is_synchronous() {
            referenced_names.extend(self.definition.features.0.iter().flat_map(|(name, _)| words(name)));
        }

        // A policy without features scores only the models that it references.
        let scores_all = self.is_synchronous() && !self.definition.features.0.is_empty();
        for (name, model) in self.definition.models.0.iter().rev() {
            if scores_all {
                referenced_names.insert(name.as_str());
            }
            if referenced_names.contains(name.as_str()) {
                referenced_names
                    .extend(self.model_inputs(model).iter().flat_map(|input| words(input.get_ref())));
            }
        }

        // A definition uses only earlier ones, so one backward pass finds the indirect references too.
        for (name, text) in self.definition.lets.0.iter().chain(&self.definition.features.0).rev() {
            if referenced_names.contains(name.as_str()) {
                referenced_names.extend(words(text.get_ref()));
            }
        }

        referenced_names
    }

    /// Builds the synthetic event of a scheduled policy, which consists of an entity key and a timestamp.
    pub(super) fn scheduled_event(&mut self) -> Option<EventColumns> {
        let catalog = self.context.catalog;
        let policy = self.definition;
        let offset = policy.policy.span().start;
        if policy.every.is_none() {
            self.report_absence(offset, "the policy must have an [event] section or set `every`");
            return None;
        }

        let is_called = policy.http.is_some() || policy.kafka.is_some();
        if is_called || policy.entities.0.len() != 1 {
            self.diagnostics.error(
                offset,
                "a policy with `every` must have exactly one entity, and no [http] or [kafka]",
            );
            return None;
        }

        let (name, entity) = &policy.entities.0[0];
        let entity = &entity.get_ref().0;
        let row = entity.row.iter().filter_map(|row| catalog.find(row));

        // Unrelated tables may have a column with the same name, so prefer those that the pack writes or
        // references.
        let (written, others) = self.context.histories.split_at(self.context.own_histories);
        let referenced_names = self.referenced_names();
        let read = others.iter().filter(|history| referenced_names.contains(history.name.as_str()));
        let mut tables = row.chain(written.iter().chain(read).chain(others).map(|history| history.table));
        let found = tables.find_map(|id| {
            let table = catalog.table(id);
            let key = table.column(&entity.column).filter(|key| table.partition_column == Some(*key))?;
            Some((id, table.name.clone(), table.columns[key].column_type))
        });
        let Some((table, table_name, key_type)) = found else {
            self.diagnostics.error(
                offset,
                format!("entity {name} has no row table or history partitioned by {}", entity.column),
            );
            return None;
        };

        let names = vec![entity.column.to_ascii_lowercase(), "at".to_string()];
        Some(EventColumns {
            table: EventTable { table, table_name, names, time: 1, ..EventTable::default() },
            types: vec![(key_type, false), (Type::Timestamp, false)],
        })
    }

    pub(super) fn schedule(&mut self) -> Option<Schedule> {
        let policy = self.definition;
        let every = self.definition.every.as_ref()?;
        if policy.event.is_some() {
            self.diagnostics.error(every.span().start, "a policy cannot have both `every` and [event]");
        }

        let every_us = self.read(every, "duration of at least 1s", |text| {
            duration::parse_us(text).ok().filter(|every_us| *every_us >= 1_000_000)
        })?;
        let offset_us = match &policy.at {
            Some(time) => self.read(time, "time of day such as 03:00", |text| {
                // On the first day of the epoch, a timestamp equals its offset from midnight.
                parse_iso8601(&format!("1970-01-01 {text}:00"))
            })?,
            None => 0,
        };

        let zone = match &policy.zone {
            Some(zone) => Some(self.read(zone, "time zone such as Europe/Vienna", Zone::find)?),
            None => None,
        };
        let zone_name = policy.zone.as_ref().map_or("UTC", |zone| zone.get_ref());
        let times =
            format!("every {} at {} {zone_name}", format_duration(every_us), format_duration(offset_us));

        Some(Schedule { every_us, offset_us, zone, description: times })
    }

    /// Returns the review deadline, which defaults to one day.
    pub(super) fn review_within_us(&mut self) -> i64 {
        let policy = self.definition;
        let Some(within) = policy.review.as_ref().and_then(|review| review.within.as_ref()) else {
            return MICROS_PER_DAY;
        };

        self.read(within, "duration such as 4h", |text| duration::parse_us(text).ok())
            .unwrap_or(MICROS_PER_DAY)
    }

    fn read<T>(
        &mut self,
        text: &Spanned<String>,
        expected: &str,
        read: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let value = read(text.get_ref());
        if value.is_none() {
            self.diagnostics.error(
                text.span().start,
                format!("invalid value '{}'; expected a {expected}", text.get_ref()),
            );
        }

        value
    }

    /// Resolves the alert stream. Alerts are written in the event's partition, so the partitioning must
    /// match.
    pub(super) fn alerts(&mut self, event: &EventColumns) -> Option<(TableId, Vec<ColumnSource>)> {
        let definition = self.definition.alerts.as_ref()?;
        let (stream, column_sources) = self.publish(event, Some(definition))?;
        let partition_key = |table| {
            let table = self.context.catalog.table(table);
            table.partition_column.map(|column| &table.columns[column].name)
        };

        if let Some(home) = partition_key(event.table.table)
            && partition_key(stream) != Some(home)
        {
            let message = format!(
                "the alert stream must be partitioned like the event table; use PARTITION ON COLUMN {home}"
            );
            self.diagnostics.error(definition.stream.span().start, message);
        }

        Some((stream, column_sources))
    }

    pub(super) fn alerts_if_late(&mut self, event: &EventColumns) -> bool {
        let setting = self.definition.event.as_ref().and_then(|event| event.alert_if_late.as_ref());
        let Some(setting) = setting.filter(|setting| *setting.get_ref()) else { return false };
        if event.table.time_bounds.mode == TimeMode::Arrival {
            let message = "no event is late with time_mode = \"arrival\"; remove it or alert_if_late";
            self.diagnostics.error(setting.span().start, message);
        }

        let kind = &self.context.catalog.table(event.table.table).kind;
        let is_history = matches!(kind, TableKind::Table(TableOrganization::History { .. }));
        if !is_history || event.table.id.is_none() || self.definition.entities.0.is_empty() {
            let message = "alert_if_late requires an `id` and a history table (no primary key, indexed by \
                 the first entity and the time)";
            self.report_absence(setting.span().start, message);
        }

        true
    }
}
