//! Topic ownership.
//!
//! A pack owns the topics that it created. All other topics belong to the administrator, who can change them
//! through schema files. Only the owner may change a topic; otherwise its records could be acknowledged
//! without having the effect that producers expect. Declaring a topic unchanged is allowed and does not
//! transfer ownership.

use super::SchemaChangeError;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_rules::{
    CompiledCatalog,
    compile::pack_schema::{self, PackTopics, has_pack},
    deploy::conflicts,
};
use tollgate_schema::catalog::{Catalog, PackDef, TableKind, TopicDef, TopicSource};

/// A map from uppercase topic name to pack name.
type PackNames = BTreeMap<String, String>;

/// Maps each topic to its pack, given one set of topics per pack. The last pack wins a conflict.
fn by_topic<'a>(packs: &[PackDef], topics: impl Iterator<Item = &'a BTreeSet<String>>) -> PackNames {
    let packs = packs.iter().zip(topics);
    packs.flat_map(|(pack, topics)| topics.iter().map(|topic| (topic.clone(), pack.name.clone()))).collect()
}

/// Returns the topics of each pack in each catalog. A pack shared by several catalogs is parsed only once.
fn topics_of_packs<const N: usize>(catalogs: [&Catalog; N]) -> [Vec<PackTopics>; N] {
    let mut cache: Vec<(&PackDef, PackTopics)> = Vec::new();
    let mut topics_of = |pack| {
        let index = cache.iter().position(|(other, _)| *other == pack).unwrap_or_else(|| {
            cache.push((pack, PackTopics::new(pack)));
            cache.len() - 1
        });
        cache[index].1.clone()
    };

    catalogs.map(|catalog| catalog.packs.iter().map(&mut topics_of).collect())
}

fn upper_name(topic: &TopicDef) -> String {
    topic.name.to_ascii_uppercase()
}

/// Returns a topic's definition and its key columns, which are stored with its stream.
fn definition<'a>(catalog: &'a Catalog, name: &str) -> Option<(&'a TopicDef, Vec<&'a str>)> {
    let topic = catalog.topic(name)?;
    let mut key_columns = Vec::new();
    if let TopicSource::Stream(stream) = &topic.source
        && let Some(stream) = catalog.find(stream).map(|id| catalog.table(id))
        && let TableKind::Stream { key, .. } = &stream.kind
    {
        key_columns.extend(key.iter().map(|column| stream.columns[*column].name.as_str()));
    }

    Some((topic, key_columns))
}

/// Ends pack ownership of the `dropped` topics (uppercase names), even if the DDL recreated them. A topic
/// that a policy consumes keeps its owner.
pub(super) fn release(after: &mut Catalog, dropped: &[String]) {
    if dropped.is_empty() {
        return;
    }

    for pack in &mut after.packs {
        let topics = PackTopics::new(pack);
        let stays = |topic: &&String| !dropped.contains(topic) || topics.policy_topics.contains(*topic);
        topics.record(pack, topics.owned().iter().filter(stays).cloned().collect());
    }
}

/// The effect of a deployment or of the startup files on topic ownership.
pub(super) struct TopicTransfer<'a> {
    before: &'a Catalog,
    /// The catalog that the files declare.
    declared: &'a Catalog,
    owners: PackNames,
    declarers: PackNames,
    /// The uppercase names of the topics that the files may not change.
    foreign: BTreeSet<String>,
    /// The topics consumed by the policies of new or changed packs.
    new_policy_topics: BTreeSet<String>,
}

impl<'a> TopicTransfer<'a> {
    /// Removes the topics of deleted policies from `after` and records the owners of the remaining topics.
    /// `is_free` returns whether the files may claim a topic that no pack declares.
    pub(super) fn apply(
        before: &'a Catalog,
        declared: &'a Catalog,
        after: &mut Catalog,
        is_free: impl Fn(&TopicDef) -> bool,
    ) -> TopicTransfer<'a> {
        pack_schema::drop_unused_topics(before, after);
        let [earlier, from_files, next] = topics_of_packs([before, declared, after]);
        let mut owners = by_topic(&before.packs, earlier.iter().map(PackTopics::owned));

