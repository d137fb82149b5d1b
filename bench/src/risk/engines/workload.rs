//! Rule engine workloads, and the reference checksum that verifies each engine's results.

use std::{fmt, num::Wrapping};

use super::{
    payments::{COLUMNS, Payment},
    rules::Rule,
};

/// The computation that an engine performs for each payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// Count and sum of the user's payments in each of the eight windows.
    Windows,
    /// The given number of rules, over precomputed window counts and sums.
    Rules(usize),
    /// The given number of rules, over windows that the engine maintains.
    Decisions(usize),
}

impl fmt::Display for Workload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Workload::Windows => write!(formatter, "8 windows"),
            Workload::Rules(rules) => write!(formatter, "{rules} rules, precomputed windows"),
            Workload::Decisions(rules) => write!(formatter, "8 windows and {rules} rules"),
        }
    }
}

impl Workload {
    /// Returns the number of rules.
    pub(crate) fn rules(self) -> usize {
        match self {
            Workload::Windows => 0,
            Workload::Rules(rules) | Workload::Decisions(rules) => rules,
        }
    }

    /// Returns the expected sum of `payment number * position * value` over all results.
    ///
    /// Payments and rules are numbered from 1. For a rule match, the position is the rule number and the
    /// value is 1. Window counts and sums have positions 1 to 16.
    pub(crate) fn checksum(self, payments: &[Payment], rules: &[Rule]) -> i64 {
        let mut sum = Wrapping(0i64);
        for (payment, number) in payments.iter().zip(1..) {
            let mut add =
                |position: i64, value: i64| sum += Wrapping(number) * Wrapping(position) * Wrapping(value);
            if self == Workload::Windows {
                for (value, position) in payment.fields[COLUMNS.len()..].iter().zip(1..) {
                    add(position, *value);
                }
            }

            for (_, position) in rules.iter().zip(1..).filter(|(rule, _)| rule.matches(payment)) {
                add(position, 1);
            }
        }

        sum.0
    }
}
