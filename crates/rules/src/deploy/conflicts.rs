//! What compiles and yet would not work beside the other packs and tables. A deployment or DDL that brings it
//! about is refused. A start is not: it has to go on over the data of a version that let it through.
//! Only a new pack with a mistake is refused at a start, too.

use crate::{
    CompiledCatalog, Diagnostic, PackError, PackProcedures, SCHEMA_FILE,
    compile::{
        definitions_of,
        diagnostic::Diagnostics,
        pack_schema::{has_pack, schema_of},
        shadow,
        validate::ordering_time,
    },
    formats::tokens,
    model::{
        ColumnSource, EntityPath, ListUse, Matching, NO_LEVEL, OutputField, Policies, Policy, PolicyId,
        Trigger,
    },
};
use std::{cell::LazyCell, collections::BTreeSet, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, PackDef, TopicSource},
    ddl,
    value::{Value, convert},
};

/// Refuses a table, a topic or a procedure that another pack's schema declares, too: a start with both would,
/// and a deployment of either would change the other's. Packs that shared one before go on.
pub fn check_namesakes(before: &Catalog, pack: &PackDef) -> Result<(), PackError> {
    let schemas = before.packs.iter().filter_map(|known| {
        let schema = ddl::parse(schema_of(known)).ok()?;
        Some((&known.name, BTreeSet::from_iter(declared_names(&schema).map(|(key, ..)| key))))
    });
    let (own, others): (Vec<_>, Vec<_>) = schemas.partition(|(name, _)| **name == pack.name);
    let declared = ddl::parse(schema_of(pack)).unwrap_or_default();
    for (key, kind, name) in declared_names(&declared) {
        let has_it = |(_, keys): &&(_, BTreeSet<_>)| keys.contains(&key);
        if let (None, Some((other, _))) = (own.iter().find(has_it), others.iter().find(has_it)) {
            let message = format!(
                "pack {other} declares the {kind} {name} already: give this one another name, or leave it out to use that one"
            );
            return Err(of_schema(pack, message));
        }
    }
    Ok(())
}

/// What a schema declares: a key that no two things may share, the kind, and the name.
fn declared_names(schema: &Catalog) -> impl Iterator<Item = (String, &str, &str)> {
    let tables = schema.tables.iter().map(|it| ("table", it.kind_word(), &*it.name));
    let topics = schema.topics.iter().map(|it| ("topic", "topic", &*it.name));
    let procedures = schema.procedures.iter().map(|it| ("procedure", "procedure", &*it.name));
    let all = tables.chain(topics).chain(procedures);
    all.map(|(space, kind, name)| (format!("{space} {}", name.to_ascii_uppercase()), kind, name))
}

/// An error of a pack that points at the policy which names a topic, or else at its schema.
pub fn about_topic(pack: &PackDef, topic: &str, message: String, after: &CompiledCatalog) -> PackError {
    let names_it = |policy: &&Arc<Policy>| {
        policy.trigger.kafka.as_ref().is_some_and(|door| door.topic.eq_ignore_ascii_case(topic))
    };
    match after.policies().of_pack(&pack.name).find(names_it) {
        Some(policy) => Conflict { about: topic, message }.error(pack, policy),
        None => of_schema(pack, message),
    }
}

fn of_schema(pack: &PackDef, message: String) -> PackError {
    PackError::Invalid {
        pack: pack.name.clone(),
        found: vec![Diagnostic::of_file(SCHEMA_FILE, 1, 1, message)],
    }
}

/// Refuses a change of a running server after which a policy could not do its work as it did.
pub fn check_change(before: &Arc<Catalog>, after: &CompiledCatalog) -> Result<(), PackError> {
    check_diversions(before, after)?;
    check_policies(after)?;
    check_bystanders(before, after)
}

