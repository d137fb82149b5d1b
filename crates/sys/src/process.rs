//! Process and machine statistics from `/proc`. A value that cannot be read is returned as 0, an empty string
//! or `None`.

use crate::clock;
use parking_lot::Mutex;
use std::{
    fs,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

pub fn hostname() -> String {
    fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_string()
}

/// Returns the CPU time used by all threads, in milliseconds.
pub fn cpu_ms() -> Option<u64> {
    /// Linux reports CPU time in ticks of 10 ms (`USER_HZ` is 100).
    const MS_PER_TICK: u64 = 10;

    let text = fs::read_to_string("/proc/self/stat").ok()?;
    // The parenthesized program name may contain spaces.
    let (_, fields) = text.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some((ticks()? + ticks()?) * MS_PER_TICK)
}

/// The CPU utilization of the process, measured over consecutive intervals.
pub struct CpuLoad {
    /// The start of the current interval, and the CPU milliseconds used up to then.
    started: Mutex<(Instant, u64)>,
    percent: AtomicU64,
}

impl CpuLoad {
    /// Starts the first interval.
    pub fn start() -> CpuLoad {
        let started = Mutex::new((clock::now(), cpu_ms().unwrap_or(0)));
        CpuLoad { started, percent: AtomicU64::new(0) }
    }

    pub fn end_interval(&self) {
        let now = clock::now();
        let now_ms = cpu_ms().unwrap_or(0);
        let (started, start_ms) = std::mem::replace(&mut *self.started.lock(), (now, now_ms));
        let elapsed_ms = now.duration_since(started).as_millis().max(1) as u64;
        self.percent.store(now_ms.saturating_sub(start_ms) * 100 / elapsed_ms, Ordering::Relaxed);
    }

    /// Returns the utilization during the last completed interval, as a percentage of one CPU.
    pub fn percent(&self) -> u64 {
        self.percent.load(Ordering::Relaxed)
    }
}

/// The memory use of the process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memory {
    pub resident_bytes: u64,
    /// Resident memory that is not backed by a file.
    pub anonymous_bytes: u64,
}

pub fn memory() -> Memory {
    let text = fs::read_to_string("/proc/self/status").unwrap_or_default();
    Memory { resident_bytes: field_bytes(&text, "VmRSS:"), anonymous_bytes: field_bytes(&text, "RssAnon:") }
}

/// Returns the machine's total memory.
pub fn machine_bytes() -> u64 {
    field_bytes(&fs::read_to_string("/proc/meminfo").unwrap_or_default(), "MemTotal:")
}

/// Returns the lowest memory limit of the process's cgroup and its ancestors.
pub(crate) fn cgroup_memory_bytes() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let leaf = std::path::Path::new(groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or("/"));
    let files = leaf.ancestors().map(|group| format!("/sys/fs/cgroup{}/memory.max", group.display()));
    let files = files.chain(["/sys/fs/cgroup/memory/memory.limit_in_bytes".to_string()]);
    files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok()).min()
}

/// Returns the value of the field `name`, converted from KiB to bytes.
fn field_bytes(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.and_then(|rest| rest.trim().trim_end_matches(" kB").trim().parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

/// Returns an ID of the current boot and time namespace, if the system reports one. Boot clock readings are
/// comparable only if they were taken under the same ID.
pub fn boot_id() -> Option<String> {
    let namespace = fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default();
    Some(fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()? + &namespace)
}

/// Returns the soft limit on open files.
pub fn open_files_max() -> u32 {
    let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
    line.and_then(|line| line.split_ascii_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// Returns the number of open files.
pub fn open_files() -> Option<u32> {
    fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_statistics_are_plausible() {
        let max = open_files_max();
        let open = open_files().unwrap_or(0);
        assert!(max >= open && open > 0, "{open} of {max}");
        assert!(!hostname().is_empty());

        let load = CpuLoad::start();
        let before = cpu_ms();
        let mut sum = 0u64;
        while cpu_ms() == before {
            sum = sum.wrapping_add((0..10_000u64).sum());
        }

        load.end_interval();
        assert!(cpu_ms() > before && load.percent() > 0 && sum > 0);
        assert!(memory().anonymous_bytes > 0 && machine_bytes() > memory().resident_bytes);
    }
}
