//! The system procedures of the rule engine.

use crate::{
    deploy::deployments,
    model::Policies,
    runtime::{labels, ledgers, lists, schedules, suppression, timers},
};
use tollgate_procedures::{
    abort::Abort, procedure::Procedure, system_call::SystemCall, transaction::MultiTx,
};

/// Returns the system procedures for lists and deployments.
pub fn system_procedures() -> Vec<Procedure> {
    lists::procedures().into_iter().chain(deployments::procedures()).collect()
}

/// Returns the system procedures that must be rebuilt when the deployed policies change.
pub fn policy_procedures(policies: &Policies) -> Vec<Procedure> {
    vec![
        with_policies(policies, labels::label),
        with_policies(policies, ledgers::statement).read_only(),
        with_policies(policies, ledgers::appeals).read_only(),
        with_policies(policies, ledgers::give),
        with_policies(policies, ledgers::dispute),
        with_policies(policies, suppression::suppress),
        with_policies(policies, suppression::list).read_only(),
        with_policies(policies, timers::fire),
        with_policies(policies, schedules::step),
        with_policies(policies, schedules::record),
    ]
}

/// Builds a multi-partition system procedure that has access to the deployed policies.
pub fn with_policies<C: SystemCall>(
    policies: &Policies,
    code: impl Fn(&Policies, &mut MultiTx<'_>, C) -> Result<C::Answer, Abort> + Send + Sync + 'static,
) -> Procedure {
    let policies = policies.clone();
    Procedure::system_multi(move |tx, call| code(&policies, tx, call))
}
