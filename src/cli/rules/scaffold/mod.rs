//! `tollgate rules new`, which generates a pack from a file of past events.
//!
//! The first scan of the file builds a `profile` of each column, from which `roles` and `design` derive the
//! event table. The second scan measures `thresholds` for the `starter` rules. `render` produces the files.

mod design;
mod names;
mod profile;
mod render;
mod roles;
mod starter;
#[cfg(test)]
mod tests;
mod thresholds;

use crate::cli::{
    options,
    output::{Grid, counted, grouped, print_line, print_warning, program},
};
use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use design::Design;
use std::{fs, io::Write, path::PathBuf, process::ExitCode};
use tollgate_config::packs;
use tollgate_registry::{Registry, registry::check_pack};
use tollgate_schema::catalog::PackDef;

#[derive(Args)]
pub(super) struct Scaffold {
    /// Directory to create; its name becomes the pack name
    #[arg(value_name = "DIR", value_parser = options::path())]
    directory: PathBuf,
    /// Past events: a CSV file with a header (optionally gzipped), or a Parquet file
    #[arg(long, value_name = "FILE", value_parser = options::path())]
    from: PathBuf,
    /// Column with a unique event ID, or `none`
    #[arg(long, value_name = "COLUMN")]
    id: Option<String>,
    /// Column with the event time
    #[arg(long, value_name = "COLUMN")]
    time: Option<String>,
    /// Format of the timestamps, such as `%m/%d/%Y %H:%M`
    #[arg(long, value_name = "FORMAT")]
    time_format: Option<String>,
    /// Unit of a time column that counts from an arbitrary start, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = duration_us, conflicts_with = "time_format")]
    time_unit: Option<i64>,
    /// Column that identifies a customer, card or other entity (repeatable); the first partitions the table
    #[arg(long, value_name = "COLUMN")]
    entity: Vec<String>,
    /// Column with the amount, or `none`
    #[arg(long, value_name = "COLUMN")]
    amount: Option<String>,
    /// Column with the label, or `none`
    #[arg(long, value_name = "COLUMN", alias = "label-column")]
    label: Option<String>,
    /// Label that means fraud (repeatable)
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    fraud: Vec<String>,
    /// Time from an event until its label became known; 7d if the file has no label times
    #[arg(long, value_name = "DURATION", value_parser = duration_us, conflicts_with = "label_time")]
    label_delay: Option<i64>,
    /// Column with the time at which the label became known
    #[arg(long, value_name = "COLUMN")]
    label_time: Option<String>,
}

fn duration_us(text: &str) -> Result<i64, String> {
    let valid = 0..=3650 * tollgate_schema::timestamp::MICROS_PER_DAY;
    let micros = tollgate_cel::span_us(text)?;
    if valid.contains(&micros) { Ok(micros) } else { Err("use a duration from 0s to 3650d".to_owned()) }
}

impl Scaffold {
    pub(super) fn run(self) -> Result<ExitCode> {
        let (pack, design) = self.generate()?;
        let (directory, file) = (self.directory.display(), self.from.display());
        fs::create_dir_all(&self.directory).with_context(|| format!("cannot create {directory}"))?;
        for (name, text) in &pack.files {
            let path = self.directory.join(name);
            let written = fs::File::create_new(&path).and_then(|mut file| file.write_all(text.as_bytes()));
            written.with_context(|| format!("cannot write {}", path.display()))?;
        }
        let mut grid = Grid::new(&["option", "value", "source"]);
        for (option, value, is_given) in self.choices(&design) {
            grid.row(vec![format!("--{option}"), value, if is_given { "given" } else { "guessed" }.into()]);
        }
        let rows = counted(grouped(design.file.rows), "row");
        print_line(&format!("Created {directory} from {rows} of {file}.\n\n{}", grid.render().trim_end()))?;
        design.warnings.iter().for_each(|warning| print_warning(warning));
        let (program, name) = (program(), &pack.name);
        let [directory, file] = [directory, file].map(|path| match path.to_string() {
            path if path.chars().all(|it| it.is_alphanumeric() || "/._-".contains(it)) => path,
            path => format!("'{}'", path.replace('\'', r"'\''")),
        });
        print_line(&format!(
            "\nIf a guess is wrong, delete the directory and pass that option. Next steps:\n  \
             {program} rules backtest {directory} --events {file}\n  \
             {program} rules deploy {directory}\n  \
             {program} rules import {name}.events {file}"
        ))?;
        Ok(ExitCode::SUCCESS)
    }

    /// Builds and checks the pack without writing anything.
    fn generate(&self) -> Result<(PackDef, Design)> {
        let directory = &self.directory;
        let is_free = fs::read_dir(directory).map_or(!directory.exists(), |mut all| all.next().is_none());
        ensure!(is_free, "{} already exists; specify a new or empty directory", directory.display());
        let name = packs::name_of(&directory.canonicalize().unwrap_or_else(|_| directory.clone()));
        ensure!(
            tollgate_rules::is_name(&name),
            "invalid pack name {name:?}; start with a letter, and use only letters, digits, - and _"
        );
        ensure!(self.from.is_file(), "{} is not a file; specify a CSV or Parquet file", self.from.display());
        let file = profile::FileProfile::read(&self.from, self.time_format.as_deref())?;
        let roles = roles::Roles::find(self, &file)?;
        let mut design = Design::new(file, roles);
        let thresholds = thresholds::Thresholds::measure(&self.from, &mut design)?;
        let starter = starter::Starter::new(&design, &thresholds);
        ensure!(!starter.rules.is_empty(), "no starter rule fits these columns; pass --amount or --entity");
        let pack = PackDef { files: render::files(&name, &design, &starter)?, name };
        let (_, warnings) = check_pack(&Registry::new(), &pack).map_err(|errors| {
            let errors = Vec::from_iter(errors.iter().map(ToString::to_string)).join("\n");
            anyhow!("cannot generate a valid pack from {}:\n{errors}", self.from.display())
        })?;
        design.warnings.extend(warnings.iter().map(ToString::to_string));
        Ok((pack, design))
    }

    /// Returns the name and effective value of each option, and whether the user specified it.
    fn choices(&self, Design { file, roles, .. }: &Design) -> Vec<(&'static str, String, bool)> {
        let header = |index: Option<usize>| index.map_or("none", |it| &file.columns[it].header).to_owned();
        let duration = tollgate_cel::format_duration;
        let mut all = vec![
            ("id", header(roles.id), self.id.is_some()),
            ("time", header(Some(roles.time)), self.time.is_some()),
        ];
        all.extend(roles.time_format.clone().map(|it| ("time-format", it, self.time_format.is_some())));
        all.extend(roles.time_unit_us.map(|it| ("time-unit", duration(it), self.time_unit.is_some())));
        all.extend(roles.entities.iter().map(|it| ("entity", header(Some(*it)), !self.entity.is_empty())));
        all.push(("amount", header(roles.amount), self.amount.is_some()));
        all.push(("label", header(roles.label), self.label.is_some()));
        if roles.label.is_some() {
            all.push(("fraud", roles.fraud.join(", "), !self.fraud.is_empty()));
            all.push(match roles.label_time {
                Some(_) => ("label-time", header(roles.label_time), self.label_time.is_some()),
                None => ("label-delay", duration(roles.label_delay_us), self.label_delay.is_some()),
            });
        }
        all
    }
}
