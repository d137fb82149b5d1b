//! Compile-time analysis of the events that conditions match, based on their comparisons with constants. It
//! finds likely mistakes: unsatisfiable conditions, duplicate conditions and gaps between adjacent ranges.

use crate::{
    cases::{self, Comparison, Constant, Key, cases, float_key, intersect_ranges},
    code::NodeId,
    compiler::ExpressionId,
    program::Program,
    scalar::{Kind, Scalar},
    syntax::Operator,
};
use rustc_hash::FxHashMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_schema::value::Decimal;

/// The number of uncovered regions above which a gap search is abandoned.
const PIECES_MAX: usize = 64;

/// The maximum number of gap searches.
const SEARCHES_MAX: usize = 32;

/// A list of conditions, each represented as the union of the regions in which it is true. Methods identify a
/// condition by its index in the slice passed to [`Regions::new`].
#[derive(Debug)]
pub struct Regions<'a> {
    program: &'a Program,
    conditions: Vec<Condition>,
    /// A map from a value and its lower bound to the regions that start there, as pairs of condition index
    /// and region index.
    lower_bounds: FxHashMap<(NodeId, i128), Vec<(usize, usize)>>,
}

/// A set of events that fall between two adjacent conditions and match no condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The index of the condition below the gap.
    pub index: usize,
    /// The index of the condition that starts where the first one ends.
    pub next: usize,
    /// An example event in the gap, such as `amount = 10000.01, account.risk_level = 2`.
    pub example: String,
}

#[derive(Debug)]
struct Condition {
    regions: Vec<Region>,
    /// A value whose constraints contradict each other.
    contradiction: Option<NodeId>,
    /// The first earlier condition with identical regions.
    duplicate_of: Option<usize>,
}

/// A conjunction of constraints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Region {
    values: BTreeMap<NodeId, Allowed>,
    /// The conditions that are not comparisons with a constant, each with a flag that is set if it is
    /// negated.
    others: BTreeSet<(NodeId, bool)>,
}

/// The set of values that a constraint allows.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Allowed {
    /// Sorted half-open ranges of `Key::Number` keys.
    Numbers(Vec<(i128, i128)>),
    /// The listed strings, or all other strings if `are_excluded` is set.
    Texts { listed: BTreeSet<Arc<str>>, are_excluded: bool },
}

