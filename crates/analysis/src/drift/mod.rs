//! Detects drift of a policy's fields, features and scores between periods (docs/guides/drift.md).
//!
//! The caller samples the [`Periods`], and supplies each version of the policy that the [`Comparison`] asks
//! for. A decision stores the observations of its rules, from which that version recomputes its features.

mod report;
mod variables;

pub use report::{DriftBin, DriftKind, DriftPeriod, DriftReport, DriftStatus, DriftVariable};

use crate::Period;
use bytes::Bytes;
use std::{collections::BTreeMap, sync::Arc};
use tollgate_casework::search::{
    cells::floor,
    sample::{HOUR_US, HourSample, allocate},
};
use tollgate_learning::drift::{Observation, SAMPLE_MIN, Shift};
use tollgate_rules::{
    Policy,
    model::{Ruleset, iso},
    runtime::stored_decision::{DecisionDecodeError, StoredDecision},
};
use tollgate_schema::timestamp::MICROS_PER_DAY;
use variables::{Variable, Version};

/// The number of decisions that are sampled from each period.
const SAMPLE_SIZE: i64 = 2000;
/// The number of earlier weeks in the default baseline.
const WEEKS: i64 = 3;
const WEEK_US: i64 = 7 * MICROS_PER_DAY;
/// The number of variables that are compared, which bounds the memory of a comparison.
const VARIABLES_MAX: usize = 1000;

/// The periods to compare, in whole hours.
#[derive(Clone, Debug)]
pub struct Periods {
    /// The recent period, followed by the baselines.
    pub all: Vec<Period>,
    /// Whether the baselines are the same hours of earlier weeks.
    is_weekly: bool,
}

impl Periods {
    /// Widens the periods to whole hours. The default baselines are the same hours of earlier weeks.
    pub fn new(recent: Period, baseline: Option<Period>) -> Periods {
        let widen = |period: Period| floor(period.start, HOUR_US)..floor(period.end + HOUR_US - 1, HOUR_US);
        let recent = widen(recent);
        if let Some(baseline) = baseline {
            return Periods { all: vec![recent, widen(baseline)], is_weekly: false };
        }

        let step_us = floor(recent.end - recent.start + WEEK_US - 1, WEEK_US);
        let all = (0..=WEEKS).map(|weeks| recent.start - weeks * step_us..recent.end - weeks * step_us);
        Periods { all: all.collect(), is_weekly: true }
    }

    /// Returns the default recent period: the current hour and the 23 before it.
    pub fn last_day(now_us: i64) -> Period {
        let end_us = floor(now_us, HOUR_US) + HOUR_US;
        end_us - MICROS_PER_DAY..end_us
    }
}

/// The sampled decisions of one period.
pub struct PeriodSample {
    /// The number of all decisions in the period.
    total: i64,
    /// The size that the sample has unless decisions are missing.
    planned: i64,
    pub decisions: Vec<Bytes>,
}

impl PeriodSample {
    /// Returns an empty sample, and the calls that fill it, each with its partition. `counts` holds the
    /// number of decisions by partition and hour.
    pub fn plan(policy: &Policy, period: &Period, counts: &[Vec<i64>]) -> (Self, Vec<(u16, HourSample)>) {
        let hours = (period.start..period.end).step_by(HOUR_US as usize).enumerate();
        let groups = Vec::from_iter(hours.flat_map(|(hour, hour_us)| {
            (0..).zip(counts).map(move |(partition, counts)| (partition, hour_us, counts[hour]))
        }));

        let counts = Vec::from_iter(groups.iter().map(|(_, _, count)| *count));
        let total = counts.iter().sum();
        let is_useless = total < SAMPLE_MIN as i64 || policy.event.stores_flagged_only;
        let size = if is_useless { 0 } else { SAMPLE_SIZE };

        let quotas = groups.into_iter().zip(allocate(&counts, size, total)).filter(|(_, size)| *size > 0);
        let calls = quotas.map(|((partition, hour_us, _), size)| {
            (partition, HourSample { policy: policy.into(), hour_us, size })
        });
        (PeriodSample { total, planned: size.min(total), decisions: Vec::new() }, calls.collect())
    }
}

/// A sampled decision, with the index of its period and of its hour in that period.
struct Sampled {
    period: usize,
    hour: usize,
    decision: StoredDecision<'static>,
}

