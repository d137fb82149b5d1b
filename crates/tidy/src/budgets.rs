//! Rules for budgets: code cannot escape the limits of its request by starting with fresh ones.

use crate::{assert_no_violations, errors::product_sources};

/// Each way to obtain fresh limits, and the only places that may use it.
const CONSTRUCTORS: &[(&str, &[&str])] = &[
    // Front ends and background jobs.
    ("RequestContext::new(", &["crates/api-", "crates/server/src/"]),
    ("RequestContext::without_deadline(", &["crates/api-http/src/handlers.rs"]),
    // Handlers use `request::run_blocking`. These uses do I/O, free memory or encode a bounded result.
    (
        "spawn_blocking(",
        &[
            "crates/api-http-admin/src/admin.rs",
            "crates/api-http-admin/src/backup.rs",
            "crates/api-http/src/sql.rs",
            "crates/api-http/src/streams.rs",
            "crates/api-postgres/src/session/rows.rs",
            "crates/api-volt/src/system/stats.rs",
            "crates/backup/",
            "crates/import/src/lib.rs",
            "crates/node/",
            "crates/server/",
            "crates/services/src/status/snapshot_cache.rs",
            "crates/sys/",
        ],
    ),
    ("PlanBudget::new(", &["crates/scalar/src/budget.rs", "crates/services/src/sql/"]),
    // Definitions in the catalog must compile identically on every node, so they have only fixed limits.
    (
        "PlanBudget::default()",
        &[
            "crates/api-postgres/src/catalog/relations.rs",
            "crates/api-volt/src/system_tables/catalog/tables.rs",
            "crates/sql/src/constraints.rs",
            "procedures/src/sql.rs",
        ],
    ),
    // A single cast reports to the thread's meter instead.
    ("Budget::new(usize::MAX", &["crates/scalar/src/postgres/cast.rs"]),
    (
        "meter::install(",
        &[
            "crates/api-postgres/src/session/parameters.rs",
            "crates/engine/src/job.rs",
            "crates/node/src/calls/request/",
            "procedures/src/tasks.rs",
        ],
    ),
];

#[test]
fn only_designated_code_creates_budgets() {
    let mut violations = Vec::new();
    for source in product_sources() {
        let code = source.non_test_code();
        for (constructor, paths) in CONSTRUCTORS.iter().filter(|(_, paths)| !source.is_under(paths)) {
            if code.contains(constructor) {
                violations.push(format!("{}: `{constructor}` is reserved for {paths:?}", source.path));
            }
        }
    }

    assert_no_violations("use the budget of the current request", &violations);
}
