//! Compiles the files of a pack into policies over the tables of a catalog. Errors and warnings are reported
//! with file, line and column.

mod actions;
mod amounts;
pub mod batch_plan;
pub(crate) mod compiled_catalog;
mod computed_inputs;
mod context;
mod control_group;
pub mod costs;
mod currency;
pub(crate) mod decision_table;
pub(crate) mod definition;
pub(crate) mod diagnostic;
mod event;
mod event_rows;
mod expression_lints;
mod features;
mod import_defaults;
mod labels;
mod lints;
pub(crate) mod locations;
mod messages;
mod models;
pub mod pack_schema;
pub mod recovery;
mod required_fields;
pub mod routing;
mod rules;
mod scan_limit;
mod scoring;
pub mod shadow;
mod side_effects;
mod timing;
mod ttl;
pub(super) mod validate;

pub(crate) use actions::misspelled_keyword;
pub use actions::past_action;
pub use models::model_files;

use crate::{
    compile::{
        definition::{HttpDefinition, PolicyDefinition},
        diagnostic::{Diagnostic, Diagnostics},
    },
    is_attachment,
    model::{
        DataSources, DecisionCounters, Declines, HttpEndpoint, KafkaEndpoint, ListUse, OutputField, Policy,
        PolicyId, PolicyStats, RecordTables, RuleLogic, Ruleset, Trigger, is_server_path,
        reads_other_partitions, rule_positions,
    },
    runtime::{guards, stored_decision::Layout},
};
use context::CompileContext;
use event::EventColumns;
use locations::PolicySource;
use ring::digest::{self, SHA256};
use rustc_hash::FxBuildHasher;
use std::hash::BuildHasher;
use tollgate_cel::{Compiler, budget};
use tollgate_schema::catalog::{Catalog, PackDef};

/// The policies of a pack.
#[derive(Debug)]
pub struct CompiledPack {
    pub ruleset: Ruleset,
    pub policies: Vec<Policy>,
    pub warnings: Vec<Diagnostic>,
}

/// The suffix of test case files. For example, `assess.test.toml` tests the policy in `assess.toml`.
pub const TEST_SUFFIX: &str = ".test.toml";

/// Hashes a pack's files, excluding test cases and attachments.
fn hash(pack: &PackDef) -> [u8; 32] {
    let mut hash = digest::Context::new(&SHA256);
    for (name, text) in
        pack.files.iter().filter(|(name, _)| !name.ends_with(TEST_SUFFIX) && !is_attachment(name))
    {
        // The length prefixes keep different sets of files from producing the same bytes.
        for part in [name, text] {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part.as_ref());
        }
    }

    hash.finish().as_ref().try_into().expect("a SHA-256 hash has 32 bytes")
}

