//! Precision and recall of events whose outcomes are partly unknown.
//!
//! An event that was observed with probability `p` has the weight `1 / p` (the Horvitz-Thompson estimator).
//! Confidence intervals are Wilson score intervals for the effective sample size of the weighted events.

use serde::{Deserialize, Serialize};

/// The standard normal quantile of a 95% confidence interval.
const Z: f64 = 1.96;

/// The eventual outcome of an event, or the reason why it is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truth {
    Genuine,
    Fraud,
    /// The event was declined, so it cannot be charged back.
    Stopped,
    /// The event was sent to review, and has no verdict.
    InReview,
    /// The event was accepted, but its label may still arrive.
    Recent,
}

impl Truth {
    /// All variants, in discriminant order.
    pub const ALL: [Truth; 5] =
        [Truth::Genuine, Truth::Fraud, Truth::Stopped, Truth::InReview, Truth::Recent];

    /// Returns whether the event is fraud, or `None` if that is unknown.
    pub fn is_fraud(self) -> Option<bool> {
        matches!(self, Truth::Genuine | Truth::Fraud).then_some(self == Truth::Fraud)
    }
}

/// A set of weighted events.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Mass {
    pub count: u64,
    pub weight: f64,
    /// The sum of the squared weights.
    squares: f64,
}

impl Mass {
    fn add(&mut self, weight: f64) {
        self.count += 1;
        self.weight += weight;
        self.squares += weight * weight;
    }

    fn without(self, part: Mass) -> Mass {
        Mass {
            count: self.count - part.count,
            weight: (self.weight - part.weight).max(0.0),
            squares: (self.squares - part.squares).max(0.0),
        }
    }

    /// Returns the number of equally weighted events that would be as informative (Kish's formula).
    pub fn effective_size(self) -> f64 {
        self.weight * self.weight / self.squares
    }
}

/// A set of events by outcome.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    pub frauds: Mass,
    pub genuine: Mass,
    pub unknown: Mass,
}

impl Counts {
    pub fn add(&mut self, truth: Truth, weight: f64) {
        match truth.is_fraud() {
            Some(true) => self.frauds.add(weight),
            Some(false) => self.genuine.add(weight),
            None => self.unknown.add(weight),
        }
    }

    /// Adds the events of another set.
    pub fn merge(&mut self, other: Counts) {
        let masses = [&mut self.frauds, &mut self.genuine, &mut self.unknown];
        for (mass, other) in masses.into_iter().zip([other.frauds, other.genuine, other.unknown]) {
            mass.count += other.count;
            mass.weight += other.weight;
            mass.squares += other.squares;
        }
    }

    pub fn events(&self) -> u64 {
        self.frauds.count + self.genuine.count + self.unknown.count
    }

    /// Returns the weight of the events whose outcome is known.
    pub fn known_weight(&self) -> f64 {
        self.frauds.weight + self.genuine.weight
    }

    pub fn weight(&self) -> f64 {
        self.known_weight() + self.unknown.weight
    }

    /// Returns the share of fraud, or `None` if no outcome is known.
    pub fn precision(&self) -> Option<Estimate> {
        Estimate::share(self.frauds, self.genuine)
    }

    /// Returns the share of the fraud in `all` that is among these events. Returns `None` if there is no
    /// fraud, or if all of these events are unknown.
    pub fn recall(&self, all: &Counts) -> Option<Estimate> {
        if self.events() > 0 && self.known_weight() == 0.0 {
            return None;
        }
        Estimate::share(self.frauds, all.frauds.without(self.frauds))
    }
}

/// A proportion and its 95% confidence interval.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Estimate {
    pub value: f64,
    pub low: f64,
    pub high: f64,
}

impl Estimate {
    /// Returns the Wilson score interval of a proportion among `size` events.
    pub fn new(value: f64, size: f64) -> Estimate {
        let correction = Z * Z / size;
        let center = value + correction / 2.0;
        let margin = (correction * (value * (1.0 - value) + correction / 4.0)).sqrt();
        let bound = |bound: f64| (bound / (1.0 + correction)).clamp(0.0, 1.0);
        Estimate { value, low: bound(center - margin), high: bound(center + margin) }
    }

    fn share(part: Mass, rest: Mass) -> Option<Estimate> {
        let whole = part.weight + rest.weight;
        if whole == 0.0 {
            return None;
        }

        // The variance is that of a ratio estimator. Unlike Kish's formula, it accounts for weights that
        // depend on the outcome, as those of caught and missed fraud do.
        let value = part.weight / whole;
        let deviations = part.squares * (1.0 - value) * (1.0 - value) + rest.squares * value * value;
        let size = if deviations > 0.0 && value > 0.0 && value < 1.0 {
            value * (1.0 - value) * whole * whole / deviations
        } else {
            whole * whole / (part.squares + rest.squares)
        };

        Some(Estimate::new(value, size))
    }

    /// Returns the value and the interval with four fractional digits.
    pub fn rounded(self) -> (f64, [f64; 2]) {
        let round = |number: f64| (number * 1e4).round() / 1e4;
        (round(self.value), [round(self.low), round(self.high)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    #[test]
    fn equal_weights_give_the_wilson_interval() {
        let mut counts = Counts::default();
        for index in 0..263 {
            counts.add(if index < 81 { Truth::Fraud } else { Truth::Genuine }, 1.0);
        }
        counts.add(Truth::Stopped, 1.0);

        // Newcombe (1998), "Two-sided confidence intervals for the single proportion", table II.
        assert_eq!(counts.precision().unwrap().rounded(), (0.308, [0.2553, 0.3662]));
    }

    #[test]
    fn unknown_events_have_no_accuracy() {
        let mut stopped = Counts::default();
        stopped.add(Truth::Stopped, 1.0);

        let mut all = stopped;
        all.add(Truth::Fraud, 1.0);
        assert_eq!((stopped.precision(), stopped.recall(&all)), (None, None));
        assert_eq!(Counts::default().recall(&all).map(|recall| recall.value), Some(0.0));
    }

    #[test]
    fn intervals_of_a_control_group_cover_the_true_values() {
        let mut random = StdRng::seed_from_u64(1);
        let mut covered = [0; 2];
        for _ in 0..400 {
            // 5% of 1,000 declines are observed, of which 70% are fraud. Another 300 frauds are accepted.
            let mut declined = Counts::default();
            for index in (0..1000).filter(|_| random.random_ratio(1, 20)) {
                declined.add(if index < 700 { Truth::Fraud } else { Truth::Genuine }, 20.0);
            }

            let mut all = declined;
            (0..300).for_each(|_| all.add(Truth::Fraud, 1.0));
            for (count, estimate) in covered.iter_mut().zip([declined.precision(), declined.recall(&all)]) {
                *count += u32::from(estimate.is_some_and(|it| (it.low..it.high).contains(&0.7)));
            }
        }

        assert!(covered.iter().all(|count| (368..=396).contains(count)), "{covered:?}");
    }
}
