//! A bounded table of in-flight calls, used to match replies to calls by handle.

/// A fixed number of slots, each holding the state of one call. A handle contains the slot's generation in
/// its upper 32 bits and the slot's index in its lower 32 bits.
pub(crate) struct Slots<T> {
    slots: Vec<Slot<T>>,
    free: Vec<u32>,
}

struct Slot<T> {
    /// A counter incremented on each use, so that stale handles do not match.
    generation: u32,
    call: Option<T>,
}

/// Mask that keeps handles positive and well below those reserved for server push messages.
const GENERATION_MASK: u32 = 0x3fff_ffff;

impl<T> Slots<T> {
    pub(crate) fn new(window: u32) -> Slots<T> {
        assert!(window > 0, "the window must allow at least one call");
        let slots = (0..window).map(|_| Slot { generation: 0, call: None }).collect();
        Slots { slots, free: (0..window).rev().collect() }
    }

    /// Returns the number of in-flight calls.
    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Stores a call and returns its handle, or returns the call as an error if all slots are in use.
    pub(crate) fn put(&mut self, call: T) -> Result<i64, T> {
        let Some(index) = self.free.pop() else { return Err(call) };
        let slot = &mut self.slots[index as usize];
        slot.generation = (slot.generation + 1) & GENERATION_MASK;
        slot.call = Some(call);
        Ok(i64::from(slot.generation) << 32 | i64::from(index))
    }

    /// Removes and returns the call with this handle.
    pub(crate) fn take(&mut self, handle: i64) -> Option<T> {
        let index = handle as u32;
        let slot = self.slots.get_mut(index as usize)?;
        if handle >> 32 != i64::from(slot.generation) {
            return None;
        }

        let call = slot.call.take()?;
        self.free.push(index);
        Some(call)
    }

    /// Removes and returns all in-flight calls.
    pub(crate) fn take_all(&mut self) -> Vec<T> {
        let mut calls = Vec::new();
        for (index, slot) in self.slots.iter_mut().enumerate() {
            if let Some(call) = slot.call.take() {
                calls.push(call);
                self.free.push(index as u32);
            }
        }

        calls
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use rustc_hash::FxHashMap;

    #[test]
    fn matches_hash_map_model() {
        let mut rng = SmallRng::seed_from_u64(3);
        let mut slots = Slots::new(16);
        let mut model = FxHashMap::default();
        let mut completed = Vec::new();

        for call in 0..20_000 {
            if rng.random_bool(0.5) {
                match slots.put(call) {
                    Ok(handle) => assert_eq!(model.insert(handle, call), None),
                    Err(back) => assert_eq!((back, model.len()), (call, 16)),
                }
            } else if let Some(&handle) = model.keys().nth(rng.random_range(0..16)) {
                assert_eq!(slots.take(handle), model.remove(&handle));
                completed.push(handle);
            }

            if let Some(&handle) = completed.get(rng.random_range(0..completed.len().max(1))) {
                assert_eq!(slots.take(handle), None, "a handle is valid only once");
            }
            assert_eq!(slots.len(), model.len());
        }

        let mut left = slots.take_all();
        left.sort_unstable();
        let mut expected: Vec<i32> = model.into_values().collect();
        expected.sort_unstable();
        assert_eq!(left, expected);
        assert_eq!(slots.len(), 0);
    }

    #[test]
    fn invalid_handles_match_nothing() {
        let mut slots = Slots::new(2);
        let handle = slots.put('a').unwrap();
        for wrong in [handle + 1, handle ^ (1 << 32), -1, i64::MAX, i64::MIN, 0] {
            assert_eq!(slots.take(wrong), None);
        }

        assert_eq!(slots.take(handle), Some('a'));
    }
}
