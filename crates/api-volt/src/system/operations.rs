//! The administrative procedures `@Quiesce`, `@SnapshotSave`, `@Pause` and `@Resume`.

use super::state::SystemState;
use crate::{
    SystemContext,
    system_tables::{ResultTables, snapshot_save},
};
use std::{sync::Arc, time::Duration};
use tollgate_config::limits;
use tollgate_node::{
    calls::{
        request::{Lane, RequestContext},
        volt::SystemError,
    },
    runtime::snapshot_thread::SnapshotFailure,
};
use tollgate_schema::codec::{ParamReader, status::Status};

/// Pauses or resumes writes. A pause lasts until writes are resumed or all nodes have stopped.
pub(super) fn pause(context: &SystemContext, pause: bool) {
    tracing::warn!(pause, "a client paused or resumed writes");
    context.replication.change(|consensus| {
        consensus.set_paused(pause);
        context.router.pause(pause);
    });
}

/// Waits until the change made by `pause` would survive a failover.
pub(super) async fn confirm_pause(context: &SystemContext, pause: bool) -> Result<ResultTables, SystemError> {
    match &context.cluster {
        Some(cluster) if !cluster.agree_on_pause(pause).await => {
            let text =
                "the outcome is unknown because the other nodes did not confirm the change; retry the call";
            Err(SystemError { status: Status::ResponseUnknown, text: text.to_string() })
        }
        _ => Ok(ResultTables::status_ok()),
    }
}

/// Waits until all acknowledged and in-flight transactions are committed and durable. This works by taking a
/// read snapshot of every partition, because a snapshot is returned only after the transactions in it are
/// durable.
pub(super) async fn quiesce(
    state: &Arc<SystemState>,
    request: &RequestContext,
) -> Result<ResultTables, SystemError> {
    let context = state.context.clone();
    let timeout = Duration::from_millis(limits::QUIESCE_MAX_MS);
    let outcome = request.run(Lane::Query, move || context.executors.freeze_all(timeout).map(drop)).await?;
    outcome.map_err(|error| unavailable(&error)).map(|()| ResultTables::status_ok())
}

/// Takes a snapshot and waits for it to complete. Snapshots are always written to the data directory, so a
/// call that names a destination fails. Its caller would otherwise rely on a backup that does not exist.
pub(super) async fn snapshot_save(
    state: &Arc<SystemState>,
    request: &RequestContext,
    params: &[u8],
) -> Result<ResultTables, SystemError> {
    if ParamReader::new(params).is_ok_and(|params| params.total() > 0) {
        let text = "@SnapshotSave cannot write to a path; use `tollgate backup`, or omit the parameters to \
                    write a snapshot to the data directory";
        return Err(SystemError { status: Status::GracefulFailure, text: text.to_string() });
    }

    let context = state.context.clone();
    let outcome = request.run(Lane::Query, move || context.snapshots.take()).await?;
    if let Err(error @ SnapshotFailure::Stopped) = outcome {
        return Err(unavailable(&error.into()));
    }

    let saved = snapshot_save::SnapshotOutcome { error: outcome.err().map(|error| error.to_string()) };
    Ok(snapshot_save::respond(state.context.identity.host_id(), &state.hostname, &saved))
}

fn unavailable(error: &anyhow::Error) -> SystemError {
    SystemError { status: Status::ServerUnavailable, text: format!("{error:#}") }
}
