//! `tollgate rules suggest`, which learns rules from labeled events.

use super::{api::cell, exit_code, numbers::estimate, replay::Replay, reports::indented};
use crate::cli::output::{counted, grouped, print_warning};
use anyhow::{Context, Result, ensure};
use clap::Args;
use std::{fs, process::ExitCode};
use tollgate_analysis::results::Accuracy;
use tollgate_api_http_admin::jobs::SuggestRequest;
use tollgate_authoring::suggest::{SamplePeriod, SuggestOptions, SuggestedRule, Suggestions};

#[derive(Args)]
pub(super) struct Suggest {
    #[command(flatten)]
    replay: Replay,
    /// Add the rules and their features to the pack in DIR
    #[arg(long)]
    write: bool,
    /// Maximum number of rules [default: 10]
    #[arg(long, value_name = "N")]
    max_rules: Option<usize>,
    /// Review capacity, including the current reviews [default: `a_day` in `[review]`, or 100]
    #[arg(long, value_name = "N")]
    reviews_per_day: Option<u32>,
    /// Column or feature that rules must not test (repeatable)
    #[arg(long, value_name = "NAME")]
    exclude: Vec<String>,
    /// Column that rules may test even though it is personal or seems to leak the label (repeatable)
    #[arg(long, value_name = "NAME")]
    include: Vec<String>,
}

impl Suggest {
    pub(super) fn run(self) -> Result<ExitCode> {
        let Suggest { replay, write, max_rules, reviews_per_day, exclude, include } = self;
        let Replay { local, policy, period, .. } = &replay;
        let directory = &local.directory;
        ensure!(
            !write || directory.is_dir(),
            "--write needs the pack's directory; get it with `tollgate rules pull`"
        );

        let options = SuggestOptions { max_rules, reviews_per_day, exclude, include };
        let (suggestions, rejected) = if replay.events.is_empty() {
            let files = replay.files_for_server()?;
            let policy = policy.clone();
            let request = SuggestRequest { policy, files, since: period.since, until: period.until, options };
            (local.api.post(&local.path(&["suggest"]), &request)?, 0)
        } else {
            replay.offline().suggest(policy.as_deref(), &options)?
        };

        for warning in &suggestions.warnings {
            print_warning(warning);
        }
        for (name, text) in suggestions.files.iter().filter(|_| write) {
            // The names come from the server, which must not be able to write elsewhere.
            let path = directory.join(name);
            ensure!(path.parent() == Some(directory) && path.is_file(), "the pack has no file {name:?}");
            fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        }

        local.api.print_response(&suggestions, |suggestions| {
            match (suggestions.rules.is_empty(), write) {
                (true, _) => "No rules to suggest.".to_owned(),
                (false, true) => {
                    format!("{}\nAdded the rules to {}.", text(suggestions), directory.display())
                }
                (false, false) => {
                    format!("{}\nTo add these rules to the pack, pass --write.", text(suggestions))
                }
            }
        })?;
        Ok(exit_code(rejected == 0))
    }
}

/// Formats the rules, each with its evidence, and then their combined accuracy.
pub(super) fn text(suggestions: &Suggestions) -> String {
    let mut text = String::new();
    for SuggestedRule { rule, declines, hits_per_day, validation, .. } in &suggestions.rules {
        let effect = if *declines { "declines" } else { "reviews" };
        let mut details = format!("{}\n{}\n", cell(&rule.reason), cell(&rule.when));
        if let Some(later) = validation {
            details += &format!("later events: {}\n", accuracy(later));
        }

        let events = counted(hits_per_day, "event");
        text += &format!("{}: {effect} about {events} a day\n{}\n", cell(&rule.name), indented(&details));
    }

    if let (Some(learning), Some(validation), Some(all)) =
        (&suggestions.learning, &suggestions.validation, &suggestions.accuracy)
        && suggestions.rules.iter().any(|rule| rule.validation.is_some())
    {
        text += &format!("learned from  {}\nvalidated on  {}\n", period(learning), period(validation));
        text += &format!("all rules     {}\n", accuracy(all));
    }

    text + &format!("additional reviews per day: {}\n", suggestions.reviews_per_day)
}

fn period(SamplePeriod { from, to, events, frauds }: &SamplePeriod) -> String {
    format!(
        "{from:.10} to {to:.10}, {}, {}",
        counted(grouped(*events), "event"),
        counted(grouped(*frauds), "fraud")
    )
}

fn accuracy(accuracy: &Accuracy) -> String {
    let precision = estimate(accuracy.precision, accuracy.precision_interval);
    let recall = estimate(accuracy.recall, accuracy.recall_interval);
    format!("precision {precision}, recall {recall}")
}
