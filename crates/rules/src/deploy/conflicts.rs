//! Detects packs that compile but conflict with other packs or tables.
//!
//! A deployment or DDL statement that introduces a conflict is rejected. Startup tolerates existing
//! conflicts, because a schema file may alter a deployed table. Even at startup, a new pack is rejected if
//! it has a *mistake*: a construct that compiles but would not behave as written.

use super::mistakes;
use crate::{
    CompiledCatalog, Diagnostic, PackError, SCHEMA_FILE,
    compile::{
        definitions_of,
        diagnostic::Diagnostics,
        pack_schema::{has_pack, schema_of},
        validate::ordering_time,
    },
    formats::tokens,
    model::{ColumnSource, EntityPath, ListUse, Matching, NO_LEVEL, OutputField, Policies, Policy},
};
use std::{collections::BTreeSet, iter, sync::Arc};
use tollgate_cel::TokenSources;
use tollgate_schema::{
    catalog::{Catalog, PackDef, TopicSource},
    ddl,
    value::{Value, convert},
};

/// Rejects a table, topic or procedure that another pack also declares, because deploying either pack would
/// alter the other's object. Objects that are already shared are allowed.
pub fn check_name_conflicts(before: &Catalog, pack: &PackDef) -> Result<(), PackError> {
    let schemas = before.packs.iter().filter_map(|known| {
        let schema = ddl::parse(schema_of(known)).ok()?;
        Some((&known.name, BTreeSet::from_iter(declared_names(&schema).map(|(key, ..)| key))))
    });
    let (previous, others): (Vec<_>, Vec<_>) = schemas.partition(|(name, _)| **name == pack.name);
    let declared = ddl::parse(schema_of(pack)).unwrap_or_default();

    for (key, kind, name) in declared_names(&declared) {
        if previous.iter().any(|(_, keys)| keys.contains(&key)) {
            continue;
        }

        if let Some((other, _)) = others.iter().find(|(_, keys)| keys.contains(&key)) {
            let message = format!(
                "{kind} {name} is already declared by pack {other}; rename it, or remove the declaration \
                 to use the existing one"
            );
            return Err(schema_error(pack, message));
        }
    }

    Ok(())
}

/// Returns the unique key, kind and name of each object in a schema.
fn declared_names(schema: &Catalog) -> impl Iterator<Item = (String, &str, &str)> {
    let tables = schema.tables.iter().map(|table| ("table", table.kind_word(), &*table.name));
    let topics = schema.topics.iter().map(|topic| ("topic", "topic", &*topic.name));
    let procedures = schema.procedures.iter().map(|procedure| ("procedure", "procedure", &*procedure.name));
    let objects = tables.chain(topics).chain(procedures);
    objects.map(|(namespace, kind, name)| (format!("{namespace} {}", name.to_ascii_uppercase()), kind, name))
}

/// Builds an error located at the policy that uses `topic`, or at the pack's schema if no policy does.
pub fn topic_error(pack: &PackDef, topic: &str, message: String, after: &CompiledCatalog) -> PackError {
    let uses_topic = |policy: &&Arc<Policy>| {
        policy.trigger.kafka.as_ref().is_some_and(|endpoint| endpoint.topic.eq_ignore_ascii_case(topic))
    };
    match after.policies().of_pack(&pack.name).find(uses_topic) {
        Some(policy) => Conflict { subject: topic, message }.error(pack, policy),
        None => schema_error(pack, message),
    }
}

fn schema_error(pack: &PackDef, message: String) -> PackError {
    PackError::Invalid {
        pack: pack.name.clone(),
        found: vec![Diagnostic::error_at(SCHEMA_FILE, 1, 1, message)],
    }
}

/// Rejects an online schema change that would break a policy.
pub fn check_change(before: &Arc<Catalog>, after: &CompiledCatalog) -> Result<(), PackError> {
    check_topic_targets(before, after)?;
    check_policies(after)?;
    if !before.token_columns().eq(after.token_columns()) {
        check_token_uses(after)?;
    }

    check_time_columns(before, after)
}

/// Rejects a change that redirects a policy's topic. Topics that were already redirected are allowed.
fn check_topic_targets(before: &Catalog, after: &CompiledCatalog) -> Result<(), PackError> {
    for (pack, compiled) in after.packs() {
        for policy in compiled.iter().flat_map(|compiled| &compiled.policies) {
            if let Some(conflict) = diverted_topic(policy, after)
                && diverted_topic(policy, before).is_none()
            {
                return Err(conflict.error(pack, policy));
            }
        }
    }
    Ok(())
}

