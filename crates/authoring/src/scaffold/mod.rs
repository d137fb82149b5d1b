//! Generates a pack from a file of past events, for `tollgate rules new` and the console's Setup page.
//!
//! The first scan of the file builds a `profile` of each column, from which `roles` and `design` derive the
//! event table. Another scan replays the events to `learn` its rules. `render` produces the files.

mod design;
mod learn;
mod profile;
mod render;
mod roles;
mod time_formats;

pub use profile::FileProfile;

use crate::suggest::Suggestions;
use anyhow::{Result, anyhow, ensure};
use design::Design;
use profile::Profile;
use serde::{Deserialize, Serialize};
use tollgate_analysis::{Period, Progress, mapping::TIME_JOINER};
use tollgate_cel::format_duration;
use tollgate_registry::{Registry, registry::check_pack};
use tollgate_rules::{Diagnostic, model::NumberFormat};
use tollgate_schema::{catalog::PackDef, redact, types::Type};
use utoipa::ToSchema;

/// A function that returns the text of a column, or `None` for NULL.
pub type Row<'r> = &'r dyn Fn(usize) -> Option<&'r str>;

/// Rows that can be read repeatedly.
pub trait Source {
    fn headers(&self) -> &[String];

    /// Returns the column types, if the file format declares them.
    fn types(&self) -> Option<&[Type]> {
        None
    }

    /// Returns whether semicolons separate the fields, as is usual where numbers have a decimal comma.
    fn has_semicolons(&self) -> bool;

    /// Visits the well-formed rows while `visit` returns true, and returns the number of rows skipped.
    fn scan(&self, visit: &mut dyn FnMut(Row<'_>) -> bool) -> Result<u64>;
}

/// The roles of a file's columns. An omitted option is guessed. An empty string means that there is no such
/// column.
#[derive(Debug, Default, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PackOptions {
    /// The column with a unique event ID.
    pub id: Option<String>,
    /// The column with the event time, or several, such as `Date + Time`. Without one, the order of the rows
    /// is used.
    pub time: Option<String>,
    /// The format of the timestamps, such as `%m/%d/%Y %H:%M`.
    pub time_format: Option<String>,
    /// The unit of a time column that counts from an arbitrary start, such as `1h`.
    pub time_unit: Option<String>,
    pub number_format: Option<NumberFormat>,
    /// The columns that identify a customer, card or other entity. The first partitions the table.
    pub entities: Option<Vec<String>>,
    /// The column with the amount.
    pub amount: Option<String>,
    /// The currency of all amounts, such as `USD`.
    pub currency: Option<String>,
    /// The column with the currency of each amount.
    pub currency_column: Option<String>,
    /// Whether amounts are in the currency's minor unit, such as cents.
    pub minor_units: Option<bool>,
    /// The column with the label.
    pub label: Option<String>,
    /// The labels that mean fraud.
    #[serde(default)]
    pub fraud: Vec<String>,
    /// The time from an event until its label became known, such as `7d`.
    pub label_delay: Option<String>,
    /// The column with the time at which the label became known.
    pub label_time: Option<String>,
    /// The number of reviews per day that the rules may cause. The default is 100.
    pub reviews_per_day: Option<u32>,
    #[serde(skip)]
    pub style: OptionStyle,
}

/// The way in which errors and warnings refer to the options.
#[derive(Clone, Copy, Debug, Default)]
pub enum OptionStyle {
    #[default]
    RequestField,
    CommandLine,
}

impl OptionStyle {
    /// Returns the name of the option that corresponds to a field of [`PackOptions`].
    fn name(self, field: &str) -> String {
        match self {
            OptionStyle::RequestField => format!("`{field}`"),
            OptionStyle::CommandLine if field == "entities" => "--entity".to_owned(),
            OptionStyle::CommandLine => format!("--{}", field.replace('_', "-")),
        }
    }

