//! A *back-test* judges the past again. It begins with an empty store of its own and replays the chronology
//! into it with the code that decides, so windows, lists, labels and ledgers are as they were at each event;
//! and what the rules decide otherwise is the history of the events that follow.
//!
//! Rules that keep to their event's partition are replayed one partition after the other. That takes a
//! fraction of the memory.

use super::{
    HistorySnapshot, Labels, NestedProgress, Period, Progress,
    chronology::{Change, Chronology, MarksDigest, PastDecision, SharedHistory, event_mark, paced},
    deciding,
    metrics::{Comparison, Sample},
};
use crate::{
    CompiledCatalog, Policies, Policy, hex,
    model::{self, Rule, Ruleset},
    runtime::{
        buffers::Buffers,
        evaluation,
        guards::{self, ByRule},
        inputs::{StoreInputs, Stores},
        labels,
        ledgers::{self, EntryState},
        lists, output_rows,
        side_effects::{self, set_columns},
        stored_decision::{IdentifiedDecision, StoredDecision},
        suppression,
        system_tables::{Partitions, id_of},
    },
};
use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::{Value as Json, json};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateLedgers, TollgateLedgersRef, TollgateLists},
    interrupt::Checkpoint,
};
use tollgate_schema::{
    catalog::{TableDef, TableId},
    record::{column_value, default_value},
    row::RowRef,
    value::Value,
};
use tollgate_storage::{Extent, RowPrefetch, Store, WriteError, dynamic, prefetch_bytes, typed::Access};

/// What is to be tried.
pub struct Backtest<'a> {
    pub pack: &'a str,
    pub in_force: &'a Policies,
    /// The catalogue with the new rules. `None`: each event is judged by the rules of its time.
    pub candidate: Option<&'a CompiledCatalog>,
    /// Demoted rules count again, as in a deployment that asks for that.
    pub reinstates: bool,
    pub period: Period,
}

/// The accumulated backtest results of one policy.
struct PolicyResults<'a> {
    policy: &'a Policy,
    /// The rules that a deployment would leave demoted.
    demoted: Vec<&'a str>,
    labels: Labels,
    comparison: Comparison,
    /// The number of decisions with any difference, such as in the score, reasons or rule hits.
    differing: u64,
    buffers: Buffers,
}

/// Nobody notices the time that so many take to be copied.
const FEW_ROWS: usize = 10_000;