/// Refuses a change that gives a policy's topic to something else. Where that was so before, it goes on.
fn check_diversions(before: &Catalog, after: &CompiledCatalog) -> Result<(), PackError> {
    for (pack, compiled) in after.packs() {
        for policy in compiled.iter().flat_map(|compiled| &compiled.policies) {
            let conflict = diverted_topic(policy, after).filter(|_| diverted_topic(policy, before).is_none());
            conflict.map_or(Ok(()), |conflict| Err(conflict.error(pack, policy)))?;
        }
    }
    Ok(())
}

/// Refuses those of a catalogue's packs that are new, and would not do what they say.
pub fn check_mistakes(after: &CompiledCatalog, is_new: impl Fn(&PackDef) -> bool) -> Result<(), PackError> {
    let all = after.policies();
    for (pack, compiled) in after.packs() {
        refuse(pack, mistakes(compiled).filter(|_| is_new(pack)).collect())?;
        let policies = compiled.as_ref().map_or(&[][..], |compiled| &compiled.policies);
        let of_topic =
            || policies.iter().find_map(|policy| Some((&**policy, diverted_topic(policy, after)?)));
        let conflict = unlike_holders(policies).or_else(|| clear_key(policies)).or_else(of_topic);
        let conflict = conflict.or_else(|| unlike_list(policies, &all));
        if let Some((policy, conflict)) = conflict.filter(|_| is_new(pack)) {
            return Err(conflict.error(pack, policy));
        }
    }
    Ok(())
}

/// Refuses the shadow of a pack if it has a mistake: a day of watching it would end in a refused deployment.
/// Those of the rules in force are no reason, for the shadow may be what mends them.
pub fn check_shadow(after: &CompiledCatalog, name: &str) -> Result<(), PackError> {
    let mut packs = after.packs().filter(|(pack, _)| pack.name == name);
    packs.try_for_each(|(pack, compiled)| {
        refuse(pack, mistakes(compiled).filter(shadow::is_about_it).collect())
    })
}

/// Refuses a change of tables after which a pack that stays as it is has a mistake that it did not have,
/// or whose windows go by another time.
fn check_bystanders(before: &Arc<Catalog>, after: &CompiledCatalog) -> Result<(), PackError> {
    // Few packs have any, so this is hardly ever compiled.
    let earlier = LazyCell::new(|| CompiledCatalog::from(before.clone()));
    for (pack, compiled) in after.packs().filter(|(pack, _)| has_pack(before, pack)) {
        let is_new = |mistake: &Diagnostic| {
            let mut known =
                earlier.packs().filter(|(known, _)| known.name == pack.name).flat_map(|(_, it)| mistakes(it));
            known.all(|known| (&known.file, known.line) != (&mistake.file, mistake.line))
        };
        refuse(pack, mistakes(compiled).filter(is_new).collect())?;
        for policy in compiled.iter().flat_map(|compiled| &compiled.policies) {
            other_time(policy, before, after).map_or(Ok(()), |conflict| Err(conflict.error(pack, policy)))?;
        }
    }
    Ok(())
}

/// As errors.
fn mistakes(compiled: &Result<PackProcedures, Vec<Diagnostic>>) -> impl Iterator<Item = Diagnostic> {
    let mistakes = compiled.iter().flat_map(|compiled| &compiled.warnings).filter(|found| found.is_mistake);
    mistakes.map(|mistake| Diagnostic { is_error: true, ..mistake.clone() })
}

fn refuse(pack: &PackDef, found: Vec<Diagnostic>) -> Result<(), PackError> {
    if found.is_empty() { Ok(()) } else { Err(PackError::Invalid { pack: pack.name.clone(), found }) }
}

/// Refuses a catalogue in which a policy could not do its work.
fn check_policies(after: &CompiledCatalog) -> Result<(), PackError> {
    let (mut asked, all) = (Vec::<&Policy>::new(), after.policies());
    for (pack, compiled) in after.packs() {
        for policy in compiled.iter().flat_map(|compiled| &compiled.policies) {
            let in_clear = tokens::clear_column(policy, &all);
            let conflict = in_clear.map(|message| Conflict { about: &policy.id.name, message });
            let conflict = conflict.or_else(|| rival(policy, &asked)).or_else(|| lost_topic(policy, after));
            if let Some(conflict) = conflict.or_else(|| narrow_column(policy, after)) {
                return Err(conflict.error(pack, policy));
            }
            asked.extend(policy.trigger.is_asked.then_some(&**policy));
        }
    }
    Ok(())
}

