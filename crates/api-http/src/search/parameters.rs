//! Validates and authorizes the filter parameters that the search endpoints share.

use super::fields;
use crate::{
    HttpContext,
    arguments::{TimestampArg, parse_outcomes},
    error::{ApiError, Result},
};
use serde::Deserialize;
use std::{collections::BTreeSet, fmt::Display, sync::Arc};
use tollgate_casework::{
    histories::outcome_bits,
    search::{
        filter::{EARLIEST_US, EntityFilter, Filter, LABEL_CLASSES, LATEST_US},
        merge::Position,
    },
};
use tollgate_node::security::Caller;
use tollgate_registry::{Registry, privileges::Permission};
use tollgate_rules::Policy;
use utoipa::IntoParams;

/// The conditions that a decision must all meet.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct FilterParams {
    /// The earliest decision time, in RFC 3339 format.
    #[param(value_type = Option<String>)]
    from: Option<TimestampArg>,
    /// The decision time at which the range ends, exclusive.
    #[param(value_type = Option<String>)]
    to: Option<TimestampArg>,
    /// A pack name.
    pack: Option<String>,
    /// A policy name, optionally qualified as `pack.policy`.
    policy: Option<String>,
    /// An action, as the policy names it.
    action: Option<String>,
    /// A comma-separated list of outcomes: `accept`, `review`, `reject` or `block`.
    outcome: Option<String>,
    /// A rule that must have matched.
    rule: Option<String>,
    /// The key of one of the event's entities.
    entity: Option<String>,
    /// The name of that entity in policies, such as `card`. By default, all entities are searched.
    entity_type: Option<String>,
    /// An alias of `entity`.
    about: Option<String>,
    /// The lowest score, from 0 to 100.
    min_score: Option<u16>,
    /// The highest score, from 0 to 100.
    max_score: Option<u16>,
    /// The current label, or one of `:fraud`, `:genuine`, `:any` and `:none`.
    label: Option<String>,
    /// Comma-separated conditions on the event's fields, such as `country=DE,amount>=100,device=null`.
    #[serde(rename = "where")]
    conditions: Option<String>,
}

pub(super) fn invalid(parameter: &str, remedy: impl Display) -> ApiError {
    let error = ApiError::malformed(format!("invalid query parameter '{parameter}'; {remedy}"));
    ApiError { parameter: Some(parameter.to_string()), ..error }
}

pub(super) fn require(is_valid: bool, parameter: &str, remedy: impl Display) -> Result<()> {
    if is_valid { Ok(()) } else { Err(invalid(parameter, remedy)) }
}

pub(super) fn parse_cursor(cursor: Option<&str>) -> Result<Option<Position>> {
    let parse =
        |text| Position::parse(text).ok_or_else(|| invalid("cursor", "use the next_cursor of a response"));
    cursor.map(parse).transpose()
}

/// Returns the active policies whose decisions can match.
pub(super) fn selected<'a>(
    registry: &'a Registry,
    filter: &'a Filter,
) -> impl Iterator<Item = &'a Arc<Policy>> {
    let deciding = registry.policies().iter().filter(|policy| policy.trigger.schedule.is_none());
    deciding.filter(|policy| filter.allows_policy(&policy.id.pack, &policy.id.name))
}

/// Returns whether a column of a policy's event table is personal.
pub(super) fn is_personal(registry: &Registry, policy: &Policy, column: Option<usize>) -> bool {
    column.is_some_and(|column| registry.catalog().table(policy.event.table).columns[column].personal)
}

impl FilterParams {
    /// Returns the filter, and warnings about the data that it cannot search. `group_by` names a field whose
    /// value each match is to report.
    pub(super) async fn resolve(
        self,
        context: &HttpContext,
        caller: &Caller,
        group_by: Option<&str>,
    ) -> Result<(Filter, Vec<String>)> {
        let (mut filter, mut warnings) = self.validate(context, caller, group_by)?;
        fields::exclude_masked_versions(context, caller, &mut filter, &mut warnings).await?;
        Ok((filter, warnings))
    }

