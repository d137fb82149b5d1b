//! Backtests, which reevaluate past events.
//!
//! A backtest replays the recorded history into an empty private store using the production evaluation code.
//! Each event therefore sees windows, lists, labels and ledgers as they were at the time, and a changed
//! decision affects the events after it.
//!
//! Single-partition policies are replayed one partition at a time, which needs much less memory. The
//! private store moves its history tables to temporary files as they grow.

use crate::{
    HistorySnapshot, Labels, NestedProgress, Period, Progress,
    changes::Baseline,
    chronology::{Change, Chronology, PastDecision, SharedHistory},
    gaps::Gaps,
    import,
    label_replay::{LabelReplay, LabelSchedule},
    metrics::{Comparison, Sample},
    policies_with_decisions,
    replay::{Origin, ReplayOutcome, Replayed, Sandbox, StoredOrigin},
    results::{BacktestResult, PolicyBacktest},
    scope,
    scores::{Observed, RankingOptions, Scores},
    spill::{Scratch, Sorted, Sorter, ordered},
    undecided::undecided_rows,
};
use rustc_hash::{FxHashMap, FxHashSet};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateActiveLedgers, TollgateLedgers, TollgateLedgersRef, TollgateLists},
    transaction::Outcome,
};
use tollgate_rules::{
    CompiledCatalog, Policies, Policy, hex,
    model::{self, Ruleset},
    runtime::{
        backlog_entries,
        guards::{self, ByRule},
        ledgers::{self, EntryState},
        lists,
        stored_decision::{DecisionHeader, IdentifiedDecision, StoredDecision},
        system_tables::id_of,
        unflagged::EventRows,
    },
};
use tollgate_schema::{
    catalog::{TableDef, TableId},
    record::{column_value, default_value, encode_row},
    row::{RowBuf, RowRef},
    timestamp::MICROS_PER_DAY,
    value::Value,
};
use tollgate_storage::{Extent, RowPrefetch, WriteError, dynamic, prefetch_bytes, typed::Access};

/// The parameters of a backtest.
pub struct Backtest<'a> {
    pub pack: &'a str,
    pub active: &'a Policies,
    /// The catalog with the new rules. If `None`, each event is evaluated with the rules that originally
    /// decided it.
    pub candidate: Option<&'a CompiledCatalog>,
    /// Whether to reinstate demoted rules, like a deployment with `--reinstate`.
    pub reinstates: bool,
    pub period: Period,
    pub ranking: RankingOptions,
}

/// The state of one policy during a backtest on a server.
struct PolicyResults<'a> {
    policy: &'a Policy,
    /// The rules that a deployment would leave demoted.
    demoted: Vec<&'a str>,
    labels: Labels,
    measurements: Measurements<'a>,
}

/// A callback for each event in the period. It may add the event to the measurements of its policy.
type Consumer<'c> = &'c mut dyn FnMut(&Replayed<'_>, &mut Measurements<'_>) -> Result<(), Abort>;

/// The metrics of one policy in a backtest, whether on a server or offline.
pub(crate) struct Measurements<'a> {
    policy: &'a Policy,
    pub(crate) comparison: Comparison,
    /// The number of decisions with any difference, such as in the score, reasons or matched rules.
    pub(crate) differing: u64,
    pub(crate) scores: Scores,
}

impl<'a> Measurements<'a> {
    pub(crate) fn new(
        policy: &'a Policy,
        ranking: &RankingOptions,
        scratch: &Rc<dyn Scratch>,
    ) -> Measurements<'a> {
        Measurements {
            policy,
            comparison: Comparison::default(),
            differing: 0,
            scores: Scores::new(ranking, scratch),
        }
    }

    pub(crate) fn record(&mut self, event: &Replayed<'_>) {
        let Replayed { policy, id, decision, label, evidence, evaluation, observations } = *event;
        let sample = Sample::new(policy, id, decision, label, evidence);
        let original = &decision.evaluation;
        let observed = Observed { policy, event: &decision.event, at_us: decision.at_us, observations };
        self.scores.add(&sample, evaluation, evaluation.outcome, Some(observed));
        if original.outcome == Outcome::None {
            self.comparison.after.add(&sample, evaluation.outcome, &evaluation.rules);
            return;
        }

        self.comparison.add(&sample, evaluation.outcome, &evaluation.action, &evaluation.rules);

        // A file has only the action of a decision, and the control group replaces some of its fields.
        let is_from_file = *original == import::evaluation_of(policy, Cow::from(&*original.action));
        let differs = if is_from_file || decision.is_in_control_group() {
            evaluation.action != decision.ruling().1
        } else {
            evaluation != original
        };
        self.differing += u64::from(differs);
    }
}

