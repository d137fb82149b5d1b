//! Ranking metrics, which measure how well a score separates fraud from other events at any threshold.
//!
//! Average precision and ROC AUC follow scikit-learn's `average_precision_score` and `roc_auc_score`. Entity
//! precision follows the "card precision top-k" of the Fraud Detection Handbook (Le Borgne et al., chapter
//! 4). Events whose outcome is unknown count toward the review load, but not toward any ratio. No result
//! depends on the order in which events are added.

use crate::{
    evidence::Evidence,
    results::Accuracy,
    spill::{Scratch, Sorted, Sorter, ordered, signed},
};
use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, rc::Rc};
use tollgate_casework::responses::nan_if_null;
use tollgate_learning::estimates::{Counts, Estimate, Truth};
use tollgate_rules::model::iso;
use tollgate_schema::timestamp::MICROS_PER_DAY;
use utoipa::ToSchema;

/// The fractions of all events that the rows of the threshold table flag.
const FLAGGED_FRACTIONS: [f64; 10] = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5];

/// The minimum distance between the reported points of a curve.
const CURVE_STEP: f64 = 0.01;

/// The ranking performance of one score.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ScorePerformance {
    /// A model's name, `decision.score`, or `decision.outcome` for a policy that has neither. Outcomes rank
    /// from 0 (accept) to 3 (block).
    pub score: String,
    pub events: u64,
    pub frauds: u64,
    /// The number of events that are neither fraud nor genuine.
    pub unknown: u64,
    /// The number of events without a score, which are ranked last.
    pub unscored: u64,
    /// The area under the precision-recall curve, or null if no event is fraud.
    pub average_precision: Option<f64>,
    /// The 95% confidence interval of the average precision.
    #[schema(value_type = Option<Vec<f64>>)]
    pub average_precision_interval: Option<[f64; 2]>,
    /// The area under the ROC curve, or null unless there are both fraudulent and genuine events.
    pub roc_auc: Option<f64>,
    /// The number of top-ranked events or entities per day that precision at k considers.
    pub k: usize,
    /// The mean of the daily values.
    pub precision_at_k: f64,
    /// The mean of the daily values.
    pub entity_precision_at_k: f64,
    /// The days on which any of the top k events has a known outcome.
    pub days: Vec<DailyPrecision>,
    /// The effect of flagging the events at or above selected scores, highest score first.
    pub thresholds: Vec<ThresholdMetrics>,
    /// Like `thresholds`, but for every score if there are at most 101, or else for up to a few hundred.
    pub threshold_curve: Vec<ThresholdMetrics>,
    /// Points of the precision-recall and ROC curves, highest score first.
    pub curve: Vec<CurvePoint>,
}

/// The precision at k of one day in UTC.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct DailyPrecision {
    /// The date, such as `2026-03-02`.
    pub day: String,
    /// The fraction of the k highest-scoring events that are fraud. Tied events share the last places.
    pub precision_at_k: f64,
    /// The fraction of the k highest-scoring entities that had fraud on this day. Entities that were caught
    /// this way on an earlier day are skipped.
    pub entity_precision_at_k: f64,
}

/// The effect of flagging every event whose score is at least `threshold`. For `decision.score`, an event
/// that a rule with precedence has decided keeps its outcome at every threshold.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ThresholdMetrics {
    #[serde(deserialize_with = "nan_if_null")]
    pub threshold: f64,
    pub flagged: u64,
    /// The review load: flagged events per day that has events.
    #[serde(deserialize_with = "nan_if_null")]
    pub flagged_per_day: f64,
    #[serde(flatten)]
    pub accuracy: Accuracy,
    /// The amount of the flagged fraud.
    #[serde(deserialize_with = "nan_if_null")]
    pub fraud_money: f64,
    /// The amount of the fraud that is not flagged.
    #[serde(deserialize_with = "nan_if_null")]
    pub missed_money: f64,
    /// The amount of the flagged genuine events.
    #[serde(deserialize_with = "nan_if_null")]
    pub genuine_money: f64,
}

/// A point on the precision-recall and ROC curves.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct CurvePoint {
    pub precision: f64,
    pub recall: f64,
    pub false_positive_rate: f64,
}

/// An event with one of its scores.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScoredEvent {
    /// The score, or [`UNSCORED`].
    pub(crate) score: f64,
    pub(crate) money: f64,
    /// A hash of the key of the policy's first entity.
    pub(crate) entity: u64,
    /// Days since the Unix epoch.
    pub(crate) day: i32,
    pub(crate) evidence: Evidence,
}

