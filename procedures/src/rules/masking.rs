//! Decisions, explanations and histories for somebody who may not see `PERSONAL` columns. It works on the
//! JSON of [`explanation`](super::explanation), wherever an answer has that, and goes by names: what is
//! computed from a personal column is personal. It never knows who reads.

use super::{
    lists,
    policy::{Fill, Policy, Told},
};
use crate::Registry;
use serde_json::{Map, Value as Json};
use std::collections::BTreeSet;
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    mask::{self, STARS},
};

/// What is personal in the answers of one policy.
#[derive(Clone, Default)]
struct PersonalNames {
    /// Columns of the tables that it reads, and the definitions that name one; in lower case.
    names: BTreeSet<String>,
    /// Entities whose keys are.
    entities: Vec<String>,
    has_personal_id: bool,
    /// The ids of a compiled procedure's decisions are made of the key of its first entity.
    has_personal_decision_id: bool,
    has_personal_money: bool,
    /// A reason shows such a value.
    has_personal_reason: bool,
    has_personal_severity: bool,
    /// The rules whose texts these are about. `None`: those of any.
    ruleset: Option<String>,
}

impl PersonalNames {
    fn of_tables<'a>(tables: impl Iterator<Item = &'a TableDef>) -> PersonalNames {
        let columns = tables.flat_map(|table| &table.columns).filter(|column| column.personal);
        PersonalNames {
            names: columns.map(|column| column.name.to_ascii_lowercase()).collect(),
            ..Default::default()
        }
    }

    fn of(policy: &Policy, catalog: &Catalog) -> PersonalNames {
        PersonalNames::of_tables(tables_of(policy, catalog)).in_policy(policy)
    }

    /// What a policy makes of these columns. It goes by names only, so the policy may be one of the past.
    fn in_policy(mut self, policy: &Policy) -> PersonalNames {
        for (name, text) in &policy.lets {
            if self.is_in(text) {
                self.names.insert(name.to_ascii_lowercase());
            }
        }
        let mut severities = policy.rules.iter().filter_map(|rule| rule.severity);
        self.has_personal_severity = severities.any(|id| self.is_in(&policy.program.value_as_written(id)));
        self.has_personal_reason = policy.program.placeholders().any(|text| self.is_in(text));
        // A row does not say which rules have written its texts.
        if !self.names.is_empty() {
            let columns = policy.event.column_names.iter().zip(&policy.event.fills);
            let is_text =
                |fill: &Fill| matches!(fill, Fill::Told(Told::Reasons | Told::Customer | Told::Severity));
            self.names.extend(columns.filter(|(_, fill)| is_text(fill)).map(|(name, _)| name.clone()));
        }
        let is_personal = |value: usize| self.is_in(&policy.event.names[value]);
        let entities = policy.entities.iter().filter(|entity| is_personal(entity.value));
        PersonalNames {
            entities: entities.map(|entity| entity.name.clone()).collect(),
            has_personal_id: policy.event.id.is_some_and(is_personal),
            has_personal_decision_id: policy.is_asked
                && policy.entities.first().is_some_and(|entity| is_personal(entity.value)),
            has_personal_money: policy.event.money.is_some_and(is_personal),
            ruleset: Some(policy.ruleset.to_string()),
            ..self
        }
    }

    /// The same for a decision of rules that are not at hand: they may have shown any of these.
    fn in_unknown_rules(self) -> PersonalNames {
        let has_any = !self.names.is_empty();
        PersonalNames { has_personal_reason: has_any, has_personal_severity: has_any, ruleset: None, ..self }
    }

    /// Whether a word of an expression is one of the names.
    fn is_in(&self, expression: &str) -> bool {
        let mut words = expression.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        !self.names.is_empty() && words.any(|word| self.names.contains(&word.to_ascii_lowercase()))
    }
}

/// Those that a policy in force reads.
fn tables_of<'a>(policy: &'a Policy, catalog: &'a Catalog) -> impl Iterator<Item = &'a TableDef> {
    let of_entities = policy.entities.iter().flat_map(|entity| {
        entity.row.into_iter().chain(entity.histories.iter().map(|history| history.table))
    });
    catalog.find(&policy.event.table_name).into_iter().chain(of_entities).map(|table| catalog.table(table))
}

