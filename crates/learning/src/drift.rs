//! Compares two samples of a variable with the population stability index (PSI).

use std::{cmp::Reverse, collections::BTreeMap};

/// The smallest sample that is compared.
pub const SAMPLE_MIN: usize = 200;

/// The PSI from which the difference between two complete populations counts as drift.
const PSI_MAX: f64 = 0.2;

/// The probability with which sampling noise exceeds its allowance.
const NOISE_PROBABILITY: f64 = 1e-4;

/// The quantiles that bound the bins of numbers. Narrow outer bins reveal a change of scale early.
const PERCENTILES: [usize; 13] = [2, 5, 10, 20, 30, 40, 50, 60, 70, 80, 90, 95, 98];

const CATEGORIES_MAX: usize = 20;

/// The share of both samples together from which a category has its own bin.
const CATEGORY_PERCENT_MIN: usize = 1;

/// One value of a variable.
#[derive(Clone, Debug, PartialEq)]
pub enum Observation {
    Missing,
    /// A finite number.
    Number(f64),
    Category(Box<str>),
    /// A value whose content is not compared, such as an identifier.
    Other,
}

/// A set of observations.
#[derive(Clone, Debug, PartialEq)]
pub enum Bin {
    /// The numbers above the first bound, up to and including the second.
    Range(Option<f64>, Option<f64>),
    Category(Box<str>),
    /// All values without another bin.
    Other,
    Missing,
}

/// The difference between two samples.
#[derive(Clone, Debug)]
pub struct Shift {
    /// The nonempty bins, each with its count in the baseline and in the recent sample.
    pub bins: Vec<(Bin, [usize; 2])>,
    pub psi: f64,
    /// The PSI that counts as drift for samples of this size.
    pub threshold: f64,
}

impl Shift {
    /// Compares two samples. Returns `None` if either has fewer than [`SAMPLE_MIN`] observations.
    pub fn between(baseline: &[&Observation], recent: &[&Observation]) -> Option<Shift> {
        let sizes = [baseline.len(), recent.len()];
        if sizes.iter().any(|size| *size < SAMPLE_MIN) {
            return None;
        }

        // Smoothing keeps the index finite if a bin is empty in one of the samples.
        let bins = histogram([baseline, recent]);
        let share =
            |count: usize, size: usize| (count as f64 + 0.5) / (size as f64 + 0.5 * bins.len() as f64);
        let terms = bins.iter().map(|(_, counts)| {
            let before = share(counts[0], sizes[0]);
            let after = share(counts[1], sizes[1]);
            (after - before) * (after / before).ln()
        });
        let psi = terms.sum();

        // For equal populations, the index is approximately (1/n + 1/m) times a chi-squared variable. This
        // is the Laurent-Massart bound on its tail.
        let degrees = (bins.len() - 1) as f64;
        let tail = -NOISE_PROBABILITY.ln();
        let chi_squared = degrees + 2.0 * (degrees * tail).sqrt() + 2.0 * tail;
        let noise = chi_squared * sizes.iter().map(|size| 1.0 / *size as f64).sum::<f64>();

        Some(Shift { bins, psi, threshold: PSI_MAX + noise })
    }

    pub fn is_drift(&self) -> bool {
        self.psi >= self.threshold
    }
}

/// Counts both samples. The bins come from their union, so that values that occur in only one get their own.
fn histogram(samples: [&[&Observation]; 2]) -> Vec<(Bin, [usize; 2])> {
    let pooled = samples.concat();
    let edges = edges(&pooled);
    let categories = common_categories(&pooled);

    let range = |index: usize| Bin::Range(edges[..index].last().copied(), edges.get(index).copied());
    let mut bins = Vec::from_iter((0..=edges.len()).map(range));
    let first_category = bins.len();
    bins.extend(categories.iter().map(|category| Bin::Category((*category).into())));
    let other = bins.len();
    bins.extend([Bin::Other, Bin::Missing]);

    let mut counts = vec![[0; 2]; bins.len()];
    for (side, sample) in samples.into_iter().enumerate() {
        for observation in sample {
            let index = match observation {
                Observation::Number(number) => edges.partition_point(|edge| edge < number),
                Observation::Category(category) => {
                    let position = categories.iter().position(|common| **common == **category);
                    position.map_or(other, |position| first_category + position)
                }
                Observation::Other => other,
                Observation::Missing => other + 1,
            };
            counts[index][side] += 1;
        }
    }

    bins.into_iter().zip(counts).filter(|(_, counts)| *counts != [0, 0]).collect()
}

