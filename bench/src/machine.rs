//! Machine and process statistics from `/proc`, and detection of disk stalls.

use std::{
    convert::Infallible,
    fs::File,
    os::unix::fs::FileExt as _,
    path::Path,
    process::Command,
    sync::mpsc::{self, TryRecvError},
    time::Duration,
};

use crate::clock;

/// The unit of CPU times in `/proc` (`USER_HZ`), which is 100 on all common Linux platforms.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns a one-line description of the CPU, memory and kernel.
pub(crate) fn description() -> String {
    let cpu = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = value_of(&cpu, "model name").unwrap_or("unknown CPU");
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let memory_kib = value_of(&memory, "MemTotal").and_then(first_number).unwrap_or(0);
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{model}, {cores} cores, {} GiB, Linux {}", memory_kib.div_ceil(1 << 20), kernel.trim())
}

/// Returns the version of the `rustc` in `PATH`.
pub(crate) fn compiler() -> String {
    let output = Command::new("rustc").arg("--version").output();
    output.map_or("unknown".to_owned(), |output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Waits until the disk has gone one second without a stall, for at most a minute.
///
/// A virtual machine's disk can stall while resources freed by the previous contender are returned to the
/// host. That must not affect the next measurement.
pub(crate) fn settle() -> std::io::Result<()> {
    const STALL_NS: u64 = 25_000_000;
    const STABLE_NS: u64 = if cfg!(test) { 0 } else { 1_000_000_000 };
    const TIMEOUT_NS: u64 = 60_000_000_000;

    let file = tempfile::tempfile()?;
    let start_ns = clock::now_ns();
    let mut stable_since_ns = start_ns;
    while clock::now_ns() < (stable_since_ns + STABLE_NS).min(start_ns + TIMEOUT_NS) {
        if sync_ns(&file)? > STALL_NS {
            stable_since_ns = clock::now_ns();
        }
    }

    Ok(())
}

/// Runs `work` while repeatedly syncing an unrelated file. Returns the result of `work` and the slowest sync
/// in milliseconds, which shows how much of the tail latency is due to the disk.
pub(crate) fn watch_disk<T>(work: impl FnOnce() -> T) -> std::io::Result<(T, f64)> {
    let (working, end) = mpsc::channel::<Infallible>();
    let watcher = std::thread::spawn(move || {
        let file = tempfile::tempfile()?;
        let mut slowest_ns = 0;
        while end.try_recv() == Err(TryRecvError::Empty) {
            slowest_ns = slowest_ns.max(sync_ns(&file)?);
        }

        std::io::Result::Ok(slowest_ns as f64 / 1e6)
    });

    let outcome = work();
    drop(working);
    Ok((outcome, watcher.join().expect("disk monitor thread panicked")?))
}

/// Sleeps for 10 ms, then times an eight-byte write and its sync.
fn sync_ns(file: &File) -> std::io::Result<u64> {
    clock::pause(Duration::from_millis(10));
    let before_ns = clock::now_ns();
    file.write_all_at(&before_ns.to_le_bytes(), 0)?;
    file.sync_data()?;
    Ok(clock::now_ns() - before_ns)
}

/// Returns the total length of the files under a directory.
pub(crate) fn directory_bytes(directory: &Path) -> u64 {
    let mut bytes = 0;
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => bytes += directory_bytes(&entry.path()),
            Ok(metadata) => bytes += metadata.len(),
            Err(_) => {}
        }
    }

    bytes
}

/// Returns the resident set size of a process, or 0 if it has exited.
pub(crate) fn resident_bytes(process_id: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process_id}/status")).unwrap_or_default();
    value_of(&status, "VmRSS").and_then(first_number).unwrap_or(0) * 1024
}

/// Returns the CPU time used by a process and its children, including those that have exited.
pub(crate) fn cpu_seconds(process_id: u32) -> f64 {
    let mut ticks = 0;
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(id) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        let stat = std::fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        if let Some((parent, used, reaped)) = stat_ticks(&stat)
            && (id == process_id || parent == process_id)
        {
            ticks += used + reaped;
        }
    }

    ticks as f64 / TICKS_PER_SECOND
}

/// Makes the next reads of the files in `directory` go to the device. Pages that are not synced yet remain.
#[allow(unsafe_code, reason = "posix_fadvise has no safe wrapper among our dependencies")]
pub(crate) fn evict_from_page_cache(directory: &std::path::Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        // Compaction may have removed the file.
        let Ok(file) = std::fs::File::open(entry?.path()) else { continue };
        let descriptor = std::os::fd::AsRawFd::as_raw_fd(&file);

        // SAFETY: the descriptor is open, and the call accesses no memory.
        let code = unsafe { libc::posix_fadvise(descriptor, 0, 0, libc::POSIX_FADV_DONTNEED) };
        if code != 0 {
            return Err(std::io::Error::from_raw_os_error(code));
        }
    }

    Ok(())
}

/// Returns the CPU time used by this process.
pub(crate) fn generator_cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    stat_ticks(&stat).map_or(0.0, |(_, ticks, _)| ticks as f64 / TICKS_PER_SECOND)
}

/// Parses `/proc/PID/stat` and returns the parent process ID, the CPU time in ticks, and that of exited
/// children.
fn stat_ticks(stat: &str) -> Option<(u32, u64, u64)> {
    // The parenthesized process name may contain spaces, so split after it. The next field is number 3.
    let (_, rest) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let number = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();
    Some((number(4)? as u32, number(14)? + number(15)?, number(16)? + number(17)?))
}

/// Looks up `name` in text that consists of `name: value` lines.
fn value_of<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| {
        let (key, value) = line.split_once(':')?;
        (key.trim() == name).then_some(value.trim())
    })
}

fn first_number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_process_and_machine_statistics() {
        assert!(resident_bytes(std::process::id()) > 100_000);
        assert!(description().contains("Linux"));
        assert!(cpu_seconds(1) >= 0.0);
        assert_eq!(value_of("a: 1\nVmRSS:\t 12 kB\n", "VmRSS").and_then(first_number), Some(12));
    }
}
