//! The node-wide pool for request memory: bodies and frames, their decoded forms, query working memory,
//! buffered results and encoded responses, across all ports and connections.
//!
//! Code reserves memory before it allocates, and keeps the [`Reservation`] next to the data. The capacity is
//! half the difference between `limits.memory_bytes` and the size of the stored data, so requests cannot push
//! a node to the point where it rejects writes. Three rules keep a node usable when memory is low:
//!
//! - The capacity has a lower bound, so a full node still runs the statements that free space.
//! - Large reservations cannot use the part set aside for small ones, and the smallest always succeed.
//! - Unauthenticated clients share a separate allowance, so they cannot starve authenticated ones.

use bytes::Bytes;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::Notify;

/// Minimum capacity of the request memory pool, so that a full node still runs statements that free space.
pub const REQUEST_MEMORY_BYTES_MIN: usize = 64 << 20;

/// Largest reservation that may use [`SMALL_REQUESTS_RESERVE_BYTES`].
pub const SMALL_REQUEST_BYTES_MAX: usize = 1 << 20;

/// Request memory set aside for small requests, so that large ones cannot starve them.
pub const SMALL_REQUESTS_RESERVE_BYTES: usize = 16 << 20;

/// Largest reservation that always succeeds: enough for a login, a health check or a payment. The limits on
/// connections bound the total.
pub const GUARANTEED_REQUEST_BYTES: usize = 16 << 10;

/// Request memory shared by all clients that have not authenticated.
pub const UNAUTHENTICATED_MEMORY_BYTES: usize = 16 << 20;

/// Time that a request waits for memory before it is rejected. Its socket is not read meanwhile.
pub const REQUEST_MEMORY_WAIT_MAX_MS: u64 = 10_000;

/// A handle to the node's request memory. Clones share the same pool.
#[derive(Clone, Debug)]
pub struct MemoryPool {
    limit_bytes: usize,
    authenticated: Arc<Account>,
    unauthenticated: Arc<Account>,
}

#[derive(Debug, Default)]
struct Account {
    capacity: AtomicUsize,
    /// Bytes beyond the capacity that only small reservations may use.
    small_reserve: usize,
    used: AtomicUsize,
    rejections: AtomicU64,
    released: Notify,
}

/// A reservation that the pool could not grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutOfMemory {
    /// Other requests hold the memory, so a retry may succeed.
    #[error(
        "out of request memory: this request needs {needed} bytes, and other requests are using the \
         {capacity} bytes available; retry later, or raise limits.memory_bytes"
    )]
    Busy { needed: usize, capacity: usize },
    /// The request would not fit even into an empty pool.
    #[error(
        "out of request memory: this request needs at least {needed} bytes, but only {capacity} bytes are \
         available for requests; send or select less data, or raise limits.memory_bytes"
    )]
    TooLarge { needed: usize, capacity: usize },
}

impl From<OutOfMemory> for std::io::Error {
    fn from(error: OutOfMemory) -> std::io::Error {
        std::io::Error::new(std::io::ErrorKind::OutOfMemory, error)
    }
}

impl MemoryPool {
    /// Creates the pool of a node whose effective memory limit is `limit_bytes`. 0 means unlimited.
    pub fn new(limit_bytes: u64) -> MemoryPool {
        let pool = MemoryPool {
            limit_bytes: usize::try_from(limit_bytes).ok().filter(|&bytes| bytes > 0).unwrap_or(usize::MAX),
            authenticated: Arc::new(Account {
                small_reserve: SMALL_REQUESTS_RESERVE_BYTES,
                ..Account::default()
            }),
            unauthenticated: Arc::new(Account {
                capacity: UNAUTHENTICATED_MEMORY_BYTES.into(),
                ..Account::default()
            }),
        };

        pool.update_capacity(0);
        pool
    }

    /// Adapts the capacity to the memory that the process uses now, requests included.
    pub fn update_capacity(&self, process_bytes: u64) {
        let data_bytes = usize::try_from(process_bytes).unwrap_or(usize::MAX).saturating_sub(self.used());
        let minimum = REQUEST_MEMORY_BYTES_MIN.max(self.limit_bytes / 16);
        let capacity = minimum.max(self.limit_bytes.saturating_sub(data_bytes) / 2);
        self.authenticated.capacity.store(capacity, Ordering::Relaxed);
        self.authenticated.released.notify_waiters();
    }

