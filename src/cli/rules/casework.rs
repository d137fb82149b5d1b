//! What people do about one customer or one event: suppressions, ledgers, reviews, erasure.

use super::api::{Api, Member, Signature, cell, escape, items, path, table};
use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::{Value as Json, json};
use std::process::ExitCode;

#[derive(Subcommand)]
pub(super) enum Casework {
    /// Let one customer past rules for a while, in place of the suppression that the customer has
    Suppress {
        #[command(flatten)]
        policy: Policy,
        /// The key of the policy's first entity
        holder: String,
        /// How long: 30m. 0s ends a suppression
        #[arg(long = "for", value_name = "TIME")]
        lasts: String,
        /// Only this rule; may be repeated
        #[arg(long)]
        rule: Vec<String>,
        #[command(flatten)]
        signature: Signature,
    },
    /// Show who is let past rules now, and by whom
    Suppressions {
        #[command(flatten)]
        policy: Policy,
        /// Only this customer
        holder: Option<String>,
    },
    /// Penalties, rewards and tags, and appeals against them
    #[command(subcommand)]
    Ledger(Ledger),
    /// Work through the decisions that a person has to look at
    #[command(subcommand)]
    Review(Review),
    /// Run a policy with `every` now
    Run(Policy),
    /// Delete all that a pack has about somebody, for good
    Erase {
        pack: String,
        /// As [entities] calls it: account
        entity: String,
        key: String,
        /// Streams drop all rows up to the last one about them, others' rows too, once exports have them
        #[arg(long)]
        trim_streams: bool,
        /// Leave the log and the snapshots as they are: for all but the last of many erasures
        #[arg(long)]
        keep_files: bool,
        #[command(flatten)]
        api: Api,
    },
}

#[derive(Args)]
pub(super) struct Policy {
    /// payments.assess
    #[arg(value_name = "PACK.POLICY")]
    pub(super) policy: Member,
    #[command(flatten)]
    pub(super) api: Api,
}

#[derive(Subcommand)]
pub(super) enum Ledger {
    /// Show a holder's balance and entries
    Show(Holding),
    /// Give points, or a tag
    Give {
        #[command(flatten)]
        holding: Holding,
        #[arg(value_parser = clap::value_parser!(u32).range(1..))]
        points: Option<u32>,
        /// How long it counts, if not as the ledger says: 7d
        #[arg(long = "for", value_name = "TIME")]
        lasts: Option<String>,
        #[command(flatten)]
        signature: Signature,
    },
    /// Note that the holder objects; the entries count until somebody rules on them
    Appeal(Dispute),
    /// Show the appeals that wait
    Appeals {
        #[arg(value_name = "PACK.LEDGER")]
        ledger: Member,
        #[command(flatten)]
        api: Api,
    },
    /// Turn an appeal down
    Uphold(Dispute),
    /// Forgive a penalty, or take a reward or a tag away
    Revoke(Dispute),
}

#[derive(Args)]
pub(super) struct Holding {
    /// payments.strikes
    #[arg(value_name = "PACK.LEDGER")]
    ledger: Member,
    /// The entity's key
    holder: String,
    #[command(flatten)]
    api: Api,
}

#[derive(Args)]
pub(super) struct Dispute {
    #[command(flatten)]
    holding: Holding,
    /// Only this one of the holder's entries
    #[arg(long)]
    entry: Option<String>,
    #[command(flatten)]
    signature: Signature,
}

#[derive(Subcommand)]
pub(super) enum Review {
    /// Show the oldest hundred reviews
    List {
        #[command(flatten)]
        policy: Policy,
        #[arg(long, default_value = "open", value_parser = ["open", "claimed", "closed"])]
        state: String,
    },
    /// Take a review: without an id the one that you have, else the oldest open one
    Claim(ReviewStep),
    /// Give a review back
    Release(ReviewStep),
    /// Close a review
    Close {
        #[command(flatten)]
        step: ReviewStep,
        /// It becomes the event's label: fraud, genuine
        #[arg(long)]
        verdict: String,
    },
}

#[derive(Args)]
pub(super) struct ReviewStep {
    #[command(flatten)]
    policy: Policy,
    /// Of the event, or of its decision
    id: Option<String>,
    #[command(flatten)]
    signature: Signature,
}

impl Casework {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self {
            Casework::Suppress { policy: Policy { policy, api }, holder, lasts, rule, signature } => {
                let body = json!({ "holder": holder, "rules": rule, "lasts": lasts, "author": signature.author(), "reason": signature.reason });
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
                .print(&api.post(&policy.policy_path("run"), &json!({}))?, |answer| {
                    format!("{} judged, {} changed", answer["entities"], answer["changed"])
                }),
            Casework::Erase { pack, entity, key, trim_streams, keep_files, api } => {
                let whom = json!({ "entity": entity, "key": key, "trim_streams": trim_streams, "keep_files": keep_files });
                let answer = api.post(&path(&["packs", &pack, "erase"]), &whom);
                let answer = answer.context("the erasure is not complete")?;
                api.print(&answer, |answer| erasure(answer, trim_streams))
            }
        }
    }
}

