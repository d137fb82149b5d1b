//! For which events conditions can hold, as far as they compare values with constants. Finds what is allowed
//! and probably not meant: a condition that never holds, one that says what another one says, and what falls
//! between two of them. Rules are looked at so when they are compiled, never when an event is judged.

use crate::{
    cases::{self, Comparison, Constant, Key, cases, common, float_key},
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

/// What several conditions of a program leave open is not followed into more pieces than this.
const PIECES_MAX: usize = 64;

/// So many times it is searched for what falls between two conditions.
const SEARCHES_MAX: usize = 32;

/// Conditions of a program, each as the regions in which it holds. They are known by their places among those
/// that were given.
#[derive(Debug)]
pub struct Regions<'a> {
    program: &'a Program,
    conditions: Vec<Condition>,
    /// The regions in which a value begins at a number: the condition, and which of its regions.
    beginnings: FxHashMap<(NodeId, i128), Vec<(usize, usize)>>,
}

/// Events that no condition holds for, though it looks as if one of two should.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pub place: usize,
    /// The condition that goes on where that one ends.
    pub next: usize,
    /// Values of such an event: `amount = 10000.01, account.risk_level = 2`.
    pub example: String,
}

#[derive(Debug)]
struct Condition {
    regions: Vec<Region>,
    /// A value of which more is asked than it can be.
    contradiction: Option<NodeId>,
    /// The first condition with the same regions.
    first_alike: Option<usize>,
}

/// What has to be together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Region {
    values: BTreeMap<NodeId, Allowed>,
    /// Conditions that compare nothing with a constant, and whether each has to fail.
    others: BTreeSet<(NodeId, bool)>,
}

/// What a value may be.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Allowed {
    /// Ranges of [`Key::Number`] in their order, from the first up to, but not with, the second.
    Numbers(Vec<(i128, i128)>),
    /// One of them, or none of them.
    Texts { listed: BTreeSet<Arc<str>>, are_excluded: bool },
}

