//! Decisions, explanations, histories and the entries that rules have written, for somebody who may not see
//! `PERSONAL` columns. It works on the JSON of [`explanation`](super::explanation), wherever an answer has
//! that, and goes by names: what is computed from a personal column is personal. Each decision is masked by
//! the rules that made it. It never knows who reads.

use super::{
    FormerPack, lists,
    policy::{Fill, Policy, Ruleset, Told},
};
use crate::Registry;
use serde_json::{Map, Value as Json};
use std::{collections::BTreeSet, rc::Rc, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    mask::{self, STARS},
};

/// What is personal in the answers of one policy.
#[derive(Default)]
struct PersonalNames {
    /// Columns of the tables that it reads, and the definitions that name one; in lower case.
    names: BTreeSet<String>,
    /// Any name may be.
    has_any_name: bool,
    /// Entities whose keys are.
    entities: Vec<String>,
    has_personal_id: bool,
    /// The ids of a compiled procedure's decisions are made of the key of its first entity.
    has_personal_decision_id: bool,
    has_personal_money: bool,
    /// A reason shows such a value.
    has_personal_reason: bool,
    has_personal_severity: bool,
}

impl PersonalNames {
    fn of(policy: &Policy, catalog: &Catalog) -> PersonalNames {
        PersonalNames::in_policy(tables_of(policy, catalog).flat_map(personal_columns).collect(), policy)
    }

    /// Of a policy over the tables of its time. Their columns are personal if they are so `today`, or are
    /// gone: to drop one must not bring its values to light, and nothing says what it was in the end.
    fn of_former(policy: &Policy, then: &Catalog, today: &Catalog) -> PersonalNames {
        let mut names = BTreeSet::new();
        for table in tables_of(policy, then) {
            let now = today.find(&table.name).map(|id| today.table(id));
            let gone =
                table.visible().iter().filter(|it| now.is_none_or(|now| now.column(&it.name).is_none()));
            names.extend(gone.map(|column| column.name.to_ascii_lowercase()));
            names.extend(now.into_iter().flat_map(personal_columns));
        }
        PersonalNames::in_policy(names, policy)
    }

    /// Rules that are not at hand may have shown anything.
    fn of_unknown_rules() -> PersonalNames {
        PersonalNames {
            has_any_name: true,
            has_personal_reason: true,
            has_personal_severity: true,
            ..PersonalNames::default()
        }
    }

    /// An earlier decision has its own texts, but its keys and its money are shown as the policy in force
    /// names them.
    fn beside(mut self, in_force: PersonalNames) -> PersonalNames {
        self.names.extend(in_force.names);
        self.entities.extend(in_force.entities);
        self.has_personal_id |= in_force.has_personal_id;
        self.has_personal_decision_id |= in_force.has_personal_decision_id;
        self.has_personal_money |= in_force.has_personal_money;
        self
    }

