//! Shadow rules: a second version of a pack that evaluates every event alongside the active version. Its
//! result is stored with the decision, but it has no side effects.

use crate::{
    CompiledPack, Diagnostic, compile, is_attachment,
    model::{Policy, reads_other_partitions},
    runtime::guards,
};
use tollgate_schema::catalog::{Catalog, PackDef};

/// The name prefix of shadow files, which are stored in the active pack.
const PREFIX: &str = "@shadow/";
/// The name suffix of shadow files, which distinguishes their extensions from those of active files.
const SUFFIX: &str = "~";

/// Returns the shadow version of a pack, if it has one.
pub fn pack_of(pack: &PackDef) -> Option<PackDef> {
    let files = pack.files.iter().filter_map(|(name, text)| {
        Some((name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.to_string(), text.clone()))
    });

    // Without attachments, a shadow cannot have its own shadow, which bounds the recursion in `attach`.
    let files: Vec<_> = files.filter(|(name, _)| !is_attachment(name)).collect();
    (!files.is_empty()).then(|| PackDef { name: pack.name.clone(), files })
}

/// Returns a copy of the pack with `files` as its shadow. An empty slice removes the shadow.
pub fn with_shadow(pack: &PackDef, files: &[(String, String)]) -> PackDef {
    let active_files = pack.files.iter().filter(|(name, _)| !name.starts_with(PREFIX)).cloned();
    let mut files: Vec<_> = files
        .iter()
        .map(|(name, text)| (format!("{PREFIX}{name}{SUFFIX}"), text.clone()))
        .chain(active_files)
        .collect();
    files.sort_unstable();
    PackDef { name: pack.name.clone(), files }
}

/// Compiles the pack's shadow and attaches it to the policies. Returns the shadow's errors and mistakes.
pub(crate) fn attach(catalog: &Catalog, pack: &PackDef, policies: &mut [Policy]) -> Vec<Diagnostic> {
    let add_prefix = |found: Diagnostic| Diagnostic { file: format!("{PREFIX}{}", found.file), ..found };
    let Some(shadow_pack) = pack_of(pack) else { return Vec::new() };
    let CompiledPack { policies: shadows, warnings, .. } = match compile(catalog, &shadow_pack) {
        Ok(compiled) => compiled,
        Err(found) => return found.into_iter().map(add_prefix).collect(),
    };

    let error = |message| vec![Diagnostic::error_at(PREFIX, 1, 1, message)];
    for mut shadow in shadows.into_iter().filter(Policy::stores_decisions) {
        let Some(policy) =
            policies.iter_mut().find(|policy| policy.id.name == shadow.id.name && policy.stores_decisions())
        else {
            continue;
        };

        // The shadow reads the active policy's decoded event by position.
        if policy.event.table != shadow.event.table || policy.event.names != shadow.event.names {
            return error(format!(
                "shadow policy {} has different event columns than the active policy; deploy that change \
                 first",
                shadow.id.name
            ));
        }

        if let Some(columns) = shadow.event.changed_inputs(&policy.event) {
            return error(format!(
                "shadow policy {} computes {columns} differently, but it would see the active policy's \
                 values; deploy the change to [event.inputs] first",
                shadow.id.name
            ));
        }

        // The shadow runs in the transaction of the active policy, which must therefore cover its reads.
        policy.trigger.is_local &= !reads_other_partitions(&shadow.sources.entities, &shadow.logic.program);

        // A list that only the shadow declares is not stored, so lookups fall back to its initial entries.
        for list in shadow.sources.lists.iter_mut() {
            list.is_provisional = true;
        }

        // Demote these rules in the shadow too, because they would stay demoted if the shadow were deployed.
        for (rule, guard) in guards::demoted_in(&shadow.logic, policy) {
            shadow.logic.rules[rule].guard = Some(guard);
        }

        policy.shadow = Some(Box::new(shadow));
    }

    if policies.iter().all(|policy| policy.shadow.is_none()) {
        return error(
            "no shadow policy has the same name as an active policy that stores decisions".to_string(),
        );
    }

    warnings.into_iter().filter(|found| found.is_mistake).map(add_prefix).collect()
}

/// Returns whether a diagnostic refers to a shadow file.
pub(crate) fn is_shadow_diagnostic(found: &Diagnostic) -> bool {
    found.file.starts_with(PREFIX)
}
