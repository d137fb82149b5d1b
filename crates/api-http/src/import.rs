//! The endpoint that imports historical events.

use crate::{
    AppState,
    arguments::{DurationArg, Json, JsonBody},
    budget,
    error::{ApiError, Result},
    route,
    routing::Routes,
};
use axum::extract::{Extension, Path, State};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_analysis::{
    import::{self, ImportEvents, ImportedEvent, RowResult, RowStatus},
    mapping::{ColumnMapping, EVENT_TIME, RowError},
};
use tollgate_node::{calls::system, security::Caller};
use tollgate_rules::{
    Policy, PolicyName,
    formats::tokens::TokenKey,
    model::{ImportDefaults, NumberFormat},
};
use utoipa::ToSchema;

/// Maximum number of events per transaction. The transaction can block all partitions, so it must be short.
const BATCH_EVENTS: usize = 200;

/// The size at which a transaction takes no more events. Computed values can be much larger than the request.
const BATCH_BYTES: usize = 1 << 20;

const REQUEST_ROWS_MAX: usize = 10_000;

/// Maximum number of distinct warnings in a response.
const WARNINGS_MAX: usize = 20;

/// The text of a JSON string, number or Boolean. Numbers keep all their digits.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "Box<RawValue>", into = "String")]
pub struct Cell {
    text: String,
    is_number: bool,
}

impl From<String> for Cell {
    fn from(text: String) -> Cell {
        Cell { text, is_number: false }
    }
}

impl From<Cell> for String {
    fn from(cell: Cell) -> String {
        cell.text
    }
}

impl TryFrom<Box<RawValue>> for Cell {
    type Error = String;

    fn try_from(raw: Box<RawValue>) -> Result<Cell, String> {
        match raw.get().as_bytes() {
            [b'"', ..] => {
                serde_json::from_str::<String>(raw.get()).map(Cell::from).map_err(|error| error.to_string())
            }
            [b'[' | b'{', ..] => Err("expected a string, number, Boolean or null".to_string()),
            text => Ok(Cell { text: raw.get().to_string(), is_number: !matches!(text, b"true" | b"false") }),
        }
    }
}

/// Consecutive rows of a file. The options default to those in the policy's `[import]` section.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportRequest {
    /// The file's header.
    pub columns: Vec<String>,
    /// Up to 10,000 rows of strings, numbers, Booleans and nulls.
    #[schema(value_type = Vec<Vec<Value>>)]
    pub rows: Vec<Vec<Option<Cell>>>,
    /// The number of the first row in the file, from which `#row` IDs are derived. The default is 1.
    pub first_row: Option<u32>,
    /// For events without IDs, the number of earlier rows in the file that have the same `event_columns` as
    /// each row. By default, only the rows of this request are counted.
    #[serde(default)]
    pub occurrences: Vec<u32>,
    /// The column with the labels.
    pub label_column: Option<String>,
    /// The column with the time at which each label became known.
    pub label_time: Option<String>,
    /// The time from an event until its label became known, such as `7d`.
    #[schema(value_type = Option<String>)]
    pub label_delay: Option<DurationArg>,
    /// The format of timestamps that are not ISO 8601, such as `%m/%d/%Y %H:%M`.
    pub time_format: Option<String>,
    /// The unit of times that count from an arbitrary start, such as `1h`.
    #[schema(value_type = Option<String>)]
    pub time_unit: Option<DurationArg>,
    /// The notation of numbers in strings.
    pub number_format: Option<NumberFormat>,
    /// The texts that mean NULL in every column.
    pub nulls: Option<Vec<String>>,
    /// The header of each event field that has another name in the file.
    #[serde(default)]
    pub map: BTreeMap<String, String>,
}

/// The result of importing rows.
#[derive(Default, Serialize, Deserialize, ToSchema)]
pub struct ImportResult {
    /// The number of new events.
    pub imported: u64,
    /// The number of events whose rows had been stored by SQL or a bulk load.
    pub adopted: u64,
    /// The number of events that were already imported or decided.
    pub duplicates: u64,
    /// The number of `rejected` rows that are older than the table's TTL.
    pub expired: u64,
    /// The number of new labels.
    pub labeled: u64,
    /// The rows that were not stored.
    pub rejected: Vec<RejectedRow>,
    /// The indexes of the columns from which event values are read.
    pub event_columns: Vec<usize>,
    #[schema(value_type = Vec<String>)]
    pub warnings: BTreeSet<String>,
}

/// A row that was not imported.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct RejectedRow {
    /// The index in the request's `rows`.
    pub row: usize,
    /// The index in the request's `columns` of the invalid value, if known.
    pub column: Option<usize>,
    pub error: String,
}

impl ImportResult {
    fn add(&mut self, row: usize, RowResult { status, is_labeled, error }: RowResult) {
        match status {
            RowStatus::Imported => self.imported += 1,
            RowStatus::Adopted => self.adopted += 1,
            RowStatus::Duplicate => self.duplicates += 1,
            RowStatus::Expired => self.expired += 1,
            RowStatus::Rejected => {}
        }

        self.labeled += u64::from(is_labeled);
        if let Some(error) = error {
            self.rejected.push(RejectedRow { row, column: None, error });
        }
    }
}

