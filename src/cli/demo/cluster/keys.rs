//! Reads individual key presses from the terminal.

use super::terminal::KeyMode;
use crossbeam::channel::{Receiver, bounded};
use std::io::{self, Read};

/// A non-blocking source of key presses. Dropping it restores the terminal settings.
pub(super) struct Keys {
    pressed: Receiver<u8>,
    _mode: KeyMode,
}

impl Keys {
    pub(super) fn start() -> Keys {
        let mode = KeyMode::enter();
        let (press, pressed) = bounded(8);
        std::thread::spawn(move || {
            io::stdin().lock().bytes().map_while(Result::ok).try_for_each(|key| press.send(key))
        });
        Keys { pressed, _mode: mode }
    }

    pub(super) fn pressed(&self) -> Option<u8> {
        self.pressed.try_recv().ok()
    }
}
