//! Decisions, explanations, histories and the entries that rules have written, for somebody who may not see
//! `PERSONAL` columns. It works on the JSON of [`explanation`](super::explanation), wherever an answer has
//! that. Each decision is masked by the [`Exposure`] of the rules that made it. It never knows who reads.

use super::{
    exposure::{Exposure, PersonalNames, tables_of},
    histories::EventReaders,
};
use crate::{
    Policies,
    model::{ColumnSource, OutputField, Policy, Ruleset},
    runtime::lists,
};
use serde_json::{Map, Value as Json};
use std::{collections::BTreeSet, rc::Rc, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    mask::{self, STARS},
};

fn has_personal_column(table: &TableDef) -> bool {
    table.columns.iter().any(|column| column.personal)
}

/// What a policy would give away of personal columns, in sentences for its author.
pub(crate) fn warnings(policy: &Policy, catalog: &Catalog) -> BTreeSet<String> {
    let event = catalog.find(&policy.event.table_name).map(|table| (table, &policy.event.fills));
    let of_decisions =
        event.into_iter().chain(policy.outputs.publish.iter().map(|(stream, fills)| (*stream, fills)));
    let of_alerts = policy.with_follow_ups().flat_map(|rules| {
        let decides = std::ptr::eq(rules, policy) && policy.trigger.schedule.is_none();
        let alerts = rules.outputs.alerts.iter().filter(move |_| !decides || policy.outputs.alerts_if_late);
        alerts.map(move |(stream, fills)| (rules, (*stream, fills)))
    });
    let mut found = BTreeSet::new();
    for (rules, (table, fills)) in of_decisions.map(|it| (policy, it)).chain(of_alerts) {
        let (personal, table) = (PersonalNames::of(rules, catalog), catalog.table(table));
        let is_copy = |fill: &ColumnSource| match fill {
            ColumnSource::Told(OutputField::Reasons | OutputField::Customer) => personal.has_personal_reason,
            ColumnSource::Told(OutputField::Severity) => personal.has_personal_severity,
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
    if policy.trigger.schedule.is_none() && personal.is_in(time) {
        found.insert(format!(
            "{time} is personal, but decisions and histories show the time of an event to all"
        ));
    }
    found
}

/// The active definitions that determine which values are personal.
#[derive(Clone, Copy)]
pub struct MaskContext<'a> {
    pub policies: &'a Policies,
    pub catalog: &'a Catalog,
    pub event_readers: &'a EventReaders,
}

/// Whether a ledger of a pack is of an entity whose keys are personal.
pub fn has_personal_holders(context: MaskContext<'_>, pack: &str, ledger: &str) -> bool {
    let mut policies = context.policies.iter().filter(|policy| policy.id.pack.eq_ignore_ascii_case(pack));
    policies.any(|policy| {
        let mut ledgers = policy.sources.entities.iter().flat_map(|entity| &entity.ledgers);
        ledgers.any(|known| {
            known.name.eq_ignore_ascii_case(ledger) && is_personal_key(policy, context.catalog, &known.entity)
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
    tables_of(policy, catalog).any(has_personal_column)
}

/// Whether to name an event of a policy, or whom it is about, may be to name a personal value.
pub fn has_personal_key_or_id(policy: &Policy, catalog: &Catalog) -> bool {
    let personal = PersonalNames::of(policy, catalog);
    personal.has_personal_id || !personal.entities.is_empty()
}

/// The packs and rulesets that have made decisions of an answer and are in force no more, in its order.
pub fn former_rulesets(context: MaskContext<'_>, answer: &Json) -> Vec<(String, Ruleset)> {
    let mut walk = Masker::new(context, &[]);
    walk.value(&mut answer.clone(), &Rc::default());
    walk.unknown_rulesets
}

/// Puts stars in place of all that is personal in an answer, and returns whether there was anything.
/// `former`: those of its [`former_rulesets`], as far as they are kept; the texts and values of others are
/// all masked.
pub fn mask(context: MaskContext<'_>, former: &[Arc<Exposure>], answer: &mut Json) -> bool {
    let mut walk = Masker::new(context, former);
    walk.value(answer, &Rc::default());
    walk.has_masked
}

/// The same for the entries of ledgers or lists that those policies write. One that a rule has made keeps its
/// reason, whatever has become of that rule. Without any such policy, it may be about any table.
pub fn mask_entries<'a>(
    context: MaskContext<'a>,
    writes: impl Fn(&Policy) -> bool,
    answer: &mut Json,
) -> bool {
    let (catalog, mut walk) = (context.catalog, Masker::new(context, &[]));
    let writers = context.policies.iter().filter(|policy| writes(policy));
    // The rule that has read a history may be gone, so all count that it could have.
    let tables_in_reach = |policy: &'a Arc<Policy>| {
        let histories = policy.sources.entities.iter().flat_map(|entity| &entity.histories);
        tables_of(policy, catalog).chain(histories.map(|history| catalog.table(history.table)))
    };
    let read = Vec::from_iter(writers.flat_map(tables_in_reach));
    let tables = if read.is_empty() { Vec::from_iter(catalog.tables.iter()) } else { read };
    if tables.into_iter().any(has_personal_column) {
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
    has_personal_records: bool,
}

struct Masker<'a> {
    context: MaskContext<'a>,
    former: &'a [Arc<Exposure>],
    /// The scopes seen so far. A response has hundreds of decisions but few scopes.
    scopes: Vec<Rc<Scope>>,
    unknown_rulesets: Vec<(String, Ruleset)>,
    has_masked: bool,
}

impl<'a> Masker<'a> {
    fn new(context: MaskContext<'a>, former: &'a [Arc<Exposure>]) -> Masker<'a> {
        Masker { context, former, scopes: Vec::new(), unknown_rulesets: Vec::new(), has_masked: false }
    }

    fn value(&mut self, json: &mut Json, around: &Rc<Scope>) {
        match json {
            Json::Array(all) => all.iter_mut().for_each(|one| self.value(one, around)),
            Json::Object(members) => {
                // A review has the amount of its event beside the decision.
                let decision = members.get("decision").and_then(Json::as_object).unwrap_or(members);
                let scope = self.scope_of(decision, around);
                members.iter_mut().for_each(|(name, member)| self.member(name, member, &scope, around));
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
        let today = self.context.catalog;
        let in_force = self.context.policies.get(pack, policy).map(|policy| Exposure::of(policy, today));
        let Some(ruleset) = ruleset.filter(|its| in_force.as_ref().is_none_or(|now| now.ruleset != *its))
        else {
            return in_force.map(|now| now.personal_names(today)).unwrap_or_default();
        };
        let known =
            self.former.iter().find(|it| (&*it.pack, &*it.policy, it.ruleset) == (pack, policy, ruleset));
        let unknown = (pack.to_string(), ruleset);
        if known.is_none() && !self.unknown_rulesets.contains(&unknown) {
            self.unknown_rulesets.push(unknown);
        }
        let then = known.map_or_else(PersonalNames::of_unknown_rules, |known| known.personal_names(today));
        in_force.iter().fold(then, |then, now| then.beside(now, today))
    }

    /// Whether a compiled procedure that asks the policy tells of its events by a personal column.
    fn has_personal_records(&self, pack: &str, policy: &str) -> bool {
        let MaskContext { policies, catalog, event_readers } = self.context;
        let reader = policies.get(pack, policy).and_then(|it| event_readers.get(&it.trigger.procedure));
        reader.iter().flat_map(|reader| reader.columns_shown()).any(|(table, column)| {
            let table = catalog.find(table).map(|id| catalog.table(id));
            table.is_some_and(|table| table.column(column).is_some_and(|at| table.columns[at].personal))
        })
    }

    fn member(&mut self, name: &str, member: &mut Json, scope: &Rc<Scope>, around: &Scope) {
        let personal = &scope.personal;
        match (name, member) {
            ("values" | "row", Json::Object(columns)) => {
                // In a history they are today's row, whichever policy has decided the event.
                let is_record = name == "values" && scope.has_personal_records;
                let is_personal =
                    |name: &str| is_record || personal.is_in(name) || around.personal.is_in(name);
                columns
                    .iter_mut()
                    .filter(|(name, _)| is_personal(name))
                    .for_each(|(_, value)| self.hide(value));
            }
            ("what" | "description", text) if scope.has_personal_records => self.hide(text),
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