/// `TABLE.COLUMN` of each that gets a personal value by way of a reason or a severity, and is not declared
/// personal.
pub(super) fn unmasked_copies(policy: &Policy, catalog: &Catalog) -> Vec<String> {
    let personal = PersonalNames::of(policy, catalog);
    let is_copy = |fill: &Fill| match fill {
        Fill::Told(Told::Reasons | Told::Customer) => personal.has_personal_reason,
        Fill::Told(Told::Severity) => personal.has_personal_severity,
        _ => false,
    };
    let streams = policy.publish.iter().chain(&policy.alerts).map(|(stream, fills)| (*stream, fills));
    let event = catalog.find(&policy.event.table_name).map(|table| (table, &policy.event.fills));
    let copies = event.into_iter().chain(streams).flat_map(|(table, fills)| {
        let table = catalog.table(table);
        let unmasked =
            table.columns.iter().zip(fills).filter(|(column, fill)| is_copy(fill) && !column.personal);
        unmasked.map(|(column, _)| format!("{}.{}", table.name, column.name))
    });
    copies.collect()
}

/// Whether a ledger of a pack is of an entity whose keys are personal.
pub fn has_personal_holders(registry: &Registry, pack: &str, ledger: &str) -> bool {
    let mut policies = registry.policies().iter().filter(|policy| policy.pack.eq_ignore_ascii_case(pack));
    policies.any(|policy| {
        let mut ledgers = policy.entities.iter().flat_map(|entity| &entity.ledgers);
        ledgers.any(|known| {
            known.name.eq_ignore_ascii_case(ledger)
                && is_personal_key(policy, registry.catalog(), &known.entity)
        })
    })
}

/// Whether the keys of an entity are personal. Whoever may not see them may not look one up, for he could try
/// them all.
pub fn is_personal_key(policy: &Policy, catalog: &Catalog, entity: &str) -> bool {
    PersonalNames::of(policy, catalog).entities.iter().any(|personal| personal == entity)
}

/// Whether the keys of some entity of a policy are personal: links and appeals are lists of keys.
pub fn has_personal_keys(policy: &Policy, catalog: &Catalog) -> bool {
    !PersonalNames::of(policy, catalog).entities.is_empty()
}

/// Whether somebody may name a personal value when he asks for an entity or a decision.
pub fn has_personal_keys_or_ids(registry: &Registry) -> bool {
    let mut all = registry.policies().iter().map(|policy| PersonalNames::of(policy, registry.catalog()));
    all.any(|personal| personal.has_personal_id || !personal.entities.is_empty())
}

/// Puts stars in place of all that is personal in an answer. `version`: the rules of its decision, if they
/// are at hand. Returns whether there was anything.
pub fn mask(registry: &Registry, version: Option<&Policy>, answer: &mut Json) -> bool {
    let mut walk = Walk { registry, version, has_masked: false };
    walk.value(answer, &PersonalNames::default());
    walk.has_masked
}

/// The same for the entries of ledgers or lists that those policies write. One that a rule has made keeps its
/// reason, whatever has become of that rule. Without any such policy, it may be about any table.
pub fn mask_entries(registry: &Registry, writes: impl Fn(&Policy) -> bool, answer: &mut Json) -> bool {
    let (catalog, mut walk) = (registry.catalog(), Walk { registry, version: None, has_masked: false });
    let writers = registry.policies().iter().filter(|policy| writes(policy));
    let read = Vec::from_iter(writers.flat_map(|policy| tables_of(policy, catalog)));
    let tables = if read.is_empty() { Vec::from_iter(catalog.tables.iter()) } else { read };
    if !PersonalNames::of_tables(tables.into_iter()).names.is_empty() {
        walk.entries(answer);
    }
    walk.has_masked
}

struct Walk<'a> {
    registry: &'a Registry,
    version: Option<&'a Policy>,
    has_masked: bool,
}

