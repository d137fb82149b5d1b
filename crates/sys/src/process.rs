//! What the operating system says of this process and its machine: the one reader of `/proc`. What cannot be
//! read is 0, empty or missing.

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

/// Processor time used so far by all threads.
pub fn cpu_ms() -> Option<u64> {
    /// Linux counts processor time for user programs in hundredths of a second, on every machine.
    const MS_PER_TICK: u64 = 10;
    let text = fs::read_to_string("/proc/self/stat").ok()?;
    // The program's name, in parentheses, may have spaces of its own.
    let (_, fields) = text.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some((ticks()? + ticks()?) * MS_PER_TICK)
}

/// How busy the process keeps processors, interval after interval.
pub struct CpuLoad {
    /// When the interval that runs began, and the processor time used until then.
    begun: Mutex<(Instant, u64)>,
    percent: AtomicU64,
}

impl CpuLoad {
    /// Begins the first interval.
    pub fn start() -> CpuLoad {
        let begun = Mutex::new((clock::now(), cpu_ms().unwrap_or(0)));
        CpuLoad { begun, percent: AtomicU64::new(0) }
    }

    pub fn end_interval(&self) {
        let (now, now_ms) = (clock::now(), cpu_ms().unwrap_or(0));
        let (begun, begun_ms) = std::mem::replace(&mut *self.begun.lock(), (now, now_ms));
        let passed_ms = now.duration_since(begun).as_millis().max(1) as u64;
        self.percent.store(now_ms.saturating_sub(begun_ms) * 100 / passed_ms, Ordering::Relaxed);
    }

    /// Of one processor, over the last interval that has ended.
    pub fn percent(&self) -> u64 {
        self.percent.load(Ordering::Relaxed)
    }
}

/// Memory of the process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memory {
    pub resident_bytes: u64,
    /// The part of it that is no mapped file.
    pub own_bytes: u64,
}

pub fn memory() -> Memory {
    let text = fs::read_to_string("/proc/self/status").unwrap_or_default();
    Memory { resident_bytes: field_bytes(&text, "VmRSS:"), own_bytes: field_bytes(&text, "RssAnon:") }
}

/// Memory of the machine.
pub fn machine_bytes() -> u64 {
    field_bytes(&fs::read_to_string("/proc/meminfo").unwrap_or_default(), "MemTotal:")
}

/// Returns the lowest memory limit of the process's cgroup and its ancestors.
pub(crate) fn cgroup_memory_bytes() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let own = std::path::Path::new(groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or("/"));
    let files = own.ancestors().map(|group| format!("/sys/fs/cgroup{}/memory.max", group.display()));
    let files = files.chain(["/sys/fs/cgroup/memory/memory.limit_in_bytes".to_string()]);
    files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok()).min()
}

/// A line's value, which Linux gives in KiB.
fn field_bytes(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.and_then(|rest| rest.trim().trim_end_matches(" kB").trim().parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

/// Identifies the origin of the boot clock, if the system reports it.
pub fn boot_id() -> Option<String> {
    let namespace = fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default();
    Some(fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()? + &namespace)
}

/// How many files may be open.
pub fn open_files_max() -> u32 {
    let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
    line.and_then(|line| line.split_ascii_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// How many are.
pub fn open_files() -> Option<u32> {
    fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operating_system_answers() {
        let (max, open) = (open_files_max(), open_files().unwrap_or(0));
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
        assert!(memory().own_bytes > 0 && machine_bytes() > memory().resident_bytes);
    }
}
