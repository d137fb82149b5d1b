//! `tollgate rules new`, which generates a pack from a file of past events.

#[cfg(test)]
mod tests;

use super::{changes::Period, suggest};
use crate::cli::{
    load::DataFile,
    options,
    output::{Grid, counted, grouped, print_line, print_warning, program},
};
use anyhow::{Context, Result, ensure};
use clap::Args;
use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_authoring::scaffold::{self, FileProfile, Generated, PackOptions, Row, Source};
use tollgate_cli_core::{
    event_file::{CsvOptions, format_options},
    offline::ProgressDisplay,
};
use tollgate_formats::csv::{FileFormat, Separator, TextEncoding};
use tollgate_node::settings::packs;
use tollgate_rules::model::{NumberFormat, iso};
use tollgate_schema::types::Type;
use tollgate_sys::clock;

#[derive(Args)]
pub(super) struct Scaffold {
    /// Directory to create; its name becomes the pack name
    #[arg(value_name = "DIR", value_parser = options::path())]
    directory: PathBuf,
    /// Past events: a CSV file (optionally gzipped), or a Parquet file or directory
    #[arg(long, value_name = "FILE", value_parser = options::path())]
    from: PathBuf,
    /// Column with a unique event ID, or `none`
    #[arg(long, value_name = "COLUMN")]
    id: Option<String>,
    /// Column with the event time, or several, such as `Date + Time`, or `none` to use the order of the rows
    #[arg(long, value_name = "COLUMN")]
    time: Option<String>,
    /// Format of the timestamps, such as `%m/%d/%Y %H:%M`
    #[arg(long, value_name = "FORMAT")]
    time_format: Option<String>,
    /// Unit of a time column that counts from an arbitrary start, such as 1h
    #[arg(long, value_name = "DURATION", conflicts_with = "time_format")]
    time_unit: Option<String>,
    /// Notation of numbers: `1234.5`, `1,234.5` or `1.234,5`
    #[arg(long, value_name = "FORMAT")]
    number_format: Option<NumberFormat>,
    #[command(flatten)]
    csv: CsvOptions,
    /// Column that identifies a customer, card or other entity (repeatable); the first partitions the table
    #[arg(long, value_name = "COLUMN")]
    entity: Vec<String>,
    /// Column with the amount, or `none`
    #[arg(long, value_name = "COLUMN")]
    amount: Option<String>,
    /// Currency of all amounts, such as USD
    #[arg(long, value_name = "CODE")]
    currency: Option<String>,
    /// Column with the currency of each amount, or `none`
    #[arg(long, value_name = "COLUMN", conflicts_with = "currency")]
    currency_column: Option<String>,
    /// Amounts are in the currency's minor unit, such as cents
    #[arg(long)]
    minor_units: bool,
    /// Column with the label, or `none`
    #[arg(long, value_name = "COLUMN")]
    label: Option<String>,
    /// Label that means fraud (repeatable)
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    fraud: Vec<String>,
    /// Time from an event until its label became known, unless the row has a label time [default: 7d]
    #[arg(long, value_name = "DURATION")]
    label_delay: Option<String>,
    /// Column with the time at which the label became known, or `none`
    #[arg(long, value_name = "COLUMN")]
    label_time: Option<String>,
    /// Number of reviews per day that the rules may cause [default: 100]
    #[arg(long, value_name = "N")]
    reviews_per_day: Option<u32>,
    #[command(flatten)]
    period: Period,
}

/// A file that is reopened for each scan.
struct FileSource<'a> {
    path: &'a Path,
    format: FileFormat,
    header: DataFile,
}

impl Source for FileSource<'_> {
    fn headers(&self) -> &[String] {
        &self.header.headers
    }

    fn types(&self) -> Option<&[Type]> {
        self.header.types.as_deref()
    }

    fn has_semicolons(&self) -> bool {
        self.header.format().is_some_and(|format| format.separator == Some(Separator::Semicolon))
    }

    fn scan(&self, visit: &mut dyn FnMut(Row<'_>) -> bool) -> Result<u64> {
        DataFile::open(self.path, &self.format)?.scan(visit)
    }
}

