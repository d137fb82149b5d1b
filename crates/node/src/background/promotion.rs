//! Keeps a restored copy of a database silent until an operator promotes it.
//!
//! `tollgate restore` leaves a random ID in the data directory. The first leader stores it in the database,
//! where it reaches the members that join later. A promotion applies only to that ID, so a backup of a
//! promoted database awaits its own promotion when it is restored.

use super::Supervisor;
use crate::{
    calls::{
        CallError, forwarded,
        router::{AdmissionError, CallRouter},
        system::SystemCalls,
    },
    runtime::{directory, executors::Executors, replication::Replication},
};
use anyhow::{Context, Result};
use std::{path::Path, sync::Arc, time::Duration};
use tollgate_procedures::builtin::restores::{self, RestorePromote, RestoreRecord};

/// The explanation for operators.
pub const AWAITED: &str = "this restored copy sends no backups, exports, webhooks or import offsets until \
    you run `tollgate promote`";

/// The interval at which a follower updates its status.
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(1);

/// A node's knowledge of whether the database may reach the outside.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Promotion {
    /// This node has not been the leader. Its replica shows no reason to wait, but may be incomplete.
    #[default]
    Unknown,
    Awaited,
    /// The database was promoted, or never restored.
    Granted,
}

/// Determines whether a new leader may reach the outside. Call this before it serves.
///
/// # Errors
///
/// Fails if the restore of the data directory cannot be recorded.
pub async fn take_over(
    supervisor: &Supervisor,
    router: &CallRouter,
    executors: &Executors,
    data_dir: &Path,
) -> Result<()> {
    if let Some(id) = directory::restore_id(data_dir)?
        && executors.read(restores::PARTITION, restores::latest).await? != Some(id)
    {
        let record = SystemCalls::essential(router).run_with(Some(restores::PARTITION), RestoreRecord { id });
        record.await.context("cannot record that the database was restored")?;
    }

    if executors.read(restores::PARTITION, restores::awaits_promotion).await? {
        tracing::warn!("{AWAITED}");
        supervisor.set_promotion(Promotion::Awaited);
    } else {
        supervisor.set_promotion(Promotion::Granted);
    }

    Ok(())
}

/// Promotes the database on the leader, even while it rejects writes. Returns whether it was waiting.
///
/// # Errors
///
/// Fails if the promotion cannot be stored.
pub async fn promote(supervisor: Arc<Supervisor>, router: Arc<CallRouter>) -> Result<bool, CallError> {
    // Once the promotion is stored, the work must start even if the caller has disconnected.
    let task = tokio::spawn(forwarded::scope(forwarded::current(), async move {
        let calls = SystemCalls::essential(&router);
        let was_awaited = calls.run_with(Some(restores::PARTITION), RestorePromote {}).await?;
        supervisor.set_promotion(Promotion::Granted);

        if was_awaited {
            tracing::info!("this restored copy was promoted");
        }
        Ok::<_, CallError>(was_awaited)
    }));

    task.await.map_err(|_| AdmissionError::Stopping)?
}

/// Makes a follower report whether its replica awaits promotion. Returns when that can no longer be the case.
pub async fn follow(supervisor: Arc<Supervisor>, executors: Executors, replication: Replication) {
    while *supervisor.promotion.borrow() != Promotion::Granted {
        let read = executors.read(restores::PARTITION, restores::awaits_promotion);
        let Ok(is_awaited) = read.await else { return };

        // A leader's store also has changes that are not committed yet.
        if replication.leadership().leader_epoch.is_none() {
            supervisor.set_promotion(if is_awaited { Promotion::Awaited } else { Promotion::Unknown });
        }

        tokio::time::sleep(FOLLOWER_INTERVAL).await;
    }
}