    fn validate(
        self,
        context: &HttpContext,
        caller: &Caller,
        group_by: Option<&str>,
    ) -> Result<(Filter, Vec<String>)> {
        let registry = context.router.registry();
        let mut warnings = BTreeSet::new();

        // A policy's own name can contain a period.
        let may_be_qualified = |name: &&str| registry.policies().iter().all(|policy| policy.id.name != *name);
        let qualified = self.policy.as_deref().filter(may_be_qualified);
        let (pack, policy) = match qualified.and_then(|name| name.split_once('.')) {
            Some((pack, policy)) => (Some(pack.to_string()), Some(policy.to_string())),
            None => (self.pack.clone(), self.policy),
        };
        require(self.pack.is_none() || self.pack == pack, "pack", "it must agree with the pack in 'policy'")?;

        let mut filter = Filter {
            from_us: self.from.map_or(EARLIEST_US, |from| from.0),
            to_us: self.to.map_or(LATEST_US, |to| to.0),
            pack,
            policy,
            action: self.action,
            outcomes: outcome_bits(parse_outcomes(self.outcome.as_deref())?),
            rule: self.rule,
            entity: None,
            min_score: self.min_score,
            max_score: self.max_score,
            label: self.label,
            fields: None,
        };

        require(filter.from_us <= filter.to_us, "from", "it must not be later than 'to'")?;
        let highest = filter.max_score.unwrap_or(100);
        require(highest <= 100, "max_score", "expected 0 to 100")?;
        require(filter.min_score <= Some(highest), "min_score", format_args!("expected 0 to {highest}"))?;

        // This narrows the selected policies to those with the fields, so it precedes the checks below.
        let conditions = self.conditions.as_deref();
        filter.fields = fields::resolve(context, caller, &filter, conditions, group_by)?;

        if let Some(label) = &filter.label {
            let classes = LABEL_CLASSES.map(|(name, _)| name).join(", ");
            let is_known = filter.label_states().is_some() || !label.starts_with(':');
            require(is_known, "label", format_args!("expected a label or one of {classes}"))?;
            for policy in selected(&registry, &filter)
                .filter(|policy| is_personal(&registry, policy, policy.event.label))
            {
                caller.require(
                    Permission::Personal,
                    format_args!("search the labels of {}", policy.id.full_name),
                )?;
            }
        }

        require(self.entity.is_none() || self.about.is_none(), "about", "specify only 'entity'")?;
        let Some(key) = self.entity.or(self.about) else {
            require(self.entity_type.is_none(), "entity_type", "specify the key in 'entity' too")?;
            return Ok((filter, Vec::new()));
        };

        let mut entities = Vec::new();
        let mut types = BTreeSet::new();
        for policy in selected(&registry, &filter) {
            for entity in &policy.sources.entities {
                types.insert(entity.name.clone());
                let name = &entity.name;
                let policy_name = &policy.id.full_name;
                if self.entity_type.as_ref().is_some_and(|wanted| wanted != name) {
                    continue;
                } else if !caller.may_look_up(policy, registry.catalog(), name) {
                    warnings.insert(format!(
                        "searching {policy_name} by {name} requires the PERSONAL permission"
                    ));
                } else if let Err(remedy) = entity.check_token(&key) {
                    if tollgate_schema::token::is_token(&key) {
                        return Err(ApiError::parameter("entity", remedy));
                    }

                    let is_meant =
                        self.entity_type.is_some() || key.bytes().filter(u8::is_ascii_digit).count() >= 8;
                    if is_meant {
                        warnings.insert(remedy.to_string());
                    }
                } else {
                    entities.push(format!("{policy_name}.{name}"));
                }
            }
        }

        if let Some(name) = self.entity_type.filter(|name| !types.contains(name)) {
            warnings.insert(format!("no selected policy has an entity named '{name:.64}'"));
        }

        filter.entity = Some(EntityFilter { key, entities });
        Ok((filter, warnings.into_iter().collect()))
    }
}
