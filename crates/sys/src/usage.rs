//! Memory and disk usage, and the thresholds at which a node rejects writes.

use crate::{allocator::HEAP, process};
use std::{
    ffi::CString,
    os::unix::ffi::OsStrExt,
    path::Path,
    sync::{LazyLock, atomic::Ordering::Relaxed},
};

/// A sample of memory and disk usage.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Resident memory that is not backed by a file. Mapped files, such as the WAL read at startup, are
    /// excluded because the kernel can reclaim their pages.
    pub anonymous_bytes: u64,
    pub disk_free_bytes: u64,
    /// Currently allocated heap memory.
    pub live_bytes: u64,
    /// The highest value of `live_bytes` so far.
    pub peak_bytes: u64,
    /// The size at which the kernel kills the process: the machine's memory, or its cgroup's limit.
    pub fatal_bytes: u64,
}

impl Usage {
    /// Returns the memory that counts against the limit: resident memory minus freed memory that is still
    /// resident. The deduction is capped, because fragmentation may prevent new data from reusing the freed
    /// memory.
    pub fn used_bytes(self, configured: u64) -> u64 {
        let limit = memory_max(self, configured);
        let freed = self.anonymous_bytes.min(self.peak_bytes).saturating_sub(self.live_bytes);
        self.anonymous_bytes - freed.min(self.margin_bytes(limit))
    }

    /// Returns the memory that the process can still take briefly, without rejecting writes or being killed.
    pub fn spare_bytes(self, limit: u64) -> u64 {
        let ceiling = (limit + self.margin_bytes(limit)).min(self.fatal_bytes);
        ceiling.saturating_sub(self.used_bytes(limit))
    }

    /// Returns how much larger than its limit the process may be.
    fn margin_bytes(self, limit: u64) -> u64 {
        limit.min(self.fatal_bytes.saturating_sub(limit) / 2)
    }
}

/// Returns the free disk space at which a node that rejects writes accepts them again.
pub fn disk_resume_bytes(disk_free_min: u64) -> u64 {
    disk_free_min.saturating_add(disk_free_min / 20)
}

/// Samples the current usage. Memory values that cannot be read are 0.
pub fn usage(data_dir: &Path) -> Usage {
    static CGROUP_BYTES: LazyLock<Option<u64>> = LazyLock::new(process::cgroup_memory_bytes);

    Usage {
        anonymous_bytes: process::memory().anonymous_bytes,
        disk_free_bytes: disk_free_bytes(data_dir),
        live_bytes: HEAP.live.load(Relaxed) as u64,
        peak_bytes: HEAP.peak.load(Relaxed) as u64,
        fatal_bytes: process::machine_bytes().min(CGROUP_BYTES.unwrap_or(u64::MAX)),
    }
}

/// Returns the free space in the file system that contains `path`, or `u64::MAX` if it is unknown.
#[allow(unsafe_code, reason = "the standard library has no call for free space")]
pub fn disk_free_bytes(path: &Path) -> u64 {
    let Ok(path) = CString::new(path.as_os_str().as_bytes()) else { return u64::MAX };
    // SAFETY: all zeros is a valid `statvfs`.
    let mut stats: libc::statvfs = unsafe { std::mem::zeroed() };

    // SAFETY: `path` is NUL-terminated, and the call writes only to `stats`.
    let result = unsafe { libc::statvfs(path.as_ptr(), &raw mut stats) };
    if result == 0 { stats.f_bavail.saturating_mul(stats.f_frsize) } else { u64::MAX }
}

/// Returns the memory limit: `configured`, or if that is 0, 80% of the memory of the machine or cgroup.
pub fn memory_max(usage: Usage, configured: u64) -> u64 {
    if configured == 0 { usage.fatal_bytes / 5 * 4 } else { configured }
}

/// Returns how much memory may be prefaulted without exceeding three quarters of the limit.
pub fn prefault_bytes_max(usage: Usage, configured: u64) -> u64 {
    (memory_max(usage, configured) / 4 * 3).saturating_sub(usage.anonymous_bytes)
}

/// Tolerates a peak above the memory limit, so that a large query or `DELETE` does not stop decisions.
#[derive(Default)]
pub struct PeakTolerance {
    checks_left: u32,
}

impl PeakTolerance {
    /// Number of checks for which a peak may outlast its request, which is two seconds.
    const CHECKS_MAX: u32 = 4;

    /// Returns the excess over `limit` that is tolerated now. `request_bytes` is the memory that running
    /// requests hold. Call it at each check.
    pub fn excess_bytes(&mut self, usage: Usage, limit: u64, request_bytes: u64, is_short: bool) -> u64 {
        let data_bytes = usage.used_bytes(limit).saturating_sub(request_bytes);
        self.checks_left = match (is_short, data_bytes > limit) {
            (true, _) => 0,
            (false, true) => self.checks_left.saturating_sub(1),
            (false, false) => Self::CHECKS_MAX + 1,
        };

        let margin_bytes = usage.margin_bytes(limit);
        let is_tolerated = self.checks_left > 0 && usage.anonymous_bytes <= limit + margin_bytes;
        if is_tolerated { margin_bytes } else { 0 }
    }
}

/// Hysteresis for a node at its memory limit.
///
/// When a node starts rejecting writes, their buffers are freed and memory usage drops. If the node then
/// accepted writes again, it would immediately exceed the limit. The freed buffers therefore count as used
/// for a while, unless the tables shrink.
#[derive(Default)]
pub struct WriteBuffers {
    checks: u32,
    peak_table_bytes: u64,
}

