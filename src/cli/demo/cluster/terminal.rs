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
        let settings_before = if io::stdin().is_terminal() { stty(&["-g"]) } else { None };
        if settings_before.is_some() {
            stty(&["-icanon", "-echo"]);
        }
        KeyMode { settings_before }
    }
}

impl Drop for KeyMode {
    fn drop(&mut self) {
        if let Some(settings) = &self.settings_before {
            stty(&[settings]);
        }
    }
}