/// The row count below which the time to copy the rows is negligible.
const NEGLIGIBLE_ROWS: usize = 10_000;

impl Backtest<'_> {
    /// Runs the backtest. docs/guides/rule-lifecycle.md describes the result.
    ///
    /// # Errors
    ///
    /// Fails if the period has no events, a decision cannot be replayed, or `progress` cancels the run.
    pub fn run(
        &self,
        snapshot: &HistorySnapshot<'_>,
        progress: &mut dyn Progress,
    ) -> Result<BacktestResult, Abort> {
        Ok(self.compare(snapshot, progress, Baseline::Recorded, false)?.0)
    }

    /// Runs the backtest. If `is_ordered`, `consumer` receives the events in the order of their decisions.
    pub(crate) fn replay(
        &self,
        snapshot: &HistorySnapshot<'_>,
        progress: &mut dyn Progress,
        is_ordered: bool,
        consumer: Consumer<'_>,
    ) -> Result<BacktestResult, Abort> {
        let all = self.candidate.map_or_else(|| self.active.clone(), CompiledCatalog::policies);
        let policies = policies_with_decisions(&all, self.pack)?;
        self.ranking.check(&policies)?;

        let snapshot = &self.prune(snapshot, &policies, progress)?;
        let shared = SharedHistory::new(snapshot, &policies, &self.period, progress)?;
        let mut tallies: Vec<_> =
            policies.iter().map(|policy| self.tally(policy, &snapshot.scratch)).collect();
        let mut gaps = Gaps { is_pruned: !snapshot.ranges.is_empty(), ..Gaps::default() };

        if !is_ordered && self.can_replay_per_partition(snapshot, &policies, &shared) {
            progress.begin("judging", Some(snapshot.decisions(&policies) as u64));
            for partition in snapshot.partitions() {
                let replay = self.prepare(
                    &partition,
                    &shared,
                    &mut tallies,
                    &mut gaps,
                    &mut NestedProgress(progress),
                )?;

                progress.advance((partition.decisions(&policies) - replay.chronology.count) as u64)?;
                replay.run(&mut tallies, &mut gaps, progress, consumer)?;
            }
        } else {
            let replay = self.prepare(snapshot, &shared, &mut tallies, &mut gaps, progress)?;
            progress.begin("judging", Some(replay.chronology.count as u64));
            replay.run(&mut tallies, &mut gaps, progress, consumer)?;
        }

        // An empty table has no values that could come from the future.
        gaps.current_values
            .retain(|(table, _), _| snapshot.catalog().find(table).is_some_and(|id| snapshot.count(id) > 0));

        let mut result = self.result(tallies.into_iter().map(|tally| tally.measurements).collect());
        result.warnings.extend(gaps.check(self.pack, self.candidate.is_none())?);
        result.warnings.extend(policies.iter().filter_map(|policy| {
            let columns = policy.event.changed_inputs(&self.active.get(self.pack, &policy.id.name)?.event)?;
            Some(format!(
                "{} computes {columns} differently than the active policy, but this backtest used the \
                 stored values; to test [event.inputs], backtest a file with --events",
                policy.id.name
            ))
        }));

        Ok(result)
    }

    /// Returns a snapshot without the events that cannot affect those in the period.
    fn prune<'v>(
        &self,
        snapshot: &HistorySnapshot<'v>,
        policies: &[&Policy],
        progress: &mut dyn Progress,
    ) -> Result<HistorySnapshot<'v>, Abort> {
        let in_period = snapshot.during(self.active, policies, &self.period);
        if in_period.ranges.is_empty() {
            return Ok(in_period);
        }

        let mut rulesets = FxHashSet::default();
        if self.candidate.is_none() {
            progress.begin("reading decisions", Some(in_period.decisions(policies) as u64));
            in_period.visit_decisions(policies, progress, |_, decision| {
                rulesets.insert(decision.ruleset);
                Ok(())
            })?;
        }

        let historical = rulesets.into_iter().filter_map(|ruleset| snapshot.policies(self.pack, ruleset));
        let historical = Vec::from_iter(historical.flatten().filter(Policy::stores_decisions));
        let readers = Vec::from_iter(policies.iter().copied().chain(&historical));
        let catalog = self.candidate.map_or(snapshot.catalog(), |candidate| candidate);

        let times = match scope::reach_us(catalog, &readers) {
            Some(reach_us) => {
                self.period.start.saturating_sub(reach_us)..self.period.end.saturating_add(reach_us)
            }
            None => i64::MIN..i64::MAX,
        };
        Ok(snapshot.during(self.active, policies, &times))
    }

    fn tally<'p>(&self, policy: &'p Policy, scratch: &Rc<dyn Scratch>) -> PolicyResults<'p> {
        let active = if self.reinstates { None } else { self.active.get(self.pack, &policy.id.name) };
        let demoted = active
            .iter()
            .flat_map(|known| guards::demoted_in(&policy.logic, known))
            .map(|(rule, _)| &*policy.logic.rules[rule].name);
        let measurements = Measurements::new(policy, &self.ranking, scratch);
        PolicyResults { policy, demoted: demoted.collect(), labels: Labels::default(), measurements }
    }

    /// Returns whether replaying each partition separately is possible and worthwhile. Each replay needs a
    /// copy of all lists and replicated tables. Returns false without a `candidate`, because the backtest
    /// then uses historical rulesets, which are not known until all decisions have been read.
    fn can_replay_per_partition(
        &self,
        snapshot: &HistorySnapshot<'_>,
        policies: &[&Policy],
        shared: &SharedHistory,
    ) -> bool {
        let Some(candidate) = self.candidate else { return false };
        let key_of = |table: &TableDef| table.partition_column.map(|key| table.columns[key].name.clone());

        let mut shared_rows = shared.list_changes;
        for id in tables_read(policies).into_iter().chain(policies.iter().map(|policy| policy.event.table)) {
            let Some(known) = snapshot.catalog().find(&candidate.table(id).name) else { continue };
            // The rows are distributed by the current partitioning column, so the candidate must use the same
            // one.
            if key_of(snapshot.catalog().table(known)) != key_of(candidate.table(id)) {
                return false;
            }
            if snapshot.catalog().is_replicated(known) {
                shared_rows += snapshot.count(known);
            }
        }

        let repeated_rows = shared_rows * (snapshot.snapshots.len() - 1);
        policies.iter().all(|policy| policy.trigger.is_local)
            && repeated_rows <= NEGLIGIBLE_ROWS.max(snapshot.decisions(policies) / 4)
    }

    /// Loads the data for replaying the partitions in `snapshot`, and stores the event labels in `tallies`.
    fn prepare(
        &self,
        snapshot: &HistorySnapshot<'_>,
        shared: &SharedHistory,
        tallies: &mut [PolicyResults<'_>],
        gaps: &mut Gaps,
        progress: &mut dyn Progress,
    ) -> Result<Replay, Abort> {
        let policies: Vec<_> = tallies.iter().map(|tally| tally.policy).collect();
        let chronology =
            Chronology::new(snapshot, shared, &policies, &self.period, self.candidate.is_none(), progress)?;
        let historical = self.historical_policies(snapshot, &chronology)?;

        for tally in tallies {
            tally.labels = snapshot.labels(tally.policy, progress)?;
        }

        let catalog = self.candidate.map_or(snapshot.catalog(), |candidate| candidate);
        let readers: Vec<&Policy> = policies.iter().copied().chain(historical.values().flatten()).collect();
        let mut sandbox = Sandbox::new(catalog, &readers, &snapshot.scratch, snapshot.clock);

        // Initial list entries also apply to events that predate the list.
        if self.candidate.is_some() {
            lists::create_missing(&mut sandbox.store, &self.initial_lists(&policies, &chronology), 0)?;
        }

        let other_rows = sandbox.load(snapshot, &readers, &chronology, gaps, progress)?;
        let reads_labels = readers.iter().any(|policy| !policy.sources.labeled.is_empty());

        gaps.stored += chronology.count;
        gaps.imported += chronology.imported;
        gaps.has_events_in_period |= !chronology.rulesets.is_empty();
        if reads_labels {
            gaps.without_label_time += chronology.without_label_time;
        }

        let labels = LabelSchedule::new(snapshot, &chronology, reads_labels, progress)?;
        Ok(Replay { chronology, other_rows, historical, sandbox, labels, reads_labels })
    }

    /// Returns the lists with their initial entries. A deployment does not add new initial entries to an
    /// existing list, so those are omitted.
    fn initial_lists(
        &self,
        policies: &[&Policy],
        chronology: &Chronology,
    ) -> Vec<tollgate_rules::model::ListUse> {
        let mut first_us = BTreeMap::<&str, BTreeMap<&str, Option<i64>>>::new();
        for list in policies.iter().flat_map(|policy| &policy.sources.lists) {
            let entries = list.initial_entries.iter().map(String::as_str).chain([model::LIST_MARKER]);
            first_us.entry(&list.name).or_default().extend(entries.map(|entry| (entry, None)));
        }

        for (at_us, bytes) in chronology.changes() {
            if let Change::List { list, entry, .. } = Change::read(&bytes)
                && let Some(first) = first_us.get_mut(list).and_then(|entries| entries.get_mut(entry))
            {
                first.get_or_insert(at_us);
            }
        }

        let listed_us = |list: &str, entry: &str| first_us[list][entry];
        let mut lists: Vec<_> = policies.iter().flat_map(|policy| policy.sources.lists.clone()).collect();

        for list in &mut lists {
            if let Some(created_us) = listed_us(&list.name, model::LIST_MARKER) {
                list.initial_entries.retain(|entry| listed_us(&list.name, entry) == Some(created_us));
            }
        }

        lists
    }

    fn historical_policies(
        &self,
        snapshot: &HistorySnapshot<'_>,
        chronology: &Chronology,
    ) -> Result<FxHashMap<Ruleset, Vec<Policy>>, Abort> {
        if self.candidate.is_some() {
            return Ok(FxHashMap::default());
        }

        let compile = |ruleset: &Ruleset| {
            let error = || {
                Abort::user(format!(
                    "ruleset {ruleset} is incompatible with the current tables, or its model was removed; \
                     choose a period that starts after it was replaced"
                ))
            };

            let policies = snapshot.policies(self.pack, *ruleset).ok_or_else(error)?;
            Ok((*ruleset, policies.into_iter().filter(Policy::stores_decisions).collect()))
        };

        chronology.rulesets.iter().map(compile).collect()
    }

    pub(crate) fn result(&self, tallies: Vec<Measurements<'_>>) -> BacktestResult {
        let mut policies = Vec::new();
        let mut guards = ByRule::new();
        let mut warnings = Vec::new();
        for Measurements { policy, mut comparison, differing, scores } in tallies {
            let name = &policy.id.name;
            let before = comparison.before.decisions();
            let after = comparison.after.decisions();
            if (1..after).contains(&before) {
                warnings.push(format!("{name}: the baseline covers only {before} of {after} events"));
            }

            comparison.after.include(policy);
            let expected = self.expected_declines(policy, &comparison);
            if !expected.is_empty() {
                guards.insert(name.clone(), expected);
            }

            policies.push(PolicyBacktest {
                comparison: comparison.result(),
                policy: policy.id.name.clone(),
                differing,
                scores: scores.finish(policy, comparison.after.period_days()),
                has_baseline: before > 0,
                review_capacity: policy.outputs.reviews_per_day,
            });
        }

        BacktestResult { id: None, pack: self.pack.to_string(), policies, guards, warnings }
    }

    /// Returns the declines per million decisions for each rule that can be guarded.
    fn expected_declines(&self, policy: &Policy, comparison: &Comparison) -> BTreeMap<String, u32> {
        let rate = |name: &str| {
            (comparison.after.rule(name).declines * 1_000_000).checked_div(comparison.after.decisions())
        };
        let rules = guards::guardable_rules(policy, self.active).into_iter();
        rules.filter_map(|rule| Some((rule.to_string(), rate(rule)? as u32))).collect()
    }
}

