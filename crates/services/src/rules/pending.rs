//! Deployments that wait for indexes and entity copies. The leader fills the copies, and activates each
//! deployment when everything that its rules read is complete.

use super::{
    RulesService,
    deployment::{self, active_pack, active_ruleset},
};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};
use tollgate_node::{
    background::Work,
    calls::schema_change::{Backfill, SchemaRejection},
};
use tollgate_registry::{
    Registry,
    schema_change::{
        SchemaChange,
        builds::{Builds, PendingDeployment, Request},
    },
};
use tollgate_rules::{compile::shadow, deploy::deployments::DeploymentProgress};
use tollgate_schema::derived::BACKFILLS;
use tollgate_sys::clock;

/// The time for which a request waits for its activation before it reports the deployment as pending.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The interval between two readings of the progress.
const TICK: Duration = Duration::from_millis(250);

const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The time for which the node may reject writes before the builds are dropped to free their space.
const SHORTAGE_MAX: Duration = Duration::from_secs(5);

/// The number of attempts at an activation whose error may or may not be permanent.
const ATTEMPTS_MAX: u32 = 3;

/// The number of unsuccessful activations and the time of the last, by the request time of the deployment.
type Attempts = BTreeMap<i64, (u32, Instant)>;

/// Returns the pending or failed deployment of a pack.
pub async fn progress(
    service: &RulesService,
    pack: &str,
) -> Result<Option<DeploymentProgress>, SchemaRejection> {
    let builds = service.schema_changes.builds().await?;
    Ok(builds.find(pack).map(|pending| describe(service, &builds, pending)))
}

fn describe(service: &RulesService, builds: &Builds, pending: &PendingDeployment) -> DeploymentProgress {
    let mut progress = builds.describe(pending);
    if is_building(builds, pending) && !service.disk_tier.space.admits_builds() {
        progress.phase = "waiting for disk space".to_string();
    }

    progress
}

fn is_building(builds: &Builds, pending: &PendingDeployment) -> bool {
    pending.error.is_none() && !builds.is_ready(pending)
}

/// Removes the pending or failed deployment of a pack, and returns it.
pub async fn cancel(
    service: &RulesService,
    pack: &str,
) -> Result<Option<DeploymentProgress>, SchemaRejection> {
    let Some(pending) = progress(service, pack).await? else { return Ok(None) };
    apply(service, Request::Cancel { pack: pending.pack.clone() }).await?;

    if is_active(&service.router.registry(), &pending) {
        return Err(SchemaRejection::Conflict(format!(
            "ruleset {} is already active; roll back instead",
            pending.ruleset
        )));
    }

    tracing::info!(pack, ruleset = pending.ruleset, "pending deployment canceled");
    Ok(Some(pending))
}

async fn apply(service: &RulesService, request: Request) -> Result<(), SchemaRejection> {
    let plan = move |registry: &Registry, now_us| {
        Ok((SchemaChange::by_request(registry, request, now_us)?, Vec::new()))
    };
    service.schema_changes.apply_plan(plan).await.map(drop)
}

fn is_active(registry: &Registry, pending: &DeploymentProgress) -> bool {
    let Ok(pack) = active_pack(registry, &pending.pack) else { return false };
    let ruleset = if pending.is_shadow() {
        shadow::pack_of(pack).as_ref().map(tollgate_rules::ruleset)
    } else {
        Some(active_ruleset(registry, pack))
    };

    ruleset.is_some_and(|ruleset| ruleset.to_string() == pending.ruleset)
}

/// Waits a short time for a deployment. Returns its progress if it is still pending.
pub(super) async fn wait(
    service: &RulesService,
    pending: Option<DeploymentProgress>,
) -> Result<Option<DeploymentProgress>, SchemaRejection> {
    let Some(mut pending) = pending else { return Ok(None) };
    let started = clock::now();

    while started.elapsed() < WAIT_MAX {
        let next_change = service.schema_changes.next_change();
        match progress(service, &pending.pack).await {
            Ok(Some(current)) if current.ruleset == pending.ruleset => pending = current,
            Ok(_) => {
                service.schema_changes.settle().await;
                if is_active(&service.router.registry(), &pending) {
                    return Ok(None);
                }

                let reason =
                    format!("the deployment of ruleset {} was canceled or replaced", pending.ruleset);
                return Err(SchemaRejection::Conflict(reason));
            }
            // The deployment is stored, so the next leader continues it.
            Err(_) => break,
        }

        if let Some(error) = pending.error.take() {
            return Err(SchemaRejection::User(error));
        }
        let _ = timeout(TICK, next_change).await;
    }

    Ok(Some(pending))
}

