//! The tables and topics that come with a pack: what its `schema.sql` declares, which of that a new version,
//! a rollback or a start does again, and its record of the topics that it owns. Never knows: rows, or what
//! rules say.

use crate::{Diagnostic, PackError, TEST_SUFFIX, compile};
use std::{cell::LazyCell, collections::BTreeSet};
use tollgate_schema::{
    catalog::{Catalog, PackDef, TopicDef, TopicSource},
    ddl::{self, DdlError, DdlWarning, Declarations},
};

/// The file of a pack with the tables that it needs.
pub const SCHEMA_FILE: &str = "schema.sql";

/// A pack may be deployed again and rolled back, so no moment is the first for its rows.
pub const NO_ROWS: &str = "the rows in a pack's schema are passed over: write them by `tollgate load` or SQL";

/// The catalogue that a pack would make alone, and what its DDL says in vain.
pub fn declare(pack: &PackDef) -> Result<(Catalog, Vec<DdlWarning>), PackError> {
    let wrong = |found| PackError::Invalid { pack: pack.name.clone(), found };
    let misnamed = compile::misnamed(pack);
    if !misnamed.is_empty() {
        return Err(wrong(misnamed));
    }
    let unreadable = |error: DdlError| {
        wrong(vec![Diagnostic::of_file(SCHEMA_FILE, error.line, error.column, error.message)])
    };
    let mut declared = Catalog::default();
    let mut warnings = ddl::extend(&mut declared, schema_of(pack)).map_err(unreadable)?;
    // The schema is applied as it is written out, and that has to say what is checked here.
    let written = ddl::render(&declared);
    if !ddl::parse(&written).is_ok_and(|again| ddl::render(&again) == written) {
        let message = "a name or an expression would be read as something else once it is stored";
        return Err(wrong(vec![Diagnostic::of_file(SCHEMA_FILE, 1, 1, message.to_string())]));
    }
    // Whoever may deploy rules would else get at what only an administrator may do.
    if !(declared.roles.is_empty() && declared.tasks.is_empty() && declared.packs.is_empty()) {
        let message =
            "a pack declares no roles and no tasks, nor other packs: send them to the server as DDL";
        return Err(wrong(vec![Diagnostic::of_file(SCHEMA_FILE, 1, 1, message.to_string())]));
    }
    warnings.extend(ddl::extend(&mut declared, &ddl_of_rules(pack)).map_err(unreadable)?);
    if let Some(table) = declared.tables.iter().find(|table| table.is_internal()) {
        return Err(PackError::ReservedTable { pack: pack.name.clone(), table: table.name.clone() });
    }
    let first_row = ddl::Source::new(SCHEMA_FILE, schema_of(pack)).row_statements().first().map(|row| row.at);
    warnings.extend(first_row.map(|at| DdlWarning { at, message: NO_ROWS.to_string() }));
    Ok((declared, warnings))
}

/// The attachment with the `schema.sql` that the tables were last brought to, if that is not the pack's own.
const TABLES_FILE: &str = "@tables.sql";

/// What the tables of a pack in force were last brought to: after a rollback, the schema that it has undone.
fn tables_schema_of(pack: &PackDef) -> &str {
    pack.text(TABLES_FILE).unwrap_or(schema_of(pack))
}

/// The pack as it comes into force over the tables of another version, which stay as they are.
pub fn over_tables_of(pack: &PackDef, in_force: Option<&PackDef>) -> PackDef {
    let mut pack = pack.clone();
    pack.files.retain(|(name, _)| name != TABLES_FILE);
    if let Some(tables) = in_force.map(tables_schema_of).filter(|tables| *tables != schema_of(&pack)) {
        pack.files.push((TABLES_FILE.to_string(), tables.to_string()));
        pack.files.sort_unstable();
    }
    pack
}

/// Whether a version of a pack says nothing new of its tables and topics.
pub fn has_same_schema(pack: &PackDef, in_force: &PackDef) -> bool {
    schema_of(pack) == schema_of(in_force)
}

