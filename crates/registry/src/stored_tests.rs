//! Stores the test cases of deployed and proposed rulesets in partition 0.
//!
//! They stay out of the catalog, so that a changed test in a startup directory does not redeploy its rules.

use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateRulesets},
    procedure::Procedure,
    system_call::system_call,
    transaction::Tx,
};

/// The pseudo pack name of test cases in `TOLLGATE_RULESETS`.
pub const TESTS: &str = "@tests";

system_call! {
    /// Replaces the test cases of a ruleset. `ddl` declares a pack that has only the test files.
    TestsWrite("@TestsWrite") -> () {
        ruleset: i64,
        ddl: String,
    }
}

pub(crate) fn procedures() -> [Procedure; 1] {
    [Procedure::system(write)]
}

fn write(tx: &mut Tx<'_>, TestsWrite { ruleset, ddl }: TestsWrite) -> Result<(), Abort> {
    let at = tx.now_us();
    tx.tollgate_rulesets().upsert(TollgateRulesets { pack: TESTS, ruleset, at, ddl: &ddl })?;
    Ok(())
}
