//! A catalogue with what its packs are compiled to. They are compiled here, once, for all who need it then:
//! the check of a schema change, what is said of its rules, and the registry that runs them.

use crate::{
    CompiledPack, Diagnostic, Policies, Policy, compile,
    runtime::{decide, labels},
};
use std::{ops::Deref, sync::Arc};
use tollgate_procedures::procedure::Procedure;
use tollgate_schema::catalog::{Catalog, PackDef};

/// Cheap to clone.
#[derive(Clone)]
pub struct CompiledCatalog {
    catalog: Arc<Catalog>,
    /// In the catalogue's order; of a pack that can't run, all that was found.
    packs: Arc<[Result<PackProcedures, Vec<Diagnostic>>]>,
}

impl CompiledCatalog {
    /// Those of all packs that can run.
    pub fn policies(&self) -> Policies {
        self.packs.iter().flatten().flat_map(|pack| pack.policies.iter().cloned()).collect()
    }

    /// Its packs, each with what it gives a server.
    pub fn packs(&self) -> impl Iterator<Item = (&PackDef, &Result<PackProcedures, Vec<Diagnostic>>)> {
        self.catalog.packs.iter().zip(&self.packs[..])
    }
}

impl From<Arc<Catalog>> for CompiledCatalog {
    fn from(catalog: Arc<Catalog>) -> CompiledCatalog {
        let packs = catalog.packs.iter().map(|pack| procedures(&catalog, pack)).collect();
        CompiledCatalog { catalog, packs }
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
    /// Each procedure, with its policy if it is a decision procedure.
    pub procedures: Vec<(Arc<Procedure>, Option<Arc<Policy>>)>,
    /// Compiler warnings.
    pub warnings: Vec<Diagnostic>,
}

impl PackProcedures {
    /// Policies that compiled procedures ask, by the procedures' names.
    pub fn asked(&self) -> impl Iterator<Item = (String, Arc<Policy>)> {
        let asked = self.policies.iter().filter(|policy| policy.trigger.is_asked);
        asked.map(|policy| (policy.trigger.procedure.clone(), policy.clone()))
    }

    /// Its warnings as the server's log has them.
    pub fn warning_lines(&self, pack: &PackDef) -> impl Iterator<Item = String> {
        self.warnings.iter().map(|warning| format!("pack {}, {warning}", pack.name))
    }
}

/// Compiles a pack and builds the procedures of its policies.
pub fn procedures(catalog: &Catalog, pack: &PackDef) -> Result<PackProcedures, Vec<Diagnostic>> {
    let CompiledPack { policies, warnings, .. } = compile(catalog, pack)?;
    let policies: Vec<_> = policies.into_iter().map(Arc::new).collect();
    let own = policies.iter().filter(|policy| policy.keeps_decisions());
    let procedures = own.flat_map(|policy| {
        let label = labels::label_procedure(policy).map(|procedure| (Arc::new(procedure), None));
        [Some((Arc::new(decide::decision_procedure(policy)), Some(policy.clone()))), label]
    });
    let procedures = procedures.flatten().collect();
    Ok(PackProcedures { policies, procedures, warnings })
}
