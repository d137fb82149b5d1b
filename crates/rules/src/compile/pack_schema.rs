//! The tables and topics of a pack. This module parses `schema.sql`, determines which declarations a
//! deployment, rollback or restart must not apply again, and tracks the topics that each pack owns.

use crate::{Diagnostic, PackError, TEST_SUFFIX, compile};
use std::{cell::LazyCell, collections::BTreeSet};
use tollgate_schema::{
    catalog::{Catalog, PackDef, TopicDef, TopicSource},
    ddl::{self, DdlError, DdlWarning, Declarations},
};

/// The name of the file that declares a pack's tables.
pub const SCHEMA_FILE: &str = "schema.sql";

/// The error for DML in a pack's schema. Packs can be redeployed and rolled back, so there is no
/// well-defined time to run it.
const NO_ROWS: &str = "a pack's schema cannot contain rows; insert them with `tollgate load` or SQL";

/// Returns a catalog that contains only this pack, and the warnings about its DDL.
///
/// # Errors
///
/// Returns an error if the schema is invalid, uses a reserved table name, or declares roles, tasks or packs.
pub fn declare(pack: &PackDef) -> Result<(Catalog, Vec<DdlWarning>), PackError> {
    let invalid = |found| PackError::Invalid { pack: pack.name.clone(), found };
    let name_errors = compile::name_errors(pack);
    if !name_errors.is_empty() {
        return Err(invalid(name_errors));
    }

    let diagnostic =
        |error: DdlError| Diagnostic::error_at(SCHEMA_FILE, error.line, error.column, error.message);
    let mut declared = Catalog::default();

    // `extend` returns only one error, so a failed schema is checked again to report all of them.
    let mut warnings = ddl::extend(&mut declared, schema_of(pack)).map_err(|_| {
        invalid(ddl::errors(&declared, schema_of(pack)).into_iter().map(diagnostic).collect())
    })?;

    // The schema is applied in its rendered form, so it must round-trip for these checks to hold.
    let rendered = ddl::render(&declared);
    if !ddl::parse(&rendered).is_ok_and(|reparsed| ddl::render(&reparsed) == rendered) {
        let message = "a name or expression would be parsed differently after the schema is stored";
        return Err(invalid(vec![Diagnostic::error_at(SCHEMA_FILE, 1, 1, message.to_string())]));
    }

    // If packs could declare these objects, a user who may deploy rules could gain administrator privileges.
    if !(declared.roles.is_empty() && declared.tasks.is_empty() && declared.packs.is_empty()) {
        let message = "a pack cannot declare roles, tasks or other packs; send them to the server as DDL";
        return Err(invalid(vec![Diagnostic::error_at(SCHEMA_FILE, 1, 1, message.to_string())]));
    }

    warnings.extend(
        ddl::extend(&mut declared, &ddl_of_rules(pack)).map_err(|error| invalid(vec![diagnostic(error)]))?,
    );
    if let Some(table) = declared.tables.iter().find(|table| table.is_internal()) {
        return Err(PackError::ReservedTable { pack: pack.name.clone(), table: table.name.clone() });
    }

    if let Some(row) = ddl::Source::new(SCHEMA_FILE, schema_of(pack)).row_statements().first() {
        let error = Diagnostic::error_at(SCHEMA_FILE, row.at.line, row.at.column, NO_ROWS.to_string());
        return Err(invalid(vec![error]));
    }

    Ok((declared, warnings))
}

/// The attachment that holds the last applied `schema.sql`, if it differs from the pack's own.
const TABLES_FILE: &str = "@tables.sql";

/// Returns the schema last applied to an active pack's tables. After a rollback, this is the schema of the
/// rolled-back version.
fn tables_schema_of(pack: &PackDef) -> &str {
    pack.text(TABLES_FILE).unwrap_or(schema_of(pack))
}

/// Returns a copy of `pack` for a rules-only deployment. The copy records the schema last applied to the
/// tables of the `active` version, if that differs from its own.
pub fn with_tables_of(pack: &PackDef, active: Option<&PackDef>) -> PackDef {
    let mut pack = pack.clone();
    pack.files.retain(|(name, _)| name != TABLES_FILE);
    if let Some(tables) = active.map(tables_schema_of).filter(|tables| *tables != schema_of(&pack)) {
        pack.files.push((TABLES_FILE.to_string(), tables.to_string()));
        pack.files.sort_unstable();
    }

    pack
}

