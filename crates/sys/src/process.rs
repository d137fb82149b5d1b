//! Process and machine statistics from `/proc`. A value that cannot be read is returned as 0, an empty string
//! or `None`.

use crate::clock;
use parking_lot::Mutex;
use std::{
    fs,
    path::Path,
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
    lowest_cgroup_limit(&fs::read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
}

/// Returns the lowest limit under `mount` for the lines of `/proc/self/cgroup`.
///
/// A container may have its own cgroup mounted as the root, while the lines still show the host's path. The
/// root is an ancestor of every path, so its limit is found in either case.
fn lowest_cgroup_limit(groups: &str, mount: &Path) -> Option<u64> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':'))
        else {
            continue;
        };

        // Version 2 names no controllers. It throttles a process above `memory.high` until it barely runs.
        let (root, names): (_, &[&str]) = match controllers {
            "" => (mount.to_path_buf(), &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (mount.join("memory"), &["memory.limit_in_bytes"])
            }
            _ => continue,
        };

        for ancestor in Path::new(group.trim_start_matches('/')).ancestors() {
            files.extend(names.iter().map(|name| root.join(ancestor).join(name)));
        }
    }

    files.into_iter().filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok()).min()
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
    fn lowest_limit_is_found_in_both_cgroup_versions() {
        let mount = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("memory.max", "max"),
            ("pod/memory.max", "500"),
            ("pod/app/memory.max", "700"),
            ("unit/memory.high", "300"),
            ("memory/memory.limit_in_bytes", "900"),
            ("memory/unit/memory.limit_in_bytes", "200"),
        ] {
            let path = mount.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{limit}\n")).unwrap();
        }

        for (groups, expected) in [
            ("0::/\n", None),
            ("0::/pod/app\n", Some(500)),
            ("0::/unit\n", Some(300)),
            ("5:cpu,cpuacct:/\n4:memory:/unit\n0::/\n", Some(200)),
            ("5:cpu:/unit\n4:memory:/docker/1a2b\n", Some(900)),
        ] {
            assert_eq!(lowest_cgroup_limit(groups, mount.path()), expected, "{groups}");
        }
    }

    #[test]
    fn proc_statistics_are_plausible() {
        let max = open_files_max();
        let open = open_files().unwrap_or(0);
        assert!(max >= open && open > 0, "{open} of {max}");
        assert!(!hostname().is_empty());

        let load = CpuLoad::start();
        let before = cpu_ms();
        while cpu_ms() == before {
            std::hint::black_box((0..10_000u64).sum::<u64>());
        }

        load.end_interval();
        assert!(cpu_ms() > before && load.percent() > 0);
        assert!(memory().anonymous_bytes > 0 && machine_bytes() > memory().resident_bytes);
    }
}
