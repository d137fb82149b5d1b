//! Whose a topic is: a pack owns those that it has made, and all others are the administrator's. Files change
//! no topic of somebody else's, for its records would be acknowledged and never do what their producers mean.
//! They may declare one as it is, which does not make it theirs. Never knows: records, or what rules say.

use super::SchemaChangeError;
use crate::rules::{
    CompiledCatalog, conflicts,
    pack_schema::{self, TOPICS_FILE},
};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_schema::catalog::{Catalog, PackDef, TableKind, TopicDef, TopicSource};

/// The names of packs, by the names of their topics in upper case.
type PackNames = BTreeMap<String, String>;

fn key(topic: &str) -> String {
    topic.to_ascii_uppercase()
}

/// The topics that a pack owns, as far as they are there. Most packs have no record, for they own just what
/// they declare.
fn claims(pack: &PackDef) -> BTreeSet<String> {
    pack.text(TOPICS_FILE).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_else(|| {
        let declared = pack_schema::topics(pack).chain(pack_schema::topics_of_undone_version(pack));
        declared.map(|topic| key(&topic)).collect()
    })
}

fn record(pack: &mut PackDef, topics: BTreeSet<String>) {
    pack.files.retain(|(name, _)| name != TOPICS_FILE);
    if topics != claims(pack) {
        pack.files.push((TOPICS_FILE.to_string(), serde_json::Value::from_iter(topics).to_string()));
        pack.files.sort_unstable();
    }
}

/// Packs of an earlier release may both claim a topic. It is the one's whose policy needs it.
fn owners(catalog: &Catalog) -> PackNames {
    let mut owners = PackNames::new();
    for pack in &catalog.packs {
        for topic in claims(pack) {
            if !owners.contains_key(&topic) || pack_schema::is_topic_of_policy(pack, &topic) {
                owners.insert(topic, pack.name.clone());
            }
        }
    }
    owners
}

fn declarers(catalog: &Catalog) -> PackNames {
    let of_pack =
        |pack: &PackDef| Vec::from_iter(pack_schema::topics(pack).map(|it| (key(&it), pack.name.clone())));
    catalog.packs.iter().flat_map(of_pack).collect()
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
/// stays its pack's. `dropped`: the names in its `DROP TOPIC`s, in upper case.
pub(super) fn release(before: &Catalog, after: &mut Catalog, dropped: &[String]) {
    let mut gone = BTreeSet::from_iter(dropped.iter().cloned());
    gone.extend(before.topics.iter().filter(|it| after.topic(&it.name).is_none()).map(|it| key(&it.name)));
    for pack in after.packs.iter_mut().filter(|_| !gone.is_empty()) {
        let mut topics = claims(pack);
        topics.retain(|topic| !gone.contains(topic) || pack_schema::is_topic_of_policy(pack, topic));
        record(pack, topics);
    }
}

/// Whether a topic that no pack needs may go to a pack, if that is `true`, or else to a schema file.
pub(super) type IsFree<'a> = &'a dyn Fn(&TopicDef, bool) -> bool;

/// What the files of a deployment or a start do to the topics that are there.
pub(super) struct Transfer<'a> {
    before: &'a Catalog,
    /// What the files say.
    declared: &'a Catalog,
    owners: PackNames,
    declarers: PackNames,
    /// The packs of which the files bring another version.
    new_packs: BTreeSet<String>,
    /// The topics that the files may not change.
    foreign: BTreeSet<String>,
}

impl<'a> Transfer<'a> {
    /// Takes the topics of former policies out of `after`, and records there whose the others are.
    pub(super) fn new(
        before: &'a Catalog,
        declared: &'a Catalog,
        after: &mut Catalog,
        is_free: IsFree<'_>,
    ) -> Transfer<'a> {
        pack_schema::drop_former_topics(before, after);
        let new_packs = after.packs.iter().filter(|pack| !pack_schema::has_pack(before, pack));
        let mut transfer = Transfer {
            before,
            declared,
            owners: owners(before),
            declarers: declarers(declared),
            new_packs: new_packs.map(|pack| pack.name.clone()).collect(),
            foreign: BTreeSet::new(),
        };
        let foreign = before.topics.iter().filter(|topic| !transfer.may_change(topic, after, is_free));
        transfer.foreign = foreign.map(|topic| key(&topic.name)).collect();
        for pack in &mut after.packs {
            let topics = after.topics.iter().filter(|it| transfer.next_owner(&it.name) == Some(&pack.name));
            let topics = topics.map(|topic| key(&topic.name)).collect();
            record(pack, topics);
        }
        transfer
    }

    fn may_change(&self, topic: &TopicDef, after: &Catalog, is_free: IsFree<'_>) -> bool {
        let name = key(&topic.name);
        let (owner, declarer) = (self.owners.get(&name), self.declarers.get(&name));
        let is_free = is_free(topic, declarer.is_some());
        let Some(owner) = after.packs.iter().find(|pack| Some(&pack.name) == owner) else { return is_free };
        // A start may bring new files for two packs, of which one gives its topic to the other.
        declarer == Some(&owner.name)
            || (is_free || self.new_packs.contains(&owner.name))
                && pack_schema::topics(owner).all(|own| key(&own) != name)
    }

    fn next_owner(&self, topic: &str) -> Option<&String> {
        let name = key(topic);
        let goes_to_files = self.declared.topic(topic).is_some() && !self.foreign.contains(&name);
        if goes_to_files { &self.declarers } else { &self.owners }.get(&name)
    }

    /// Refuses to change a topic for anybody but its owner. Nor does a new policy get it, for that says how
    /// its records are read, and takes it along when it goes.
    pub(super) fn check(&self, after: &CompiledCatalog) -> Result<(), SchemaChangeError> {
        for name in self.before.topics.iter().map(|it| &it.name).filter(|it| self.foreign.contains(&key(it)))
        {
            let pack = pack_of(self.declared, self.declarers.get(&key(name)));
            let is_for_policy = |pack: &PackDef| {
                self.new_packs.contains(&pack.name) && pack_schema::is_topic_of_policy(pack, name)
            };
            if definition(self.before, name) != definition(after, name) || pack.is_some_and(is_for_policy) {
                return Err(self.refusal(name, pack, after));
            }
        }
        Ok(())
    }

    fn refusal(&self, topic: &str, pack: Option<&PackDef>, after: &CompiledCatalog) -> SchemaChangeError {
        let remedy = match pack_of(self.before, self.owners.get(&key(topic))) {
            None => "DROP TOPIC it with its records".to_string(),
            Some(owner) if pack_schema::is_topic_of_policy(owner, topic) => {
                format!("deploy pack {0} without it, or DROP PACK {0}", owner.name)
            }
            Some(owner) => {
                format!("take it from pack {} by DROP TOPIC, which deletes its records", owner.name)
            }
        };
        let Some(pack) = pack else {
            let message = format!("these files would change the topic {topic}, which is not theirs");
            return SchemaChangeError::Declaration(format!("{message}: name another, or {remedy}"));
        };
        let message =
            format!("the topic {topic} is there already, and is not this pack's: name another, or {remedy}");
        conflicts::about_topic(pack, topic, message, after).into()
    }
}

fn pack_of<'a>(catalog: &'a Catalog, name: Option<&String>) -> Option<&'a PackDef> {
    catalog.packs.iter().find(|pack| Some(&pack.name) == name)
}