/// Why a policy can't be as it is.
pub struct Conflict<'a> {
    /// The value in its file that this is about.
    pub about: &'a str,
    pub message: String,
}

impl Conflict<'_> {
    /// It points at the value, or at the policy's name if another file has that.
    pub fn error(&self, pack: &PackDef, policy: &Policy) -> PackError {
        let mut found = Vec::new();
        for (file, text, definition) in definitions_of(pack) {
            if *definition.policy.get_ref() == policy.id.name {
                let quoted = ['"', '\''].map(|quote| text.find(&format!("{quote}{}{quote}", self.about)));
                let at = quoted.into_iter().flatten().min().unwrap_or(definition.policy.span().start);
                Diagnostics::new(file, text, &mut found).error(at, &self.message);
            }
        }
        PackError::Invalid { pack: pack.name.clone(), found }
    }
}

fn rival<'a>(policy: &'a Policy, asked: &[&Policy]) -> Option<Conflict<'a>> {
    let Policy { trigger: Trigger { procedure, .. }, id: PolicyId { pack, .. }, .. } =
        asked.iter().find(|other| other.trigger.procedure == policy.trigger.procedure)?;
    let message = format!(
        "{procedure} asks the rules of pack {pack} already: to change them, deploy a folder called {pack}"
    );
    Some(Conflict { about: &policy.trigger.procedure, message })
}

/// Nothing but its first index says by which time the rows of a table count, if they are no policy's events.
fn other_time<'a>(policy: &'a Policy, before: &Catalog, after: &CompiledCatalog) -> Option<Conflict<'a>> {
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
        let (name, now) = (&table.name, ordering_time(table)?);
        let was = ordering_time(before.table(before.find(name)?)).filter(|was| *was != now)?;
        let is_of_events =
            |other: &Arc<Policy>| other.event.table == path.table && other.trigger.schedule.is_none();
        (!after.policies().of_pack(&policy.id.pack).any(is_of_events)).then(|| Conflict {
            about: &policy.id.name,
            message: format!(
                "windows over {name} would go by {now}, and no longer by {was}: its first index says which"
            ),
        })
    })
}

/// The entries of a ledger lie in the partition of their holder.
fn unlike_holders(pack: &[Arc<Policy>]) -> Option<(&Policy, Conflict<'_>)> {
    let mut holders: Vec<(&Policy, &EntityPath)> = Vec::new();
    for policy in pack.iter().flat_map(|policy| policy.with_follow_ups()) {
        for (number, entity) in policy.sources.entities.iter().enumerate() {
            let is_unlike = |other: &EntityPath| {
                other.name == entity.name && !other.key_type.is_key_like(entity.key_type)
            };
            // To see what rules use takes longer, and is hardly ever needed.
            if !pack.iter().flat_map(|other| &other.sources.entities).any(is_unlike)
                || !policy.logic.uses_ledgers_of(number)
            {
                continue;
            }
            if let Some((other, theirs)) = holders.iter().find(|(_, other)| is_unlike(other)) {
                let (name, own, theirs, other) =
                    (&entity.name, entity.key_type, theirs.key_type, &other.id.name);
                let message = format!(
                    "{name} is {own} here and {theirs} in the policy {other}, so its ledgers would not be found"
                );
                return Some((policy, Conflict { about: &policy.id.name, message }));
            }
            holders.push((policy, entity));
        }
    }
    None
}

