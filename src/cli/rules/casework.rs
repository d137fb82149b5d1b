//! The `tollgate rules` commands for individual entities and events: suppressions, ledgers, reviews, erasure.

use super::api::{Api, Attribution, QualifiedName, cell, escape, path, table};
use anyhow::{Context, Result};
use clap::{Args, Subcommand, builder::PossibleValue};
use std::{num::NonZeroU32, process::ExitCode};
use tollgate_api_http::arguments::DurationArg;
use tollgate_api_http_admin::casework::{
    LedgerDisputeRequest, NewLedgerEntry, ReviewRequest, SuppressionRequest,
};
use tollgate_casework::responses::ReviewPage;
use tollgate_rules::{
    model::ReviewState,
    runtime::{
        ledgers::{HolderStatement, PendingAppeals},
        lists::EntryText,
        suppression::{SuppressionList, SuppressionReceipt},
    },
};
use tollgate_schema::duration;
use tollgate_services::rules::jobs::{Erasure, ErasureResult, ScheduledRunResult};

#[derive(Subcommand)]
pub(super) enum Casework {
    /// Temporarily exempt an entity from rules, replacing any existing suppression
    Suppress {
        #[command(flatten)]
        policy: Policy,
        /// Key of the policy's first entity, such as a customer ID
        holder: String,
        /// Duration of the suppression, such as 30m; 0s ends an existing suppression
        #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse_us)]
        lasts: i64,
        /// Suppress only this rule; can be repeated
        #[arg(long)]
        rule: Vec<String>,
        #[command(flatten)]
        within: Within,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// List active suppressions
    Suppressions {
        #[command(flatten)]
        policy: Policy,
        /// Show only the suppressions for this entity key
        holder: Option<String>,
    },
    /// Manage penalties, rewards, tags and appeals
    #[command(subcommand)]
    Ledger(Ledger),
    /// Manage the manual review queue
    #[command(subcommand)]
    Review(Review),
    /// Run a scheduled policy (one that sets `every`) immediately
    Run(Policy),
    /// Permanently erase a pack's data about an entity
    Erase {
        /// Pack name
        pack: String,
        /// Entity type as declared in `[entities]`, such as `account`
        entity: String,
        /// Key of the entity to erase
        key: String,
        /// Skip rewriting the write-ahead log and snapshots; use it for all but the last of a series of
        /// erasures
        #[arg(long)]
        keep_files: bool,
        /// Also blank the dead letters that contain the key but have no readable owner
        #[arg(long)]
        unowned_dead_letters: bool,
        #[command(flatten)]
        api: Api,
    },
}

#[derive(Args)]
pub(super) struct Policy {
    /// Qualified policy name, such as `payments.assess`
    #[arg(value_name = "PACK.POLICY")]
    pub(super) policy: QualifiedName,
    #[command(flatten)]
    pub(super) api: Api,
}

#[derive(Args)]
pub(super) struct Within {
    /// In a cell, the entity's value of the cell key, such as its tenant; needed if the cell finds none of
    /// its events
    #[arg(long, value_name = "KEY")]
    within: Option<String>,
}

impl Within {
    fn key(self) -> Option<EntryText> {
        self.within.map(EntryText)
    }
}

#[derive(Subcommand)]
pub(super) enum Ledger {
    /// Show an entity's balance and ledger entries
    Show(Holding),
    /// Add points or a tag to an entity
    #[command(name = "give")]
    AddEntry {
        #[command(flatten)]
        holding: Holding,
        /// Number of points; omit it for a tag
        points: Option<NonZeroU32>,
        /// Lifetime of the entry, such as 7d [default: the ledger's setting]
        #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse_us)]
        lasts: Option<i64>,
        #[command(flatten)]
        within: Within,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Record an appeal; the entries remain active until it is resolved
    Appeal(Dispute),
    /// List pending appeals
    Appeals {
        /// Qualified ledger name, such as `payments.strikes`
        #[arg(value_name = "PACK.LEDGER")]
        ledger: QualifiedName,
        #[command(flatten)]
        api: Api,
    },
    /// Reject an appeal and keep the entries
    #[command(name = "reject-appeal")]
    Uphold(Dispute),
    /// Revoke a penalty, reward or tag
    Revoke(Dispute),
    /// Delete a ledger that its pack no longer declares, with all its entries
    Delete {
        /// Qualified ledger name, such as `payments.strikes`
        #[arg(value_name = "PACK.LEDGER")]
        ledger: QualifiedName,
        #[command(flatten)]
        api: Api,
    },
}

#[derive(Args)]
pub(super) struct Holding {
    /// Qualified ledger name, such as `payments.strikes`
    #[arg(value_name = "PACK.LEDGER")]
    ledger: QualifiedName,
    /// Entity key, such as a customer ID
    holder: String,
    #[command(flatten)]
    api: Api,
}

#[derive(Args)]
pub(super) struct Dispute {
    #[command(flatten)]
    holding: Holding,
    /// Apply only to the entry with this ID
    #[arg(long)]
    entry: Option<String>,
    #[command(flatten)]
    within: Within,
    #[command(flatten)]
    attribution: Attribution,
}

#[derive(Subcommand)]
pub(super) enum Review {
    /// List the 100 oldest reviews
    List {
        #[command(flatten)]
        policy: Policy,
        /// Show reviews in this state
        #[arg(long, default_value = "open", value_parser = [
            PossibleValue::new("open").help("Waiting for a reviewer"),
            PossibleValue::new("claimed").help("Assigned to a reviewer"),
            PossibleValue::new("closed").help("Completed with a verdict"),
        ])]
        state: String,
    },
    /// Claim a review
    ///
    /// Without an ID, returns the review you have already claimed, or claims the oldest open one.
    Claim(ReviewStep),
    /// Return a claimed review to the queue
    Release(ReviewStep),
    /// Close a review with a verdict
    Close {
        #[command(flatten)]
        step: ReviewStep,
        /// Verdict, such as `fraud` or `genuine`; it becomes the event's label
        #[arg(long)]
        verdict: String,
    },
}

