//! Masks personal data in responses for users who may not read `PERSONAL` columns.
//!
//! Masking operates on the JSON of decisions, explanations, histories, and ledger and list entries. Each
//! decision is masked according to the [`Exposure`] of the ruleset that made it.

mod copies;
mod exposure;

pub use copies::{is_personal_list, is_personal_list_use, unmarked_columns};
pub use exposure::{Exposure, PersonalNames};

use crate::{
    Policies,
    event_reader::{EventReader, EventReaders},
    model::{Policy, Ruleset},
    runtime::lists,
};
use exposure::tables_of;
use serde_json::{Map, Value as Json};
use std::{collections::BTreeSet, rc::Rc, sync::Arc};
use tollgate_procedures::sql::unmasked_copy;
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    mask::{self, PersonalReads, STARS},
};

fn has_personal_column(table: &TableDef) -> bool {
    table.columns.iter().any(|column| column.personal)
}

/// Describes the personal data that a policy would show to users who may not read it.
pub(crate) fn leaks(policy: &Policy, catalog: &Catalog) -> BTreeSet<String> {
    // This runs for every compilation, and the analysis is slow for large policies.
    if !catalog.tables.iter().any(|table| !table.is_internal() && has_personal_column(table)) {
        return BTreeSet::new();
    }

    // A schema change marks these columns, unless that would keep a pack from compiling.
    let unmarked = copies::unmarked_columns_of(policy, catalog).into_iter().map(|(table, position)| {
        let table = catalog.table(table);
        unmasked_copy(&format!("{}.{}", table.name, table.columns[position].name))
    });
    let mut found = BTreeSet::from_iter(unmarked);

    let time = &policy.event.names[policy.event.time];
    if policy.trigger.schedule.is_none() && PersonalNames::for_policy(policy, catalog).occurs_in(time) {
        found.insert(format!(
            "{time} is personal, but event timestamps are never masked in decisions and histories; remove \
             PERSONAL from that column"
        ));
    }

    found
}

/// Returns a warning if a policy's event ID is personal. It is masked, but its hash is not.
pub(crate) fn id_warning(policy: &Policy, catalog: &Catalog) -> Option<String> {
    let id = policy.event.id.filter(|_| PersonalNames::for_policy(policy, catalog).has_personal_id)?;
    Some(format!(
        "event ID {} is personal, but users who can read decisions can confirm a guessed ID, and late-event \
         alerts include it; use an opaque ID",
        policy.event.names[id]
    ))
}

/// The active definitions that determine which values are personal.
#[derive(Clone, Copy)]
pub struct MaskContext<'a> {
    pub policies: &'a Policies,
    pub catalog: &'a Catalog,
    pub event_readers: &'a EventReaders,
}

/// Returns whether a ledger belongs to an entity with personal keys.
pub fn has_personal_holders(context: MaskContext<'_>, pack: &str, ledger: &str) -> bool {
    let mut policies = context.policies.iter().filter(|policy| policy.id.pack.eq_ignore_ascii_case(pack));
    policies.any(|policy| {
        let mut ledgers = policy.sources.entities.iter().flat_map(|entity| &entity.ledgers);
        ledgers.any(|known| {
            known.name.eq_ignore_ascii_case(ledger) && is_personal_key(policy, context.catalog, &known.entity)
        })
    })
}

/// Returns whether an entity's keys are personal. Users who may not see such keys must not look entities up
/// by key either, because trying candidate keys would reveal which ones exist.
pub fn is_personal_key(policy: &Policy, catalog: &Catalog, entity: &str) -> bool {
    PersonalNames::for_policy(policy, catalog).entities.iter().any(|personal| personal == entity)
}

/// Returns whether a field or computed column is masked in the decisions of an active policy.
pub fn is_personal_field(context: MaskContext<'_>, policy: &Policy, name: &str) -> bool {
    let reader = context.event_readers.get(&policy.event.table_name);
    reader.is_some_and(|reader| shows_personal(context, *reader))
        || PersonalNames::for_policy(policy, context.catalog).occurs_in(name)
}