impl WriteBuffers {
    const BYTES_MAX: u64 = 32 << 20;
    /// Number of checks for which the buffers count as used, which is ten seconds.
    const CHECKS_MAX: u32 = 20;

    /// Returns whether a memory shortage continues although usage is below the limit. Call it at each check.
    pub fn would_refill(&mut self, is_short: bool, used_bytes: u64, limit: u64, table_bytes: u64) -> bool {
        if !is_short {
            *self = WriteBuffers::default();
            return false;
        }

        self.checks = self.checks.saturating_add(1);
        self.peak_table_bytes = self.peak_table_bytes.max(table_bytes);
        self.checks <= Self::CHECKS_MAX
            && table_bytes >= self.peak_table_bytes - self.peak_table_bytes / 100
            && used_bytes + Self::BYTES_MAX.min(limit / 4) > limit
    }
}

/// Returns the reason to reject writes, if memory or disk space is low. While `is_rejecting` is set, writes
/// resume only with 5% headroom, to avoid flapping.
pub fn write_rejection_reason(
    usage: Usage,
    memory_max: u64,
    disk_free_min: u64,
    is_rejecting: bool,
) -> Option<String> {
    let memory_max = self::memory_max(usage, memory_max);
    let memory_limit = if is_rejecting { memory_max - memory_max / 20 } else { memory_max };
    if memory_max > 0 && usage.used_bytes(memory_max) > memory_limit {
        let used = usage.used_bytes(memory_max) >> 20;
        return Some(format!("memory: {used} MiB used, the limit is {} MiB", memory_max >> 20));
    }

    let disk_limit = if is_rejecting { disk_resume_bytes(disk_free_min) } else { disk_free_min };
    if usage.disk_free_bytes < disk_limit {
        let free = usage.disk_free_bytes >> 20;
        return Some(format!("disk: {free} MiB free, the minimum is {} MiB", disk_free_min >> 20));
    }

    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn writes_are_rejected_before_memory_or_disk_runs_out() {
        let usage = |anonymous, free| Usage {
            anonymous_bytes: anonymous,
            fatal_bytes: 10 * GIB,
            disk_free_bytes: free,
            ..Usage::default()
        };

        assert_eq!(write_rejection_reason(usage(7 * GIB, 9 * GIB), 0, GIB, false), None);
        assert!(
            write_rejection_reason(usage(9 * GIB, 9 * GIB), 0, GIB, false)
                .is_some_and(|reason| reason.starts_with("memory: 9216 MiB"))
        );
        assert!(
            write_rejection_reason(usage(GIB, GIB / 2), 0, GIB, false)
                .is_some_and(|reason| reason.starts_with("disk: 512 MiB"))
        );
        assert!(write_rejection_reason(usage(2 * GIB, 9 * GIB), GIB, GIB, false).is_some());
    }

    #[test]
    fn writes_resume_only_with_headroom() {
        let usage = Usage { anonymous_bytes: 99, disk_free_bytes: GIB, ..Usage::default() };
        assert_eq!(write_rejection_reason(usage, 100, 0, false), None);
        assert!(write_rejection_reason(usage, 100, 0, true).is_some());
        assert_eq!(write_rejection_reason(Usage { anonymous_bytes: 90, ..usage }, 100, 0, true), None);
    }

    #[test]
    fn sampled_usage_is_plausible() {
        let usage = usage(Path::new("/"));
        assert!(
            usage.anonymous_bytes > 0
                && usage.fatal_bytes > usage.anonymous_bytes
                && usage.disk_free_bytes > 0
        );
        assert!(usage.disk_free_bytes < u64::MAX);
    }

    #[test]
    fn freed_memory_deduction_is_capped() {
        let full = Usage {
            anonymous_bytes: 104,
            live_bytes: 90,
            peak_bytes: 90,
            fatal_bytes: 900,
            ..Usage::default()
        };

        assert_eq!(full.used_bytes(100), 104);
        assert_eq!(Usage { live_bytes: 40, ..full }.used_bytes(100), 54);
        assert_eq!(Usage { live_bytes: 40, anonymous_bytes: 45, ..full }.used_bytes(100), 40);
        assert_eq!(Usage { live_bytes: 40, fatal_bytes: 124, ..full }.used_bytes(100), 92);
    }

    #[test]
    fn only_brief_peak_within_the_margin_is_tolerated() {
        let usage = |anonymous_bytes| Usage { anonymous_bytes, fatal_bytes: 140, ..Usage::default() };
        let mut peak = PeakTolerance::default();
        let mut excess = |used, requests| peak.excess_bytes(usage(used), 100, requests, false);

        assert_eq!(excess(110, 0), 0, "the node has started full");
        assert_eq!([95, 110, 110, 110, 110, 110].map(|used| excess(used, 0)), [20, 20, 20, 20, 20, 0]);
        assert!((0..99).all(|_| excess(110, 15) == 20));
        assert_eq!([excess(121, 30), peak.excess_bytes(usage(99), 100, 0, true)], [0, 0]);
        assert_eq!([95, 125].map(|used| usage(used).spare_bytes(100)), [25, 0]);
    }

    #[test]
    fn freed_write_buffers_end_shortage_after_delay() {
        let mut buffers = WriteBuffers::default();
        assert_eq!((0..99).filter(|_| buffers.would_refill(true, 90, 100, 50)).count(), 20);
        assert!(!buffers.would_refill(false, 90, 100, 50) && buffers.would_refill(true, 90, 100, 50));
        assert!(!buffers.would_refill(true, 70, 100, 50) && !buffers.would_refill(true, 90, 100, 40));
    }
}