impl Ledger {
    fn run(self) -> Result<ExitCode> {
        let dispute = |what, Dispute { holding, entry, signature }| {
            (what, holding, signature, json!({ "entry": entry }))
        };
        let (what, Holding { ledger, holder, api }, signature, mut body) = match self {
            Ledger::Show(Holding { ledger, holder, api }) => {
                return api.print(&api.get(&ledger.ledger_path(&[&holder]))?, statement);
            }
            Ledger::Appeals { ledger, api } => {
                let columns = ["holder", "entry", "at", ">worth", "reason", "appeal"];
                return api.print(&api.get(&ledger.ledger_path(&[]))?, |answer| {
                    table(items(&answer["entries"]), &columns)
                });
            }
            Ledger::Give { holding, points, lasts, signature } => {
                ("give", holding, signature, json!({ "points": points, "lasts": lasts }))
            }
            Ledger::Appeal(wanted) => dispute("appeal", wanted),
            Ledger::Uphold(wanted) => dispute("uphold", wanted),
            Ledger::Revoke(wanted) => dispute("revoke", wanted),
        };
        (body["author"], body["reason"]) = (json!(signature.author()), json!(signature.reason));
        api.print(&api.post(&ledger.ledger_path(&[&holder, what]), &body)?, statement)
    }
}

impl ReviewStep {
    fn run(self, state: &str, verdict: Option<String>) -> Result<ExitCode> {
        let ReviewStep { policy: Policy { policy, api }, id, signature } = self;
        let body = json!({ "id": id, "state": state, "reviewer": signature.author(), "verdict": verdict, "note": signature.reason });
        api.print(&api.post(&policy.policy_path("reviews"), &body)?, reviews)
    }
}

fn statement(answer: &Json) -> String {
    let columns = [
        "entry", "until", ">points", ">worth", "state", "rule", "author", "reason", "appeal", "ruling",
        "ruled_by", "decision",
    ];
    let entries = Some(items(&answer["entries"])).filter(|entries| !entries.is_empty());
    format!(
        "{} has {}\n{}",
        cell(&answer["holder"]),
        answer["balance"],
        entries.map(|entries| table(entries, &columns)).unwrap_or_default()
    )
}

fn suppression(answer: &Json) -> String {
    let names = |rules: &Json| match items(rules) {
        [] | [Json::Null] => "all rules that are not final".to_string(),
        _ => cell(rules),
    };
    let (holder, until) = (cell(&answer["holder"]), cell(&answer["until"]));
    let text = match answer["until"] == answer["at"] {
        true => format!("{holder} is let past no rule"),
        false => format!("{holder} is let past {} until {until}", names(&answer["rules"])),
    };
    match items(&answer["ended"]) {
        [] => text,
        _ => format!("{text}\nthis ends the suppression of {}", names(&answer["ended"])),
    }
}

fn suppressions(answer: &Json) -> String {
    let (count, shown) = (&answer["count"], items(&answer["suppressions"]));
    let lines = table(shown, &["holder", "rule", "at", "until", "author", "reason"]);
    match shown.len() {
        0 => "none is in force".to_string(),
        all if *count == all => lines,
        some => format!("{count} are in force, and these {some} last longest\n{lines}"),
    }
}

fn reviews(answer: &Json) -> String {
    table(
        items(&answer["reviews"]),
        &["id", "decision/event", "at", "state", "reviewer", "verdict", "note", "decision/reasons"],
    )
}

fn erasure(answer: &Json, trims_streams: bool) -> String {
    let counts = |member: &str| answer[member].as_object().into_iter().flatten();
    let mut text: String =
        counts("deleted").map(|(table, rows)| format!("{table}: {rows} deleted\n")).collect();
    text += match text.is_empty() {
        true => {
            "NOTHING was found in the pack's tables: it is erased already, or the key is spelt otherwise\n"
        }
        false => "a search of the pack's tables finds nothing more\n",
    };
    if answer["trimmed_from_streams"] != 0 {
        text += &format!("streams have dropped their oldest {} rows\n", answer["trimmed_from_streams"]);
    }
    text.extend(counts("left_in_streams").map(|(stream, rows)| format!("{stream}: {rows} stay\n")));
    if counts("left_in_streams").next().is_some() {
        text += match trims_streams {
            true => "an export has yet to take those of a stream: erase again when it has",
            false => "--trim-streams drops those of a stream",
        };
        text += "; those of a view go only with the view\n";
    }
    if answer["left_in_audit_trail"] != 0 {
        text += &format!(
            "the audit trail: {} stay and name the key; declare its column PERSONAL, and later ones will not\n",
            answer["left_in_audit_trail"]
        );
    }
    let nodes = answer["left_on_nodes"].as_array().into_iter().flatten().filter_map(Json::as_str);
    text.extend(nodes.map(|node| format!("node {node} is away, and replaces its files when it is back\n")));
    text + match answer["are_files_replaced"] == true {
        true => {
            "what was deleted has left the log and the snapshots; backups and exports keep what they have"
        }
        false => "the log and the snapshots keep what was deleted, until an erasure without --keep-files",
    }
}