/// What the version in force has done to the data, and the next one does not do again.
pub fn declarations_in_force(data: &Catalog, in_force: &PackDef, next: &PackDef) -> Declarations {
    // Whoever changes only rules after a rollback does not mean the tables, and may not be allowed to.
    let Some(undone) = in_force.text(TABLES_FILE).filter(|_| !has_same_schema(next, in_force)) else {
        return declarations(data, Declarations::new(), Some(in_force));
    };
    let [undone, own, wanted] =
        [undone, schema_of(in_force), schema_of(next)].map(|it| ddl::parse(it).unwrap_or_default());
    let mut settled = ddl::declarations(&undone);
    for table in &undone.tables {
        let ttl_in =
            |catalog: &Catalog| Some(catalog.table(catalog.find(&table.name)?).ttl.as_ref()?.period_us);
        // Somebody has set the TTL by hand, and the next version says of it what the one in force does.
        if ttl_in(data) != ttl_in(&undone) && ttl_in(&wanted) == ttl_in(&own) {
            settled.remove(&format!("table {}", table.name));
        }
    }
    declarations(data, settled, Some(in_force))
}

/// What is not done when only the rules of a pack take the place of those in force.
pub fn declarations_beside_rules(data: &Catalog, pack: &PackDef, in_force: Option<&PackDef>) -> Declarations {
    declarations(data, declarations_of(schema_of(pack)), in_force)
}

/// What a schema and a pack in force declare, as far as the data still has it. The first one counts where
/// both do, but for the pack's topics that execute a procedure: those are the way to the rules.
fn declarations(data: &Catalog, mut first: Declarations, in_force: Option<&PackDef>) -> Declarations {
    let mut declared = declarations_of(in_force.map_or("", schema_of));
    for topic in in_force.into_iter().flat_map(own_topics).filter_map(|name| data.topic(&name)) {
        if matches!(topic.source, TopicSource::Procedure(_)) {
            first.remove(&format!("topic {}", topic.name));
        }
    }
    declared.extend(first);
    let present = ddl::declarations(data);
    declared.retain(|name, _| present.contains_key(name));
    declared
}

fn declarations_of(schema: &str) -> Declarations {
    ddl::parse(schema).map(|catalog| ddl::declarations(&catalog)).unwrap_or_default()
}

/// A warning for each table that a version has changed which was rolled back since. A TTL that it has made
/// shorter goes on deleting rows that the rules of today count.
pub fn rollback_warnings(data: &Catalog, pack: &str) -> Vec<String> {
    let pack = data.packs.iter().find(|known| known.name == pack);
    let Some((pack, undone)) = pack.and_then(|pack| Some((pack, pack.text(TABLES_FILE)?))) else {
        return Vec::new();
    };
    let (undone, present) = (declarations_of(undone), ddl::declarations(data));
    let is_left = |(key, own): &(String, String)| {
        key.starts_with("table ")
            && [&undone, &present].iter().all(|it| it.get(key).is_some_and(|text| text != own))
    };
    let left = declarations_of(schema_of(pack)).into_iter().filter(is_left);
    let warning = |(key, _)| {
        format!(
            "the {key} is not as this {SCHEMA_FILE} says, for a version that was rolled back has changed it: look at \
             its TTL and its columns, and if they are not meant, change them by ALTER TABLE"
        )
    };
    left.map(warning).collect()
}

/// The keys, among [`Declarations`], of what comes with a pack: its tables and topics, and all else.
pub fn declaration_keys(pack: &PackDef) -> impl Iterator<Item = String> {
    declarations_of(schema_of(pack)).into_keys().chain(keys_of_policy_topics(pack))
}

/// The attachment with a JSON list of the topics that a pack owns, if those are not the ones it declares.
const TOPICS_FILE: &str = "@topics.json";

/// Whether a catalogue has that very pack, whichever topics it owns there.
pub fn has_pack(catalog: &Catalog, pack: &PackDef) -> bool {
    let counts = |(name, _): &&(String, String)| name != TOPICS_FILE;
    let mut namesakes = catalog.packs.iter().filter(|known| known.name == pack.name);
    namesakes.any(|known| known.files.iter().filter(counts).eq(pack.files.iter().filter(counts)))
}