    /// What a policy makes of the personal columns of these names.
    fn in_policy(names: BTreeSet<String>, policy: &Policy) -> PersonalNames {
        let mut personal = PersonalNames { names, ..PersonalNames::default() };
        for (name, text) in &policy.lets {
            if personal.is_in(text) {
                personal.names.insert(name.to_ascii_lowercase());
            }
        }
        let mut severities = policy.rules.iter().filter_map(|rule| rule.severity);
        personal.has_personal_severity =
            severities.any(|id| personal.is_in(&policy.program.value_as_written(id)));
        personal.has_personal_reason = policy.program.placeholders().any(|text| personal.is_in(text));
        // A row does not say which rules have written its texts.
        if !personal.names.is_empty() {
            let columns = policy.event.column_names.iter().zip(&policy.event.fills);
            let is_text =
                |fill: &Fill| matches!(fill, Fill::Told(Told::Reasons | Told::Customer | Told::Severity));
            personal.names.extend(columns.filter(|(_, fill)| is_text(fill)).map(|(name, _)| name.clone()));
        }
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

    /// Whether a word of an expression is one of the names.
    fn is_in(&self, expression: &str) -> bool {
        let mut words = expression.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        self.has_any_name
            || !self.names.is_empty() && words.any(|word| self.names.contains(&word.to_ascii_lowercase()))
    }
}

/// In lower case.
fn personal_columns(table: &TableDef) -> impl Iterator<Item = String> {
    table.columns.iter().filter(|column| column.personal).map(|column| column.name.to_ascii_lowercase())
}

/// Those that a policy reads, in the catalogue that it was compiled over.
fn tables_of<'a>(policy: &'a Policy, catalog: &'a Catalog) -> impl Iterator<Item = &'a TableDef> {
    let of_entities = policy.entities.iter().flat_map(|entity| {
        entity.row.into_iter().chain(entity.histories.iter().map(|history| history.table))
    });
    catalog.find(&policy.event.table_name).into_iter().chain(of_entities).map(|table| catalog.table(table))
}

/// What a policy would give away of personal columns, in sentences for its author.
pub(super) fn warnings(policy: &Policy, catalog: &Catalog) -> BTreeSet<String> {
    let event = catalog.find(&policy.event.table_name).map(|table| (table, &policy.event.fills));
    let of_decisions = event.into_iter().chain(policy.publish.iter().map(|(stream, fills)| (*stream, fills)));
    let of_alerts = policy.with_follow_ups().flat_map(|rules| {
        let decides = std::ptr::eq(rules, policy) && policy.schedule.is_none();
        let alerts = rules.alerts.iter().filter(move |_| !decides || policy.alerts_if_late);
        alerts.map(move |(stream, fills)| (rules, (*stream, fills)))
    });
    let mut found = BTreeSet::new();
    for (rules, (table, fills)) in of_decisions.map(|it| (policy, it)).chain(of_alerts) {
        let (personal, table) = (PersonalNames::of(rules, catalog), catalog.table(table));
        let is_copy = |fill: &Fill| match fill {
            Fill::Told(Told::Reasons | Told::Customer) => personal.has_personal_reason,
            Fill::Told(Told::Severity) => personal.has_personal_severity,
            _ => false,
        };
        let unmasked =
            table.columns.iter().zip(fills).filter(|(column, fill)| is_copy(fill) && !column.personal);
        found.extend(unmasked.map(|(column, _)| {
            format!(
                "a reason or a severity shows a personal column, and {}.{} keeps it unmasked: declare that PERSONAL, too",
                table.name, column.name
            )
        }));
    }
    let (personal, names) = (PersonalNames::of(policy, catalog), &policy.event.names);
    if let Some(id) = policy.event.id.filter(|_| personal.has_personal_id) {
        found.insert(format!(
            "{} is personal, but whoever reads decisions can try guesses of an id, and alerts of late events name \
             it: give events an id that says nothing",
            names[id]
        ));
    }
    let time = &names[policy.event.time];
    if policy.schedule.is_none() && personal.is_in(time) {
        found.insert(format!(
            "{time} is personal, but decisions and histories show the time of an event to all"
        ));
    }
    found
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

/// Whether a table that a policy reads has a personal column.
pub fn reads_personal(policy: &Policy, catalog: &Catalog) -> bool {
    tables_of(policy, catalog).flat_map(personal_columns).next().is_some()
}

/// Whether to name an event of a policy, or whom it is about, may be to name a personal value.
pub fn has_personal_key_or_id(policy: &Policy, catalog: &Catalog) -> bool {
    let personal = PersonalNames::of(policy, catalog);
    personal.has_personal_id || !personal.entities.is_empty()
}

/// The packs and rulesets that have made decisions of an answer and are in force no more, in its order.
pub fn former_rulesets(registry: &Registry, answer: &Json) -> Vec<(String, Ruleset)> {
    let mut walk = Walk::new(registry, &[]);
    walk.value(&mut answer.clone(), &Rc::default());
    walk.unknown_rulesets
}

/// Puts stars in place of all that is personal in an answer, and returns whether there was anything.
/// `former`: those of its [`former_rulesets`] that are at hand; the texts and values of others are all
/// masked.
pub fn mask(registry: &Registry, former: &[Arc<FormerPack>], answer: &mut Json) -> bool {
    let mut walk = Walk::new(registry, former);
    walk.value(answer, &Rc::default());
    walk.has_masked
}

/// The same for the entries of ledgers or lists that those policies write. One that a rule has made keeps its
/// reason, whatever has become of that rule. Without any such policy, it may be about any table.
pub fn mask_entries(registry: &Registry, writes: impl Fn(&Policy) -> bool, answer: &mut Json) -> bool {
    let (catalog, mut walk) = (registry.catalog(), Walk::new(registry, &[]));
    let writers = registry.policies().iter().filter(|policy| writes(policy));
    let read = Vec::from_iter(writers.flat_map(|policy| tables_of(policy, catalog)));
    let tables = if read.is_empty() { Vec::from_iter(catalog.tables.iter()) } else { read };
    if tables.into_iter().flat_map(personal_columns).next().is_some() {
        walk.entries(answer);
    }
    walk.has_masked
}

/// Who has made the part of an answer that is at hand, and what is personal in it.
#[derive(Default)]
struct Scope {
    pack: String,
    policy: String,
    /// `None`: the part is about the policy as it is in force.
    ruleset: Option<Ruleset>,
    personal: PersonalNames,
}

struct Walk<'a> {
    registry: &'a Registry,
    former: &'a [Arc<FormerPack>],
    /// Those that were met so far. An answer has hundreds of decisions, and few of these.
    scopes: Vec<Rc<Scope>>,
    unknown_rulesets: Vec<(String, Ruleset)>,
    has_masked: bool,
}

impl<'a> Walk<'a> {
    fn new(registry: &'a Registry, former: &'a [Arc<FormerPack>]) -> Walk<'a> {
        Walk { registry, former, scopes: Vec::new(), unknown_rulesets: Vec::new(), has_masked: false }
    }

