//! A catalogue with what its packs are compiled to. They are compiled here, once, for all who need it then:
//! the check of a schema change, what is said of its rules, and the registry that runs them.

use super::{Finding, PackProcedures, Policies, procedures};
use std::{ops::Deref, sync::Arc};
use tollgate_schema::catalog::{Catalog, PackDef};

/// Cheap to clone.
#[derive(Clone)]
pub struct CompiledCatalog {
    catalog: Arc<Catalog>,
    /// In the catalogue's order; of a pack that can't run, all that was found.
    packs: Arc<[Result<PackProcedures, Vec<Finding>>]>,
}

impl CompiledCatalog {
    /// Those of all packs that can run.
    pub fn policies(&self) -> Policies {
        self.packs.iter().flatten().flat_map(|pack| pack.policies.iter().cloned()).collect()
    }

    /// Its packs, each with what it gives a server.
    pub(crate) fn packs(&self) -> impl Iterator<Item = (&PackDef, &Result<PackProcedures, Vec<Finding>>)> {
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