    /// Returns an empty reservation for an authenticated client.
    pub fn reservation(&self) -> Reservation {
        Reservation { account: self.authenticated.clone(), bytes: 0 }
    }

    /// Returns an empty reservation for a client that has not authenticated yet.
    pub fn unauthenticated_reservation(&self) -> Reservation {
        Reservation { account: self.unauthenticated.clone(), bytes: 0 }
    }

    /// Moves a reservation to the main pool once its client has authenticated.
    pub fn authenticate(&self, reservation: &mut Reservation) {
        if !Arc::ptr_eq(&reservation.account, &self.authenticated) {
            *reservation = self.force_reserve(reservation.bytes);
        }
    }

    /// Reserves `bytes` that are already allocated, even beyond the capacity.
    pub fn force_reserve(&self, bytes: usize) -> Reservation {
        let mut reservation = self.reservation();
        reservation.force_resize(bytes);
        reservation
    }

    /// Returns whether authenticated requests hold the whole capacity.
    pub fn is_exhausted(&self) -> bool {
        self.authenticated.used.load(Ordering::Relaxed) >= self.capacity()
    }

    /// Reserves `bytes` for an authenticated client.
    pub fn try_reserve(&self, bytes: usize) -> Result<Reservation, OutOfMemory> {
        let mut reservation = self.reservation();
        reservation.try_resize(bytes)?;
        Ok(reservation)
    }

    /// Returns the bytes that authenticated requests may hold together.
    pub fn capacity(&self) -> usize {
        self.authenticated.capacity.load(Ordering::Relaxed)
    }

    /// Returns the bytes that are reserved now.
    pub fn used(&self) -> usize {
        self.authenticated.used.load(Ordering::Relaxed) + self.unauthenticated.used.load(Ordering::Relaxed)
    }

    /// Returns the number of reservations rejected since the node started.
    pub fn rejections(&self) -> u64 {
        self.authenticated.rejections.load(Ordering::Relaxed)
            + self.unauthenticated.rejections.load(Ordering::Relaxed)
    }
}

/// Memory charged to the pool until this value is dropped.
///
/// Small reservations take precedence, so grow one reservation per request instead of making many. Each
/// change updates a shared counter: in a loop, grow in steps of some kilobytes.
#[derive(Debug)]
pub struct Reservation {
    account: Arc<Account>,
    bytes: usize,
}

impl Reservation {
    /// Returns the reserved size.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reserves `bytes` more. On failure, the reservation is unchanged.
    pub fn try_grow(&mut self, bytes: usize) -> Result<(), OutOfMemory> {
        self.try_resize(self.bytes.saturating_add(bytes))
    }

    /// Sets the reserved size. Shrinking always succeeds. On failure, the reservation is unchanged.
    pub fn try_resize(&mut self, bytes: usize) -> Result<(), OutOfMemory> {
        let outcome = self.acquire(bytes);
        if outcome.is_err() {
            self.account.rejections.fetch_add(1, Ordering::Relaxed);
        }
        outcome
    }

    /// Sets the reserved size, waiting up to [`REQUEST_MEMORY_WAIT_MAX_MS`] for other requests to finish.
    pub async fn resize(&mut self, bytes: usize) -> Result<(), OutOfMemory> {
        if self.acquire(bytes).is_ok() {
            return Ok(());
        }

        let account = self.account.clone();
        let wait = async {
            loop {
                let released = account.released.notified();
                let Err(OutOfMemory::Busy { .. }) = self.acquire(bytes) else { return };
                released.await;

                // Every finished request releases memory. Sleep so that thousands of waiters do not all retry
                // after each release.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };

        let _ = Box::pin(tokio::time::timeout(Duration::from_millis(REQUEST_MEMORY_WAIT_MAX_MS), wait)).await;
        self.try_resize(bytes)
    }

    /// Moves the reserved bytes into a new reservation, and leaves this one empty.
    pub fn take(&mut self) -> Reservation {
        Reservation { account: self.account.clone(), bytes: std::mem::take(&mut self.bytes) }
    }

    /// Keeps the reservation until the last clone or slice of the returned bytes is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        attach_guard(bytes, self)
    }

    /// Sets the reserved size even beyond the capacity. Use it for memory that is already allocated and
    /// cannot be discarded, such as the reply to a committed write.
    pub fn force_resize(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.account.used.fetch_add(bytes - self.bytes, Ordering::Relaxed);
        } else if bytes < self.bytes {
            self.account.used.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
            self.account.released.notify_waiters();
        }
        self.bytes = bytes;
    }