impl Backtest<'_> {
    /// The result, as docs/guides/rule-lifecycle.md describes it.
    pub fn run(&self, past: &HistorySnapshot<'_>, progress: &mut dyn Progress) -> Result<Json, Abort> {
        let all = self.candidate.map_or_else(|| self.in_force.clone(), CompiledCatalog::policies);
        let policies = deciding(&all, self.pack)?;
        let common = SharedHistory::new(past, &policies, &self.period, progress)?;
        let mut trials: Vec<_> = policies.iter().map(|policy| self.trial(policy)).collect();
        if self.goes_by_partition(past, &policies, &common) {
            progress.begin("judging", Some(past.decisions() as u64));
            for partition in past.partitions() {
                let replay = self.prepare(&partition, &common, &mut trials, &mut NestedProgress(progress))?;
                progress.advance((partition.decisions() - replay.chronology.decisions.len()) as u64)?;
                replay.run(&mut trials, progress)?;
            }
        } else {
            let replay = self.prepare(past, &common, &mut trials, progress)?;
            progress.begin("judging", Some(replay.chronology.decisions.len() as u64));
            replay.run(&mut trials, progress)?;
        }
        Ok(self.result(trials))
    }

    fn trial<'p>(&self, policy: &'p Policy) -> PolicyResults<'p> {
        let in_force = self.in_force.get(self.pack, &policy.id.name).filter(|_| !self.reinstates);
        let demoted = in_force
            .iter()
            .flat_map(|known| guards::demoted_in(&policy.logic, known))
            .map(|(rule, _)| &*policy.logic.rules[rule].name);
        let (labels, comparison, buffers) = Default::default();
        PolicyResults { policy, demoted: demoted.collect(), labels, comparison, differing: 0, buffers }
    }

    /// Whether partitions can be replayed apart, and that pays: each needs all lists and replicated tables.
    /// Without a candidate they can't: which rules were in force shows only when all decisions are read.
    fn goes_by_partition(
        &self,
        past: &HistorySnapshot<'_>,
        policies: &[&Policy],
        common: &SharedHistory<'_>,
    ) -> bool {
        let Some(candidate) = self.candidate else { return false };
        let key_of = |table: &TableDef| table.partition_column.map(|key| table.columns[key].name.clone());
        let mut common_rows = common.lists.len();
        for id in tables_read(policies).into_iter().chain(policies.iter().map(|policy| policy.event.table)) {
            let Some(known) = past.catalog().find(&candidate.table(id).name) else { continue };
            // The rows lie as the present tables have put them.
            if key_of(past.catalog().table(known)) != key_of(candidate.table(id)) {
                return false;
            }
            common_rows += if past.catalog().is_replicated(known) { past.count(known) } else { 0 };
        }
        let repeated_rows = common_rows * (past.views.len() - 1);
        policies.iter().all(|policy| policy.trigger.is_local)
            && repeated_rows <= FEW_ROWS.max(past.decisions() / 4)
    }

    /// Reads all that the replay of some partitions needs. The trials get the labels of their events.
    fn prepare<'v>(
        &self,
        past: &HistorySnapshot<'v>,
        common: &SharedHistory<'v>,
        trials: &mut [PolicyResults<'_>],
        progress: &mut dyn Progress,
    ) -> Result<Replay<'v>, Abort> {
        let policies: Vec<_> = trials.iter().map(|trial| trial.policy).collect();
        let chronology = Chronology::new(past, common, &policies, &self.period, progress)?;
        let former = self.former_policies(past, &chronology)?;
        for trial in trials {
            trial.labels = past.labels(trial.policy, progress)?;
        }
        let catalog = self.candidate.map_or(past.catalog(), |candidate| candidate);
        let mut sandbox = Sandbox { store: Store::new(catalog.clone()), effects: Vec::new() };
        // A list begins with its first entries, also for events before it was made.
        if self.candidate.is_some() {
            lists::make(&mut sandbox.store, &self.lists_as_made(&policies, &chronology), 0)?;
        }
        let readers: Vec<&Policy> = policies.iter().copied().chain(former.values().flatten()).collect();
        sandbox.load(past, &readers, &chronology, progress)?;
        Ok(Replay { chronology, former, sandbox })
    }

    /// An entry that the pack names only now is not put on a list that is there, so it is left out here too.
    fn lists_as_made(&self, policies: &[&Policy], chronology: &Chronology<'_>) -> Vec<crate::model::ListUse> {
        let listed_us = |name: &str, wanted: &str| {
            let is_it = |change: &Change<'_>| matches!(*change, Change::List { list, entry, .. } if (list, entry) == (name, wanted));
            chronology.changes.iter().find(|(_, change)| is_it(change)).map(|(at_us, _)| *at_us)
        };
        let mut lists: Vec<_> = policies.iter().flat_map(|policy| policy.sources.lists.clone()).collect();
        for list in &mut lists {
            if let Some(made_us) = listed_us(&list.name, model::MADE) {
                list.first.retain(|entry| listed_us(&list.name, entry) == Some(made_us));
            }
        }
        lists
    }

    fn former_policies(
        &self,
        past: &HistorySnapshot<'_>,
        chronology: &Chronology<'_>,
    ) -> Result<FxHashMap<Ruleset, Vec<Policy>>, Abort> {
        let compile = |ruleset: &Ruleset| {
            let refusal = || {
                Abort::user(format!(
                    "ruleset {ruleset} does not fit today's tables: begin the period after it"
                ))
            };
            let policies = past.policies(self.pack, *ruleset).ok_or_else(refusal)?;
            Ok((*ruleset, policies.into_iter().filter(Policy::keeps_decisions).collect()))
        };
        chronology.rulesets.iter().filter(|_| self.candidate.is_none()).map(compile).collect()
    }

    fn result(&self, trials: Vec<PolicyResults<'_>>) -> Json {
        let (mut policies, mut guards) = (Vec::new(), ByRule::new());
        for PolicyResults { policy, mut comparison, differing, .. } in trials {
            comparison.after.include(policy);
            let expected = self.expected_declines(policy, &comparison);
            guards.extend((!expected.is_empty()).then(|| (policy.id.name.clone(), expected)));
            let mut shown = comparison.to_json();
            shown["policy"] = json!(policy.id.name);
            shown["differing"] = json!(differing);
            shown["review_capacity"] = json!(policy.outputs.reviews_a_day);
            policies.push(shown);
        }
        json!({ "pack": self.pack, "policies": policies, "guards": guards })
    }

    /// Of a million decisions, for the rules that can get a guard.
    fn expected_declines(&self, policy: &Policy, comparison: &Comparison) -> BTreeMap<String, u64> {
        let share = |name: &str| {
            (comparison.after.rule(name).declines * 1_000_000).checked_div(comparison.after.decisions())
        };
        let rules = guards::guardable_rules(policy, self.in_force).into_iter();
        rules.filter_map(|rule| Some((rule.to_string(), share(rule)?))).collect()
    }
}