/// Returns the distinct percentiles of the numbers, in ascending order.
fn edges(observations: &[&Observation]) -> Vec<f64> {
    let mut numbers = Vec::from_iter(observations.iter().filter_map(|observation| match observation {
        Observation::Number(number) => Some(*number),
        _ => None,
    }));
    numbers.sort_unstable_by(f64::total_cmp);

    let percentile = |percent: &usize| numbers.get(numbers.len() * percent / 100).copied();
    let mut edges = Vec::from_iter(PERCENTILES.iter().filter_map(percentile));
    edges.dedup();
    edges
}

/// Returns the categories that get a bin, most frequent first.
fn common_categories<'a>(observations: &[&'a Observation]) -> Vec<&'a str> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for observation in observations {
        if let Observation::Category(category) = observation {
            *counts.entry(category).or_default() += 1;
        }
    }

    let mut counts = Vec::from_iter(counts);
    counts.retain(|(_, count)| count * 100 >= observations.len() * CATEGORY_PERCENT_MIN);
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts.into_iter().take(CATEGORIES_MAX).map(|(category, _)| category).collect()
}

#[cfg(test)]
mod tests {
    use super::{Observation::*, *};
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    type Source = fn(&mut SmallRng) -> Observation;

    fn shift(seed: u64, baseline: (usize, Source), recent: (usize, Source)) -> Option<Shift> {
        let mut rng = SmallRng::seed_from_u64(seed);
        let [baseline, recent] =
            [baseline, recent].map(|(size, source)| Vec::from_iter((0..size).map(|_| source(&mut rng))));
        Shift::between(&Vec::from_iter(&baseline), &Vec::from_iter(&recent))
    }

    fn dollars(rng: &mut SmallRng) -> f64 {
        (rng.random::<f64>() * 3.0 + rng.random::<f64>() * 3.0).exp()
    }

    fn amount(rng: &mut SmallRng) -> Observation {
        Number(dollars(rng))
    }

    fn country(rng: &mut SmallRng) -> Observation {
        Category(format!("c{}", rng.random_range(0..8) * rng.random_range(0..8)).into())
    }

    fn email(rng: &mut SmallRng) -> Observation {
        Category(format!("{}@example.com", rng.random::<u32>()).into())
    }

    #[test]
    fn index_matches_the_textbook_formula() {
        let yes = Category("yes".into());
        let sample = |count| [vec![&yes; count], vec![&Missing; 100_000 - count]].concat();
        let shift = Shift::between(&sample(50_000), &sample(80_000)).unwrap();

        let expected = (0.8 - 0.5) * (0.8_f64 / 0.5).ln() + (0.2 - 0.5) * (0.2_f64 / 0.5).ln();
        assert!((shift.psi - expected).abs() < 1e-4, "{shift:?}");
        let bins = [(Bin::Category("yes".into()), [50_000, 80_000]), (Bin::Missing, [50_000, 20_000])];
        assert_eq!(shift.bins, bins);
    }

    #[test]
    fn sampling_noise_is_not_drift() {
        let mut largest = 0.0_f64;
        for seed in 0..200 {
            for source in [amount, country, email] {
                for size in [SAMPLE_MIN, 2000] {
                    let shift = shift(seed, (size, source), (SAMPLE_MIN, source)).unwrap();
                    assert!(!shift.is_drift(), "seed {seed}: {shift:?}");
                    largest = largest.max(shift.psi);
                }
            }
        }

        assert!(largest > PSI_MAX, "a fixed threshold would have been enough: {largest}");
    }

    #[test]
    fn planted_shifts_are_drift() {
        let cases: [(&str, Source, Source); 5] = [
            ("cents", amount, |rng| Number(dollars(rng) * if rng.random_bool(0.25) { 100.0 } else { 1.0 })),
            ("nulls", email, |rng| if rng.random_bool(0.1) { Missing } else { email(rng) }),
            (
                "category",
                country,
                |rng| if rng.random_bool(0.1) { Category("?".into()) } else { country(rng) },
            ),
            ("placeholder", email, |_| Category("none@example.com".into())),
            ("constant", |_| Number(5412.0), |_| Number(5411.0)),
        ];

        for (name, before, after) in cases {
            let shift = shift(1, (2000, before), (2000, after)).unwrap();
            assert!(shift.is_drift(), "{name}: {shift:?}");
        }
    }

    #[test]
    fn rare_values_get_no_bin() {
        assert_eq!(shift(1, (300, email), (400, email)).unwrap().bins, [(Bin::Other, [300, 400])]);
    }

    #[test]
    fn small_samples_are_not_compared() {
        assert!(shift(1, (2000, amount), (SAMPLE_MIN - 1, |_| Missing)).is_none());
        assert!(shift(1, (SAMPLE_MIN - 1, amount), (2000, |_| Missing)).is_none());
    }
}