/// The names of a pack's topics, in upper case. To find them takes reading all of its files.
#[derive(Clone)]
pub struct PackTopics {
    /// Those that its policies name.
    pub of_policies: BTreeSet<String>,
    /// Those of its policies and of its schema.
    pub declared: BTreeSet<String>,
    /// What it owns without a record: all that it declares, or a version did that was rolled back since.
    presumed: BTreeSet<String>,
    recorded: Option<BTreeSet<String>>,
}

impl PackTopics {
    pub fn new(pack: &PackDef) -> PackTopics {
        let of_policies = compile::topics_of(pack).into_iter().map(|(name, _)| name.to_ascii_uppercase());
        let of_policies = BTreeSet::from_iter(of_policies);
        let declared = BTreeSet::from_iter(topics_in(schema_of(pack)).chain(of_policies.iter().cloned()));
        let undone = pack.text(TABLES_FILE).into_iter().flat_map(topics_in);
        let presumed = undone.chain(declared.iter().cloned()).collect();
        PackTopics { of_policies, declared, presumed, recorded: recorded_topics(pack) }
    }

    /// Those that it owns, if it is in force.
    pub fn own(&self) -> &BTreeSet<String> {
        self.recorded.as_ref().unwrap_or(&self.presumed)
    }

    /// Says which it owns from now on, in the pack that they were read from.
    pub fn record(&self, pack: &mut PackDef, own: BTreeSet<String>) {
        pack.files.retain(|(name, _)| name != TOPICS_FILE);
        if own != self.presumed {
            pack.files.push((TOPICS_FILE.to_string(), serde_json::Value::from_iter(own).to_string()));
            pack.files.sort_unstable();
        }
    }
}

/// [`PackTopics::own`], without reading the files of a pack that has a record.
fn own_topics(pack: &PackDef) -> BTreeSet<String> {
    recorded_topics(pack).unwrap_or_else(|| PackTopics::new(pack).presumed)
}

fn recorded_topics(pack: &PackDef) -> Option<BTreeSet<String>> {
    serde_json::from_str(pack.text(TOPICS_FILE)?).ok()
}

fn topics_in(schema: &str) -> impl Iterator<Item = String> {
    ddl::parse(schema).unwrap_or_default().topics.into_iter().map(|topic| topic.name.to_ascii_uppercase())
}

/// The keys of the topics that its policies name.
pub fn keys_of_policy_topics(pack: &PackDef) -> impl Iterator<Item = String> {
    compile::topics_of(pack).into_iter().map(|(topic, _)| format!("topic {topic}"))
}

pub fn schema_of(pack: &PackDef) -> &str {
    pack.text(SCHEMA_FILE).unwrap_or_default()
}

/// What brings a pack into a catalogue that has its schema: the topics of its policies, and its files without
/// test cases. It is never joined to the schema's text, for what that leaves open would make DDL of the
/// files.
pub fn ddl_of_rules(pack: &PackDef) -> String {
    let files = pack.files.iter().filter(|(name, _)| !name.ends_with(TEST_SUFFIX)).cloned().collect();
    let declared = ddl::created_topics(schema_of(pack));
    let topics = compile::topics_of(pack)
        .into_iter()
        .filter(|(topic, _)| !declared.contains(&topic.to_ascii_uppercase()));
    let topics: String = topics
        .map(|(topic, procedure)| {
            format!("CREATE TOPIC {topic} EXECUTE PROCEDURE {procedure} PROPERTIES (topic.format=json);\n")
        })
        .collect();
    format!("{topics}{}", ddl::pack_text(&PackDef { name: pack.name.clone(), files }))
}

/// Takes out the topics that packs had and have no more: nothing would carry out their records.
pub fn drop_former_topics(before: &Catalog, after: &mut Catalog) {
    let replaced = before.packs.iter().filter(|pack| !has_pack(after, pack));
    let now = LazyCell::new(|| Vec::from_iter(after.packs.iter().flat_map(compile::topics_of)));
    let former = Vec::from_iter(replaced.flat_map(compile::topics_of).filter(|topic| !now.contains(topic)));
    for (name, procedure) in former {
        let is_it = |topic: &TopicDef| {
            topic.name == name && topic.source == TopicSource::Procedure(procedure.clone())
        };
        after.topics.retain(|topic| !is_it(topic));
    }
}
