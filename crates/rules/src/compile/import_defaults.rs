//! Compiles the `[import]` section.

use super::{PolicyCompiler, definition::Members};
use crate::model::{EventTable, ImportDefaults, NumberFormat};
use serde::Deserialize;
use tollgate_schema::{duration, suggest::did_you_mean};
use toml::Spanned;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ImportDefinition {
    label_column: Option<String>,
    label_time: Option<String>,
    label_delay: Option<Spanned<String>>,
    arrival_time: Option<String>,
    time_format: Option<String>,
    time_unit: Option<Spanned<String>>,
    number_format: Option<NumberFormat>,
    nulls: Option<Vec<String>>,
    #[serde(default)]
    columns: Members<Spanned<String>>,
}

impl PolicyCompiler<'_> {
    pub(super) fn import_defaults(&mut self, event: &EventTable) -> ImportDefaults {
        let import = match &self.definition.import {
            Some(import) if self.delay_us.is_none() => import,
            _ => return ImportDefaults::default(),
        };

        let known = event.file_columns();
        for (name, header) in &import.columns.0 {
            if !known.iter().any(|known| known.eq_ignore_ascii_case(name)) {
                let hint = did_you_mean(name, known.iter().copied());
                self.diagnostics.error(header.span().start, format!("the event has no field {name}{hint}"));
            }
        }

        let [label_delay_us, time_unit_us] = [&import.label_delay, &import.time_unit].map(|text| {
            let text = text.as_ref()?;
            self.report_at(text.span().start, duration::parse_us(text.get_ref()))
        });
        let columns = import.columns.0.iter().map(|(name, header)| (name.clone(), header.get_ref().clone()));

        ImportDefaults {
            label_column: import.label_column.clone(),
            label_time: import.label_time.clone(),
            label_delay_us,
            arrival_time: import.arrival_time.clone(),
            time_format: import.time_format.clone(),
            time_unit_us,
            number_format: import.number_format,
            nulls: import.nulls.clone(),
            columns: columns.collect(),
        }
    }
}
