//! Detects HTTP paths claimed by policies in different packs. The compiler detects conflicts within a pack.

use crate::{
    CompiledCatalog, PackError, Policy,
    compile::{
        definitions_of,
        diagnostic::{Diagnostic, Diagnostics},
    },
};
use tollgate_schema::catalog::{Catalog, PackDef};

/// Rejects a path that policies in two packs claim.
pub fn check(before: &Catalog, after: &CompiledCatalog) -> Result<(), PackError> {
    let mut claims: Vec<(&str, &Policy)> = Vec::new();
    let compiled = after.packs().filter_map(|(_, compiled)| compiled.as_ref().ok());
    for policy in compiled.flat_map(|compiled| &compiled.policies) {
        let Some(path) = policy.trigger.http.as_ref().map(|http| http.path.as_str()) else { continue };
        let Some((_, other)) = claims.iter().find(|(claimed, _)| *claimed == path) else {
            claims.push((path, policy));
            continue;
        };

        let had_path = |policy: &Policy| {
            let pack = before.packs.iter().find(|pack| pack.name == policy.id.pack);
            pack.is_some_and(|pack| error_at_path(pack, path, "").is_some())
        };

        // Blame the pack that did not have the path before this change.
        let (owner, newcomer) =
            if had_path(policy) && !had_path(other) { (&**policy, *other) } else { (*other, &**policy) };
        let message = format!(
            "policy {} of pack {} already uses path {path}; choose a different path for policy {} of pack \
             {}",
            owner.id.name, owner.id.pack, newcomer.id.name, newcomer.id.pack
        );

        let pack = after.packs.iter().find(|pack| pack.name == newcomer.id.pack);
        let found = pack.and_then(|pack| error_at_path(pack, path, &message));
        let found = found.expect("the policy was compiled from this pack");
        return Err(PackError::Invalid { pack: newcomer.id.pack.clone(), found: vec![found] });
    }

    Ok(())
}

/// Returns an error located where the pack declares `path`, or `None` if it does not.
fn error_at_path(pack: &PackDef, path: &str, message: &str) -> Option<Diagnostic> {
    definitions_of(pack).find_map(|(file, text, definition)| {
        let claimed = definition.http?.path;
        let mut found = Vec::new();
        if claimed.get_ref() == path {
            Diagnostics::new(file, text, &mut found).error(claimed.span().start, message);
        }

        found.pop()
    })
}