pub(crate) const UNSCORED: f64 = f64::NEG_INFINITY;

/// The scores of events whose outcome does not depend on the threshold.
pub(crate) const ALWAYS_FLAGGED: f64 = f64::INFINITY;
pub(crate) const NEVER_FLAGGED: f64 = f64::MIN;

/// The offsets in the last part of a sort key. Its low bits make the key unique.
const TRUTH_SHIFT: u32 = 41;
const PROBABILITY_SHIFT: u32 = 44;

/// The events of one score. They sort by day and descending score. The other key parts make the order
/// deterministic.
pub(crate) struct ScoredEvents {
    pub(crate) events: Sorter<5>,
    /// The number of events per day.
    days: BTreeMap<i32, usize>,
    unscored: u64,
}

/// Converts between the bits of a float and an integer with the same order, as `f64::total_cmp` does.
fn total_order(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

impl ScoredEvents {
    pub(crate) fn new(scratch: &Rc<dyn Scratch>) -> ScoredEvents {
        ScoredEvents { events: Sorter::new(scratch), days: BTreeMap::new(), unscored: 0 }
    }

    pub(crate) fn push(&mut self, ScoredEvent { score, money, entity, day, evidence }: ScoredEvent) {
        // Adding zero turns -0.0 into 0.0.
        let rank = rank_of(score + 0.0);
        let last =
            u64::from(evidence.per_million) << PROBABILITY_SHIFT | (evidence.truth as u64) << TRUTH_SHIFT;
        self.push_key([ordered(day.into()), rank, entity, money.to_bits(), last]);
    }

    /// Adds an event by its sort key, which may come from another set of events.
    pub(crate) fn push_key(&mut self, [day, rank, entity, money, last]: [u64; 5]) {
        let last = last >> TRUTH_SHIFT << TRUTH_SHIFT | self.events.inserts();
        self.events.insert([day, rank, entity, money, last], &[]);
        *self.days.entry(signed(day) as i32).or_default() += 1;
        self.unscored += u64::from(rank == rank_of(UNSCORED));
    }
}

/// Returns a key part that sorts by descending score.
fn rank_of(score: f64) -> u64 {
    !ordered(total_order(score.to_bits().cast_signed()))
}

/// The events of one day by descending score, which can be read repeatedly.
#[derive(Clone, Copy)]
struct Ranked<'a> {
    events: &'a Sorted<5>,
    day: i32,
}

impl Ranked<'_> {
    fn iter(self) -> impl Iterator<Item = ScoredEvent> {
        let Ranked { events, day } = self;
        events.with_prefix(&[ordered(day.into())]).map(move |([_, rank, entity, money, last], _)| {
            let score = f64::from_bits(total_order(signed(!rank)).cast_unsigned());
            let truth = Truth::ALL[(last >> TRUTH_SHIFT & 7) as usize];
            let evidence = Evidence { truth, per_million: (last >> PROBABILITY_SHIFT) as u32 };
            ScoredEvent { score, money: f64::from_bits(money), entity, day, evidence }
        })
    }
}

/// The totals of all events at or above a score.
#[derive(Clone, Copy, Default)]
struct Cutoff {
    score: f64,
    counts: Counts,
    fraud_money: f64,
    genuine_money: f64,
}

impl Cutoff {
    fn flagged(&self) -> u64 {
        self.counts.events()
    }

    fn frauds(&self) -> f64 {
        self.counts.frauds.weight
    }

    fn genuine(&self) -> f64 {
        self.counts.genuine.weight
    }

    fn is_threshold(&self) -> bool {
        self.score > NEVER_FLAGGED && self.score < ALWAYS_FLAGGED
    }
}

/// Returns the totals above, and at or above, each distinct score of the sorted events.
fn cutoffs(events: Ranked<'_>) -> impl Iterator<Item = (Cutoff, Cutoff)> {
    let mut events = events.iter().peekable();
    let mut total = Cutoff::default();
    std::iter::from_fn(move || {
        let above = total;
        total.score = events.peek()?.score;
        while let Some(event) = events.next_if(|event| event.score.to_bits() == total.score.to_bits()) {
            total.counts.add(event.evidence.truth, event.evidence.weight());
            match event.evidence.truth.is_fraud() {
                Some(true) => total.fraud_money += event.money,
                Some(false) => total.genuine_money += event.money,
                None => {}
            }
        }

        Some((above, total))
    })
}

