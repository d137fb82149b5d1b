//! `bench suite`: runs every benchmark in `suite.toml` on one build and generates the published results.
//!
//! Raw samples are saved to `results.json` after each benchmark. `RESULTS.md` and the chart are rendered from
//! that file, and a test rejects manual edits to them.

use crate::{
    chart,
    cli::SuiteArgs,
    machine, report,
    samples::{Samples, format_number},
};
use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

const SAMPLES_FILE: &str = "results.json";

/// The contents of `suite.toml`.
#[derive(Deserialize)]
struct Suite {
    introduction: String,
    benchmark: Vec<Benchmark>,
}

#[derive(Deserialize)]
struct Benchmark {
    title: String,
    /// Arguments of `bench`, separated by spaces.
    command: String,
    method: String,
}

/// The contents of `results.json`.
#[derive(Default, Deserialize, Serialize)]
struct Results {
    /// The machine and the build, as a Markdown list.
    environment: String,
    /// Samples by benchmark command.
    samples: BTreeMap<String, Samples>,
    /// The environment of each benchmark that was measured separately, by command.
    #[serde(default)]
    separate: BTreeMap<String, String>,
}

/// Runs the suite. A failed benchmark does not stop the others, but nothing is rendered until all succeed.
pub(crate) fn run(args: &SuiteArgs) -> Result<()> {
    let suite: Suite = toml::from_str(&read("suite.toml")?)?;
    let results = if args.render_only { load()? } else { measure(&suite, args)? };
    for (name, contents) in render(&suite, &results)? {
        fs::write(path(name), contents).with_context(|| format!("cannot write {name}"))?;
    }

    Ok(())
}

fn measure(suite: &Suite, args: &SuiteArgs) -> Result<Results> {
    let program = std::env::current_exe()?;
    let mut results = Results { environment: environment(&program)?, ..Results::default() };
    if let Some(name) = &args.only {
        let commands = suite.benchmark.iter().map(|benchmark| &benchmark.command);
        let selected = Vec::from_iter(commands.filter(|command| command.split(' ').next() == Some(name)));
        ensure!(!selected.is_empty(), "suite.toml has no benchmark named {name}");

        let environment = std::mem::replace(&mut results, load()?).environment;
        for command in selected {
            results.samples.remove(command);
            results.separate.insert(command.clone(), environment.clone());
        }
    } else if args.resume {
        let saved = load()?;
        ensure!(
            saved.environment == results.environment,
            "the machine or the build has changed; omit --resume"
        );
        results = saved;
    }

    for (index, Benchmark { command, .. }) in suite.benchmark.iter().enumerate() {
        if results.samples.contains_key(command) {
            continue;
        }

        eprintln!("[{}/{}] bench {command}", index + 1, suite.benchmark.len());
        // A separate process keeps one benchmark's heap from affecting the next.
        let output = Command::new(&program)
            .args(command.split(' '))
            .arg("--json")
            .stderr(Stdio::inherit())
            .output()?;
        if output.status.success() {
            results.samples.insert(command.clone(), serde_json::from_slice(&output.stdout)?);
            fs::write(path(SAMPLES_FILE), serde_json::to_string(&results)? + "\n")?;
        }
    }

    Ok(results)
}

fn environment(program: &Path) -> Result<String> {
    let profile = program.parent().and_then(Path::file_name).context("cannot determine the build profile")?;
    let git =
        Command::new("git").args(["rev-parse", "--short", "HEAD"]).output().context("cannot run git")?;

    Ok(format!(
        "- Machine: {}\n- Build: commit {}, `{}` profile, {}\n",
        machine::description(),
        String::from_utf8_lossy(&git.stdout).trim(),
        profile.display(),
        machine::compiler()
    ))
}

/// Returns the name and contents of each generated file.
fn render(suite: &Suite, results: &Results) -> Result<Vec<(&'static str, String)>> {
    let mut page = suite.introduction.replace("{environment}\n", &results.environment);
    let mut files = Vec::new();
    for Benchmark { title, command, method } in &suite.benchmark {
        let missing =
            || format!("no results for `bench {command}`; fix the error and run `bench suite --resume`");
        let samples = results.samples.get(command).with_context(missing)?;
        write!(page, "\n## {title}\n\n{method}\n`bench {command}`\n\n{}", samples.to_markdown())?;
        if let Some(environment) = results.separate.get(command) {
            write!(page, "\nThis benchmark was measured separately:\n\n{environment}")?;
        }
        if command.starts_with("taps ") {
            files.push(("../docs/images/throughput.svg", chart(samples)?));
        }
    }

    files.push(("RESULTS.md", page));
    Ok(files)
}

/// Draws the median tap throughput of each system as a bar, and its range as a line.
fn chart(samples: &Samples) -> Result<String> {
    const SYSTEMS: [(&str, &str); 5] = [
        ("tollgate", "Tollgate"),
        ("aeron", "Aeron Cluster"),
        ("redis", "Redis + Lua, not durable"),
        ("redis-always", "Redis + Lua, fsync"),
        ("postgres", "PostgreSQL"),
    ];

    let (table, column) = report::TAP_THROUGHPUT;
    let bar = |(row, label)| Some((label, samples.summary(table, row, column)?));
    let bars: Vec<_> = SYSTEMS.into_iter().filter_map(bar).collect();
    let scale = 400.0 / bars.iter().map(|(_, summary)| summary.max).fold(1.0, f64::max);
    let mut svg = String::new();

    for (index, (label, summary)) in bars.iter().enumerate() {
        let [median, min, max] = [summary.median, summary.min, summary.max].map(|value| value * scale);
        let color = if index == 0 { chart::PRIMARY_COLOR } else { "#b6c0cf" };
        writeln!(
            svg,
            "<g transform='translate(200 {})'><text x='-10' y='16' text-anchor='end'>{label}</text><rect \
             width='{median:.0}' height='22' fill='{color}'/><path d='M{min:.0} 11H{max:.0}' \
             stroke='black'/><text x='{max:.0}' dx='8' y='16'>{}</text></g>",
            48 + 32 * index,
            format_number(summary.median)
        )?;
    }

    Ok(chart::document("Transit tap decisions per second (median and range)", 56 + 32 * bars.len(), &svg))
}

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn read(name: &str) -> Result<String> {
    fs::read_to_string(path(name)).with_context(|| format!("cannot read bench/{name}"))
}

fn load() -> Result<Results> {
    Ok(serde_json::from_str(&read(SAMPLES_FILE)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;

    fn suite() -> Suite {
        toml::from_str(&read("suite.toml").unwrap()).unwrap()
    }

    #[test]
    fn suite_commands_parse() {
        for benchmark in suite().benchmark {
            crate::cli::Cli::try_parse_from(["bench"].into_iter().chain(benchmark.command.split(' ')))
                .unwrap();
        }
    }

    #[test]
    fn published_results_match_the_samples() {
        for (name, contents) in render(&suite(), &load().unwrap()).unwrap() {
            assert!(
                read(name).unwrap() == contents,
                "{name} is out of date; run `bench suite --render-only`"
            );
        }
    }
}
