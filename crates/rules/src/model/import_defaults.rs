//! The `[import]` section of a policy.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr};

/// The options for reading a file of past events. Column names refer to the file's header.
#[derive(Clone, Debug, Default)]
pub struct ImportDefaults {
    /// The column with each event's label.
    pub label_column: Option<String>,
    /// The column with the time at which the label became known.
    pub label_time: Option<String>,
    /// The time from an event until its label became known, for rows without a label time.
    pub label_delay_us: Option<i64>,
    /// The column with the time at which each event arrived, or a pseudocolumn that states the order.
    pub arrival_time: Option<String>,
    /// The `strptime` format of timestamps.
    pub time_format: Option<String>,
    /// The unit of times that count from an arbitrary start.
    pub time_unit_us: Option<i64>,
    pub number_format: Option<NumberFormat>,
    /// The texts that mean NULL in every column.
    pub nulls: Option<Vec<String>>,
    /// The file's column for each event field that has a different name.
    pub columns: BTreeMap<String, String>,
}

impl ImportDefaults {
    /// Returns these options with `overrides` applied.
    pub fn with(&self, overrides: &ImportDefaults) -> ImportDefaults {
        let has_timing = overrides.label_time.is_some() || overrides.label_delay_us.is_some();
        let columns = self.columns.iter().chain(&overrides.columns);

        ImportDefaults {
            label_column: overrides.label_column.clone().or_else(|| self.label_column.clone()),
            label_time: overrides.label_time.clone().or_else(|| self.label_time.clone()),
            label_delay_us: if has_timing { overrides.label_delay_us } else { self.label_delay_us },
            arrival_time: overrides.arrival_time.clone().or_else(|| self.arrival_time.clone()),
            time_format: overrides.time_format.clone().or_else(|| self.time_format.clone()),
            time_unit_us: overrides.time_unit_us.or(self.time_unit_us),
            number_format: overrides.number_format.or(self.number_format),
            nulls: overrides.nulls.clone().or_else(|| self.nulls.clone()),
            columns: columns.map(|(name, header)| (name.to_ascii_lowercase(), header.clone())).collect(),
        }
    }
}

/// The notation of the numbers in a file. Its name is an example.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub enum NumberFormat {
    #[default]
    #[serde(rename = "1234.5")]
    Plain,
    /// A decimal point, with optional thousands separators and currency symbols.
    #[serde(rename = "1,234.5")]
    Point,
    /// A decimal comma, with optional thousands separators and currency symbols.
    #[serde(rename = "1.234,5")]
    Comma,
}

impl fmt::Display for NumberFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NumberFormat::Plain => "1234.5",
            NumberFormat::Point => "1,234.5",
            NumberFormat::Comma => "1.234,5",
        })
    }
}

impl FromStr for NumberFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<NumberFormat, &'static str> {
        let all = [NumberFormat::Plain, NumberFormat::Point, NumberFormat::Comma];
        let found = all.into_iter().find(|format| format.to_string() == text);
        found.ok_or("expected `1234.5`, `1,234.5` or `1.234,5`")
    }
}