    /// Returns an instruction to specify an option.
    fn instruction(self, field: &str) -> String {
        match self {
            OptionStyle::RequestField => format!("set {}", self.name(field)),
            OptionStyle::CommandLine => format!("pass {}", self.name(field)),
        }
    }
}

/// The contents of one column of a file.
#[derive(Debug, Serialize, ToSchema)]
pub struct ColumnProfile {
    pub header: String,
    /// The inferred SQL type.
    pub sql_type: String,
    /// The number of rows without a value.
    pub missing: u64,
    /// The first values, or none if they are card data.
    pub examples: Vec<String>,
    /// The distinct values, or null if there are more than 64 or they are card data.
    pub values: Option<Vec<String>>,
    /// The formats that fit, if the values are timestamps that need one.
    pub time_formats: Vec<String>,
}

impl FileProfile {
    /// Returns a summary of each column.
    pub fn describe(&self) -> Vec<ColumnProfile> {
        let is_public =
            |column: &Profile| !column.holds_card_numbers() && !column.holds_authentication_data();
        let redacted = |value: &String| redact::text(value).into_owned();

        self.columns
            .iter()
            .map(|column| ColumnProfile {
                header: column.header.clone(),
                sql_type: design::type_name(column.value_type()),
                missing: self.rows - column.present,
                examples: column.examples.iter().filter(|_| is_public(column)).map(redacted).collect(),
                values: column
                    .categories()
                    .filter(|_| is_public(column))
                    .map(|all| all.keys().map(redacted).collect()),
                time_formats: column.best_formats().map(|format| format.pattern.clone()).collect(),
            })
            .collect::<Vec<_>>()
    }
}

/// A new pack.
pub struct Generated {
    pub pack: PackDef,
    /// The given and guessed options.
    pub options: PackOptions,
    /// The number of well-formed rows.
    pub rows: u64,
    /// The rules that the pack has received, and their accuracy.
    pub suggestions: Suggestions,
    pub warnings: Vec<String>,
}

/// Generates a pack, with rules that are learned from the events in `period`, and checks that it compiles.
///
/// # Errors
///
/// Fails if an option does not fit the file, or if it is required and cannot be guessed.
pub fn generate(
    name: &str,
    source: &dyn Source,
    profile: FileProfile,
    options: &PackOptions,
    period: &Period,
    now_us: i64,
    progress: &mut dyn Progress,
) -> Result<Generated> {
    let roles = roles::Roles::find(options, &profile)?;
    let mut design = Design::new(profile, roles);
    let suggestions = learn::suggest(name, source, &mut design, period, now_us, progress)?;
    ensure!(
        !suggestions.rules.is_empty(),
        "no rule fits these columns; {} or {}",
        options.style.instruction("amount"),
        options.style.name("entities")
    );

    let pack = render::pack(name, &design, &suggestions)?;
    let (_, warnings) = check(&pack)?;
    design.warnings.extend(warnings.iter().map(ToString::to_string));

    let options = effective_options(&design);
    Ok(Generated { pack, options, rows: design.file.rows, suggestions, warnings: design.warnings })
}

fn check(pack: &PackDef) -> Result<(Registry, Vec<Diagnostic>)> {
    check_pack(&Registry::new(), pack).map_err(|errors| {
        let errors = errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
        anyhow!("cannot generate a valid pack from this file:\n{errors}")
    })
}

/// Returns the name of a generated pack's event table.
pub fn table_name(pack: &str) -> String {
    format!("{}_events", pack.to_ascii_lowercase())
}

fn effective_options(Design { file, roles, .. }: &Design) -> PackOptions {
    let header = |index: usize| file.columns[index].header.clone();
    let header_or_empty = |index: Option<usize>| Some(index.map(header).unwrap_or_default());

    PackOptions {
        id: header_or_empty(roles.id),
        time: Some(Vec::from_iter(roles.time.iter().copied().map(header)).join(TIME_JOINER)),
        time_format: roles.time_format.clone(),
        time_unit: roles.time_unit_us.map(format_duration),
        number_format: Some(file.number_format).filter(|format| *format != NumberFormat::Plain),
        entities: Some(roles.entities.iter().copied().map(header).collect()),
        amount: header_or_empty(roles.amount),
        currency: roles.currency.clone(),
        currency_column: roles.currency_column.map(header),
        minor_units: Some(roles.has_minor_units),
        label: header_or_empty(roles.label),
        fraud: roles.fraud.clone(),
        label_delay: roles.label_delay_us.map(format_duration),
        label_time: roles.label_time.map(header),
        reviews_per_day: Some(roles.reviews_per_day),
        style: roles.style,
    }
}

fn counted(count: impl ToString, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}
