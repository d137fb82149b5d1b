//! Compiles the side effects of rules, and the ledgers and lists that they write to.

use super::{NAME_RULE, PolicyCompiler, event::EventColumns, is_name};
use crate::{
    compile::definition::{LedgerDefinition, Members, PolicyDefinition},
    model::{EntityPath, Ledger, LedgerKind, Rule, SideEffect, SystemTables},
    runtime::ledgers::POINTS_MAX,
};
use rustc_hash::FxHashMap;
use tollgate_procedures::{
    builtin::tables::{TollgateActiveLedgers, TollgateLedgers},
    json,
};
use tollgate_schema::{catalog::PackDef, duration, suggest::did_you_mean, value::convert};
use toml::Spanned;

/// The default cap on a holder's points.
const DEFAULT_MAX_POINTS: i64 = 100;

/// A byte offset in the source file, and the result of compiling the item at that offset.
type Located<T> = (usize, Result<T, String>);

/// Compiles the ledgers that a policy declares.
pub(super) fn ledgers_of(
    policy: &PolicyDefinition,
    pack: &PackDef,
    tables: &SystemTables,
) -> Vec<Located<Ledger>> {
    let ledger = |kind, name: &String, definition: &LedgerDefinition| {
        let LedgerDefinition { entity, lasts, decays, most, most_a_day, counterpart } = definition;
        let entities = || policy.entities.0.iter().map(|(name, _)| name.as_str());
        if !is_name(name) {
            return Err(format!("invalid ledger name '{name}': {NAME_RULE}"));
        } else if !entities().any(|declared| declared == entity) {
            let hint = did_you_mean(entity, entities());
            return Err(format!("entity {entity} is not declared in [entities]{hint}"));
        } else if most.iter().chain(most_a_day).any(|most| !(1..=POINTS_MAX).contains(most)) {
            return Err(format!("`most` and `most_a_day` must be between 1 and {POINTS_MAX}"));
        } else if kind == LedgerKind::Tag && (*decays || most.or(*most_a_day).is_some()) {
            return Err("a tag has no points and supports only `of` and `lasts`".to_string());
        } else if kind != LedgerKind::Reward && counterpart.is_some() {
            return Err("`counterpart` is only valid for rewards".to_string());
        }

        Ok(Ledger {
            table: tables.table_id(TollgateLedgers::ID),
            active_table: tables.table_id(TollgateActiveLedgers::ID),
            name: name.clone(),
            full_name: format!("{}.{name}", pack.name),
            entity: entity.clone(),
            kind,
            duration_us: duration::parse_us(lasts).map_err(|error| error.to_string())?,
            decays: *decays,
            max_points: most.unwrap_or(DEFAULT_MAX_POINTS),
            max_points_per_day: *most_a_day,
            counterpart: counterpart.clone(),
        })
    };

    let kinds = [
        (LedgerKind::Penalty, &policy.penalties),
        (LedgerKind::Reward, &policy.rewards),
        (LedgerKind::Tag, &policy.tags),
    ];

    let declared =
        kinds.into_iter().flat_map(|(kind, ledgers)| ledgers.0.iter().map(move |ledger| (kind, ledger)));
    declared
        .map(|(kind, (name, definition))| (definition.span().start, ledger(kind, name, definition.get_ref())))
        .collect()
}