impl Regions<'_> {
    /// Panics if one of them is no condition.
    pub fn new<'a>(program: &'a Program, conditions: &[ExpressionId]) -> Regions<'a> {
        let mut first: FxHashMap<Vec<Region>, usize> = FxHashMap::default();
        let mut all = Vec::with_capacity(conditions.len());
        let mut beginnings: FxHashMap<_, Vec<_>> = FxHashMap::default();
        for (place, id) in conditions.iter().enumerate() {
            let node = program.condition(*id);
            let whole = || vec![vec![Comparison { condition: node, is_negated: false, constant: None }]];
            let (mut regions, mut contradiction) = (Vec::new(), None);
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
                        beginnings.entry((*value, *begin)).or_default().push((place, number));
                    }
                }
            }
            let known = first.get(&regions).copied();
            if known.is_none() && !regions.is_empty() {
                first.insert(regions.clone(), place);
            }
            all.push(Condition { regions, contradiction, first_alike: known });
        }
        Regions { program, conditions: all, beginnings }
    }

    /// Why a condition never holds; `None` if it may.
    pub fn contradiction(&self, place: usize) -> Option<String> {
        let condition = &self.conditions[place];
        if !condition.regions.is_empty() {
            return None;
        }
        Some(match condition.contradiction {
            Some(value) => format!("`{}` can't be all that it asks", self.written(value)),
            None => "its condition is false".to_owned(),
        })
    }

    /// The first of the conditions that hold for the same events, if it is another one.
    pub fn first_alike(&self, place: usize) -> Option<usize> {
        self.conditions[place].first_alike
    }

    /// Whether another condition holds wherever this one does.
    pub fn is_within(&self, place: usize, other: usize) -> bool {
        let (these, those) = (&self.conditions[place].regions, &self.conditions[other].regions);
        !these.is_empty() && these.iter().all(|this| those.iter().any(|that| this.is_within(that)))
    }

    /// Where a value grows out of one condition and into another one, but some events then meet no condition
    /// at all. The first ones that are found: after so many, nobody reads on.
    pub fn gaps(&self) -> Vec<Gap> {
        let regions = self.conditions.iter().enumerate();
        let regions =
            regions.flat_map(|(place, condition)| condition.regions.iter().map(move |r| (place, r)));
        let ends = regions.flat_map(|(place, region)| {
            region.values.iter().filter_map(move |(value, allowed)| {
                // Single numbers are names of something more often than a range.
                let (_, end) = allowed.ranges().last().filter(|(begin, end)| *begin < end - 1)?;
                (*end < i128::MAX).then_some((place, region, *value, *end))
            })
        });
        let open = ends.filter_map(|(place, region, value, end)| {
            let next = self.next(place, region, value, end)?;
            Some((place, next, region, value, end))
        });
        let found = open.take(SEARCHES_MAX).filter_map(|(place, next, region, value, end)| {
            let example = self.example(&self.missed(region, value, end)?);
            Some(Gap { place, next, example })
        });
        found.collect()
    }

    /// The condition into which the value grows where the region ends, unless it takes over all of it.
    fn next(&self, place: usize, region: &Region, value: NodeId, end: i128) -> Option<usize> {
        // `< 100` and `> 100` leave out a single number.
        [end, end + 1].into_iter().find_map(|begin| {
            let beginning = self.beginnings.get(&(value, begin))?;
            let mut moved = region.clone();
            moved.values.insert(value, Allowed::Numbers(vec![(begin, begin + 1)]));
            let mut others = beginning.iter().filter(|(other, _)| *other != place);
            let region = |(other, number): &(usize, usize)| &self.conditions[*other].regions[*number];
            if begin == end && others.clone().any(|other| moved.is_within(region(other))) {
                return None;
            }
            others.find(|other| moved.meets(region(other))).map(|(other, _)| *other)
        })
    }

    /// Something of the region that no condition holds for, the value being from that number on.
    fn missed(&self, region: &Region, value: NodeId, begin: i128) -> Option<Region> {
        let mut beyond = region.clone();
        let known =
            self.beginnings.keys().filter(|(of, key)| *of == value && *key > begin).map(|(_, key)| *key);
        let end = known.min().unwrap_or(i128::MAX);
        beyond.values.insert(value, Allowed::Numbers(vec![(begin, end)]));
        let mut pieces = vec![beyond];
        for other in self.conditions.iter().flat_map(|condition| &condition.regions) {
            pieces = pieces.iter().flat_map(|piece| piece.without(other)).collect();
            if pieces.len() > PIECES_MAX {
                return None;
            }
        }
        pieces.into_iter().next()
    }

    /// `amount = 10000.01, account.risk_level = 2`
    fn example(&self, region: &Region) -> String {
        let values = region.values.iter().filter_map(|(value, allowed)| {
            let example = allowed.example(self.program.code().kind(*value))?;
            Some(format!("{} = {example}", self.written(*value)))
        });
        values.collect::<Vec<_>>().join(", ")
    }

    fn written(&self, node: NodeId) -> String {
        self.program.written(self.program.code().facet(node).origin)
    }
}

impl Region {
    /// An error: the value that can't be all that is asked.
    fn new(case: &[Comparison]) -> Result<Region, NodeId> {
        let mut region = Region::default();
        for Comparison { condition, is_negated, constant } in case {
            let (fits, about) = match constant {
                Some(constant) => (region.restrict(constant.value, &Allowed::new(constant)), constant.value),
                None => (region.ask(*condition, *is_negated), *condition),
            };
            if !fits {
                return Err(about);
            }
        }
        Ok(region)
    }

    /// `false`: nothing is left.
    fn restrict(&mut self, value: NodeId, to: &Allowed) -> bool {
        let allowed = self.values.get(&value).map_or_else(|| to.clone(), |allowed| allowed.common(to));
        let is_left = !allowed.is_empty();
        self.values.insert(value, allowed);
        is_left
    }

    /// `false`: nothing is left.
    fn ask(&mut self, condition: NodeId, is_negated: bool) -> bool {
        self.others.insert((condition, is_negated));
        !self.others.contains(&(condition, !is_negated))
    }

