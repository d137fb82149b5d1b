//! A catalog with its compiled packs. Packs are compiled once and then shared by schema change validation,
//! lints and the procedure registry.

use crate::{
    CompiledPack, Diagnostic, Policies, Policy, compile,
    model_store::ModelSet,
    runtime::{decide, dry_run, labels},
};
use std::{ops::Deref, sync::Arc};
use tollgate_procedures::procedure::Procedure;
use tollgate_schema::catalog::{Catalog, PackDef};

/// A catalog and the result of compiling each of its packs. Cheap to clone.
#[derive(Clone)]
pub struct CompiledCatalog {
    catalog: Arc<Catalog>,
    /// One result per pack, in catalog order.
    packs: Arc<[Result<PackProcedures, Vec<Diagnostic>>]>,
    models: ModelSet,
}

impl CompiledCatalog {
    /// Returns the model files that the packs reference.
    pub fn models(&self) -> &ModelSet {
        &self.models
    }

    /// Returns the policies of all packs that compiled successfully.
    pub fn policies(&self) -> Policies {
        self.packs.iter().flatten().flat_map(|pack| pack.policies.iter().cloned()).collect()
    }

    /// Returns each pack with its compilation result.
    pub fn packs(&self) -> impl Iterator<Item = (&PackDef, &Result<PackProcedures, Vec<Diagnostic>>)> {
        debug_assert_eq!(self.catalog.packs.len(), self.packs.len(), "each pack has one result");
        self.catalog.packs.iter().zip(&self.packs[..])
    }
}

impl From<Arc<Catalog>> for CompiledCatalog {
    fn from(catalog: Arc<Catalog>) -> CompiledCatalog {
        let models = ModelSet::for_packs(&catalog.packs);
        let mut packs = Vec::from_iter(catalog.packs.iter().map(|pack| compile(&catalog, pack)));
        link_writers(packs.iter_mut().flatten().flat_map(|pack| &mut pack.policies));

        let packs = packs.into_iter().map(|pack| pack.map(with_procedures)).collect();
        CompiledCatalog { catalog, packs, models }
    }
}

impl Deref for CompiledCatalog {
    type Target = Arc<Catalog>;

    fn deref(&self) -> &Arc<Catalog> {
        &self.catalog
    }
}

/// The compiled policies and procedures of a pack.
pub struct PackProcedures {
    pub policies: Vec<Arc<Policy>>,
    /// Each procedure, with its policy if it is a decision or dry-run procedure.
    pub procedures: Vec<(Arc<Procedure>, Option<Arc<Policy>>)>,
    /// Compiler warnings.
    pub warnings: Vec<Diagnostic>,
}

impl PackProcedures {
    /// Formats the warnings for the server log.
    pub fn warning_lines(&self, pack: &PackDef) -> impl Iterator<Item = String> {
        self.warnings.iter().map(|warning| format!("pack {}, {warning}", pack.name))
    }
}

/// Compiles a pack and builds the procedures of its policies.
pub fn procedures(catalog: &Catalog, pack: &PackDef) -> Result<PackProcedures, Vec<Diagnostic>> {
    let mut compiled = compile(catalog, pack)?;
    link_writers(compiled.policies.iter_mut());
    Ok(with_procedures(compiled))
}

/// Tells each policy which of the others use the event IDs of its table.
fn link_writers<'a>(policies: impl Iterator<Item = &'a mut Policy>) {
    let mut writers = Vec::from_iter(policies.filter(|policy| policy.event.id.is_some()));
    let names =
        Vec::from_iter(writers.iter().map(|policy| (policy.event.table, policy.id.full_name.clone())));

    for policy in &mut writers {
        let others =
            names.iter().filter(|(table, name)| *table == policy.event.table && *name != policy.id.full_name);
        policy.other_writers = others.map(|(_, name)| name.clone()).collect();
    }
}

fn with_procedures(CompiledPack { policies, warnings, .. }: CompiledPack) -> PackProcedures {
    let policies: Vec<_> = policies.into_iter().map(Arc::new).collect();
    let standalone = policies.iter().filter(|policy| policy.stores_decisions());
    let procedures = standalone.flat_map(|policy| {
        let label = labels::label_procedure(policy).map(|procedure| (Arc::new(procedure), None));
        let decision = decide::decision_procedure(policy);
        let dry_run = dry_run::procedure(policy, &decision);
        let with_policy = |procedure| Some((Arc::new(procedure), Some(policy.clone())));
        [with_policy(decision), label, with_policy(dry_run)]
    });

    let procedures = procedures.flatten().collect();
    PackProcedures { policies, procedures, warnings }
}