/// Returns whether an earlier version of a policy masks any of `names` in its decisions. `version` holds the
/// exposures of that pack version, and is empty if the version is unavailable.
pub fn was_personal(catalog: &Catalog, version: &[Arc<Exposure>], policy: &Policy, names: &[&str]) -> bool {
    let exposure = version.iter().find(|exposure| exposure.policy == policy.id.name);
    let personal = exposure.map(|exposure| exposure.personal_names(catalog));
    personal.map_or(version.is_empty(), |personal| names.iter().any(|name| personal.occurs_in(name)))
}

/// Returns whether any entity of a policy has personal keys, which links and appeals would expose.
pub fn has_personal_keys(policy: &Policy, catalog: &Catalog) -> bool {
    !PersonalNames::for_policy(policy, catalog).entities.is_empty()
}

/// Returns whether any feature of a policy derives from a personal column.
pub fn has_personal_features(policy: &Policy, catalog: &Catalog) -> bool {
    let personal = PersonalNames::for_policy(policy, catalog);
    policy.logic.features.iter().any(|feature| personal.occurs_in(&feature.name))
}

/// Returns the personal data that the response of a policy or its dry run can contain.
pub fn response_reads(policy: &Policy, catalog: &Catalog, is_dry_run: bool) -> PersonalReads {
    let mut reads = PersonalReads::default();
    if !reads_personal(policy, catalog) {
        return reads;
    }

    let personal = PersonalNames::for_policy(policy, catalog);

    // A repeated event returns the stored values, which the caller may not have sent.
    if policy.outputs.response.iter().any(|(_, field)| personal.includes(policy, *field))
        || is_dry_run && has_personal_features(policy, catalog)
    {
        reads.add_source(&format!("the response of {}", policy.id.full_name));
    }

    reads
}

/// Returns whether any table that a policy reads has a personal column.
pub fn reads_personal(policy: &Policy, catalog: &Catalog) -> bool {
    tables_of(policy, catalog).any(has_personal_column)
}

/// Returns whether a policy's event ID or any of its entity keys is personal.
pub fn has_personal_key_or_id(policy: &Policy, catalog: &Catalog) -> bool {
    let personal = PersonalNames::for_policy(policy, catalog);
    personal.has_personal_id || !personal.entities.is_empty()
}

/// Returns whether an event reader exposes a personal column.
pub fn shows_personal(MaskContext { catalog, .. }: MaskContext<'_>, reader: &dyn EventReader) -> bool {
    reader.columns_shown().iter().any(|(table, column)| {
        let table = catalog.find(table).map(|id| catalog.table(id));
        table.is_some_and(|table| table.column(column).is_some_and(|index| table.columns[index].personal))
    })
}

/// Returns the inactive rulesets that a response refers to, with their pack names, in order of appearance.
pub fn historical_rulesets(context: MaskContext<'_>, response: &Json) -> Vec<(String, Ruleset)> {
    // Masking a copy without any exposures visits exactly the rulesets that `mask` will need.
    let mut masker = Masker::new(context, &[]);
    masker.value(&mut response.clone(), &Rc::default());
    masker.unknown_rulesets
}

/// Replaces the personal values in a response with asterisks, and returns whether there were any.
///
/// `historical` holds the exposures of the rulesets that `historical_rulesets` returned. If one is missing,
/// all values and messages of its decisions are masked.
pub fn mask(context: MaskContext<'_>, historical: &[Arc<Exposure>], response: &mut Json) -> bool {
    let mut masker = Masker::new(context, historical);
    masker.value(response, &Rc::default());
    masker.has_masked
}

/// Masks the reasons of ledger or list entries created by rules, and returns whether any were masked.
///
/// Reasons are masked if a policy selected by `writes` can read a personal column. If `writes` selects no
/// policy, the entries may come from a removed one, so reasons are masked if any table has a personal column.
pub fn mask_entries<'a>(
    context: MaskContext<'a>,
    writes: impl Fn(&Policy) -> bool,
    response: &mut Json,
) -> bool {
    let catalog = context.catalog;
    let mut masker = Masker::new(context, &[]);
    let writers = context.policies.iter().filter(|policy| writes(policy));

    // The rule that wrote an entry may have been removed, so include every history that it could have read.
    let reachable_tables = |policy: &'a Arc<Policy>| {
        let histories = policy.sources.entities.iter().flat_map(|entity| &entity.histories);
        tables_of(policy, catalog).chain(histories.map(|history| catalog.table(history.table)))
    };
    let read: Vec<_> = writers.flat_map(reachable_tables).collect();
    let tables = if read.is_empty() { catalog.tables.iter().collect::<Vec<_>>() } else { read };
    if tables.into_iter().any(has_personal_column) {
        masker.entries(response);
    }

    masker.has_masked
}

