//! A process that this one starts, signals, and never leaves behind.

#![allow(unsafe_code, reason = "the standard library sends no signal but SIGKILL")]

use std::{
    io,
    os::unix::process::CommandExt,
    process::{Child, Command},
};

/// It is killed when this is dropped. Ctrl-C at the terminal does not reach it.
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

    /// Stops all of its threads, or lets them go on.
    pub fn set_paused(&mut self, is_paused: bool) {
        if !self.has_ended() {
            // SAFETY: kill takes two numbers. The child was not reaped, so the id is still its own.
            unsafe {
                libc::kill(self.0.id() as libc::pid_t, if is_paused { libc::SIGSTOP } else { libc::SIGCONT })
            };
        }
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