/// The rows without a decision that are inserted during the replay, by time and table.
struct OtherRows {
    /// The rows whose arrival time is known.
    arrived: Sorted<3>,
    /// The other rows of histories, which are assumed to have arrived at their own timestamps.
    dated: Sorted<3>,
}

/// The history of one or more partitions, prepared for replay.
struct Replay {
    chronology: Chronology,
    other_rows: OtherRows,
    /// The historical policies, used if there is no candidate.
    historical: FxHashMap<Ruleset, Vec<Policy>>,
    sandbox: Sandbox,
    labels: LabelSchedule,
    reads_labels: bool,
}

impl Replay {
    /// Replays the history, and reports one progress step per decision.
    fn run(
        mut self,
        tallies: &mut [PolicyResults<'_>],
        gaps: &mut Gaps,
        progress: &mut dyn Progress,
        consumer: Consumer<'_>,
    ) -> Result<(), Abort> {
        let chronology @ Chronology { end, .. } = &self.chronology;
        let policies: Vec<_> = tallies.iter().map(|tally| tally.policy).collect();
        let mut changes = chronology.changes().peekable();
        let mut arrived = self.other_rows.arrived.iter().peekable();
        let mut dated = self.other_rows.dated.iter().peekable();
        let mut labels = LabelReplay::new(&self.labels, &policies);
        let mut decisions =
            chronology.decisions().take_while(|decision| Some(decision.position) <= *end).peekable();
        let mut left = chronology.count;

        while decisions.peek().is_some() {
            let batch = Vec::from_iter(decisions.by_ref().take(RowPrefetch::KEYS));
            self.sandbox.prefetch(&batch, &policies)?;
            self.sandbox.expire_entries(policies[0], batch[0].decided_us());
            left -= batch.len();
            for decision in &batch {
                progress.step()?;
                while let Some((at_us, change)) = changes.next_if(|(at_us, _)| *at_us < decision.decided_us())
                {
                    progress.advance(0)?;
                    self.sandbox.apply(Change::read(&change), at_us, &policies)?;
                }

                // An event that is dated ahead of the clock has seen the rows up to its own time.
                let until_us = match dated.peek() {
                    Some(_) => DecisionHeader::read(decision.bytes())?.at_us.max(decision.decided_us()),
                    None => decision.decided_us(),
                };
                while let Some(([_, table, _], row)) = dated
                    .next_if(|(key, _)| key[0] <= ordered(until_us))
                    .or_else(|| arrived.next_if(|(key, _)| key[0] < ordered(decision.decided_us())))
                {
                    progress.advance(0)?;
                    self.sandbox.insert_encoded(table as TableId, &row)?;
                }

                if self.reads_labels && decision.is_in_period() {
                    labels.advance(decision)?;
                    while labels.write_next(&mut self.sandbox.store)? {
                        progress.advance(0)?;
                        self.sandbox.commit();
                    }
                }

                let tally = &mut tallies[decision.policy()];
                self.sandbox.decide(decision, tally, &self.historical, &labels, consumer).map_err(
                    |error| Abort::user(format!("cannot replay decision {}: {error}", hex(&decision.id()))),
                )?;
            }
        }

        for (&(table, column), events) in &self.sandbox.unrecorded {
            let table = self.sandbox.store.catalog().table(table);
            let names = (table.name.clone(), table.columns[column].name.clone());
            *gaps.current_values.entry(names).or_default() += events;
        }

        progress.advance(left as u64)
    }
}

/// The operations that only a replay of stored decisions needs.
impl Sandbox {
    /// Prefetches the data for the next decisions.
    fn prefetch(&self, next: &[PastDecision<'_>], policies: &[&Policy]) -> Result<(), Abort> {
        const EXTENT: Extent = Extent { newest_rows: 32, has_strings: false };

        let mut rows = RowPrefetch::default();
        for decision in next {
            prefetch_bytes(&decision.entry);
        }

        for decision in next {
            let policy = policies[decision.policy()];
            rows.add(&self.store, policy.event.table, decision.key_tag(policy)?, EXTENT);
        }

        rows.run();
        Ok(())
    }

    /// Copies the rows that rules read but that no replayed decision writes. The rows of histories are
    /// returned instead, because an earlier decision would take them for events that had overtaken it.
    /// `policies` must start with the policies of `chronology`.
    fn load(
        &mut self,
        snapshot: &HistorySnapshot<'_>,
        policies: &[&Policy],
        chronology: &Chronology,
        gaps: &mut Gaps,
        progress: &mut dyn Progress,
    ) -> Result<OtherRows, Abort> {
        progress.begin("reading other rows", None);
        let mut arrived = Sorter::new(&snapshot.scratch);
        let mut dated = Sorter::new(&snapshot.scratch);
        let read = tables_read(policies);
        let written = BTreeSet::from_iter(policies.iter().map(|policy| policy.event.table));
        for &id in read.union(&written) {
            let Some(source) = snapshot.catalog().find(&self.store.catalog().table(id).name) else {
                continue;
            };

            let writer = policies.iter().find(|policy| policy.event.table == id);
            let undecided = writer
                .map(|policy| undecided_rows(snapshot, source, policy, policies, chronology, progress))
                .transpose()?;
            let count = undecided.as_ref().map(|rows| rows.iter().count());

            gaps.undecided_rows += count.unwrap_or(0);
            if !read.contains(&id) || count.unwrap_or_else(|| snapshot.count(source)) == 0 {
                continue;
            }

            let rows = snapshot.rows(source);
            let source = snapshot.catalog().table(source);
            if policies.iter().flat_map(|policy| &policy.sources.labeled).any(|read| read.path.table == id) {
                gaps.copied_labels.insert(source.name.clone());
            }

            let target = self.store.catalog().table(id).visible().to_vec();
            let columns: Vec<_> = target.iter().map(|column| (source.column(&column.name), column)).collect();
            let event_rows = writer.and_then(|policy| EventRows::new(policy, snapshot.catalog()));
            let time_offset = history_time_offset(policies, id);
            let mut wanted = undecided.as_ref().map(|rows| rows.iter().peekable());

            for (index, row) in (0..).zip(rows) {
                progress.step()?;
                if wanted.as_mut().is_some_and(|rows| rows.next_if(|(key, _)| *key == [index]).is_none()) {
                    continue;
                }

                let row = row.row();
                let values = columns.iter().map(|(index, column)| {
                    index.map_or_else(|| default_value(column, 0), |index| column_value(source, row, index))
                });
                let values = Vec::from_iter(values);

                // The rows that predate the arrival column have the time at which it was added.
                let arrival_us = event_rows.as_ref().map(|rows| rows.arrival_us(row));
                let arrival_us = arrival_us.filter(|arrival_us| {
                    chronology.first_unflagged_us.is_some_and(|first_us| *arrival_us > first_us)
                });
                let (queue, time_us, RowBuf { fixed, tail }) = match (arrival_us, time_offset) {
                    (Some(arrival_us), _) => {
                        // Procedures write such rows routinely, as the metro does for exits.
                        gaps.undecided_rows -= 1;
                        (&mut arrived, arrival_us, self.encode(id, &values, arrival_us)?)
                    }
                    (None, Some(offset)) => {
                        let row = self.encode(id, &values, 0)?;
                        (&mut dated, row.as_ref().integer(offset, 8), row)
                    }
                    (None, None) => {
                        dynamic::insert(&mut self.store, id, &values, 0)?;
                        self.commit();
                        continue;
                    }
                };
                queue.insert([ordered(time_us), id.into(), queue.inserts()], &[&fixed, &tail]);
            }
        }

        Ok(OtherRows { arrived: arrived.finish(), dated: dated.finish() })
    }

    fn encode(&self, table: TableId, values: &[Value], now_us: i64) -> Result<RowBuf, Abort> {
        let mut row = RowBuf::default();
        encode_row(self.store.catalog().table(table), values, now_us, &mut row.fixed, &mut row.tail)
            .map_err(|error| Abort::Row(error.to_string()))?;
        Ok(row)
    }

    fn insert_encoded(&mut self, table: TableId, bytes: &[u8]) -> Result<(), Abort> {
        let (fixed, tail) = bytes.split_at(self.store.catalog().table(table).layout.fixed_width);
        match self.store.insert(table, RowRef { fixed, tail }) {
            // A replayed decision has the same key if this row replaced that decision's.
            Err(WriteError::Duplicate { .. }) => {}
            inserted => drop(inserted?),
        }

        self.commit();
        Ok(())
    }

    /// Frees the list and ledger entries that no later decision can read. They are retained for an extra
    /// week, for which a paused import can hold list entries on the server.
    pub(crate) fn expire_entries(&mut self, policy: &Policy, now_us: i64) {
        const ROWS_MAX: usize = 1000;

        for table in [TollgateLists::ID, TollgateActiveLedgers::ID] {
            self.store.expire(
                policy.sources.system_tables.table_id(table),
                now_us - 7 * MICROS_PER_DAY,
                ROWS_MAX,
            );
        }
    }

    fn apply(&mut self, change: Change<'_>, at: i64, policies: &[&Policy]) -> Result<(), Abort> {
        self.expire_entries(policies[0], at);

        let tables = &policies[0].sources.system_tables;
        let tx = &mut tables.tx(&mut self.store, at);
        match change {
            Change::Unlist { list, entry } => {
                tx.tollgate_lists().delete(list, entry)?;
                backlog_entries::remove(tx, list, entry)?;
            }
            Change::List { list, entry, since, until } => {
                // Only the entries of rules have a start. It does not matter which decision added them.
                let author = since.map(|_| lists::author_of(&Default::default()));
                tx.tollgate_lists().upsert(TollgateLists {
                    list,
                    entry,
                    until,
                    reason: None,
                    author: author.as_deref(),
                    at,
                    retained_until: until
                        .map(|until| since.map_or(until.max(at), |since| at + until - since)),
                })?;
            }
            Change::BacklogEntry(row) => {
                tx.tollgate_backlog_entries().upsert(backlog_entries::fields(row))?;
            }
            Change::Revocation(row) => {
                let entry = TollgateLedgersRef::from(row);

                // Match by timestamp and decision, because renaming a rule changes its entry IDs.
                let has_same_origin = |other: &TollgateLedgersRef<'_>| {
                    other.at() == entry.at() && other.decision() == entry.decision()
                };
                let all = ledgers::entries(
                    tx.store(),
                    tables.table_id(TollgateLedgers::ID),
                    entry.ledger(),
                    entry.holder(),
                    ledgers::given_us(&entry),
                );

                let candidates = all.filter(|other| has_same_origin(other) && other.revoked_at().is_none());
                if let Some(id) = candidates.map(|other| id_of(other.id())).max_by_key(|id| id == entry.id())
                {
                    ledgers::set_state(tx, &id, EntryState::Revoked, None, None)?;
                }
            }
            // Ignore duplicate-key errors. If the entry came from a delayed rule that is no longer delayed,
            // the replayed decision has already added it.
            Change::LedgerEntry(row) => {
                let _ = tx.store_mut().insert(tables.table_id(TollgateLedgers::ID), row);

                // A revocation is a later change of its own.
                let id = TollgateLedgersRef::from(row).id();
                tx.tollgate_ledgers().update(id, |entry| entry.set_revoked_at(None))?;
                ledgers::copy_to_active(tx, id)?;
            }
        }

        self.commit();
        Ok(())
    }

