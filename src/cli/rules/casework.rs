//! The `tollgate rules` commands for individual entities and events: suppressions, ledgers, reviews, erasure.

use super::api::{Api, Attribution, QualifiedName, cell, escape, items, path, table};
use crate::cli::output::counted;
use anyhow::{Context, Result};
use clap::{Args, Subcommand, builder::PossibleValue};
use serde_json::{Value as Json, json};
use std::process::ExitCode;

#[derive(Subcommand)]
pub(super) enum Casework {
    /// Temporarily exempt an entity from rules, replacing any existing suppression
    Suppress {
        #[command(flatten)]
        policy: Policy,
        /// Key of the policy's first entity, such as a customer ID
        holder: String,
        /// Duration of the suppression, such as 30m; 0s ends an existing suppression
        #[arg(long = "for", value_name = "DURATION")]
        lasts: String,
        /// Suppress only this rule; can be repeated
        #[arg(long)]
        rule: Vec<String>,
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
        /// Also trim streams through the entity's last row, if already exported; this drops other entities'
        /// rows too
        #[arg(long)]
        trim_streams: bool,
        /// Skip rewriting the write-ahead log and snapshots; use it for all but the last of a series of
        /// erasures
        #[arg(long)]
        keep_files: bool,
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

#[derive(Subcommand)]
pub(super) enum Ledger {
    /// Show an entity's balance and ledger entries
    Show(Holding),
    /// Add points or a tag to an entity
    Give {
        #[command(flatten)]
        holding: Holding,
        /// Number of points; omit it for a tag
        #[arg(value_parser = clap::value_parser!(u32).range(1..))]
        points: Option<u32>,
        /// Lifetime of the entry, such as 7d [default: the ledger's setting]
        #[arg(long = "for", value_name = "DURATION")]
        lasts: Option<String>,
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
    #[command(name = "reject-appeal", alias = "uphold")]
    Uphold(Dispute),
    /// Revoke a penalty, reward or tag
    Revoke(Dispute),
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
            Casework::Suppress { policy: Policy { policy, api }, holder, lasts, rule, attribution } => {
                let body = json!({ "holder": holder, "rules": rule, "lasts": lasts, "author": attribution.author(), "reason": attribution.reason });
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
            Casework::Review(Review::Claim(step)) => step.run("claimed", None),
            Casework::Review(Review::Release(step)) => step.run("open", None),
            Casework::Review(Review::Close { step, verdict }) => step.run("closed", Some(verdict)),
            Casework::Run(Policy { policy, api }) => api
                .print(&api.post(&policy.policy_path("run"), &json!({}))?, |response| {
                    format!("{} evaluated, {} changed", response["entities"], response["changed"])
                }),
            Casework::Erase { pack, entity, key, trim_streams, keep_files, api } => {
                let body = json!({ "entity": entity, "key": key, "trim_streams": trim_streams, "keep_files": keep_files });
                let response = api.post(&path(&["packs", &pack, "erase"]), &body);
                let response = response.context("the erasure is not complete")?;
                api.print(&response, |response| erasure(response, trim_streams))
            }
        }
    }
}

impl Ledger {
    fn run(self) -> Result<ExitCode> {
        let dispute = |action, Dispute { holding, entry, attribution }| {
            (action, holding, attribution, json!({ "entry": entry }))
        };
        let (action, Holding { ledger, holder, api }, attribution, mut body) = match self {
            Ledger::Show(Holding { ledger, holder, api }) => {
                return api.print(&api.get(&ledger.ledger_path(&[&holder]))?, statement);
            }
            Ledger::Appeals { ledger, api } => {
                let columns = ["holder", "entry", "at", ">worth", "reason", "appeal"];
                return api.print(&api.get(&ledger.ledger_path(&[]))?, |response| {
                    table(items(&response["entries"]), &columns)
                });
            }
            Ledger::Give { holding, points, lasts, attribution } => {
                ("give", holding, attribution, json!({ "points": points, "lasts": lasts }))
            }
            Ledger::Appeal(args) => dispute("appeal", args),
            Ledger::Uphold(args) => dispute("uphold", args),
            Ledger::Revoke(args) => dispute("revoke", args),
        };
        (body["author"], body["reason"]) = (json!(attribution.author()), json!(attribution.reason));
        api.print(&api.post(&ledger.ledger_path(&[&holder, action]), &body)?, statement)
    }
}

impl ReviewStep {
    fn run(self, state: &str, verdict: Option<String>) -> Result<ExitCode> {
        let ReviewStep { policy: Policy { policy, api }, id, attribution } = self;
        let body = json!({ "id": id, "state": state, "reviewer": attribution.author(), "verdict": verdict, "note": attribution.reason });
        api.print(&api.post(&policy.policy_path("reviews"), &body)?, reviews)
    }
}

fn statement(response: &Json) -> String {
    let columns = [
        "entry", "until", ">points", ">worth", "state", "rule", "author", "reason", "appeal", "ruling",
        "ruled_by", "decision",
    ];
    let entries = Some(items(&response["entries"])).filter(|entries| !entries.is_empty());
    format!(
        "{} has a balance of {}\n{}",
        cell(&response["holder"]),
        response["balance"],
        entries.map(|entries| table(entries, &columns)).unwrap_or_default()
    )
}

fn suppression(response: &Json) -> String {
    let names = |rules: &Json| match items(rules) {
        [] | [Json::Null] => "all non-final rules".to_string(),
        _ => cell(rules),
    };
    let (holder, until) = (cell(&response["holder"]), cell(&response["until"]));
    let text = match response["until"] == response["at"] {
        true => format!("{holder} has no active suppression"),
        false => format!("{holder} is exempt from {} until {until}", names(&response["rules"])),
    };
    match items(&response["ended"]) {
        [] => text,
        _ => format!("{text}\nthis ends the suppression of {}", names(&response["ended"])),
    }
}

fn suppressions(response: &Json) -> String {
    let (count, listed) = (&response["count"], items(&response["suppressions"]));
    let lines = table(listed, &["holder", "rule", "at", "until", "author", "reason"]);
    match listed.len() {
        0 => "no active suppressions".to_string(),
        all if *count == all => lines,
        some => format!("{count} active suppressions; showing the {some} that expire last\n{lines}"),
    }
}

fn reviews(response: &Json) -> String {
    table(
        items(&response["reviews"]),
        &["id", "decision/event", "at", "state", "reviewer", "verdict", "note", "decision/reasons"],
    )
}

fn erasure(response: &Json, trims_streams: bool) -> String {
    let counts = |member: &str| response[member].as_object().into_iter().flatten();
    let mut text: String =
        counts("deleted").map(|(table, rows)| format!("{table}: {rows} deleted\n")).collect();
    text += match text.is_empty() {
        true => {
            "NO rows found in the pack's tables: the entity is already erased, or the key is misspelled\n"
        }
        false => "verified that no matching rows remain in the pack's tables\n",
    };
    if response["trimmed_from_streams"] != 0 {
        text += &format!(
            "trimmed the oldest {} from streams\n",
            counted(&response["trimmed_from_streams"], "row")
        );
    }
    text.extend(counts("left_in_streams").map(|(stream, rows)| format!("{stream}: {rows} remaining\n")));
    if counts("left_in_streams").next().is_some() {
        text += match trims_streams {
            true => "some stream rows are not exported yet, so erase again after the export catches up",
            false => "use --trim-streams to remove stream rows",
        };
        text += "; view rows can only be removed by dropping the view\n";
    }
    if response["left_in_audit_trail"] != 0 {
        text += &format!(
            "audit log: the key remains in {}; declare its column PERSONAL to keep it out of \
             future rows\n",
            counted(&response["left_in_audit_trail"], "row")
        );
    }
    let nodes = response["left_on_nodes"].as_array().into_iter().flatten().filter_map(Json::as_str);
    text.extend(
        nodes.map(|node| format!("node {node} is unreachable and will rewrite its files when it rejoins\n")),
    );
    text + match response["are_files_replaced"] == true {
        true => {
            "the deleted data was purged from the log and snapshots; backups and exports are not affected"
        }
        false => "the deleted data remains in the log and snapshots until an erasure without --keep-files",
    }
}
