//! Detects HTTP paths claimed by policies in different packs. The compiler detects conflicts within a pack.

use crate::{
    CompiledCatalog, PackError, Policy,
    compile::{
        definitions_of,
        diagnostic::{Diagnostic, Diagnostics},
    },
};
use tollgate_schema::catalog::{Catalog, PackDef};

/// Refuses a path that policies of two packs claim. Two that had it in the catalogue before go on: a server
/// has to start over the data of a version that let them.
pub fn check(before: &Catalog, after: &CompiledCatalog) -> Result<(), PackError> {
    let mut claims: Vec<(&str, &Policy)> = Vec::new();
    let compiled = after.packs().filter_map(|(_, compiled)| compiled.as_ref().ok());
    for policy in compiled.flat_map(|compiled| &compiled.policies) {
        let Some(path) = policy.trigger.http.as_ref().map(|http| http.path.as_str()) else { continue };
        let Some((_, other)) = claims.iter().find(|(claimed, _)| *claimed == path) else {
            claims.push((path, policy));
            continue;
        };
        let had_it = |policy: &Policy| {
            let pack = before.packs.iter().find(|pack| pack.name == policy.id.pack);
            pack.is_some_and(|pack| claim(pack, path, "").is_some())
        };
        let (owner, newcomer) = match (had_it(other), had_it(policy)) {
            (true, true) => continue,
            (false, true) => (&**policy, *other),
            _ => (*other, &**policy),
        };
        let message = format!(
            "policy {} of pack {} has the path {path} already: give policy {} of pack {} another one",
            owner.id.name, owner.id.pack, newcomer.id.name, newcomer.id.pack
        );
        let pack = after.packs.iter().find(|pack| pack.name == newcomer.id.pack);
        let found = pack.and_then(|pack| claim(pack, path, &message));
        let found = found.expect("its policy was compiled from it");
        return Err(PackError::Invalid { pack: newcomer.id.pack.clone(), found: vec![found] });
    }
    Ok(())
}

/// The error, where the pack claims the path; `None` if it does not.
fn claim(pack: &PackDef, path: &str, message: &str) -> Option<Diagnostic> {
    definitions_of(pack).find_map(|(file, text, definition)| {
        let claimed = definition.http?.path;
        let mut found = Vec::new();
        if claimed.get_ref() == path {
            Diagnostics::new(file, text, &mut found).error(claimed.span().start, message);
        }
        found.pop()
    })
}