fn round(number: f64) -> f64 {
    (number * 1e4).round() / 1e4
}

fn ratio(part: f64, whole: f64) -> Option<f64> {
    (whole > 0.0).then(|| round(part / whole))
}

/// Computes the metrics of one score.
pub(crate) fn measure(score: String, events: ScoredEvents, k: usize, period_days: f64) -> ScorePerformance {
    let ScoredEvents { events, days, unscored } = events;
    let events = events.finish();
    let period_days = period_days.min(days.len() as f64);
    let days = daily_precision(&events, days, k);
    let mean = |value: fn(&DailyPrecision) -> f64| {
        ratio(days.iter().map(value).sum(), days.len() as f64).unwrap_or_default()
    };

    // The other metrics treat the whole period as one day.
    let events = events.map_keys(|[_, rank, entity, money, last]| [ordered(0), rank, entity, money, last]);
    let events = Ranked { events: &events, day: 0 };

    let mut all = Cutoff::default();
    let mut precision_sum = 0.0;
    let mut ordered_pairs = 0.0;
    for (above, cutoff) in cutoffs(events) {
        if cutoff.frauds() > above.frauds() {
            precision_sum +=
                (cutoff.frauds() - above.frauds()) * cutoff.frauds() / cutoff.counts.known_weight();
        }
        ordered_pairs += (cutoff.genuine() - above.genuine()) * (cutoff.frauds() + above.frauds()) / 2.0;
        all = cutoff;
    }

    // Boyd, Eng and Page (2013) treat the area as a proportion among the positive examples.
    let area = (all.frauds() > 0.0).then(|| (precision_sum / all.frauds()).min(1.0));
    let area = area.map(|area| Estimate::new(area, all.counts.frauds.effective_size()).rounded());
    let (average_precision, average_precision_interval) = area.unzip();

    ScorePerformance {
        score,
        events: all.flagged(),
        frauds: all.counts.frauds.count,
        unknown: all.counts.unknown.count,
        unscored,
        average_precision,
        average_precision_interval,
        roc_auc: ratio(ordered_pairs, all.frauds() * all.genuine()),
        k,
        precision_at_k: mean(|day| day.precision_at_k),
        entity_precision_at_k: mean(|day| day.entity_precision_at_k),
        thresholds: thresholds(events, &all, period_days),
        threshold_curve: threshold_curve(events, &all, period_days),
        curve: curve(events, &all),
        days,
    }
}

/// Computes precision at k from events that are sorted by day and rank.
fn daily_precision(events: &Sorted<5>, days: BTreeMap<i32, usize>, k: usize) -> Vec<DailyPrecision> {
    let mut caught = FxHashSet::default();
    let measure_day = |(day, count): (i32, usize)| {
        let events = Ranked { events, day };
        let places = k.min(count) as u64;
        let (above, last) = cutoffs(events).find(|(_, last)| last.flagged() >= places)?;
        let share = (places - above.flagged()) as f64 / (last.flagged() - above.flagged()) as f64;
        let among_top = |total: fn(&Cutoff) -> f64| total(&above) + share * (total(&last) - total(&above));
        let precision_at_k = ratio(among_top(Cutoff::frauds), among_top(|it| it.counts.known_weight()))?;

        let mut top = FxHashSet::default();
        let known = events.iter().filter(|event| event.evidence.truth.is_fraud().is_some());
        for event in known.filter(|event| !caught.contains(&event.entity)) {
            if top.len() == k {
                break;
            }
            top.insert(event.entity);
        }

        let known = caught.len();
        let hits =
            events.iter().filter(|event| event.evidence.truth == Truth::Fraud && top.contains(&event.entity));
        caught.extend(hits.map(|event| event.entity));

        Some(DailyPrecision {
            day: format!("{:.10}", iso(i64::from(day) * MICROS_PER_DAY)),
            precision_at_k,
            entity_precision_at_k: ratio((caught.len() - known) as f64, top.len() as f64).unwrap_or_default(),
        })
    };

    days.into_iter().filter_map(measure_day).collect()
}