/// The past of some partitions, ready to be judged again.
struct Replay<'v> {
    chronology: Chronology<'v>,
    /// The rules of the past, where there is no candidate.
    former: FxHashMap<Ruleset, Vec<Policy>>,
    sandbox: Sandbox,
}

impl Replay<'_> {
    /// Each decision of the chronology is a step.
    fn run(mut self, trials: &mut [PolicyResults<'_>], progress: &mut dyn Progress) -> Result<(), Abort> {
        let Chronology { decisions, changes, .. } = &self.chronology;
        let policies: Vec<_> = trials.iter().map(|trial| trial.policy).collect();
        let end = decisions.iter().rposition(|decision| decision.is_in_period).map_or(0, |last| last + 1);
        let mut changes = changes.iter().peekable();
        for (position, decision) in decisions[..end].iter().enumerate() {
            progress.step()?;
            if position % RowPrefetch::KEYS == 0 {
                self.sandbox.prefetch(&decisions[position..], &policies);
            }
            while let Some((at_us, change)) = changes.next_if(|(at_us, _)| *at_us < decision.decided_us) {
                progress.advance(0)?;
                self.sandbox.apply(change, *at_us, &policies, decisions)?;
            }
            let done = self.sandbox.decide(decision, &mut trials[usize::from(decision.policy)], &self.former);
            done.map_err(|error| {
                Abort::user(format!("decision {} can't be made again: {error}", hex(&decision.id())))
            })?;
        }
        progress.advance((decisions.len() - end) as u64)
    }
}

/// One store in the place of the partitions that are replayed.
struct Sandbox {
    store: Store,
    effects: Vec<u8>,
}

impl Sandbox {
    /// Nothing of it is ever undone or logged.
    fn commit(&mut self) {
        self.store.release_to(self.store.mark());
        self.effects.clear();
        self.store.drain_effects_into(&mut self.effects);
    }

