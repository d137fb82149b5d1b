//! Runs librdkafka's test suite against a server.
//!
//! The source is copied from the `rdkafka-sys` crate and built once. Each test runs in its own process with a
//! timeout, and its result is parsed from the summary table.

use crate::{
    steps::{Steps, Workspace, run_checked},
    tools::install_once,
};
use anyhow::{Context as _, Result, bail, ensure};
use std::{
    fs,
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

/// The timeout for one test, in seconds.
const TIMEOUT_S: u32 = 120;

/// The test number suffix that disables quick mode, for tests that would skip too much in that mode.
const FULL: &str = "-full";

const CONCURRENCY: usize = 4;

/// The duration in seconds above which a test is reported as slow.
const SLOW_S: f64 = 20.0;

/// The subscriptions of test 0033 that also match the topics of earlier rounds.
const UNSCOPED_PATTERNS: [&str; 2] = ["^.*regex_subscribe_to.*", "^.*regex_subscribe_TOO.*"];

/// The result of a test, with its duration in seconds if it passed.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Outcome {
    Passed(f64),
    /// The test skipped itself.
    Skipped,
    Failed,
}

/// Builds the tests if necessary.
pub(crate) fn install(steps: &mut Steps<'_>) {
    steps.step("librdkafka's tests", |workspace, _| build(workspace));
}

/// Runs the given tests, or all of those in tests/kafka/librdkafka/tests.txt. The first argument is the
/// address of the server.
pub(crate) fn run(steps: &mut Steps<'_>, arguments: &[String]) {
    install(steps);
    steps.step("librdkafka's tests against a server", |workspace, failures| {
        let (address, numbers) = arguments.split_first().context("the server's address is missing")?;
        let numbers = if numbers.is_empty() { listed(workspace)? } else { numbers.to_vec() };
        fs::write(tests_directory(workspace).join("test.conf"), format!("bootstrap.servers={address}\n"))?;

        let logs = workspace.tools().join("librdkafka-logs");
        fs::create_dir_all(&logs).with_context(|| format!("cannot create {}", logs.display()))?;

        let mut passed = 0;
        let mut skipped = 0;
        let mut slow = Vec::new();
        for (number, outcome) in outcomes(workspace, &numbers, &logs)? {
            match outcome {
                Outcome::Passed(_) => passed += 1,
                Outcome::Skipped => skipped += 1,
                Outcome::Failed => {
                    let path = log_path(&logs, number);
                    let log = fs::read(&path)?;
                    failures.push(format!("{number} failed: {path}\n{}", String::from_utf8_lossy(&log)));
                }
            }

            if matches!(outcome, Outcome::Passed(seconds) if seconds > SLOW_S) {
                slow.push(number);
            }
        }

        println!(
            "    longer than {SLOW_S} s: {}",
            if slow.is_empty() { "none".into() } else { slow.join(" ") }
        );
        println!("librdkafka: {passed} passed, {} failed, {skipped} skipped", failures.len());
        Ok(())
    });
}

/// Runs each test once. They are mostly idle, so several run concurrently.
fn outcomes<'a>(
    workspace: &Workspace,
    numbers: &'a [String],
    logs: &Path,
) -> Result<Vec<(&'a str, Outcome)>> {
    let next = AtomicUsize::new(0);
    let work = || -> Result<Vec<(&'a str, Outcome)>> {
        let mut outcomes = Vec::new();
        while let Some(number) = numbers.get(next.fetch_add(1, Ordering::Relaxed)) {
            let outcome = run_one(workspace, number, logs)?;
            println!("    {number} {}", describe(outcome));
            outcomes.push((number.as_str(), outcome));
        }
        Ok(outcomes)
    };

    let parts: Vec<_> = thread::scope(|scope| {
        let workers: Vec<_> = (0..CONCURRENCY).map(|_| scope.spawn(work)).collect();
        workers.into_iter().map(|worker| worker.join().expect("a worker does not panic")).collect()
    });
    Ok(parts.into_iter().collect::<Result<Vec<_>>>()?.concat())
}

/// Starts a server and runs the listed tests against it.
pub(crate) fn run_on_own_server(steps: &mut Steps<'_>) {
    match start_server(steps.workspace) {
        Ok(server) => run(steps, std::slice::from_ref(&server.address)),
        Err(error) => steps.step("a server for librdkafka's tests", |_, _| Err(error)),
    }
}

/// A server process that is killed on drop.
struct Server {
    process: Child,
    address: String,
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Starts a server with an empty data directory.
fn start_server(workspace: &Workspace) -> Result<Server> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
    let directory = &workspace.tools().join("librdkafka-server");
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| format!("cannot remove {}", directory.display()))?;
    }

    fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let config = format!(
        "[listen]\nvolt = \"127.0.0.1:0\"\nhttp = \"127.0.0.1:0\"\nkafka = \"{address}\"\n\
         postgres = \"127.0.0.1:0\"\n[kafka]\nauto_create_topics = true\n"
    );
    fs::write(directory.join("tollgate.toml"), config)?;

    let log = fs::File::create(directory.join("server.log"))?;
    let mut command = Command::new(workspace.target.join("debug/tollgate"));
    command.arg("serve").current_dir(directory).stdin(Stdio::null()).stderr(log);

    let mut server = Server { process: command.spawn().context("cannot start the server")?, address };
    // Poll with the `sleep` command, because clippy.toml disallows `thread::sleep`.
    for _ in 0..60 {
        if TcpStream::connect(&server.address).is_ok() {
            return Ok(server);
        }

        ensure!(
            server.process.try_wait()?.is_none(),
            "the server exited; see server.log in {}",
            directory.display()
        );
        run_checked(Command::new("sleep").arg("1"))?;
    }

    bail!("the server is not listening; see server.log in {}", directory.display())
}

