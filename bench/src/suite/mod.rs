//! `bench suite`: runs every benchmark in `suite.toml` on one build and generates the published results.
//!
//! Raw samples are saved to `results.json` after each benchmark. `RESULTS.md`, the README's summary and its
//! chart are rendered from that file, and a test rejects manual edits to them.

mod overview;

use crate::{cli::SuiteArgs, clock, machine, samples::Samples};
use anyhow::{Context as _, Result, ensure};
use overview::Overview;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

const SAMPLES_FILE: &str = "results.json";
const README: &str = "../README.md";

/// The comments around the generated part of the README.
const README_START: &str = "<!-- bench:start -->\n";
const README_END: &str = "<!-- bench:end -->\n";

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
    /// The machine and the build of the last full run, as a Markdown list.
    environment: String,
    /// Measurements by benchmark title.
    benchmarks: BTreeMap<String, Measured>,
}

/// The samples of a benchmark, and how they were measured.
#[derive(Deserialize, Serialize)]
struct Measured {
    command: String,
    environment: String,
    samples: Samples,
}

/// Runs the suite. A failed benchmark does not stop the others, but nothing is rendered until all succeed.
pub(crate) fn run(args: &SuiteArgs) -> Result<()> {
    let suite: Suite = toml::from_str(&read("suite.toml")?)?;
    let results = if args.render_only { load()? } else { measure(&suite, args)? };
    for (name, contents) in render(&suite, &results, &read(README)?)? {
        fs::write(path(name), contents).with_context(|| format!("cannot write {name}"))?;
    }

    Ok(())
}

fn measure(suite: &Suite, args: &SuiteArgs) -> Result<Results> {
    let program = std::env::current_exe()?;
    let environment = environment(&program)?;
    let mut results = Results { environment: environment.clone(), ..Results::default() };
    if args.resume || args.only.is_some() {
        results = load()?;
    }
    ensure!(
        !args.resume || results.environment == environment,
        "the machine or the build has changed; omit --resume"
    );

    let is_due = |Benchmark { title, command, .. }: &&Benchmark| match &args.only {
        Some(name) => command.split(' ').next() == Some(name),
        None => results.benchmarks.get(title).is_none_or(|measured| measured.command != *command),
    };
    let due = Vec::from_iter(suite.benchmark.iter().filter(is_due));
    if let Some(name) = &args.only {
        ensure!(!due.is_empty(), "suite.toml has no benchmark named {name}");
    }

    // The commands write to this directory, which does not exist if Cargo uses another one.
    fs::create_dir_all(path("../target"))?;
    let mut failed = Vec::new();
    for (index, Benchmark { title, command, .. }) in due.iter().enumerate() {
        let progress = format!("[{}/{}]", index + 1, due.len());
        eprintln!("{progress} bench {command}");

        // A separate process keeps one benchmark's heap from affecting the next.
        let start_ns = clock::now_ns();
        let output = Command::new(&program)
            .args(command.split(' '))
            .arg("--json")
            .current_dir(path(".."))
            .stderr(Stdio::inherit())
            .output()?;
        eprintln!("{progress} took {} s ({})", (clock::now_ns() - start_ns) / 1_000_000_000, output.status);
        if !output.status.success() {
            failed.push(title.as_str());
            continue;
        }

        let samples = serde_json::from_slice(&output.stdout)?;
        let measured = Measured { command: command.clone(), environment: environment.clone(), samples };
        results.benchmarks.insert(title.clone(), measured);
        fs::write(path(SAMPLES_FILE), serde_json::to_string(&results)? + "\n")?;
    }

    let retry = if args.only.is_some() { "try again" } else { "run `bench suite --resume`" };
    ensure!(failed.is_empty(), "could not measure {failed:?}; fix the error and {retry}");
    Ok(results)
}

