//! Injects disk and clock faults into a server by preloading `faults.c`, which intercepts libc calls.

use super::{Server, Settings};
use std::{
    fs::{self, OpenOptions},
    io::Write as _,
};
use tollgate_sys::clock;

/// An injectable fault. The variants must match the enum in `faults.c`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// Syncs block until the fault is cleared.
    StalledDisk,
    /// The file system reports 1.125 GiB of free space, slightly above the default limit.
    TightDiskSpace,
    /// The file system reports one free block.
    LowDiskSpace,
    /// Syncs fail with `ENOSPC`.
    FullDisk,
    /// Syncs fail with `EIO`.
    FailingDisk,
    /// The system clock is two days ahead.
    ClockAhead,
}

/// Returns settings that enable fault injection. Restarting the server clears the fault.
pub(crate) fn settings() -> Settings {
    let shell = concat!(
        "head -c 1 /dev/zero >fault; cc -std=c23 -shared -fPIC -o faults.so '",
        env!("CARGO_MANIFEST_DIR"),
        "/tests/support/faults.c' -ldl || exit; export LD_PRELOAD=./faults.so"
    );
    Settings { shell, ..Settings::default() }
}

/// Replaces the server's active fault.
pub(crate) fn set(server: &Server, fault: Fault) {
    // The server has memory-mapped the file, so it must not be truncated.
    let file = OpenOptions::new().write(true).open(server.data_directory().with_file_name("fault"));
    file.and_then(|mut file| file.write_all(&[fault as u8]))
        .expect("the server was started with `faults::settings`");
}

/// Makes the system clock of the server's next run start at `time_s`, in seconds since the Unix epoch.
pub(crate) fn set_start_time(server: &Server, time_s: i64) {
    let offset_s = time_s - clock::system_us() / 1_000_000;
    fs::write(server.data_directory().with_file_name("clock-offset"), offset_s.to_string()).unwrap();
}

/// Replaces the recorded boot ID, so that the server takes a later time for downtime instead of a jump.
pub(crate) fn simulate_reboot(server: &Server) {
    let path = server.data_directory().join("clock.json");
    if let Ok(text) = fs::read_to_string(&path) {
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
        fs::write(path, text.replace(boot_id.trim_end(), "an earlier boot")).unwrap();
    }
}