/// Returns the full SHA-256 digest of a pack's rules, in hexadecimal.
pub fn sha256(pack: &PackDef) -> String {
    hash(pack).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the short ID of a pack's rules: the first 64 bits of [`sha256`]. It is not collision-resistant.
pub fn ruleset(pack: &PackDef) -> Ruleset {
    let hash = hash(pack);
    // Rulesets are stored in BIGINT columns, where `i64::MIN` represents NULL.
    let number = i64::from_be_bytes(hash[..8].try_into().expect("the slice has 8 bytes"));
    Ruleset(number.max(i64::MIN + 1))
}

/// Compiles a pack against the tables of `catalog`.
///
/// # Errors
///
/// Returns all diagnostics, including warnings, if at least one is an error.
pub fn compile(catalog: &Catalog, pack: &PackDef) -> Result<CompiledPack, Vec<Diagnostic>> {
    budget::limit(budget::SETUP_STEPS, || compile_policies(catalog, pack)).unwrap_or_else(|error| {
        let file = pack.files.iter().map(|(name, _)| name.as_str()).find(|name| is_policy(name));
        let message = format!(
            "evaluating the pack's constant expressions and score formulas takes more than {} steps; \
             simplify them",
            error.steps
        );
        Err(vec![Diagnostic::error_at(file.unwrap_or_default(), 1, 1, message)])
    })
}

fn compile_policies(catalog: &Catalog, pack: &PackDef) -> Result<CompiledPack, Vec<Diagnostic>> {
    let mut found = Vec::new();
    let mut definitions = Vec::new();
    let mut invalid_names = Vec::new();

    // Parse all policies before compiling any, because each can read the histories and ledgers of the others.
    for (file, text) in pack.files.iter().filter(|(name, _)| is_policy(name)) {
        let parsed = recovery::parse::<PolicyDefinition>(file, text, &mut found);
        if let Some(policy) = parsed.value {
            definitions.push((file, text, policy, !parsed.discarded.is_empty()));
        }
        invalid_names.extend(parsed.discarded);
    }

    if definitions.is_empty() && found.is_empty() {
        let file = pack.files.first().map_or("", |(name, _)| name);
        Diagnostics::new(file, "", &mut found)
            .error(0, "the pack has no policy; add a .toml file with `policy = …`");
    }

    let context =
        CompileContext::new(catalog, pack, definitions.iter().map(|(_, _, policy, _)| policy), invalid_names);
    let ruleset = ruleset(pack);
    let mut policies: Vec<Policy> = Vec::new();

    for (file, text, definition, is_incomplete) in &definitions {
        let mut diagnostics = Diagnostics::new(file, text, &mut found);
        let name = &definition.policy;
        if policies.iter().any(|known| known.id.name == *name.get_ref()) {
            diagnostics.error(name.span().start, format!("duplicate policy name {}", name.get_ref()));
        }

        check_names(definition, &mut diagnostics);
        let mut endpoints = policies.iter().filter_map(|known| known.trigger.http.as_ref());
        if let Some(HttpDefinition { path, .. }) = &definition.http
            && endpoints.any(|known| known.path == *path.get_ref())
        {
            diagnostics.error(
                path.span().start,
                format!("path {} is used by two policies in the pack", path.get_ref()),
            );
        }

        let compiled = PolicyCompiler {
            context: &context,
            definition,
            diagnostics,
            delay_us: None,
            pending: Vec::new(),
            invalid_names: Vec::new(),
            is_incomplete: *is_incomplete,
        }
        .compile_with_follow_ups(ruleset);
        policies.extend(compiled);
    }

    amounts::apply_default_bounds(catalog, &mut policies);
    crate::formats::tokens::mark_scheduled_tokens(&mut policies);

    if !found.iter().any(|diagnostic| diagnostic.is_error) {
        for (file, text, definition, _) in &definitions {
            if let Some(policy) =
                policies.iter().find(|policy| policy.id.name == *definition.policy.get_ref())
            {
                let source = PolicySource::new(pack, (file, text), definition);
                expression_lints::lint(catalog, policy, &policies, &source, &mut found);
            }
        }
    }

    // Guards come before shadows, which copy the demotions of the active rules.
    guards::attach(pack, &mut policies);
    found.extend(shadow::attach(catalog, pack, &mut policies));
    if found.iter().any(|diagnostic| diagnostic.is_error) {
        recovery::remove_consequences(&mut found);
        return Err(found);
    }

    routing::attach(catalog, &mut policies);
    Ok(CompiledPack { ruleset, policies, warnings: found })
}

/// Returns errors for procedure and topic names that are not valid in the pack's generated DDL.
pub(crate) fn name_errors(pack: &PackDef) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (file, text, definition) in definitions_of(pack) {
        check_names(&definition, &mut Diagnostics::new(file, text, &mut found));
    }
    found
}

fn check_names(definition: &PolicyDefinition, diagnostics: &mut Diagnostics<'_>) {
    let procedure = definition.procedure.as_ref().unwrap_or(&definition.policy);
    let topic = definition.kafka.as_ref().map(|kafka| ("topic", &kafka.topic));
    for (kind, name) in [("procedure", procedure)].into_iter().chain(topic) {
        if !is_name(name.get_ref()) {
            let message = format!("invalid {kind} name '{}': {NAME_RULE}", name.get_ref());
            diagnostics.error(name.span().start, message);
        }
    }
}

/// Returns whether `name` is valid for a pack, procedure or topic.
pub fn is_name(name: &str) -> bool {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || character == '_';
    name.len() <= 128
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.chars().all(is_plain)
}

