//! Keeps two copies of a database from exporting to one destination at the same time.
//!
//! A restored copy marks the batches that it does not know as undone, which is wrong if the original still
//! runs. An export therefore renews a *lease* in the destination, and waits for that of another copy to
//! expire. Copies then take turns, so each can undo exactly the batches that others wrote since its own.

use super::store::FileStore;
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tollgate_procedures::builtin::lake::{LakeState, Timeline};

/// The bounds of the interval between renewals, which is otherwise that between batches.
const INTERVAL_US_MIN: i64 = 200_000;
const INTERVAL_US_MAX: i64 = 60_000_000;

/// The time by which a lease outlasts two intervals.
const GRACE_US: i64 = 2_000_000;

/// The right to write the batches of one source.
#[derive(Serialize, Deserialize)]
struct Lease {
    holder: Timeline,
    /// The holder's last batch, which reveals a copy of its data directory that has the same timeline.
    last_batch: i64,
    expires_us: i64,
}

/// Returns the source that an export writes, and those whose batches it is about to undo.
fn sources(state: &LakeState) -> BTreeSet<&String> {
    let undone = state.undone.iter().filter(|_| state.owes_restore).map(|undone| &undone.source);
    undone.chain([&state.timeline.source]).collect()
}

/// Returns the sources that another copy of the database has leased since this one did.
///
/// # Errors
///
/// Fails if such a lease has not expired.
pub(super) fn lost_sources(store: &FileStore, state: &LakeState, now_us: i64) -> Result<Vec<String>> {
    let mut lost = Vec::new();
    for source in sources(state) {
        let Some(content) = store.read_lease(source)? else { continue };
        let lease: Lease = serde_json::from_slice(&content)
            .with_context(|| format!("the lease of {source} is corrupt; delete it from .leases"))?;
        if lease.holder == state.timeline && lease.last_batch <= state.last_batch {
            continue;
        }

        ensure!(
            lease.expires_us <= now_us,
            "another copy of this database exports to the destination; stop it and wait for its lease to \
             expire, or give this copy another destination"
        );
        lost.push(source.clone());
    }

    Ok(lost)
}

/// Writes the leases of an export whose batches are `every_us` apart. Returns the time of the next renewal.
pub(super) fn renew(store: &FileStore, state: &LakeState, every_us: i64, now_us: i64) -> Result<i64> {
    let interval_us = every_us.clamp(INTERVAL_US_MIN, INTERVAL_US_MAX);
    for source in sources(state) {
        // The lease of a former source only tells its database that it has been replaced.
        let expires_us =
            if *source == state.timeline.source { now_us + 2 * interval_us + GRACE_US } else { 0 };
        let lease = Lease { holder: state.timeline.clone(), last_batch: state.last_batch, expires_us };
        store.write_lease(source, &serde_json::to_vec(&lease)?)?;
    }

    Ok(now_us + interval_us)
}