/// Returns whether two versions of a pack have the same `schema.sql`.
pub fn has_same_schema(pack: &PackDef, active: &PackDef) -> bool {
    schema_of(pack) == schema_of(active)
}

/// Returns the declarations that the active version has applied, which deploying `next` must not repeat.
pub fn applied_declarations(data: &Catalog, active: &PackDef, next: &PackDef) -> Declarations {
    // If `next` changes only rules, deploying it must not alter tables, even after a rollback. The user may
    // lack permission to alter them.
    let rolled_back = match active.text(TABLES_FILE) {
        Some(schema) if !has_same_schema(next, active) => ddl::parse(schema).unwrap_or_default(),
        _ => return declarations(data, Declarations::new(), Some(active)),
    };
    let current = ddl::parse(schema_of(active)).unwrap_or_default();
    let wanted = ddl::parse(schema_of(next)).unwrap_or_default();

    let mut applied = ddl::declarations(&rolled_back);
    for table in &rolled_back.tables {
        let ttl_in =
            |catalog: &Catalog| Some(catalog.table(catalog.find(&table.name)?).ttl.as_ref()?.period_us);

        // The TTL was changed manually, and the next version declares the same TTL as the active one.
        if ttl_in(data) != ttl_in(&rolled_back) && ttl_in(&wanted) == ttl_in(&current) {
            applied.remove(&format!("table {}", table.name));
        }
    }

    declarations(data, applied, Some(active))
}

/// Returns the declarations to skip when only the rules of a pack are replaced.
pub fn skipped_declarations(data: &Catalog, pack: &PackDef, active: Option<&PackDef>) -> Declarations {
    declarations(data, declarations_of(schema_of(pack)), active)
}

