//! Rules that users bring, without Rust. A *pack* is a folder of files: policies, decision tables, the tables
//! of its events. The catalogue keeps it like a table, and each policy with an event is a procedure.
//!
//! In reading order:
//! - [`definition`] is what the files say, [`decision_table`] what a [`csv_file`] of rules says;
//! - [`compile`] makes a [`policy`] of it, over the tables of a catalogue, and tells each error with its
//!   place ([`finding`]); [`language`] compiles the expressions, and [`models`] reads trained models;
//! - [`compiled_catalog`] passes on what is compiled, [`paths`] lets no two packs have the same, and
//!   [`conflicts`] finds what else would keep rules from working;
//! - [`decide`] is the procedure: it looks at the store through [`facts`], judges, and keeps a [`stored`]
//!   decision for as long as [`lifetimes`] says; [`uncomputable`] says how rules without a result count,
//!   [`precedence`] who loses where they disagree, and [`scoring`] what their points come to;
//! - [`input`] says where an event's columns are in a message, [`message`] reads it, [`answer`] writes what
//!   comes of it; [`formats`] does both for the messages of banks, and [`tokens`] hides their numbers;
//! - [`decisions`] looks at decisions again, [`explanation`] says why they were made, by a [`former_pack`] if
//!   need be, and [`masking`] hides what their [`exposure`] says is personal; [`histories`] reads the events
//!   of one entity, and [`lists`] has the lists that rules ask;
//! - [`consequences`] is what rules write: lists, rows, and [`ledgers`] of penalties, rewards and tags;
//!   [`suppression`] lets one customer through; [`own_tables`] is how all of them reach their rows;
//! - behind a decision come [`timers`], [`late`] events, [`labels`] and [`reviews`]; [`schedules`] run by
//!   the clock; [`links`] says who shares a device; [`policies`] makes procedures of all that;
//! - rules change by [`deployments`], after a [`diff`], a time in the [`shadow`], and under [`guards`];
//! - [`analysis`] reads the whole past: back-tests, reports, and what is to be erased;
//! - [`cases`] runs the test cases of a pack, [`warnings`] finds what it probably does not mean, and
//!   [`costs`] says what its rules cost.
//!
//! Never knows: files, protocols, clocks.

pub mod analysis;
pub mod answer;
mod buffers;
pub mod cases;
mod cells;
mod compile;
mod compiled_catalog;
pub(crate) mod conflicts;
mod consequences;
mod costs;
mod csv_file;
mod decide;
mod decision_table;
pub mod decisions;
mod definition;
pub mod deployments;
pub mod diff;
pub mod explanation;
mod exposure;
mod facts;
mod finding;
pub mod formats;
mod former_pack;
pub mod guards;
pub mod histories;
pub mod input;
pub mod labels;
pub mod language;
mod late;
pub mod ledgers;
mod lifetimes;
pub mod links;
pub mod lists;
pub mod masking;
pub mod message;
mod models;
mod own_tables;
pub(crate) mod paths;
mod policies;
pub mod policy;
mod precedence;
pub mod reviews;
pub mod schedules;
mod scoring;
pub mod shadow;
pub mod stored;
pub mod suppression;
pub mod texts;
pub mod timers;
pub mod tokens;
mod uncomputable;
mod warnings;

pub use compile::{CompiledPack, NAME_RULE, TEST_SUFFIX, compile, is_name, length_us, model_files, ruleset};
pub use compiled_catalog::CompiledCatalog;
pub use costs::Cost;
pub use decide::{decision_id, hex, parse_id};
pub use exposure::Exposure;
pub use finding::Finding;
pub use former_pack::FormerPack;
pub use input::OnError;
pub use lifetimes::Lifetimes;
pub use models::model_text;
pub use policies::{Policies, PolicyName};
pub use policy::Policy;

use crate::{
    Registry,
    procedure::Procedure,
    registry::RegistryError,
    schema_change::{SchemaChange, SchemaChangeError},
};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Catalog, PackDef, TopicDef, TopicSource},
    ddl::{self, DdlError, DdlWarning, Declarations},
};

/// What a pack gives a server.
pub(crate) struct PackProcedures {
    pub(crate) policies: Vec<Arc<Policy>>,
    pub(crate) procedures: Vec<Arc<Procedure>>,
    /// What is probably not meant as it stands.
    pub(crate) warnings: Vec<Finding>,
}

impl PackProcedures {
    /// Policies that compiled procedures ask, by the procedures' names.
    pub(crate) fn asked(&self) -> impl Iterator<Item = (String, Arc<Policy>)> {
        let asked = self.policies.iter().filter(|policy| policy.is_asked);
        asked.map(|policy| (policy.procedure.clone(), policy.clone()))
    }