fn thresholds(events: Ranked<'_>, all: &Cutoff, days: f64) -> Vec<ThresholdMetrics> {
    let has_few_scores = cutoffs(events).nth(FLAGGED_FRACTIONS.len()).is_none();
    let targets = FLAGGED_FRACTIONS.map(|fraction| (fraction * all.flagged() as f64) as u64);
    let is_selected = |(above, cutoff): &(Cutoff, Cutoff)| {
        let is_reached = |target| (above.flagged()..cutoff.flagged()).contains(target);
        cutoff.is_threshold() && (has_few_scores || targets.iter().any(is_reached))
    };
    cutoffs(events).filter(is_selected).map(|(_, cutoff)| threshold_metrics(&cutoff, all, days)).collect()
}

fn threshold_curve(events: Ranked<'_>, all: &Cutoff, days: f64) -> Vec<ThresholdMetrics> {
    let scored = || cutoffs(events).map(|(_, cutoff)| cutoff).filter(Cutoff::is_threshold);
    let has_few_scores = scored().nth(101).is_none();
    let mut points = Vec::<ThresholdMetrics>::new();
    let mut remaining = scored().peekable();

    while let Some(cutoff) = remaining.next() {
        // Geometric steps give the most detail at high scores, where thresholds are set.
        let is_distant = points.last().is_none_or(|last| cutoff.flagged() > last.flagged + last.flagged / 20);
        if has_few_scores || is_distant || remaining.peek().is_none() {
            points.push(threshold_metrics(&cutoff, all, days));
        }
    }

    points
}

fn threshold_metrics(cutoff: &Cutoff, all: &Cutoff, days: f64) -> ThresholdMetrics {
    ThresholdMetrics {
        threshold: cutoff.score,
        flagged: cutoff.flagged(),
        flagged_per_day: (cutoff.flagged() as f64 / days * 10.0).round() / 10.0,
        accuracy: Accuracy::new(&cutoff.counts, &all.counts),
        fraud_money: round(cutoff.fraud_money),
        missed_money: round(all.fraud_money - cutoff.fraud_money),
        genuine_money: round(cutoff.genuine_money),
    }
}