    fn acquire(&mut self, needed: usize) -> Result<(), OutOfMemory> {
        if needed <= self.bytes.max(GUARANTEED_REQUEST_BYTES) {
            self.force_resize(needed);
            return Ok(());
        }

        let capacity = self.account.capacity.load(Ordering::Relaxed);
        if needed > capacity {
            return Err(OutOfMemory::TooLarge { needed, capacity });
        }

        let reserve = if needed <= SMALL_REQUEST_BYTES_MAX { self.account.small_reserve } else { 0 };
        let grow =
            |used: usize| used.checked_add(needed - self.bytes).filter(|&sum| sum <= capacity + reserve);
        let grown = self.account.used.try_update(Ordering::Relaxed, Ordering::Relaxed, grow);
        grown.map_err(|_| OutOfMemory::Busy { needed, capacity })?;

        self.bytes = needed;
        Ok(())
    }
}

/// Keeps `guard` until the last clone or slice of the returned bytes is dropped.
pub fn attach_guard(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Owner<G> {
        bytes: Bytes,
        _guard: G,
    }

    impl<G> AsRef<[u8]> for Owner<G> {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }

    Bytes::from_owner(Owner { bytes, _guard: guard })
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.force_resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_follows_stored_data_but_not_requests() {
        let pool = MemoryPool::new(1000 << 20);
        let _request = pool.try_reserve(100 << 20).unwrap();
        pool.update_capacity(500 << 20);
        assert_eq!(pool.capacity(), 300 << 20);

        pool.update_capacity(2000 << 20);
        assert_eq!(pool.capacity(), REQUEST_MEMORY_BYTES_MIN);
    }

    #[test]
    fn large_requests_cannot_starve_small_ones() {
        let pool = MemoryPool::new(1);
        assert!(matches!(pool.try_reserve(pool.capacity() + 1), Err(OutOfMemory::TooLarge { .. })));

        let large = pool.try_reserve(pool.capacity()).unwrap();
        assert!(matches!(pool.try_reserve(SMALL_REQUEST_BYTES_MAX + 1), Err(OutOfMemory::Busy { .. })));

        let small: Vec<_> = std::iter::from_fn(|| pool.try_reserve(SMALL_REQUEST_BYTES_MAX).ok()).collect();
        assert_eq!(small.len(), SMALL_REQUESTS_RESERVE_BYTES / SMALL_REQUEST_BYTES_MAX);
        assert!(pool.try_reserve(GUARANTEED_REQUEST_BYTES).is_ok());

        drop((large, small));
        assert_eq!((pool.used(), pool.rejections()), (0, 3));
    }

    #[test]
    fn unauthenticated_clients_have_a_separate_allowance() {
        let pool = MemoryPool::new(1);
        let mut first = pool.unauthenticated_reservation();
        let mut second = pool.unauthenticated_reservation();
        first.try_grow(UNAUTHENTICATED_MEMORY_BYTES).unwrap();
        assert!(second.try_grow(1 << 20).is_err());
        assert!(pool.try_reserve(pool.capacity()).is_ok());

        pool.authenticate(&mut first);
        assert!(second.try_grow(1 << 20).is_ok());
        assert!(pool.try_reserve(pool.capacity()).is_err());
    }

    #[tokio::test]
    async fn waiting_request_gets_released_memory() {
        let pool = MemoryPool::new(1);
        let slice = pool.try_reserve(pool.capacity()).unwrap().attach(Bytes::from_static(b"ab")).slice(1..);
        assert!(pool.is_exhausted());

        let mut waiting = pool.reservation();
        let (outcome, ()) = tokio::join!(waiting.resize(2 << 20), async { drop(slice) });
        assert_eq!((outcome, pool.used()), (Ok(()), 2 << 20));
    }
}
