//! The way of a change on a running server: diff, back-test, shadow, deployment, report, rollback.

use super::{
    api::{Api, Signature, cell, items, path, table},
    pull, reports,
};
use crate::cli::{options, time};
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value as Json, json};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_config::packs;
use tollgate_rules::model::iso;
use tollgate_sys::clock;

#[derive(Subcommand)]
pub(super) enum Change {
    /// Say what a pack's folder says otherwise than the rules in force
    Diff(Folder),
    /// Say what a pack's folder would have decided in the past, and about whom
    Backtest {
        #[command(flatten)]
        folder: Folder,
        #[command(flatten)]
        period: Period,
        /// Let demoted rules count, as `deploy --reinstate` would
        #[arg(long)]
        reinstate: bool,
    },
    /// Judge the past again, each event by the rules of its time; fails if a decision differs
    Verify {
        #[command(flatten)]
        pack: Pack,
        #[command(flatten)]
        period: Period,
    },
    /// Let a pack's folder judge every event beside the rules in force, and change nothing
    Shadow {
        #[command(flatten)]
        folder: Folder,
        /// End the pack's shadow instead; its name will do for DIR
        #[arg(long)]
        end: bool,
        #[command(flatten)]
        signature: Signature,
    },
    /// Put a pack in force on a running server, in the place of the one of that name
    Deploy(Deploy),
    /// Update a local pack from the deployed version, preserving local edits
    Pull(pull::Pull),
    /// Go back to the rules before; tables stay as they are
    Rollback {
        #[command(flatten)]
        pack: Pack,
        /// Go back to this one, from `rules history`
        #[arg(long, value_name = "RULESET")]
        to: Option<String>,
        #[command(flatten)]
        signature: Signature,
    },
    /// Say who did what with the rules of a pack
    History(Pack),
    /// Say what each rule has caught and missed, what the shadow would have done, and how reviews go
    Report {
        #[command(flatten)]
        pack: Pack,
        #[command(flatten)]
        period: Period,
    },
}

#[derive(Args)]
pub(super) struct Folder {
    /// The pack's folder
    #[arg(value_name = "DIR", value_parser = options::path())]
    folder: PathBuf,
    #[command(flatten)]
    api: Api,
}

#[derive(Args)]
pub(super) struct Pack {
    /// The pack's name
    pack: String,
    #[command(flatten)]
    api: Api,
}

#[derive(Args)]
pub(super) struct Period {
    /// Count events from this moment on: `30d ago`, 2026-11-01T00:00:00Z
    #[arg(long, value_name = "MOMENT", value_parser = moment)]
    since: Option<String>,
    /// Count events before this moment, such as those whose labels had time to come
    #[arg(long, value_name = "MOMENT", value_parser = moment)]
    until: Option<String>,
}

#[derive(Args)]
pub(super) struct Deploy {
    #[command(flatten)]
    folder: Folder,
    /// Back-test it first, and for so long demote a changed rule that declines much more than that said: 1d
    #[arg(long, value_name = "TIME")]
    guard: Option<String>,
    /// Overwrite changes made on the server since this folder was last deployed or pulled
    #[arg(long)]
    force: bool,
    /// Let rules count again that a guard has demoted
    #[arg(long)]
    reinstate: bool,
    #[command(flatten)]
    signature: Signature,
}

fn moment(text: &str) -> Result<String, String> {
    time::parse(text, clock::wall_us()).map(iso)
}

impl Period {
    fn body(&self) -> Json {
        json!({ "since": self.since, "until": self.until })
    }
}

impl Folder {
    /// Sends the pack's files with the body.
    fn post(&self, what: &[&str], mut body: Json) -> Result<Json> {
        let pack = packs::read(&self.folder)?;
        body["files"] = json!(pack.files.into_iter().collect::<BTreeMap<_, _>>());
        self.api.post(&path(&[&["packs", &pack.name], what].concat()), &body)
    }
}

impl Pack {
    fn path(&self, what: &str) -> String {
        path(&["packs", &packs::name_of(Path::new(&self.pack)), what])
    }
}

fn signed(signature: &Signature) -> Json {
    json!({ "author": signature.author(), "note": signature.reason })
}

