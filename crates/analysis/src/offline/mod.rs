//! Backtests and training sets from files of events, without a server.
//!
//! Events are evaluated in time order by the production evaluator, with the clock set to each event's time.
//! In general, each decision is written to a private store (`state`). If no rule could notice those writes,
//! the histories are built up front instead (`histories`), which is much faster.

pub(crate) mod histories;
mod log;
mod state;
mod warnings;

pub use log::{EventLog, Location, Rejection};

use crate::{
    MemoryScratch, Period, Progress, RankingOptions,
    backtest::{Backtest, Measurements},
    evidence::{Evidence, LabelClock},
    examples::Examples,
    import::evaluation_of,
    replay::{Origin, ReplayOutcome, Replayed},
    results::BacktestResult,
    training::{Aftermath, RowSink, TrainingSet},
};
use histories::{History, PrebuiltInputs};
use log::{Entry, NEVER_US};
use state::State;
use std::{
    borrow::Cow,
    mem::take,
    ops::Range,
    sync::{Arc, OnceLock},
};
use tollgate_cel::{Observations, budget};
use tollgate_procedures::abort::Abort;
use tollgate_rules::{
    Policies, Policy,
    model::{iso, text_of},
    runtime::stored_decision::{DecisionExtras, IdentifiedDecision, StoredDecision},
};
use tollgate_schema::{catalog::Catalog, value::Value};

/// The events of a pack, ready for evaluation.
pub struct OfflineRun<'p> {
    log: EventLog<'p>,
    policies: &'p Policies,
    catalog: &'p Arc<Catalog>,
    /// The indexes of the events in the period. Earlier events serve as history.
    selected: Range<usize>,
    /// The number of duplicate events that were removed.
    pub retries: usize,
    clock: LabelClock,
    /// The prebuilt histories, or `None` if the run needs a store.
    histories: Option<Vec<History>>,
}

/// A function that calls a task with each number below a count, possibly on several threads.
pub type ForEach<'f> = &'f dyn Fn(usize, &(dyn Fn(usize) + Sync));

impl<'p> OfflineRun<'p> {
    /// Sorts and indexes the events. Those that conflict with an earlier one are added to `rejected`.
    ///
    /// # Errors
    ///
    /// Fails if no event is in `period`.
    pub fn new(
        mut log: EventLog<'p>,
        policies: &'p Policies,
        catalog: &'p Arc<Catalog>,
        period: &Period,
        for_each: ForEach<'_>,
        rejected: &mut Vec<Rejection>,
    ) -> Result<OfflineRun<'p>, Abort> {
        let retries = log.sort(rejected);
        let Some(last) = log.entries.last() else {
            return Err(Abort::user("there are no events to evaluate: the input has no valid rows"));
        };

        let position = |at_us: i64| log.entries.partition_point(|entry| entry.at_us < at_us);
        let selected = position(period.start)..position(period.end);
        if selected.is_empty() {
            let first = iso(log.entries[0].at_us);
            let last = iso(last.at_us);
            return Err(Abort::user(format!(
                "there are no events in the period; the input has events from {first} to {last}"
            )));
        }

        // The file was written after its last event and its last label.
        let known_us =
            log.entries.iter().map(|entry| entry.known_us).filter(|known_us| *known_us != NEVER_US);
        let clock = LabelClock { now_us: known_us.fold(last.at_us, i64::max), delay_us: log.label_delay_us };

