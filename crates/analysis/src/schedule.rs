//! Orders the entities of a scheduled run, in bounded memory.

use crate::{
    Scratch,
    spill::{Sorted, Sorter, id_key},
};
use std::rc::Rc;
use tollgate_procedures::abort::Abort;
use tollgate_rules::{Policy, decision_id, runtime::schedules};
use tollgate_storage::ReadSnapshot;

/// The distinct keys of the entities, ordered by their turn.
pub struct Turns(Sorted<3>);

impl Turns {
    /// Reads the keys. `pause` is called for each row.
    pub fn read(
        policy: &Policy,
        snapshots: &[ReadSnapshot],
        scratch: &Rc<dyn Scratch>,
        pause: &mut dyn FnMut(),
    ) -> Result<Turns, Abort> {
        let schedule = schedules::require_schedule(policy)?;
        let mut sorter = Sorter::new(scratch);
        let mut previous = None::<String>;

        schedules::visit_entity_keys(policy, snapshots, pause, &mut |key| {
            // The rows of a history are consecutive.
            if previous.as_deref() != Some(key) {
                let [high, low, turn] = id_key(&decision_id("", key), schedule.turn_us(0, key) as u64);
                sorter.insert([turn, high, low], &[key.as_bytes()]);
                previous = Some(key.to_string());
            }
        })?;

        Ok(Turns(sorter.finish()))
    }

    /// Counts the entities.
    pub fn count(&self) -> usize {
        self.0.iter().count()
    }

    /// Returns the keys in batches of about `size`.
    pub fn batches(&self, size: usize) -> impl Iterator<Item = Vec<String>> {
        let mut entries = self.0.iter().peekable();
        std::iter::from_fn(move || {
            let mut batch = Vec::new();
            let mut last = None;

            // Progress is recorded as a turn. If one were split, its second batch would be skipped as done.
            while let Some(([turn, ..], key)) =
                entries.next_if(|([turn, ..], _)| batch.len() < size || last == Some(*turn))
            {
                batch.push(String::from_utf8_lossy(&key).into_owned());
                last = Some(turn);
            }
            (!batch.is_empty()).then_some(batch)
        })
    }
}