impl ImportRequest {
    fn overrides(&self) -> ImportDefaults {
        ImportDefaults {
            label_column: self.label_column.clone(),
            label_time: self.label_time.clone(),
            label_delay_us: self.label_delay.as_ref().map(|delay| delay.0),
            // Imported events are not decided, so the file needs no column for their arrival.
            arrival_time: Some(EVENT_TIME.to_string()),
            time_format: self.time_format.clone(),
            time_unit_us: self.time_unit.as_ref().map(|unit| unit.0),
            number_format: self.number_format,
            nulls: self.nulls.clone(),
            columns: self.map.clone(),
        }
    }

    /// Returns the columns that have JSON numbers. Fails if one also has a string that could be misread.
    fn numeric_columns(&self, format: Option<NumberFormat>) -> Result<Vec<usize>> {
        let cells = self.rows.iter().flat_map(|row| row.iter().enumerate());
        let mut cells = cells.filter_map(|(column, cell)| Some((column, cell.as_ref()?)));
        let numeric = cells.clone().filter(|(_, cell)| cell.is_number).map(|(column, _)| column);
        let numeric = BTreeSet::from_iter(numeric);

        if format == Some(NumberFormat::Comma)
            && let Some((column, _)) = cells
                .find(|(column, cell)| !cell.is_number && cell.text.contains('.') && numeric.contains(column))
        {
            let reason =
                format!("column {column} has both numbers and formatted strings; send only one kind");
            return Err(ApiError::parameter("rows", reason));
        }
        Ok(numeric.into_iter().collect())
    }

    /// Converts the row at index `row`.
    fn event(
        &self,
        row: usize,
        policy: &Policy,
        mapping: &ColumnMapping,
        key: Option<&TokenKey>,
        warnings: &mut BTreeSet<String>,
    ) -> Result<ImportedEvent, RowError> {
        let cells = &self.rows[row];
        let number = u64::from(self.first_row.unwrap_or(1)) + row as u64;
        if cells.len() != self.columns.len() {
            return Err(RowError::new(format!("{} fields, {} expected", cells.len(), self.columns.len())));
        }

        let event =
            mapping.read(policy, key, number, |column| Some(&*cells[column].as_ref()?.text), Vec::new())?;
        if warnings.len() < WARNINGS_MAX {
            warnings.extend(import::event_warnings(policy, &event));
        }

        ImportedEvent::new(policy, event).map_err(|error| RowError::new(error.to_string()))
    }
}

pub(crate) fn routes() -> Routes {
    vec![route!(import_events, Change(Rules), Leader, Retry, reads_rows = false)]
}

/// Import past events
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/policies/{policy}/import",
    tag = "packs",
    params(PolicyName),
    request_body = ImportRequest,
    responses((status = 200, description = "The valid rows are stored.", body = ImportResult)),
)]
async fn import_events(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<PolicyName>,
    JsonBody(request): JsonBody<ImportRequest>,
) -> Result<Json<ImportResult>> {
    budget::offload_handler().await;
    let registry = context.router.registry();
    let count = request.rows.len();
    let policies = registry.policies();
    let catalog = registry.catalog();
    let policy = import::target(policies, &name).map_err(|error| ApiError::not_found(error.to_string()))?;

    if count > REQUEST_ROWS_MAX {
        return Err(ApiError::parameter(
            "rows",
            format!("{count} rows; send at most {REQUEST_ROWS_MAX} at a time"),
        ));
    }

    let mapping = ColumnMapping::new(policy, policies, catalog, &request.columns, &request.overrides());
    // In a file without a header, the column names are the values of the first event.
    let mapping = mapping.map_err(|error| ApiError::parameter("columns", error.to_string()))?;
    let format = request.number_format.or(policy.import.number_format);
    let mapping = mapping.with_numeric_columns(request.numeric_columns(format)?);

    let warnings =
        mapping.warnings.iter().cloned().chain(import::warning(policy, policies, catalog, &mapping));
    let mut result = ImportResult {
        warnings: warnings.collect(),
        event_columns: mapping.event_columns(),
        ..Default::default()
    };

    let mut copies = BTreeMap::new();
    let mut remaining = 0..count;
    while !remaining.is_empty() {
        let mut rows = Vec::new();
        let mut events = Vec::new();
        let mut bytes = 0;
        for row in remaining.by_ref().take(BATCH_EVENTS) {
            match request.event(row, policy, &mapping, context.router.token_key(), &mut result.warnings) {
                Ok(mut event) => {
                    if let Some(occurrence) = &mut event.occurrence {
                        let next = copies.entry(event.id).or_insert(0);
                        *occurrence = request.occurrences.get(row).copied().unwrap_or(0).max(*next);
                        *next = occurrence.saturating_add(1);
                    }

                    bytes += event.decision.len();
                    rows.push(row);
                    events.push(event);
                    if bytes >= BATCH_BYTES {
                        break;
                    }
                }
                Err(error) => result.rejected.push(RejectedRow {
                    row,
                    column: error.column,
                    error: format!("{error:.500}"),
                }),
            }
        }

        caller.check_revoked()?;
        let call = ImportEvents { policy: name.clone(), events };
        let Some(results) = system::call_on_executor(&context.router, None, call).await? else {
            return Err(ApiError::unavailable(
                "busy",
                "the policy changed during the import; retry the request",
            ));
        };

        for (row, outcome) in rows.into_iter().zip(results) {
            result.add(row, outcome);
        }
    }

    result.rejected.sort_by_key(|rejected| rejected.row);
    Ok(Json(result))
}
