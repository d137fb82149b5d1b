//! The memory that writes other than decisions may still take. The rest is reserved for decisions.
//!
//! The node measures its memory periodically. In between, transactions subtract their own growth, so that a
//! fast load cannot overshoot.

use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed};
use tollgate_registry::registry::WriteClass;
use tollgate_storage::{Growth, GrowthLimit};

/// The growth up to which a transaction is not a bulk write.
const SMALL_BYTES_MAX: i64 = 32 << 10;

/// The part of the memory limit that must stay free, in percent, after a bulk write to resident tables.
const BULK_RESERVE_PERCENT: i64 = 25;
/// Likewise for a small load, such as one row or list entry.
const LOAD_RESERVE_PERCENT: i64 = 15;
/// Likewise for a bulk write whose rows can move to disk.
const MOVABLE_RESERVE_PERCENT: i64 = 10;
/// The free part below which memory is reported as low.
const LOW_PERCENT: i64 = 30;

/// The memory that a byte of growth takes until it has committed: once in its table, and once in the log.
const BYTES_PER_GROWTH_BYTE: i64 = 2;

/// The budget above which writes are not measured, because they cannot use it up before the next update.
const AMPLE_BYTES: i64 = 2 << 30;

/// The free memory of a node. It is unlimited until the first update.
pub struct MemoryBudget {
    limit_bytes: AtomicI64,
    free_bytes: AtomicI64,
    /// The memory left until the kernel kills the process.
    spare_bytes: AtomicUsize,
}

impl Default for MemoryBudget {
    fn default() -> MemoryBudget {
        MemoryBudget {
            limit_bytes: AtomicI64::new(0),
            free_bytes: AtomicI64::new(i64::MAX),
            spare_bytes: AtomicUsize::new(usize::MAX),
        }
    }
}

impl MemoryBudget {
    /// The limit on a full node. It lets a transaction insert a few rows before it deletes more.
    pub(crate) const WHEN_FULL: GrowthLimit =
        GrowthLimit { resident_bytes: 2 * SMALL_BYTES_MAX, total_bytes: 2 * SMALL_BYTES_MAX };

    /// Sets the memory limit, and the part of it that is unused or that a flush can free.
    pub fn update(&self, limit_bytes: u64, free_bytes: u64) {
        self.limit_bytes.store(limit_bytes.try_into().unwrap_or(i64::MAX), Relaxed);
        self.free_bytes.store(free_bytes.try_into().unwrap_or(i64::MAX), Relaxed);
    }

    /// Sets the memory that is left in the machine or cgroup.
    pub fn set_spare_bytes(&self, bytes: u64) {
        self.spare_bytes.store(bytes.try_into().unwrap_or(usize::MAX), Relaxed);
    }

    /// Returns the memory that a transaction can take briefly, even if it frees space in the end.
    pub fn spare_bytes(&self) -> usize {
        self.spare_bytes.load(Relaxed)
    }

    /// Returns the memory that bulk writes may still take.
    pub fn bulk_bytes(&self) -> u64 {
        self.above_reserve(BULK_RESERVE_PERCENT).max(0) as u64
    }

    /// Returns whether bulk writes are rejected, or soon will be.
    pub fn is_low(&self) -> bool {
        self.above_reserve(LOW_PERCENT) < 0
    }

    fn above_reserve(&self, percent: i64) -> i64 {
        self.free_bytes.load(Relaxed) - self.limit_bytes.load(Relaxed) / 100 * percent
    }

    /// Returns the growth at which to stop a transaction early, or `None` if it need not be measured.
    #[inline]
    pub(crate) fn limit(&self) -> Option<GrowthLimit> {
        let bulk_bytes = self.above_reserve(BULK_RESERVE_PERCENT);
        let GrowthLimit { resident_bytes, total_bytes } = Self::WHEN_FULL;

        (bulk_bytes < AMPLE_BYTES).then(|| GrowthLimit {
            resident_bytes: resident_bytes.max(bulk_bytes / BYTES_PER_GROWTH_BYTE),
            total_bytes: if self.above_reserve(MOVABLE_RESERVE_PERCENT) < 0 { total_bytes } else { i64::MAX },
        })
    }

    /// Returns whether a transaction may commit, and if so, subtracts its growth.
    pub(crate) fn spend(&self, class: WriteClass, growth: Growth) -> bool {
        if growth.frees_space() && growth.resident_bytes <= 0 {
            return true;
        }
        if growth.total_bytes > SMALL_BYTES_MAX && self.above_reserve(MOVABLE_RESERVE_PERCENT) < 0 {
            return false;
        }

        let reserve_percent = match class {
            _ if growth.resident_bytes > SMALL_BYTES_MAX => BULK_RESERVE_PERCENT,
            WriteClass::Load if growth.resident_bytes > 0 => LOAD_RESERVE_PERCENT,
            _ => return true,
        };

        let bytes = growth.resident_bytes * BYTES_PER_GROWTH_BYTE;
        let fits = bytes <= self.above_reserve(reserve_percent);
        if fits {
            self.free_bytes.fetch_sub(bytes, Relaxed);
        }

        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: i64 = 1 << 20;

    fn with_free_percent(percent: u64) -> MemoryBudget {
        let budget = MemoryBudget::default();
        budget.update(100 << 20, percent << 20);
        budget
    }

    fn resident(bytes: i64) -> Growth {
        Growth { resident_bytes: bytes, total_bytes: bytes, writes: 1 }
    }

    #[test]
    fn writes_are_rejected_in_order_as_memory_fills() {
        let writes = [
            (WriteClass::Procedure, resident(MIB)),
            (WriteClass::Load, resident(100)),
            (WriteClass::Load, Growth { resident_bytes: 0, ..resident(MIB) }),
            (WriteClass::Procedure, resident(100)),
            (WriteClass::Load, resident(0)),
            (WriteClass::Load, Growth { resident_bytes: -1, ..resident(MIB) }),
        ];

        for (free_percent, rejected) in [(30, 0), (25, 1), (15, 2), (9, 3), (0, 3)] {
            for (position, (class, growth)) in writes.into_iter().enumerate() {
                let is_accepted = with_free_percent(free_percent).spend(class, growth);
                assert_eq!(is_accepted, position >= rejected, "{growth:?} with {free_percent}% free");
            }
        }
    }

    #[test]
    fn load_cannot_take_the_reserve_between_updates() {
        let budget = with_free_percent(45);
        assert!(!budget.spend(WriteClass::Load, resident(11 * MIB)) && !budget.is_low());

        assert_eq!((0..99).filter(|_| budget.spend(WriteClass::Load, resident(MIB))).count(), 10);
        assert!(budget.is_low() && budget.bulk_bytes() == 0);
    }
}