        log.entries.truncate(selected.end);
        let mut run = OfflineRun { log, policies, catalog, selected, retries, clock, histories: None };
        run.histories = run.prebuild(for_each);
        Ok(run)
    }

    /// Returns the policies that run, including their delayed rules.
    fn readers(&self) -> impl Iterator<Item = &Policy> {
        self.log.policies.iter().flat_map(|policy| policy.with_follow_ups())
    }

    /// Returns the TTL of a policy's events, if it is short enough to affect any rule.
    fn visible_ttl_us(&self, Policy { event, .. }: &Policy) -> Option<i64> {
        let ttl_us =
            event.ttl.as_ref().filter(|ttl| Some(ttl.column) == event.column_of(event.time))?.period_us;
        let span_us = self.log.entries.last()?.at_us - self.log.entries.first()?.at_us;
        let is_visible = |reader: &Policy| {
            crate::histories_read(reader)
                .filter(|(_, table)| *table == event.table)
                .map(|(source, _)| reader.logic.program.history_use(source).reach_us)
                .any(|reach_us| reach_us.is_none_or(|reach_us| reach_us > ttl_us))
        };

        (span_us >= ttl_us && self.readers().any(is_visible)).then_some(ttl_us)
    }

    fn prebuild(&self, for_each: ForEach<'_>) -> Option<Vec<History>> {
        let [policy @ Policy { event, logic, .. }] = self.log.policies[..] else { return None };
        let table = self.catalog.table(event.table);

        // Removing duplicates has enforced the keys that include the ID and the first entity.
        let identity = [event.id.and_then(|id| event.column_of(id)), table.partition_column];
        let keys = table.primary_key.iter().chain(&table.uniques).map(|key| &key.columns);
        let mut keys =
            keys.chain(table.indexes.iter().filter(|index| index.unique).map(|index| &index.columns));
        if !keys.all(|key| identity.iter().all(|column| column.is_some_and(|column| key.contains(&column))))
            || table.expression_indexes.iter().any(|index| index.unique.is_some())
            || logic.program.reads_state() && self.readers().any(|policy| policy.logic.has_side_effects())
            || self.visible_ttl_us(policy).is_some()
        {
            return None;
        }

        let histories = crate::histories_read(policy).filter(|(_, id)| *id == event.table);
        let built = Vec::from_iter(histories.map(|(source, _)| (source, OnceLock::new())));
        for_each(built.len(), &|index| {
            let (source, history) = &built[index];
            history.get_or_init(|| History::new(&self.log, table, *source));
        });
        built.into_iter().map(|(_, history)| history.into_inner().flatten()).collect()
    }

    /// Returns the event at `index` as a decision with an ID.
    fn identified(&self, index: usize, values: Vec<Value>) -> IdentifiedDecision<'_> {
        let entry = &self.log.entries[index];
        let event = &self.log.policy(entry).event;
        let decision = self.decision(entry, values);
        let own_id = event.id.and_then(|id| Some(event.decision_id(&text_of(&decision.event[id])?)));
        IdentifiedDecision { id: own_id.unwrap_or((index as u128).to_be_bytes()), decision }
    }

    /// Returns an event as a decision with its original action, if any.
    fn decision(&self, entry: &Entry, mut values: Vec<Value>) -> StoredDecision<'_> {
        let policy @ Policy { id, event, .. } = self.log.policy(entry);
        self.log.read(entry, &mut values);

        let original = self.log.actions.get(entry.action);
        let evaluation = evaluation_of(policy, original.unwrap_or_default().into());
        StoredDecision {
            policy: Cow::from(&id.name),
            pack: Cow::from(&id.pack),
            ruleset: id.ruleset,
            decided_us: entry.at_us,
            at_us: entry.at_us,
            event: values,
            columns: Cow::from(&event.columns),
            observations: Cow::default(),
            evaluation,
            extras: DecisionExtras::default(),
        }
    }

    /// Evaluates the rules, and calls `visit` for each event in the period. The events that are not
    /// `is_wanted` may be skipped.
    fn replay(
        &self,
        is_wanted: &dyn Fn(usize) -> bool,
        progress: &mut dyn Progress,
        rejected: &mut Vec<Rejection>,
        visit: &mut dyn FnMut(usize, &Replayed<'_>) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        let mut state = State::new(self)?;
        let mut values = Vec::new();
        let mut visited = 0_u64;
        let first = if self.histories.is_some() { self.selected.start } else { 0 };
        progress.begin("evaluating", Some((self.selected.end - first) as u64));

        for (index, entry) in self.log.entries.iter().enumerate().skip(first) {
            progress.step()?;
            if self.histories.is_some() && !is_wanted(index) {
                continue;
            }

            state.advance(entry.at_us)?;

            let policy = self.log.policy(entry);
            let mut decided = self.identified(index, take(&mut values));
            let origin = match &self.histories {
                Some(histories) => Origin::Prebuilt { histories, index },
                None => Origin::File,
            };
            match state.sandbox.replay(policy, &mut decided, origin).map_err(|error| failure(entry, error))? {
                ReplayOutcome::Decided(evaluation) => {
                    if self.histories.is_none() {
                        state.schedule(index, &evaluation.action);
                    }
                    if index >= self.selected.start {
                        let label = self.log.labels.get(entry.label);
                        visit(index, &state.sandbox.replayed(policy, &decided, label, &evaluation))?;
                        visited += 1;
                    }

                    values = take(&mut decided.decision.event);
                    state.sandbox.reclaim(decided, evaluation);
                }
                ReplayOutcome::Rejected(Abort::Write(error)) => {
                    rejected.push((entry.location, error.message(self.catalog)))
                }
                ReplayOutcome::Rejected(error) => rejected.push((entry.location, error.to_string())),
                ReplayOutcome::Copied => unreachable!("only stored decisions are copied"),
            }
        }

        if visited == 0 { Err(Abort::user("all events in the period were rejected")) } else { Ok(()) }
    }

    /// Runs a backtest. Events that violate a constraint are added to `rejected`.
    ///
    /// # Errors
    ///
    /// Fails if an event exceeds the evaluation budget, or if `progress` cancels the run.
    pub fn backtest(
        &self,
        ranking: RankingOptions,
        progress: &mut dyn Progress,
        rejected: &mut Vec<Rejection>,
    ) -> Result<BacktestResult, Abort> {
        let pack = &self.log.policies[0].id.pack;
        let period = i64::MIN..i64::MAX;
        let backtest =
            Backtest { pack, active: self.policies, candidate: None, reinstates: true, period, ranking };
        backtest.ranking.check(&self.log.policies)?;

        let scratch = &MemoryScratch::unlimited();
        let mut tallies: Vec<_> = self
            .log
            .policies
            .iter()
            .map(|policy| Measurements::new(policy, &backtest.ranking, scratch))
            .collect();
        self.replay(&|_| true, progress, rejected, &mut |index, event| {
            tallies[self.log.entries[index].policy as usize].record(event);
            Ok(())
        })?;

        let mut result = backtest.result(tallies);
        result.warnings.extend(self.warnings());
        Ok(result)
    }

    /// Splits the period into parts of up to `events` events for [`OfflineRun::export_part`]. Returns `None`
    /// if each event depends on the decisions before it.
    pub fn independent_parts(&self, set: &TrainingSet<'_>, events: usize) -> Option<Vec<Range<usize>>> {
        if self.histories.is_none() || !std::ptr::eq(set.policy, self.log.policies[0]) {
            return None;
        }

        let starts = self.selected.clone().step_by(events);
        Some(starts.map(|start| start..self.selected.end.min(start + events)).collect())
    }

    /// Produces the rows of one of the [`OfflineRun::independent_parts`], without evaluating any rule.
    pub fn export_part(
        &self,
        set: &TrainingSet<'_>,
        part: Range<usize>,
        sink: RowSink<'_>,
    ) -> Result<(), Abort> {
        let state = State::new(self)?;
        let program = &set.policy.logic.program;
        let mut values = Vec::new();
        let mut row = Vec::new();
        let mut observations = Observations::default();
        let histories = self.histories.as_deref().unwrap_or_default();

        for index in part {
            let entry = &self.log.entries[index];
            let decision = self.decision(entry, take(&mut values));
            let event = &decision.event;
            let inputs =
                PrebuiltInputs::new(set.policy, &state.sandbox.store, histories, index, event, entry.at_us);
            let observe = || program.observe_into(&mut observations, event, entry.at_us, &inputs);

            budget::limit(budget::EVENT_STEPS, observe).map_err(|error| failure(entry, error))?;
            set.fill(&mut row, event, entry.at_us, &observations, self.aftermath(entry, &decision))?;
            sink(&row)?;
            values = decision.event;
        }

        Ok(())
    }

    /// Produces all rows of a training set in time order. Fails like [`OfflineRun::backtest`].
    pub fn export(
        &self,
        set: &TrainingSet<'_>,
        progress: &mut dyn Progress,
        rejected: &mut Vec<Rejection>,
        sink: RowSink<'_>,
    ) -> Result<(), Abort> {
        let mut row = Vec::new();
        self.replay(&|_| true, progress, rejected, &mut |index, event| {
            if !std::ptr::eq(event.policy, set.policy) {
                return Ok(());
            }

            let entry = &self.log.entries[index];
            let aftermath = self.aftermath(entry, event.decision);
            set.fill(&mut row, &event.decision.event, entry.at_us, event.observations, aftermath)?;
            sink(&row)
        })?;

        if row.is_empty() { Err(set.no_events()) } else { Ok(()) }
    }

    /// Samples the events in the period. Fails like [`OfflineRun::backtest`].
    pub fn sample(
        &self,
        examples: &mut Examples<'_>,
        progress: &mut dyn Progress,
        rejected: &mut Vec<Rejection>,
    ) -> Result<(), Abort> {
        let labels = (0..=self.log.labels.texts.len() as u32).map(|number| self.log.labels.get(number));
        let means_fraud = Vec::from_iter(labels.map(|label| examples.policy.event.is_fraud(label)));
        let is_fraud = |index: usize| means_fraud[self.log.entries[index].label as usize];

        // Knowing the rates in advance avoids evaluating the events that are not sampled.
        let frauds = self.selected.clone().filter(|index| is_fraud(*index)).count();
        examples.sampler.expect(self.selected.len() - frauds, frauds);
        let is_admitted = |index: usize| examples.sampler.admits(index as u64, is_fraud(index)).is_some();
        let is_wanted = Vec::from_iter((0..self.selected.end).map(is_admitted));

        self.replay(&|index| is_wanted[index], progress, rejected, &mut |index, event| {
            examples.add(index as u64, event)
        })
    }

    fn aftermath<'a>(&'a self, entry: &Entry, decision: &'a StoredDecision<'_>) -> Aftermath<'a> {
        let label = self.log.labels.get(entry.label);
        Aftermath {
            action: &decision.evaluation.action,
            label,
            known_us: (entry.known_us != NEVER_US).then_some(entry.known_us),
            evidence: Evidence::new(self.log.policy(entry), decision, label, self.clock),
        }
    }
}

fn failure(entry: &Entry, error: impl std::fmt::Display) -> Abort {
    Abort::user(format!("cannot evaluate the event on line {}: {error}", entry.location.line))
}