    fn value(&mut self, json: &mut Json, around: &Rc<Scope>) {
        match json {
            Json::Array(all) => all.iter_mut().for_each(|one| self.value(one, around)),
            Json::Object(members) => {
                // A review has the amount of its event beside the decision.
                let decision = members.get("decision").and_then(Json::as_object).unwrap_or(members);
                let scope = self.scope_of(decision, around);
                members.iter_mut().for_each(|(name, member)| self.member(name, member, &scope));
                let histories = members.get("histories").and_then(Json::as_array);
                if histories
                    .is_some_and(|all| all.iter().any(|history| self.has_personal_key(history, around)))
                {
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

    fn has_personal_key(&mut self, history: &Json, around: &Rc<Scope>) -> bool {
        let scope = history.as_object().map(|members| self.scope_of(members, around));
        scope.is_some_and(|scope| scope.personal.entities.iter().any(|entity| history["kind"] == **entity))
    }

    /// An object names its policy, or its ruleset, or both; the rest is as around it.
    fn scope_of(&mut self, members: &Map<String, Json>, around: &Rc<Scope>) -> Rc<Scope> {
        let text = |name: &str| members.get(name).and_then(Json::as_str);
        let ruleset = text("ruleset").and_then(Ruleset::parse);
        let (pack, policy) = match text("pack").zip(text("policy")) {
            Some(own) => own,
            None if ruleset.is_some() => (&*around.pack, &*around.policy),
            None => return around.clone(),
        };
        let is_it =
            |known: &&Rc<Scope>| (&*known.pack, &*known.policy, known.ruleset) == (pack, policy, ruleset);
        if let Some(known) = self.scopes.iter().find(is_it) {
            return known.clone();
        }
        let personal = self.personal_names(pack, policy, ruleset);
        let scope = Rc::new(Scope { pack: pack.to_string(), policy: policy.to_string(), ruleset, personal });
        self.scopes.push(scope.clone());
        scope
    }

    fn personal_names(&mut self, pack: &str, policy: &str, ruleset: Option<Ruleset>) -> PersonalNames {
        let (today, in_force) = (self.registry.catalog(), self.registry.policies().get(pack, policy));
        let of_today = in_force.map(|policy| PersonalNames::of(policy, today)).unwrap_or_default();
        let Some(ruleset) = ruleset.filter(|its| in_force.is_none_or(|policy| policy.ruleset != *its)) else {
            return of_today;
        };
        let former = self.former.iter().find(|former| former.is(pack, ruleset));
        let known =
            former.and_then(|it| Some(PersonalNames::of_former(it.policy(policy)?, &it.catalog, today)));
        let unknown = (pack.to_string(), ruleset);
        if known.is_none() && !self.unknown_rulesets.contains(&unknown) {
            self.unknown_rulesets.push(unknown);
        }
        known.unwrap_or_else(PersonalNames::of_unknown_rules).beside(of_today)
    }

    fn member(&mut self, name: &str, member: &mut Json, scope: &Rc<Scope>) {
        let personal = &scope.personal;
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
            // It has a ruleset of its own, and no text.
            ("shadow", _) => {}
            (_, other) => self.value(other, scope),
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