/// Rejects new packs that have mistakes (see `Diagnostic::is_mistake`) or inconsistent policies.
pub fn check_mistakes(after: &CompiledCatalog, is_new: impl Fn(&PackDef) -> bool) -> Result<(), PackError> {
    let all = after.policies();
    for (pack, compiled) in after.packs().filter(|(pack, _)| is_new(pack)) {
        mistakes::check_new(pack, compiled)?;

        let policies = compiled.as_ref().map_or(&[][..], |compiled| &compiled.policies);
        let topic_conflict =
            || policies.iter().find_map(|policy| Some((&**policy, diverted_topic(policy, after)?)));
        let conflict = holder_type_conflict(policies)
            .or_else(|| plaintext_key_conflict(policies))
            .or_else(topic_conflict);
        let conflict = conflict.or_else(|| list_mode_conflict(policies, &all));
        if let Some((policy, conflict)) = conflict {
            return Err(conflict.error(pack, policy));
        }
    }

    // A new pack can also tokenize a list or a column that another pack reads.
    if after.packs().any(|(pack, _)| is_new(pack)) { check_token_uses(after) } else { Ok(()) }
}

/// Rejects a rule that mistakes a token for its number.
fn check_token_uses(after: &CompiledCatalog) -> Result<(), PackError> {
    if after.token_columns().next().is_none() {
        return Ok(());
    }

    let all = after.policies();
    for (pack, _) in after.packs() {
        for policy in all.of_pack(&pack.name).flat_map(|policy| policy.with_follow_ups()) {
            if let Some(expression) = token_misuse(policy, &all, after) {
                let message = format!(
                    "`{expression}` operates on the token, not on its number; compare a token only with a \
                     TOKEN column or a list of one, or use string() to treat it as text"
                );
                return Err(Conflict { subject: &expression, message }.error(pack, policy));
            }
        }
    }

    Ok(())
}

fn token_misuse(policy: &Policy, all: &Policies, catalog: &Catalog) -> Option<String> {
    let entities = policy.sources.entities.iter();
    let keys = entities.clone().filter(|entity| entity.is_token).map(|entity| entity.value);
    let histories =
        |entity: &EntityPath| entity.histories.iter().map(|path| catalog.table(path.table)).collect();

    policy.logic.program.token_misuse(&TokenSources {
        variables: &Vec::from_iter(keys.chain(policy.event.tokens.iter().copied())),
        lists: policy.sources.lists.iter().map(|list| all.is_list_tokenized(&list.name)).collect(),
        rows: entities.clone().map(|entity| entity.row.map(|table| catalog.table(table))).collect(),
        histories: entities.map(histories).collect(),
    })
}

/// Rejects a table change that changes the time column of an unchanged pack's windows.
fn check_time_columns(before: &Catalog, after: &CompiledCatalog) -> Result<(), PackError> {
    for (pack, compiled) in after.packs().filter(|(pack, _)| has_pack(before, pack)) {
        for policy in compiled.iter().flat_map(|compiled| &compiled.policies) {
            if let Some(conflict) = time_column_conflict(policy, before, after) {
                return Err(conflict.error(pack, policy));
            }
        }
    }

    Ok(())
}

/// Rejects a catalog in which a policy cannot run correctly.
fn check_policies(after: &CompiledCatalog) -> Result<(), PackError> {
    for (pack, compiled) in after.packs() {
        for policy in compiled.iter().flat_map(|compiled| &compiled.policies) {
            let conflict = missing_topic(policy, after).or_else(|| plaintext_lookup(policy, after));
            if let Some(conflict) = conflict.or_else(|| narrow_column(policy, after)) {
                return Err(conflict.error(pack, policy));
            }
        }
    }

    Ok(())
}

/// A conflict between a policy and the rest of the catalog.
pub struct Conflict<'a> {
    /// The string in the policy file that the error should point to.
    pub subject: &'a str,
    pub message: String,
}

