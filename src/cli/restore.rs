//! `tollgate restore`: verifies a backup and optionally restores it to a new data directory.

use super::{
    backup::{Bar, Destination, NOTES},
    options,
    output::{counted, grouped, print_line, program},
    serve, time,
};
use anyhow::{Context, Result};
use clap::Args;
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_backup::{
    PointInTime, archive::Archive, repartition::Repartition, restore::Restorable, rotation::Rotation, target,
};
use tollgate_config::Config;
use tollgate_node::security::token_key::WrappingKey;
use tollgate_schema::cell::CellMap;
use tollgate_sys::clock;

/// Restore or verify a backup, optionally at a point in time
#[derive(Args)]
#[command(after_help = NOTES)]
pub(super) struct Restore {
    #[command(flatten)]
    source: Destination,
    /// New or empty directory to restore into; if omitted, the backup is only verified
    #[arg(long, value_name = "DIR", value_parser = options::path())]
    data_dir: Option<PathBuf>,
    /// Point in time to restore, such as `2026-12-17T14:02:11Z` or `5m ago` [default: the end of the latest
    /// backup]
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Redistribute the data over this many partitions, from 1 to 256 [default: the backup's count]
    #[arg(long, value_name = "N", requires = "data_dir")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=256))]
    partitions: Option<u16>,
    /// If decisions with the same ID move to the same partition, keep one of them instead of failing
    #[arg(long, requires = "partitions")]
    drop_duplicate_ids: bool,
    /// Keep only the keys of the cell that this configuration file describes, to split a cell or a whole
    /// database
    #[arg(long, value_name = "FILE", value_parser = options::path())]
    #[arg(requires = "data_dir", conflicts_with = "new_key")]
    cell: Option<PathBuf>,
    /// Rotate the token key to the one in this file
    #[arg(long, value_name = "FILE", value_parser = options::path())]
    #[arg(group = "new_key", requires = "data_dir", conflicts_with = "partitions")]
    new_token_key_file: Option<PathBuf>,
    /// Rotate the token key to the one that this shell command prints
    #[arg(long, value_name = "COMMAND")]
    #[arg(group = "new_key", requires = "data_dir", conflicts_with = "partitions")]
    new_token_key_command: Option<String>,
    /// Configuration file that names the current token key [default: `./tollgate.toml` if it exists]
    #[arg(long, short, value_name = "FILE", value_parser = options::path(), requires = "new_key")]
    config: Option<PathBuf>,
    /// Give all numbers new tokens, so that they no longer match their history or list entries; the current
    /// token key is not needed
    #[arg(long, requires = "new_key")]
    reset_tokens: bool,
}

impl Restore {
    pub(super) fn run(self) -> Result<ExitCode> {
        let until_us = self.until.as_deref().map(|text| time::parse(text, clock::wall_us())).transpose();
        let until_us = until_us.context("--until")?;
        let rotation = self.rotation()?;
        let cell = self.cell.as_deref().map(read_cell).transpose()?;
        let target = target::open_for_read(self.source.location(), &self.source.s3())?;
        let archive = Archive::open(&*target)?;

        let mut bar = Bar::default();
        let restorable = Restorable::verify(&archive, until_us, &mut bar)?;
        let partitions = self.partitions.unwrap_or(restorable.partitions());
        let (written, warnings) = match (&self.data_dir, &rotation) {
            (None, _) => (None, Vec::new()),
            (Some(data_dir), Some(rotation)) => {
                (Some((data_dir, restorable.write_rotated(data_dir, rotation, &mut bar)?)), Vec::new())
            }
            (Some(data_dir), None) if partitions == restorable.partitions() && cell.is_none() => {
                (Some((data_dir, restorable.write(data_dir, &mut bar)?)), Vec::new())
            }
            (Some(data_dir), None) => {
                let options = Repartition {
                    partitions,
                    drops_duplicate_ids: self.drop_duplicate_ids,
                    cell: cell.as_ref(),
                };
                let (contents, warnings) = restorable.write_repartitioned(data_dir, options, &mut bar)?;
                (Some((data_dir, contents)), warnings)
            }
        };
        drop(bar);

        for corruption in archive.corrupt.values().chain(&restorable.corrupt) {
            eprintln!("warning: {corruption}; this restore does not need it");
        }
        for warning in warnings {
            eprintln!("warning: {warning}");
        }

        let plan = &restorable.plan;
        let earliest = PointInTime(plan.earliest_us);
        let latest = PointInTime(restorable.latest_us());
        match written {
            None => {
                print_line(&format!("backup is valid: restorable to any point from {earliest} to {latest}"))?
            }
            Some((data_dir, contents)) => {
                let rows = counted(grouped(contents.rows), "row");
                let tables = counted(contents.tables, "table");
                print_line(&format!(
                    "restored to {}, the time of the last change: {rows} in {tables} (including streams)",
                    PointInTime(plan.last_change_us)
                ))?;

                if partitions != restorable.partitions() {
                    print_line(&format!(
                        "changed the partition count from {} to {partitions}: stream rows have new offsets, \
                         and backups need a new location",
                        restorable.partitions()
                    ))?;
                }

                if let Some(CellMap { name, ownership, .. }) = &cell {
                    print_line(&format!(
                        "cell {name} holds {ownership}: stream rows have new offsets, backups need a new \
                         location, and earlier decision totals still include the other keys"
                    ))?;
                }

                if let Some(rotation) = &rotation {
                    print_rotation(rotation)?;
                }

                print_line(
                    "in a cluster, run `tollgate cluster init` on this node only; the others start empty",
                )?;
                print_line(&start_advice(data_dir, partitions, self.cell.as_deref())?)?;
                print_line(&format!(
                    "the copy waits to be promoted, and sends no backups, exports, webhooks or import offsets \
                     until then; to replace the original, stop that and run `{} promote`",
                    program()
                ))?;
            }
        }

        Ok(ExitCode::SUCCESS)
    }