impl Change {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self {
            Change::Diff(folder) => folder.api.print(&folder.post(&["diff"], json!({}))?, differences),
            Change::Backtest { folder, period, reinstate } => {
                let mut body = period.body();
                body["reinstate"] = json!(reinstate);
                folder.api.print(&folder.post(&["backtest"], body)?, reports::backtest)
            }
            Change::Verify { pack, period } => {
                let result = pack.api.post(&pack.path("backtest"), &period.body())?;
                pack.api.print(&result, reports::verification)?;
                Ok(super::code(items(&result["policies"]).iter().all(|policy| policy["differing"] == 0)))
            }
            Change::Shadow { folder, end: false, signature } => {
                folder.api.print(&folder.post(&["shadow"], signed(&signature))?, |answer| {
                    let [pack, ruleset] = ["pack", "ruleset"].map(|member| cell(&answer[member]));
                    warn(answer);
                    format!("{pack}: ruleset {ruleset} is in the shadow; `rules report {pack}` says what it would do")
                })
            }
            Change::Shadow { folder: Folder { folder, api }, end: true, signature } => {
                let pack = packs::name_of(&folder);
                api.print(&api.post(&path(&["packs", &pack, "shadow"]), &signed(&signature))?, |_| format!("{pack} has no shadow any more"))
            }
            Change::Deploy(deploy) => deploy.run(),
            Change::Pull(pull) => pull.run(),
            Change::Rollback { pack, to, signature } => {
                let mut body = signed(&signature);
                body["to"] = json!(to);
                pack.api.print(&pack.api.post(&pack.path("rollback"), &body)?, receipt)
            }
            Change::History(pack) => pack.api.print(&pack.api.get(&pack.path("history"))?, |answer| {
                table(items(&answer["history"]), &["at", "kind", "ruleset", "author", "terms/command", "note"]) + &guards(answer)
            }),
            Change::Report { pack, period } => pack.api.print(&pack.api.post(&pack.path("report"), &period.body())?, reports::report),
        }
    }
}

impl Deploy {
    fn run(self) -> Result<ExitCode> {
        let mut body = signed(&self.signature);
        body["reinstate"] = json!(self.reinstate);
        body["bases"] = json!(pull::bases(&self.folder.folder)?);
        body["force"] = json!(self.force);
        if let Some(lasts) = self.guard {
            let result = self.folder.post(&["backtest"], json!({ "reinstate": self.reinstate }))?;
            let has_past = items(&result["policies"]).iter().any(|policy| policy["after"]["decisions"] != 0);
            ensure!(has_past, "there is no decision yet, so a guard would not know what to expect");
            ensure!(
                result["guards"] != json!({}),
                "a guard would watch nothing: no rule that has a past and can be demoted is new or changed"
            );
            body["guard"] = json!({ "lasts": lasts, "rules": result["guards"] });
        }
        let answer = self.folder.post(&[], body)?;
        if let Err(error) = pull::record_base(&self.folder.folder, &cell(&answer["ruleset"])) {
            eprintln!(
                "warning: {error:#}; the next deployment cannot distinguish your changes from those of others"
            );
        }
        self.folder.api.print(&answer, receipt)
    }
}

fn warn(answer: &Json) {
    for warning in items(&answer["warnings"]).iter().filter_map(Json::as_str) {
        let lines: Vec<_> = warning.lines().map(|line| cell(&line.into())).collect();
        eprintln!("warning: {}", lines.join("\n"));
    }
}

fn receipt(answer: &Json) -> String {
    warn(answer);
    let [pack, ruleset] = ["pack", "ruleset"].map(|member| cell(&answer[member]));
    let state = match answer["before"].as_str() {
        _ if answer["proposal"] == true => {
            return format!(
                "{pack}: ruleset {ruleset} is proposed, and NOT in force until a second person asks for the same"
            );
        }
        Some(before) if before == ruleset => "was in force already".to_string(),
        Some(before) => format!("is in force, in the place of {before}"),
        None => "is in force".to_string(),
    };
    format!("{pack}: ruleset {ruleset} {state}\n{}", guards(answer))
}

fn guards(answer: &Json) -> String {
    match items(&answer["guards"]) {
        [] => String::new(),
        guards => format!(
            "\n{}",
            table(guards, &["policy", "rule", ">expected_percent", "guarded_until", "demoted"])
        ),
    }
}

fn differences(answer: &Json) -> String {
    let mut text = String::new();
    for difference in items(&answer["differences"]) {
        text += &format!("{} {}\n", cell(&difference["file"]), cell(&difference["key"]));
        for (sign, side) in [('-', "before"), ('+', "after")] {
            text.extend(
                difference[side]
                    .as_str()
                    .unwrap_or_default()
                    .lines()
                    .map(|line| format!("  {sign} {}\n", cell(&line.into()))),
            );
        }
    }
    if text.is_empty() { "no difference".to_string() } else { text }
}
