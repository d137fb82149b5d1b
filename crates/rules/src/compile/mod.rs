//! Compiles the files of a pack into policies over the tables of a catalog. Errors and warnings are reported
//! with file, line and column.

mod actions;
mod amounts;
pub(crate) mod compiled_catalog;
mod consequences;
mod context;
pub mod costs;
pub(crate) mod decision_table;
pub(crate) mod definition;
pub(crate) mod diagnostic;
mod event;
mod lints;
mod messages;
mod models;
pub mod pack_schema;
mod rules;
mod scoring;
pub mod shadow;
mod timing;
pub(super) mod validate;

pub(crate) use actions::misspelt_word;
pub use models::model_files;

use crate::{
    compile::{
        definition::{HttpDefinition, PolicyDefinition},
        diagnostic::{Diagnostic, Diagnostics},
    },
    is_attachment,
    model::{
        DataSources, DecisionCounters, Declines, HttpEndpoint, KafkaEndpoint, ListUse, OutputField, Outputs,
        Policy, PolicyId, PolicyStats, RuleLogic, Ruleset, Trigger, is_server_path, reads_elsewhere,
        rule_positions,
    },
    runtime::guards,
};
use context::CompileContext;
use event::EventColumns;
use rustc_hash::FxBuildHasher;
use sha2::{Digest, Sha256};
use std::hash::BuildHasher;
pub use timing::length_us;
use tollgate_cel::{Compiler, budget};
use tollgate_schema::{
    catalog::{Catalog, PackDef},
    suggest::did_you_mean,
};
use toml::Spanned;

/// The policies of a pack.
#[derive(Debug)]
pub struct CompiledPack {
    pub ruleset: Ruleset,
    pub policies: Vec<Policy>,
    pub warnings: Vec<Diagnostic>,
}

/// A file of test cases: `assess.test.toml` has those of the policy in `assess.toml`.
pub const TEST_SUFFIX: &str = ".test.toml";

/// Hashes a pack's files, excluding test cases and attachments.
fn hash(pack: &PackDef) -> Sha256 {
    let mut hash = Sha256::new();
    for (name, text) in
        pack.files.iter().filter(|(name, _)| !name.ends_with(TEST_SUFFIX) && !is_attachment(name))
    {
        for part in [name, text] {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        }
    }
    hash
}

/// Returns the full SHA-256 digest of a pack's rules, in hexadecimal.
pub fn sha256(pack: &PackDef) -> String {
    format!("{:x}", hash(pack).finalize())
}

/// Returns the short ID of a pack's rules: the first 64 bits of [`sha256`]. It is not collision-resistant.
pub fn ruleset(pack: &PackDef) -> Ruleset {
    let hash: [u8; 32] = hash(pack).finalize().into();
    // Rows keep it in a BIGINT, whose smallest value is NULL.
    let number = i64::from_be_bytes(hash[..8].try_into().expect("eight of 32 bytes"));
    Ruleset(number.max(i64::MIN + 1))
}

/// Compiles a pack over the tables that it finds. An error: all that was found, at least one error among it.
pub fn compile(catalog: &Catalog, pack: &PackDef) -> Result<CompiledPack, Vec<Diagnostic>> {
    budget::limit(budget::SETUP_STEPS, || compile_policies(catalog, pack)).unwrap_or_else(|error| {
        let file = pack.files.iter().map(|(name, _)| name.as_str()).find(|name| is_policy(name));
        let message = format!(
            "evaluating the pack's constant expressions and score formulas takes more than {} steps; simplify them",
            error.steps
        );
        Err(vec![Diagnostic::of_file(file.unwrap_or_default(), 1, 1, message)])
    })
}

