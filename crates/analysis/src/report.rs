//! Performance reports for rules, shadow rules and reviewers. A report aggregates stored decisions and labels
//! without reevaluating any event.

use crate::{
    HistorySnapshot, Labels, Period, Progress,
    evidence::Evidence,
    metrics::{Comparison, Sample, Scorecard},
    policies_with_decisions,
    results::{
        PackReport, PolicyReport, ReviewQueueStats, ReviewerStats, ShadowComparison, VersionPerformance,
    },
    scores::{Observed, RankingOptions, Scores},
};
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;
use tollgate_casework::reviews;
use tollgate_cel::Observations;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateReviews, TollgateReviewsRef},
};
use tollgate_rules::{
    Policies, Policy,
    model::{DecisionId, Ruleset, iso},
    runtime::stored_decision::StoredDecision,
};
use tollgate_schema::timestamp::MICROS_PER_DAY;

/// A rule is reported as idle if it matched only genuine events during this period before the last event.
const IDLE_US: i64 = 90 * MICROS_PER_DAY;

/// Builds the report for a pack. docs/guides/reports.md describes the result.
pub fn run(
    snapshot: &HistorySnapshot<'_>,
    policies: &Policies,
    pack: &str,
    period: &Period,
    ranking: &RankingOptions,
    progress: &mut dyn Progress,
) -> Result<PackReport, Abort> {
    let mut reports = Vec::new();
    let active = policies;
    let policies = policies_with_decisions(active, pack)?;
    let in_period = snapshot.during(active, &policies, period);
    ranking.check(&policies)?;

    for &policy in &policies {
        // The statistics of the reviewers are not limited to the period.
        let labeled = if policy.outputs.reviews_per_day.is_some() { snapshot } else { &in_period };
        let report = Report {
            labels: labeled.labels(policy, progress)?,
            imported: 0,
            all: Scorecard::default(),
            scores: Scores::new(ranking, &snapshot.scratch),
            historical: FxHashMap::default(),
            versions: FxHashMap::default(),
            shadows: FxHashMap::default(),
        };
        reports.push((policy, report));
    }

    progress.begin("reading decisions", Some(in_period.decisions(&policies) as u64));
    in_period.visit_decisions(&policies, progress, |id, header| {
        let decision = header.decode()?;
        let entry =
            reports.iter_mut().find(|(policy, _)| policy.id.name == decision.policy && pack == decision.pack);
        if let Some((policy, report)) = entry
            && period.contains(&decision.at_us)
            && !decision.extras.is_refusal
        {
            report.add(snapshot, policy, id, decision);
        }

        Ok(())
    })?;

    let shown = reports.into_iter().map(|(policy, report)| report.finish(snapshot, policy, progress));
    Ok(PackReport { pack: pack.to_string(), policies: shown.collect() })
}

struct Report {
    labels: Labels,
    imported: u64,
    all: Scorecard,
    scores: Scores,
    /// Earlier versions of the policy, which decode their own model scores. `None` if one no longer compiles.
    historical: FxHashMap<Ruleset, Option<Policy>>,
    versions: FxHashMap<Ruleset, Scorecard>,
    shadows: FxHashMap<Ruleset, Comparison>,
}

impl Report {
    fn add(
        &mut self,
        snapshot: &HistorySnapshot<'_>,
        policy: &Policy,
        id: &DecisionId,
        mut decision: StoredDecision<'_>,
    ) {
        if decision.extras.import.is_some() {
            self.imported += 1;
            return;
        }

        let compile = || {
            let all = snapshot.policies(&policy.id.pack, decision.ruleset)?;
            all.into_iter().find(|historical| historical.id.name == policy.id.name)
        };
        let original = if decision.ruleset == policy.id.ruleset {
            Some(policy)
        } else {
            self.historical.entry(decision.ruleset).or_insert_with(compile).as_ref()
        };

        let decoded = original.and_then(|policy| {
            let observations = Observations::decode(&policy.logic.program, &decision.observations).ok()?;
            Some((policy, decision.event_for(&policy.event), observations))
        });
        let at_us = decision.at_us;
        let observed = decoded.as_ref().map(|(policy, event, observations)| Observed {
            policy,
            event,
            at_us,
            observations,
        });

        decision.adapt_to(&policy.event);
        let label = self.labels.get(id, &decision.event[policy.home()]);
        let evidence = Evidence::new(policy, &decision, label.as_deref(), snapshot.clock);
        let sample = Sample::new(policy, id, &decision, label.as_deref(), evidence);
        self.scores.add(&sample, &decision.evaluation, decision.ruling().0, observed);

        for scorecard in [&mut self.all, self.versions.entry(decision.ruleset).or_default()] {
            scorecard.add(&sample, decision.ruling().0, &decision.evaluation.rules);
        }

        if let Some(shadow) = &decision.extras.shadow {
            self.shadows.entry(shadow.ruleset).or_default().add(
                &sample,
                shadow.outcome,
                &shadow.action,
                &shadow.rules,
            );
        }
    }