/// An entity that one policy knows by its token would be another one in the next, and lie there in clear.
fn clear_key(pack: &[Arc<Policy>]) -> Option<(&Policy, Conflict<'_>)> {
    let deciding = pack.iter().filter(|policy| policy.keeps_decisions());
    let mut entities =
        deciding.flat_map(|policy| policy.sources.entities.iter().map(move |entity| (&**policy, entity)));
    entities.find_map(|(policy, entity)| {
        let other =
            &tokens::keeper(pack.iter().map(Arc::as_ref), &entity.name).filter(|_| !entity.is_token)?.id.name;
        let (name, column) = (&entity.name, &policy.event.names[entity.value]);
        let message =
            format!("the policy {other} knows a {name} by its token: add {column} to [event] tokens");
        Some((policy, Conflict { about: &policy.id.name, message }))
    })
}

/// An address goes onto a list of networks as `10.0.0.1/32`, which no other kind of matching finds.
fn unlike_list<'a>(pack: &'a [Arc<Policy>], all: &Policies) -> Option<(&'a Policy, Conflict<'a>)> {
    let is_of_networks = |list: &ListUse| list.matching == Matching::Network;
    let mut lists =
        pack.iter().flat_map(|policy| policy.sources.lists.iter().map(move |list| (&**policy, list)));
    lists.find_map(|(policy, list)| {
        let differs = |its: &ListUse| its.name == list.name && is_of_networks(its) != is_of_networks(list);
        let other = &all.iter().find(|other| other.sources.lists.iter().any(differs))?.id.full_name;
        let message = format!(
            "only one of this policy and {other} takes the list {} for networks, so entries would not be \
             found: give it another name here, or the same `match`",
            list.name
        );
        Some((policy, Conflict { about: &list.of, message }))
    })
}

fn lost_topic<'a>(policy: &'a Policy, catalog: &Catalog) -> Option<Conflict<'a>> {
    let name = &policy.trigger.kafka.as_ref()?.topic;
    catalog.topic(name).is_none().then(|| Conflict {
        about: name,
        message: format!(
            "the policy needs the topic {name}: to drop that, deploy the policy without [kafka]"
        ),
    })
}

/// Its records would be acknowledged, and the policy would judge none.
fn diverted_topic<'a>(policy: &'a Policy, catalog: &Catalog) -> Option<Conflict<'a>> {
    let (name, procedure) = (&policy.trigger.kafka.as_ref()?.topic, &policy.trigger.procedure);
    let topic = catalog.topic(name)?;
    let is_its_own =
        matches!(&topic.source, TopicSource::Procedure(runs) if runs.eq_ignore_ascii_case(procedure));
    (!is_its_own).then(|| Conflict {
        about: name,
        message: format!(
            "the topic {name} does not execute {procedure}: take its CREATE TOPIC out, or name another"
        ),
    })
}

/// An action or a level that does not fit its column would fail just the events that get it.
fn narrow_column<'a>(policy: &'a Policy, catalog: &Catalog) -> Option<Conflict<'a>> {
    let published = policy.outputs.publish.iter().map(|(stream, fills)| (*stream, fills));
    for (table, fills) in published.chain([(policy.event.table, &policy.event.fills)]) {
        let table = catalog.table(table);
        for (column, fill) in table.columns.iter().zip(fills) {
            let texts: Vec<&str> = match (fill, &policy.logic.scoring) {
                (ColumnSource::Told(OutputField::Action), _) => {
                    policy.logic.actions.iter().map(|(action, _)| &**action).collect()
                }
                (ColumnSource::Told(OutputField::Level), Some(scoring)) => {
                    let levels = scoring.levels.iter().map(|level| &*level.level);
                    levels.chain((scoring.coverage_min > 0).then_some(NO_LEVEL)).collect()
                }
                _ => continue,
            };
            if let Some(text) =
                texts.iter().find(|text| convert(&Value::from(**text), column.column_type).is_err())
            {
                let (table, name, column_type) = (&table.name, &column.name, column.column_type);
                let message =
                    format!("{text} does not fit {table}.{name} as {column_type}: it needs a wider VARCHAR");
                return Some(Conflict { about: text, message });
            }
        }
    }
    None
}
