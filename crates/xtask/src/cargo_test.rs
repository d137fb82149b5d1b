//! Runs `cargo test --workspace` as a step.

use crate::steps::{Steps, cargo, run_recorded};

/// Many tests wait for a timeout or another process, so one thread per CPU would leave CPUs idle.
const THREADS_PER_CPU: usize = 2;

pub(crate) fn run(steps: &mut Steps<'_>, name: &str, arguments: &[&str]) {
    steps.step(name, |workspace, _| {
        let mut command = cargo(workspace);
        command.args(["test", "--workspace", "--no-fail-fast"]).args(arguments);
        // The packaging tests run this program directly, to avoid waiting for Cargo's build lock.
        command.env("TOLLGATE_XTASK", std::env::current_exe()?);
        if std::env::var_os("RUST_TEST_THREADS").is_none() {
            let cpus = std::thread::available_parallelism().map_or(1, usize::from);
            command.env("RUST_TEST_THREADS", (THREADS_PER_CPU * cpus).to_string());
        }
        run_recorded(command)
    });
}
