//! Runs and signals child processes.

use std::{
    process::{Command, Output, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

/// The time after which a program is considered stuck. It must fail its test instead of blocking the suite.
const RUN_TIME_MAX: Duration = Duration::from_mins(20);

/// Runs a program to its end, or kills it after [`RUN_TIME_MAX`].
fn output_of(command: &mut Command) -> Output {
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let child = child.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let process_id = child.id();

    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(child.wait_with_output().unwrap()));

    // Processes that the program has started can keep its output open after it is killed.
    let output = receiver.recv_timeout(RUN_TIME_MAX).or_else(|_| {
        signal(process_id, libc::SIGKILL);
        receiver.recv_timeout(Duration::from_secs(5))
    });
    output.unwrap_or_else(|_| panic!("{command:?} did not finish within {RUN_TIME_MAX:?}"))
}

/// Runs a program and returns its standard output. Panics with its full output if it fails.
pub(crate) fn run(command: &mut Command) -> String {
    let output = output_of(command);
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