/// The observations of a variable in one period, each with the index of its hour.
type Series = Vec<(usize, Observation)>;

/// The observations of a variable in all periods.
struct Column {
    variable: Variable,
    periods: Vec<Series>,
    /// Whether a sampled decision was made without the variable's current definition.
    has_changed: bool,
}

/// A comparison in progress.
pub struct Comparison {
    policy: Arc<Policy>,
    periods: Periods,
    columns: Vec<Column>,
    /// The decisions that wait for their version of the policy, by ruleset.
    pending: BTreeMap<i64, Vec<Sampled>>,
    /// The number of decisions whose features could not be recomputed.
    unevaluated: usize,
    report: DriftReport,
}

impl Comparison {
    /// Starts a comparison with one sample for each period.
    ///
    /// # Errors
    ///
    /// Fails if a decision is corrupt.
    pub fn new(
        policy: Arc<Policy>,
        periods: Periods,
        samples: &[PeriodSample],
        now_us: i64,
    ) -> Result<Comparison, DecisionDecodeError> {
        assert_eq!(samples.len(), periods.all.len(), "each period needs a sample");

        let mut report = DriftReport::new(&policy, now_us);
        let variables = if policy.event.stores_flagged_only { Vec::new() } else { Variable::all(&policy) };
        if variables.len() > VARIABLES_MAX {
            let count = variables.len();
            report.warnings.push(format!("only the first {VARIABLES_MAX} of {count} variables are compared"));
        }

        let column =
            |variable| Column { variable, periods: vec![Vec::new(); samples.len()], has_changed: false };
        let columns = variables.into_iter().take(VARIABLES_MAX).map(column).collect();
        let mut comparison =
            Comparison { policy, periods, columns, pending: BTreeMap::new(), unevaluated: 0, report };

        for (period, sample) in samples.iter().enumerate() {
            comparison.add_sample(period, sample)?;
        }
        Ok(comparison)
    }

    fn add_sample(&mut self, period: usize, sample: &PeriodSample) -> Result<(), DecisionDecodeError> {
        let Period { start, end } = self.periods.all[period];
        let mut imports = Vec::new();
        for bytes in &sample.decisions {
            let decision = StoredDecision::read(bytes)?.into_owned();
            let hour = ((decision.decided_us - start) / HOUR_US) as usize;
            let sampled = Sampled { period, hour, decision };

            if !self.report.rulesets.contains(&sampled.decision.ruleset) {
                self.report.rulesets.push(sampled.decision.ruleset);
            }
            if sampled.decision.extras.import.is_some() {
                imports.push(sampled);
            } else {
                self.pending.entry(sampled.decision.ruleset.0).or_default().push(sampled);
            }
        }

        self.add_fields(&imports, true);
        let summary = DriftPeriod {
            from: iso(start),
            to: iso(end),
            decisions: sample.total,
            sampled: sample.decisions.len(),
            imported: imports.len(),
        };

        if (summary.sampled as i64) * 10 < sample.planned * 9 {
            self.report.warnings.push(format!(
                "the sample of the period from {} is incomplete, for example because decisions have expired",
                summary.from
            ));
        }
        if period == 0 {
            self.report.recent = summary;
        } else {
            self.report.baselines.push(summary);
        }
        Ok(())
    }

    fn add_fields(&mut self, group: &[Sampled], are_imports: bool) {
        let table = &self.policy.event;
        let events = Vec::from_iter(group.iter().map(|sampled| sampled.decision.event_for(table)));

        for column in &mut self.columns {
            let Some(position) = column.variable.field() else { continue };

            // An import fills the columns that its file lacks with their defaults.
            if are_imports && events.iter().all(|event| event[position] == table.defaults[position]) {
                continue;
            }

            for (sampled, event) in group.iter().zip(&events) {
                if sampled.decision.has_column(table, position) {
                    let observation = column.variable.observe(&event[position]);
                    column.periods[sampled.period].push((sampled.hour, observation));
                } else {
                    column.has_changed = true;
                }
            }
        }
    }