    fn is_within(&self, other: &Region) -> bool {
        let is_so = |(value, allowed): (&NodeId, &Allowed)| {
            self.values.get(value).is_some_and(|own| own.common(&allowed.opposite()).is_empty())
        };
        other.values.iter().all(is_so) && other.others.is_subset(&self.others)
    }

    /// Whether some event is in both.
    fn meets(&self, other: &Region) -> bool {
        let fits = |(value, allowed)| self.values.get(value).is_none_or(|own| own.meets(allowed));
        other.values.iter().all(fits)
            && other.others.iter().all(|(of, is_negated)| !self.others.contains(&(*of, !is_negated)))
    }

    /// What is left of it without the other one, in pieces that have nothing in common.
    fn without(&self, other: &Region) -> Vec<Region> {
        if !self.meets(other) {
            return vec![self.clone()];
        }
        let (mut pieces, mut rest) = (Vec::new(), self.clone());
        for (value, allowed) in &other.values {
            let mut outside = rest.clone();
            if outside.restrict(*value, &allowed.opposite()) {
                pieces.push(outside);
            }
            rest.restrict(*value, allowed);
        }
        for (condition, is_negated) in &other.others {
            let mut outside = rest.clone();
            if outside.ask(*condition, !is_negated) {
                pieces.push(outside);
            }
            rest.ask(*condition, *is_negated);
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

    /// Of numbers.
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

    fn opposite(&self) -> Allowed {
        let ranges = match self {
            Allowed::Numbers(ranges) => ranges,
            Allowed::Texts { listed, are_excluded } => {
                return Allowed::Texts { listed: listed.clone(), are_excluded: !are_excluded };
            }
        };
        let mut opposite = Vec::with_capacity(ranges.len() + 1);
        let mut next = i128::MIN;
        for (begin, end) in ranges {
            opposite.push((next, *begin));
            next = *end;
        }
        opposite.push((next, i128::MAX));
        opposite.retain(|(begin, end)| begin < end);
        Allowed::Numbers(opposite)
    }

    fn meets(&self, other: &Allowed) -> bool {
        match (self, other) {
            (Allowed::Numbers(left), Allowed::Numbers(right)) => {
                left.iter().any(|left| right.iter().any(|right| left.0 < right.1 && right.0 < left.1))
            }
            _ => !self.common(other).is_empty(),
        }
    }

    /// What both allow. A value has one type, and so both are of the same form.
    fn common(&self, other: &Allowed) -> Allowed {
        match (self, other) {
            (Allowed::Numbers(left), Allowed::Numbers(right)) => Allowed::Numbers(common(left, right)),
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

    /// One of the values, as it is written; `None` if almost anything is allowed.
    fn example(&self, kind: Kind) -> Option<String> {
        let (begin, end) = match self {
            Allowed::Numbers(ranges) => *ranges.first()?,
            Allowed::Texts { listed, are_excluded } => {
                return listed.first().filter(|_| !are_excluded).map(|text| format!("{text:?}"));
            }
        };
        let key = match (begin, end) {
            (i128::MIN, i128::MAX) => return None,
            (i128::MIN, end) => end - 1,
            (begin, _) => begin,
        };
        /// Of a DECIMAL, which has twelve places.
        const HUNDREDTH: i128 = 10_000_000_000;
        let hundredth = match kind {
            Kind::Decimal => -(-key).div_euclid(HUNDREDTH) * HUNDREDTH,
            Kind::Float => i128::from(float_key((cases::float_of(key as i64) * 100.0).ceil() / 100.0)),
            _ => key,
        };
        let key = if (begin..end).contains(&hundredth) { hundredth } else { key };
        let value = match kind {
            Kind::Truth => Scalar::Truth(key != 0),
            Kind::Decimal => Scalar::Decimal(Decimal(key)),
            Kind::Float => Scalar::Float(cases::float_of(key as i64)),
            Kind::Time => Scalar::Time(key as i64),
            Kind::Duration => Scalar::Duration(key as i64),
            Kind::Integer | Kind::Text | Kind::Binary => Scalar::Integer(key as i64),
        };
        Some(value.to_string())
    }
}
