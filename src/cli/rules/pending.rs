//! Shows, awaits and cancels deployments that wait for indexes or entity copies.

use super::api::{Api, cell, path};
use crate::cli::output::progress_bar;
use anyhow::{Context, Result, bail};
use serde::de::DeserializeOwned;
use std::{process::ExitCode, thread, time::Duration};
use tollgate_api_http_admin::packs::{ActivePack, PackList, PendingResult};
use tollgate_rules::deploy::deployments::DeploymentProgress;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The number of consecutive failed requests to tolerate, which covers a failover or restart.
const RETRIES_MAX: usize = 120;

/// Runs `tollgate rules pending`.
pub(super) fn run(api: &Api, path: &str, cancel: bool) -> Result<ExitCode> {
    let result: PendingResult = if cancel { api.delete(path)? } else { api.get(path)? };
    api.print(&result, |result| match &result.pending {
        None => "no deployment is pending".to_string(),
        Some(DeploymentProgress { pack, kind, ruleset, .. }) if cancel => {
            format!("{pack}: the {kind} of ruleset {ruleset} is canceled")
        }
        Some(pending) => text(pending),
    })
}

/// Describes a pending deployment in one line.
pub(in crate::cli) fn text(pending: &DeploymentProgress) -> String {
    let DeploymentProgress { pack, kind, ruleset, phase, rows_done, rows_total, .. } = pending;
    let state = match &pending.error {
        Some(error) => format!("failed: {}", cell(error)),
        None => format!("is pending: {phase}, {rows_done} of {rows_total} rows"),
    };

    format!("{pack}: the {kind} of ruleset {ruleset} {state}")
}

/// Shows a progress bar until the deployment is active, and returns the pack.
pub(super) fn wait(api: &Api, started: &DeploymentProgress) -> Result<ActivePack> {
    let DeploymentProgress { pack, ruleset, .. } = started;
    eprintln!("{}", text(started));
    eprintln!("It continues if you stop this command. To cancel it: tollgate rules pending {pack} --cancel");

    let bar = progress_bar();
    while let Some(pending) = poll::<PendingResult>(api, &["packs", pack, "pending"])?.pending
        && pending.ruleset == *ruleset
    {
        if pending.error.is_some() {
            bail!("{}", text(&pending));
        }

        bar.set_length(pending.rows_total);
        bar.set_position(pending.rows_done);
        bar.set_message(pending.phase);
        thread::park_timeout(POLL_INTERVAL);
    }

    let is_deployed = |active: &ActivePack| {
        let current = if started.is_shadow() { active.shadow.as_ref() } else { Some(&active.ruleset) };
        active.pack == *pack && current == Some(ruleset)
    };
    let active = poll::<PackList>(api, &["packs"])?.packs.into_iter().find(is_deployed);
    active.with_context(|| format!("the deployment of ruleset {ruleset} was canceled or replaced"))
}

fn poll<T: DeserializeOwned>(api: &Api, parts: &[&str]) -> Result<T> {
    for _ in 0..RETRIES_MAX {
        if let Ok(response) = api.get(&path(parts)) {
            return Ok(response);
        }
        thread::park_timeout(POLL_INTERVAL);
    }

    api.get(&path(parts)).context("cannot read the progress; the deployment continues on the server")
}
