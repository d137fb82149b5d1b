//! Compiles `[event.inputs]` and `[event.fields]`, and checks that no expression copies a protected value to
//! an unprotected column.

use super::{PolicyCompiler, definition::EventDefinition};
use crate::model::{Assignment, ComputedInputs, EventTable, InputBounds, SourceField};
use rustc_hash::FxBuildHasher;
use std::{collections::BTreeSet, hash::BuildHasher, sync::Arc};
use tollgate_cel::{Formula, Kind, Names, Variable};
use tollgate_procedures::parameter::Parameter;
use tollgate_schema::{
    catalog::{ColumnDef, TableDef},
    ddl,
    types::Type,
    value::Value,
};

/// The length allowed for a string before it is normalized, if its column is narrower.
const RAW_CHARACTERS: u32 = 1024;
/// The widest column that can store part of a tokenized number. It holds an eight-digit BIN.
const EXCERPT_CHARACTERS_MAX: u32 = 8;

/// A value that expressions can read. See [`ComputedInputs`] for the order.
struct Slot {
    field: Parameter,
    is_personal: bool,
    /// The slot whose assignment determines the value: for a token its column, and otherwise the slot itself.
    origin: usize,
}

impl PolicyCompiler<'_> {
    /// Sets the computed inputs of `event`. Returns `None` after reporting an error.
    pub(super) fn computed_inputs(
        &mut self,
        definition: &EventDefinition,
        table: &TableDef,
        event: &mut EventTable,
    ) -> Option<()> {
        if definition.inputs.0.is_empty() && definition.fields.0.is_empty() {
            return Some(());
        }

        let sources = self.source_fields(definition, table)?;
        let slots = slots(table, event, &sources);
        let mut assignments = self.assignments(definition, &slots)?;

        // A source field that feeds a tokenized column is as secret as that column's plaintext.
        let source_slots = event.parameters.len()..event.parameters.len() + sources.len();
        let tokenized = assignments.iter().filter(|assignment| event.tokens.contains(&assignment.slot));
        let secrets = tokenized
            .flat_map(|assignment| &assignment.formula.variables)
            .filter(|slot| source_slots.contains(*slot));
        let secrets: BTreeSet<usize> = secrets.chain(&event.tokens).copied().collect();

        for (index, (_, input)) in definition.inputs.0.iter().enumerate() {
            let offset = input.span().start;
            let pending = &assignments[index..];
            let checked =
                check_order(pending, &slots).and(check_secrets(&pending[0], &slots, event, &secrets));
            if let Err(message) = checked {
                self.diagnostics.error(offset, message);
            }
            if let Err(message) = check_personal(&pending[0], &slots, event) {
                self.diagnostics.mistake(offset, message);
            }

            // An assignment is redundant if it reads only stored values. The retry check compares those
            // values instead of its result.
            let is_stored = |read: &usize| {
                !source_slots.contains(read) && pending.iter().all(|later| later.slot != *read)
            };
            assignments[index].is_redundant = pending[0].formula.variables.iter().all(is_stored);
        }

        let sent = self.sent_slots(&slots[..source_slots.end], &assignments);
        let source =
            |column: ColumnDef| SourceField { default: column.default, bounds: InputBounds::default() };
        event.inputs = Some(ComputedInputs {
            fields: sent.iter().map(|slot| field(&slots, *slot, &assignments)).collect(),
            slots: sent,
            sources: sources.into_iter().map(source).collect(),
            assignments: assignments.into_iter().map(Arc::new).collect(),
            secrets,
            required: Default::default(),
            required_results: Vec::new(),
        });

        Some(())
    }

    fn source_fields(&mut self, definition: &EventDefinition, table: &TableDef) -> Option<Vec<ColumnDef>> {
        let mut sources: Vec<ColumnDef> = Vec::new();
        for (name, text) in &definition.fields.0 {
            let is_taken =
                table.visible().iter().chain(&sources).any(|column| column.name.eq_ignore_ascii_case(name));
            // A field's type has the syntax of a column definition, so the DDL parser reads it.
            let parsed = ddl::parse(&format!("CREATE TABLE t (c {});", text.get_ref())).ok();
            let message = match parsed
                .as_ref()
                .and_then(|catalog| Some(catalog.table(catalog.find("T")?).visible()))
            {
                _ if !super::is_name(name) => format!("invalid field name '{name}': {}", super::NAME_RULE),
                _ if is_taken => format!("{name} is already a column or field; choose another name"),
                Some([column]) if column.is_token() => {
                    format!("field {name} is not stored, so it cannot be a TOKEN; declare it as VARCHAR")
                }
                Some([column]) if !column.default_now => {
                    sources.push(ColumnDef { name: name.to_ascii_lowercase(), ..column.clone() });
                    continue;
                }
                _ => format!(
                    "invalid type '{}' for field {name}; expected a column type such as VARCHAR(40), \
                     optionally with NOT NULL or a constant DEFAULT",
                    text.get_ref()
                ),
            };

            self.diagnostics.error(text.span().start, message);
        }

        (sources.len() == definition.fields.0.len()).then_some(sources)
    }

    fn assignments(&mut self, definition: &EventDefinition, slots: &[Slot]) -> Option<Vec<Assignment>> {
        let variables = slots.iter().map(|Slot { field, .. }| Variable {
            name: field.name.clone(),
            column_type: field.column_type,
            nullable: true,
        });

        let catalog = self.context.catalog;
        let files = &self.context.pack.files;
        let names =
            Names { catalog, variables: variables.collect(), entities: Vec::new(), lists: Vec::new(), files };
        let mut assignments = Vec::new();

        for (name, input) in &definition.inputs.0 {
            let slot = slots.iter().position(|slot| slot.field.name.eq_ignore_ascii_case(name))?;
            let text = &input.get_ref().0.from;
            match Formula::new(names.clone(), text) {
                Ok(formula) => {
                    if let Err(message) = check_result(&formula, &slots[slot].field) {
                        self.diagnostics.error(input.span().start, message);
                    }

                    // The result also depends on the files that the expression names.
                    let named_files: Vec<_> =
                        files.iter().filter(|(file, _)| text.contains(file.as_str())).collect();
                    let fingerprint = FxBuildHasher.hash_one((text, named_files));
                    assignments.push(Assignment { slot, formula, fingerprint, is_redundant: false });
                }
                Err(error) => self.diagnostics.error_in_text(input.span(), error),
            }
        }

        (assignments.len() == definition.inputs.0.len()).then_some(assignments)
    }

    /// Returns the slots that callers supply: first the mapped ones in their order, and then the others.
    fn sent_slots(&mut self, slots: &[Slot], assignments: &[Assignment]) -> Vec<usize> {
        let definition = self.definition;
        let mut sent = Vec::new();
        for (slot, Slot { field: Parameter { name, .. }, .. }) in slots.iter().enumerate() {
            let mapping =
                definition.mappings().enumerate().find(|(_, (mapped, _))| mapped.eq_ignore_ascii_case(name));

            // Callers send a computed column only if its expression reads the column itself.
            let is_sent = assignments
                .iter()
                .all(|assignment| assignment.slot != slot || assignment.formula.variables.contains(&slot));
            if is_sent {
                sent.push((mapping.map_or(usize::MAX, |(order, _)| order), slot));
            } else if let Some((_, (_, input))) = mapping {
                let message = format!(
                    "[event.inputs] computes {name} without reading this field; remove the mapping, or use \
                     coalesce({name}, …)"
                );
                self.diagnostics.error(input.span().start, message);
            }
        }

        sent.sort_unstable();
        sent.into_iter().map(|(_, slot)| slot).collect()
    }
}

