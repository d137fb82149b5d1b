//! The supervisor of background work, such as tasks, imports, exports, backups, webhooks and maintenance.
//!
//! Each piece of work is registered under a [`WorkKind`], and gets a [`Work`] handle that runs it and records
//! its outcomes. The supervisor turns those into retry delays, log messages and the [`WorkStatus`] behind the
//! health check and the metrics. It also withholds work that reaches the outside until the database is known
//! not to be a restored copy that awaits [`promotion`].

mod backoff;
mod kind;
pub mod promotion;
mod rate_limiter;
mod status;
#[cfg(test)]
mod tests;
mod work;

pub use backoff::Backoff;
pub use kind::WorkKind;
pub use rate_limiter::RateLimiter;
pub use status::{WorkState, WorkStatus};
pub use work::Work;

use parking_lot::Mutex;
use promotion::Promotion;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};
use tokio::sync::watch;
use work::Group;

/// The registry of a node's background work.
#[derive(Debug, Default)]
pub struct Supervisor {
    groups: Mutex<BTreeMap<(WorkKind, String), Weak<Group>>>,
    promotion: watch::Sender<Promotion>,
}

impl Supervisor {
    /// Registers work, which is reported until its handle is dropped. Handles with the same kind and name are
    /// reported as one, which fails while any of them does.
    pub fn register(&self, kind: WorkKind, name: &str) -> Work {
        let mut groups = self.groups.lock();
        groups.retain(|_, group| group.strong_count() > 0);

        let slot = groups.entry((kind, name.to_string())).or_default();
        let group = slot.upgrade().unwrap_or_else(|| Group::new(kind, name, self.promotion.subscribe()));
        *slot = Arc::downgrade(&group);
        Work::new(group)
    }

    /// Returns the status of the work that a node in this role runs, ordered by kind and name.
    pub fn status(&self, is_leader: bool) -> Vec<WorkStatus> {
        let groups = Vec::from_iter(self.groups.lock().values().filter_map(Weak::upgrade));
        let statuses = groups.iter().map(|group| group.status());
        statuses.filter(|status| is_leader || status.kind.runs_on_followers()).collect()
    }

    /// Returns whether the database is a restored copy that has not been promoted.
    pub fn awaits_promotion(&self) -> bool {
        *self.promotion.borrow() == Promotion::Awaited
    }

    fn set_promotion(&self, next: Promotion) {
        // A promotion is final, so a read that started before it must not revert it.
        self.promotion.send_if_modified(|current| {
            *current != Promotion::Granted && std::mem::replace(current, next) != next
        });
    }
}
