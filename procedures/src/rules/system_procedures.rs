//! The system procedures of the rule engine.

use super::{
    analysis::erasure, decisions, deployments, labels, ledgers, links, lists, model::Policies, reviews,
    schedules, suppression, timers,
};
use crate::{abort::Abort, own_call::SystemCall, procedure::Procedure, transaction::MultiTx};

/// Returns the system procedures for decisions, lists and deployments.
pub(crate) fn own_procedures() -> Vec<Procedure> {
    decisions::procedures().into_iter().chain(lists::procedures()).chain(deployments::procedures()).collect()
}

pub(crate) fn policy_procedures(policies: &Policies) -> Vec<Procedure> {
    vec![
        with_policies(policies, labels::label),
        with_policies(policies, ledgers::statement).read_only(),
        with_policies(policies, ledgers::appeals).read_only(),
        with_policies(policies, ledgers::give),
        with_policies(policies, ledgers::dispute),
        with_policies(policies, suppression::suppress),
        with_policies(policies, suppression::list).read_only(),
        with_policies(policies, reviews::list).read_only(),
        with_policies(policies, reviews::work),
        with_policies(policies, timers::fire),
        with_policies(policies, schedules::step),
        with_policies(policies, schedules::record),
        with_policies(policies, links::find).read_only(),
        Procedure::own_everywhere(erasure::erase).that_frees(),
        Procedure::own_everywhere(erasure::erase_from_streams).that_frees(),
    ]
}

fn with_policies<C: SystemCall>(
    policies: &Policies,
    code: impl Fn(&Policies, &mut MultiTx<'_>, C) -> Result<C::Answer, Abort> + Send + Sync + 'static,
) -> Procedure {
    let policies = policies.clone();
    Procedure::own_everywhere(move |tx, call| code(&policies, tx, call))
}