fn compile_policies(catalog: &Catalog, pack: &PackDef) -> Result<CompiledPack, Vec<Diagnostic>> {
    let mut found = Vec::new();
    let mut definitions = Vec::new();
    for (file, text) in pack.files.iter().filter(|(name, _)| is_policy(name)) {
        match toml::from_str::<PolicyDefinition>(text) {
            Ok(definition) => definitions.push((file, text, definition)),
            Err(error) => {
                let at = error.span().map_or(0, |span| span.start);
                let message = error.message().trim().replace('\n', "; ");
                Diagnostics::new(file, text, &mut found).error(at, message);
            }
        }
    }
    if definitions.is_empty() && found.is_empty() {
        let file = pack.files.first().map_or("", |(name, _)| name);
        Diagnostics::new(file, "", &mut found)
            .error(0, "the pack has no policy: a .toml file with `policy = …`");
    }
    let surroundings = CompileContext::new(catalog, pack, definitions.iter().map(|(_, _, policy)| policy));
    let ruleset = ruleset(pack);
    let mut policies: Vec<Policy> = Vec::new();
    for (file, text, definition) in &definitions {
        let mut findings = Diagnostics::new(file, text, &mut found);
        let name = &definition.policy;
        if policies.iter().any(|known| known.id.name == *name.get_ref()) {
            findings.error(name.span().start, format!("the pack has two policies {}", name.get_ref()));
        }
        check_names(definition, &mut findings);
        let mut doors = policies.iter().filter_map(|known| known.trigger.http.as_ref());
        if let Some(HttpDefinition { path, .. }) = &definition.http
            && doors.any(|known| known.path == *path.get_ref())
        {
            findings.error(path.span().start, format!("the pack has two policies at {}", path.get_ref()));
        }
        let made = PolicyCompiler { surroundings: &surroundings, definition, findings, delay_us: None }
            .compile_with_follow_ups(ruleset);
        policies.extend(made);
    }
    amounts::bound(catalog, &mut policies);
    crate::formats::tokens::tell_schedules(&mut policies);
    guards::attach(pack, &mut policies);
    found.extend(shadow::attach(catalog, pack, &mut policies));
    if found.iter().any(|finding| finding.is_error) {
        return Err(found);
    }
    Ok(CompiledPack { ruleset, policies, warnings: found })
}

/// What the DDL that brings a pack could not say: names in it are plain.
pub(crate) fn misnamed(pack: &PackDef) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (file, text, definition) in definitions_of(pack) {
        check_names(&definition, &mut Diagnostics::new(file, text, &mut found));
    }
    found
}

fn check_names(definition: &PolicyDefinition, findings: &mut Diagnostics<'_>) {
    let procedure = definition.procedure.as_ref().unwrap_or(&definition.policy);
    let topic = definition.kafka.as_ref().map(|kafka| ("topic", &kafka.topic));
    for (what, name) in [("procedure", procedure)].into_iter().chain(topic) {
        if !is_name(name.get_ref()) {
            let message = format!("'{}' is no name for a {what} here: {NAME_RULE}", name.get_ref());
            findings.error(name.span().start, message);
        }
    }
}

/// Whether a pack, a procedure or a topic may be called so.
pub fn is_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_';
    name.len() <= 128 && name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.chars().all(is_plain)
}

/// What [`is_name`] asks for.
pub const NAME_RULE: &str = "at most 128 letters, digits and _, a letter first";

/// The topics whose records are events of a pack, and the procedures that judge them.
pub(crate) fn topics_of(pack: &PackDef) -> Vec<(String, String)> {
    let of_policy = |(_, _, definition): (_, _, PolicyDefinition)| {
        let topic = definition.kafka?.topic.into_inner();
        let procedure = definition.procedure.unwrap_or(definition.policy).into_inner();
        Some((topic, procedure))
    };
    definitions_of(pack).filter_map(of_policy).collect()
}

/// What can be read of a pack's policies, each behind its file and the text of that. Errors are told when
/// it is compiled.
pub(crate) fn definitions_of(pack: &PackDef) -> impl Iterator<Item = (&str, &str, PolicyDefinition)> {
    let files = pack.files.iter().filter(|(name, _)| is_policy(name));
    files.filter_map(|(file, text)| Some((file.as_str(), text.as_str(), toml::from_str(text).ok()?)))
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

/// The action for an event that could not be judged, unless the policy names another.
const UNJUDGED: &str = "REVIEW";

/// The action in an alert, unless its rule names another.
const ALERT: &str = "ALERT";

/// One policy under way.
struct PolicyCompiler<'a> {
    surroundings: &'a CompileContext<'a>,
    definition: &'a PolicyDefinition,
    findings: Diagnostics<'a>,
    /// Only the rules are compiled that run so long after the decision; `None`: those that decide.
    delay_us: Option<i64>,
}

