//! `tollgate promote`: lets a restored copy reach the outside.

use super::rules::api::{Api, path};
use anyhow::Result;
use clap::Args;
use std::process::ExitCode;
use tollgate_api_http_admin::promotion::PromotionResult;

/// Let a restored copy send backups, exports, webhooks and import offsets
#[derive(Args)]
#[command(after_help = NOTES)]
pub(super) struct Promote {
    #[command(flatten)]
    api: Api,
}

const NOTES: &str = "\
Stop the original database first: the copy takes over its backup location and its export destinations.
A promotion applies to the whole cluster, and cannot be undone.";

impl Promote {
    pub(super) fn run(self) -> Result<ExitCode> {
        let result: PromotionResult = self.api.post(&path(&["admin", "promote"]), &())?;
        let text = if result.was_awaited {
            "promoted: backups, exports, webhooks and import offsets are now sent"
        } else {
            "nothing changed: this database does not await promotion"
        };

        self.api.print(&result, |_| text.to_string())
    }
}