impl Regions<'_> {
    /// Analyzes `conditions`.
    ///
    /// # Panics
    ///
    /// Panics if an ID is not a condition.
    pub fn new<'a>(program: &'a Program, conditions: &[ExpressionId]) -> Regions<'a> {
        let mut first: FxHashMap<Vec<Region>, usize> = FxHashMap::default();
        let mut analyzed = Vec::with_capacity(conditions.len());
        let mut lower_bounds: FxHashMap<_, Vec<_>> = FxHashMap::default();
        for (index, id) in conditions.iter().enumerate() {
            let node = program.condition(*id);
            let whole = || vec![vec![Comparison { condition: node, is_negated: false, constant: None }]];
            let mut regions = Vec::new();
            let mut contradiction = None;

            for case in cases(program.code(), node, false).unwrap_or_else(whole) {
                match Region::new(&case) {
                    Ok(region) => regions.push(region),
                    Err(value) => contradiction = contradiction.or(Some(value)),
                }
            }

            regions.sort_unstable();
            for (number, region) in regions.iter().enumerate() {
                for (value, allowed) in &region.values {
                    if let Some((begin, _)) = allowed.ranges().first().filter(|range| range.0 > i128::MIN) {
                        lower_bounds.entry((*value, *begin)).or_default().push((index, number));
                    }
                }
            }

            let known = first.get(&regions).copied();
            if known.is_none() && !regions.is_empty() {
                first.insert(regions.clone(), index);
            }

            analyzed.push(Condition { regions, contradiction, duplicate_of: known });
        }

        Regions { program, conditions: analyzed, lower_bounds }
    }

    /// Returns whether a condition is known to be never true.
    pub fn is_empty(&self, index: usize) -> bool {
        self.conditions[index].regions.is_empty()
    }

    /// Returns the source text of a value whose conflicting constraints keep a condition from being true.
    pub fn contradiction(&self, index: usize) -> Option<String> {
        let value = self.conditions[index].contradiction.filter(|_| self.is_empty(index))?;
        Some(self.source_text(value))
    }

    /// Returns the first earlier condition that matches the same events.
    pub fn duplicate_of(&self, index: usize) -> Option<usize> {
        self.conditions[index].duplicate_of
    }

    /// Returns whether the condition at `index` is known to imply the condition at `other`.
    pub fn is_within(&self, index: usize, other: usize) -> bool {
        let these = &self.conditions[index].regions;
        let those = &self.conditions[other].regions;
        !these.is_empty() && these.iter().all(|this| those.iter().any(|that| this.is_within(that)))
    }

    /// Finds boundaries where one condition's range ends and another's begins, but some events beyond the
    /// boundary match no condition. The search is bounded, so the result may be incomplete.
    pub fn gaps(&self) -> Vec<Gap> {
        let regions = self.conditions.iter().enumerate();
        let regions = regions
            .flat_map(|(index, condition)| condition.regions.iter().map(move |region| (index, region)));
        let ends = regions.flat_map(|(index, region)| {
            region.values.iter().filter_map(move |(value, allowed)| {
                // Skip single values, which are usually codes or IDs and not thresholds.
                let (_, end) = allowed.ranges().last().filter(|(begin, end)| *begin < end - 1)?;
                (*end < i128::MAX).then_some((index, region, *value, *end))
            })
        });

        let candidates = ends.filter_map(|(index, region, value, end)| {
            let next = self.adjacent_condition(index, region, value, end)?;
            Some((index, next, region, value, end))
        });
        let found = candidates.take(SEARCHES_MAX).filter_map(|(index, next, region, value, end)| {
            let example = self.example(&self.find_uncovered(region, value, end)?);
            Some(Gap { index, next, example })
        });

        found.collect()
    }

    /// Returns a condition whose range for `value` starts where `region` ends. Returns `None` if there is no
    /// such condition, or if such a condition matches all events just beyond that end and so leaves no gap.
    fn adjacent_condition(&self, index: usize, region: &Region, value: NodeId, end: i128) -> Option<usize> {
        // Also try `end + 1`, because `< 100` and `> 100` leave a gap of a single value.
        [end, end + 1].into_iter().find_map(|begin| {
            let starting_here = self.lower_bounds.get(&(value, begin))?;
            let mut moved = region.clone();
            moved.values.insert(value, Allowed::Numbers(vec![(begin, begin + 1)]));

            let mut others = starting_here.iter().filter(|(other, _)| *other != index);
            let region = |(other, number): &(usize, usize)| &self.conditions[*other].regions[*number];
            if begin == end && others.clone().any(|other| moved.is_within(region(other))) {
                return None;
            }

            others.find(|other| moved.overlaps(region(other))).map(|(other, _)| *other)
        })
    }

    /// Moves the range of `value` in `region` to start at `begin`, and returns a part of the result that no
    /// condition covers.
    fn find_uncovered(&self, region: &Region, value: NodeId, begin: i128) -> Option<Region> {
        let mut beyond = region.clone();
        let known = self
            .lower_bounds
            .keys()
            .filter(|(node, key)| *node == value && *key > begin)
            .map(|(_, key)| *key);
        let end = known.min().unwrap_or(i128::MAX);
        beyond.values.insert(value, Allowed::Numbers(vec![(begin, end)]));

        let mut pieces = vec![beyond];
        for other in self.conditions.iter().flat_map(|condition| &condition.regions) {
            pieces = pieces.iter().flat_map(|piece| piece.subtract(other)).collect();
            if pieces.len() > PIECES_MAX {
                return None;
            }
        }

        pieces.into_iter().next()
    }

    /// Formats an example event in `region`, such as `amount = 10000.01, account.risk_level = 2`.
    fn example(&self, region: &Region) -> String {
        let values = region.values.iter().filter_map(|(value, allowed)| {
            let example = allowed.example(self.program.code().kind(*value))?;
            Some(format!("{} = {example}", self.source_text(*value)))
        });
        values.collect::<Vec<_>>().join(", ")
    }

    fn source_text(&self, node: NodeId) -> String {
        self.program.source_text(self.program.code().info(node).origin)
    }
}

