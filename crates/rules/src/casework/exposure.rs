//! What a policy reads and shows, by names alone, and what of that is personal: all that is computed from a
//! `PERSONAL` column. It is small and never changes, so that of every earlier ruleset can be kept at hand.
//! Never knows: an answer, or who reads it.

use crate::model::{ColumnSource, OutputField, Policy, Ruleset, words};
use std::collections::BTreeSet;
use tollgate_schema::catalog::{Catalog, TableDef, TableId};

/// In lower case.
type Names = BTreeSet<String>;

fn lower_case_words(text: &str) -> impl Iterator<Item = String> {
    words(text).map(str::to_ascii_lowercase)
}

/// Of one version of one policy.
pub struct Exposure {
    pub(crate) pack: String,
    pub(crate) policy: String,
    pub(crate) ruleset: Ruleset,
    /// The tables that it reads, with their columns and whether each was personal.
    tables: Vec<(String, Vec<(String, bool)>)>,
    /// In their order, each with the names in it.
    lets: Vec<(String, Names)>,
    in_reasons: Names,
    in_severities: Names,
    /// The columns of its events that get reasons or severities.
    text_columns: Vec<String>,
    /// Its entities, each with the column of its key.
    keys: Vec<(String, String)>,
    id: Option<String>,
    money: Option<String>,
    is_asked: bool,
}

/// What is personal in the answers of a policy.
#[derive(Default)]
pub(crate) struct PersonalNames {
    /// Columns of the tables that it reads, and the definitions that name one.
    names: Names,
    /// Any name may be.
    has_any_name: bool,
    /// Entities whose keys are.
    pub(crate) entities: Vec<String>,
    pub(crate) has_personal_id: bool,
    /// The ids of a compiled procedure's decisions are made of the key of its first entity.
    pub(crate) has_personal_decision_id: bool,
    pub(crate) has_personal_money: bool,
    /// A reason shows such a value.
    pub(crate) has_personal_reason: bool,
    pub(crate) has_personal_severity: bool,
}

/// Those that a policy or its later rules read, in the catalogue that it was compiled over.
pub(crate) fn tables_of<'a>(
    policy: &Policy,
    catalog: &'a Catalog,
) -> impl Iterator<Item = &'a TableDef> + use<'a> {
    let mut tables = BTreeSet::<TableId>::from_iter(catalog.find(&policy.event.table_name));
    for rules in policy.with_follow_ups() {
        for (number, entity) in rules.sources.entities.iter().enumerate() {
            let histories = entity.histories_read(number, &rules.logic.program).map(|history| history.table);
            tables.extend(histories.chain(entity.row));
        }
    }
    tables.into_iter().map(|table| catalog.table(table))
}

impl Exposure {
    /// `catalog`: the one that the policy was compiled over.
    pub(crate) fn of(policy: &Policy, catalog: &Catalog) -> Exposure {
        let (event, program) = (&policy.event, &policy.logic.program);
        let columns = |table: &TableDef| {
            Vec::from_iter(table.visible().iter().map(|it| (it.name.to_ascii_lowercase(), it.personal)))
        };
        let lets = policy
            .logic
            .lets
            .iter()
            .map(|(name, text)| (name.to_ascii_lowercase(), lower_case_words(text).collect()));
        let severities = Vec::from_iter(
            policy.logic.rules.iter().filter_map(|rule| Some(program.value_as_written(rule.severity?))),
        );
        let is_text = |fill: &ColumnSource| {
            matches!(
                fill,
                ColumnSource::Told(OutputField::Reasons | OutputField::Customer | OutputField::Severity)
            )
        };
        let text_columns = event.column_names.iter().zip(&event.fills).filter(|(_, fill)| is_text(fill));
        let name = |value: usize| event.names[value].clone();
        Exposure {
            pack: policy.id.pack.clone(),
            policy: policy.id.name.clone(),
            ruleset: policy.id.ruleset,
            tables: tables_of(policy, catalog).map(|table| (table.name.clone(), columns(table))).collect(),
            lets: lets.collect(),
            in_reasons: program.placeholders().flat_map(lower_case_words).collect(),
            in_severities: severities.iter().flat_map(|text| lower_case_words(text)).collect(),
            text_columns: text_columns.map(|(name, _)| name.clone()).collect(),
            keys: policy
                .sources
                .entities
                .iter()
                .map(|entity| (entity.name.clone(), name(entity.value)))
                .collect(),
            id: event.id.map(name),
            money: event.money.map(name),
            is_asked: policy.trigger.is_asked,
        }
    }

    /// A column is personal if it was so then, if it is so `today`, or if it is gone: to drop one must not
    /// bring its values to light, and nothing says what it was in the end.
    pub(crate) fn personal_names(&self, today: &Catalog) -> PersonalNames {
        let mut names = Names::new();
        for (table, columns) in &self.tables {
            let now = today.find(table).map(|id| today.table(id));
            let is_harmless = |name: &str| {
                now.is_some_and(|now| now.column(name).is_some_and(|at| !now.columns[at].personal))
            };
            let personal = columns.iter().filter(|(name, was_personal)| *was_personal || !is_harmless(name));
            names.extend(personal.map(|(name, _)| name.clone()));
        }
        for (name, uses) in &self.lets {
            if !names.is_disjoint(uses) {
                names.insert(name.clone());
            }
        }
        let [has_personal_reason, has_personal_severity] =
            [&self.in_reasons, &self.in_severities].map(|shown| !names.is_disjoint(shown));
        // A row does not say which rules have written its texts.
        if !names.is_empty() {
            names.extend(self.text_columns.iter().cloned());
        }
        PersonalNames { names, has_personal_reason, has_personal_severity, ..PersonalNames::default() }
            .with_keys_of(self)
    }
}

impl PersonalNames {
    /// Of a policy in force.
    pub(crate) fn of(policy: &Policy, catalog: &Catalog) -> PersonalNames {
        Exposure::of(policy, catalog).personal_names(catalog)
    }

    /// Rules that are not at hand may have shown anything.
    pub(crate) fn of_unknown_rules() -> PersonalNames {
        PersonalNames {
            has_any_name: true,
            has_personal_reason: true,
            has_personal_severity: true,
            ..PersonalNames::default()
        }
    }

    /// An earlier decision has its own texts, but its keys and its money are shown as the policy in force
    /// names them.
    pub(crate) fn beside(mut self, in_force: &Exposure, today: &Catalog) -> PersonalNames {
        self.names.extend(in_force.personal_names(today).names);
        self.with_keys_of(in_force)
    }

    fn with_keys_of(mut self, policy: &Exposure) -> PersonalNames {
        let entities = Vec::from_iter(policy.keys.iter().filter(|(_, key)| self.is_in(key)));
        self.entities.extend(entities.into_iter().map(|(entity, _)| entity.clone()));
        self.has_personal_id |= policy.id.iter().any(|id| self.is_in(id));
        self.has_personal_decision_id |=
            policy.is_asked && policy.keys.first().is_some_and(|(_, key)| self.is_in(key));
        self.has_personal_money |= policy.money.iter().any(|money| self.is_in(money));
        self
    }

    /// Whether a word of an expression is one of the names.
    pub(crate) fn is_in(&self, expression: &str) -> bool {
        self.has_any_name
            || !self.names.is_empty() && lower_case_words(expression).any(|name| self.names.contains(&name))
    }
}
