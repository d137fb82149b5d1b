//! Runs a pack's test cases before it is deployed. They run as a [`Job`] in an empty in-memory database, for
//! one pack at a time. The cases are then stored, so that later drafts can be tested too.

use super::{RulesService, jobs::Job};
use anyhow::Result;
use std::{sync::Arc, time::Duration};
use tollgate_analysis::Progress;
use tollgate_casework::decisions::RulesetFind;
use tollgate_config::limits;
use tollgate_node::{
    calls::{
        request::{Lane, acquire_slot},
        schema_change::{SchemaRejection, run_in_background},
        system,
    },
    settings::packs,
};
use tollgate_registry::{
    Registry,
    pack_tests::{self, CaseOutcome},
    schema_change::SchemaChange,
    stored_tests::{TESTS, TestsWrite},
};
use tollgate_rules::{TEST_SUFFIX, model::Ruleset};
use tollgate_schema::{catalog::PackDef, ddl};
use tollgate_sys::clock;

/// Maximum number of failures in an error message.
const REPORTED_MAX: usize = 10;

/// Fails unless the pack compiles and all of its test cases pass.
pub(super) async fn require_success(
    service: &Arc<RulesService>,
    pack: PackDef,
) -> Result<(), SchemaRejection> {
    let outcomes = outcomes(service, pack).await?;
    let failures: Vec<_> = outcomes
        .iter()
        .filter_map(|case| {
            Some(format!("\n  {:.100}: {:.200}: {:.500}", case.file, case.name, case.failure.as_ref()?))
        })
        .collect();
    if failures.is_empty() {
        return Ok(());
    }

    let listed = failures[..failures.len().min(REPORTED_MAX)].concat();
    Err(SchemaRejection::TestsFailed(format!(
        "{} of {} test cases failed:{listed}",
        failures.len(),
        outcomes.len()
    )))
}

/// Returns the outcome of each test case. Fails if the pack does not compile or its tests cannot run.
pub async fn outcomes(
    service: &Arc<RulesService>,
    pack: PackDef,
) -> Result<Vec<CaseOutcome>, SchemaRejection> {
    let slot = acquire_slot(Lane::Compile).await?;
    let registry = service.router.registry();
    let outcome = Job::run_to_completion(service, move |job| {
        let _slot = slot;
        match SchemaChange::by_pack(&registry, &pack, 0) {
            Ok((change, _)) => run(job, &registry.bind(change.after().clone()), &pack).map(Ok),
            Err(error) => Ok(Err(error.into())),
        }
    });

    outcome.await.unwrap_or_else(|error| Err(SchemaRejection::TestsFailed(error.to_string())))
}

fn run(job: &mut Job, registry: &Registry, pack: &PackDef) -> Result<Vec<CaseOutcome>> {
    // Count CPU time, so that the outcome does not depend on the load of the server.
    let started = clock::thread_time();
    let mut steps = 0;
    let time_max = Duration::from_millis(limits::PACK_TESTS_MAX_MS);
    let steps_max = limits::PACK_TEST_STEPS_MAX;

    let outcomes = pack_tests::run_interruptibly(registry, pack, &mut || {
        steps += 1;
        if steps > steps_max || clock::thread_time() - started > time_max {
            return Err(format!(
                "the tests exceed the server's limit of {steps_max} events and rows or {} CPU seconds",
                time_max.as_secs()
            ));
        }

        job.step().map_err(|abort| abort.to_string())
    });

    Ok(outcomes?)
}

/// Returns a copy of a pack with only its test files.
pub(super) fn tests_of(pack: &PackDef) -> PackDef {
    let files = pack.files.iter().filter(|(name, _)| name.ends_with(TEST_SUFFIX));
    PackDef { name: pack.name.clone(), files: files.cloned().collect() }
}

/// Stores the test files of a ruleset, if it has any. Returns a warning if that fails.
pub(super) async fn store(service: &RulesService, ruleset: Ruleset, tests: PackDef) -> Option<String> {
    if tests.files.is_empty() {
        return None;
    }

    let call = TestsWrite { ruleset: ruleset.0, ddl: ddl::pack_text(&tests) };
    let error = system::call(&service.router, Some(0), call).await.err()?;
    Some(format!("the test cases were not stored, so the console cannot run them: {error}"))
}

/// Returns the test files that came with a ruleset, or else those in the pack's startup directory.
pub async fn stored(
    service: &RulesService,
    pack: &str,
    ruleset: Ruleset,
) -> Result<Vec<(String, String)>, SchemaRejection> {
    let call = RulesetFind { pack: TESTS.to_owned(), ruleset: ruleset.0 };
    let stored = system::call(&service.router, Some(0), call).await?;
    let config = service.config.clone();
    let pack = pack.to_owned();

    let read = move || {
        if let Some(tests) = stored.and_then(|stored| stored.pack(&pack)) {
            return Ok(tests.files);
        }

        let mut directories = config.packs.iter().filter_map(|path| path.canonicalize().ok());
        let directory = directories.find(|path| packs::name_of(path) == pack);
        directory.map_or(Ok(Vec::new()), |path| packs::read(&path).map(|pack| tests_of(&pack).files))
    };

    run_in_background(read).await?.map_err(|error| SchemaRejection::TestsFailed(format!("{error:#}")))
}
