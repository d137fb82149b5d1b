//! Admission control for the peer port.
//!
//! Each unauthenticated connection holds one of a fixed number of slots. When all slots are in use, a new
//! connection evicts the oldest connection from the address that holds the most. Handshakes run on a
//! dedicated thread, so a connection flood cannot delay heartbeats or calls.

use crate::ports::slots::network_of;
use parking_lot::Mutex;
use std::{cmp::Reverse, collections::BTreeMap, io, net::IpAddr, sync::Arc};
use tokio::{runtime::Handle, sync::oneshot, task::JoinSet};
use tollgate_config::limits;

/// The slots in use, by address and arrival number. Dropping a sender evicts its connection.
type Slots = BTreeMap<IpAddr, BTreeMap<u64, oneshot::Sender<()>>>;

pub(super) struct Admission {
    slots: Arc<Mutex<Slots>>,
    arrivals: u64,
    handshakes: Handle,
    _stop: oneshot::Sender<()>,
}

/// The slot of an unauthenticated connection.
pub struct Slot {
    slots: Arc<Mutex<Slots>>,
    address: IpAddr,
    number: u64,
    evicted: oneshot::Receiver<()>,
    handshakes: Handle,
}

impl Admission {
    /// Starts the handshake thread, which exits when the result is dropped.
    pub(super) fn start() -> io::Result<Admission> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let handshakes = runtime.handle().clone();
        let (_stop, stopped) = oneshot::channel();
        std::thread::Builder::new()
            .name("handshakes".to_string())
            .spawn(move || runtime.block_on(stopped))?;
        Ok(Admission { slots: Arc::default(), arrivals: 0, handshakes, _stop })
    }

    pub(super) fn admit(&mut self, address: IpAddr) -> Slot {
        self.arrivals += 1;
        let address = network_of(address);
        let number = self.arrivals;
        let (evict, evicted) = oneshot::channel();

        let mut slots = self.slots.lock();
        slots.entry(address).or_default().insert(number, evict);
        if slots.values().map(BTreeMap::len).sum::<usize>() > limits::PEER_HANDSHAKES_MAX {
            // Ties go against the address with the oldest connection, so a newcomer is not evicted at once.
            let busiest =
                slots.values_mut().max_by_key(|held| (held.len(), Reverse(held.keys().next().copied())));
            if let Some(busiest) = busiest {
                busiest.pop_first();
            }
        }

        Slot { slots: self.slots.clone(), address, number, evicted, handshakes: self.handshakes.clone() }
    }
}

impl Slot {
    /// Runs `work` until it completes or the connection is evicted.
    pub(super) async fn guard<T>(&mut self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        tokio::select! {
            biased;
            outcome = work => outcome,
            _ = &mut self.evicted => Err(io::Error::other("connection evicted before authentication")),
        }
    }

    /// Runs `handshake` on the handshake thread, and then releases the slot.
    pub(super) async fn authenticate<T: Send + 'static>(
        mut self,
        handshake: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        // Unlike a `JoinHandle`, a `JoinSet` aborts the handshake if the connection is evicted.
        let mut task = JoinSet::new();
        task.spawn_on(handshake, &self.handshakes);
        self.guard(async { task.join_next().await.expect("a task was spawned")? }).await
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut slots = self.slots.lock();
        let held = slots.entry(self.address).or_default();
        held.remove(&self.number);
        if held.is_empty() {
            slots.remove(&self.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot::error::TryRecvError;

    #[test]
    fn flood_evicts_oldest_connections_of_same_network() {
        let mut admission = Admission::start().unwrap();
        let mut slots = vec![admission.admit([10, 0, 0, 1].into())];
        let count = limits::PEER_HANDSHAKES_MAX as u16 + 2;
        slots.extend((0..count).map(|host| admission.admit([0x2001, 0, 0, 0, 0, 0, 0, host].into())));

        let evicted =
            (0..slots.len()).filter(|&index| slots[index].evicted.try_recv() == Err(TryRecvError::Closed));
        assert_eq!(Vec::from_iter(evicted), [1, 2, 3]);

        drop(slots);
        assert!(admission.slots.lock().is_empty());
    }
}
