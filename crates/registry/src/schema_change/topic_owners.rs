//! Whose a topic is: a pack owns those that it has made, and all others are the administrator's, whose schema
//! files at a start speak for him. Files change no topic of somebody else's, for its records would be
//! acknowledged and never do what their producers mean. They may declare one as it is, which does not make it
//! theirs. Never knows: records, or what rules say.

use super::SchemaChangeError;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_rules::{
    CompiledCatalog,
    compile::pack_schema::{self, PackTopics, has_pack},
    deploy::conflicts,
};
use tollgate_schema::catalog::{Catalog, PackDef, TableKind, TopicDef, TopicSource};

/// The names of packs, by the names of their topics in upper case.
type PackNames = BTreeMap<String, String>;

/// Some topics of each pack, with the name of that. Of several packs, the last one has a topic.
fn by_topic<'a>(packs: &[PackDef], topics: impl Iterator<Item = &'a BTreeSet<String>>) -> PackNames {
    let packs = packs.iter().zip(topics);
    packs.flat_map(|(pack, topics)| topics.iter().map(|topic| (topic.clone(), pack.name.clone()))).collect()
}

/// For each catalogue, in the order of its packs. A pack that several of them have is read once.
fn topics_of_packs<const N: usize>(catalogs: [&Catalog; N]) -> [Vec<PackTopics>; N] {
    let mut known: Vec<(&PackDef, PackTopics)> = Vec::new();
    let mut topics_of = |pack| {
        let place = known.iter().position(|(other, _)| *other == pack).unwrap_or_else(|| {
            known.push((pack, PackTopics::new(pack)));
            known.len() - 1
        });
        known[place].1.clone()
    };
    catalogs.map(|catalog| catalog.packs.iter().map(&mut topics_of).collect())
}

fn upper_name(topic: &TopicDef) -> String {
    topic.name.to_ascii_uppercase()
}

/// All that is said of a topic. The columns of its key are kept with its stream.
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

/// Takes from their packs the topics that DDL has dropped, also if it has made them again. That of a policy
/// stays its pack's. `dropped`: their names, in upper case.
pub(super) fn release(after: &mut Catalog, dropped: &[String]) {
    for pack in after.packs.iter_mut().filter(|_| !dropped.is_empty()) {
        let topics = PackTopics::new(pack);
        let stays = |topic: &&String| !dropped.contains(topic) || topics.of_policies.contains(*topic);
        topics.record(pack, topics.own().iter().filter(stays).cloned().collect());
    }
}

/// What the files of a deployment or a start do to the topics that are there.
pub(super) struct Transfer<'a> {
    before: &'a Catalog,
    /// What the files say.
    declared: &'a Catalog,
    owners: PackNames,
    declarers: PackNames,
    /// The topics that the files may not change, in upper case.
    foreign: BTreeSet<String>,
    /// Those that the policies of new packs and versions name.
    of_new_policies: BTreeSet<String>,
}

impl<'a> Transfer<'a> {
    /// Takes the topics of former policies out of `after`, and records there whose the others are.
    /// `is_free`: whether the files may have a topic that no pack declares.
    pub(super) fn apply(
        before: &'a Catalog,
        declared: &'a Catalog,
        after: &mut Catalog,
        is_free: impl Fn(&TopicDef) -> bool,
    ) -> Transfer<'a> {
        pack_schema::drop_former_topics(before, after);
        let [earlier, of_files, next] = topics_of_packs([before, declared, after]);
        let mut owners = by_topic(&before.packs, earlier.iter().map(PackTopics::own));
        // Packs of an earlier release may both claim a topic. It is the one's whose policy needs it.
        owners.extend(by_topic(&before.packs, earlier.iter().map(|topics| &topics.of_policies)));
        let declarers = by_topic(&declared.packs, of_files.iter().map(|it| &it.declared));
        let next_versions = after.packs.iter().zip(&next);
        let next_versions =
            BTreeMap::from_iter(next_versions.map(|(pack, it)| (&pack.name, (!has_pack(before, pack), it))));
        let new_versions = next_versions.values().filter(|(is_new, _)| *is_new);
        let of_new_policies = new_versions.flat_map(|(_, topics)| topics.of_policies.clone()).collect();
        let may_change = |topic: &&TopicDef| {
            let (name, is_free) = (upper_name(topic), is_free(topic));
            let owner = owners.get(&name);
            let Some((is_new, kept)) = owner.and_then(|it| next_versions.get(it)) else { return is_free };
            // A start may bring new files for two packs, of which one gives its topic to the other.
            declarers.get(&name) == owner || (is_free || *is_new) && !kept.declared.contains(&name)
        };
        let foreign: BTreeSet<_> =
            before.topics.iter().filter(|it| !may_change(it)).map(upper_name).collect();
        let taken = &BTreeSet::from_iter(declared.topics.iter().map(upper_name)) - &foreign;
        let next_owner = |topic: &String| if taken.contains(topic) { &declarers } else { &owners }.get(topic);
        for (pack, topics) in after.packs.iter_mut().zip(&next) {
            let own = after.topics.iter().map(upper_name).filter(|it| next_owner(it) == Some(&pack.name));
            let own = own.collect();
            topics.record(pack, own);
        }
        Transfer { before, declared, owners, declarers, foreign, of_new_policies }
    }

    /// Refuses to change a topic for anybody but its owner. Nor does a new policy get it, for that says how
    /// its records are read, and takes it along when it goes.
    pub(super) fn check(&self, after: &CompiledCatalog) -> Result<(), SchemaChangeError> {
        let is_taken = |topic: &&TopicDef| {
            self.foreign.contains(&upper_name(topic))
                && (self.of_new_policies.contains(&upper_name(topic))
                    || definition(self.before, &topic.name) != definition(after, &topic.name))
        };
        self.before.topics.iter().find(is_taken).map_or(Ok(()), |topic| Err(self.refusal(topic, after)))
    }

    fn refusal(&self, topic: &TopicDef, after: &CompiledCatalog) -> SchemaChangeError {
        let (name, upper) = (&topic.name, upper_name(topic));
        let pack = pack_named(self.declared, self.declarers.get(&upper));
        let remedy = match pack_named(self.before, self.owners.get(&upper)) {
            None => "DROP TOPIC it with its records".to_string(),
            // One of its schema stays behind a deployment, and is then free for a schema file only.
            Some(owner) if pack.is_none() || PackTopics::new(owner).of_policies.contains(&upper) => {
                format!("deploy pack {0} without it, or DROP PACK {0}", owner.name)
            }
            Some(owner) => {
                format!("take it from pack {} by DROP TOPIC, which deletes its records", owner.name)
            }
        };
        let Some(pack) = pack else {
            let message = format!("these files would change the topic {name}, which is not theirs");
            return SchemaChangeError::Declaration(format!("{message}: name another, or {remedy}"));
        };
        let message =
            format!("the topic {name} is there already, and is not this pack's: name another, or {remedy}");
        conflicts::about_topic(pack, name, message, after).into()
    }
}

fn pack_named<'a>(catalog: &'a Catalog, name: Option<&String>) -> Option<&'a PackDef> {
    catalog.packs.iter().find(|pack| Some(&pack.name) == name)
}