/// The requirements of [`is_name`], for error messages.
pub const NAME_RULE: &str = "use at most 128 letters, digits and underscores, starting with a letter";

/// Returns the input topics of a pack's policies, each with its procedure name.
pub(crate) fn topics_of(pack: &PackDef) -> Vec<(String, String)> {
    let topic_of = |(_, _, definition): (_, _, PolicyDefinition)| {
        let topic = definition.kafka?.topic.into_inner();
        let procedure = definition.procedure.unwrap_or(definition.policy).into_inner();
        Some((topic, procedure))
    };
    definitions_of(pack).filter_map(topic_of).collect()
}

/// Returns the file name, source text and definition of each policy. Skips files that fail to parse, because
/// compilation reports them.
pub(crate) fn definitions_of(pack: &PackDef) -> impl Iterator<Item = (&str, &str, PolicyDefinition)> {
    let files = pack.files.iter().filter(|(name, _)| is_policy(name));
    files.filter_map(|(file, text)| Some((file.as_str(), text.as_str(), parse_definition(text)?)))
}

/// Parses a policy. As part of a closure, the deserializer would be compiled in each crate that iterates.
fn parse_definition(text: &str) -> Option<PolicyDefinition> {
    toml::from_str(text).ok()
}

/// Returns the lists that the packs of a catalog declare.
pub fn lists_of(catalog: &Catalog) -> Vec<ListUse> {
    let definitions = catalog.packs.iter().flat_map(definitions_of);
    definitions
        .flat_map(|(_, _, definition)| definition.lists.0)
        .map(|(name, list)| ListUse::new(&name, &list))
        .collect()
}

fn is_policy(file: &str) -> bool {
    file.ends_with(".toml") && !file.ends_with(TEST_SUFFIX) && !is_attachment(file)
}

/// The default action for an event that could not be evaluated.
const FALLBACK_ACTION: &str = "REVIEW";

/// The default action of an alert.
const ALERT_ACTION: &str = "ALERT";

/// The compiler state for one policy.
struct PolicyCompiler<'a> {
    context: &'a CompileContext<'a>,
    definition: &'a PolicyDefinition,
    diagnostics: Diagnostics<'a>,
    /// The delay of the rules being compiled, or `None` for the rules that run immediately.
    delay_us: Option<i64>,
    pending: Vec<features::PendingOutput>,
    /// The entities and histories that are undefined because of an error.
    invalid_names: Vec<String>,
    /// Whether an error has left a part of the policy undefined. Its expressions are still checked.
    is_incomplete: bool,
}