impl Walk<'_> {
    fn value(&mut self, json: &mut Json, personal: &PersonalNames) {
        match json {
            Json::Array(all) => all.iter_mut().for_each(|one| self.value(one, personal)),
            Json::Object(members) => {
                // A review has the amount of its event beside the decision.
                let decision = members.get("decision").and_then(Json::as_object).unwrap_or(members);
                let mut own = self.names_of(decision);
                let known = own.as_ref().unwrap_or(personal);
                let ruleset = decision.get("ruleset").and_then(Json::as_str);
                if ruleset.zip(known.ruleset.as_deref()).is_some_and(|(its, known)| its != known) {
                    own = Some(known.clone().in_unknown_rules());
                }
                members
                    .iter_mut()
                    .for_each(|(name, member)| self.member(name, member, own.as_ref().unwrap_or(personal)));
                let histories = members.get("histories").and_then(Json::as_array);
                if histories.is_some_and(|all| all.iter().any(|history| self.has_personal_key(history))) {
                    members.get_mut("key").into_iter().for_each(|key| self.hide(key));
                }
            }
            _ => {}
        }
    }

    fn entries(&mut self, json: &mut Json) {
        let is_of_rule = json["rule"].is_string() || lists::decision_of(json["author"].as_str()).is_some();
        match json {
            Json::Array(all) => all.iter_mut().for_each(|one| self.entries(one)),
            Json::Object(entry) if is_of_rule => {
                entry.get_mut("reason").into_iter().for_each(|it| self.hide(it))
            }
            Json::Object(members) => members.values_mut().for_each(|member| self.entries(member)),
            _ => {}
        }
    }

    fn has_personal_key(&self, history: &Json) -> bool {
        let personal = history.as_object().and_then(|members| self.names_of(members));
        personal.is_some_and(|personal| personal.entities.iter().any(|entity| history["kind"] == **entity))
    }

    /// Of the policy that an object names. Of one that is gone, nothing says what it has read.
    fn names_of(&self, members: &Map<String, Json>) -> Option<PersonalNames> {
        let (pack, policy) = (members.get("pack")?.as_str()?, members.get("policy")?.as_str()?);
        let catalog = self.registry.catalog();
        let is_its = |version: &&Policy| {
            let ruleset = members.get("ruleset").and_then(Json::as_str);
            (&*version.pack, &*version.name, ruleset) == (pack, policy, Some(&version.ruleset.to_string()))
        };
        let of_all_tables = || PersonalNames::of_tables(catalog.tables.iter());
        Some(match (self.version.filter(is_its), self.registry.policies().get(pack, policy)) {
            (Some(version), Some(in_force)) => {
                let own = catalog.find(&version.event.table_name).map(|table| catalog.table(table));
                PersonalNames::of_tables(tables_of(in_force, catalog).chain(own)).in_policy(version)
            }
            (Some(version), None) => of_all_tables().in_policy(version),
            (None, Some(in_force)) => PersonalNames::of(in_force, catalog),
            (None, None) => of_all_tables().in_unknown_rules(),
        })
    }

    fn member(&mut self, name: &str, member: &mut Json, personal: &PersonalNames) {
        match (name, member) {
            ("values" | "row", Json::Object(columns)) => {
                columns
                    .iter_mut()
                    .filter(|(name, _)| personal.is_in(name))
                    .for_each(|(_, value)| self.hide(value));
            }
            ("about", Json::Object(keys)) => {
                keys.iter_mut()
                    .filter(|(entity, _)| personal.entities.contains(entity))
                    .for_each(|(_, key)| self.hide(key));
            }
            ("seen" | "inputs", Json::Array(pairs)) => {
                let is_personal =
                    |pair: &&mut Json| pair[0].as_str().is_some_and(|text| personal.is_in(text));
                pairs.iter_mut().filter(is_personal).for_each(|pair| self.hide(&mut pair[1]));
            }
            ("event", id) if personal.has_personal_id => self.hide(id),
            ("id", id) if personal.has_personal_decision_id => self.hide(id),
            ("money", amount) if personal.has_personal_money => self.hide(amount),
            ("severity", text) if personal.has_personal_severity => self.hide(text),
            ("reasons" | "grounds" | "reason" | "customer", text) if personal.has_personal_reason => {
                self.hide(text)
            }
            // It begins with the action and the score.
            ("sentence", Json::String(text)) if personal.has_personal_reason => {
                *text = format!("{}: {STARS}", text.split_once(": ").unwrap_or_default().0);
                self.has_masked = true;
            }
            (_, other) => self.value(other, personal),
        }
    }

    fn hide(&mut self, json: &mut Json) {
        match json {
            Json::Null => return,
            Json::Array(all) => return all.iter_mut().for_each(|one| self.hide(one)),
            Json::String(text) => *text = mask::text(text),
            other => *other = STARS.into(),
        }
        self.has_masked = true;
    }
}
