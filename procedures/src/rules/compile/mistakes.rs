//! What compiles, and would not do what it says: points that count for nothing, an action that nobody is
//! told, a constant without a value, a stream that can't take every event. See
//! [`Finding::is_mistake`](crate::rules::Finding::is_mistake) for why these are no errors here.

use super::{
    super::{
        decision_table::TableRule,
        definition::{EventDefinition, RuleDefinition, TableDefinition},
        labels::RowPath,
        language::Program,
        policy::{EntityPath, Fill, Precedence, Told},
    },
    PolicyCompiler,
    event::EventColumns,
};
use tollgate_schema::{catalog::TableId, types::Type, value::Value};

/// Each of them is looked for in the whole file.
const PARTS_TOLD_MAX: usize = 20;

impl PolicyCompiler<'_> {
    /// `publish`: its stream of decisions, and what fills that.
    pub(super) fn find_mistakes(
        &mut self,
        event: &EventColumns,
        program: &Program,
        publish: Option<&(TableId, Vec<Fill>)>,
    ) {
        let policy = self.definition;
        for (part, why) in program.valueless_parts().take(PARTS_TOLD_MAX) {
            let at = self.findings.place_of(&part).unwrap_or(policy.policy.span().start);
            self.findings.mistake(at, format!("`{part}` never has a value: {why}"));
        }
        // The rest is shared with the rules that run later, and would be told again.
        if !self.decides() {
            return;
        }
        if let (None, Some(level)) = (&policy.score, policy.levels.first()) {
            return self
                .findings
                .mistake(level.from.span().start, "levels count only with a [score]: add that line");
        }
        for rule in self.own_rules() {
            let what = format!("the rule {}", rule.name.get_ref());
            self.check_effect(&what, rule.name.span().start, rule.points != 0, has_plain_action(rule));
        }
        if let Some(path) =
            policy.http.as_ref().map(|http| &http.path).filter(|path| !path.get_ref().is_ascii())
        {
            self.findings.mistake(path.span().start, "no request would find this path: write it in ASCII");
        }
        self.check_first_entries(event);
        if let Some(definition) = &policy.event {
            self.check_history(definition, event.table.table);
            self.check_labels(event, definition);
            self.check_fills(event, event.table.table, &event.table.fills, definition.table.span().start);
        }
        if let (Some(declared), Some((stream, fills))) = (&policy.publish, publish) {
            self.check_fills(event, *stream, fills, declared.stream.span().start);
        }
    }

    /// Rules would not find what they ask for: by a key of another kind, or in a partition that they lack.
    pub(super) fn find_mistakes_of_entities(
        &mut self,
        event: &EventColumns,
        entities: &[EntityPath],
        program: &Program,
    ) {
        let catalog = self.surroundings.catalog;
        for (number, (entity, (_, definition))) in
            entities.iter().zip(&self.definition.entities.0).enumerate()
        {
            let (at, column) = (definition.span().start, &event.table.names[entity.value]);
            let histories = entity.histories.iter().enumerate();
            let read = histories.filter(|(history, _)| program.reads_history(number, *history));
            let row = entity.row.map(|table| (table, false));
            for (id, is_scattered) in read.map(|(_, path)| (path.table, path.is_scattered)).chain(row) {
                let (table, wanted) = (catalog.table(id), entity.key_type);
                let Some(key_type) = table.column(column).map(|key| table.columns[key].column_type) else {
                    continue;
                };
                let is_alike = match key_type {
                    Type::Varchar { .. } => !wanted.is_integer(),
                    other => other.is_integer() && wanted.is_integer(),
                };
                let is_elsewhere = is_scattered || !entity.is_home && !catalog.is_replicated(id);
                let name = &table.name;
                if !is_alike {
                    let message = format!(
                        "no row of {name} would be found: its {column} is {key_type}, and the event's {wanted}"
                    );
                    self.findings.mistake(at, message);
                } else if is_elsewhere && self.definition.asked_by.is_some() && program.asks(number) {
                    let message = format!(
                        "a compiled procedure asks in one partition, and rows of {name} lie in all of them"
                    );
                    self.findings.mistake(at, message);
                }
            }
        }
    }

    /// A label is written into its event's row, which has to be found.
    fn check_labels(&mut self, event: &EventColumns, definition: &EventDefinition) {
        let table = self.surroundings.catalog.table(event.table.table);
        if !event.table.later.is_empty() && RowPath::of(&event.table, table).is_none() {
            let home = table.partition_column.map_or("", |column| &table.columns[column].name);
            let (name, time) = (&table.name, definition.time.get_ref());
            let message = format!(
                "no label would find its event: CREATE INDEX {name}_IN_ORDER ON {name} ({home}, {time})"
            );
            self.findings.mistake(definition.table.span().start, message);
        }
    }

    pub(super) fn find_mistakes_of_table(&mut self, table: &TableDefinition, rows: &[TableRule]) {
        let (what, at) = (format!("the table {}", table.name.get_ref()), table.name.span().start);
        let has_actions = rows.iter().any(|row| row.action.is_some());
        self.check_effect(&what, at, rows.iter().any(|row| row.points != 0), has_actions);
        let is_above = |rule: &&RuleDefinition| has_plain_action(rule) && rule.name.span().start < at;
        if let Some(rule) = self.own_rules().find(is_above).filter(|_| has_actions) {
            let message = format!(
                "{what} would decide before {}, for tables come first: move it up, or give that rule a `precedence`",
                rule.name.get_ref()
            );
            self.findings.mistake(at, message);
        }
    }

    /// A policy goes either by points or by the first action.
    fn check_effect(&mut self, what: &str, at: usize, has_points: bool, has_plain_action: bool) {
        let policy = self.definition;
        if policy.score.is_some() && has_plain_action {
            let message = format!(
                "with a [score] the level decides, and not the action of {what}: give points, or write a rule with \
                 precedence = \"final\" or \"allow\""
            );
            self.findings.mistake(at, message);
        } else if policy.score.is_none() && policy.levels.is_empty() && has_points {
            self.findings.mistake(at, format!("the points of {what} count only with a [score] and levels"));
        }
    }

    fn check_first_entries(&mut self, event: &EventColumns) {
        for (_, list) in &self.definition.lists.0 {
            let (at, list) = (list.span().start, &list.get_ref().0);
            let Some(number_type) = event.table.number_type(&list.of) else { continue };
            for entry in &list.first {
                match list.matching.typed_entry(entry, Some(number_type)) {
                    Ok(form) if list.matching.entry(entry).as_ref() == Ok(&form) => {}
                    Ok(form) => {
                        self.findings.mistake(at, format!("'{entry}' would match nothing: write '{form}'"))
                    }
                    Err(message) => self.findings.mistake(at, message),
                }
            }
        }
    }

    /// Rules would find the rows of another table by the name that this policy gives its own.
    fn check_history(&mut self, definition: &EventDefinition, own: TableId) {
        let name = definition.history_name();
        let mut histories = self.surroundings.histories.iter();
        if let Some(other) =
            histories.find(|known| known.name.eq_ignore_ascii_case(&name)).filter(|it| it.table != own)
        {
            let table = &self.surroundings.catalog.table(other.table).name;
            let message = format!(
                "rules would find the rows of {table} as {name}: give these events another `history`"
            );
            self.findings.mistake(definition.table.span().start, message);
        }
    }

    /// An event fails if a table or a stream does not take what fills it.
    fn check_fills(&mut self, event: &EventColumns, table: TableId, fills: &[Fill], at: usize) {
        let table = self.surroundings.catalog.table(table);
        for (column, fill) in table.columns.iter().zip(fills) {
            let (own_type, may_lack) = match *fill {
                Fill::Value(value) => {
                    let (own_type, is_nullable) = event.types[value];
                    let has_no_default = event.table.defaults.get(value).is_some_and(Value::is_null);
                    (own_type, is_nullable && has_no_default && !event.table.now_values.contains(&value))
                }
                // Both are hexadecimal digits.
                Fill::Told(Told::Id) => (Type::Varchar { max: 32, in_bytes: true }, false),
                Fill::Told(Told::Ruleset) => (Type::Varchar { max: 16, in_bytes: true }, false),
                Fill::Told(_) | Fill::Default => continue,
            };
            let name = format!("{}.{}", table.name, column.name);
            if may_lack && !column.nullable {
                self.findings.mistake(at, format!("{name} is NOT NULL, so an event without it would fail"));
            } else if is_narrower(column.column_type, own_type) {
                self.findings.mistake(at, format!("{name} does not take every event: make it {own_type}"));
            }
        }
    }
}

fn has_plain_action(rule: &RuleDefinition) -> bool {
    rule.action.is_some() && rule.precedence == Precedence::Plain
}

/// Whether a type lacks room for some values of another one.
fn is_narrower(this: Type, other: Type) -> bool {
    match (this, other) {
        // A character takes up to four bytes.
        (Type::Varchar { max, in_bytes: true }, Type::Varchar { max: other, in_bytes: false }) => {
            max / 4 < other
        }
        (Type::Varchar { max, .. }, Type::Varchar { max: other, .. })
        | (Type::Varbinary { max }, Type::Varbinary { max: other }) => max < other,
        (_, Type::Varchar { .. }) => !matches!(this, Type::Varbinary { .. }),
        (_, Type::Decimal | Type::Float) => this.is_integer(),
        _ => this.is_integer() && other.is_integer() && this.fixed_width() < other.fixed_width(),
    }
}
