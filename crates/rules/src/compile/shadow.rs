//! Rules in the *shadow*: another version of a pack, which judges every event beside the one in force. What
//! it would have done is kept with the decision. It is given no way to write.

use crate::{
    CompiledPack, Diagnostic, compile, is_attachment,
    model::{Policy, reads_elsewhere},
    runtime::guards,
};
use tollgate_schema::catalog::{Catalog, PackDef};

/// What the names of its files begin with, among those of the pack in force.
const PREFIX: &str = "@shadow/";
/// And what they end with, so that no version of the server takes them for policies in force.
const SUFFIX: &str = "~";

/// The pack that is in the shadow of this one.
pub fn pack_of(pack: &PackDef) -> Option<PackDef> {
    let files = pack.files.iter().filter_map(|(name, text)| {
        Some((name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.to_string(), text.clone()))
    });
    let files: Vec<_> = files.filter(|(name, _)| !is_attachment(name)).collect();
    (!files.is_empty()).then(|| PackDef { name: pack.name.clone(), files })
}

/// The pack with these files in its shadow; without any, it has none.
pub fn with(pack: &PackDef, files: &[(String, String)]) -> PackDef {
    let kept = pack.files.iter().filter(|(name, _)| !name.starts_with(PREFIX)).cloned();
    let mut files: Vec<_> = files
        .iter()
        .map(|(name, text)| (format!("{PREFIX}{name}{SUFFIX}"), text.clone()))
        .chain(kept)
        .collect();
    files.sort_unstable();
    PackDef { name: pack.name.clone(), files }
}

/// Gives the policies of a pack their shadows. The shadow's errors and mistakes are answered.
pub(crate) fn attach(catalog: &Catalog, pack: &PackDef, policies: &mut [Policy]) -> Vec<Diagnostic> {
    let of_shadow = |found: Diagnostic| Diagnostic { file: format!("{PREFIX}{}", found.file), ..found };
    let CompiledPack { policies: shadows, warnings, .. } = match pack_of(pack).map(|it| compile(catalog, &it))
    {
        None => return Vec::new(),
        Some(Ok(compiled)) => compiled,
        Some(Err(found)) => return found.into_iter().map(of_shadow).collect(),
    };
    let refusal = |message| vec![Diagnostic::of_file(PREFIX, 1, 1, message)];
    for mut shadow in shadows.into_iter().filter(Policy::keeps_decisions) {
        let Some(policy) =
            policies.iter_mut().find(|policy| policy.id.name == shadow.id.name && policy.keeps_decisions())
        else {
            continue;
        };
        if (policy.event.table, &policy.event.names) != (shadow.event.table, &shadow.event.names) {
            return refusal(format!(
                "{} would get other values than the policy in force does: deploy that change first",
                shadow.id.name
            ));
        }
        policy.trigger.is_local &= !reads_elsewhere(&shadow.sources.entities, &shadow.logic.program);
        shadow.sources.lists.iter_mut().for_each(|list| list.is_provisional = true);
        // Its deployment would leave them so.
        for (rule, guard) in guards::demoted_in(&shadow.logic, policy) {
            shadow.logic.rules[rule].guard = Some(guard);
        }
        policy.shadow = Some(Box::new(shadow));
    }
    if policies.iter().all(|policy| policy.shadow.is_none()) {
        return refusal(
            "none of its policies is called like one in force that keeps its decisions".to_string(),
        );
    }
    warnings.into_iter().filter(|found| found.is_mistake).map(of_shadow).collect()
}

/// Whether something was found in the shadow, and not in the pack in force.
pub(crate) fn is_about_it(found: &Diagnostic) -> bool {
    found.file.starts_with(PREFIX)
}