impl PolicyCompiler<'_> {
    pub(super) fn check_ledgers(&mut self) {
        let context = self.context;
        for (offset, ledger) in ledgers_of(self.definition, context.pack, &context.system_tables) {
            let count =
                |name| context.ledgers.iter().filter(|known| known.name.eq_ignore_ascii_case(name)).count();
            match &ledger {
                Err(message) => self.diagnostics.error(offset, message),
                Ok(Ledger { name, .. }) if count(name) > 1 => {
                    self.diagnostics.error(
                        offset,
                        format!(
                            "ledger {name} is declared more than once; one declaration applies to all \
                             policies in the pack"
                        ),
                    );
                }
                Ok(_) => {}
            }
        }
    }

    pub(super) fn check_lists(&mut self) {
        for (_, list) in &self.definition.lists.0 {
            let offset = list.span().start;
            let list = &list.get_ref().0;
            for error in list.first.iter().filter_map(|entry| list.matching.entry(entry).err()) {
                self.diagnostics.error(offset, error.to_string());
            }
        }
    }

    /// Attaches side effects to the rules, and returns the side effects of `[otherwise]`.
    pub(super) fn side_effects(
        &mut self,
        event: &EventColumns,
        entities: &[EntityPath],
        rules: &mut [Rule],
    ) -> Vec<SideEffect> {
        let definitions: FxHashMap<_, _> =
            self.current_rules().map(|rule| (rule.name.get_ref(), rule)).collect();
        for rule in rules {
            // The rows of decision tables have no definition, and no side effects.
            let Some(definition) = definitions.get(&rule.name) else { continue };
            let mut effects = self.sets(event, entities, &definition.set);

            // An invalid ledger has already been reported at its declaration.
            let is_valid = |name: &String| !self.context.invalid_names.contains(name);
            for (name, points) in definition.ledger_points.0.iter().filter(|(name, _)| is_valid(name)) {
                effects.push((
                    points.span().start,
                    self.ledger_effect(event, entities, name, Some(*points.get_ref())),
                ));
            }
            for name in definition.tag.iter().filter(|name| is_valid(name.get_ref())) {
                effects.push((name.span().start, self.ledger_effect(event, entities, name.get_ref(), None)));
            }
            for (name, lasts) in &definition.list.0 {
                effects.push((lasts.span().start, self.list(event, name, lasts.get_ref())));
            }

            rule.side_effects = self.report_errors(effects);
        }

        let sets = match &self.definition.otherwise {
            Some(otherwise) if self.delay_us.is_none() => self.sets(event, entities, &otherwise.set),
            _ => Vec::new(),
        };
        self.report_errors(sets)
    }

    /// Reports the errors and returns the successful values.
    fn report_errors<T>(&mut self, results: Vec<Located<T>>) -> Vec<T> {
        results.into_iter().filter_map(|(offset, result)| self.report_at(offset, result)).collect()
    }

    /// Compiles a `give` or `tag` side effect. `points` is `None` for a tag.
    fn ledger_effect(
        &self,
        event: &EventColumns,
        entities: &[EntityPath],
        name: &str,
        points: Option<i64>,
    ) -> Result<SideEffect, String> {
        let found = entities.iter().enumerate().find_map(|(entity, path)| {
            Some((entity, path.ledgers.iter().position(|ledger| ledger.name == name)?))
        });
        let Some((entity, ledger)) = found else {
            let names = entities.iter().flat_map(|path| &path.ledgers).map(|ledger| ledger.name.as_str());
            let hint = did_you_mean(name, names);
            return Err(format!(
                "{name} is not declared in [penalties], [rewards] or [tags] for this policy's \
                 entities{hint}"
            ));
        };

        let declared = &entities[entity].ledgers[ledger];
        let points = match (declared.kind, points) {
            (LedgerKind::Tag, None) => 1,
            (LedgerKind::Tag, Some(_)) => {
                return Err(format!("{name} is a tag and has no points; use tag = [\"{name}\"]"));
            }
            (_, Some(points @ 1..=POINTS_MAX)) => points,
            _ => {
                return Err(format!(
                    "{name} requires 1 to {POINTS_MAX} points, for example give = {{ {name} = 1 }}"
                ));
            }
        };

        let counterpart = match &declared.counterpart {
            _ if declared.kind != LedgerKind::Reward || self.definition.event.is_none() => None,
            Some(other) => {
                Some(event.value(other).ok_or(format!("counterpart {other} is not a column of the event"))?)
            }
            None => {
                return Err(format!(
                    "customers could earn {name} by paying themselves; set its `counterpart` to the \
                     column that identifies the other party"
                ));
            }
        };

        Ok(SideEffect::AddPoints { entity, ledger, points, counterpart, kind: declared.kind })
    }

    fn list(&self, event: &EventColumns, name: &str, lasts: &str) -> Result<SideEffect, String> {
        let lists = &self.definition.lists.0;
        let list = lists.iter().position(|(known, _)| known == name).ok_or_else(|| {
            format!(
                "unknown list {name}{}",
                did_you_mean(name, lists.iter().map(|(known, _)| known.as_str()))
            )
        })?;

        let column = &lists[list].1.get_ref().0.column;
        let value = event
            .value(column)
            .ok_or(format!("list {name} holds values of {column}, which is not a column of the event"))?;

        Ok(SideEffect::List {
            list,
            value,
            duration_us: duration::parse_us(lasts).map_err(|error| error.to_string())?,
        })
    }

    fn sets(
        &mut self,
        event: &EventColumns,
        entities: &[EntityPath],
        set: &Members<Spanned<toml::Value>>,
    ) -> Vec<Located<SideEffect>> {
        let is_column_name = |text: &&str| event.value(text.trim_matches(['{', '}'])).is_some();
        for (name, value) in &set.0 {
            if let Some(text) = value.get_ref().as_str().filter(is_column_name) {
                let message =
                    format!("{name} is set to the literal string {text:?}; `set` accepts only constants");

                // A constant can equal the name of a column by chance, but not that of a placeholder.
                if text.starts_with('{') {
                    self.diagnostics.mistake(value.span().start, message);
                } else {
                    self.diagnostics.warning(value.span().start, message);
                }
            }
        }

        set.0
            .iter()
            .map(|(name, value)| (value.span().start, self.set(entities, name, value.get_ref())))
            .collect()
    }

    fn set(&self, entities: &[EntityPath], name: &str, value: &toml::Value) -> Result<SideEffect, String> {
        let found = name.split_once('.').and_then(|(entity, column)| {
            let entity = entities.iter().position(|path| path.name == entity)?;
            let table = self.context.catalog.table(entities[entity].row?);
            Some((entity, table, table.column(column).filter(|column| !table.columns[*column].hidden)?))
        });

        let (entity, table, column) = found.ok_or(format!(
            "{name} is not a column of an entity's `row`; use a quoted key such as \"account.risk_level\""
        ))?;
        let key = table.primary_key.as_ref().expect("an entity's row has a key").columns[0];

        // The write goes to the partition of the key, and must not fail a decision by violating a constraint.
        let is_unique = !table.uniques.is_empty()
            || table.has_unique_expressions()
            || table.indexes.iter().any(|index| index.unique);
        if column == key || table.partition_column != Some(key) || is_unique {
            return Err(format!(
                "cannot set {name}: it must be a non-key column, and {} must be partitioned by its \
                 primary key and have no other unique constraint",
                table.name
            ));
        }

        let mut others = table.columns.iter().enumerate().filter(|(other, _)| ![key, column].contains(other));
        if let Some((_, needed)) = others.find(|(_, other)| !other.nullable && !other.has_default()) {
            return Err(format!(
                "{}.{} needs a DEFAULT, because `set` inserts the row if it is missing",
                table.name, needed.name
            ));
        }

        let text = serde_json::to_string(value).unwrap_or_default();
        let column_type = table.columns[column].column_type;
        let value = json::value_of(&text, column_type).and_then(|value| Ok(convert(&value, column_type)?));
        let value = value.map_err(|reason| format!("{name}: {reason} (`set` accepts only constants)"))?;
        Ok(SideEffect::Set { entity, column, name: name.to_string(), value })
    }
}