impl Region {
    /// Builds the region of a case. If the case is unsatisfiable, returns the conflicting node as the error.
    fn new(case: &[Comparison]) -> Result<Region, NodeId> {
        let mut region = Region::default();
        for Comparison { condition, is_negated, constant } in case {
            let (fits, node) = match constant {
                Some(constant) => (region.restrict(constant.value, &Allowed::new(constant)), constant.value),
                None => (region.require(*condition, *is_negated), *condition),
            };
            if !fits {
                return Err(node);
            }
        }

        Ok(region)
    }

    /// Adds a constraint on `value`. Returns false if the region becomes empty.
    fn restrict(&mut self, value: NodeId, to: &Allowed) -> bool {
        let allowed = self.values.get(&value).map_or_else(|| to.clone(), |allowed| allowed.intersect(to));
        let is_satisfiable = !allowed.is_empty();
        self.values.insert(value, allowed);
        is_satisfiable
    }

    /// Adds an opaque condition. Returns false if the region becomes empty.
    fn require(&mut self, condition: NodeId, is_negated: bool) -> bool {
        self.others.insert((condition, is_negated));
        !self.others.contains(&(condition, !is_negated))
    }

    fn is_within(&self, other: &Region) -> bool {
        let is_implied = |(value, allowed): (&NodeId, &Allowed)| {
            self.values.get(value).is_some_and(|current| current.intersect(&allowed.complement()).is_empty())
        };
        other.values.iter().all(is_implied) && other.others.is_subset(&self.others)
    }

    /// Returns whether the regions overlap.
    fn overlaps(&self, other: &Region) -> bool {
        let fits = |(value, allowed)| self.values.get(value).is_none_or(|current| current.overlaps(allowed));
        other.values.iter().all(fits)
            && other.others.iter().all(|(node, is_negated)| !self.others.contains(&(*node, !is_negated)))
    }

    /// Subtracts `other` and returns the remainder as disjoint regions.
    fn subtract(&self, other: &Region) -> Vec<Region> {
        if !self.overlaps(other) {
            return vec![self.clone()];
        }

        let mut pieces = Vec::new();
        let mut rest = self.clone();
        for (value, allowed) in &other.values {
            let mut outside = rest.clone();
            if outside.restrict(*value, &allowed.complement()) {
                pieces.push(outside);
            }
            rest.restrict(*value, allowed);
        }

        for (condition, is_negated) in &other.others {
            let mut outside = rest.clone();
            if outside.require(*condition, !is_negated) {
                pieces.push(outside);
            }
            rest.require(*condition, *is_negated);
        }

        pieces
    }
}

impl Allowed {
    fn new(constant: &Constant) -> Allowed {
        const FIRST: i128 = i128::MIN;
        const LAST: i128 = i128::MAX;

        let key = match &constant.key {
            Key::Number(key) => *key,
            Key::Text(text) => {
                let are_excluded = constant.operator == Operator::NotEqual;
                return Allowed::Texts { listed: BTreeSet::from([text.clone()]), are_excluded };
            }
        };

        Allowed::Numbers(match constant.operator {
            Operator::Less => vec![(FIRST, key)],
            Operator::LessOrEqual => vec![(FIRST, key + 1)],
            Operator::Greater => vec![(key + 1, LAST)],
            Operator::GreaterOrEqual => vec![(key, LAST)],
            Operator::NotEqual => vec![(FIRST, key), (key + 1, LAST)],
            _ => vec![(key, key + 1)],
        })
    }

