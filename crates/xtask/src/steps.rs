//! Runs named steps and repeats the output of the failed ones in a final summary.

use anyhow::{Context as _, Result, bail};
use std::{
    ffi::OsString,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    time::Instant,
};

/// The Cargo option that enables every optional feature of the server.
pub(crate) const FULL: &str = "--features=tollgate/full";

/// The source and build directories.
pub(crate) struct Workspace {
    pub root: PathBuf,
    /// Cargo's target directory, which may be outside `root`.
    pub target: PathBuf,
}

impl Workspace {
    pub(crate) fn find() -> Workspace {
        let manifest =
            std::env::var_os("CARGO_MANIFEST_DIR").map_or(env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
        let program = std::env::current_exe().expect("a running program has a path");
        let above = |path: &Path, levels| {
            path.ancestors().nth(levels).expect("the path has that many levels").to_path_buf()
        };

        // This program is at TARGET/PROFILE/xtask, and its manifest directory is ROOT/crates/xtask.
        Workspace { root: above(&manifest, 2), target: above(&program, 2) }
    }

    /// Returns the directory of the test tools that are not Debian packages. Tests use the same path.
    pub(crate) fn tools(&self) -> PathBuf {
        self.target.join("test-tools")
    }
}

/// The steps run so far.
pub(crate) struct Steps<'a> {
    pub workspace: &'a Workspace,
    done: usize,
    failures: Vec<String>,
}

impl<'a> Steps<'a> {
    pub(crate) fn new(workspace: &'a Workspace) -> Steps<'a> {
        Steps { workspace, done: 0, failures: Vec::new() }
    }

    /// Prints a step's name and runs it. `work` can report failures by pushing messages or returning an
    /// error.
    #[allow(clippy::disallowed_methods, reason = "the duration is only printed")]
    pub(crate) fn step(&mut self, name: &str, work: impl FnOnce(&Workspace, &mut Vec<String>) -> Result<()>) {
        println!("==> {name}");
        let started = Instant::now();
        let mut failures = Vec::new();
        if let Err(error) = work(self.workspace, &mut failures) {
            failures.push(format!("{error:#}"));
        }
        println!("==> {name} took {} s", started.elapsed().as_secs());

        self.done += 1;
        for failure in failures {
            eprintln!("==> {name}: {}", failure.lines().next().unwrap_or_default());
            self.failures.push(format!("{name}: {failure}"));
        }
    }

    /// Runs Cargo as a step and returns whether it succeeded.
    pub(crate) fn cargo(&mut self, name: &str, arguments: &[&str]) -> bool {
        let mut command = cargo(self.workspace);
        let failures = self.failures.len();
        command.args(arguments);
        self.step(name, |_, _| run_recorded(command));
        self.failures.len() == failures
    }

    /// Runs Cargo as a step at the lowest CPU priority, for use alongside tests. It starts after a delay, so
    /// that `cargo test` gets the build lock first. Cargo releases that lock before it runs the tests.
    pub(crate) fn cargo_when_idle(&mut self, name: &str, arguments: &[&str]) {
        let mut command = with_cargo_environment("nice".into(), self.workspace);
        command.args(["-n", "19"]).arg(cargo(self.workspace).get_program()).args(arguments);
        self.step(name, |_, _| {
            run_checked(Command::new("sleep").arg("5"))?;
            run_recorded(command)
        });
    }

    /// Runs two sequences of steps concurrently and collects the failures of both.
    pub(crate) fn concurrently(
        &mut self,
        first: impl FnOnce(&mut Self) + Send,
        second: impl FnOnce(&mut Self),
    ) {
        let mut background = Steps::new(self.workspace);
        std::thread::scope(|scope| {
            scope.spawn(|| first(&mut background));
            second(self);
        });
        self.done += background.done;
        self.failures.append(&mut background.failures);
    }

    pub(crate) fn summary(self) -> ExitCode {
        if self.failures.is_empty() {
            println!("==> all {} steps passed", self.done);
            return ExitCode::SUCCESS;
        }

        println!("==> failed:");
        for failure in &self.failures {
            println!("      {failure}");
        }

        ExitCode::FAILURE
    }
}

/// Returns a Cargo command that uses the workspace's root and target directory.
pub(crate) fn cargo(workspace: &Workspace) -> Command {
    with_cargo_environment(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()), workspace)
}

fn with_cargo_environment(program: OsString, workspace: &Workspace) -> Command {
    let mut command = Command::new(program);
    command.current_dir(&workspace.root).env("CARGO_TARGET_DIR", &workspace.target);

    // `cargo run` sets these variables. ring's build script tracks them, so inheriting them would rebuild
    // ring and its dependents whenever xtask and plain Cargo runs alternate.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }

    command
}

/// Runs a command and returns an error if it does not exit successfully.
pub(crate) fn run_checked(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("cannot start {}", command_line(command)))?;
    if !status.success() {
        bail!("{} failed with {status}", command_line(command));
    }
    Ok(())
}

/// Runs a command that must succeed and returns its standard output without trailing whitespace.
pub(crate) fn capture_stdout(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot start {}", command_line(command)))?;
    if !output.status.success() {
        bail!("{} failed with {}", command_line(command), output.status);
    }

    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

/// Runs a command and echoes its output. On failure, the error contains all output except progress lines.
pub(crate) fn run_recorded(mut command: Command) -> Result<()> {
    let name = command_line(&command);
    let (reader, writer) = std::io::pipe()?;
    command.stdout(writer.try_clone()?).stderr(writer);

    let mut child = command.spawn().with_context(|| format!("cannot start {name}"))?;
    // The command holds the write end of the pipe, which must be closed for the loop to end.
    drop(command);

    let mut output = String::new();
    for line in BufReader::new(reader).split(b'\n') {
        let line = line?;
        let line = String::from_utf8_lossy(&line);
        println!("{line}");
        if !is_progress(&line) {
            output.extend(["\n", &*line]);
        }
    }

    let status = child.wait()?;
    if !status.success() {
        bail!("{name} failed with {status}{output}");
    }

    Ok(())
}

/// Returns whether a line of Cargo's output is irrelevant to a failure.
fn is_progress(line: &str) -> bool {
    const PREFIXES: [&str; 7] = [
        "   Compiling ",
        "    Checking ",
        "  Downloaded ",
        "     Running ",
        "   Doc-tests ",
        "running ",
        "test result: ok",
    ];

    line.is_empty()
        || PREFIXES.iter().any(|prefix| line.starts_with(prefix))
        || line.starts_with("test ") && (line.ends_with(" ... ok") || line.contains(" ... ignored"))
}

/// Formats a command for messages.
pub(crate) fn command_line(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    let words = std::iter::once(program).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_keeps_all_output_except_progress() {
        let mut command = Command::new("sh");
        command.args(["-c", "echo test a ... ok; echo test b ... FAILED; echo details >&2; exit 3"]);
        let error = run_recorded(command).unwrap_err().to_string();
        assert!(error.starts_with("sh -c ") && error.ends_with(": 3\ntest b ... FAILED\ndetails"), "{error}");
        assert!(run_recorded(Command::new("true")).is_ok());
    }

    #[test]
    fn concurrent_steps_report_all_failures() {
        let workspace = Workspace::find();
        let mut steps = Steps::new(&workspace);
        let failing = |name| move |steps: &mut Steps<'_>| steps.step(name, |_, _| bail!("no"));
        steps.concurrently(failing("download"), failing("lints"));
        assert_eq!(steps.done, 2);
        assert_eq!(steps.failures, ["lints: no", "download: no"]);
    }
}