impl PolicyCompiler<'_> {
    fn id(&self, ruleset: Ruleset) -> PolicyId {
        PolicyId {
            name: self.definition.policy.get_ref().clone(),
            pack: self.surroundings.pack.name.clone(),
            ruleset,
            full_name: self.full_name(),
        }
    }

    /// Compiles the policy. Returns `None` after reporting an error that prevents further checks.
    fn compile(&mut self, ruleset: Ruleset) -> Option<Policy> {
        let mut event = match &self.definition.event {
            Some(event) => self.event(event)?,
            None => self.scheduled_event()?,
        };
        self.check_ledgers();
        self.check_lists();
        let entities = self.entities(&event)?;
        let mut compiler = Compiler::new(self.names(&event, &entities));
        for (name, text) in self.needed(&self.definition.lets) {
            if let Err(error) = compiler.define(name, text.get_ref()) {
                self.findings.error_in_text(text.span(), error.at, error.message);
            }
        }
        self.models(&mut compiler);
        let groups = self.groups();
        let mut rules = self.rules(&mut compiler, &groups);
        let scoring = self.scoring(&rules, &groups);
        let program = compiler.finish();
        let otherwise = self.otherwise(scoring.is_some() || self.definition.score.is_some());
        let answer = self.answer(&event, scoring.is_some());
        self.limits(&mut event);
        let entities = self.paths(&event, entities, &program)?;
        let otherwise_consequences = self.consequences(&event, &entities, &mut rules);
        let mut consequences =
            rules.iter().flat_map(|rule| &rule.consequences).chain(&otherwise_consequences);
        let is_local = consequences.all(|consequence| consequence.is_local(&entities))
            && !reads_elsewhere(&entities, &program);
        let mut http = self.http(&event);
        let mut kafka = self.kafka(&event);
        let publish = self.publish(&event, self.definition.publish.as_ref());
        let actions = self.actions(&rules, scoring.as_ref(), &otherwise);
        self.messages(&mut event.table, http.as_mut(), kafka.as_mut(), &actions);
        self.find_mistakes(&event, &program);
        let policy = Policy {
            id: self.id(ruleset),
            trigger: Trigger {
                procedure: self.procedure_name(),
                is_asked: self.definition.asked_by.is_some(),
                is_local,
                schedule: self.schedule(),
                http,
                kafka,
            },
            outputs: Outputs {
                alerts: self.alerts(&event),
                alerts_if_late: self.alerts_if_late(&event),
                reviews_a_day: self.definition.review.as_ref().map(|review| review.a_day),
                review_within_us: self.review_within_us(),
                publish,
                answer,
            },
            sources: DataSources {
                suppressions: self.full_name() + " suppressions",
                own_tables: self.surroundings.own_tables.clone(),
                entities,
                lists: self.lists(&event),
                lists_table: self.surroundings.lists_table(),
            },
            stats: PolicyStats {
                counters: DecisionCounters::new(rules.len()),
                declines: rules.iter().map(|_| Declines::default()).collect(),
            },
            logic: RuleLogic {
                lets: self.definitions(),
                otherwise_consequences,
                rule_positions: rule_positions(&rules),
                rules,
                program,
                scoring,
                otherwise,
                past_deadline: self.past_deadline(),
                actions,
            },
            shadow: None,
            follow_ups: Vec::new(),
            event: event.table,
        };
        self.check_fit(&policy, &event.types);
        Some(policy)
    }

    /// A model is what its inputs and its file are.
    fn definitions(&self) -> Vec<(String, String)> {
        let lets = self.definition.lets.0.iter().map(|(name, text)| (name.clone(), text.get_ref().clone()));
        let models = self.definition.models.0.iter().map(|(name, model)| {
            let file = self.surroundings.pack.files.iter().find(|(file, _)| file == model.file.get_ref());
            let inputs: Vec<&str> = model.inputs.iter().map(|input| input.get_ref().as_str()).collect();
            (name.clone(), format!("{} {}", inputs.join(", "), FxBuildHasher.hash_one(file)))
        });
        lets.chain(models).collect()
    }

    fn procedure_name(&self) -> String {
        match (&self.definition.procedure, &self.definition.asked_by) {
            (Some(name), _) | (None, Some(name)) => name.get_ref().clone(),
            (None, None) => self.definition.policy.get_ref().clone(),
        }
    }

    fn full_name(&self) -> String {
        let name = self.definition.policy.get_ref();
        format!("{}.{}", self.surroundings.pack.name, &name[..name.floor_char_boundary(256)])
    }

    fn otherwise(&mut self, has_score: bool) -> String {
        if !self.decides() {
            return ALERT.to_string();
        }
        let action = self.definition.otherwise.as_ref().and_then(|otherwise| otherwise.action.clone());
        if action.is_none() && !has_score {
            let at = self.definition.policy.span().start;
            self.findings.error(at, "what is done when no rule hits? Add [otherwise] with an action");
        }
        action.unwrap_or_else(|| UNJUDGED.to_string())
    }

    fn past_deadline(&self) -> String {
        let otherwise = self.definition.otherwise.as_ref();
        otherwise.and_then(|otherwise| otherwise.past_deadline.as_deref()).unwrap_or(UNJUDGED).to_string()
    }

    fn answer(&mut self, event: &EventColumns, has_score: bool) -> Vec<(String, OutputField)> {
        let declared = self.definition.http.as_ref().and_then(|http| http.answer.as_ref());
        let Some(declared) = declared else {
            let names = ["id", "action", "score", "level", "severity", "reasons", "customer"];
            let told = [
                OutputField::Id,
                OutputField::Action,
                OutputField::Score,
                OutputField::Level,
                OutputField::Severity,
                OutputField::Reasons,
                OutputField::Customer,
            ];
            let is_told = |told: &OutputField| match told {
                OutputField::Score | OutputField::Level => has_score,
                OutputField::Severity => self.definition.rules.iter().any(|rule| rule.severity.is_some()),
                OutputField::Customer => self.definition.rules.iter().any(|rule| rule.customer.is_some()),
                _ => true,
            };
            let members = names.map(str::to_string).into_iter().zip(told);
            return members.filter(|(_, told)| is_told(told)).collect();
        };
        let mut answer = Vec::new();
        for (name, source) in &declared.0 {
            if let Some(told) = self.told(event, source) {
                answer.push((name.clone(), told));
            }
        }
        answer
    }

    /// `decision.score`, or one of the event's values.
    fn told(&mut self, event: &EventColumns, source: &Spanned<String>) -> Option<OutputField> {
        let text = source.get_ref();
        let known = OutputField::NAMES.into_iter().find(|(name, _)| name == text).map(|(_, told)| told);
        let value = || event.table.names.iter().position(|name| name == text).map(OutputField::Value);
        let told = known.or_else(value);
        if told.is_none() {
            let names = OutputField::NAMES.into_iter().map(|(name, _)| name);
            let hint = did_you_mean(text, names.chain(event.table.names.iter().map(String::as_str)));
            let message = format!("there is no '{text}': decision.score, or a value of the event{hint}");
            self.findings.error(source.span().start, message);
        }
        told
    }

    fn http(&mut self, event: &EventColumns) -> Option<HttpEndpoint> {
        let http = self.definition.http.as_ref()?;
        let path = http.path.get_ref();
        if !path.starts_with('/') || path.contains(['{', '}', '?', '#', ' ']) {
            let message = format!("'{path}' is no path, such as /api/v1/risk/assess");
            self.findings.error(http.path.span().start, message);
        } else if is_server_path(path) {
            let message = format!("the server itself answers at {path}; choose another path");
            self.findings.error(http.path.span().start, message);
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
        let on_error = kafka.on_error.as_ref().and_then(|word| {
            word.get_ref()
                .parse()
                .map_err(|message: String| self.findings.error(word.span().start, message))
                .ok()
        });
        Some(KafkaEndpoint {
            topic,
            on_error,
            format: Default::default(),
            inputs: self.inputs(event, kafka.record.as_ref()),
        })
    }
}
