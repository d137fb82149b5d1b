//! Training sets: one row per event, with the features as they were at the time and the eventual label.

use crate::{
    HistorySnapshot, Period, Progress,
    backtest::Backtest,
    evidence::Evidence,
    histories_read,
    replay::Replayed,
    spill::{Sorter, id_key, ordered, signed},
};
use tollgate_cel::{Observations, budget};
use tollgate_procedures::abort::Abort;
use tollgate_rules::{
    CompiledCatalog, Policies, Policy,
    model::{OutputField, iso},
    runtime::{label_times, stored_decision::LabelRecord},
};
use tollgate_schema::{
    decision_tables::LabelRow,
    refinement::DeclaredType,
    types::{Type, VARCHAR_DEFAULT},
    value::Value,
};

/// A consumer of the rows of a training set.
pub type RowSink<'s> = &'s mut dyn FnMut(&[Value]) -> Result<(), Abort>;

/// The key of the file metadata that holds a JSON array of warnings.
pub const WARNINGS_KEY: &str = "tollgate.warnings";

const LABEL_COLUMNS: [(&str, Type); 5] = [
    ("action", VARCHAR_DEFAULT),
    ("label", VARCHAR_DEFAULT),
    ("is_fraud", Type::Boolean),
    ("sample_weight", Type::Float),
    ("label_known_at", Type::Timestamp),
];

/// The action and the label of an event, which follow its features.
pub(crate) struct Aftermath<'a> {
    /// The action that was taken, or an empty string if it is unknown.
    pub(crate) action: &'a str,
    pub(crate) label: Option<&'a str>,
    /// The time at which the label became known.
    pub(crate) known_us: Option<i64>,
    pub(crate) evidence: Evidence,
}

/// The columns of a policy's training set.
pub struct TrainingSet<'p> {
    pub(crate) policy: &'p Policy,
    /// The name and type of each column.
    pub columns: Vec<(String, DeclaredType)>,
    /// The indexes of the event's values that precede the features.
    values: Vec<usize>,
}

