//! Helpers for running external programs and managing server processes.

use std::fs::File;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use crate::clock;

/// Time allowed for a graceful shutdown before the server is killed.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// Returns the first of `candidates` that exists. Names without a directory are looked up in `PATH`.
pub(crate) fn find_binary(candidates: &[PathBuf]) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories: Vec<PathBuf> = std::env::split_paths(&path).collect();
    candidates.iter().find_map(|candidate| {
        if candidate.components().count() > 1 {
            // The path must be absolute, because the program may run in another working directory.
            return std::path::absolute(candidate).ok().filter(|full| full.is_file());
        }
        directories.iter().map(|directory| directory.join(candidate)).find(|full| full.is_file())
    })
}

/// Returns an unused loopback port. It is below the ephemeral range, so an outgoing connection cannot take it
/// while the server restarts.
pub(crate) fn free_port() -> anyhow::Result<u16> {
    static TRIED: AtomicU32 = AtomicU32::new(0);

    let next =
        |_| (22_000 + (std::process::id() * 64 + TRIED.fetch_add(1, Ordering::Relaxed)) % 10_000) as u16;
    (0..10_000)
        .map(next)
        .find(|&port| TcpListener::bind(("127.0.0.1", port)).is_ok())
        .context("no free port in the range 22000-31999")
}

/// Runs a program to completion and returns its stdout.
///
/// # Errors
///
/// Fails if the program cannot start or exits unsuccessfully. The error includes the end of its output.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("starting {program}"))?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{program} failed with {}:\n{}{}",
        output.status,
        last_lines(&stdout),
        last_lines(&stderr)
    );

    Ok(stdout)
}

fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(15)..].join("\n")
}

/// A server process that is stopped on drop.
pub(crate) struct Server {
    child: Child,
    log_path: PathBuf,
}

impl Server {
    /// Starts `command` with stdout and stderr redirected to `log_path`.
    pub(crate) fn start(command: &mut Command, log_path: &Path) -> anyhow::Result<Self> {
        let log = File::create(log_path).with_context(|| format!("creating {}", log_path.display()))?;
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("starting {}", command.get_program().display()))?;

        Ok(Self { child, log_path: log_path.to_owned() })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits until `address` accepts connections.
    ///
    /// # Errors
    ///
    /// Fails if the server exits or `limit` elapses first. The error includes the end of the server's log.
    pub(crate) fn wait_for_port(&mut self, address: SocketAddr, limit: Duration) -> anyhow::Result<()> {
        let mut exit_status = None;
        let ready = clock::wait_until(limit, || {
            exit_status = self.child.try_wait().ok().flatten();
            exit_status.is_some() || TcpStream::connect(address).is_ok()
        });

        match exit_status {
            Some(status) => bail!("the server exited during startup ({status}):\n{}", self.log_tail()),
            None if !ready => {
                bail!("the server did not listen on {address} within {limit:?}:\n{}", self.log_tail())
            }
            None => Ok(()),
        }
    }

    /// Returns the last lines of the server's output.
    pub(crate) fn log_tail(&self) -> String {
        last_lines(&self.output())
    }

    /// Returns all output since the server started.
    pub(crate) fn output(&self) -> String {
        std::fs::read_to_string(&self.log_path).unwrap_or_default()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        self.child.kill().context("killing the server")?;
        self.child.wait().context("waiting for the killed server")?;
        Ok(())
    }

    /// Sends a signal, unless the process has exited.
    #[allow(unsafe_code, reason = "std offers only SIGKILL")]
    pub(crate) fn signal(&mut self, signal: i32) {
        if let Ok(Some(_)) = self.child.try_wait() {
            return;
        }
        // SAFETY: kill(2) does not access our memory, and the ID belongs to a child that has not been reaped.
        unsafe { libc::kill(self.child.id() as libc::pid_t, signal) };
    }

    /// Sends `signal` and waits for the process to exit. Kills it after `STOP_LIMIT`.
    pub(crate) fn stop(&mut self, signal: i32) {
        self.signal(signal);
        let child = &mut self.child;
        if !clock::wait_until(STOP_LIMIT, || matches!(child.try_wait(), Ok(Some(_)))) {
            // Nothing more can be done about a process that survives SIGKILL.
            let _ = self.kill();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop(libc::SIGTERM);
    }
}
