//! Child processes that can be paused and do not outlive their parent.

#![allow(unsafe_code, reason = "the standard library can only send SIGKILL")]

use std::{
    io,
    os::unix::process::CommandExt,
    process::{Child, Command},
};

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
