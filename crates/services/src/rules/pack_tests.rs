//! Runs a pack's test cases before it is deployed. They run as a [`Job`] in an empty in-memory database, for
//! one pack at a time.

use super::{RulesService, jobs::Job};
use anyhow::{Result, ensure};
use std::{sync::Arc, time::Duration};
use tollgate_analysis::Progress;
use tollgate_config::limits;
use tollgate_node::calls::schema_change::SchemaRejection;
use tollgate_registry::{Registry, pack_tests, schema_change::SchemaChange};
use tollgate_schema::catalog::PackDef;
use tollgate_sys::clock;

/// Maximum number of failures in an error message.
const REPORTED_MAX: usize = 10;

/// Fails unless the pack compiles and all of its test cases pass.
pub(super) async fn require_success(
    service: &Arc<RulesService>,
    pack: PackDef,
) -> Result<(), SchemaRejection> {
    static RUNNING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let permit = RUNNING.lock().await;
    let registry = service.router.registry();
    let outcome = Job::run_to_completion(service, move |job| {
        let _permit = permit;
        match SchemaChange::by_pack(&registry, &pack, 0) {
            Ok((change, _)) => run(job, &registry.bind(change.after().clone()), &pack).map(Ok),
            Err(error) => Ok(Err(error.into())),
        }
    });
    outcome.await.unwrap_or_else(|error| Err(SchemaRejection::TestsFailed(error.to_string())))
}

fn run(job: &mut Job, registry: &Registry, pack: &PackDef) -> Result<()> {
    // Count CPU time, so that the outcome does not depend on the load of the server.
    let (started, mut steps) = (clock::thread_time(), 0);
    let (time_max, steps_max) =
        (Duration::from_millis(limits::PACK_TESTS_MAX_MS), limits::PACK_TEST_STEPS_MAX);
    let outcomes = pack_tests::run_interruptibly(registry, pack, &mut || {
        steps += 1;
        if steps > steps_max || clock::thread_time() - started > time_max {
            return Err(format!(
                "the tests exceed the server's limit of {steps_max} events and rows or {} CPU seconds",
                time_max.as_secs()
            ));
        }
        job.step().map_err(|abort| abort.to_string())
    })?;
    let failures = Vec::from_iter(outcomes.iter().filter_map(|case| {
        Some(format!("\n  {:.100}: {:.200}: {:.500}", case.file, case.name, case.failure.as_ref()?))
    }));
    let listed = failures[..failures.len().min(REPORTED_MAX)].concat();
    ensure!(failures.is_empty(), "{} of {} test cases failed:{listed}", failures.len(), outcomes.len());
    Ok(())
}