fn slots(table: &TableDef, event: &EventTable, sources: &[ColumnDef]) -> Vec<Slot> {
    let is_personal = |name: &str| table.column(name).is_some_and(|column| table.columns[column].personal);
    let columns = event.parameters.iter().map(|column| (column.clone(), is_personal(&column.name)));
    let sources = sources.iter().map(|source| {
        let name = source.name.clone();
        let nullable = source.nullable || source.has_default();
        (Parameter { name, column_type: source.column_type, nullable, omittable: nullable }, source.personal)
    });

    let tokens = event.tokens.iter().map(|&origin| {
        let column = &event.parameters[origin];
        let field = Parameter { name: format!("{}_token", column.name), ..column.clone() };
        Slot { field, is_personal: is_personal(&column.name), origin }
    });

    let values = columns.chain(sources).enumerate();
    values.map(|(origin, (field, is_personal))| Slot { field, is_personal, origin }).chain(tokens).collect()
}

/// Returns the declaration of a field. The constraints of a computed column apply to the result instead.
fn field(slots: &[Slot], slot: usize, assignments: &[Assignment]) -> Parameter {
    let mut field = slots[slot].field.clone();
    if let Some(Assignment { formula, .. }) = assignments.iter().find(|assignment| assignment.slot == slot) {
        // The field is optional if the expression may produce a value without it.
        field.nullable |= formula.variables != [slot]
            || formula.evaluate(&vec![Value::Null; slots.len()]) != Some(Value::Null);
        field.omittable = field.nullable;
        if matches!(field.column_type, Type::Varchar { max, .. } if max < RAW_CHARACTERS) {
            field.column_type = Type::Varchar { max: RAW_CHARACTERS, in_bytes: false };
        }
    }

    field
}

