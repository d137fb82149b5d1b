//! Keys as they are pressed, without Enter.

use crossbeam::channel::{Receiver, bounded};
use std::{
    io::{self, IsTerminal, Read},
    process::{Command, Stdio},
};

/// The terminal is as it was when this is dropped.
pub(super) struct Keys {
    pressed: Receiver<u8>,
    settings_before: Option<String>,
}

fn stty(arguments: &[&str]) -> Option<String> {
    let output = Command::new("stty").args(arguments).stdin(Stdio::inherit()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}

impl Keys {
    pub(super) fn start() -> Keys {
        let settings_before = io::stdin().is_terminal().then(|| stty(&["-g"])).flatten();
        settings_before.as_ref().and_then(|_| stty(&["-icanon", "-echo"]));
        let (press, pressed) = bounded(8);
        std::thread::spawn(move || {
            io::stdin().lock().bytes().map_while(Result::ok).try_for_each(|key| press.send(key))
        });
        Keys { pressed, settings_before }
    }

    pub(super) fn pressed(&self) -> Option<u8> {
        self.pressed.try_recv().ok()
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        self.settings_before.as_ref().and_then(|settings| stty(&[settings]));
    }
}
