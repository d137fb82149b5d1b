//! A limit on the disk bandwidth of background work, which keeps the log's sync latency low.

use std::{
    io,
    time::{Duration, Instant},
};
use tollgate_sys::{clock, stop::StopSignal};

/// A limit on the average rate of one operation.
pub struct RateLimiter<'a> {
    bytes_per_second: u64,
    stop: &'a StopSignal,
    started: Instant,
    spent: u64,
    /// The time at which any wait ends, even if that exceeds the rate.
    pub deadline: Option<Instant>,
}

impl<'a> RateLimiter<'a> {
    /// Creates a limiter. A rate of 0 means unlimited.
    pub fn new(bytes_per_second: u64, stop: &'a StopSignal) -> RateLimiter<'a> {
        RateLimiter { bytes_per_second, stop, started: clock::now(), spent: 0, deadline: None }
    }

    /// Waits until the rate limit allows `bytes` more bytes.
    ///
    /// # Errors
    ///
    /// Fails without waiting once the stop signal is set, even if the rate is unlimited.
    pub fn spend(&mut self, bytes: u64) -> io::Result<()> {
        self.spent += bytes;
        let due_us = (u128::from(self.spent) * 1_000_000).checked_div(self.bytes_per_second.into());
        let due = self.started + Duration::from_micros(due_us.unwrap_or(0) as u64);
        if self.stop.wait_until(self.deadline.map_or(due, |deadline| deadline.min(due))) {
            return Err(io::Error::other("the node is shutting down"));
        }

        Ok(())
    }

    pub fn spent_bytes(&self) -> u64 {
        self.spent
    }
}