impl Conflict<'_> {
    /// Builds an error located at `subject`, or at the policy name if the file does not contain it.
    pub fn error(&self, pack: &PackDef, policy: &Policy) -> PackError {
        let mut found = Vec::new();
        for (file, text, definition) in definitions_of(pack) {
            if *definition.policy.get_ref() == policy.id.name {
                let quoted = ['"', '\''].map(|quote| text.find(&format!("{quote}{}{quote}", self.subject)));
                let offset = quoted.into_iter().flatten().min().unwrap_or(definition.policy.span().start);
                Diagnostics::new(file, text, &mut found).error(offset, &self.message);
            }
        }

        PackError::Invalid { pack: pack.name.clone(), found }
    }
}

/// Detects a change to a history's time column. For a table that stores no policy's events, the time column
/// comes from the table's first index, so changing indexes can change it.
fn time_column_conflict<'a>(
    policy: &'a Policy,
    before: &Catalog,
    after: &CompiledCatalog,
) -> Option<Conflict<'a>> {
    let mut read = policy.with_follow_ups().flat_map(|reader| {
        reader
            .sources
            .entities
            .iter()
            .enumerate()
            .flat_map(|(entity, path)| path.histories_read(entity, &reader.logic.program))
    });

    read.find_map(|path| {
        let table = after.table(path.table);
        let name = &table.name;
        let now = ordering_time(table)?;
        let was = ordering_time(before.table(before.find(name)?)).filter(|was| *was != now)?;
        let is_event_table =
            |other: &Arc<Policy>| other.event.table == path.table && other.trigger.schedule.is_none();

        (!after.policies().of_pack(&policy.id.pack).any(is_event_table)).then(|| Conflict {
            subject: &policy.id.name,
            message: format!(
                "windows over {name} would use {now} instead of {was}, because the first index determines \
                 the time column"
            ),
        })
    })
}

/// Detects policies that use incompatible key types for a ledger's holder. Entries are partitioned by that
/// key.
fn holder_type_conflict(pack: &[Arc<Policy>]) -> Option<(&Policy, Conflict<'_>)> {
    let mut holders: Vec<(&Policy, &EntityPath)> = Vec::new();
    let versions = || pack.iter().flat_map(|policy| policy.with_follow_ups().chain(policy.shadow.as_deref()));
    for policy in versions() {
        for (number, entity) in policy.sources.entities.iter().enumerate() {
            let is_incompatible = |other: &EntityPath| {
                other.name == entity.name && !other.key_type.is_key_compatible(entity.key_type)
            };

            // Compare the types first, because checking ledger usage is slower and rarely needed.
            if !versions().flat_map(|other| &other.sources.entities).any(is_incompatible)
                || !policy.uses_ledgers_of(number)
            {
                continue;
            }

            if let Some((other, theirs)) = holders.iter().find(|(_, other)| is_incompatible(other)) {
                let name = &entity.name;
                let ours = entity.key_type;
                let theirs = theirs.key_type;
                let other = &other.id.name;
                let message = format!(
                    "{name} is {ours} here but {theirs} in policy {other}, so its ledger entries would not \
                     be found"
                );
                return Some((policy, Conflict { subject: &policy.id.name, message }));
            }

            holders.push((policy, entity));
        }
    }

    None
}

/// Detects an entity whose key is not a token, although its row or history is keyed by one.
fn plaintext_lookup<'p>(policy: &'p Policy, catalog: &Catalog) -> Option<Conflict<'p>> {
    let readers = policy.with_follow_ups().filter(|_| policy.stores_decisions());
    let entities =
        readers.flat_map(|reader| iter::repeat(reader).zip(reader.sources.entities.iter().enumerate()));

    entities.filter(|(_, (_, entity))| !entity.is_token).find_map(|(reader, (number, entity))| {
        // Every table with a column of this name is a history, even one of an unrelated pack.
        let histories = entity.histories_read(number, &reader.logic.program);
        let column = &reader.event.names[entity.value];
        let tables = histories.map(|history| history.table).chain(entity.row);
        let table = tables
            .map(|id| catalog.table(id))
            .find(|table| table.column(column).is_some_and(|position| table.columns[position].is_token()))?;

        let message = format!(
            "{}.{column} is a TOKEN, so the key of {} would never match; add {column} to tokens in [event]",
            table.name, entity.name
        );
        Some(Conflict { subject: &policy.id.name, message })
    })
}

