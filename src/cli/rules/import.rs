//! `tollgate rules import`, which sends a file of past events to a server.

use super::{
    api::{Api, path},
    exit_code,
};
use crate::cli::{options, output::grouped};
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use std::{path::PathBuf, process::ExitCode};
use tollgate_api_http_admin::packs::PackList;
use tollgate_cli_core::{
    event_file::{EventFile, FileOptions},
    import::{ImportCounts, Upload},
};

#[derive(Args)]
#[command(mut_arg("arrival_time", |option| option.hide(true)))]
pub(super) struct Import {
    /// Policy as PACK.POLICY, or a pack or policy name that identifies it
    policy: String,
    /// CSV, gzip-compressed CSV or Parquet file, or a Parquet directory, with its rows in any order
    #[arg(value_parser = options::path())]
    file: PathBuf,
    #[command(flatten)]
    options: FileOptions,
    #[command(flatten)]
    api: Api,
}

impl Import {
    pub(super) fn run(self) -> Result<ExitCode> {
        ensure!(
            self.options.arrival_time.is_none(),
            "imported events count as arriving at their own times; omit --arrival-time, or pass it to \
             `tollgate rules backtest --events`"
        );

        let mut file = EventFile::open(&self.file, &self.options)?;
        let overrides = self.options.overrides(&file.data);
        let upload = Upload::begin(self.api.client()?, self.endpoint()?, &mut file, overrides)?;

        let sent = upload.send_rows();
        file.finish()?;
        let counts = sent.context("the import is incomplete; run the command again to resume it")?;
        ensure!(file.rows > 0, "{} has no rows", self.file.display());

        self.api.print_response(&counts, summary)?;
        Ok(exit_code(counts.rejected == 0))
    }

    /// Resolves the policy name and returns the path of its import endpoint.
    fn endpoint(&self) -> Result<String> {
        let list: PackList = self.api.get(&path(&["packs"]))?;
        let mut all = Vec::new();
        for pack in list.packs {
            all.extend(pack.policies.into_iter().map(|policy| [pack.pack.clone(), policy]));
        }

        // A pack is named after its directory, with `-` replaced by `_`.
        let wanted = self.policy.trim_end_matches('/').replace('-', "_");
        let is_wanted = |name: &String| name.replace('-', "_") == wanted;
        let (found, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|name| is_wanted(&name.join(".")) || name.iter().any(is_wanted));

        let list =
            |names: &[[String; 2]]| names.iter().map(|name| name.join(".")).collect::<Vec<_>>().join(", ");
        match &found[..] {
            [[pack, policy]] => Ok(path(&["packs", pack, "policies", policy, "import"])),
            [] if others.is_empty() => bail!("unknown policy {wanted}; deploy its pack first"),
            [] => bail!("unknown policy {wanted}; deploy its pack first, or use one of {}", list(&others)),
            _ => bail!("{wanted} is ambiguous; use one of {}", list(&found)),
        }
    }
}

fn summary(counts: &ImportCounts) -> String {
    let mut text = format!("{} imported", grouped(counts.imported));
    for (count, name) in [
        (counts.adopted, "adopted"),
        (counts.duplicates, "duplicates"),
        (counts.labeled, "labeled"),
        (counts.rejected, "rejected"),
    ] {
        if count > 0 {
            text += &format!(", {} {name}", grouped(count));
        }
    }

    text
}