        // If two packs claim a topic, the pack whose policy uses it wins.
        owners.extend(by_topic(&before.packs, earlier.iter().map(|topics| &topics.policy_topics)));
        let declarers = by_topic(&declared.packs, from_files.iter().map(|topics| &topics.declared));

        let next_versions = after.packs.iter().zip(&next);
        let next_versions = BTreeMap::from_iter(
            next_versions.map(|(pack, topics)| (&pack.name, (!has_pack(before, pack), topics))),
        );
        let new_versions = next_versions.values().filter(|(is_new, _)| *is_new);
        let new_policy_topics = new_versions.flat_map(|(_, topics)| topics.policy_topics.clone()).collect();

        let may_change = |topic: &&TopicDef| {
            let name = upper_name(topic);
            let is_free = is_free(topic);
            let owner = owners.get(&name);
            let Some((is_new, next_topics)) = owner.and_then(|owner| next_versions.get(owner)) else {
                return is_free;
            };

            // At startup, two packs can change together and move a topic from one to the other.
            declarers.get(&name) == owner || (is_free || *is_new) && !next_topics.declared.contains(&name)
        };

        let foreign: BTreeSet<_> =
            before.topics.iter().filter(|topic| !may_change(topic)).map(upper_name).collect();
        let taken = &BTreeSet::from_iter(declared.topics.iter().map(upper_name)) - &foreign;
        let next_owner =
            |topic: &String| if taken.contains(topic) { declarers.get(topic) } else { owners.get(topic) };

        for (pack, topics) in after.packs.iter_mut().zip(&next) {
            let owned = after
                .topics
                .iter()
                .map(upper_name)
                .filter(|topic| next_owner(topic) == Some(&pack.name))
                .collect();
            topics.record(pack, owned);
        }

        TopicTransfer { before, declared, owners, declarers, foreign, new_policy_topics }
    }

    /// Rejects changes to a topic by anyone but its owner. Attaching a new policy counts as a change, because
    /// the policy defines the record format and removing it drops the topic.
    pub(super) fn check(&self, after: &CompiledCatalog) -> Result<(), SchemaChangeError> {
        let is_taken = |topic: &&TopicDef| {
            self.foreign.contains(&upper_name(topic))
                && (self.new_policy_topics.contains(&upper_name(topic))
                    || definition(self.before, &topic.name) != definition(after, &topic.name))
        };

        match self.before.topics.iter().find(is_taken) {
            Some(topic) => Err(self.ownership_error(topic, after)),
            None => Ok(()),
        }
    }

    fn ownership_error(&self, topic: &TopicDef, after: &CompiledCatalog) -> SchemaChangeError {
        let name = &topic.name;
        let upper = upper_name(topic);
        let pack = pack_named(self.declared, self.declarers.get(&upper));
        let remedy = match pack_named(self.before, self.owners.get(&upper)) {
            None => "delete the topic and its records with DROP TOPIC".to_string(),
            // Suggest redeploying only where it helps. If the owner declares the topic in its schema,
            // redeploying without the topic does not drop it. A schema file can then claim the leftover
            // topic, but another pack cannot.
            Some(owner) if pack.is_none() || PackTopics::new(owner).policy_topics.contains(&upper) => {
                format!("deploy pack {0} without the topic, or run DROP PACK {0}", owner.name)
            }
            Some(owner) => {
                format!(
                    "remove the topic from pack {} with DROP TOPIC, which deletes its records",
                    owner.name
                )
            }
        };
        let Some(pack) = pack else {
            let message = format!("the schema files cannot change topic {name} because they do not own it");
            return SchemaChangeError::Declaration(format!("{message}; use a different name, or {remedy}"));
        };

        let message = format!(
            "topic {name} already exists and is not owned by this pack; use a different name, or {remedy}"
        );
        conflicts::topic_error(pack, name, message, after).into()
    }
}

fn pack_named<'a>(catalog: &'a Catalog, name: Option<&String>) -> Option<&'a PackDef> {
    catalog.packs.iter().find(|pack| Some(&pack.name) == name)
}