/// Quotes a path for use in a shell command, if necessary.
fn shell_quoted(path: &Path) -> String {
    let text = path.display().to_string();
    if text.chars().all(|character| character.is_alphanumeric() || "/._-".contains(character)) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

impl Scaffold {
    pub(super) fn run(self) -> Result<ExitCode> {
        let Generated { pack, options, rows, suggestions, warnings } = self.generate()?;
        let directory = self.directory.display();
        let file = self.from.display();
        fs::create_dir_all(&self.directory).with_context(|| format!("cannot create {directory}"))?;

        for (name, text) in &pack.files {
            let path = self.directory.join(name);
            let written = fs::File::create_new(&path).and_then(|mut file| file.write_all(text.as_bytes()));
            written.with_context(|| format!("cannot write {}", path.display()))?;
        }

        let mut grid = Grid::new(&["option", "value", "source"]);
        for (option, value, is_given) in self.format_choices()?.into_iter().chain(self.choices(options)) {
            grid.row(vec![format!("--{option}"), value, if is_given { "given" } else { "guessed" }.into()]);
        }

        let rows = counted(grouped(rows), "row");
        print_line(&format!("Created {directory} from {rows} of {file}.\n\n{}", grid.render().trim_end()))?;
        print_line(&format!("\n{}", suggest::text(&suggestions).trim_end()))?;
        for warning in &warnings {
            print_warning(warning);
        }

        let program = program();
        let name = &pack.name;
        let directory = shell_quoted(&self.directory);
        let mut file = shell_quoted(&self.from);
        for (option, value) in format_options(&self.csv.format()) {
            file += &format!(" --{option} {value}");
        }

        // A backtest of the events that the rules were learned from would look too good.
        let is_learned = suggestions.rules.iter().any(|rule| rule.validation.is_some());
        let validated = suggestions.validation.map(|later| later.from);
        let later = self.period.until.map(|until| iso(until.0)).or(validated).filter(|_| is_learned);
        let since = later.map(|time| format!(" --since {time:.19}Z")).unwrap_or_default();
        print_line(&format!(
            "\nIf a guess is wrong, delete the directory and pass that option. Next steps:\n  \
             {program} rules backtest {directory} --events {file}{since}\n  \
             {program} rules deploy {directory}\n  \
             {program} rules import {name}.events {file}"
        ))?;
        Ok(ExitCode::SUCCESS)
    }

    /// Builds and checks the pack without writing anything.
    fn generate(&self) -> Result<Generated> {
        let directory = &self.directory;
        let is_free = fs::read_dir(directory).map_or(!directory.exists(), |mut all| all.next().is_none());
        ensure!(is_free, "{} already exists; specify a new or empty directory", directory.display());

        let name = packs::name_of(&directory.canonicalize().unwrap_or_else(|_| directory.clone()));
        ensure!(
            tollgate_rules::is_name(&name),
            "invalid pack name {name:?}; start with a letter, and use only letters, digits, - and _"
        );
        ensure!(
            self.from.is_file() || self.from.is_dir(),
            "{} is not a file; specify a CSV or Parquet file",
            self.from.display()
        );

        let format = self.csv.format();
        let header = DataFile::open(&self.from, &format)?;
        let source = FileSource { path: &self.from, format, header };
        let options = self.options();
        let profile = FileProfile::read(&source, &options)?;
        scaffold::generate(
            &name,
            &source,
            profile,
            &options,
            &self.period.range(),
            clock::wall_us(),
            &mut ProgressDisplay::default(),
        )
    }

    fn options(&self) -> PackOptions {
        let column = |name: &Option<String>| {
            name.clone().map(|name| if name == "none" { String::new() } else { name })
        };
        let entities = self.entity.iter().filter(|name| *name != "none").cloned();

        PackOptions {
            id: column(&self.id),
            time: column(&self.time),
            time_format: self.time_format.clone(),
            time_unit: self.time_unit.clone(),
            number_format: self.number_format,
            entities: (!self.entity.is_empty()).then(|| entities.collect()),
            amount: column(&self.amount),
            currency: self.currency.clone(),
            currency_column: column(&self.currency_column),
            minor_units: self.minor_units.then_some(true),
            label: column(&self.label),
            fraud: self.fraud.clone(),
            label_delay: self.label_delay.clone(),
            label_time: column(&self.label_time),
            reviews_per_day: self.reviews_per_day,
            style: scaffold::OptionStyle::CommandLine,
        }
    }

    /// Like [`Scaffold::choices`], for the options of a CSV file that differ from the usual ones.
    fn format_choices(&self) -> Result<Vec<(&'static str, String, bool)>> {
        let given = self.csv.format();
        let found = DataFile::open(&self.from, &given)?.format().unwrap_or_default();
        let usual = FileFormat {
            encoding: Some(TextEncoding::UTF_8),
            separator: Some(Separator::Comma),
            skip: Some(0),
            header: Some(true),
        };

        let unusual = format_options(&found).into_iter().filter(|it| !format_options(&usual).contains(it));
        let choice = |choice| {
            let is_given = format_options(&given).contains(&choice);
            (choice.0, choice.1, is_given)
        };
        Ok(unusual.map(choice).collect())
    }

    /// Returns the name and effective value of each option, and whether the user specified it.
    fn choices(&self, chosen: PackOptions) -> Vec<(&'static str, String, bool)> {
        let has_times = chosen.time.as_ref().is_some_and(|time| !time.is_empty());
        let mut all = vec![
            ("id", chosen.id, self.id.is_some()),
            ("time", chosen.time, self.time.is_some()),
            ("time-format", chosen.time_format, self.time_format.is_some()),
            ("time-unit", chosen.time_unit, self.time_unit.is_some()),
            (
                "number-format",
                chosen.number_format.map(|format| format.to_string()),
                self.number_format.is_some(),
            ),
        ];

        all.extend(
            chosen.entities.into_iter().flatten().map(|name| ("entity", Some(name), !self.entity.is_empty())),
        );
        all.extend([
            ("amount", chosen.amount, self.amount.is_some()),
            ("currency", chosen.currency, true),
            ("currency-column", chosen.currency_column, self.currency_column.is_some()),
            ("label", chosen.label, self.label.is_some()),
            ("fraud", (!chosen.fraud.is_empty()).then(|| chosen.fraud.join(", ")), !self.fraud.is_empty()),
            ("label-time", chosen.label_time, self.label_time.is_some()),
            ("label-delay", chosen.label_delay.filter(|_| has_times), self.label_delay.is_some()),
            (
                "reviews-per-day",
                chosen.reviews_per_day.map(|it| it.to_string()),
                self.reviews_per_day.is_some(),
            ),
        ]);

        let shown = |value: String| if value.is_empty() { "none".to_owned() } else { value };
        all.into_iter()
            .filter_map(|(option, value, is_given)| Some((option, shown(value?), is_given)))
            .collect()
    }
}
