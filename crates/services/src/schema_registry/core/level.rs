//! Compatibility levels, which constrain how a subject's schema may evolve.

use tollgate_formats::schema::{Comparisons, Incompatibility, Schema};

/// A compatibility level. The transitive variants check all earlier versions instead of only the latest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Level {
    None,
    /// The new schema can read data written with the previous one.
    #[default]
    Backward,
    /// The previous schema can read data written with the new one.
    Forward,
    /// Both backward and forward compatible.
    Full,
    BackwardTransitive,
    ForwardTransitive,
    FullTransitive,
}

const NAMES: [(&str, Level); 7] = [
    ("NONE", Level::None),
    ("BACKWARD", Level::Backward),
    ("FORWARD", Level::Forward),
    ("FULL", Level::Full),
    ("BACKWARD_TRANSITIVE", Level::BackwardTransitive),
    ("FORWARD_TRANSITIVE", Level::ForwardTransitive),
    ("FULL_TRANSITIVE", Level::FullTransitive),
];

impl Level {
    pub(crate) fn name(self) -> &'static str {
        NAMES[self as usize].0
    }

    /// Parses a level name, ignoring case.
    pub(super) fn from_name(name: &str) -> Option<Level> {
        NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, level)| *level)
    }

    /// Returns whether all earlier versions are checked.
    pub(super) fn is_transitive(self) -> bool {
        matches!(self, Level::BackwardTransitive | Level::ForwardTransitive | Level::FullTransitive)
    }

    /// Returns the incompatibilities between a new schema and an earlier one at this level.
    pub(super) fn compare(
        self,
        new: &Schema,
        earlier: &Schema,
        comparisons: &mut Comparisons,
    ) -> Vec<Incompatibility> {
        let (backward, forward) = match self {
            Level::None => (false, false),
            Level::Backward | Level::BackwardTransitive => (true, false),
            Level::Forward | Level::ForwardTransitive => (false, true),
            Level::Full | Level::FullTransitive => (true, true),
        };

        let mut found = if backward { comparisons.incompatibilities(new, earlier) } else { Vec::new() };
        if forward {
            found.extend(comparisons.incompatibilities(earlier, new));
        }

        found
    }
}
