//! Lets a transaction ask to run again once the unfinished totals and summaries of a partition are built.

use crate::Store;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tollgate_schema::catalog::TableId;

#[derive(Debug, Default)]
pub(crate) struct WindowWait {
    is_allowed: bool,
    is_requested: AtomicBool,
    suspended_until_us: i64,
}

impl Store {
    /// Returns whether [`Store::build_windows`] has work that is worth waiting for. That excludes the windows
    /// of late events, and summaries that did not fit in memory before.
    pub fn is_building_windows(&self) -> bool {
        (0..self.tables.len() as TableId).any(|id| self.table(id).totals.is_building())
    }

    /// Allows the next transaction to wait, unless waiting is suspended.
    #[inline]
    pub fn allow_window_wait(&mut self, now_us: i64) {
        self.window_wait.is_allowed = now_us >= self.window_wait.suspended_until_us;
    }

    pub fn suspend_window_waits(&mut self, until_us: i64) {
        self.window_wait.suspended_until_us = until_us;
    }

    /// Requests a wait, and returns whether the transaction will therefore be rolled back.
    pub fn request_window_wait(&self) -> bool {
        let is_granted = self.window_wait.is_allowed && self.is_building_windows();
        self.window_wait.is_requested.fetch_or(is_granted, Relaxed);
        is_granted
    }

    /// Returns whether the transaction that has just ended must wait.
    #[inline]
    pub fn take_window_wait(&mut self) -> bool {
        self.window_wait.is_allowed = false;
        std::mem::take(self.window_wait.is_requested.get_mut())
    }
}