fn describe(outcome: Outcome) -> String {
    match outcome {
        Outcome::Passed(seconds) => format!("passed after {seconds:.1} s"),
        Outcome::Skipped => "skipped".into(),
        Outcome::Failed => "FAILED".into(),
    }
}

fn source(workspace: &Workspace) -> PathBuf {
    workspace.tools().join("librdkafka")
}

fn tests_directory(workspace: &Workspace) -> PathBuf {
    source(workspace).join("tests")
}

/// Returns the test numbers in `tests.txt`, where `#` starts a comment.
fn listed(workspace: &Workspace) -> Result<Vec<String>> {
    let path = workspace.root.join("tests/kafka/librdkafka/tests.txt");
    let list = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    Ok(numbers(&list))
}

fn numbers(list: &str) -> Vec<String> {
    let words = list.lines().filter_map(|line| line.split('#').next()).map(str::trim);
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

fn build(workspace: &Workspace) -> Result<()> {
    let origin = registry_source(workspace)?;
    let directory = source(workspace);
    install_once(&directory, &format!("{} {UNSCOPED_PATTERNS:?}", origin.display()), || {
        let from = origin.join(".");
        run_checked(Command::new("cp").arg("-r").arg(from).arg(&directory))?;
        run_checked(Command::new("chmod").args(["-R", "u+w"]).arg(&directory))?;

        let test = directory.join("tests/0033-regex_subscribe.c");
        fs::write(&test, scope_patterns(fs::read_to_string(&test)?)?)?;

        // Crate archives do not preserve the executable bit.
        let modules = "chmod +x configure lds-gen.py mklove/modules/*";
        run_checked(Command::new("sh").args(["-c", modules]).current_dir(&directory))?;
        let cpus = std::thread::available_parallelism().map_or(1, usize::from).to_string();

        // The tests mostly wait, so optimization would cost more time than it saves.
        run_quietly(
            &directory,
            &["./configure", "--disable-curl", "--disable-optimization", "--disable-debug-symbols"],
        )?;
        run_quietly(&directory, &["make", "-j", &cpus, "libs"])?;
        run_quietly(&directory, &["make", "-j", &cpus, "-C", "tests", "build"])
    })
}

/// Fixes a race in test 0033 by limiting [`UNSCOPED_PATTERNS`] to the current round, like its other patterns.
///
/// Each round closes its consumer and then uses it to delete the round's topics. The consumer still requests
/// their metadata with automatic creation enabled: once after closing, and every five seconds. A request that
/// arrives after a deletion recreates the topic, and the next round fails with "unexpected topic match".
fn scope_patterns(mut source: String) -> Result<String> {
    for pattern in UNSCOPED_PATTERNS {
        let literal = format!("\"{pattern}\"");
        ensure!(
            source.contains(&literal),
            "test 0033 no longer contains {literal}; update or remove the patch"
        );
        source = source.replace(&literal, &format!("rd_strdup(tsprintf(\"{pattern}_%s\", groupid))"));
    }

    Ok(source)
}

/// Returns the librdkafka source directory inside the `rdkafka-sys` crate.
fn registry_source(workspace: &Workspace) -> Result<PathBuf> {
    let manifest = workspace.root.join("Cargo.toml");
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["metadata", "--format-version", "1", "--locked", "--manifest-path"]).arg(&manifest);

    let output = cargo.stderr(Stdio::inherit()).output().context("cannot start cargo metadata")?;
    ensure!(output.status.success(), "cargo metadata failed with {}", output.status);

    let metadata = String::from_utf8(output.stdout).context("cargo metadata is not UTF-8")?;
    let manifest =
        manifest_of("rdkafka-sys", &metadata).context("cargo metadata does not list rdkafka-sys")?;
    Ok(manifest.with_file_name("librdkafka"))
}

/// Finds a package's manifest path in the output of `cargo metadata`.
fn manifest_of(package: &str, metadata: &str) -> Option<PathBuf> {
    let mut paths = metadata
        .split("\"manifest_path\":\"")
        .skip(1)
        .filter_map(|rest| rest.split('"').next())
        .map(Path::new);

    paths.find_map(|path| {
        let directory = path.parent()?.file_name()?.to_str()?;
        let version = directory.strip_prefix(package)?.strip_prefix('-')?;
        version.starts_with(|first: char| first.is_ascii_digit()).then(|| path.to_path_buf())
    })
}

