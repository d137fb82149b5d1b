//! Thread-local buffers that are reused across decisions. Without them, each decision would make about a
//! dozen allocations. The allocator returns different blocks each time, which would evict useful data from
//! the CPU caches. Only capacity is reused, never contents.

use super::stored_decision::IdentifiedDecision;
use crate::model::Texts;
use std::{borrow::Cow, cell::Cell, mem::take};
use tollgate_cel::Observations;
use tollgate_schema::value::Value;

/// The reusable allocations of a decision. A field can be moved out at any time, because an empty replacement
/// works too.
#[derive(Default)]
pub struct Buffers {
    pub(crate) event: Vec<Value>,
    /// The observations of the most recently evaluated event.
    pub observations: Observations,
    pub(crate) observation_bytes: Vec<u8>,
    /// Always empty; only the capacity is reused.
    pub(crate) rules: Vec<Cow<'static, str>>,
    pub(crate) reasons: Texts,
    pub(crate) advice: Texts,
    /// Scratch space for formatting a cell.
    pub text: String,
}

thread_local! {
    static BUFFERS: Cell<Option<Box<Buffers>>> = const { Cell::new(None) };
    static KEY: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Buffers {
    /// Calls `work` with this thread's buffers.
    #[inline]
    pub fn with<T>(work: impl FnOnce(&mut Buffers) -> T) -> T {
        // The buffers are taken rather than borrowed, so a nested call gets fresh ones.
        let mut buffers = BUFFERS.take().unwrap_or_default();
        let result = work(&mut buffers);
        BUFFERS.set(Some(buffers));
        result
    }

    /// Recovers the buffers that were moved into a decision.
    #[inline]
    pub fn reclaim(&mut self, IdentifiedDecision { decision, .. }: &mut IdentifiedDecision<'_>) {
        let evaluation = &mut decision.evaluation;
        std::mem::swap(&mut self.event, &mut decision.event);
        std::mem::swap(&mut self.reasons, &mut evaluation.reasons);
        std::mem::swap(&mut self.advice, &mut evaluation.advice);

        if let Cow::Owned(observations) = &mut decision.observations {
            std::mem::swap(&mut self.observation_bytes, observations);
        }

        // Collecting in place keeps the allocation and changes only the element lifetime.
        evaluation.rules.clear();
        self.rules = take(&mut evaluation.rules).into_iter().map(|_| Cow::default()).collect();
    }
}

/// Calls `work` with an empty buffer for encoding a lookup key.
#[inline]
pub(crate) fn with_key<T>(work: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    let mut key = KEY.take();
    key.clear();
    let result = work(&mut key);
    KEY.set(key);
    result
}
