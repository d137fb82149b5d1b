//! Replays past events in a private store, whether they come from stored decisions or from a file.
//!
//! A source orders its events and applies the changes between them. [`Sandbox::replay`] then evaluates each
//! event with the production code, and writes its row and side effects.

use crate::{
    evidence::{Evidence, LabelClock},
    import,
    offline::windows::EventWindows,
    spill::{Scratch, or_raise},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    rc::Rc,
    sync::Arc,
};
use tollgate_cel::{Observations, budget};
use tollgate_procedures::{abort::Abort, interrupt::Checkpoint};
use tollgate_rules::{
    Policy,
    model::{DecisionId, Evaluation, Rule},
    runtime::{
        buffers::Buffers,
        evaluation::{Hits, evaluate, evaluate_with},
        inputs::{StoreInputs, Stores},
        label_times::LabelLogs,
        output_rows::{self, OtherColumns},
        side_effects::{self, set_columns},
        stored_decision::{IdentifiedDecision, StoredDecision},
        suppression,
        system_tables::Partitions,
    },
    tiering,
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    value::Value,
};
use tollgate_storage::{
    Store, WriteError, dynamic,
    tier::{self, DiskWriter, FlushOptions, SegmentCache},
};

/// The source of a past event.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    Stored(StoredOrigin<'a>),
    File(FileOrigin<'a>),
}

/// The context of an event from a file.
#[derive(Clone, Copy)]
pub(crate) struct FileOrigin<'a> {
    /// The time by which list and ledger entries start and expire.
    pub(crate) now_us: i64,
    pub(crate) labels: &'a dyn LabelLogs,
    /// The histories, if they are not in the store, so that nothing needs to be written.
    pub(crate) windows: Option<EventWindows<'a>>,
    /// The queries to run, if the sandbox has the results of the others already.
    pub(crate) queries: Option<&'a [bool]>,
    /// Whether the event's row gets the original action.
    pub(crate) keeps_action: bool,
}

impl FileOrigin<'_> {
    fn observe(self, policy: &Policy, decision: &StoredDecision<'_>, store: &Store, into: &mut Observations) {
        let StoredDecision { ref event, at_us, .. } = *decision;
        let program = &policy.logic.program;
        if let Some(windows) = self.windows {
            return program.observe_selected(into, self.queries, event, at_us, &windows.inputs(store, event));
        }

        let mut stores = Stores::without_transaction(store, &[], self.now_us);
        stores.labels = Some(self.labels);

        let inputs = StoreInputs::new(&policy.sources, stores, event);
        program.observe_selected(into, self.queries, event, at_us, &inputs);
    }
}

/// The context of a stored decision.
#[derive(Clone, Copy)]
pub(crate) struct StoredOrigin<'a> {
    /// The transaction time.
    pub(crate) now_us: i64,
    pub(crate) is_in_period: bool,
    pub(crate) is_verification: bool,
    /// The demoted rules, or `None` to mute the same rules as the original decision.
    pub(crate) demoted: Option<&'a [&'a str]>,
    pub(crate) labels: &'a dyn LabelLogs,
}

pub(crate) enum ReplayOutcome<'p> {
    Decided(Evaluation<'p>),
    /// The event is outside the period or was refused, and was written with its original decision.
    Copied,
    /// The event could not be written, for example because it violates a constraint.
    Rejected(Abort),
}

/// A past event and its new evaluation.
#[derive(Clone, Copy)]
pub(crate) struct Replayed<'a> {
    pub(crate) policy: &'a Policy,
    pub(crate) id: &'a DecisionId,
    /// The original decision. Its outcome is `None` if the event came from a file without actions.
    pub(crate) decision: &'a StoredDecision<'a>,
    /// The event's final label.
    pub(crate) label: Option<&'a str>,
    pub(crate) evidence: Evidence,
    pub(crate) evaluation: &'a Evaluation<'a>,
    pub(crate) observations: &'a Observations,
}