    /// Its warnings as the server's log has them.
    pub(crate) fn warning_lines(&self, pack: &PackDef) -> impl Iterator<Item = String> {
        self.warnings.iter().map(|warning| format!("pack {}, {warning}", pack.name))
    }
}

/// The procedures of a pack's policies.
pub(crate) fn procedures(catalog: &Catalog, pack: &PackDef) -> Result<PackProcedures, Vec<Finding>> {
    let CompiledPack { policies, warnings, .. } = compile(catalog, pack)?;
    let policies: Vec<_> = policies.into_iter().map(Arc::new).collect();
    let own = policies.iter().filter(|policy| policy.keeps_decisions());
    let procedures = own.flat_map(|policy| [Some(policy.procedure()), policy.label_procedure()]);
    let procedures = procedures.flatten().map(Arc::new).collect();
    Ok(PackProcedures { policies, procedures, warnings })
}

/// A pack may be deployed again and rolled back, so no moment is the first for its rows.
pub(crate) const NO_ROWS: &str =
    "the rows in a pack's schema are passed over: write them by `tollgate load` or SQL";

/// The catalogue that a pack would make alone, and what its DDL says in vain.
pub(crate) fn declare(pack: &PackDef) -> Result<(Catalog, Vec<DdlWarning>), RegistryError> {
    let wrong = |found| RegistryError::Pack { pack: pack.name.clone(), found };
    let misnamed = compile::misnamed(pack);
    if !misnamed.is_empty() {
        return Err(wrong(misnamed));
    }
    let mut declared = Catalog::default();
    let mut warnings = ddl::extend(&mut declared, &ddl_of(pack)).map_err(|error| {
        wrong(vec![Finding::of_file(SCHEMA_FILE, error.line, error.column, error.message)])
    })?;
    if let Some(table) = declared.tables.iter().find(|table| table.is_internal()) {
        return Err(RegistryError::Reserved { schema: pack.name.clone(), table: table.name.clone() });
    }
    let first_row = ddl::Source::new(SCHEMA_FILE, schema_of(pack)).row_statements().first().map(|row| row.at);
    warnings.extend(first_row.map(|at| DdlWarning { at, message: NO_ROWS.to_string() }));
    // Whoever may deploy rules would else get at what only an administrator may do.
    if !declared.roles.is_empty() || !declared.tasks.is_empty() {
        let message = "a pack declares no roles and no tasks: send them to the server as DDL".to_string();
        return Err(wrong(vec![Finding::of_file(SCHEMA_FILE, 1, 1, message)]));
    }
    Ok((declared, warnings))
}

/// The attachment with the `schema.sql` that the tables were last brought to, if that is not the pack's own.
const TABLES_FILE: &str = "@tables.sql";

/// What the tables of a pack in force were last brought to: after a rollback, the schema that it has undone.
fn tables_schema_of(pack: &PackDef) -> &str {
    pack.text(TABLES_FILE).unwrap_or(schema_of(pack))
}

/// The pack as it comes into force over the tables of another version, which stay as they are.
pub(crate) fn over_tables_of(pack: &PackDef, in_force: Option<&PackDef>) -> PackDef {
    let mut pack = pack.clone();
    pack.files.retain(|(name, _)| name != TABLES_FILE);
    if let Some(tables) = in_force.map(tables_schema_of).filter(|tables| *tables != schema_of(&pack)) {
        pack.files.push((TABLES_FILE.to_string(), tables.to_string()));
        pack.files.sort_unstable();
    }
    pack
}

/// Whether a version of a pack says nothing new of its tables and topics.
pub(crate) fn has_same_schema(pack: &PackDef, in_force: &PackDef) -> bool {
    schema_of(pack) == schema_of(in_force)
}