    /// Returns the rules in `names` that were never active when fraud occurred, and so had no chance to catch
    /// any.
    fn untested_rules<'r>(
        &self,
        snapshot: &HistorySnapshot<'_>,
        policy: &Policy,
        mut names: Vec<&'r str>,
    ) -> Vec<&'r str> {
        let mut rulesets = self.versions.iter().filter(|(_, version)| version.frauds() > 0);
        while !names.is_empty()
            && let Some((ruleset, _)) = rulesets.next()
        {
            // If a version no longer compiles, assume that it had the current rules.
            let historical = snapshot.policies(&policy.id.pack, *ruleset).unwrap_or_default();
            let historical =
                historical.iter().find(|historical| historical.id.name == policy.id.name).unwrap_or(policy);
            names.retain(|name| historical.logic.rules.iter().all(|rule| rule.name != *name));
        }

        names
    }

    fn finish(
        mut self,
        snapshot: &HistorySnapshot<'_>,
        policy: &Policy,
        progress: &mut dyn Progress,
    ) -> PolicyReport {
        self.all.include(policy);
        self.versions.entry(policy.id.ruleset).and_modify(|active| active.include(policy));

        let since_us = self.all.times_us.map(|(_, last_us)| last_us.saturating_sub(IDLE_US));
        let declining = policy
            .logic
            .rules
            .iter()
            .filter(|rule| policy.logic.may_mute(rule) && policy.logic.is_adverse(rule));
        let mut idle: Vec<_> = declining.map(|rule| rule.name.as_str()).collect();
        idle.retain(|rule| self.all.rule(rule).last_possible_fraud_us < since_us);
        let untested = self.untested_rules(snapshot, policy, idle.clone());
        idle.retain(|rule| !untested.contains(rule));

        let mut versions = Vec::from_iter(&self.versions);
        let mut shadows = Vec::from_iter(&self.shadows);
        versions.sort_by_key(|(_, version)| version.times_us);
        shadows.sort_by_key(|(_, shadow)| shadow.before.times_us);

        let versions = versions.iter().map(|(ruleset, version)| VersionPerformance {
            performance: version.result(),
            ruleset: ruleset.to_string(),
        });
        let shadows = shadows.iter().map(|(ruleset, shadow)| ShadowComparison {
            comparison: shadow.result(),
            ruleset: ruleset.to_string(),
        });

        PolicyReport {
            imported: self.imported,
            policy: policy.id.name.clone(),
            all: self.all.result(),
            scores: self.scores.finish(policy, self.all.period_days()),
            versions: versions.collect(),
            shadows: shadows.collect(),
            idle_rules: idle.into_iter().map(String::from).collect(),
            later_rules: policy.delayed_rule_names().into_iter().map(String::from).collect(),
            review_capacity: policy.outputs.reviews_per_day,
            reviews: policy
                .outputs
                .reviews_per_day
                .map(|_| review_stats(snapshot, policy, &self.labels, progress)),
        }
    }
}

#[derive(Default)]
struct Reviewer {
    closed: u64,
    frauds: u64,
    /// Verdicts that a later label has contradicted.
    overturned: u64,
    /// The time from claim to verdict for each review.
    durations_us: Vec<i64>,
}

fn review_stats(
    snapshot: &HistorySnapshot<'_>,
    policy: &Policy,
    labels: &Labels,
    progress: &mut dyn Progress,
) -> ReviewQueueStats {
    let mut states = [0_u64; reviews::STATES.len()];
    let mut oldest_us = i64::MAX;
    let mut reviewers: BTreeMap<String, Reviewer> = BTreeMap::new();
    for row in snapshot.rows(snapshot.tables.table_id(TollgateReviews::ID)) {
        progress.pace();
        let review = TollgateReviewsRef::from(row.row());
        if review.policy() != policy.id.full_name {
            continue;
        }

        states[review.state() as usize] += 1;
        let Some((name, closed_us)) = review.reviewer().zip(review.closed_at()) else {
            oldest_us = oldest_us.min(review.at());
            continue;
        };

        let reviewer = reviewers.entry(name.into()).or_default();
        let is_fraud = policy.event.is_fraud(review.verdict());
        reviewer.closed += 1;
        reviewer.frauds += u64::from(is_fraud);

        let agreements = labels.all(review.id()).map(|label| policy.event.is_fraud(Some(&label)) == is_fraud);
        reviewer.overturned += u64::from(agreements.max() == Some(false));
        reviewer.durations_us.extend(review.claimed_at().map(|claimed_us| closed_us - claimed_us));
    }

    let reviewers =
        reviewers.into_iter().map(|(name, Reviewer { closed, frauds, overturned, mut durations_us })| {
            durations_us.sort_unstable();
            let upper = durations_us.get(durations_us.len() / 2);
            let median =
                upper.map(|upper| upper.midpoint(durations_us[(durations_us.len() - 1) / 2]) / 1_000_000);
            ReviewerStats { reviewer: name, closed, frauds, overturned, median_seconds: median }
        });

    let [open, claimed, closed] = states;
    let waiting_since = (open + claimed > 0).then(|| iso(oldest_us));
    ReviewQueueStats { open, claimed, closed, waiting_since, reviewers: reviewers.collect() }
}
