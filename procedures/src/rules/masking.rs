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
    catalog::{Catalog, ColumnDef, TableDef},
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
    /// The columns of the event's row that get its reasons.
    reason_columns: Vec<String>,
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
        PersonalNames::of_version(policy, policy, catalog)
    }

    /// `version`: the policy as it was when it decided. Only its texts count, for its tables may be gone.
    fn of_version(policy: &Policy, version: &Policy, catalog: &Catalog) -> PersonalNames {
        let of_entities = policy.entities.iter().flat_map(|entity| {
            entity.row.into_iter().chain(entity.histories.iter().map(|history| history.table))
        });
        let tables = catalog.find(&policy.event.table_name).into_iter().chain(of_entities);
        let mut personal = PersonalNames::of_tables(tables.map(|table| catalog.table(table)));
        let own = reason_columns(policy, catalog).filter(|(table, _)| table.name == policy.event.table_name);
        personal.reason_columns = own.map(|(_, column)| column.name.to_ascii_lowercase()).collect();
        personal.read_texts(version);
        let is_personal = |value: usize| personal.is_in(&policy.event.names[value]);
        let entities = policy.entities.iter().filter(|entity| is_personal(entity.value));
        PersonalNames {
            entities: entities.map(|entity| entity.name.clone()).collect(),
            has_personal_id: policy.event.id.is_some_and(is_personal),
            has_personal_decision_id: policy.is_asked
                && policy.entities.first().is_some_and(|entity| is_personal(entity.value)),
            has_personal_money: policy.event.money.is_some_and(is_personal),
            ..personal
        }
    }

    fn read_texts(&mut self, version: &Policy) {
        for (name, text) in &version.lets {
            if self.is_in(text) {
                self.names.insert(name.to_ascii_lowercase());
            }
        }
        let mut severities = version.rules.iter().filter_map(|rule| rule.severity);
        self.has_personal_severity = severities.any(|id| self.is_in(&version.program.value_as_written(id)));
        if version.program.placeholders().any(|text| self.is_in(text)) {
            self.take_reasons_for_personal();
        }
        self.ruleset = Some(version.ruleset.to_string());
    }

    fn take_reasons_for_personal(&mut self) {
        self.has_personal_reason = true;
        self.names.extend(self.reason_columns.iter().cloned());
    }

    /// The same for a decision of rules whose texts are not at hand: they may have shown any value.
    fn of_unknown_rules(mut self) -> PersonalNames {
        if !self.names.is_empty() {
            self.take_reasons_for_personal();
            self.has_personal_severity = true;
        }
        PersonalNames { ruleset: None, ..self }
    }

    /// Whether a word of an expression is one of the names.
    fn is_in(&self, expression: &str) -> bool {
        let mut words = expression.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        !self.names.is_empty() && words.any(|word| self.names.contains(&word.to_ascii_lowercase()))
    }
}

/// The columns that a policy writes its reasons into.
fn reason_columns<'a>(
    policy: &'a Policy,
    catalog: &'a Catalog,
) -> impl Iterator<Item = (&'a TableDef, &'a ColumnDef)> {
    let streams = policy.publish.iter().chain(&policy.alerts).map(|(stream, fills)| (*stream, fills));
    let event = catalog.find(&policy.event.table_name).map(|table| (table, &policy.event.fills));
    event.into_iter().chain(streams).flat_map(move |(table, fills)| {
        let table = catalog.table(table);
        let filled = table.columns.iter().zip(fills);
        filled
            .filter(|(_, fill)| matches!(fill, Fill::Told(Told::Reasons | Told::Customer)))
            .map(move |(column, _)| (table, column))
    })
}

/// `TABLE.COLUMN` of each that gets a personal value by way of a reason, and is not declared personal.
pub(super) fn unmasked_copies(policy: &Policy, catalog: &Catalog) -> Vec<String> {
    let is_personal = PersonalNames::of(policy, catalog).has_personal_reason;
    let copies = reason_columns(policy, catalog).filter(|(_, column)| is_personal && !column.personal);
    copies.map(|(table, column)| format!("{}.{}", table.name, column.name)).collect()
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

/// The same for the entries of ledgers or lists that those policies write. An entry that a rule has made
/// keeps its reason, whatever the rule says by now.
pub fn mask_entries(registry: &Registry, writes: impl Fn(&Policy) -> bool, answer: &mut Json) -> bool {
    let mut writers = registry.policies().iter().filter(|policy| writes(policy));
    let mut walk = Walk { registry, version: None, has_masked: false };
    if writers.any(|policy| !PersonalNames::of(policy, registry.catalog()).names.is_empty()) {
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
                    own = Some(known.clone().of_unknown_rules());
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
        let version = self.version.filter(is_its);
        Some(match self.registry.policies().get(pack, policy) {
            Some(policy) => PersonalNames::of_version(policy, version.unwrap_or(policy), catalog),
            None => {
                let mut all = PersonalNames::of_tables(catalog.tables.iter());
                version.inspect(|version| all.read_texts(version));
                all.of_unknown_rules()
            }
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
            ("seen", Json::Array(pairs)) => {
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
