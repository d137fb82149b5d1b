//! Validates a pack against a registry without deploying it.

use super::{Registry, RegistryError};
use crate::{
    pack_tests,
    schema_change::{SchemaChange, SchemaChangeError},
};
use tollgate_rules::{Diagnostic, PackError, SCHEMA_FILE, compile::recovery, deploy::lints};
use tollgate_schema::{catalog::PackDef, ddl::DdlError};

/// Returns the registry that deploying `pack` would produce, and the pack's warnings.
///
/// # Errors
/// Returns all diagnostics if at least one of them is an error.
pub fn check_pack(
    registry: &Registry,
    pack: &PackDef,
) -> Result<(Registry, Vec<Diagnostic>), Vec<Diagnostic>> {
    let in_tests = pack_tests::errors(pack);
    let mut found = match check_deployment(registry, pack) {
        Ok(checked) if in_tests.is_empty() => return Ok(checked),
        Ok((_, found)) | Err(found) => found,
    };

    // If the tables are unknown, the policies have not been checked yet.
    let mut more = recovery::errors_without_schema(pack);
    more.retain(|error| !found.contains(error));
    found.extend(more.into_iter().chain(in_tests));
    Err(found)
}

fn check_deployment(
    registry: &Registry,
    pack: &PackDef,
) -> Result<(Registry, Vec<Diagnostic>), Vec<Diagnostic>> {
    match SchemaChange::by_pack(registry, pack, 0) {
        Ok((change, _)) => {
            let after = change.after();
            let compiled = after.packs().find(|(known, _)| known.name == pack.name);
            let compiled = compiled.expect("the change adds the pack").1.as_ref().map_err(Vec::clone)?;
            let mut found = compiled.warnings.clone();
            found.extend(lints::find(after, pack, &compiled.policies));
            Ok((registry.bind(after.clone()), found))
        }
        Err(SchemaChangeError::Registry(RegistryError::Pack(PackError::Invalid { found, .. }))) => Err(found),
        Err(SchemaChangeError::Ddl(DdlError { message, .. }) | SchemaChangeError::Declaration(message)) => {
            Err(vec![Diagnostic::error_at(SCHEMA_FILE, 1, 1, message)])
        }
        Err(SchemaChangeError::Registry(error)) => {
            Err(vec![Diagnostic::error_at(SCHEMA_FILE, 1, 1, error.to_string())])
        }
    }
}
