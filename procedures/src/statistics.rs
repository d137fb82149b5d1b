//! Defers the in-memory statistics of policies until a transaction has succeeded. They cannot be rolled back,
//! so a transaction that fails or restarts must not have touched them.

use crate::transaction::Outcome;
use smallvec::SmallVec;
use std::sync::Arc;
use tollgate_schema::value::Value;

/// The statistics of a policy.
pub trait Statistics: Send + Sync {
    fn count(&self, decision: &CountedDecision);
}

/// The part of a decision that statistics need.
pub struct CountedDecision {
    pub outcome: Outcome,
    pub decided_us: i64,
    /// The indexes of the rules that matched.
    pub hits: SmallVec<u16, 8>,
    /// The key of the policy's first entity, if any rule matched.
    pub customer: Option<Value>,
}

/// Decisions that have not been counted yet. Reuse one value for consecutive transactions.
#[derive(Default)]
pub struct PendingStatistics {
    /// Retained between transactions, because all threads contend for a policy's reference count.
    policies: Vec<Arc<dyn Statistics>>,
    /// Each decision, with its index in `policies`.
    decisions: Vec<(usize, CountedDecision)>,
}

impl PendingStatistics {
    #[inline]
    pub fn push(&mut self, policy: &Arc<impl Statistics + 'static>, decision: CountedDecision) {
        let is_same = |known| std::ptr::addr_eq(Arc::as_ptr(known), Arc::as_ptr(policy));
        let index = self.policies.iter().position(is_same).unwrap_or_else(|| {
            self.policies.push(policy.clone());
            self.policies.len() - 1
        });

        self.decisions.push((index, decision));
    }

    /// Returns a savepoint for [`PendingStatistics::roll_back`].
    #[inline]
    pub fn mark(&self) -> usize {
        self.decisions.len()
    }

    /// Discards the decisions that were added after `mark`.
    #[inline]
    pub fn roll_back(&mut self, mark: usize) {
        self.decisions.truncate(mark);
    }

    /// Counts the decisions.
    #[inline]
    pub fn commit(&mut self) {
        for (index, decision) in &self.decisions {
            self.policies[*index].count(decision);
        }
        self.decisions.clear();
    }

    /// Discards all decisions and releases their policies.
    pub fn clear(&mut self) {
        self.decisions.clear();
        self.policies.clear();
    }
}