fn curve(events: Ranked<'_>, all: &Cutoff) -> Vec<CurvePoint> {
    let mut points: Vec<CurvePoint> = Vec::new();
    for (_, cutoff) in cutoffs(events) {
        let Some(recall) = ratio(cutoff.frauds(), all.frauds()) else { break };
        let Some(false_positive_rate) = ratio(cutoff.genuine(), all.genuine()) else { break };
        let Some(precision) = ratio(cutoff.frauds(), cutoff.counts.known_weight()) else { continue };

        let is_distant = |last: &CurvePoint| {
            let progress = recall - last.recall + false_positive_rate - last.false_positive_rate;
            progress + (precision - last.precision).abs() >= CURVE_STEP
        };
        if points.last().is_none_or(is_distant) || cutoff.flagged() == all.flagged() {
            points.push(CurvePoint { precision, recall, false_positive_rate });
        }
    }

    points
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tollgate_rules::model::MILLION;

    /// Measures `(day, entity, score, is_fraud)` tuples, each with an amount of 10.
    fn run(events: &[(i32, u64, f64, bool)], k: usize) -> ScorePerformance {
        let scratch: Rc<dyn Scratch> = Rc::new(crate::MemoryScratch { buffer_bytes: 500 });
        let mut scored = ScoredEvents::new(&scratch);
        for &(day, entity, score, is_fraud) in events {
            let truth = if is_fraud { Truth::Fraud } else { Truth::Genuine };
            let evidence = Evidence { truth, per_million: MILLION };
            scored.push(ScoredEvent { score, money: 10.0, entity, day, evidence });
        }

        measure(String::new(), scored, k, 3.0)
    }

    #[test]
    fn infinite_amounts_do_not_prevent_deserialization() {
        let mut result = run(&[(0, 1, 5.0, true)], 1);
        result.thresholds[0].fraud_money = f64::INFINITY;

        let json = serde_json::to_string(&result).unwrap();
        let read: ScorePerformance = serde_json::from_str(&json).unwrap();
        assert!(read.thresholds[0].fraud_money.is_nan());
    }

    #[test]
    fn unscored_events_rank_last_and_have_no_threshold() {
        let result = run(&[(0, 1, UNSCORED, true), (0, 2, -5.0, false), (1, 3, 0.5, true)], 1);
        assert_eq!((result.unscored, result.roc_auc), (1, Some(0.5)));
        let [_, last] = &result.thresholds[..] else { panic!("{result:?}") };
        assert_eq!((last.threshold, last.flagged_per_day, last.accuracy.recall), (-5.0, 1.0, Some(0.5)));
        assert_eq!([last.fraud_money, last.missed_money, last.genuine_money], [10.0; 3]);
    }

    #[test]
    fn the_threshold_curve_has_every_decision_score_but_is_bounded() {
        let curve = |count| {
            run(&(0..count).map(|score: i32| (0, 1, score.into(), score >= 90)).collect::<Vec<_>>(), 1)
                .threshold_curve
        };
        let few = curve(101);
        let many = curve(500);
        assert!(few.iter().map(|point| point.flagged).eq(1..=101));
        assert_eq!(
            (few[21].threshold, few[21].accuracy.precision, few[21].accuracy.recall),
            (79.0, Some(0.5), Some(1.0))
        );
        assert!((50..100).contains(&many.len()), "{}", many.len());
        assert_eq!((many[0].flagged, many[many.len() - 1].flagged), (1, 500));
    }

    #[test]
    fn a_weighted_event_counts_like_the_events_that_it_represents() {
        let events = [(0, 1, 9.0, true), (0, 2, 5.0, false), (0, 3, 1.0, true), (0, 4, 0.0, false)];
        let repeated = run(&[&events[..], &events[..2], &events[..2], &events[..2]].concat(), 1);

        let scratch: Rc<dyn Scratch> = Rc::new(crate::MemoryScratch { buffer_bytes: 500 });
        let mut scored = ScoredEvents::new(&scratch);
        for (score, truth, per_million) in [
            (9.0, Truth::Fraud, MILLION / 4),
            (9.0, Truth::Stopped, 0),
            (7.0, Truth::InReview, MILLION),
            (5.0, Truth::Genuine, MILLION / 4),
            (1.0, Truth::Fraud, MILLION),
            (0.0, Truth::Genuine, MILLION),
        ] {
            let evidence = Evidence { truth, per_million };
            scored.push(ScoredEvent { score, money: 1.0, entity: 1, day: 0, evidence });
        }

        let weighted = measure(String::new(), scored, 1, 1.0);
        assert_eq!(weighted.unknown, 2);
        assert_eq!(weighted.average_precision, repeated.average_precision);
        assert_eq!(weighted.roc_auc, repeated.roc_auc);
    }

    #[test]
    fn tied_events_share_the_last_places() {
        let result = run(&[(0, 1, 9.0, true), (0, 2, 1.0, true), (0, 3, 1.0, false)], 2);
        assert_eq!(result.precision_at_k, 0.75);
    }

    #[test]
    fn an_entity_is_caught_only_once() {
        let result = run(&[(0, 1, 9.0, false), (0, 1, 1.0, true), (1, 1, 9.0, true), (1, 2, 5.0, false)], 1);
        let days = result.days.iter().map(|day| (&*day.day, day.precision_at_k, day.entity_precision_at_k));
        assert_eq!(Vec::from_iter(days), [("1970-01-01", 0.0, 1.0), ("1970-01-02", 1.0, 0.0)]);
    }

    proptest! {
        #[test]
        fn areas_match_their_definitions(
            mut events in prop::collection::vec(
                (0..3, 0..9_u64, (-9..9_i32).prop_map(f64::from), any::<bool>()),
                1..40,
            )
        ) {
            let scores = |is_fraud| {
                Vec::from_iter(events.iter().filter(|event| event.3 == is_fraud).map(|event| event.2))
            };
            let frauds = scores(true);
            let genuine = scores(false);
            let at_least =
                |scores: &[f64], cut: f64| scores.iter().filter(|score| **score >= cut).count() as f64;
            let precision =
                |cut: &f64| at_least(&frauds, *cut) / (at_least(&frauds, *cut) + at_least(&genuine, *cut));
            let wins = |cut: &f64| (at_least(&frauds, *cut) + at_least(&frauds, cut + 1.0)) / 2.0;

            let result = run(&events, 3);
            for (found, sum, count) in [
                (result.average_precision, frauds.iter().map(precision).sum::<f64>(), frauds.len()),
                (result.roc_auc, genuine.iter().map(wins).sum(), frauds.len() * genuine.len()),
            ] {
                prop_assert!(found.map_or(count == 0, |found| (found - sum / count as f64).abs() < 1e-4));
            }

            events.reverse();
            prop_assert_eq!(format!("{result:?}"), format!("{:?}", run(&events, 3)));
        }
    }
}