/// A private store that stands in for the partitions of a server.
pub(crate) struct Sandbox {
    pub(crate) store: Store,
    /// The number of events that read an entity's current value, not a recorded one, by table and column.
    pub(crate) unrecorded: BTreeMap<(TableId, usize), u64>,
    clock: LabelClock,
    buffers: Buffers,
    effects: Vec<u8>,
    /// The size of the effects since the last flush, which approximates the growth of the store.
    written_bytes: usize,
    /// The tables that move to temporary storage.
    tiered: BTreeSet<TableId>,
    scratch: Rc<dyn Scratch>,
    disk: Option<(Box<dyn DiskWriter>, Arc<SegmentCache>)>,
}

impl Sandbox {
    /// Creates an empty store. `TIERED` tables and those of `policies` move to `scratch` as they grow.
    pub(crate) fn new(
        catalog: &Arc<Catalog>,
        policies: &[&Policy],
        scratch: &Rc<dyn Scratch>,
        clock: LabelClock,
    ) -> Sandbox {
        let declared = (0..).zip(&catalog.tables).filter(|(_, table)| table.tiered).map(|(id, _)| id);
        let growing = policies.iter().copied().flat_map(tiering::growing_tables);
        let growing = growing.filter(|table| tier::obstacle(catalog.table(*table)).is_none());
        Sandbox {
            store: Store::new(catalog.clone()),
            unrecorded: BTreeMap::new(),
            clock,
            buffers: Buffers::default(),
            effects: Vec::new(),
            written_bytes: 0,
            tiered: declared.chain(growing).collect(),
            scratch: scratch.clone(),
            disk: None,
        }
    }

