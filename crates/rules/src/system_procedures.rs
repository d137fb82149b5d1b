//! The system procedures of the rule engine.

use crate::{
    deploy::deployments,
    event_reader::EventReaders,
    model::Policies,
    runtime::{labels, ledgers, lists, routing::key_footprint, schedules, suppression, timers, undeclared},
};
use tollgate_procedures::{
    Footprint, abort::Abort, procedure::Procedure, system_call::SystemCall, transaction::MultiTx,
};
use tollgate_schema::ring::Ring;

/// The constructors of a crate's system procedures. They let a registry bind procedures without depending on
/// the crate that defines them.
#[derive(Clone, Copy)]
pub struct ProcedureFactory {
    /// Whether the procedures include the decision indexer, for which expiry must wait.
    pub has_indexer: bool,
    /// Returns the procedures that are built once, and are available before the catalog is loaded.
    pub fixed: fn() -> Vec<Procedure>,
    /// Returns the procedures that are rebuilt whenever the catalog, and with it the policies, may change.
    pub for_policies: fn(&Policies, &EventReaders) -> Vec<Procedure>,
}

/// Returns the system procedures for lists and deployments.
pub fn system_procedures() -> Vec<Procedure> {
    lists::procedures().into_iter().chain(deployments::procedures()).collect()
}

/// Returns the system procedures that must be rebuilt when the deployed policies change.
pub fn policy_procedures(policies: &Policies) -> Vec<Procedure> {
    let declaring = policies.clone();
    vec![
        with_footprint(policies, labels::label, labels::footprint),
        with_footprint(policies, labels::label_one, |policies, ring, call| {
            labels::footprint(policies, ring, call.into())
        }),
        with_footprint(policies, ledgers::statement, |policies, ring, call| {
            call.holding.footprint(policies, ring)
        })
        .read_only(),
        with_policies(policies, ledgers::appeals).read_only(),
        with_footprint(policies, ledgers::add_points, |policies, ring, call| {
            call.holding.footprint(policies, ring)
        })
        .loading(),
        with_footprint(policies, ledgers::dispute, |policies, ring, call| {
            call.holding.footprint(policies, ring)
        }),
        with_footprint(policies, suppression::suppress, |policies, ring, call| {
            key_footprint(policies.find(&call.policy).ok()?.sources.entities.first()?, ring, &call.holder)
        }),
        with_policies(policies, suppression::list).read_only(),
        with_policies(policies, suppression::list_rules).read_only(),
        timers::due_procedure(policies),
        with_footprint(policies, timers::fire, |_, _, call| call.footprint()),
        with_policies(policies, schedules::step),
        with_policies(policies, schedules::record),
        with_policies(policies, undeclared::delete_list),
        Procedure::system(move |tx, call| undeclared::delete_ledger(&declaring, tx, call)),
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

/// The maximum size of a call that a network thread decodes to compute its footprint.
const FOOTPRINT_BYTES_MAX: usize = 2048;

/// Like [`with_policies`], but a small call starts with only the partitions that `footprint` returns.
pub fn with_footprint<C: SystemCall>(
    policies: &Policies,
    code: fn(&Policies, &mut MultiTx<'_>, C) -> Result<C::Answer, Abort>,
    footprint: fn(&Policies, &Ring, C) -> Option<Footprint>,
) -> Procedure {
    let routed = policies.clone();
    with_policies(policies, code).with_footprint(move |ring, parameters| {
        if parameters.len() > FOOTPRINT_BYTES_MAX {
            return None;
        }

        let call = C::read(&mut parameters.into())?;
        footprint(&routed, ring, call).filter(|footprint| !footprint.partitions.is_empty())
    })
}
