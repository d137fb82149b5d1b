//! What operators ask for: `@Quiesce`, `@SnapshotSave`, `@Pause`, `@Resume`.

use super::state::SystemState;
use crate::{
    SystemContext,
    system_tables::{ResultTables, snapshot_save},
};
use std::{sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_node::calls::volt::SystemError;
use tollgate_schema::codec::status::Status;

/// Refuses writes until [`pause`] is asked to admit them again, or all nodes have ended.
pub(super) fn pause(context: &SystemContext, pause: bool) {
    tracing::warn!(pause, "writes are paused or resumed by a client");
    context.replication.change(|consensus| consensus.set_paused(pause));
    context.router.pause(pause);
}

/// The answer to that, once a failover would not undo it.
pub(super) async fn confirm_pause(context: &SystemContext, pause: bool) -> Result<ResultTables, SystemError> {
    match &context.cluster {
        Some(cluster) if !cluster.agree_on_pause(pause).await => {
            let text = "the outcome is unknown: the other nodes have not confirmed it; please try again";
            Err(SystemError { status: Status::ResponseUnknown, text: text.to_string() })
        }
        _ => Ok(ResultTables::status_ok()),
    }
}

/// Waits until everything that was answered, or is on its way to be, is committed and durable: then views of
/// it can be had.
pub(super) async fn quiesce(front: &Arc<SystemState>) -> Result<ResultTables, SystemError> {
    let context = front.context.clone();
    let longest = Duration::from_millis(limits::QUIESCE_MAX_MS);
    let frozen =
        front.context.sql.slots.clone().run(move || context.executors.freeze_all(longest).map(drop)).await?;
    frozen.map_err(|error| unavailable(&error)).map(|()| ResultTables::status_ok())
}

/// Takes a snapshot now and waits for it, whatever the call says of where and how: the server knows its
/// directory.
pub(super) async fn snapshot_save(front: &Arc<SystemState>) -> Result<ResultTables, SystemError> {
    let context = front.context.clone();
    let taken = front.context.sql.slots.clone().run(move || context.snapshots.take()).await?;
    let saved = snapshot_save::Saved { error: taken.map_err(|error| unavailable(&error))?.err() };
    Ok(snapshot_save::answer(front.context.identity.host_id(), &front.hostname, &saved))
}

fn unavailable(error: &anyhow::Error) -> SystemError {
    SystemError { status: Status::ServerUnavailable, text: format!("{error:#}") }
}
