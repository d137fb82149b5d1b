//! Maps the points of the rules that hit to a score and a level.

use super::rule::Rule;
use std::collections::BTreeMap;

pub(crate) const SCORE_MAX: i64 = 100;

/// Groups of rules whose points are limited, in one policy.
pub(crate) const GROUPS_MAX: usize = 32;

/// What `[score]` and the levels of a policy say.
#[derive(Debug)]
pub(crate) struct Scoring {
    /// The name of each group, and what its rules give together at most.
    pub(crate) groups: Vec<(String, i64)>,
    /// The score of `points_min` points, and of each more.
    pub(crate) scores: Vec<i16>,
    pub(crate) points_min: i64,
    /// With fewer percent of the rules judged, there is no score.
    pub(crate) coverage_min: i64,
    /// The highest first.
    pub(crate) levels: Vec<Level>,
}

#[derive(Debug)]
pub(crate) struct Level {
    pub(crate) from: i64,
    pub(crate) level: String,
    pub(crate) action: String,
}

impl Scoring {
    /// What the rules that hit give together, within the limits of their groups.
    pub(crate) fn points<'a>(&self, hits: impl Iterator<Item = &'a Rule>) -> i64 {
        let (mut points, mut groups) = (0, [0; GROUPS_MAX]);
        for rule in hits {
            match rule.group {
                Some(group) => groups[group] += rule.points,
                None => points += rule.points,
            }
        }
        let grouped: i64 = groups.iter().zip(&self.groups).map(|(points, (_, most))| points.min(most)).sum();
        points.saturating_add(grouped)
    }

    pub(crate) fn score<'a>(&self, hits: impl Iterator<Item = &'a Rule>) -> i16 {
        // A pack of an earlier version may have a group whose limit is negative.
        self.scores[(self.points(hits).max(self.points_min) - self.points_min) as usize]
    }

    pub(crate) fn level(&self, score: i64) -> &Level {
        let reached = self.levels.iter().find(|level| score >= level.from);
        reached.or(self.levels.last()).expect("a score has levels")
    }

    /// No event gets a higher score by these rules: a group has its limit, and of a table's rows only the
    /// first may count.
    pub(crate) fn highest_score(&self, rules: &[Rule]) -> i16 {
        let mut best_rows: BTreeMap<_, &Rule> = BTreeMap::new();
        let giving = || rules.iter().filter(|rule| rule.points > 0);
        for row in giving().filter(|rule| rule.first_of.is_some()) {
            let best = best_rows.entry((row.first_of, row.group)).or_insert(row);
            *best = std::cmp::max_by_key(*best, row, |row| row.points);
        }
        let alone = giving().filter(|rule| rule.first_of.is_none());
        let points = self.points(alone.chain(best_rows.into_values())).max(self.points_min);
        // The score need not rise with the points.
        self.scores[..=(points - self.points_min) as usize].iter().copied().max().unwrap_or(0)
    }
}
