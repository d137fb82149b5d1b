//! Runs and signals child processes.

use std::process::{Command, Stdio};

/// Runs a program and returns its standard output. Panics with its full output if it fails.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    let status = output.status;
    let reason = errors.trim_end().lines().last().unwrap_or_default();
    assert!(status.success(), "{status}: {reason}\n{command:?}\n{printed}\n{errors}");
    printed
}

/// Sends a signal to a process.
#[allow(unsafe_code, reason = "std can only send SIGKILL")]
pub(crate) fn signal(process_id: u32, signal: libc::c_int) {
    // SAFETY: kill takes no pointers.
    let result = unsafe { libc::kill(process_id.cast_signed(), signal) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
}
