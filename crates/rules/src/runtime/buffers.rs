//! Memory that one decision leaves for the next. The allocator hands out its blocks in turn, so a dozen
//! allocations for each decision would sweep the processor's caches. No decision reads what another has left.

use super::stored_decision::IdentifiedDecision;
use crate::model::Texts;
use std::{borrow::Cow, cell::Cell, mem::take};
use tollgate_cel::Observations;
use tollgate_schema::value::Value;

/// Whoever takes one of them leaves an empty one, which does as well.
#[derive(Default)]
pub struct Buffers {
    pub(crate) event: Vec<Value>,
    /// Of the event that was judged last.
    pub(crate) seen: Observations,
    pub(crate) seen_bytes: Vec<u8>,
    /// It is empty.
    pub(crate) rules: Vec<Cow<'static, str>>,
    pub(crate) reasons: Texts,
    pub(crate) advice: Texts,
    /// For a cell that is put together.
    pub(crate) text: String,
}

thread_local! {
    static BUFFERS: Cell<Option<Box<Buffers>>> = const { Cell::new(None) };
    static KEY: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Buffers {
    /// Lends those of this thread.
    #[inline]
    pub fn with<T>(work: impl FnOnce(&mut Buffers) -> T) -> T {
        let mut buffers = BUFFERS.take().unwrap_or_default();
        let result = work(&mut buffers);
        BUFFERS.set(Some(buffers));
        result
    }

    /// Takes back what a decision has taken.
    #[inline]
    pub(crate) fn reclaim(&mut self, IdentifiedDecision { decision, .. }: &mut IdentifiedDecision<'_>) {
        let judgement = &mut decision.judgement;
        std::mem::swap(&mut self.event, &mut decision.event);
        std::mem::swap(&mut self.reasons, &mut judgement.reasons);
        std::mem::swap(&mut self.advice, &mut judgement.advice);
        if let Cow::Owned(seen) = &mut decision.seen {
            std::mem::swap(&mut self.seen_bytes, seen);
        }
        // The memory stays where it is; only the type forgets whose names were in it.
        judgement.rules.clear();
        self.rules = take(&mut judgement.rules).into_iter().map(|_| Cow::default()).collect();
    }
}

/// Lends an empty buffer for a key that is looked up.
#[inline]
pub(crate) fn with_key<T>(work: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    let mut key = KEY.take();
    key.clear();
    let result = work(&mut key);
    KEY.set(key);
    result
}
