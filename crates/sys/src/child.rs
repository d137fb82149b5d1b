//! Child processes that can be paused or timed out, and do not outlive their parent.

#![allow(unsafe_code, reason = "the standard library can only send SIGKILL")]

use crate::clock;
use std::{
    io::{self, Read},
    os::unix::process::CommandExt,
    process::{Child, Command, ExitStatus, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

/// The number of bytes that [`output_within`] retains of each output stream.
const OUTPUT_BYTES_MAX: u64 = 64 << 10;
/// The length below which a word of output is taken for part of a message instead of a secret.
const SECRET_BYTES_MIN: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The time to wait for the end of standard error, which a daemon that the command started can hold open.
const STDERR_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of [`output_within`].
pub struct Output {
    /// `None` if the command was killed at its timeout.
    pub status: Option<ExitStatus>,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
}

impl Output {
    /// Returns standard error as the end of a message, for a command that prints a secret. A traced script
    /// repeats its output there, so the words of standard output are replaced with `placeholder`.
    pub fn details_without_secret(&self, placeholder: &str) -> String {
        let mut stderr = String::from_utf8_lossy(&self.stderr).trim().to_string();
        let stdout = String::from_utf8_lossy(&self.stdout);
        for word in stdout.split_whitespace().filter(|word| word.len() >= SECRET_BYTES_MIN) {
            stderr = stderr.replace(word, placeholder);
        }

        if stderr.is_empty() { stderr } else { format!(": {stderr}") }
    }
}

/// Runs a command without input. If it has not exited and closed its standard output within `timeout`, kills
/// it and the processes that it started.
///
/// # Errors
///
/// Fails if the command cannot be started.
pub fn output_within(command: &mut Command, timeout: Duration) -> io::Result<Output> {
    let started = clock::now();
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = ChildProcess::start(command)?;
    let stdout_reader = read_in_background(child.0.stdout.take().expect("the output is piped"))?;
    let stderr_reader = read_in_background(child.0.stderr.take().expect("the output is piped"))?;

    let mut stdout = stdout_reader.recv_timeout(timeout).ok();
    let mut status = None;
    while stdout.is_some() && clock::now() - started < timeout {
        status = child.0.try_wait()?;
        if status.is_some() {
            break;
        }

        // The standard library cannot wait for a process with a timeout.
        thread::park_timeout(POLL_INTERVAL);
    }

    if status.is_none() {
        // SAFETY: `kill` takes no pointers. The child has not been reaped, so its group ID has not been
        // reused.
        unsafe { libc::kill(-(child.0.id() as libc::pid_t), libc::SIGKILL) };
        stdout = stdout.or_else(|| stdout_reader.recv_timeout(STDERR_TIMEOUT).ok());
    }

    let stderr = stderr_reader.recv_timeout(STDERR_TIMEOUT).unwrap_or_default();
    Ok(Output { status, stdout: stdout.unwrap_or_default(), stderr })
}

/// Reads a pipe to its end on a new thread, and sends the start of its content unless reading fails.
fn read_in_background(mut pipe: impl Read + Send + 'static) -> io::Result<Receiver<Vec<u8>>> {
    let (sender, receiver) = mpsc::channel();
    thread::Builder::new().name("child-output".to_string()).spawn(move || -> io::Result<()> {
        let mut content = Vec::new();
        pipe.by_ref().take(OUTPUT_BYTES_MAX).read_to_end(&mut content)?;
        io::copy(&mut pipe, &mut io::sink())?;

        // The caller may have timed out.
        let _ = sender.send(content);
        Ok(())
    })?;

    Ok(receiver)
}

/// A child process that is killed on drop. It has its own process group, so Ctrl-C does not reach it.
pub struct ChildProcess(Child);

impl ChildProcess {
    pub fn start(command: &mut Command) -> io::Result<ChildProcess> {
        #[cfg(target_os = "linux")]
        // SAFETY: prctl is a plain system call, which may be made between fork and exec.
        unsafe {
            command.pre_exec(|| {
                libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
                Ok(())
            });
        }
        command.process_group(0).spawn().map(ChildProcess)
    }

    pub fn has_ended(&mut self) -> bool {
        !matches!(self.0.try_wait(), Ok(None))
    }

    /// Suspends or resumes the process.
    pub fn set_paused(&mut self, is_paused: bool) {
        if !self.has_ended() {
            // SAFETY: `kill` takes no pointers. The child has not been reaped, so its PID has not been
            // reused.
            unsafe {
                libc::kill(self.0.id() as libc::pid_t, if is_paused { libc::SIGSTOP } else { libc::SIGCONT })
            };
        }
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