impl<'p> TrainingSet<'p> {
    /// Returns the columns for `policy`, or an error if a feature has a reserved name.
    pub fn new(policy: &'p Policy) -> Result<TrainingSet<'p>, Abort> {
        let Policy { event, logic, sources, .. } = policy;
        let features =
            logic.features.iter().map(|feature| (feature.name.as_str(), feature.kind.column_type()));
        let models = logic.program.code().models.iter().map(|model| (&*model.name, Type::Float));
        let computed: Vec<_> = features.chain(models).collect();
        let is_reserved = |name: &str| LABEL_COLUMNS.iter().any(|(reserved, _)| *reserved == name);
        if let Some((name, _)) = computed.iter().find(|(name, _)| is_reserved(name)) {
            return Err(Abort::user(format!("a training set has its own column {name}; rename yours")));
        }

        let mut values = Vec::new();
        let mut columns = Vec::<(String, DeclaredType)>::new();
        let keys = sources.entities.iter().map(|entity| entity.value);
        let first = event.id.into_iter().chain([event.time]).chain(keys).chain(event.money);
        for value in first.chain(0..event.names.len()) {
            let name = &event.names[value];
            if !values.contains(&value) && computed.iter().all(|(known, _)| known != name) {
                let prefix = if is_reserved(name) { "event." } else { "" };
                values.push(value);
                let declared = event.declared_types.get(value).copied();
                let declared = declared.unwrap_or(event.type_of(OutputField::Value(value)).into());
                columns.push((format!("{prefix}{name}"), declared));
            }
        }

        columns.extend(computed.iter().map(|(name, column_type)| (name.to_string(), (*column_type).into())));

        // Training libraries do not accept decimals. An ID must remain exact.
        let ids = usize::from(values.first() == event.id.as_ref());
        for (_, column_type) in &mut columns[ids..] {
            if column_type.storage == Type::Decimal {
                *column_type = Type::Float.into();
            }
        }

        columns.extend(LABEL_COLUMNS.map(|(name, column_type)| (name.to_owned(), column_type.into())));
        Ok(TrainingSet { policy, columns, values })
    }

    /// Returns the key-value metadata of the file.
    pub fn metadata(&self, warnings: &[String]) -> [(&'static str, String); 4] {
        let features: Vec<_> =
            self.policy.logic.features.iter().map(|feature| feature.name.as_str()).collect();
        [
            ("tollgate.features", serde_json::json!(features).to_string()),
            ("tollgate.policy", self.policy.id.full_name.clone()),
            ("tollgate.ruleset", self.policy.id.ruleset.to_string()),
            (WARNINGS_KEY, serde_json::json!(warnings).to_string()),
        ]
    }

    /// Replaces `row` with that of an event.
    pub(crate) fn fill(
        &self,
        row: &mut Vec<Value>,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
        Aftermath { action, label, known_us, evidence }: Aftermath<'_>,
    ) -> Result<(), Abort> {
        let logic = &self.policy.logic;
        row.clear();
        row.extend(self.values.iter().map(|value| event[*value].clone()));

        let features = || row.extend(logic.feature_values(event, at_us, observations));
        budget::limit(budget::EVENT_STEPS, features).map_err(|error| Abort::user(error.to_string()))?;
        for (value, (_, column_type)) in row.iter_mut().zip(&self.columns) {
            // A model input goes through the same conversion before it is rounded to 32 bits.
            if let (Value::Decimal(number), Type::Float) = (&*value, column_type.storage) {
                *value = Value::Float(number.to_f64());
            }
        }

        let scores = logic.program.model_scores(event, at_us, observations);
        row.extend(scores.map(|(_, score)| score.map_or(Value::Null, Value::Float)));

        let is_fraud = evidence.truth.is_fraud();
        row.push(if action.is_empty() { Value::Null } else { action.into() });
        row.push(label.map_or(Value::Null, Value::from));
        row.push(is_fraud.map_or(Value::Null, Value::from));
        row.push(Value::Float(is_fraud.map_or(0.0, |_| evidence.weight())));
        row.push(label.and(known_us).map_or(Value::Null, Value::Timestamp));
        Ok(())
    }

    pub(crate) fn no_events(&self) -> Abort {
        Abort::user(format!(
            "{} has no events to export; check the period, or add past events with `tollgate rules import`",
            self.policy.id.full_name
        ))
    }
}

/// The parameters for exporting a training set from a server's history.
pub struct HistoryExport<'a> {
    pub set: &'a TrainingSet<'a>,
    pub active: &'a Policies,
    /// The catalog with the policy of `set`.
    pub catalog: &'a CompiledCatalog,
    pub period: Period,
    pub now_us: i64,
}

impl HistoryExport<'_> {
    /// Replays the history, produces the rows in the order of their decisions, and returns warnings.
    ///
    /// # Errors
    ///
    /// Fails like [`Backtest::run`], and if there are no events.
    pub fn run(
        &self,
        snapshot: &HistorySnapshot<'_>,
        progress: &mut dyn Progress,
        sink: RowSink<'_>,
    ) -> Result<Vec<String>, Abort> {
        let HistoryExport { set: set @ TrainingSet { policy, .. }, active, catalog, period, .. } = self;
        let column = policy.event.label_columns.first().map_or("", |(name, _)| name);
        let mut label_times = Sorter::new(&snapshot.scratch);
        snapshot.visit_all(snapshot.tables.labels(), true, progress, |row| {
            let label = LabelRow(row);
            if label.column_name() == column {
                label_times.insert(id_key(label.id(), ordered(label.at())), &[]);
            }
            Ok(())
        })?;

        let label_times = label_times.finish();
        let recorded_us = |id: &[u8]| Some(signed(label_times.with_prefix(&id_key(id, 0)[..2]).last()?.0[2]));
        let mut row = Vec::new();
        let mut complete_us = None;
        let mut incomplete = 0_u64;
        let mut export = |&Replayed { id, decision, label, evidence, observations, .. }: &Replayed<'_>| {
            let is_complete =
                decision.at_us >= *complete_us.get_or_insert_with(|| self.complete_us(decision.at_us));
            if !period.contains(&decision.at_us) {
                return Ok(());
            }

            // Expired rows cannot be replayed, but a decision by the same rules has stored what it saw.
            let stored = if !is_complete && decision.ruleset == policy.id.ruleset {
                Observations::decode(&policy.logic.program, &decision.observations).ok()
            } else {
                None
            };
            incomplete += u64::from(!is_complete && stored.is_none());

            let log =
                label_times::current(decision.extras.labels.iter().filter(|record| record.is_for(column)));
            let known_us = match log.iter().max_by_key(|record| record.known_us) {
                Some(record) if record.recorded_us == LabelRecord::LOADED_US => record.known_us,
                Some(record) => record.known_us.or(Some(record.recorded_us)),
                None => label.and_then(|_| recorded_us(id)),
            };
            let observations = stored.as_ref().unwrap_or(observations);
            let aftermath = Aftermath { action: &decision.evaluation.action, label, known_us, evidence };

            set.fill(&mut row, &decision.event, decision.at_us, observations, aftermath)?;
            sink(&row)
        };

        // Earlier events are evaluated too, because features can depend on their side effects.
        let backtest = Backtest {
            pack: &policy.id.pack,
            active,
            candidate: Some(catalog),
            reinstates: false,
            ranking: Default::default(),
            period: i64::MIN..period.end,
        };

        let mut warnings = backtest
            .replay(snapshot, progress, true, &mut |event, _| {
                if event.policy.id.name == policy.id.name { export(event) } else { Ok(()) }
            })?
            .warnings;

        if incomplete > 0
            && let Some(since) = complete_us.map(iso)
        {
            warnings.push(format!(
                "the windows of {incomplete} events reach back to rows that may have expired; events since \
                 {since} are not affected"
            ));
        }

        if row.is_empty() { Err(set.no_events()) } else { Ok(warnings) }
    }

    /// Returns the event time from which no window reaches back to expired rows. A table is assumed to have
    /// lost rows if the oldest event, at `oldest_us`, is near the end of the table's TTL.
    fn complete_us(&self, oldest_us: i64) -> i64 {
        let times_us = histories_read(self.set.policy).filter_map(|(source, table)| {
            let ttl_us = self.catalog.table(table).ttl.as_ref()?.period_us;
            let reach_us = self.set.policy.logic.program.history_use(source).reach_us.unwrap_or(ttl_us);
            (self.now_us - oldest_us > ttl_us / 10 * 9).then(|| self.now_us - ttl_us + reach_us.min(ttl_us))
        });
        times_us.max().unwrap_or(i64::MIN)
    }
}