impl PolicyCompiler<'_> {
    fn id(&self, ruleset: Ruleset) -> PolicyId {
        PolicyId {
            name: self.definition.policy.get_ref().clone(),
            pack: self.context.pack.name.clone(),
            ruleset,
            full_name: self.full_name(),
        }
    }

    /// Compiles the policy. Returns `None` after reporting an error that prevents further checks.
    fn compile(&mut self, ruleset: Ruleset) -> Option<Policy> {
        // This runs once per delay, and a run that failed early may have left outputs behind.
        self.pending.clear();
        let mut event = match &self.definition.event {
            Some(event) => self.event(event).or_else(|| self.substitute_event(event))?,
            None => self.scheduled_event()?,
        };

        self.check_ledgers();
        self.check_lists();

        // Outputs come before named expressions, because they determine which definitions are used.
        let entities = self.entities(&event);
        let mut outputs = self.outputs(&event);

        let mut compiler = Compiler::new(self.names(&event, &entities));
        if self.is_synchronous() && !event.table.time_bounds.is_replay() {
            compiler.cover_later_events(event.table.time);
        }

        let features = self.named_expressions(&mut compiler);
        let groups = self.groups();
        let mut rules = self.rules(&mut compiler, &groups);
        let scoring = self.scoring(&mut compiler, &rules, &groups);
        let computed = self.computed_outputs(&mut compiler, &mut outputs);
        debug_assert!(self.pending.is_empty(), "an output was queued but never compiled");

        // All expressions have been checked. The remaining steps need a complete definition.
        if self.is_incomplete {
            return None;
        }

        let otherwise = self.otherwise(scoring.is_some() || self.definition.score.is_some());
        let actions = self.actions(&rules, scoring.as_ref(), &otherwise);
        let program = self.finish_program(compiler);
        self.apply_bounds(&mut event);

        // Only the finished program knows which histories are read, and therefore need an index.
        let entities = self.paths(&event, entities, &program)?;
        let required = self.required_fields(
            &mut event.table,
            &entities,
            &program,
            (&rules, scoring.as_ref()),
            &features,
        );
        self.check_sums(&event.table, &entities, &program, required.as_ref());
        self.check_past_lookups(&program);
        let otherwise_side_effects = self.side_effects(&event, &entities, &mut rules);
        let mut effects = rules.iter().flat_map(|rule| &rule.side_effects).chain(&otherwise_side_effects);
        let is_local = effects.all(|effect| effect.is_local(&entities))
            && !reads_other_partitions(&entities, &program)
            && !event.table.has_global_ids;

        let mut http = self.http(&event);
        let mut kafka = self.kafka(&event);
        self.messages(&event.table, http.as_mut(), kafka.as_mut(), &actions);
        self.find_mistakes(&event, &program);

        let id = self.id(ruleset);
        let mut policy = Policy {
            layout: Layout::new(&id.pack, &id.name, ruleset, &event.table.columns),
            id,
            trigger: Trigger {
                procedure: self.procedure_name(),
                is_local,
                routing: Default::default(),
                schedule: self.schedule(),
                http,
                kafka,
            },
            outputs,
            sources: DataSources {
                labeled: self.labeled(&entities, &program, event.table.time),
                suppressions: self.full_name() + " suppressions",
                system_tables: self.context.system_tables.clone(),
                records: RecordTables::new(self.context.catalog, &event.table.table_name),
                backfills: self.context.catalog.find(tollgate_schema::derived::BACKFILLS),
                wanted_copies: Default::default(),
                entities,
                lists: self.lists(&event),
                lists_table: self.context.lists_table(),
            },
            stats: PolicyStats {
                counters: DecisionCounters::new(rules.len()),
                declines: rules.iter().map(|_| Declines::default()).collect(),
                revisions: 0.into(),
                has_restamped_events: false.into(),
            },
            logic: RuleLogic {
                lets: self.definitions(),
                otherwise_side_effects,
                rule_positions: rule_positions(&rules),
                rules,
                program,
                required,
                features,
                computed,
                scoring,
                otherwise,
                past_deadline: self.past_deadline(),
                past_scan_limit: self.past_scan_limit(&actions),
                actions,
            },
            import: self.import_defaults(&event.table),
            control: None,
            shadow: None,
            follow_ups: Vec::new(),
            other_writers: Vec::new(),
            expiry_delays: Vec::new(),
            event: event.table,
        };

        policy.event.label_delay_us = self.label_delay_us();
        policy.control = self.control_group(&policy);
        self.event_rows(&mut policy);
        routing::bind_copies(self.context.catalog, &mut policy);
        self.validate(&policy, &event.types);
        self.check_ttls(&policy);
        self.retain_for_late_events(&mut policy);
        Some(policy)
    }

    /// Returns the name and source text of each `[let]`, feature and model. A model is represented by its
    /// inputs and a hash of its file.
    fn definitions(&self) -> Vec<(String, String)> {
        let lets = self
            .definition
            .lets
            .0
            .iter()
            .chain(&self.definition.features.0)
            .map(|(name, text)| (name.clone(), text.get_ref().clone()));

        let models = self.definition.models.0.iter().map(|(name, model)| {
            let file = self.context.pack.files.iter().find(|(file, _)| file == model.file.get_ref());

            // Hashing the reference makes an inline model equal to the same model in the store.
            let file = file.map(|(file, text)| crate::model_store::as_reference(file, text));
            let inputs: Vec<&str> =
                self.model_inputs(model).iter().map(|input| input.get_ref().as_str()).collect();
            let hash = match (model.class, model.missing.map(f64::to_bits)) {
                (None, None) => FxBuildHasher.hash_one(file),
                options => FxBuildHasher.hash_one((file, options)),
            };

            (name.clone(), format!("{} {hash}", inputs.join(", ")))
        });

        lets.chain(models).collect()
    }

    fn procedure_name(&self) -> String {
        self.definition.procedure.as_ref().unwrap_or(&self.definition.policy).get_ref().clone()
    }

    fn full_name(&self) -> String {
        let name = self.definition.policy.get_ref();
        format!("{}.{}", self.context.pack.name, &name[..name.floor_char_boundary(256)])
    }

    fn otherwise(&mut self, has_score: bool) -> String {
        if !self.is_synchronous() {
            return ALERT_ACTION.to_string();
        }

        let action = self.definition.otherwise.as_ref().and_then(|otherwise| otherwise.action.clone());
        if action.is_none() && !has_score {
            let offset = self.definition.policy.span().start;
            let message = "missing action for events that match no rule; add [otherwise] with an action";
            self.diagnostics.error(offset, message);
        }

        action.unwrap_or_else(|| FALLBACK_ACTION.to_string())
    }

    fn past_deadline(&self) -> String {
        let otherwise = self.definition.otherwise.as_ref();
        otherwise
            .and_then(|otherwise| otherwise.past_deadline.as_deref())
            .unwrap_or(FALLBACK_ACTION)
            .to_string()
    }

    fn response(&mut self, event: &EventColumns, has_score: bool) -> Vec<(String, OutputField)> {
        let declared = self.definition.http.as_ref().and_then(|http| http.answer.as_ref());
        let Some(declared) = declared else {
            let defaults = [
                ("id", OutputField::Id),
                ("action", OutputField::Action),
                ("score", OutputField::Score),
                ("level", OutputField::Level),
                ("severity", OutputField::Severity),
                ("reasons", OutputField::Reasons),
                ("customer", OutputField::Customer),
            ];

            let is_included = |field: &OutputField| match field {
                OutputField::Score | OutputField::Level => has_score,
                OutputField::Severity => self.definition.rules.iter().any(|rule| rule.severity.is_some()),
                OutputField::Customer => self.definition.rules.iter().any(|rule| rule.customer.is_some()),
                _ => true,
            };

            let included = defaults.into_iter().filter(|(_, field)| is_included(field));
            return included.map(|(name, field)| (name.to_string(), field)).collect();
        };

        declared.0.iter().map(|(name, text)| (name.clone(), self.response_field(event, name, text))).collect()
    }

    fn http(&mut self, event: &EventColumns) -> Option<HttpEndpoint> {
        let http = self.definition.http.as_ref()?;
        let path = http.path.get_ref();
        if !path.starts_with('/') || path.contains(['{', '}', '?', '#', ' ']) {
            let message = format!("invalid path '{path}'; expected a path such as /api/v1/risk/assess");
            self.diagnostics.error(http.path.span().start, message);
        } else if is_server_path(path) {
            let message = format!("path {path} is reserved by the server; choose another path");
            self.diagnostics.error(http.path.span().start, message);
        }

        Some(HttpEndpoint {
            path: path.clone(),
            inputs: self.inputs(event, http.body.as_ref()),
            ..Default::default()
        })
    }

    fn kafka(&mut self, event: &EventColumns) -> Option<KafkaEndpoint> {
        let kafka = self.definition.kafka.as_ref()?;
        let topic = kafka.topic.get_ref().clone();
        let on_error = kafka
            .on_error
            .as_ref()
            .and_then(|word| self.report_at(word.span().start, word.get_ref().parse::<crate::OnError>()));

        Some(KafkaEndpoint {
            topic,
            on_error,
            format: Default::default(),
            schema_format: None,
            inputs: self.inputs(event, kafka.record.as_ref()),
        })
    }
}

/// Returns the `reason` template of each `[[rule]]` in a pack.
pub fn reason_templates(pack: &PackDef) -> impl Iterator<Item = String> {
    let rules = definitions_of(pack).flat_map(|(_, _, policy)| policy.rules);
    rules.filter_map(|rule| Some(rule.reason?.into_inner()))
}