/// What the version in force has done to the data, and the next one does not do again.
pub(crate) fn declarations_in_force(data: &Catalog, in_force: &PackDef, next: &PackDef) -> Declarations {
    // Whoever changes only rules after a rollback does not mean the tables, and may not be allowed to.
    let Some(undone) = in_force.text(TABLES_FILE).filter(|_| !has_same_schema(next, in_force)) else {
        return declarations(data, Declarations::new(), schema_of(in_force));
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
    declarations(data, settled, schema_of(in_force))
}

/// What is not done when only the rules of a pack take the place of those in force.
pub(crate) fn declarations_beside_rules(
    data: &Catalog,
    pack: &PackDef,
    in_force: Option<&PackDef>,
) -> Declarations {
    declarations(data, declarations_of(schema_of(pack)), in_force.map_or("", schema_of))
}

/// What two schemas declare, as far as the data still has it. The first one counts where both do, but for
/// topics that execute a procedure: those are the way to the rules.
fn declarations(data: &Catalog, mut first: Declarations, of_rules: &str) -> Declarations {
    let mut declared = declarations_of(of_rules);
    for topic in data.topics.iter().filter(|topic| matches!(topic.source, TopicSource::Procedure(_))) {
        first.remove(&format!("topic {}", topic.name));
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
pub(crate) fn declaration_keys(pack: &PackDef) -> impl Iterator<Item = String> {
    declarations_of(schema_of(pack)).into_keys().chain(topic_keys(pack))
}

/// Those of the topics that its policies name.
pub(crate) fn topic_keys(pack: &PackDef) -> impl Iterator<Item = String> {
    compile::topics_of(pack).into_iter().map(|(topic, _)| format!("topic {topic}"))
}

fn schema_of(pack: &PackDef) -> &str {
    pack.text(SCHEMA_FILE).unwrap_or_default()
}

/// What brings a pack into a catalogue: its own tables, then the pack, without test cases.
pub(crate) fn ddl_of(pack: &PackDef) -> String {
    let tables = schema_of(pack);
    let files = pack.files.iter().filter(|(name, _)| !name.ends_with(TEST_SUFFIX)).cloned().collect();
    let declared = ddl::created_topics(tables);
    let topics = compile::topics_of(pack)
        .into_iter()
        .filter(|(topic, _)| !declared.contains(&topic.to_ascii_uppercase()));
    let topics: String = topics
        .map(|(topic, procedure)| {
            format!("CREATE TOPIC {topic} EXECUTE PROCEDURE {procedure} PROPERTIES (topic.format=json);\n")
        })
        .collect();
    format!("{tables}\n{topics}{}", ddl::pack_text(&PackDef { name: pack.name.clone(), files }))
}

/// A registry with the pack in the place of the one it had of that name, and what is probably not meant as it
/// stands. An error: all that was found.
pub fn check(registry: &Registry, pack: &PackDef) -> Result<(Registry, Vec<Finding>), Vec<Finding>> {
    match SchemaChange::by_pack(registry, pack, 0) {
        Ok((change, _)) => {
            let after = change.after();
            let compiled = after.packs().find(|(known, _)| known.name == pack.name);
            let compiled = compiled.expect("the change brings the pack").1.as_ref().map_err(Vec::clone)?;
            let mut found = compiled.warnings.clone();
            found.extend(warnings::find(after, pack, &compiled.policies));
            Ok((registry.over(after.clone()), found))
        }
        Err(SchemaChangeError::Registry(RegistryError::Pack { found, .. })) => Err(found),
        Err(SchemaChangeError::Ddl(DdlError { message, .. }) | SchemaChangeError::Declaration(message)) => {
            Err(vec![Finding::of_file(SCHEMA_FILE, 1, 1, message)])
        }
        Err(SchemaChangeError::Registry(error)) => {
            Err(vec![Finding::of_file(SCHEMA_FILE, 1, 1, error.to_string())])
        }
    }
}

/// Whether the server has put a file into a pack: it keeps the [`shadow`], the [`guards`] and the schema of
/// its tables there, so that they change at one position of the log like the rules themselves. They are no
/// part of the ruleset.
pub fn is_attachment(file: &str) -> bool {
    file.starts_with('@')
}

/// The file of a pack with the tables that it needs.
pub const SCHEMA_FILE: &str = "schema.sql";

/// Takes out the topics that packs had and have no more: nothing would carry out their records.
pub(crate) fn drop_former_topics(before: &Catalog, after: &mut Catalog) {
    let now: Vec<_> = after.packs.iter().flat_map(compile::topics_of).collect();
    let former = before.packs.iter().flat_map(compile::topics_of).filter(|topic| !now.contains(topic));
    for (name, procedure) in former {
        let is_it = |topic: &TopicDef| {
            topic.name == name && topic.source == TopicSource::Procedure(procedure.clone())
        };
        after.topics.retain(|topic| !is_it(topic));
    }
}

/// The server's own procedures for decisions and lists.
pub(crate) fn own_procedures() -> Vec<Procedure> {
    decisions::procedures().into_iter().chain(lists::procedures()).chain(deployments::procedures()).collect()
}

/// The lists that the packs of a catalogue name.
pub(crate) fn lists_of(catalog: &Catalog) -> Vec<policy::ListUse> {
    catalog.packs.iter().flat_map(compile::lists_of).collect()
}

#[cfg(test)]
pub(crate) mod tests;