/// Runs the builds and activations. Never returns.
pub(super) async fn run(service: &RulesService, work: Work) {
    let mut was_busy = false;
    let mut attempts = Attempts::new();
    let mut shortage_since = None;
    loop {
        let next_change = service.schema_changes.next_change();
        let is_short = was_busy && service.router.writes_refused().is_some();
        shortage_since = is_short.then(|| shortage_since.unwrap_or_else(clock::now));

        let outcome = if shortage_since.take_if(|since| since.elapsed() >= SHORTAGE_MAX).is_some() {
            abandon_builds(service).await
        } else {
            advance(service, &mut was_busy, &mut attempts).await
        };

        match outcome {
            Ok(()) => {
                work.succeeded();
                if !was_busy {
                    next_change.await;
                }
            }
            Err(SchemaRejection::Call(error)) if error.is_temporary() => sleep(TICK).await,
            Err(error) => {
                let _ = timeout(work.failed(error), next_change).await;
            }
        }
    }
}

/// Fails the deployments that are still building, so that decisions get their memory and disk space.
async fn abandon_builds(service: &RulesService) -> Result<(), SchemaRejection> {
    let Some(shortage) = service.router.writes_refused() else { return Ok(()) };
    let error = format!(
        "the new indexes and entity copies were dropped, because writes were rejected ({shortage}); free \
         space or add capacity, and deploy again"
    );

    let builds = service.schema_changes.builds().await?;
    for pending in builds.pending.iter().filter(|pending| is_building(&builds, pending)) {
        apply(service, Request::Fail { pending: pending.clone(), error: error.clone() }).await?;
        tracing::error!(pack = pending.pack, "the pending deployment failed: {error}");
    }

    Ok(())
}

/// Works for about one tick, and sets `was_busy` to whether there was anything to do or to wait for.
async fn advance(
    service: &RulesService,
    was_busy: &mut bool,
    attempts: &mut Attempts,
) -> Result<(), SchemaRejection> {
    if service.router.registry().catalog().find(BACKFILLS).is_none()
        && service.board.disk_tier.lock().files == 0
    {
        *was_busy = false;
        return Ok(());
    }

    let builds = service.schema_changes.builds().await?;
    *service.board.deployments.lock() =
        builds.pending.iter().map(|pending| describe(service, &builds, pending)).collect();

    // A member that was down during a build can be elected before it has caught up on it.
    let registry = service.router.registry();
    let is_blocked = builds.blocks_decisions(registry.catalog(), registry.policies());
    if is_blocked {
        service.schema_changes.hand_over_to_indexed();
    }

    let is_busy = is_blocked
        || !builds.backfills.is_empty()
        || builds.pending.iter().any(|pending| pending.error.is_none());
    match (std::mem::replace(was_busy, is_busy), is_busy) {
        (false, false) => return Ok(()),
        (false, true) => tracing::info!("building entity copies and indexes"),
        (true, false) => tracing::info!("entity copies are complete"),
        (true, true) => {}
    }

    attempts
        .retain(|requested_us, _| builds.pending.iter().any(|pending| pending.requested_us == *requested_us));
    if !service.router.is_refusing() {
        for pending in builds.pending.iter().filter(|pending| builds.is_ready(pending)) {
            activate(service, pending, attempts).await?;
        }
    }

    // Only a deployment can wait for space. Without one, the work is for the active rules or for expiry.
    let is_optional = builds.pending.iter().any(|pending| is_building(&builds, pending));
    let started = clock::now();
    while !service.router.is_refusing() && (!is_optional || service.disk_tier.space.admits_builds()) {
        match service.schema_changes.backfill().await? {
            // Leave at least half of the time to clients.
            Backfill::Advanced(held) => sleep(held).await,
            Backfill::Idle => break,
            Backfill::Impossible { copy, reason } => {
                tracing::error!("{reason}");
                for pending in &builds.pending {
                    if pending.needs_table(copy) {
                        apply(service, Request::Fail { pending: pending.clone(), error: reason.clone() })
                            .await?;
                    }
                }
                break;
            }
        }

        if started.elapsed() >= TICK {
            return Ok(());
        }
    }

    sleep(TICK.saturating_sub(started.elapsed())).await;
    Ok(())
}

/// Activates a deployment, or records why that has become impossible.
async fn activate(
    service: &RulesService,
    pending: &PendingDeployment,
    attempts: &mut Attempts,
) -> Result<(), SchemaRejection> {
    let count = match attempts.get(&pending.requested_us) {
        Some((_, last)) if last.elapsed() < RETRY_DELAY => return Ok(()),
        Some((count, _)) => count + 1,
        None => 1,
    };
    let Err(error) = deployment::resume(service, pending).await else { return Ok(()) };
    attempts.insert(pending.requested_us, (count, clock::now()));

    // Giving up drops the builds, which may have taken hours.
    let is_permanent = match &error {
        SchemaRejection::Change(_) => true,
        SchemaRejection::Call(error) if error.is_temporary() => false,
        _ => count >= ATTEMPTS_MAX,
    };
    if is_permanent {
        apply(service, Request::Fail { pending: pending.clone(), error: error.to_string() }).await?;
        tracing::error!(pack = pending.pack, "cannot activate the pending deployment: {error}");
    } else {
        tracing::warn!(pack = pending.pack, "cannot activate the pending deployment; will retry: {error}");
    }

    Ok(())
}