/// The policy version that produced a part of a response, and its personal names.
#[derive(Default)]
struct Scope {
    pack: String,
    policy: String,
    /// The ruleset, or `None` for the active version.
    ruleset: Option<Ruleset>,
    personal: PersonalNames,
    has_personal_records: bool,
}

struct Masker<'a> {
    context: MaskContext<'a>,
    historical: &'a [Arc<Exposure>],
    /// The scopes seen so far. A response has hundreds of decisions but few scopes.
    scopes: Vec<Rc<Scope>>,
    unknown_rulesets: Vec<(String, Ruleset)>,
    has_masked: bool,
}

impl<'a> Masker<'a> {
    fn new(context: MaskContext<'a>, historical: &'a [Arc<Exposure>]) -> Masker<'a> {
        Masker { context, historical, scopes: Vec::new(), unknown_rulesets: Vec::new(), has_masked: false }
    }

    fn value(&mut self, json: &mut Json, parent: &Rc<Scope>) {
        match json {
            Json::Array(items) => {
                for item in items {
                    self.value(item, parent);
                }
            }
            Json::Object(members) => {
                // In a review, the amount is a sibling of `decision` but needs the decision's scope.
                let decision = members.get("decision").and_then(Json::as_object).unwrap_or(members);
                let scope = self.scope_of(decision, parent);

                // Model inputs interact, so the contribution of any input can reveal a personal one.
                let mut inputs = members.get("inputs").and_then(Json::as_array).into_iter().flatten();
                if inputs.any(|pair| pair[0].as_str().is_some_and(|text| scope.personal.occurs_in(text))) {
                    members.retain(|name, _| name != "contributions" && name != "method");
                }

                for (name, member) in members.iter_mut() {
                    self.member(name, member, &scope, parent);
                }

                let histories = members.get("histories").and_then(Json::as_array);
                let is_key_personal =
                    histories.into_iter().flatten().any(|history| self.has_personal_key(history, parent));
                if is_key_personal && let Some(key) = members.get_mut("key") {
                    self.hide(key);
                }
            }
            _ => {}
        }
    }

    fn entries(&mut self, json: &mut Json) {
        let is_from_rule = json["rule"].is_string() || lists::decision_of(json["author"].as_str()).is_some();
        match json {
            Json::Array(items) => {
                for item in items {
                    self.entries(item);
                }
            }
            Json::Object(entry) if is_from_rule => {
                if let Some(reason) = entry.get_mut("reason") {
                    self.hide(reason);
                }
            }
            Json::Object(members) => {
                for member in members.values_mut() {
                    self.entries(member);
                }
            }
            _ => {}
        }
    }

    fn has_personal_key(&mut self, history: &Json, parent: &Rc<Scope>) -> bool {
        let scope = history.as_object().map(|members| self.scope_of(members, parent));
        scope.is_some_and(|scope| scope.personal.entities.iter().any(|entity| history["kind"] == **entity))
    }

    /// Returns the scope of an object. If the object does not name a policy, it inherits that of `parent`.
    fn scope_of(&mut self, members: &Map<String, Json>, parent: &Rc<Scope>) -> Rc<Scope> {
        let text = |name: &str| members.get(name).and_then(Json::as_str);
        let ruleset = text("ruleset").and_then(Ruleset::parse);
        let (pack, policy) = match text("pack").zip(text("policy")) {
            Some(names) => names,
            None if ruleset.is_some() => (&*parent.pack, &*parent.policy),
            None => return parent.clone(),
        };

        let is_match =
            |known: &&Rc<Scope>| known.pack == pack && known.policy == policy && known.ruleset == ruleset;
        if let Some(known) = self.scopes.iter().find(is_match) {
            return known.clone();
        }

        let personal = self.personal_names(pack, policy, ruleset);
        let has_personal_records = self.has_personal_records(pack, policy);
        let scope = Rc::new(Scope {
            pack: pack.to_string(),
            policy: policy.to_string(),
            ruleset,
            personal,
            has_personal_records,
        });

        self.scopes.push(scope.clone());
        scope
    }

    fn personal_names(&mut self, pack: &str, policy: &str, ruleset: Option<Ruleset>) -> PersonalNames {
        let catalog = self.context.catalog;
        let active =
            self.context.policies.get(pack, policy).map(|policy| Exposure::for_policy(policy, catalog));
        let is_historical =
            |ruleset: &Ruleset| active.as_ref().is_none_or(|active| active.ruleset != *ruleset);
        let Some(ruleset) = ruleset.filter(is_historical) else {
            return active.map(|active| active.personal_names(catalog)).unwrap_or_default();
        };

        let known = self
            .historical
            .iter()
            .find(|old| old.pack == pack && old.policy == policy && old.ruleset == ruleset);
        let unknown = (pack.to_string(), ruleset);
        if known.is_none() && !self.unknown_rulesets.contains(&unknown) {
            self.unknown_rulesets.push(unknown);
        }

        let names =
            known.map_or_else(PersonalNames::for_unknown_ruleset, |known| known.personal_names(catalog));
        match &active {
            Some(active) => names.merge_active(active, catalog),
            None => names,
        }
    }

    /// Returns whether the reader of the policy's event table exposes a personal column.
    fn has_personal_records(&self, pack: &str, policy: &str) -> bool {
        let MaskContext { policies, event_readers, .. } = self.context;
        let reader =
            policies.get(pack, policy).and_then(|policy| event_readers.get(&policy.event.table_name));
        reader.is_some_and(|reader| shows_personal(self.context, *reader))
    }

    fn member(&mut self, name: &str, member: &mut Json, scope: &Rc<Scope>, parent: &Scope) {
        let personal = &scope.personal;
        match (name, member) {
            ("values" | "row" | "features", Json::Object(columns)) => {
                // A history shows the current row regardless of which policy decided the event, so check both
                // scopes.
                let is_record = name == "values" && scope.has_personal_records;
                let is_personal =
                    |name: &str| is_record || personal.occurs_in(name) || parent.personal.occurs_in(name);

                for (_, value) in columns.iter_mut().filter(|(name, _)| is_personal(name)) {
                    self.hide(value);
                }
            }
            ("what" | "description", text) if scope.has_personal_records => self.hide(text),
            ("about", Json::Object(keys)) => {
                for (_, key) in keys.iter_mut().filter(|(entity, _)| personal.entities.contains(entity)) {
                    self.hide(key);
                }
            }
            ("seen" | "inputs", Json::Array(pairs)) => {
                let is_personal =
                    |pair: &&mut Json| pair[0].as_str().is_some_and(|text| personal.occurs_in(text));
                for pair in pairs.iter_mut().filter(is_personal) {
                    self.hide(&mut pair[1]);
                }
            }
            ("event", id) if personal.has_personal_id => self.hide(id),
            ("id", id) if personal.has_personal_decision_id => self.hide(id),
            ("money" | "amount", amount) if personal.has_personal_money => self.hide(amount),
            ("severity", text) if personal.has_personal_severity => self.hide(text),
            ("reasons" | "grounds" | "reason" | "customer", text) if personal.has_personal_reason => {
                self.hide(text)
            }
            // Keep the leading action and score.
            ("sentence", Json::String(text)) if personal.has_personal_reason => {
                *text = format!("{}: {STARS}", text.split_once(": ").unwrap_or_default().0);
                self.has_masked = true;
            }
            // A shadow result has its own ruleset but contains no messages.
            ("shadow", _) => {}
            (_, other) => self.value(other, scope),
        }
    }

    fn hide(&mut self, json: &mut Json) {
        match json {
            Json::Null => return,
            Json::Array(items) => {
                for item in items {
                    self.hide(item);
                }
                return;
            }
            Json::String(text) => *text = mask::text(text),
            other => *other = STARS.into(),
        }
        self.has_masked = true;
    }
}