    /// Evaluates and writes an event. `decided` keeps its original evaluation. Fails if the event exceeds the
    /// evaluation budget.
    pub(crate) fn replay<'p>(
        &mut self,
        policy: &'p Policy,
        decided: &mut IdentifiedDecision<'p>,
        origin: Origin<'_>,
    ) -> Result<ReplayOutcome<'p>, Abort> {
        if let Origin::Stored(stored) = origin
            && !stored.is_in_period
        {
            // Events in the period can read the computed columns of those before it.
            if !stored.is_verification
                && policy.event.has_computed_outputs()
                && !decided.decision.extras.is_refusal
            {
                self.evaluate(policy, &decided.decision, origin)?;
                self.compute_outputs(policy, &mut decided.decision)?;
            }

            self.write(policy, decided, origin, None)?;
            return Ok(ReplayOutcome::Copied);
        }

        if decided.decision.extras.is_refusal && matches!(origin, Origin::File(_)) {
            let written = self.write(policy, decided, origin, None);
            return Ok(written.map_or_else(ReplayOutcome::Rejected, |()| ReplayOutcome::Copied));
        }

        let (mut evaluation, hits) = self.evaluate(policy, &decided.decision, origin)?;

        // Later events saw that the control group let this one through.
        let is_passed = decided.decision.is_in_control_group() && evaluation.outcome.is_declined();
        let keeps_action = is_passed || matches!(origin, Origin::File(file) if file.keeps_action);
        let actual = &decided.decision.evaluation;
        let ruling = keeps_action.then(|| {
            let outcome = mem::replace(&mut evaluation.outcome, actual.outcome);
            (outcome, mem::replace(&mut evaluation.action, actual.action.clone()))
        });

        // The writes must see the new decision, whereas the caller compares it with the original.
        let observations = mem::take(&mut decided.decision.observations);
        mem::swap(&mut decided.decision.evaluation, &mut evaluation);
        let written = self
            .compute_outputs(policy, &mut decided.decision)
            .and_then(|()| self.write(policy, decided, origin, Some(&hits)));
        mem::swap(&mut decided.decision.evaluation, &mut evaluation);
        decided.decision.observations = observations;
        if let Some(ruling) = ruling {
            (evaluation.outcome, evaluation.action) = ruling;
        }

        Ok(match written {
            Ok(()) => ReplayOutcome::Decided(evaluation),
            Err(error) => ReplayOutcome::Rejected(error),
        })
    }

    /// Runs the queries for an event, but not the rules. Fails like [`Sandbox::replay`].
    pub(crate) fn observe(
        &mut self,
        policy: &Policy,
        decision: &StoredDecision<'_>,
        origin: FileOrigin<'_>,
    ) -> Result<(), Abort> {
        let observe = || origin.observe(policy, decision, &self.store, &mut self.buffers.observations);
        budget::limit(budget::EVENT_STEPS, observe).map_err(|error| Abort::user(error.to_string()))
    }

    /// Returns the observations of the latest event.
    pub(crate) fn observations(&mut self) -> &mut Observations {
        &mut self.buffers.observations
    }

    /// Describes the event that was replayed last.
    pub(crate) fn replayed<'a>(
        &'a self,
        policy: &'a Policy,
        IdentifiedDecision { id, decision }: &'a IdentifiedDecision<'a>,
        label: Option<&'a str>,
        evaluation: &'a Evaluation<'a>,
    ) -> Replayed<'a> {
        let evidence = Evidence::new(policy, decision, label, self.clock);
        Replayed {
            policy,
            id,
            decision,
            label,
            evidence,
            evaluation,
            observations: &self.buffers.observations,
        }
    }

    /// Keeps the allocations of a replayed event for the next one.
    pub(crate) fn reclaim<'p>(&mut self, mut decided: IdentifiedDecision<'p>, evaluation: Evaluation<'p>) {
        decided.decision.evaluation = evaluation;
        self.buffers.reclaim(&mut decided);
    }

    fn evaluate<'p>(
        &mut self,
        policy: &'p Policy,
        decision: &StoredDecision<'_>,
        origin: Origin<'_>,
    ) -> Result<(Evaluation<'p>, Hits), Abort> {
        let Policy { logic, sources, .. } = policy;
        let StoredDecision { ref event, at_us, .. } = *decision;

        match origin {
            Origin::File(file) => {
                let observe = |into: &mut _| file.observe(policy, decision, &self.store, into);
                evaluate_with(logic, event, at_us, observe, |_| false, &mut self.buffers)
            }
            Origin::Stored(StoredOrigin { now_us, demoted, labels, .. }) => {
                let mark = self.store.mark();
                self.restore_rows(policy, decision);

                let mut stores = Stores::without_transaction(&self.store, &[], now_us);
                stores.as_of_us = decision.extras.backlog_us.unwrap_or(now_us);
                stores.labels = Some(labels);

                let inputs = StoreInputs::new(sources, stores, event);
                let mut is_suppressed = suppression::mute_filter(&policy.event, sources, stores, event);
                let is_muted = move |rule: &Rule| match demoted {
                    Some(demoted) => demoted.contains(&&*rule.name) || is_suppressed(rule),
                    None => decision.has_muted(&rule.name),
                };

                let result = evaluate(logic, event, at_us, &inputs, is_muted, &mut self.buffers);
                self.store.rollback_to(mark);
                result
            }
        }
    }

    /// Restores the entity row values that the original decision read, and counts those that it did not read.
    fn restore_rows(&mut self, policy: &Policy, decision: &StoredDecision<'_>) {
        let mut unrecorded = BTreeSet::new();
        for entity in &policy.sources.entities {
            let key = &decision.event[entity.value];
            let Some(table) = entity.row else { continue };
            if *key == Value::Null {
                continue;
            }

            let known = entity.row_columns.iter().filter_map(|(column, mark)| {
                let (_, value) = decision.extras.row_values.iter().find(|(known, _)| known == mark)?;
                Some(value.as_ref().map(|value| (*column, value)))
            });

            // Ignore errors. A deleted row cannot be restored if it has required columns that were not
            // recorded.
            let _ = match known.collect::<Option<Vec<_>>>() {
                Some(values) => {
                    let columns = entity.row_columns.iter().map(|(column, _)| *column);
                    let missing = columns.filter(|column| values.iter().all(|(known, _)| known != column));
                    unrecorded.extend(missing.map(|column| (table, column)));

                    set_columns(&mut self.store, table, key, values, decision.decided_us)
                }
                None => {
                    dynamic::delete(&mut self.store, table, std::slice::from_ref(key)).map_err(Abort::from)
                }
            };
        }

        for column in unrecorded {
            *self.unrecorded.entry(column).or_default() += 1;
        }
    }

    fn compute_outputs(&self, policy: &Policy, decision: &mut StoredDecision<'_>) -> Result<(), Abort> {
        let observations = &self.buffers.observations;
        decision.extras.computed =
            policy.logic.computed_values(&decision.event, decision.at_us, observations)?;
        Ok(())
    }

    /// Writes an event's row, and the side effects of its `hits` if it was decided again.
    fn write(
        &mut self,
        policy: &Policy,
        decided: &IdentifiedDecision<'_>,
        origin: Origin<'_>,
        hits: Option<&Hits>,
    ) -> Result<(), Abort> {
        let now_us = match origin {
            Origin::Stored(stored) => stored.now_us,
            Origin::File(FileOrigin { windows: None, now_us, .. }) => now_us,
            Origin::File(_) => return Ok(()),
        };

        self.transaction(policy, now_us, |partitions, text| {
            let event = &policy.event;
            let inserted = if hits.is_none() && decided.decision.extras.import.is_some() {
                import::insert_row(event, partitions.store_mut(0), &decided.id, &decided.decision, None)
            } else {
                let store = partitions.store_mut(0);
                output_rows::insert_event(event, store, now_us, decided, OtherColumns::default(), text)
            };
            match (inserted, origin) {
                // The key can be a duplicate if, after the decision, a SQL statement updated this row or
                // deleted an earlier row with the same key. Keep the existing row.
                (Err(Abort::Write(WriteError::Duplicate { .. })), Origin::Stored(_)) => {}
                (inserted, _) => inserted?,
            }

            if let Some(hits) = hits {
                partitions.backlog_us = decided.decision.extras.backlog_us;
                side_effects::apply(policy, partitions, decided, hits)?;
            }
            Ok(())
        })
    }

    /// Runs `work` with a text buffer, and rolls its writes back if it fails.
    pub(crate) fn transaction(
        &mut self,
        policy: &Policy,
        now_us: i64,
        work: impl FnOnce(&mut Partitions<'_, '_>, &mut String) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        let mark = self.store.mark();
        let mut stores = [&mut self.store];
        let mut partitions = Partitions::one(&mut stores, &policy.sources, now_us, Checkpoint::NEVER);
        let result = work(&mut partitions, &mut self.buffers.text);

        if result.is_err() {
            self.store.rollback_to(mark);
        }
        self.commit();
        result
    }

    /// Discards the undo log and the effects, which a backtest does not need.
    pub(crate) fn commit(&mut self) {
        self.store.release_to(self.store.mark());
        self.effects.clear();
        self.store.drain_effects_into(&mut self.effects);
        self.written_bytes += self.effects.len();
        if self.written_bytes > self.scratch.buffer_bytes() {
            self.flush();
        }
    }

    /// Moves the rows of the tiered tables to temporary storage.
    fn flush(&mut self) {
        let Sandbox { store, tiered, scratch, disk, .. } = self;
        let (writer, cache) = disk
            .get_or_insert_with(|| (scratch.create(), SegmentCache::new(2 * scratch.buffer_bytes() as u64)));
        let options = FlushOptions { tables: tiered, bytes_min: 0, cache };
        let flush = or_raise(store.freeze().flush(options, &mut **writer));

        store.install(flush);
        store.release_to(store.mark());
        drop(store.take_replaced());
        self.written_bytes = 0;
    }
}