    /// Returns the numeric ranges, or an empty slice for strings.
    fn ranges(&self) -> &[(i128, i128)] {
        match self {
            Allowed::Numbers(ranges) => ranges,
            Allowed::Texts { .. } => &[],
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Allowed::Numbers(ranges) => ranges.is_empty(),
            Allowed::Texts { listed, are_excluded } => listed.is_empty() && !are_excluded,
        }
    }

    fn complement(&self) -> Allowed {
        let ranges = match self {
            Allowed::Numbers(ranges) => ranges,
            Allowed::Texts { listed, are_excluded } => {
                return Allowed::Texts { listed: listed.clone(), are_excluded: !are_excluded };
            }
        };

        let mut complement = Vec::with_capacity(ranges.len() + 1);
        let mut next = i128::MIN;
        for (begin, end) in ranges {
            complement.push((next, *begin));
            next = *end;
        }

        complement.push((next, i128::MAX));
        complement.retain(|(begin, end)| begin < end);
        Allowed::Numbers(complement)
    }

    fn overlaps(&self, other: &Allowed) -> bool {
        match (self, other) {
            (Allowed::Numbers(left), Allowed::Numbers(right)) => {
                left.iter().any(|left| right.iter().any(|right| left.0 < right.1 && right.0 < left.1))
            }
            _ => !self.intersect(other).is_empty(),
        }
    }

    /// Returns the intersection. Both sets constrain the same value, so they have the same variant.
    fn intersect(&self, other: &Allowed) -> Allowed {
        match (self, other) {
            (Allowed::Numbers(left), Allowed::Numbers(right)) => {
                Allowed::Numbers(intersect_ranges(left, right))
            }
            (
                Allowed::Texts { listed: left, are_excluded: left_excludes },
                Allowed::Texts { listed: right, are_excluded: right_excludes },
            ) => {
                let listed = match (left_excludes, right_excludes) {
                    (false, false) => left.intersection(right).cloned().collect(),
                    (false, true) => left.difference(right).cloned().collect(),
                    (true, false) => right.difference(left).cloned().collect(),
                    (true, true) => left.union(right).cloned().collect(),
                };
                Allowed::Texts { listed, are_excluded: *left_excludes && *right_excludes }
            }
            _ => self.clone(),
        }
    }

    /// Formats one allowed value. Returns `None` if the set is too broad for a useful example.
    fn example(&self, kind: Kind) -> Option<String> {
        let (begin, end) = match self {
            Allowed::Numbers(ranges) => *ranges.first()?,
            Allowed::Texts { are_excluded: true, .. } => return None,
            Allowed::Texts { listed, .. } => return listed.first().map(|text| format!("{text:?}")),
        };

        let key = match (begin, end) {
            (i128::MIN, i128::MAX) => return None,
            (i128::MIN, end) => end - 1,
            (begin, _) => begin,
        };

        /// 0.01 as an unscaled DECIMAL, which has 12 fractional digits.
        const HUNDREDTH: i128 = 10_000_000_000;

        let hundredth = match kind {
            Kind::Decimal => -(-key).div_euclid(HUNDREDTH) * HUNDREDTH,
            Kind::Float => i128::from(float_key((cases::float_from_key(key as i64) * 100.0).ceil() / 100.0)),
            _ => key,
        };

        let key = if (begin..end).contains(&hundredth) { hundredth } else { key };
        let value = match kind {
            Kind::Bool => Scalar::Bool(key != 0),
            Kind::Decimal => Scalar::Decimal(Decimal(key)),
            Kind::Float => Scalar::Float(cases::float_from_key(key as i64)),
            Kind::Time => Scalar::Time(key as i64),
            Kind::Duration => Scalar::Duration(key as i64),
            Kind::Integer | Kind::Text | Kind::Binary => Scalar::Integer(key as i64),
        };

        Some(value.to_string())
    }
}