/// Describes the machine and the build. The server is in the directory of `program`, and was built with it.
fn environment(program: &Path) -> Result<String> {
    let profile = program.parent().and_then(Path::file_name).context("cannot determine the build profile")?;
    let git = Command::new("git").args(["rev-parse", "--short", "HEAD"]).current_dir(path(".")).output();
    let git = git.context("cannot run git")?;

    // `cargo xtask release` passes the profile to the compiler in this variable.
    let is_guided = option_env!("CARGO_ENCODED_RUSTFLAGS").is_some_and(|flags| flags.contains("profile-use"));
    Ok(format!(
        "- Machine: {}\n- Build: commit {}, `{}` profile{}, {}\n",
        machine::description(),
        String::from_utf8_lossy(&git.stdout).trim(),
        profile.display(),
        if is_guided { " with profile-guided optimization" } else { "" },
        machine::compiler()
    ))
}

/// Returns the name and contents of each generated file. `readme` is the current text of the README.
fn render(suite: &Suite, results: &Results, readme: &str) -> Result<[(&'static str, String); 3]> {
    let missing = || format!("README.md must contain the lines {README_START:?} and {README_END:?}");
    let (before, rest) = readme.split_once(README_START).with_context(missing)?;
    let (_, after) = rest.split_once(README_END).with_context(missing)?;

    let overview = Overview::new(results);
    Ok([
        ("RESULTS.md", page(suite, results)?),
        (README, format!("{before}{README_START}\n{}\n{README_END}{after}", overview.to_markdown())),
        ("../docs/images/throughput.svg", overview.to_svg()),
    ])
}

/// Renders `RESULTS.md`. Benchmarks without samples are omitted.
fn page(suite: &Suite, results: &Results) -> Result<String> {
    let mut page = suite.introduction.replace("{environment}\n", &results.environment);
    for Benchmark { title, command, method } in &suite.benchmark {
        let Some(measured) = results.benchmarks.get(title) else { continue };
        write!(page, "\n## {title}\n\n{method}\n")?;
        if measured.command != *command {
            page += "These results predate a change to the benchmark, so the description may not apply.\n\n";
        }

        write!(page, "`bench {}`\n\n{}", measured.command, measured.samples.to_markdown())?;
        if measured.environment != results.environment {
            write!(page, "\nThis benchmark was measured separately:\n\n{}", measured.environment)?;
        }
    }

    Ok(page)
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
    fn suite_has_the_benchmarks_of_the_overview() {
        let suite = suite();
        for title in overview::TITLES {
            assert_eq!(suite.benchmark.iter().filter(|benchmark| benchmark.title == title).count(), 1);
        }
    }

    #[test]
    fn published_results_match_the_samples() {
        for (name, contents) in render(&suite(), &load().unwrap(), &read(README).unwrap()).unwrap() {
            assert!(
                read(name).unwrap() == contents,
                "{name} is out of date; run `bench suite --render-only`"
            );
        }
    }

    #[test]
    fn only_the_marked_part_of_the_readme_is_replaced() {
        let readme = format!("before\n{README_START}edited\n{README_END}after\n");
        let [_, (_, readme), _] = render(&suite(), &load().unwrap(), &readme).unwrap();
        assert!(readme.starts_with("before\n") && readme.ends_with("after\n") && !readme.contains("edited"));
        assert!(render(&suite(), &load().unwrap(), "no markers").is_err());
    }

    #[test]
    fn page_omits_missing_benchmarks_and_marks_outdated_ones() {
        let benchmark =
            |title: &str| Benchmark { title: title.into(), command: "new".into(), method: String::new() };
        let suite = Suite { introduction: String::new(), benchmark: vec![benchmark("A"), benchmark("B")] };
        let page_with = |command: &str, environment: &str| {
            let samples = Samples::default();
            let measured = Measured { command: command.into(), environment: environment.into(), samples };
            let results = Results { environment: "here".into(), benchmarks: [("A".into(), measured)].into() };
            page(&suite, &results).unwrap()
        };

        assert_eq!(page_with("new", "here"), "\n## A\n\n\n`bench new`\n\n");
        let outdated = page_with("old", "elsewhere");
        for text in ["predate", "`bench old`", "separately:\n\nelsewhere"] {
            assert!(outdated.contains(text), "{outdated}");
        }
    }
}
