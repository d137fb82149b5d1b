//! Records the latest restore of the database, and whether an operator has promoted the restored copy.
//!
//! Each is the ID of a restore, stored as a counter. The database awaits promotion while the two differ.

use super::tables::{Tables, TollgateCounters};
use crate::{abort::Abort, procedure::Procedure, system_call::system_call, transaction::Tx};
use tollgate_storage::{Store, dynamic, typed::Access};

/// The partition that stores the IDs.
pub const PARTITION: u16 = 0;

const LATEST: &str = "latest restore";
const PROMOTED: &str = "promoted restore";

system_call! {
    /// Records that the database is a restored copy.
    RestoreRecord("@RestoreRecord") -> () {
        id: i64,
    }
}

system_call! {
    /// Promotes the restored copy, and returns whether it awaited that.
    RestorePromote("@RestorePromote") -> bool {}
}

pub(super) fn procedures() -> Vec<Procedure> {
    // A full node needs both: it cannot lead without the first, and its exports free space after the second.
    vec![Procedure::system(record).freeing_space(), Procedure::system(promote).freeing_space()]
}

fn read(store: &Store, name: &str) -> Option<i64> {
    let table = store.catalog().find("TOLLGATE_COUNTERS")?;
    let row = dynamic::find(store, table, &[name.into()]).expect("the name is a valid key")?;
    row[1].as_integer()
}

/// Returns the ID of the latest restore, if there was one.
pub fn latest(store: &Store) -> Option<i64> {
    read(store, LATEST)
}

/// Returns whether the database is a restored copy that has not been promoted.
pub fn awaits_promotion(store: &Store) -> bool {
    latest(store) != read(store, PROMOTED)
}

fn record(tx: &mut Tx<'_>, RestoreRecord { id }: RestoreRecord) -> Result<(), Abort> {
    tx.tollgate_counters().upsert(TollgateCounters { name: LATEST, next_number: id })?;
    Ok(())
}

fn promote(tx: &mut Tx<'_>, RestorePromote {}: RestorePromote) -> Result<bool, Abort> {
    let Some(id) = latest(tx.store()).filter(|_| awaits_promotion(tx.store())) else { return Ok(false) };
    tx.tollgate_counters().upsert(TollgateCounters { name: PROMOTED, next_number: id })?;
    Ok(true)
}
