//! Runs and signals child processes.

use std::{
    process::{Command, Output, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

/// Runs a program to its end. A stuck one is killed, so that it fails its test instead of blocking the suite.
fn output_of(command: &mut Command) -> Output {
    // The longest nightly Spark job takes over 15 minutes on two cores.
    let time_limit = Duration::from_mins(super::scale(20, 60));

    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let child = child.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let process_id = child.id();

    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(child.wait_with_output().unwrap()));

    // Processes that the program has started can keep its output open after it is killed.
    let output = receiver.recv_timeout(time_limit).or_else(|_| {
        signal(process_id, libc::SIGKILL);
        receiver.recv_timeout(Duration::from_secs(5))
    });
    output.unwrap_or_else(|_| panic!("{command:?} did not finish within {time_limit:?}"))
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
