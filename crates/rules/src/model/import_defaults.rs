//! The `[import]` section of a policy.

use std::collections::BTreeMap;

/// The options for reading a file of past events. Column names refer to the file's header.
#[derive(Clone, Debug, Default)]
pub struct ImportDefaults {
    /// The column with each event's label.
    pub label_column: Option<String>,
    /// The column with the time at which the label became known.
    pub label_time: Option<String>,
    /// The time from an event until its label became known, for rows without a label time.
    pub label_delay_us: Option<i64>,
    /// The `strptime` format of timestamps.
    pub time_format: Option<String>,
    /// The file's column for each event field that has a different name.
    pub columns: BTreeMap<String, String>,
}

impl ImportDefaults {
    /// Returns these options with `overrides` applied. The label time and delay are replaced together.
    pub fn with(&self, overrides: &ImportDefaults) -> ImportDefaults {
        let has_timing = overrides.label_time.is_some() || overrides.label_delay_us.is_some();
        let timing = if has_timing { overrides } else { self };
        let columns = self.columns.iter().chain(&overrides.columns);

        ImportDefaults {
            label_column: overrides.label_column.clone().or_else(|| self.label_column.clone()),
            label_time: timing.label_time.clone(),
            label_delay_us: timing.label_delay_us,
            time_format: overrides.time_format.clone().or_else(|| self.time_format.clone()),
            columns: columns.map(|(name, header)| (name.to_ascii_lowercase(), header.clone())).collect(),
        }
    }
}
