//! Backtests and training sets from files of events, without a server.
//!
//! Events are sorted in temporary storage (`log`), and evaluated in their order of arrival by the production
//! evaluator, with the clock set to that time. Unless the input shows otherwise (`row_order`), an event
//! arrives at its own time. Memory holds only the rows that a window can still reach. In general, each
//! decision is written to a private store (`state`). If no rule could notice those writes, plain arrays hold
//! the rows instead (`windows`), which is much faster.
//!
//! [`distributed`] divides a run into the tasks of a cluster.

pub mod distributed;
mod labels;
mod log;
mod routing;
mod row_order;
mod state;
mod summary;
mod warnings;
pub(crate) mod windows;

pub use log::{EventLog, Location, Rejections};

use crate::{
    Period, Progress, RankingOptions,
    backtest::{Backtest, Measurements},
    evidence::{Evidence, LabelClock},
    examples::Examples,
    histories_read,
    import::evaluation_of,
    replay::{FileOrigin, Origin, ReplayOutcome, Replayed, Sandbox},
    results::BacktestResult,
    training::{Aftermath, RowSink, TrainingSet},
};
use labels::RecentLabels;
use log::{Entry, NEVER_US, SortedLog};
use state::State;
use std::{borrow::Cow, mem::take, sync::Arc};
use summary::Summary;
use tollgate_cel::{Access, Observations};
use tollgate_procedures::abort::Abort;
use tollgate_rules::{
    Policies, Policy,
    model::{Evaluation, text_of},
    runtime::stored_decision::{DecisionExtras, IdentifiedDecision, StoredDecision},
};
use tollgate_schema::{catalog::Catalog, value::Value};
use windows::Windows;

/// The events of a pack, ready for evaluation.
pub struct OfflineRun<'p> {
    log: SortedLog<'p>,
    policies: &'p Policies,
    catalog: &'p Arc<Catalog>,
    /// The times of the events to report. Earlier events serve as history.
    period: Period,
    summary: Summary,
    share: Share<'p>,
}

/// The part of a policy that a run evaluates.
#[derive(Clone, Copy)]
enum Share<'p> {
    All,
    /// The selected queries, whose results do not depend on the decisions of the run.
    Observe {
        queries: &'p [bool],
        keeps_actions: bool,
    },
    /// The selected queries and the rules. The events carry the results of the other queries.
    Decide {
        queries: &'p [bool],
    },
}

/// The results that the consumer of a replay needs. A run with a store computes everything regardless.
#[derive(Clone, Copy)]
enum Needs<'n> {
    Observations,
    /// The decisions on the events for which the function, given their index, returns true.
    Decisions(&'n dyn Fn(u64, &Entry<'_>) -> bool),
}

/// An event in the period, and the results for it.
struct Visited<'a> {
    index: u64,
    entry: &'a Entry<'a>,
    policy: &'a Policy,
    decided: &'a IdentifiedDecision<'a>,
    evidence: Evidence,
    observations: &'a Observations,
    evaluation: Option<&'a Evaluation<'a>>,
}

impl<'a> Visited<'a> {
    fn replayed(&self) -> Replayed<'a> {
        Replayed {
            policy: self.policy,
            id: &self.decided.id,
            decision: &self.decided.decision,
            label: self.entry.label,
            evidence: self.evidence,
            evaluation: self.evaluation.expect("the consumer asked for decisions"),
            observations: self.observations,
        }
    }
}

/// The consumer of a replay, and how far it has come.
struct Pass<'a> {
    needs: Needs<'a>,
    progress: &'a mut dyn Progress,
    rejected: Rejections<'a>,
    visit: &'a mut dyn FnMut(&Visited<'_>) -> Result<(), Abort>,
    /// The index of the first event that the consumer has yet to receive.
    next: u64,
    visited: u64,
}

