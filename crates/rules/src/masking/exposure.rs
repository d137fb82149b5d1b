//! Tracks which outputs of a policy derive from `PERSONAL` columns. The analysis uses only names, so it is
//! small and immutable and can be cached for every historical ruleset.

use crate::model::{ColumnSource, OutputField, Policy, Ruleset, words};
use std::collections::BTreeSet;
use tollgate_schema::catalog::{Catalog, TableDef, TableId};

/// A set of lowercase names.
type Names = BTreeSet<String>;

fn lower_case_words(text: &str) -> impl Iterator<Item = String> {
    words(text).map(str::to_ascii_lowercase)
}

/// The names that one version of a policy reads and exposes.
pub struct Exposure {
    pub(crate) pack: String,
    pub(crate) policy: String,
    pub(crate) ruleset: Ruleset,
    /// The tables that the policy reads, with their columns and whether each was personal at compile time.
    tables: Vec<(String, Vec<(String, bool)>)>,
    /// The named expressions and computed columns in order, each with the names that it references.
    lets: Vec<(String, Names)>,
    in_reasons: Names,
    in_severities: Names,
    /// The event columns that store reasons, customer messages or severities.
    text_columns: Vec<String>,
    /// The name and key column of each entity.
    keys: Vec<(String, String)>,
    id: Option<String>,
    money: Option<String>,
    /// Whether decision IDs can contain the first entity's key.
    has_references: bool,
}

/// The personal parts of a policy's responses.
#[derive(Default)]
pub struct PersonalNames {
    /// The personal columns and the definitions that depend on them.
    names: Names,
    /// Whether every name is treated as personal.
    masks_all: bool,
    /// The entities with personal keys.
    pub entities: Vec<String>,
    pub has_personal_id: bool,
    /// Whether decision IDs are personal. For a custom procedure, they contain the first entity's key.
    pub has_personal_decision_id: bool,
    pub has_personal_money: bool,
    /// Whether any reason includes a personal value.
    pub has_personal_reason: bool,
    pub has_personal_severity: bool,
}

/// Returns the tables that a policy or its delayed rules read. The policy must have been compiled against
/// `catalog`.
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
    /// Analyzes a policy that was compiled against `catalog`.
    pub fn for_policy(policy: &Policy, catalog: &Catalog) -> Exposure {
        let event = &policy.event;
        let program = &policy.logic.program;
        let columns = |table: &TableDef| {
            table
                .visible()
                .iter()
                .map(|column| (column.name.to_ascii_lowercase(), column.personal))
                .collect::<Vec<_>>()
        };
        let lets = policy
            .logic
            .lets
            .iter()
            .map(|(name, text)| (name.to_ascii_lowercase(), lower_case_words(text).collect()));

        let computed = event.column_names.iter().zip(&event.column_sources).filter_map(|(name, source)| {
            let ColumnSource::Output(OutputField::Computed(key, _)) = source else { return None };
            Some((name.clone(), lower_case_words(policy.logic.computed_text(*key)?).collect()))
        });
        let severities: Vec<_> =
            policy.logic.rules.iter().filter_map(|rule| Some(program.value_source(rule.severity?))).collect();
        let is_text = |source: &ColumnSource| {
            matches!(
                source,
                ColumnSource::Output(OutputField::Reasons | OutputField::Customer | OutputField::Severity)
            )
        };

        let text_columns =
            event.column_names.iter().zip(&event.column_sources).filter(|(_, source)| is_text(source));
        let name = |value: usize| event.names[value].clone();

        Exposure {
            pack: policy.id.pack.clone(),
            policy: policy.id.name.clone(),
            ruleset: policy.id.ruleset,
            tables: tables_of(policy, catalog).map(|table| (table.name.clone(), columns(table))).collect(),
            lets: lets.chain(computed).collect(),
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
            has_references: event.result_columns.is_some(),
        }
    }

    /// Returns the personal names. A column counts as personal if it was marked `PERSONAL` at compile time or
    /// is so marked in the `current` catalog. Dropped columns also count as personal, so that dropping a
    /// column cannot reveal its values.
    pub(crate) fn personal_names(&self, current: &Catalog) -> PersonalNames {
        let mut names = Names::new();
        for (table, columns) in &self.tables {
            let table = current.find(table).map(|id| current.table(id));
            let is_public = |name: &str| {
                table.is_some_and(|table| {
                    table.column(name).is_some_and(|index| !table.columns[index].personal)
                })
            };
            let personal = columns.iter().filter(|(name, was_personal)| *was_personal || !is_public(name));
            names.extend(personal.map(|(name, _)| name.clone()));
        }

        // A definition can read a computed column of earlier events, so one pass is not enough.
        let mut known = 0;
        while known < names.len() {
            known = names.len();
            for (name, uses) in &self.lets {
                if !names.is_disjoint(uses) {
                    names.insert(name.clone());
                }
            }
        }

        let has_personal_reason = !names.is_disjoint(&self.in_reasons);
        let has_personal_severity = !names.is_disjoint(&self.in_severities);

        // Rows do not record which ruleset wrote their messages, so mask them conservatively.
        if !names.is_empty() {
            names.extend(self.text_columns.iter().cloned());
        }

        PersonalNames { names, has_personal_reason, has_personal_severity, ..PersonalNames::default() }
            .with_keys_of(self)
    }
}

impl PersonalNames {
    /// Returns the personal names of an active policy.
    pub fn for_policy(policy: &Policy, catalog: &Catalog) -> PersonalNames {
        Exposure::for_policy(policy, catalog).personal_names(catalog)
    }

    /// Treats everything as personal, because an unavailable ruleset could have exposed any value.
    pub(crate) fn for_unknown_ruleset() -> PersonalNames {
        PersonalNames {
            masks_all: true,
            has_personal_reason: true,
            has_personal_severity: true,
            ..PersonalNames::default()
        }
    }

    /// Adds the active policy's personal names. A historical decision has its own messages, but the active
    /// policy determines which keys and amount are displayed.
    pub(crate) fn merge_active(mut self, active: &Exposure, current: &Catalog) -> PersonalNames {
        self.names.extend(active.personal_names(current).names);
        self.with_keys_of(active)
    }

    fn with_keys_of(mut self, policy: &Exposure) -> PersonalNames {
        let entities: Vec<_> = policy.keys.iter().filter(|(_, key)| self.occurs_in(key)).collect();
        self.entities.extend(entities.into_iter().map(|(entity, _)| entity.clone()));
        self.has_personal_id |= policy.id.iter().any(|id| self.occurs_in(id));
        self.has_personal_decision_id |=
            policy.has_references && policy.keys.first().is_some_and(|(_, key)| self.occurs_in(key));
        self.has_personal_money |= policy.money.iter().any(|money| self.occurs_in(money));
        self
    }

    /// Returns whether an output of `policy` can contain a personal value.
    pub(crate) fn includes(&self, policy: &Policy, field: OutputField) -> bool {
        match field {
            OutputField::Value(index) => self.occurs_in(&policy.event.names[index]),
            OutputField::Computed(key, _) => {
                policy.logic.computed_text(key).is_some_and(|text| self.occurs_in(text))
            }
            OutputField::Reasons | OutputField::Customer => self.has_personal_reason,
            OutputField::Severity => self.has_personal_severity,
            _ => false,
        }
    }

    /// Returns whether an expression contains a personal name.
    pub fn occurs_in(&self, expression: &str) -> bool {
        self.masks_all
            || !self.names.is_empty() && lower_case_words(expression).any(|name| self.names.contains(&name))
    }
}