#[derive(Args)]
pub(super) struct ReviewStep {
    #[command(flatten)]
    policy: Policy,
    /// Event ID or decision ID
    id: Option<String>,
    #[command(flatten)]
    attribution: Attribution,
}

impl Casework {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self {
            Casework::Suppress {
                policy: Policy { policy, api },
                holder,
                lasts,
                rule,
                within,
                attribution,
            } => {
                let body = SuppressionRequest {
                    holder,
                    within: within.key(),
                    rules: rule,
                    lasts: DurationArg(lasts),
                    author: attribution.author(),
                    reason: attribution.reason,
                };

                api.print(&api.post(&policy.policy_path("suppress"), &body)?, suppression)
            }
            Casework::Suppressions { policy: Policy { policy, api }, holder } => {
                let query = holder.map(|holder| format!("?holder={}", escape(&holder))).unwrap_or_default();
                api.print(&api.get(&(policy.policy_path("suppressions") + &query))?, suppressions)
            }
            Casework::Ledger(ledger) => ledger.run(),
            Casework::Review(Review::List { policy: Policy { policy, api }, state }) => {
                api.print(&api.get(&format!("{}?state={state}", policy.policy_path("reviews")))?, reviews)
            }
            Casework::Review(Review::Claim(step)) => step.run(ReviewState::Claimed, None),
            Casework::Review(Review::Release(step)) => step.run(ReviewState::Open, None),
            Casework::Review(Review::Close { step, verdict }) => step.run(ReviewState::Closed, Some(verdict)),
            Casework::Run(Policy { policy, api }) => {
                let result: ScheduledRunResult = api.post_empty(&policy.policy_path("run"))?;
                api.print(&result, |result| {
                    format!("{} evaluated, {} changed", result.entities, result.changed)
                })
            }
            Casework::Erase { pack, entity, key, keep_files, unowned_dead_letters, api } => {
                let body = Erasure { entity, key, keep_files, unowned_dead_letters };
                let response = api.post(&path(&["packs", &pack, "erase"]), &body);
                let response = response.context("the erasure is not complete")?;
                api.print(&response, erasure)
            }
        }
    }
}

impl Ledger {
    fn run(self) -> Result<ExitCode> {
        match self {
            Ledger::Show(Holding { ledger, holder, api }) => {
                api.print(&api.get(&ledger.ledger_path(&[&holder]))?, statement)
            }
            Ledger::Appeals { ledger, api } => api.print(&api.get(&ledger.ledger_path(&[]))?, appeals),
            Ledger::AddEntry {
                holding: Holding { ledger, holder, api },
                points,
                lasts,
                within,
                attribution,
            } => {
                let entry = NewLedgerEntry {
                    points,
                    lasts: lasts.map(DurationArg),
                    within: within.key(),
                    author: attribution.author(),
                    reason: attribution.reason,
                };
                api.print(&api.post(&ledger.ledger_path(&[&holder, "give"]), &entry)?, statement)
            }
            Ledger::Appeal(dispute) => dispute.run("appeal"),
            Ledger::Uphold(dispute) => dispute.run("uphold"),
            Ledger::Revoke(dispute) => dispute.run("revoke"),
            Ledger::Delete { ledger, api } => api.delete_entries(&ledger.ledger_path(&[])),
        }
    }
}

impl Dispute {
    fn run(self, action: &str) -> Result<ExitCode> {
        let Dispute { holding: Holding { ledger, holder, api }, entry, within, attribution } = self;
        let body = LedgerDisputeRequest {
            entry,
            within: within.key(),
            author: attribution.author(),
            reason: attribution.reason,
        };
        api.print(&api.post(&ledger.ledger_path(&[&holder, action]), &body)?, statement)
    }
}