/// Detects an entity key that only some policies tokenize. The others would store it in plaintext and treat
/// it as a different entity.
fn plaintext_key_conflict(pack: &[Arc<Policy>]) -> Option<(&Policy, Conflict<'_>)> {
    let deciding = pack.iter().filter(|policy| policy.stores_decisions());
    let mut entities =
        deciding.flat_map(|policy| policy.sources.entities.iter().map(move |entity| (&**policy, entity)));

    entities.find_map(|(policy, entity)| {
        if entity.is_token {
            return None;
        }

        let other = &tokens::tokenizing_policy(pack.iter().map(Arc::as_ref), &entity.name)?.id.name;
        let name = &entity.name;
        let column = &policy.event.names[entity.value];
        let message =
            format!("policy {other} tokenizes the key of {name}; add {column} to tokens in [event]");

        Some((policy, Conflict { subject: &policy.id.name, message }))
    })
}

/// Detects a list that only some policies match by network. Network lists store an address as `10.0.0.1/32`,
/// which other match modes do not find.
fn list_mode_conflict<'a>(pack: &'a [Arc<Policy>], all: &Policies) -> Option<(&'a Policy, Conflict<'a>)> {
    let is_network_list = |list: &ListUse| list.matching == Matching::Network;
    let mut lists =
        pack.iter().flat_map(|policy| policy.sources.lists.iter().map(move |list| (&**policy, list)));

    lists.find_map(|(policy, list)| {
        let differs =
            |other: &ListUse| other.name == list.name && is_network_list(other) != is_network_list(list);
        let other = &all.iter().find(|other| other.sources.lists.iter().any(differs))?.id.full_name;
        let message = format!(
            "this policy and {other} disagree on whether list {} holds networks, so entries would not \
             match; rename the list or use the same `match`",
            list.name
        );

        Some((policy, Conflict { subject: &list.column, message }))
    })
}

fn missing_topic<'a>(policy: &'a Policy, catalog: &Catalog) -> Option<Conflict<'a>> {
    let name = &policy.trigger.kafka.as_ref()?.topic;
    catalog.topic(name).is_none().then(|| Conflict {
        subject: name,
        message: format!(
            "the policy requires topic {name}; deploy the policy without [kafka] before dropping the topic"
        ),
    })
}

/// Detects a topic that does not execute its policy. Records would be acknowledged but never evaluated.
fn diverted_topic<'a>(policy: &'a Policy, catalog: &Catalog) -> Option<Conflict<'a>> {
    let name = &policy.trigger.kafka.as_ref()?.topic;
    let procedure = &policy.trigger.procedure;
    let topic = catalog.topic(name)?;
    let runs_policy =
        matches!(&topic.source, TopicSource::Procedure(runs) if runs.eq_ignore_ascii_case(procedure));

    (!runs_policy).then(|| Conflict {
        subject: name,
        message: format!(
            "topic {name} does not execute {procedure}; remove its CREATE TOPIC statement or use another \
             topic"
        ),
    })
}

/// Detects an action or level that does not fit its column. Events with that result would fail.
fn narrow_column<'a>(policy: &'a Policy, catalog: &Catalog) -> Option<Conflict<'a>> {
    let published = policy.outputs.publish.iter().map(|(stream, column_sources)| (*stream, column_sources));
    for (table, column_sources) in published.chain([(policy.event.table, &policy.event.column_sources)]) {
        let table = catalog.table(table);
        for (column, source) in table.columns.iter().zip(column_sources) {
            let texts: Vec<&str> = match (source, &policy.logic.scoring) {
                (ColumnSource::Output(OutputField::Action), _) => {
                    policy.logic.actions.iter().map(|(action, _)| &**action).collect()
                }
                (ColumnSource::Output(OutputField::Level), Some(scoring)) => {
                    let levels = scoring.levels.iter().map(|level| &*level.level);

                    // A decision below the minimum coverage gets a placeholder level, which must fit too.
                    levels.chain((scoring.coverage_min > 0).then_some(NO_LEVEL)).collect()
                }
                _ => continue,
            };

            if let Some(text) =
                texts.iter().find(|text| convert(&Value::from(**text), column.column_type).is_err())
            {
                let table = &table.name;
                let name = &column.name;
                let column_type = column.column_type;
                let message = format!(
                    "{text} does not fit in {table}.{name} of type {column_type}; use a wider VARCHAR"
                );
                return Some(Conflict { subject: text, message });
            }
        }
    }

    None
}
