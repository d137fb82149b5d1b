//! The leader's task that groups the pending reviews of earlier releases into cases.

use super::RulesService;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;
use tollgate_casework::cases::{BackfillPosition, CasesBackfill, queues};
use tollgate_node::calls::{CallError, system};
use tollgate_sys::clock;

const TICK: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Backfills each queue once. Never returns.
pub(super) async fn run(service: &RulesService) {
    while service.change_control.require_upgrade_complete().is_err() {
        sleep(TICK).await;
    }
    let mut done = BTreeSet::new();
    loop {
        let next_change = service.schema_changes.next_change();
        let queue = queues(service.router.registry().policies())
            .map(|policy| policy.id.full_name.clone())
            .find(|queue| !done.contains(queue));
        let Some(queue) = queue else {
            next_change.await;
            continue;
        };
        while service.router.is_refusing() {
            sleep(TICK).await;
        }
        match backfill(service, &queue).await {
            Ok(()) => _ = done.insert(queue),
            Err(error) if error.is_temporary() => sleep(TICK).await,
            Err(error) => {
                tracing::warn!(queue, %error, "cannot group reviews into cases; will retry");
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn backfill(service: &RulesService, queue: &str) -> Result<(), CallError> {
    let mut next = Some(BackfillPosition::default());
    while let Some(position) = next {
        let (started, step) = (clock::now(), CasesBackfill { queue: queue.into(), position });
        next = system::call_on_executor(&service.router, None, step).await?;
        // Leave at least half of the time to clients.
        sleep(started.elapsed().min(TICK)).await;
    }
    Ok(())
}
