//! Switches the terminal to unbuffered input without echo.

use std::{
    io::{self, IsTerminal},
    process::{Command, Stdio},
};

/// A guard that restores the terminal settings when dropped.
pub(super) struct KeyMode {
    settings_before: Option<String>,
}

fn stty(arguments: &[&str]) -> Option<String> {
    let output = Command::new("stty").args(arguments).stdin(Stdio::inherit()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}

impl KeyMode {
    /// Disables line buffering and echo. Does nothing if standard input is not a terminal.
    pub(super) fn enter() -> KeyMode {
        let settings_before = io::stdin().is_terminal().then(|| stty(&["-g"])).flatten();
        settings_before.as_ref().and_then(|_| stty(&["-icanon", "-echo"]));
        KeyMode { settings_before }
    }
}

impl Drop for KeyMode {
    fn drop(&mut self) {
        self.settings_before.as_ref().and_then(|settings| stty(&[settings]));
    }
}