/// Merges `first` with the active pack's declarations, and drops objects that no longer exist in `data`. On a
/// conflict, `first` wins. However, entries of `first` are ignored for topics that the active pack owns and
/// that execute a procedure, because those topics deliver events to the rules.
fn declarations(data: &Catalog, mut first: Declarations, active: Option<&PackDef>) -> Declarations {
    let mut declared = declarations_of(active.map_or("", schema_of));
    for topic in active.into_iter().flat_map(owned_topics).filter_map(|name| data.topic(&name)) {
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

/// Returns a warning for each table that still has changes from a rolled-back version. For example, a
/// shortened TTL keeps deleting rows that the active rules need.
pub fn rollback_warnings(data: &Catalog, pack: &str) -> Vec<String> {
    let pack = data.packs.iter().find(|known| known.name == pack);
    let Some((pack, rolled_back)) = pack.and_then(|pack| Some((pack, pack.text(TABLES_FILE)?))) else {
        return Vec::new();
    };

    let rolled_back = declarations_of(rolled_back);
    let present = ddl::declarations(data);

    // A table that has since been altered back to its declaration needs no warning.
    let is_changed = |(key, declared): &(String, String)| {
        key.starts_with("table ")
            && [&rolled_back, &present]
                .iter()
                .all(|other| other.get(key).is_some_and(|text| text != declared))
    };
    let changed = declarations_of(schema_of(pack)).into_iter().filter(is_changed);
    let warning = |(key, _)| {
        format!(
            "{key} differs from this {SCHEMA_FILE} because a rolled-back version changed it; check its \
             TTL and columns, and use ALTER TABLE to undo unwanted changes"
        )
    };

    changed.map(warning).collect()
}

/// Returns the [`Declarations`] keys of all objects that a pack declares.
pub fn declaration_keys(pack: &PackDef) -> impl Iterator<Item = String> {
    declarations_of(schema_of(pack)).into_keys().chain(keys_of_policy_topics(pack))
}

/// The attachment with a JSON list of the topics that a pack owns. It exists only if these differ from the
/// topics that the pack declares.
const TOPICS_FILE: &str = "@topics.json";

/// Returns whether the catalog contains an identical pack, ignoring topic ownership.
pub fn has_pack(catalog: &Catalog, pack: &PackDef) -> bool {
    let is_compared = |(name, _): &&(String, String)| name != TOPICS_FILE;
    let mut candidates = catalog.packs.iter().filter(|known| known.name == pack.name);
    candidates.any(|known| known.files.iter().filter(is_compared).eq(pack.files.iter().filter(is_compared)))
}

/// The uppercase names of a pack's topics. Computing them requires parsing all of its files.
#[derive(Clone)]
pub struct PackTopics {
    /// The topics that the policies consume.
    pub policy_topics: BTreeSet<String>,
    /// The topics declared by the policies or the schema.
    pub declared: BTreeSet<String>,
    /// The topics owned by default: those declared by this version or by a rolled-back one.
    implicit: BTreeSet<String>,
    recorded: Option<BTreeSet<String>>,
}

impl PackTopics {
    pub fn new(pack: &PackDef) -> PackTopics {
        let policy_topics = compile::topics_of(pack).into_iter().map(|(name, _)| name.to_ascii_uppercase());
        let policy_topics = BTreeSet::from_iter(policy_topics);
        let declared = BTreeSet::from_iter(topics_in(schema_of(pack)).chain(policy_topics.iter().cloned()));
        let rolled_back = pack.text(TABLES_FILE).into_iter().flat_map(topics_in);
        let implicit = rolled_back.chain(declared.iter().cloned()).collect();
        PackTopics { policy_topics, declared, implicit, recorded: recorded_topics(pack) }
    }

    /// Returns the topics that the pack owns while it is active.
    pub fn owned(&self) -> &BTreeSet<String> {
        self.recorded.as_ref().unwrap_or(&self.implicit)
    }

    /// Records the owned topics in `pack`, which must be the pack that `self` was created from.
    pub fn record(&self, pack: &mut PackDef, owned: BTreeSet<String>) {
        pack.files.retain(|(name, _)| name != TOPICS_FILE);
        if owned != self.implicit {
            pack.files.push((TOPICS_FILE.to_string(), serde_json::Value::from_iter(owned).to_string()));
            pack.files.sort_unstable();
        }
    }
}

/// Returns the topics that a pack owns, without parsing its files if the ownership is recorded.
fn owned_topics(pack: &PackDef) -> BTreeSet<String> {
    recorded_topics(pack).unwrap_or_else(|| PackTopics::new(pack).implicit)
}

fn recorded_topics(pack: &PackDef) -> Option<BTreeSet<String>> {
    serde_json::from_str(pack.text(TOPICS_FILE)?).ok()
}

fn topics_in(schema: &str) -> impl Iterator<Item = String> {
    ddl::parse(schema).unwrap_or_default().topics.into_iter().map(|topic| topic.name.to_ascii_uppercase())
}

/// Returns the declaration keys of the topics that the pack's policies consume.
pub fn keys_of_policy_topics(pack: &PackDef) -> impl Iterator<Item = String> {
    compile::topics_of(pack).into_iter().map(|(topic, _)| format!("topic {topic}"))
}

/// Returns the pack's `schema.sql`, or an empty string if it has none.
pub fn schema_of(pack: &PackDef) -> &str {
    pack.text(SCHEMA_FILE).unwrap_or_default()
}

/// Returns the DDL that adds a pack's policy topics and files, except test cases, to a catalog that already
/// has its schema.
///
/// Never append this to the schema text. An unterminated quote or comment there would cause file contents to
/// be parsed as DDL.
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

/// Drops the policy topics that packs no longer use, because nothing would process their records.
pub fn drop_unused_topics(before: &Catalog, after: &mut Catalog) {
    let replaced = before.packs.iter().filter(|pack| !has_pack(after, pack));
    let in_use = LazyCell::new(|| after.packs.iter().flat_map(compile::topics_of).collect::<Vec<_>>());
    let former: Vec<_> =
        replaced.flat_map(compile::topics_of).filter(|topic| !in_use.contains(topic)).collect();
    for (name, procedure) in former {
        let is_match = |topic: &TopicDef| {
            topic.name == name && topic.source == TopicSource::Procedure(procedure.clone())
        };
        after.topics.retain(|topic| !is_match(topic));
    }
}