    /// Loads the current and the new token key as a server would, if a rotation is requested.
    fn rotation(&self) -> Result<Option<Rotation>> {
        let Some(data_dir) = &self.data_dir else { return Ok(None) };
        if self.new_token_key_file.is_none() && self.new_token_key_command.is_none() {
            return Ok(None);
        }

        let config = Config::load(serve::config_file(self.config.as_deref()))?;
        let old = if self.reset_tokens { None } else { WrappingKey::load(&config)? };

        let rotated = Config {
            data_dir: data_dir.clone(),
            token_key_file: self.new_token_key_file.clone().unwrap_or_default(),
            token_key_command: self.new_token_key_command.clone().unwrap_or_default(),
            token_data_key: String::new(),
            ..config
        };
        let new = WrappingKey::load(&rotated).context("cannot load the new token key")?;
        let new = new.context("--new-token-key-command is empty; specify a command that prints the key")?;
        Ok(Some(Rotation { old, new, resets_tokens: self.reset_tokens }))
    }
}

fn read_cell(file: &Path) -> Result<CellMap> {
    let cell = Config::load(Some(file))?.cell.to_map();
    cell.with_context(|| format!("--cell: {} has no [cell] section", file.display()))
}

fn print_rotation(rotation: &Rotation) -> Result<()> {
    let fingerprint = rotation.new.fingerprint();
    print_line(&format!(
        "rotated the token key: configure the key with fingerprint {fingerprint} on all nodes, and use a new \
         backup location"
    ))?;

    if rotation.resets_tokens {
        eprintln!(
            "warning: stored tokens no longer match their numbers; load your lists again before serving"
        );
    }
    Ok(())
}

fn start_advice(data_dir: &Path, partitions: u16, config_file: Option<&Path>) -> Result<String> {
    let (option, config) = match config_file {
        Some(file) => (format!(" --config {}", file.display()), Config::load(Some(file))?),
        None => (String::new(), Config::default()),
    };

    let command = format!("start it with `{} serve{option} --data-dir {}`", program(), data_dir.display());
    if partitions == config.partitions {
        return Ok(command);
    }
    Ok(format!("{command} and `partitions = {partitions}` in the configuration"))
}