    /// Asks for the memory that the next decisions need.
    fn prefetch(&self, next: &[PastDecision<'_>], policies: &[&Policy]) {
        const EXTENT: Extent = Extent { newest_rows: 32, has_strings: false };
        let mut rows = RowPrefetch::default();
        for decision in next.iter().take(RowPrefetch::KEYS) {
            prefetch_bytes(decision.strings);
            rows.add(&self.store, policies[usize::from(decision.policy)].event.table, decision.key, EXTENT);
        }
        rows.run();
    }

    /// Copies the rows that rules read and no decision has written. Windows see them by their own times.
    /// `policies` begins with those of the chronology.
    fn load(
        &mut self,
        past: &HistorySnapshot<'_>,
        policies: &[&Policy],
        chronology: &Chronology<'_>,
        progress: &mut dyn Progress,
    ) -> Result<(), Abort> {
        progress.begin("reading other rows", None);
        for id in tables_read(policies) {
            let Some(source) = past.catalog().find(&self.store.catalog().table(id).name) else { continue };
            let mut rows = match policies.iter().find(|policy| policy.event.table == id) {
                Some(policy) => undecided_rows(past, source, policy, policies, chronology, progress)?,
                None => past.rows(source).collect(),
            };
            let source = past.catalog().table(source);
            let target = self.store.catalog().table(id).visible().to_vec();
            let columns: Vec<_> = target.iter().map(|column| (source.column(&column.name), column)).collect();
            // A history is read newest first, and is quickest written oldest first.
            while let Some(row) = rows.pop() {
                progress.step()?;
                let values = columns.iter().map(|(place, column)| {
                    place.map_or_else(|| default_value(column, 0), |place| column_value(source, row, place))
                });
                dynamic::insert(&mut self.store, id, &values.collect::<Vec<_>>(), 0)?;
                self.commit();
            }
        }
        Ok(())
    }

    fn apply(
        &mut self,
        change: &Change<'_>,
        at: i64,
        policies: &[&Policy],
        decisions: &[PastDecision<'_>],
    ) -> Result<(), Abort> {
        let tables = &policies[0].sources.own_tables;
        let tx = &mut tables.tx(&mut self.store, at);
        match *change {
            Change::Unlist { list, entry } => _ = tx.tollgate_lists().delete(list, entry)?,
            Change::List { list, entry, until } => {
                tx.tollgate_lists().upsert(TollgateLists {
                    list,
                    entry,
                    until,
                    reason: None,
                    author: None,
                    at,
                })?;
            }
            Change::Revocation(entry) => {
                // The rule may have another name now, and its entry another id.
                let is_alike = |other: &TollgateLedgersRef<'_>| {
                    (other.at(), other.decision()) == (entry.at(), entry.decision())
                };
                let all = ledgers::entries(
                    tx.store(),
                    tables.number(TollgateLedgers::ID),
                    entry.ledger(),
                    entry.holder(),
                    at,
                );
                let alike = all.filter(|other| is_alike(other) && ledgers::counts(other, at));
                if let Some(id) = alike.map(|other| id_of(other.id())).max_by_key(|id| id == entry.id()) {
                    ledgers::set_state(tx, &id, EntryState::Revoked, None, None)?;
                }
            }
            // A rule that ran after the decision then may run in it now, and has made the entry already.
            Change::LedgerEntry(row) => _ = self.store.insert(tables.number(TollgateLedgers::ID), row),
            Change::Label(label, position) => {
                let policy = policies[usize::from(decisions[position].policy)];
                if let Some(column) =
                    self.store.catalog().table(policy.event.table).column(label.column_name())
                {
                    let mut decision = StoredDecision::read(decisions[position].bytes())?;
                    decision.fit(&policy.event);
                    labels::write_label(&policy.event, &mut self.store, &decision, column, label.label())?;
                }
            }
        }
        self.commit();
        Ok(())
    }

    fn decide(
        &mut self,
        kept: &PastDecision<'_>,
        trial: &mut PolicyResults<'_>,
        former: &FxHashMap<Ruleset, Vec<Policy>>,
    ) -> Result<(), Abort> {
        let mut decided = IdentifiedDecision { id: kept.id(), decision: StoredDecision::read(kept.bytes())? };
        let decision = &mut decided.decision;
        let of_its_time = former
            .get(&decision.ruleset)
            .into_iter()
            .flatten()
            .find(|policy| policy.id.name == decision.policy);
        let (policy, now_us, mut hits) = (of_its_time.unwrap_or(trial.policy), kept.decided_us, None);
        decision.fit(&policy.event);
        if kept.is_in_period {
            let mark = self.store.mark();
            self.restore_rows(policy, decision);
            let (store, event, at_us) = (&self.store, &decision.event, decision.at_us);
            let (facts, buffers) = (
                StoreInputs::new(&policy.sources, Stores::unwatched(store, &[], now_us), event),
                &mut trial.buffers,
            );
            let (judgement, found) = match of_its_time {
                Some(_) => evaluation::evaluate(
                    &policy.logic,
                    event,
                    at_us,
                    &facts,
                    |rule| decision.has_muted(&rule.name),
                    buffers,
                ),
                None => {
                    let mut is_suppressed =
                        suppression::muting(&policy.event, &policy.sources, store, event, now_us);
                    let is_muted = |rule: &Rule| trial.demoted.contains(&&*rule.name) || is_suppressed(rule);
                    evaluation::evaluate(&policy.logic, event, at_us, &facts, is_muted, buffers)
                }
            }?;
            self.store.rollback_to(mark);
            let sample = Sample::new(policy, &decided.id, decision, &trial.labels);
            trial.comparison.add(&sample, judgement.outcome, &judgement.action, &judgement.rules);
            trial.differing += u64::from(judgement != decision.judgement);
            (decision.judgement, decision.seen, hits) = (judgement, Cow::default(), Some(found.counted));
        }
        let store = &mut [&mut self.store];
        let partitions = &mut Partitions::one(store, &policy.sources, now_us, Checkpoint::NEVER);
        let (table, fills) = (policy.event.table, &policy.event.fills);
        match output_rows::insert_row(&mut partitions.at(0), table, fills, &decided, &mut trial.buffers.text)
        {
            // SQL has changed the event's row, or deleted an earlier one of its key. That one stands for it.
            Err(Abort::Write(WriteError::Duplicate { .. })) => {}
            written => written?,
        }
        if let Some(hits) = hits {
            side_effects::draw_consequences(policy, partitions, &decided, &hits)?;
            trial.buffers.reclaim(&mut decided);
        }
        self.commit();
        Ok(())
    }

    /// Gives the entities' rows what the decision has read in them.
    fn restore_rows(&mut self, policy: &Policy, decision: &StoredDecision<'_>) {
        for entity in &policy.sources.entities {
            let key = &decision.event[entity.value];
            let Some(table) = entity.row.filter(|_| *key != Value::Null) else { continue };
            let known = entity.row_columns.iter().filter_map(|(column, mark)| {
                let (_, value) = decision.circumstances.row_values.iter().find(|(known, _)| known == mark)?;
                Some(value.as_ref().map(|value| (*column, value)))
            });
            // A row that has been deleted since may lack columns that nobody knows any more; it stays away.
            let _ = match known.collect::<Option<Vec<_>>>() {
                Some(values) => set_columns(&mut self.store, table, key, values, decision.decided_us),
                None => {
                    dynamic::delete(&mut self.store, table, std::slice::from_ref(key)).map_err(Abort::from)
                }
            };
        }
    }
}

fn tables_read(policies: &[&Policy]) -> BTreeSet<TableId> {
    let mut tables = BTreeSet::new();
    for policy in policies {
        for (entity, path) in policy.sources.entities.iter().enumerate() {
            let read = (0..path.histories.len())
                .filter(|history| policy.logic.program.reads_history(entity, *history));
            tables.extend(read.map(|history| path.histories[history].table).chain(path.row));
        }
    }
    tables
}

/// The rows of a policy's table for which no decision is kept, in the order of [`HistorySnapshot::rows`].
/// Most tables have none, and their digest says so. For the others two sorted lists are compared: a lookup
/// for each row would miss the cache.
fn undecided_rows<'v>(
    past: &HistorySnapshot<'v>,
    id: TableId,
    policy: &Policy,
    policies: &[&Policy],
    chronology: &Chronology<'_>,
    progress: &mut dyn Progress,
) -> Result<Vec<RowRef<'v>>, Abort> {
    let table = past.catalog().table(id);
    let [key, time] =
        [policy.home(), policy.event.time].map(|value| table.column(&policy.event.names[value]));
    let (key, time) = key.zip(time).ok_or_else(|| {
        Abort::user(format!("the past events of {} lack its entity or its time", policy.id.name))
    })?;
    let mark_of = |row| match column_value(table, row, time) {
        Value::Timestamp(at_us) => Some(event_mark(policy, at_us, &column_value(table, row, key))),
        _ => None,
    };
    let (has_strings, mut digest) =
        (table.columns[key].column_type.fixed_width().is_none(), MarksDigest::default());
    past.visit(id, has_strings, progress, |row| {
        mark_of(row).into_iter().for_each(|mark| digest.add(mark));
        Ok(())
    })?;
    if chronology.digests.get(&policy.event.table) == Some(&digest) {
        return Ok(Vec::new());
    }
    let mut decided = chronology.marks(policies, progress)?;
    let mut marks = Vec::with_capacity(digest.count);
    past.visit(id, has_strings, progress, |row| {
        marks.extend(mark_of(row));
        Ok(())
    })?;
    marks.sort_unstable_by(paced(progress, |mark| *mark));
    decided.sort_unstable_by(paced(progress, |mark| *mark));
    // For each mark that has more rows than decisions, the decisions: they count for its newest rows.
    let (mut wanted, mut decided) = (FxHashMap::default(), decided.iter().peekable());
    for equal in marks.chunk_by(|one, other| one == other) {
        progress.pace();
        while decided.next_if(|known| **known < equal[0]).is_some() {}
        let decisions = std::iter::from_fn(|| decided.next_if_eq(&&equal[0])).count();
        wanted.extend((decisions < equal.len()).then_some((equal[0], decisions)));
    }
    drop(marks);
    let mut rows = Vec::new();
    if wanted.is_empty() {
        return Ok(rows);
    }
    // Of rows with one mark, their ids say better than their order which ones were decided.
    let mut ids = FxHashSet::default();
    let id_column = policy.event.id.and_then(|value| table.column(&policy.event.names[value]));
    if id_column.is_some() && wanted.values().any(|decisions| *decisions > 0) {
        let decisions = chronology.decisions.iter().zip(chronology.marks(policies, progress)?);
        ids.extend(
            decisions.filter(|(_, mark)| wanted.contains_key(mark)).map(|(decision, _)| decision.id()),
        );
    }
    let lacks_decision = |row| {
        let own = id_column.map(|column| column_value(table, row, column)).filter(|own| !own.is_null());
        own.is_some_and(|own| !ids.contains(&policy.event.decision_id(&own.to_string())))
    };
    for row in past.rows(id) {
        progress.step()?;
        match mark_of(row).and_then(|mark| wanted.get_mut(&mark)) {
            Some(decisions) if *decisions > 0 && !lacks_decision(row) => *decisions -= 1,
            Some(_) => rows.push(row),
            None => {}
        }
    }
    Ok(rows)
}
