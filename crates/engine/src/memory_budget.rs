//! The memory that writes other than decisions may still take. The rest is reserved for decisions.
//!
//! The node measures its memory periodically. In between, transactions subtract their own growth, so that a
//! fast load cannot overshoot.

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed};
use tollgate_registry::registry::{ProcedureId, WriteClass};
use tollgate_storage::{Growth, GrowthLimit};

/// The growth up to which a transaction is not a bulk write.
const SMALL_BYTES_MAX: i64 = 32 << 10;

/// The part of the memory limit that must stay free, in percent, after a bulk write to resident tables.
const BULK_RESERVE_PERCENT: i64 = 25;
/// Likewise for a small load, such as one row or list entry. Stored procedures share this reserve.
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
    spare_bytes: AtomicUsize,
    /// The bytes that each stored procedure has taken from the reserve below [`LOAD_RESERVE_PERCENT`].
    shares: Mutex<FxHashMap<ProcedureId, i64>>,
}

impl Default for MemoryBudget {
    fn default() -> MemoryBudget {
        MemoryBudget {
            limit_bytes: AtomicI64::new(0),
            free_bytes: AtomicI64::new(i64::MAX),
            spare_bytes: AtomicUsize::new(usize::MAX),
            shares: Mutex::default(),
        }
    }
}

impl MemoryBudget {
    /// Sets the memory limit, and the part of it that is unused or that a flush can free.
    pub fn update(&self, limit_bytes: u64, free_bytes: u64) {
        self.limit_bytes.store(limit_bytes.try_into().unwrap_or(i64::MAX), Relaxed);
        self.free_bytes.store(free_bytes.try_into().unwrap_or(i64::MAX), Relaxed);

        // Rows expire and are deleted, so the shares shrink to the part of the reserve that is still in use.
        let used_bytes = (-self.above_reserve(LOAD_RESERVE_PERCENT)).max(0);
        let mut shares = self.shares.lock();
        let taken_bytes: i64 = shares.values().sum();
        if taken_bytes > used_bytes {
            let factor = used_bytes as f64 / taken_bytes as f64;
            shares.values_mut().for_each(|share| *share = (*share as f64 * factor) as i64);
            shares.retain(|_, share| *share > 0);
        }
    }

    /// Sets the result of [`MemoryBudget::spare_bytes`].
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

    /// Returns the limit on a full node. It lets a transaction insert a few rows before it deletes more.
    pub(crate) fn limit_when_full(&self) -> GrowthLimit {
        let bytes = 2 * SMALL_BYTES_MAX;
        GrowthLimit { resident_bytes: bytes, total_bytes: bytes, spare_bytes: self.spare_bytes() }
    }

    /// Returns the growth at which to stop a transaction early, or `None` if it need not be measured.
    #[inline]
    pub(crate) fn limit(&self) -> Option<GrowthLimit> {
        let bulk_bytes = self.above_reserve(BULK_RESERVE_PERCENT);
        let GrowthLimit { resident_bytes, total_bytes, spare_bytes } = self.limit_when_full();

        (bulk_bytes < AMPLE_BYTES).then(|| GrowthLimit {
            resident_bytes: resident_bytes.max(bulk_bytes / BYTES_PER_GROWTH_BYTE),
            total_bytes: if self.above_reserve(MOVABLE_RESERVE_PERCENT) < 0 { total_bytes } else { i64::MAX },
            spare_bytes,
        })
    }

    /// Returns whether a transaction may commit, and if so, subtracts its growth.
    pub(crate) fn spend(&self, procedure: ProcedureId, class: WriteClass, growth: Growth) -> bool {
        if growth.frees_space() && growth.resident_bytes <= 0 {
            return true;
        }
        if growth.total_bytes > SMALL_BYTES_MAX && self.above_reserve(MOVABLE_RESERVE_PERCENT) < 0 {
            return false;
        }
        if growth.resident_bytes <= 0 {
            return true;
        }

        let is_bulk = growth.resident_bytes > SMALL_BYTES_MAX;
        let reserve_percent = if is_bulk { BULK_RESERVE_PERCENT } else { LOAD_RESERVE_PERCENT };
        let bytes = growth.resident_bytes * BYTES_PER_GROWTH_BYTE;
        let fits = bytes <= self.above_reserve(reserve_percent)
            || !is_bulk && class == WriteClass::Procedure && self.take_share(procedure, bytes);
        if fits {
            self.free_bytes.fetch_sub(bytes, Relaxed);
        }

        fits
    }

    /// Takes `bytes` from the reserve, unless the procedure would then hold more of it than remains. Any
    /// procedure may be the one that decides payments, so only one that keeps adding data is stopped.
    #[cold]
    fn take_share(&self, procedure: ProcedureId, bytes: i64) -> bool {
        let reserve_bytes = self.limit_bytes.load(Relaxed) / 100 * LOAD_RESERVE_PERCENT;
        let mut shares = self.shares.lock();
        let remaining_bytes = reserve_bytes - shares.values().sum::<i64>() - bytes;

        let share = shares.entry(procedure).or_default();
        let fits = *share + bytes <= remaining_bytes;
        if fits {
            *share += bytes;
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
                let is_accepted = with_free_percent(free_percent).spend(0, class, growth);
                assert_eq!(is_accepted, position >= rejected, "{growth:?} with {free_percent}% free");
            }
        }
    }

    #[test]
    fn load_cannot_take_the_reserve_between_updates() {
        let budget = with_free_percent(45);
        assert!(!budget.spend(0, WriteClass::Load, resident(11 * MIB)) && !budget.is_low());

        assert_eq!((0..99).filter(|_| budget.spend(0, WriteClass::Load, resident(MIB))).count(), 10);
        assert!(budget.is_low() && budget.bulk_bytes() == 0);
    }

    #[test]
    fn procedure_takes_half_of_the_reserve_that_others_leave() {
        let budget = with_free_percent(15);
        let call = |procedure| budget.spend(procedure, WriteClass::Procedure, resident(8 << 10));
        let taken_kib = |procedure| 16 * (0..9999).filter(|_| call(procedure)).count();

        assert_eq!([taken_kib(1), taken_kib(2), taken_kib(1)], [7680, 3840, 0]);

        budget.update(100 << 20, 15 << 20);
        assert_eq!(taken_kib(1), 7680, "the rows have been deleted");
    }

    #[test]
    fn procedure_continues_while_its_rows_expire_or_memory_peaks() {
        let budget = with_free_percent(12);
        for round in 0..100 {
            assert!((0..100).all(|_| budget.spend(1, WriteClass::Procedure, resident(8 << 10))), "{round}");
            budget.update(100 << 20, if round % 10 == 0 { 0 } else { 12 << 20 });
        }
    }
}