    /// Returns a decision of the version that the most remaining decisions need, or `None` if none remain.
    pub fn next_version(&self) -> Option<&StoredDecision<'static>> {
        let group = self.pending.values().max_by_key(|group| group.len())?;
        Some(&group[0].decision)
    }

    /// Adds the decisions of a ruleset. `policy` is the version that made them, if it is available.
    pub fn add_version(&mut self, ruleset: Ruleset, policy: Option<&Policy>) {
        let group = self.pending.remove(&ruleset.0).unwrap_or_default();

        // Flagged decisions do not represent all events.
        let may_be_flagged = self.policy.event.result_columns.is_some();
        if policy.map_or(may_be_flagged, |policy| policy.event.stores_flagged_only) {
            return;
        }

        self.add_fields(&group, false);
        let Some(policy) = policy else {
            self.unevaluated += group.len();
            return;
        };

        let version = Version::new(policy, &self.policy);
        let mut comparable = Vec::new();
        for column in self.columns.iter_mut().filter(|column| column.variable.field().is_none()) {
            match version.position(&column.variable) {
                Some(position) => comparable.push((position, column)),
                None => column.has_changed = true,
            }
        }

        for sampled in group.iter().filter(|sampled| !sampled.decision.extras.is_refusal) {
            let Some(values) = version.values(&sampled.decision) else {
                self.unevaluated += 1;
                continue;
            };

            for (position, column) in &mut comparable {
                let observation = column.variable.observe(&values[*position]);
                column.periods[sampled.period].push((sampled.hour, observation));
            }
        }
    }

    /// Compares the periods.
    pub fn finish(self) -> DriftReport {
        assert!(self.pending.is_empty(), "some versions were not added");

        let mut report = self.report;
        if self.unevaluated > 0 {
            report.warnings.push(format!(
                "only the fields of {} sampled decisions are compared, because their version of the pack is \
                 unavailable or the periods have too many versions",
                self.unevaluated
            ));
        }

        let is_weekly = self.periods.is_weekly;
        report.variables = self.columns.iter().map(|column| column.compare(is_weekly)).collect();
        report.variables.sort_by(|left, right| {
            let psi = |variable: &DriftVariable| variable.psi.unwrap_or_default();
            left.status.cmp(&right.status).then(psi(right).total_cmp(&psi(left)))
        });
        report
    }
}

impl Column {
    fn compare(&self, is_weekly: bool) -> DriftVariable {
        let between = |baseline: usize, recent: usize| {
            let baseline = &self.periods[baseline];
            let recent = &self.periods[recent];
            Shift::between(&select(baseline, recent, is_weekly), &select(recent, baseline, is_weekly))
        };

        let baselines = 1..self.periods.len();
        let shifts = Vec::from_iter(baselines.filter_map(|period| Some((period, between(period, 0)?))));

        // The closest baseline is used, so that an incident does not cause another alert a week later. One
        // that covers fewer hours than the others could hide a change in the remaining hours.
        let coverage = |shift: &Shift| shift.bins.iter().map(|(_, counts)| counts[1]).sum::<usize>();
        let coverage_max = shifts.iter().map(|(_, shift)| coverage(shift)).max().unwrap_or_default();
        let complete = shifts.iter().filter(|(_, shift)| coverage(shift) * 10 >= coverage_max * 9);
        let closest = complete.min_by(|(_, left), (_, right)| left.psi.total_cmp(&right.psi));

        let changes_weekly = || {
            let weekly = Vec::from_iter(shifts.windows(2).filter_map(|pair| between(pair[1].0, pair[0].0)));
            !weekly.is_empty() && weekly.iter().all(Shift::is_drift)
        };
        let status = match closest {
            Some((_, shift)) if !shift.is_drift() => DriftStatus::Stable,
            Some(_) if changes_weekly() => DriftStatus::Volatile,
            Some(_) => DriftStatus::Drifted,
            None if self.has_changed => DriftStatus::Changed,
            None => DriftStatus::TooLittleData,
        };

        DriftVariable::new(&self.variable, status, closest.map(|(period, shift)| (period - 1, shift)))
    }
}

/// Returns the observations to compare with `other`. If `matches_hours` is set, they are limited to the hours
/// that `other` has too. Otherwise an outage, expiry or a deployment would skew the times of day.
fn select<'a>(series: &'a Series, other: &Series, matches_hours: bool) -> Vec<&'a Observation> {
    let hours = rustc_hash::FxHashSet::from_iter(other.iter().map(|(hour, _)| *hour));
    let selected = series.iter().filter(|(hour, _)| !matches_hours || hours.contains(hour));
    selected.map(|(_, observation)| observation).collect()
}