/// Runs a command and prints its output only on failure. The output is buffered in memory because `configure`
/// would mistake a `configure.log` file for one of its modules.
fn run_quietly(directory: &Path, words: &[&str]) -> Result<()> {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).current_dir(directory).stdin(Stdio::null());
    let output = command.output().with_context(|| format!("cannot start {}", words[0]))?;
    if !output.status.success() {
        eprint!("{}", String::from_utf8_lossy(&output.stdout));
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        bail!("{} failed with {}", words.join(" "), output.status);
    }

    Ok(())
}

fn log_path(logs: &Path, test: &str) -> String {
    logs.join(format!("{test}.log")).display().to_string()
}

fn run_one(workspace: &Workspace, test: &str, logs: &Path) -> Result<Outcome> {
    let log = log_path(logs, test);
    let file = fs::File::create(&log).with_context(|| format!("cannot create {log}"))?;
    let mut command = Command::new("timeout");
    command.arg("--kill-after=5").arg(TIMEOUT_S.to_string()).args(["./test-runner", "-p1", "-E"]);

    let number = test.strip_suffix(FULL).unwrap_or(test);
    if !test.ends_with(FULL) {
        command.arg("-Q");
    }
    command.current_dir(tests_directory(workspace)).stdin(Stdio::null());
    command.env("LD_LIBRARY_PATH", "../src:../src-cpp").env("TESTS", number);
    command.stdout(file.try_clone().context("cannot duplicate the log file handle")?).stderr(file);

    let status = command.status().context("cannot start timeout")?;
    let output = fs::read(&log).with_context(|| format!("reading {log}"))?;
    Ok(outcome(number, status.success(), &String::from_utf8_lossy(&output)))
}

/// Parses the summary table, which has a `<MAIN>` row with the total time and one row per subtest.
fn outcome(number: &str, success: bool, output: &str) -> Outcome {
    let rows = output.lines().filter_map(row);
    let mut seconds = 0.0;
    let mut passed = false;
    let mut skipped = false;

    for (name, verdict, row_seconds) in rows {
        if name.starts_with(number) {
            passed |= verdict == "PASSED";
            skipped |= verdict == "SKIPPED";
        } else if name == "<MAIN>" {
            seconds = row_seconds;
        }
    }

    match (success, passed, skipped) {
        (true, true, _) => Outcome::Passed(seconds),
        (true, false, true) => Outcome::Skipped,
        _ => Outcome::Failed,
    }
}

/// Parses `| NAME | VERDICT | SECONDS s | REASON`, ignoring ANSI color codes.
fn row(line: &str) -> Option<(&str, &str, f64)> {
    let mut cells = line.strip_prefix('|')?.split('|');
    let name = cells.next()?.split_ascii_whitespace().last()?;
    let verdict = cells.next()?.trim();
    let seconds = cells.next()?.split_ascii_whitespace().next()?.strip_suffix('s')?.parse().ok()?;
    Some((name, verdict, seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSED: &str = "TEST 20261128055705 (bare, scenario default) SUMMARY\n\
        |\u{1b}[32m <MAIN>                                   |     PASSED |   1.241s \u{1b}[0m|\n\
        |\u{1b}[32m 0045_subscribe_update                    |     PASSED |   0.138s \u{1b}[0m|\n\
        |\u{1b}[33m 0045_subscribe_update_topic_remove       |    SKIPPED |   0.000s \u{1b}[0m| needs more\n";

    #[test]
    fn parses_outcome_from_summary_table() {
        assert_eq!(outcome("0045", true, PASSED), Outcome::Passed(1.241));
        assert_eq!(outcome("0045", false, PASSED), Outcome::Failed);
        assert_eq!(outcome("0045", true, "it crashed"), Outcome::Failed);
        assert_eq!(outcome("0008", true, PASSED), Outcome::Failed);

        let skipped: String = PASSED.lines().filter(|line| !line.contains("0.138s")).collect();
        assert_eq!(outcome("0045", true, &skipped.replace("||", "|\n|")), Outcome::Skipped);
    }

    #[test]
    fn patch_scopes_both_patterns_and_rejects_changed_source() {
        let patched = scope_patterns(format!("{UNSCOPED_PATTERNS:?}")).unwrap();
        assert_eq!(patched.matches(r#".*_%s", groupid"#).count(), 2);
        assert!(scope_patterns(patched).is_err());
    }

    #[test]
    fn list_ignores_comments_and_blank_lines() {
        assert_eq!(numbers("# first\n0001\n\n0003 # why\n"), ["0001", "0003"]);
    }

    #[test]
    fn finds_manifest_by_directory_name() {
        let metadata = r#"{"manifest_path":"/r/rdkafka-sys-macros-1.0/Cargo.toml"},
            {"manifest_path":"/r/rdkafka-sys-4.10.0+2.12.1/Cargo.toml","name":"rdkafka-sys"}"#;
        let found = manifest_of("rdkafka-sys", metadata);
        assert_eq!(found, Some(PathBuf::from("/r/rdkafka-sys-4.10.0+2.12.1/Cargo.toml")));
        assert_eq!(manifest_of("rdkafka", metadata), None);
    }
}