fn check_result(formula: &Formula, Parameter { name, column_type, .. }: &Parameter) -> Result<(), String> {
    if formula.reads_clock {
        return Err(format!("{name} cannot use `now`, because a retry would compute a different value"));
    }

    let conversion = match (formula.kind, Kind::from_type(*column_type)) {
        (actual, wanted) if actual == wanted => return Ok(()),
        (Kind::Integer | Kind::Decimal | Kind::Float, Kind::Decimal | Kind::Float)
        | (Kind::Bool, Kind::Integer) => return Ok(()),
        (_, Kind::Integer | Kind::Duration) => "int",
        (_, Kind::Decimal) => "decimal",
        (_, Kind::Float) => "double",
        (_, Kind::Text) => "string",
        (_, Kind::Binary) => "bytes",
        (_, Kind::Bool) => "bool",
        (_, Kind::Time) => "timestamp",
    };

    Err(format!(
        "{name} is {column_type}, but its expression has another type; convert it with {conversion}(…)"
    ))
}

/// Checks that the first of the `pending` assignments reads only values that exist when it runs.
fn check_order(pending: &[Assignment], slots: &[Slot]) -> Result<(), String> {
    debug_assert!(!pending.is_empty(), "there is no assignment to check");

    let name = &slots[pending[0].slot].field.name;
    if pending[1..].iter().any(|later| later.slot == pending[0].slot) {
        return Err(format!("{name} is computed more than once; combine the expressions"));
    }

    for &read in &pending[0].formula.variables {
        let Slot { field, origin, .. } = &slots[read];

        // A column that is rewritten from itself already has the caller's value. Its token does not.
        let is_sent =
            |assignment: &Assignment| *origin == read && assignment.formula.variables.contains(&read);
        if pending.iter().any(|assignment| assignment.slot == *origin && !is_sent(assignment)) {
            return Err(format!("{name} reads {} before it is computed; move {name} down", field.name));
        }
    }

    Ok(())
}

/// Checks that plaintext reaches only tokenized columns, and columns that are too narrow to hold a number.
fn check_secrets(
    Assignment { slot, formula, .. }: &Assignment,
    slots: &[Slot],
    event: &EventTable,
    secrets: &BTreeSet<usize>,
) -> Result<(), String> {
    let Parameter { name, column_type, .. } = &slots[*slot].field;
    let is_safe = event.tokens.contains(slot)
        || formula.kind == Kind::Bool
        || matches!(column_type, Type::TinyInt | Type::SmallInt)
        || matches!(column_type, Type::Varchar { max, .. } if *max <= EXCERPT_CHARACTERS_MAX);
    if is_safe {
        return Ok(());
    }

    let Some(read) = formula.variables.iter().find(|read| secrets.contains(*read)) else {
        return Ok(());
    };

    let secret = &slots[*read].field.name;
    let token = if event.tokens.contains(read) { format!("read {secret}_token, ") } else { String::new() };
    Err(format!(
        "{name} could store {secret} in plaintext; {token}add {name} to tokens in [event], or make it \
         VARCHAR({EXCERPT_CHARACTERS_MAX}) or narrower"
    ))
}

fn check_personal(assignment: &Assignment, slots: &[Slot], event: &EventTable) -> Result<(), String> {
    let column = &slots[assignment.slot];
    match assignment.formula.variables.iter().map(|read| &slots[*read]).find(|read| read.is_personal) {
        Some(read) if !column.is_personal && !event.tokens.contains(&assignment.slot) => Err(format!(
            "{} is computed from {}, which is PERSONAL; declare it PERSONAL too",
            column.field.name, read.field.name
        )),
        _ => Ok(()),
    }
}
