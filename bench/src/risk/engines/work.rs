//! What the engines are given to do, and a checksum of what they have to find, so that all provably do
//! the same.

use std::{fmt, num::Wrapping};

use super::{
    payments::{COLUMNS, Payment},
    rules::Rule,
};

/// One thread's work on each payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Count and sum of the user's payments in each of the eight windows.
    Windows,
    /// So many rules, of a payment that brings its windows' counts and sums.
    Rules(usize),
    /// Both: the engine's own windows and so many rules over them.
    Decisions(usize),
}

impl fmt::Display for Work {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::Windows => write!(formatter, "8 windows"),
            Work::Rules(rules) => write!(formatter, "{rules} rules, precomputed windows"),
            Work::Decisions(rules) => write!(formatter, "8 windows and {rules} rules"),
        }
    }
}

impl Work {
    /// How many rules it has.
    pub(crate) fn rules(self) -> usize {
        match self {
            Work::Windows => 0,
            Work::Rules(rules) | Work::Decisions(rules) => rules,
        }
    }

    /// The sum of payment x position x value over all that is found, payments being numbered from 1. A rule
    /// that hits has the value 1, and its number from 1 as position; counts and sums of the windows have the
    /// positions from 1 to 16.
    pub(crate) fn checksum(self, payments: &[Payment], rules: &[Rule]) -> i64 {
        let mut sum = Wrapping(0i64);
        for (payment, number) in payments.iter().zip(1..) {
            let mut add =
                |position: i64, value: i64| sum += Wrapping(number) * Wrapping(position) * Wrapping(value);
            if self == Work::Windows {
                payment.fields[COLUMNS.len()..].iter().zip(1..).for_each(|(value, at)| add(at, *value));
            }
            rules.iter().zip(1..).filter(|(rule, _)| rule.hits(payment)).for_each(|(_, at)| add(at, 1));
        }
        sum.0
    }
}
