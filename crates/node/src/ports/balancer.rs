//! Assigns connections to network threads by the least-connections method.
//!
//! Each port has its own balancer, so that idle connections to one port do not skew the load of another.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use tokio::{runtime::Handle, task::JoinHandle};

/// The network threads, and the number of one port's connections on each.
pub struct Balancer {
    /// The reference count of each runtime is its connection count plus one.
    runtimes: Vec<Arc<Handle>>,
    /// Rotates the choice among threads with equal counts.
    next: AtomicUsize,
}

/// The thread chosen for a connection. The connection counts toward its load until this value is dropped.
pub struct Assignment(Arc<Handle>);

impl Balancer {
    /// Creates a balancer whose first choice is thread `first`, modulo the number of threads.
    pub fn new(runtimes: &[Handle], first: usize) -> Balancer {
        Balancer { runtimes: runtimes.iter().cloned().map(Arc::new).collect(), next: first.into() }
    }

    /// Chooses the thread with the fewest connections.
    ///
    /// # Panics
    ///
    /// Panics if there are no threads.
    pub fn assign(&self) -> Assignment {
        let start = self.next.fetch_add(1, Ordering::Relaxed) % self.runtimes.len();
        let (before, after) = self.runtimes.split_at(start);
        let runtime = after.iter().chain(before).min_by_key(|runtime| Arc::strong_count(runtime));
        Assignment(runtime.expect("there is a network thread").clone())
    }
}

impl Assignment {
    /// Runs a task on the assigned thread, and passes the assignment on to it.
    pub fn spawn<F>(self, task: impl FnOnce(Assignment) -> F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Handle::clone(&self.0).spawn(task(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn short_connections_do_not_skew_long_ones() {
        for short_per_long in 0..8 {
            let balancer = Balancer::new(&vec![Handle::current(); 4], 5);
            let connect = |_| {
                for _ in 0..short_per_long {
                    drop(balancer.assign());
                }
                balancer.assign()
            };

            let long: Vec<_> = (0..12).map(connect).collect();
            for runtime in &balancer.runtimes {
                assert_eq!(long.iter().filter(|assigned| Arc::ptr_eq(&assigned.0, runtime)).count(), 3);
            }
        }
    }
}
