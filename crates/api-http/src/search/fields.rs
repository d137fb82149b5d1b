//! Validates and authorizes the fields that a search filters or groups by.

use super::parameters::{invalid, selected};
use crate::{HttpContext, error::Result};
use std::collections::BTreeSet;
use tollgate_casework::{
    decisions::RulesetsList,
    search::{
        fields::{Condition, Field, FieldFilter, PolicyScope},
        filter::Filter,
    },
};
use tollgate_node::{calls::system, security::Caller};
use tollgate_registry::{Registry, privileges::Permission};
use tollgate_rules::{Policy, PolicyName, masking, model::Ruleset};
use tollgate_schema::suggest::did_you_mean;

/// Returns the field filter for the policies that `filter` selects, or `None` if no field is named.
pub(super) fn resolve(
    context: &HttpContext,
    caller: &Caller,
    filter: &Filter,
    conditions: Option<&str>,
    group_by: Option<&str>,
) -> Result<Option<FieldFilter>> {
    let conditions = conditions.map(Condition::parse_list).transpose();
    let conditions = conditions.map_err(|error| invalid("where", error))?.unwrap_or_default();
    let mut named = Vec::from_iter(conditions.iter().map(|condition| ("where", condition.field.as_str())));
    named.extend(group_by.map(|name| ("by", name)));
    if named.is_empty() {
        return Ok(None);
    }

    let registry = context.router.registry();
    let names = Vec::from_iter(named.iter().map(|(_, name)| *name));
    let mut scopes = Vec::new();
    for policy in policies_with_fields(&registry, filter, &named)? {
        check_values(context, &registry, policy, &conditions)?;

        let full_name = &policy.id.full_name;
        let is_personal = |name: &&str| masking::is_personal_field(registry.mask_context(), policy, name);
        for name in names.iter().copied().filter(is_personal) {
            caller.require(Permission::Personal, format_args!("search {full_name} by {name}"))?;
            caller.audit_personal_read(format_args!("decisions of {full_name} by {name}"));
        }

        scopes.push(scope_of(policy));
    }

    Ok(Some(FieldFilter { conditions, group_by: group_by.map(String::from), scopes }))
}

/// Excludes from a search the policy versions that mask one of its fields, or its entity's key.
pub(super) async fn exclude_masked_versions(
    context: &HttpContext,
    caller: &Caller,
    filter: &mut Filter,
    warnings: &mut Vec<String>,
) -> Result<()> {
    let registry = context.router.registry();
    let has_fields = filter.fields.is_some();
    if !has_fields && filter.entity.is_some() {
        let scopes = selected(&registry, filter).map(|policy| scope_of(policy)).collect();
        filter.fields = Some(FieldFilter { conditions: Vec::new(), group_by: None, scopes });
    }

    let Some(FieldFilter { conditions, group_by, scopes }) = &mut filter.fields else { return Ok(()) };
    for scope in &mut *scopes {
        let Some(policy) = registry.policies().get(&scope.pack, &scope.policy) else { continue };
        let keys = filter.entity.iter().flat_map(|entity| entity.keys(policy));
        let keys = keys.map(|(index, _)| &policy.event.names[policy.sources.entities[index].value]);
        let names = conditions.iter().map(|condition| &condition.field).chain(&*group_by).chain(keys);
        let names = Vec::from_iter(BTreeSet::from_iter(names.map(String::as_str)));

        if names.is_empty() {
            continue;
        }

        scope.rulesets = readable_rulesets(context, &registry, caller, policy, &names).await?;
        if scope.rulesets.is_some() {
            warnings.push(format!(
                "decisions by earlier versions of {} are omitted: searching them by {} requires the PERSONAL \
                 permission",
                policy.id.full_name,
                names.join(", ")
            ));
        }
    }

    if !has_fields && scopes.iter().all(|scope| scope.rulesets.is_none()) {
        filter.fields = None;
    }
    Ok(())
}

fn scope_of(policy: &Policy) -> PolicyScope {
    let PolicyName { pack, policy } = policy.into();
    PolicyScope { pack, policy, rulesets: None }
}

/// Returns the selected policies that have all fields. Each field is given with the parameter that names it.
fn policies_with_fields<'a>(
    registry: &'a Registry,
    filter: &'a Filter,
    named: &[(&str, &str)],
) -> Result<Vec<&'a Policy>> {
    let catalog = registry.catalog();
    let mut policies = Vec::from_iter(selected(registry, filter).map(|policy| &**policy));

    for (index, (parameter, name)) in named.iter().enumerate() {
        let known = Vec::from_iter(policies.iter().flat_map(|policy| Field::all(policy, catalog)));
        policies.retain(|policy| Field::find(policy, catalog, name).is_some());

        if policies.is_empty() {
            let others = if index > 0 { " in addition to the preceding fields" } else { "" };
            let hint = did_you_mean(name, known.iter().map(|field| field.name));
            return Err(invalid(
                parameter,
                format!("no selected policy has a field '{name:.64}'{others}{hint}"),
            ));
        }
    }

    Ok(policies)
}

fn check_values(
    context: &HttpContext,
    registry: &Registry,
    policy: &Policy,
    conditions: &[Condition],
) -> Result<()> {
    let error = |reason: String| invalid("where", format!("in {}, {reason}", policy.id.full_name));
    let key_id = context.router.token_key().and_then(|key| key.required_id());

    for condition in conditions {
        let field = Field::find(policy, registry.catalog(), &condition.field).expect("the policy has it");
        condition.operand(&field).map_err(|reason| error(reason.to_string()))?;

        if let Some((id, token)) = key_id.zip(condition.value.as_deref()).filter(|_| field.is_token) {
            id.check_lookup(token)
                .map_err(|reason| error(format!("the value of {} {reason}", field.name)))?;
        }
    }

    Ok(())
}

/// Returns the versions of a policy in whose decisions the caller sees all of `names` unmasked, or `None` if
/// that is true of every version. A column that was personal at the time of a decision remains masked in it.
///
/// This does not depend on any match, so that neither a cursor nor a warning can reveal a masked value.
pub(super) async fn readable_rulesets(
    context: &HttpContext,
    registry: &Registry,
    caller: &Caller,
    policy: &Policy,
    names: &[&str],
) -> Result<Option<Vec<i64>>> {
    if context.security.is_auth_disabled() || caller.privileges().has(Permission::Personal) {
        return Ok(None);
    }
    if names.iter().any(|name| masking::is_personal_field(registry.mask_context(), policy, name)) {
        return Ok(Some(Vec::new()));
    }

    let pack = &policy.id.pack;
    let stored = system::call(&context.router, Some(0), RulesetsList { pack: pack.clone() }).await?;

    let mut readable = vec![policy.id.ruleset.0];
    let mut has_masked = false;
    for ruleset in stored.into_iter().filter(|ruleset| *ruleset != policy.id.ruleset.0) {
        let version = (pack.clone(), Ruleset(ruleset));
        let exposures = context.historical_exposures.get(&context.router, version).await?;

        if masking::was_personal(registry.catalog(), &exposures, policy, names) {
            has_masked = true;
        } else {
            readable.push(ruleset);
        }
    }

    Ok(has_masked.then_some(readable))
}
