//! Reports the data that a backtest on a server could not use.

use std::collections::{BTreeMap, BTreeSet};
use tollgate_procedures::abort::Abort;

/// The data that a backtest found and skipped, summed over all partitions.
#[derive(Default)]
pub(crate) struct Gaps {
    /// The number of stored decisions, including imported events.
    pub(crate) stored: usize,
    pub(crate) imported: usize,
    /// Whether the counts omit events that cannot affect the period.
    pub(crate) is_pruned: bool,
    pub(crate) has_events_in_period: bool,
    /// The number of event rows without a decision.
    pub(crate) undecided_rows: usize,
    /// The number of imported labels without a time, if rules read labels.
    pub(crate) without_label_time: usize,
    /// The tables whose labels are read, but that have rows which are copied instead of replayed.
    pub(crate) copied_labels: BTreeSet<String>,
    /// The number of events whose decisions did not record a value that the replay read, by the names of the
    /// entity table and the column.
    pub(crate) current_values: BTreeMap<(String, String), u64>,
}

impl Gaps {
    /// Returns the warnings for a backtest, or an error if it evaluated no event.
    pub(crate) fn check(self, pack: &str, is_verification: bool) -> Result<Vec<String>, Abort> {
        let Gaps { stored, undecided_rows, without_label_time, .. } = self;
        if !self.has_events_in_period {
            let problem = match stored {
                _ if self.is_pruned => "none of its decisions is in the period".to_string(),
                0 if undecided_rows == 0 => "it has no decisions".to_string(),
                0 => format!("its rows ({undecided_rows}) were loaded without decisions"),
                _ if is_verification && self.imported == stored => {
                    return Err(Abort::user(format!(
                        "pack {pack} has only imported events, which have no decisions to verify; evaluate \
                         them with `tollgate rules backtest`"
                    )));
                }
                _ => format!("none of its events ({stored}) is in the period"),
            };

            let message = format!(
                "nothing to evaluate for pack {pack}: {problem}; add past events with `tollgate rules import \
                 {pack} FILE`, or read them from a file with --events"
            );
            return Err(Abort::coded("no_events", message));
        }

        let mut warnings = Vec::new();
        if undecided_rows > 0 {
            warnings.push(format!(
                "event rows without a decision: {undecided_rows}; they count in windows but were not \
                 evaluated; use `tollgate rules import` to include them"
            ));
        }

        if without_label_time > 0 && !is_verification {
            warnings.push(format!(
                "imported labels without a time: {without_label_time}; rules see them only after the import; \
                 import them again with --label-time or --label-delay"
            ));
        }

        warnings.extend(self.copied_labels.iter().map(|table| {
            format!(
                "in rows of {table} that this pack did not decide or import, rules saw the current labels, \
                 which can overstate their accuracy"
            )
        }));
        warnings.extend(self.current_values.iter().map(|((table, column), events)| {
            format!(
                "events for which rules saw the current value of {table}.{column}: {events}; the value at \
                 the time was not recorded, so this can leak the future and overstate accuracy; store \
                 scores with their time in a history table, or choose a period whose decisions read the column"
            )
        }));
        Ok(warnings)
    }
}