impl ReviewStep {
    fn run(self, state: ReviewState, verdict: Option<String>) -> Result<ExitCode> {
        let ReviewStep { policy: Policy { policy, api }, id, attribution } = self;
        let body =
            ReviewRequest { id, state, reviewer: attribution.author(), verdict, note: attribution.reason };
        api.print(&api.post(&policy.policy_path("reviews"), &body)?, reviews)
    }
}

fn appeals(appeals: &PendingAppeals) -> String {
    table(
        &appeals.entries,
        &[
            ("entity", |entry| cell(&entry.holder)),
            ("entry", |entry| cell(&entry.entry)),
            ("time", |entry| cell(&entry.at)),
            (">current value", |entry| cell(&entry.worth)),
            ("reason", |entry| cell(&entry.reason)),
            ("appeal", |entry| cell(&entry.appeal)),
        ],
    )
}

fn statement(HolderStatement { holder, balance, entries }: &HolderStatement) -> String {
    let mut text = format!("{} has a balance of {balance}\n", cell(holder));
    if !entries.is_empty() {
        text += &table(
            entries,
            &[
                ("entry", |entry| cell(&entry.entry)),
                ("expires", |entry| cell(&entry.until)),
                (">points", |entry| cell(&entry.points)),
                (">current value", |entry| cell(&entry.worth)),
                ("state", |entry| cell(&entry.state)),
                ("rule", |entry| cell(&entry.rule)),
                ("author", |entry| cell(&entry.author)),
                ("reason", |entry| cell(&entry.reason)),
                ("appeal", |entry| cell(&entry.appeal)),
                ("resolution", |entry| cell(&entry.ruling)),
                ("resolved by", |entry| cell(&entry.ruled_by)),
                ("decision", |entry| cell(&entry.decision)),
            ],
        );
    }

    text
}

fn suppression(SuppressionReceipt { holder, rules, at, until, ended }: &SuppressionReceipt) -> String {
    let or_all = |names: String| if names.is_empty() { "all non-final rules".to_string() } else { names };

    let mut text = if until == at {
        format!("{} has no active suppression", cell(holder))
    } else {
        format!("{} is exempt from {} until {until}", cell(holder), or_all(cell(rules)))
    };
    if !ended.is_empty() {
        text += &format!("\nthis ends the suppression of {}", or_all(cell(ended)));
    }
    text
}

fn suppressions(SuppressionList { count, suppressions }: &SuppressionList) -> String {
    let lines = table(
        suppressions,
        &[
            ("entity", |entry| cell(&entry.holder)),
            ("rule", |entry| cell(&entry.rule)),
            ("time", |entry| cell(&entry.at)),
            ("expires", |entry| cell(&entry.until)),
            ("author", |entry| cell(&entry.author)),
            ("reason", |entry| cell(&entry.reason)),
        ],
    );

    match suppressions.len() {
        0 => "no active suppressions".to_string(),
        all if *count == all => lines,
        some => format!("{count} active suppressions; showing the {some} that expire last\n{lines}"),
    }
}

fn reviews(page: &ReviewPage) -> String {
    table(
        &page.reviews,
        &[
            ("id", |review| cell(&review.id)),
            ("event", |review| cell(&review.decision.as_ref().map(|summary| &summary.decision.event))),
            ("time", |review| cell(&review.at)),
            ("state", |review| cell(&review.state)),
            ("reviewer", |review| cell(&review.reviewer)),
            ("verdict", |review| cell(&review.verdict)),
            ("note", |review| cell(&review.note)),
            ("reasons", |review| cell(&review.decision.as_ref().map(|summary| &summary.decision.reasons))),
        ],
    )
}

fn erasure(result: &ErasureResult) -> String {
    let deleted = result.deleted.iter().map(|(table, rows)| format!("{table}: {rows} deleted\n"));
    let blanked = result.blanked.iter().map(|(stream, rows)| format!("{stream}: {rows} blanked\n"));
    let mut text: String = deleted.chain(blanked).collect();
    if text.is_empty() {
        text +=
            "no rows found in the pack's tables: the entity is already erased, or the key is misspelled\n";
    } else if result.are_files_replaced {
        text += "verified that no matching rows remain in the pack's tables and streams\n";
    }

    if let Some(name) = &result.cell {
        text += &format!("this covers only cell {}; `tollgate cells run` erases in all cells\n", cell(name));
    }

    text + if result.are_files_replaced {
        "the deleted data was purged from the log and snapshots; backups and exports are not affected"
    } else {
        "the deleted data remains in the log and snapshots until an erasure without --keep-files"
    }
}