impl<'p> OfflineRun<'p> {
    /// Sorts the events. Those that conflict with an earlier one go to `rejected`.
    ///
    /// # Errors
    ///
    /// Fails if no event is in `period`.
    pub fn new(
        log: EventLog<'p>,
        policies: &'p Policies,
        catalog: &'p Arc<Catalog>,
        period: &Period,
        rejected: Rejections<'_>,
    ) -> Result<OfflineRun<'p>, Abort> {
        let mut log = log.sort();
        let summary = Summary { retries: log.deduplicate(rejected), ..Summary::new(&log, period) };
        summary.require_events()?;
        Ok(OfflineRun { log, policies, catalog, period: period.clone(), summary, share: Share::All })
    }

    /// Returns the number of duplicate events that were removed.
    pub fn retries(&self) -> u64 {
        self.summary.retries
    }

    fn pack(&self) -> &'p str {
        &self.log.codec.policies[0].id.pack
    }

    /// Returns the time at which the labels were read. The file was written after its last event and label.
    fn clock(&self) -> LabelClock {
        LabelClock { now_us: self.summary.latest_us.unwrap_or(0), delay_us: self.log.label_delay_us }
    }

    /// Returns the policies that run, including their delayed rules.
    fn readers(&self) -> impl Iterator<Item = &Policy> {
        self.log.codec.policies.iter().flat_map(|policy| policy.with_follow_ups())
    }

    /// Returns the age at which a policy's events expire, if their TTL is short enough to affect any rule.
    fn visible_ttl_us(&self, Policy { event, .. }: &Policy) -> Option<i64> {
        let ttl_us = event.ttl_from_event_us()?;
        let (first_us, last_us) = self.summary.times_us?;
        let is_visible = |reader: &Policy| {
            histories_read(reader)
                .filter(|(_, table)| *table == event.table)
                .map(|(source, _)| reader.logic.program.history_use(source).reach_us)
                .any(|reach_us| reach_us.is_none_or(|reach_us| reach_us > ttl_us))
        };

        // As on a server, rows outlive the TTL for as long as a late event can need them.
        let delay_us = self.readers().map(|reader| reader.expiry_delay_us(event.table)).max()?;
        let span_us = last_us.min(self.period.end) - first_us + self.summary.skew.behind_us;
        (span_us >= ttl_us && self.readers().any(is_visible)).then_some(ttl_us + delay_us)
    }

    /// Returns empty windows, or `None` if the run needs a store.
    fn windows(&self) -> Option<Windows<'_>> {
        let [policy @ Policy { event, logic, .. }] = self.log.codec.policies[..] else { return None };
        let table = self.catalog.table(event.table);
        let (queries, keeps_actions) = match self.share {
            Share::All => (None, false),
            Share::Observe { queries, keeps_actions } => (Some(queries), keeps_actions),
            Share::Decide { queries } => (Some(queries), false),
        };

        let has_state = logic.program.reads_state() && self.readers().any(|it| it.logic.has_side_effects());
        if policy.has_other_keys(table)
            || has_state && !matches!(self.share, Share::Observe { .. })
            || self.visible_ttl_us(policy).is_some()
        {
            return None;
        }

        let reads = logic.program.query_reads();
        let is_read = |&(entity, history): &(usize, usize)| {
            let mut readers = reads.iter().map(|it| it.accesses.contains(&Access::History(entity, history)));
            queries.is_none_or(|queries| queries.iter().any(|is_run| readers.next() == Some(true) && *is_run))
        };
        let sources = histories_read(policy).filter(|(_, id)| *id == event.table).map(|(source, _)| source);
        Windows::new(&self.log.codec, table, sources.filter(is_read), keeps_actions, self.summary.skew)
    }

    /// Returns the event at `index` as a decision with an ID.
    fn identified<'a>(&'a self, index: u64, entry: &Entry<'a>, values: Vec<Value>) -> IdentifiedDecision<'a> {
        let event = &self.log.codec.policy(entry).event;
        let decision = self.decision(entry, values);
        let own_id = event.id.and_then(|id| Some(event.decision_id(&text_of(&decision.event[id])?)));

        // An index depends on the other events of a task.
        let number = match self.share {
            Share::All => index.into(),
            _ => u128::from(entry.position[1]) << 64 | u128::from(entry.position[3]),
        };
        IdentifiedDecision { id: own_id.unwrap_or(u128::to_be_bytes(number)), decision }
    }

    /// Returns an event as a decision with its original action, if any.
    fn decision<'a>(&'a self, entry: &Entry<'a>, mut values: Vec<Value>) -> StoredDecision<'a> {
        let policy @ Policy { id, event, .. } = self.log.codec.policy(entry);
        self.log.codec.read(entry, &mut values);

        StoredDecision {
            policy: Cow::from(&id.name),
            pack: Cow::from(&id.pack),
            ruleset: id.ruleset,
            decided_us: entry.now_us(),
            at_us: entry.at_us,
            event: values,
            columns: Cow::from(&event.columns),
            observations: Cow::default(),
            evaluation: evaluation_of(policy, entry.action.unwrap_or_default().into()),
            extras: DecisionExtras { is_refusal: entry.is_refusal, ..DecisionExtras::default() },
        }
    }

    /// Evaluates the events, and calls `visit` for those in the period.
    fn replay(
        &self,
        needs: Needs<'_>,
        progress: &mut dyn Progress,
        rejected: Rejections<'_>,
        visit: &mut dyn FnMut(&Visited<'_>) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        let mut pass = Pass { needs, progress, rejected, visit, next: 0, visited: 0 };
        let is_complete = match self.windows() {
            Some(windows) => self.replay_with(Some(windows), &mut pass)?,
            None => false,
        };

        // Both ways give the same results, so the store can take over in the middle.
        if !is_complete {
            self.replay_with(None, &mut pass)?;
        }

        if pass.visited == 0 && matches!(self.share, Share::All) {
            return Err(Abort::user("all events in the period were rejected"));
        }
        Ok(())
    }

    /// Evaluates the events with `windows`, or else with a store. Returns false if the windows gave up.
    fn replay_with(&self, mut windows: Option<Windows<'_>>, pass: &mut Pass<'_>) -> Result<bool, Abort> {
        let mut state = State::new(self)?;
        let mut values = Vec::new();
        pass.progress.begin("evaluating", Some(self.summary.replayed));

        for (index, (position, bytes)) in (0..).zip(self.log.iter()) {
            let entry = &Entry::read(position, &bytes);
            let policy = self.log.codec.policy(entry);
            if entry.arrival_us() >= self.summary.arrivals_end_us(&self.period) {
                break;
            }

            pass.progress.advance((entry.at_us < self.period.end).into())?;
            let is_new = index >= pass.next;
            let is_reported = is_new && self.reports(entry);
            let (observes, decides) = match pass.needs {
                _ if windows.is_none() => (true, true),
                Needs::Observations => (is_reported, false),
                Needs::Decisions(is_wanted) => [is_reported && is_wanted(index, entry); 2].into(),
            };

            let mut decided = if decides {
                self.identified(index, entry, take(&mut values))
            } else {
                IdentifiedDecision { id: [0; 16], decision: self.decision(entry, take(&mut values)) }
            };
            if windows.is_none() {
                state.advance(index, entry)?;
            }

            let origin = self.origin(entry, windows.as_ref(), &state.labels, &mut state.sandbox)?;
            let outcome = match (observes, decides) {
                (_, true) => state.sandbox.replay(policy, &mut decided, Origin::File(origin)).map(Some),
                (true, _) => state.sandbox.observe(policy, &decided.decision, origin).map(|()| None),
                _ => Ok(None),
            };

            let (evaluation, rejection) = match outcome {
                Ok(None | Some(ReplayOutcome::Copied)) => (None, None),
                Ok(Some(ReplayOutcome::Decided(evaluation))) => (Some(evaluation), None),
                Ok(Some(ReplayOutcome::Rejected(error))) => (None, Some(error)),
                // Running totals may stay within the budget that a scan exceeds.
                Err(_) if windows.is_some() => return Ok(false),
                Err(error) => return Err(self.failure(entry, error)),
            };

            if let Some(error) = &rejection {
                self.reject(entry, error, is_new, pass)?;
            } else if observes && is_reported {
                let evidence = Evidence::new(policy, &decided.decision, entry.label, self.clock());
                let observations = state.sandbox.observations();
                let evaluation = evaluation.as_ref();
                let decided = &decided;
                (pass.visit)(&Visited { index, entry, policy, decided, evidence, observations, evaluation })?;
                pass.visited += 1;
            }

            pass.next = pass.next.max(index + 1);
            values = take(&mut decided.decision.event);
            if windows.as_mut().is_some_and(|windows| windows.push(entry, &values).is_none()) {
                return Ok(false);
            }

            if windows.is_none() && rejection.is_none() {
                state.schedule(index, entry, &bytes, evaluation.as_ref().map(|it| &*it.action));
            }
            if let Some(evaluation) = evaluation {
                state.sandbox.reclaim(decided, evaluation);
            }
        }

        Ok(true)
    }

    /// Returns whether the consumer receives an event. A later stage needs all for its own histories, even
    /// refusals and those outside the period.
    fn reports(&self, entry: &Entry<'_>) -> bool {
        let is_measured = self.period.contains(&entry.at_us) && !entry.is_refusal;
        !entry.is_overlap && (is_measured || matches!(self.share, Share::Observe { .. }))
    }

    /// Returns the way to evaluate an event, and loads the observations that it carries.
    fn origin<'a>(
        &'a self,
        entry: &'a Entry<'a>,
        windows: Option<&'a Windows<'a>>,
        labels: &'a RecentLabels,
        sandbox: &mut Sandbox,
    ) -> Result<FileOrigin<'a>, Abort> {
        let windows = windows.map(|windows| windows.of(entry));
        let (queries, keeps_action) = match self.share {
            Share::All => (None, false),
            // A store needs complete decisions for its rows.
            Share::Observe { queries, keeps_actions } => (windows.map(|_| queries), keeps_actions),
            Share::Decide { queries } => {
                *sandbox.observations() = self.carried(entry)?;
                (Some(queries), false)
            }
        };
        Ok(FileOrigin { now_us: entry.now_us(), labels, windows, queries, keeps_action })
    }

    /// Returns the observations that earlier tasks have made for an event.
    fn carried(&self, entry: &Entry<'_>) -> Result<Observations, Abort> {
        if entry.observations.is_empty() {
            return Ok(Observations::default());
        }

        let program = &self.log.codec.policy(entry).logic.program;
        Observations::decode(program, entry.observations).map_err(|error| self.failure(entry, error))
    }

    /// Reports an event whose row cannot be written.
    fn reject(
        &self,
        entry: &Entry<'_>,
        error: &Abort,
        is_new: bool,
        pass: &mut Pass<'_>,
    ) -> Result<(), Abort> {
        let reason = match error {
            Abort::Write(error) => error.message(self.catalog),
            error => error.to_string(),
        };

        // Other tasks may have counted the event already.
        if !matches!(self.share, Share::All) {
            return Err(self.failure(entry, format!("{reason}; correct or remove it")));
        }

        // If the store has taken over from the windows, they have reported what they could check.
        if is_new || !matches!(error, Abort::User(_)) {
            (pass.rejected)(entry.location, reason);
        }
        Ok(())
    }

    fn failure(&self, entry: &Entry<'_>, error: impl std::fmt::Display) -> Abort {
        Abort::user(format!("cannot evaluate {}: {error}", self.log.codec.describe(entry)))
    }

    /// Runs a backtest. Events that violate a constraint go to `rejected`.
    ///
    /// # Errors
    ///
    /// Fails if an event exceeds the evaluation budget, or if `progress` cancels the run.
    pub fn backtest(
        &self,
        ranking: RankingOptions,
        progress: &mut dyn Progress,
        rejected: Rejections<'_>,
    ) -> Result<BacktestResult, Abort> {
        ranking.check(&self.log.codec.policies)?;
        let tallies = self.measure(&ranking, progress, rejected)?;
        Ok(self.result(ranking, tallies))
    }

    fn measure(
        &self,
        ranking: &RankingOptions,
        progress: &mut dyn Progress,
        rejected: Rejections<'_>,
    ) -> Result<Vec<Measurements<'p>>, Abort> {
        let policies = self.log.codec.policies.iter();
        let mut tallies =
            Vec::from_iter(policies.map(|policy| Measurements::new(policy, ranking, &self.log.scratch)));
        self.replay(Needs::Decisions(&|_, _| true), progress, rejected, &mut |event| {
            tallies[event.entry.policy].record(&event.replayed());
            Ok(())
        })?;

        Ok(tallies)
    }

    fn result(&self, ranking: RankingOptions, tallies: Vec<Measurements<'_>>) -> BacktestResult {
        let pack = self.pack();
        let period = i64::MIN..i64::MAX;
        let backtest =
            Backtest { pack, active: self.policies, candidate: None, reinstates: true, period, ranking };

        let mut result = backtest.result(tallies);
        result.warnings.extend(self.warnings());
        result
    }

    /// Produces all rows of a training set in their order of arrival. Fails like [`OfflineRun::backtest`].
    pub fn export(
        &self,
        set: &TrainingSet<'_>,
        progress: &mut dyn Progress,
        rejected: Rejections<'_>,
        sink: RowSink<'_>,
    ) -> Result<(), Abort> {
        let mut row = Vec::new();
        self.replay(Needs::Observations, progress, rejected, &mut |event| {
            let Visited { entry, decided: IdentifiedDecision { decision, .. }, evidence, .. } = *event;
            if !std::ptr::eq(event.policy, set.policy) {
                return Ok(());
            }

            let known_us = (entry.known_us != NEVER_US).then_some(entry.known_us);
            let action = &decision.evaluation.action;
            let aftermath = Aftermath { action, label: entry.label, known_us, evidence };
            set.fill(&mut row, &decision.event, decision.at_us, event.observations, aftermath)?;
            sink(&row)
        })?;

        if row.is_empty() && matches!(self.share, Share::All) { Err(set.no_events()) } else { Ok(()) }
    }

    /// Samples the events in the period. Fails like [`OfflineRun::backtest`].
    pub fn sample(
        &self,
        examples: &mut Examples<'_>,
        progress: &mut dyn Progress,
        rejected: Rejections<'_>,
    ) -> Result<(), Abort> {
        // Knowing the rates in advance avoids evaluating the events that are not sampled.
        let Summary { selected, selected_frauds, .. } = self.summary;
        examples.sampler.expect((selected - selected_frauds) as usize, selected_frauds as usize);

        let rates = examples.sampler.clone();
        let event = &examples.policy.event;
        let is_wanted = |index, entry: &Entry<'_>| rates.admits(index, event.is_fraud(entry.label)).is_some();
        self.replay(Needs::Decisions(&is_wanted), progress, rejected, &mut |event| {
            examples.add(event.index, &event.replayed())
        })
    }
}
