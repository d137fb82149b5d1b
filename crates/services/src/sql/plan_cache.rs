//! A bounded cache of plans by the text of their statement.
//!
//! It is shared by all sessions, so it also serves unnamed statements and those that a follower forwards.

use parking_lot::RwLock;
use rustc_hash::FxHashMap;
use std::sync::Arc;
use tollgate_sql::Datum;

/// The number of statements at which the cache is emptied. Applications have far fewer.
const STATEMENTS_MAX: usize = 256;

/// The number of plans for one statement. Some drivers choose an integer's type by its value.
const VARIANTS_MAX: usize = 16;

const TEXT_BYTES_MAX: usize = 2 << 10;

/// The total size of the values up to which a statement uses a cached plan.
pub(super) const VALUE_BYTES_MAX: usize = 16 << 10;

/// Returns whether a statement has parameters, and is small enough to be bound on a network thread.
pub(super) fn is_cacheable(text: &str, values: &[Datum]) -> bool {
    text.len() <= TEXT_BYTES_MAX
        && !values.is_empty()
        && values.iter().map(Datum::bytes).sum::<usize>() <= VALUE_BYTES_MAX
}

pub(super) struct PlanCache<T>(RwLock<FxHashMap<String, Vec<Arc<T>>>>);

impl<T> Default for PlanCache<T> {
    fn default() -> PlanCache<T> {
        PlanCache(RwLock::default())
    }
}

impl<T> PlanCache<T> {
    pub(super) fn get(&self, text: &str, is_match: impl Fn(&T) -> bool) -> Option<Arc<T>> {
        self.0.read().get(text)?.iter().find(|variant| is_match(variant)).cloned()
    }

    /// Stores a plan, and removes the statement's other plans that it `replaces`.
    pub(super) fn insert(&self, text: &str, plan: T, replaces: impl Fn(&T) -> bool) {
        let mut statements = self.0.write();
        if statements.len() == STATEMENTS_MAX && !statements.contains_key(text) {
            statements.clear();
        }

        let variants = statements.entry(text.to_owned()).or_default();
        variants.retain(|variant| !replaces(variant));
        variants.truncate(VARIANTS_MAX - 1);
        variants.insert(0, Arc::new(plan));
    }
}