    fn decide(
        &mut self,
        past_decision: &PastDecision<'_>,
        tally: &mut PolicyResults<'_>,
        historical: &FxHashMap<Ruleset, Vec<Policy>>,
        labels: &LabelReplay<'_>,
        consumer: Consumer<'_>,
    ) -> Result<(), Abort> {
        let mut decided = IdentifiedDecision {
            id: past_decision.id(),
            decision: StoredDecision::read(past_decision.bytes())?,
        };
        let decision = &mut decided.decision;
        let original_policy = historical
            .get(&decision.ruleset)
            .into_iter()
            .flatten()
            .find(|policy| policy.id.name == decision.policy);
        let policy = original_policy.unwrap_or(tally.policy);
        decision.adapt_to(&policy.event);

        let origin = Origin::Stored(StoredOrigin {
            now_us: past_decision.decided_us(),
            is_in_period: past_decision.is_in_period(),
            is_verification: !historical.is_empty(),
            demoted: original_policy.is_none().then_some(&tally.demoted),
            labels,
        });
        let evaluation = match self.replay(policy, &mut decided, origin)? {
            ReplayOutcome::Decided(evaluation) => evaluation,
            ReplayOutcome::Copied => return Ok(()),
            ReplayOutcome::Rejected(error) => return Err(error),
        };

        let label = tally.labels.get(&decided.id, &decided.decision.event[policy.home()]);
        consumer(&self.replayed(policy, &decided, label.as_deref(), &evaluation), &mut tally.measurements)?;
        self.reclaim(decided, evaluation);
        Ok(())
    }
}

/// Returns the offset of a table's time column, if rules read the table only as a history.
fn history_time_offset(policies: &[&Policy], table: TableId) -> Option<usize> {
    let mut entities = policies.iter().flat_map(|policy| &policy.sources.entities);
    let history =
        entities.clone().flat_map(|entity| &entity.histories).find(|history| history.table == table)?;
    entities.all(|entity| entity.row != Some(table)).then_some(history.time_offset)
}

pub(crate) fn tables_read(policies: &[&Policy]) -> BTreeSet<TableId> {
    policies.iter().flat_map(|policy| policy.tables_read()).collect()
}
