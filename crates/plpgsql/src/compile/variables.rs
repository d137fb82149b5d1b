//! Declarations, name resolution and assignment.

use super::{
    Compiler, Cursor, Result, Token,
    sql::Text,
    tokens::{error_at, expect_assignment, locate, name_of, take_name, take_until},
};
use crate::program::{Action, Guard, Row, Slot, Target, Value};
use tollgate_schema::{lexer::Kind, suggest::did_you_mean, token::TOKEN};
use tollgate_sql::{
    Column, Function, SqlError, SqlType, TokenRole,
    embedded::Expression,
    postgres::{self, Coercion, Modifier},
};

/// The maximum number of variables and record fields in a procedure.
const SLOTS_MAX: usize = 4_096;

/// The names of a block or loop.
#[derive(Default)]
pub(super) struct Scope {
    pub(super) label: Option<String>,
    pub(super) is_loop: bool,
    pub(super) names: Vec<(String, Binding)>,
}

#[derive(Clone, Copy)]
pub(super) enum Binding {
    Scalar(Slot),
    /// An index into [`Compiler::records`].
    Record(usize),
}

/// A variable or record field.
pub(super) struct Scalar {
    pub(super) name: String,
    pub(super) sql_type: SqlType,
    pub(super) token_role: TokenRole,
    modifier: Option<Modifier>,
    is_constant: bool,
    is_not_null: bool,
    pub(super) is_assigned: bool,
    /// The check that precedes each use, for a field of a RECORD.
    pub(super) guard: Option<Guard>,
}

impl Scalar {
    pub(super) fn target(&self, slot: Slot, casts: Vec<Function>) -> Target {
        let modifier = self.modifier.map(|modifier| (modifier, self.sql_type));
        Target { slot, casts, modifier, not_null: self.is_not_null.then(|| self.name.as_str().into()) }
    }
}

/// A RECORD or %ROWTYPE variable.
pub(super) struct Record {
    pub(super) name: String,
    /// See [`Guard::shape`]. A %ROWTYPE variable has none, because its fields are fixed.
    pub(super) shape: Option<Slot>,
    /// The fields as of the latest assignment in the text.
    pub(super) fields: Vec<Slot>,
    /// The fields of all assignments so far. Those with the same name and type share a slot.
    known: Vec<Slot>,
}

pub(super) enum DataType {
    Scalar(SqlType, Option<Modifier>),
    Token,
    Row(Vec<Column>),
    Record,
}

/// Returns the casts for an assignment. A string can be assigned to any type, and is then parsed.
pub(super) fn casts(from: SqlType, to: SqlType) -> Result<Vec<Function>> {
    let is_string = |sql_type: SqlType| sql_type.element().unwrap_or(sql_type).is_string();
    let coercion = if is_string(from) { Coercion::Explicit } else { Coercion::Assignment };
    if !postgres::can_cast(from, to, coercion) {
        // PostgreSQL converts all other values through their text, which can succeed for these types.
        if matches!(from, SqlType::Json | SqlType::Jsonb) || from.is_integer() && to == SqlType::Boolean {
            return Ok(casts(from, SqlType::Text)?.into_iter().chain(casts(SqlType::Text, to)?).collect());
        }

        let from = from.postgres_name();
        let to = to.postgres_name();
        return Err(SqlError::coded("42804", format!("expected a value of type {to}, found {from}")));
    }

    postgres::cast_function(from, to, coercion, &postgres::UTC).map(Vec::from_iter)
}

/// Returns the length or precision of a table column.
fn modifier(column: &Column) -> Option<Modifier> {
    column.declared.and_then(Modifier::of_column)
}

fn is_token(column: &Column) -> bool {
    column.declared == Some(TOKEN)
}

impl Compiler<'_> {
    pub(super) fn allocate(
        &mut self,
        name: &str,
        sql_type: SqlType,
        modifier: Option<Modifier>,
    ) -> Result<Slot> {
        if self.scalars.len() == SLOTS_MAX {
            let message = format!("a procedure can have at most {SLOTS_MAX} variables and record fields");
            return Err(SqlError::coded("54000", message));
        }

        self.scalars.push(Scalar {
            name: name.to_string(),
            sql_type,
            token_role: TokenRole::Plain,
            modifier,
            is_constant: false,
            is_not_null: false,
            is_assigned: false,
            guard: None,
        });

        Ok(self.scalars.len() - 1)
    }

    /// Gives a new variable the type `TOKEN` if `is_token` is set. Returns its slot.
    pub(super) fn set_token_type(&mut self, slot: Slot, is_token: bool) -> Slot {
        if is_token {
            self.scalars[slot].token_role = TokenRole::Declared;
        }
        slot
    }

    /// Allocates a variable with the type of a column.
    pub(super) fn allocate_for(&mut self, column: &Column) -> Result<Slot> {
        let slot = self.allocate(&column.name, column.sql_type, modifier(column))?;
        Ok(self.set_token_type(slot, is_token(column)))
    }

    pub(super) fn bind(&mut self, name: String, binding: Binding) {
        self.scopes.last_mut().expect("the parameters have a scope").names.push((name, binding));
    }

    pub(super) fn declare_scalar(&mut self, name: &str, sql_type: SqlType) -> Result<Slot> {
        let slot = self.allocate(name, sql_type, None)?;
        self.bind(name.to_string(), Binding::Scalar(slot));
        Ok(slot)
    }

    /// Finds the innermost variable with this name, optionally in a scope with a given label.
    fn find(&self, label: Option<&str>, name: &str) -> Result<Option<Binding>> {
        self.budget.spend(self.scopes.iter().map(|scope| scope.names.len()).sum())?;
        let scopes = self.scopes.iter().filter(|scope| label.is_none() || scope.label.as_deref() == label);
        Ok(scopes.flat_map(|scope| &scope.names).rfind(|(known, _)| known == name).map(|(_, found)| *found))
    }

    /// Consumes `[label.]variable[.field]`. Consumes nothing if the next tokens do not name a variable.
    pub(super) fn reference(&self, cursor: &mut Cursor<'_>) -> Result<Option<Binding>> {
        let has_member = |cursor: &Cursor<'_>| cursor.peek().is(".") && cursor.peek_second().is_name();
        let mut ahead = cursor.clone();
        let first = ahead.take();
        if !first.is_name() && first.kind != Kind::Parameter {
            return Ok(None);
        }

        let mut binding = self.find(None, &name_of(first))?;
        if !matches!(binding, Some(Binding::Record(_))) && ahead.accept(".") {
            binding = self.find(Some(&name_of(first)), &name_of(ahead.take()))?;
        }
        if let Some(Binding::Record(record)) = binding
            && has_member(&ahead)
        {
            ahead.take();
            binding = Some(Binding::Scalar(self.field(record, ahead.take())?));
        }

        if binding.is_some() {
            *cursor = ahead;
        }
        Ok(binding)
    }

    /// Returns the current fields of a record. Fails if no assignment has determined them.
    pub(super) fn fields(&self, record: usize, token: Token<'_>) -> Result<&[Slot]> {
        let Record { name, fields, known, .. } = &self.records[record];
        if fields.is_empty() {
            let remedy = "assign it earlier in the text, or declare it with %ROWTYPE";
            return Err(error_at(token, format!("record {name} is not assigned yet; {remedy}")));
        }

        self.budget.spend(fields.len() + known.len())?;
        Ok(fields)
    }

    fn field(&self, record: usize, token: Token<'_>) -> Result<Slot> {
        let Record { name, known, .. } = &self.records[record];
        let field = name_of(token);
        let slots = self.fields(record, token)?.iter().chain(known.iter().rev());

        slots.clone().copied().find(|slot| self.scalars[*slot].name == field).ok_or_else(|| {
            let hint = did_you_mean(&field, slots.map(|slot| self.scalars[*slot].name.as_str()));
            error_at(token, format!("record {name} has no field {field}{hint}"))
        })
    }

    /// Consumes the name of a variable that must exist.
    pub(super) fn variable(&self, cursor: &mut Cursor<'_>) -> Result<Binding> {
        self.reference(cursor)?.ok_or_else(|| match cursor.peek() {
            token if token.is_name() => {
                let names = self.scopes.iter().flat_map(|scope| &scope.names).map(|(name, _)| name.as_str());
                error_at(
                    token,
                    format!("{} is not a known variable{}", token.text, did_you_mean(token.text, names)),
                )
            }
            _ => cursor.expected("a variable"),
        })
    }

    /// Consumes a comma-separated list of variables.
    pub(super) fn variables(&self, cursor: &mut Cursor<'_>) -> Result<Vec<Binding>> {
        let mut bindings = vec![self.variable(cursor)?];
        while cursor.accept(",") {
            bindings.push(self.variable(cursor)?);
        }
        Ok(bindings)
    }

    /// Resolves a type name, `RECORD`, `table%ROWTYPE`, `table.column%TYPE` or `variable%TYPE`.
    pub(super) fn data_type(&self, tokens: &[Token<'_>]) -> Result<DataType> {
        let columns = |list: &[Token<'_>], table: &[Token<'_>]| {
            let mut text = Text::new(tokens[0], if list.is_empty() { "SELECT *" } else { "SELECT" });
            text.copy(list).push("FROM").copy(table);
            self.plan(text, &[]).map(|sql| sql.prepared.columns().to_vec())
        };

        match tokens {
            [word] if word.is("RECORD") => Ok(DataType::Record),
            [word] if word.is("TOKEN") => Ok(DataType::Token),
            [table @ .., sign, word] if sign.is("%") && word.is("ROWTYPE") => {
                columns(&[], table).map(DataType::Row)
            }
            [name @ .., sign, word] if sign.is("%") && word.is("TYPE") => {
                match (self.variable(&mut Cursor::new(tokens)), name) {
                    (Ok(Binding::Scalar(slot)), _) if self.scalars[slot].token_role.is_token() => {
                        Ok(DataType::Token)
                    }
                    (Ok(Binding::Scalar(slot)), _) => {
                        Ok(DataType::Scalar(self.scalars[slot].sql_type, self.scalars[slot].modifier))
                    }
                    (Ok(Binding::Record(_)), _) => Err(error_at(*word, "%TYPE of a record is not supported")),
                    (Err(_), [table @ .., dot, column]) if dot.is(".") && column.is_name() => {
                        let selected = columns(&[*column], table)?;
                        let scalar = DataType::Scalar(selected[0].sql_type, modifier(&selected[0]));
                        Ok(if is_token(&selected[0]) { DataType::Token } else { scalar })
                    }
                    (Err(error), _) => Err(error),
                }
            }
            _ if tokens.iter().any(|token| token.is_any(&["CURSOR", "REFCURSOR"])) => {
                Err(error_at(tokens[0], "cursors are not supported; use FOR … IN query LOOP or RETURN QUERY"))
            }
            _ => match postgres::parse_type(Text::new(tokens[0], "").copy(tokens).as_str().trim()) {
                Ok((sql_type, modifier)) => Ok(DataType::Scalar(sql_type, modifier)),
                Err(_)
                    if tokens.len() == 1
                        && let Ok(row) = columns(&[], tokens) =>
                {
                    Ok(DataType::Row(row))
                }
                Err(error) => Err(locate(tokens[0], error)),
            },
        }
    }

    /// Compiles `name [CONSTANT] type [NOT NULL] [:= value]` or `name ALIAS FOR variable`.
    pub(super) fn declaration(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        let first = cursor.peek();
        let name = take_name(cursor, "a variable name or BEGIN")?;
        let start = self.scalars.len();
        if self.scopes.last().is_some_and(|scope| scope.names.iter().any(|(known, _)| *known == name)) {
            return Err(error_at(first, format!("variable {name} is declared more than once")));
        }
        if cursor.accept("ALIAS FOR") {
            let binding = self.variable(cursor)?;
            self.bind(name, binding);
            return Ok(());
        }

        let is_constant = cursor.accept("CONSTANT");
        let data_type =
            self.data_type(take_until(cursor, &["NOT", "DEFAULT", ":=", "=", "BEGIN"], "a type")?)?;
        let is_not_null = cursor.accept("NOT NULL");

        let binding = match data_type {
            DataType::Scalar(sql_type, modifier) => {
                Binding::Scalar(self.allocate(&name, sql_type, modifier)?)
            }
            DataType::Token => {
                let slot = self.allocate(&name, SqlType::Varchar, None)?;
                Binding::Scalar(self.set_token_type(slot, true))
            }
            _ if is_constant || is_not_null => {
                return Err(error_at(first, "a record cannot be CONSTANT or NOT NULL"));
            }
            DataType::Row(columns) => self.record(&name, &columns)?,
            DataType::Record => self.record(&name, &[])?,
        };

        self.scalars[start].is_not_null = is_not_null;
        if cursor.choose(&["DEFAULT", ":=", "="]).is_some() {
            self.assign(cursor, first, binding)?;
        } else if is_not_null {
            return Err(error_at(first, format!("variable {name} is NOT NULL, so it needs a default value")));
        } else if self.scopes.iter().any(|scope| scope.is_loop) {
            self.emit(first, Action::Clear(start..self.scalars.len()));
        }

        self.scalars[start].is_constant = is_constant;
        self.bind(name, binding);
        Ok(())
    }

    /// Creates a record with fixed columns, or a RECORD if there are none.
    fn record(&mut self, name: &str, columns: &[Column]) -> Result<Binding> {
        let shape = if columns.is_empty() { Some(self.allocate("", SqlType::Integer, None)?) } else { None };
        let fields = columns.iter().map(|column| self.allocate_for(column)).collect::<Result<_>>()?;
        self.records.push(Record { name: name.to_string(), shape, fields, known: Vec::new() });
        Ok(Binding::Record(self.records.len() - 1))
    }

    /// Compiles `variable := value` or `array[index] := value`.
    pub(super) fn assignment(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        let first = cursor.peek();
        let binding = self.variable(cursor)?;
        if let Binding::Scalar(slot) = binding
            && let Some(element) = self.scalars[slot].sql_type.element()
            && cursor.accept("[")
        {
            let index = self.value_as(cursor, &["]"], SqlType::Integer)?;
            cursor.expect("]")?;
            expect_assignment(cursor)?;
            let value = self.value_as(cursor, &[], element)?;
            self.check_token_loss(first, binding, value.carries_token)?;
            self.track_personal_assignment(binding, value.is_personal, &value.variables);

            let mut array = self.target(first, binding, self.scalars[slot].sql_type)?;
            array.modifier = array.modifier.map(|(modifier, _)| (modifier, element));
            self.emit(first, Action::AssignElement { array, index, value });
            return Ok(());
        }

        expect_assignment(cursor)?;
        self.assign(cursor, first, binding)
    }

    /// Compiles the right side of an assignment.
    fn assign(&mut self, cursor: &mut Cursor<'_>, first: Token<'_>, binding: Binding) -> Result<()> {
        let action = match binding {
            Binding::Scalar(slot) => {
                let mut value = self.value_as(cursor, &[], self.scalars[slot].sql_type)?;
                self.check_token_assignment(first, slot, &value)?;
                self.track_personal_assignment(binding, value.is_personal, &value.variables);
                value.guards.extend(self.scalars[slot].guard.clone());
                Action::Assign(self.target(first, binding, value.sql_type)?, value)
            }
            Binding::Record(record) if cursor.accept("NULL") => match &self.records[record] {
                Record { shape: Some(shape), .. } => Action::Clear(*shape..shape + 1),
                Record { fields, .. } => Action::Clear(fields[0]..fields[0] + fields.len()),
            },
            Binding::Record(_) => {
                let slots = match self.reference(cursor)? {
                    Some(Binding::Record(source)) => self.fields(source, first)?.to_vec(),
                    None if cursor.peek().is_name() && !cursor.peek().is("ROW") => self.call(cursor)?,
                    _ => {
                        return Err(error_at(first, "expected a record; use SELECT … INTO to assign values"));
                    }
                };
                return self.assign_slots(first, &[binding], &slots);
            }
        };

        self.emit(first, action);
        Ok(())
    }

    /// Copies the variables in `slots` as a row.
    pub(super) fn assign_slots(
        &mut self,
        token: Token<'_>,
        bindings: &[Binding],
        slots: &[Slot],
    ) -> Result<()> {
        let mut text = Text::new(token, "SELECT");
        self.write_fields(&mut text, slots, ",")?;
        let sql = self.plan(text, &[])?;
        let row = self.row(token, bindings, sql.prepared.columns())?;
        self.emit(token, Action::AssignRow(row, sql));
        Ok(())
    }

    /// Copies the variable in `slot`.
    pub(super) fn assign_slot(&mut self, token: Token<'_>, binding: Binding, slot: Slot) -> Result<()> {
        let value = Value::new(Expression::variable(slot), self.scalars[slot].sql_type);
        let target = self.target(token, binding, value.sql_type)?;
        let is_personal = self.personal.borrow_mut().read(slot);
        self.track_personal_assignment(binding, is_personal, &[slot]);
        self.emit(token, Action::Assign(target, value));
        Ok(())
    }

    /// Checks that a value of type `from` can be assigned to a variable.
    pub(super) fn target(&mut self, token: Token<'_>, binding: Binding, from: SqlType) -> Result<Target> {
        let Binding::Scalar(slot) = binding else {
            return Err(error_at(token, "expected a variable, found a record"));
        };

        let scalar = &mut self.scalars[slot];
        if scalar.is_constant {
            return Err(error_at(token, format!("variable {} is declared CONSTANT", scalar.name)));
        }

        scalar.is_assigned = true;
        let casts = casts(from, scalar.sql_type);
        Ok(scalar.target(slot, casts.map_err(|error| error_at(token, format!("{}: {error}", scalar.name)))?))
    }

    /// Checks that a row can be assigned to a record or a list of variables.
    pub(super) fn row(&mut self, token: Token<'_>, bindings: &[Binding], columns: &[Column]) -> Result<Row> {
        if columns.is_empty() {
            return Err(error_at(token, "the statement returns no rows; add RETURNING"));
        }

        self.budget.hold(columns.len() * size_of::<Target>())?;
        let mut bindings = bindings.to_vec();
        let mut shape = None;
        if let [Binding::Record(record)] = bindings[..] {
            if let Some(slot) = self.records[record].shape {
                shape = Some((slot, self.program.shapes.len()));
                self.reshape(record, slot, columns)?;
            }
            bindings = self.records[record].fields.iter().copied().map(Binding::Scalar).collect();
        }

        if bindings.len() != columns.len() {
            let columns = columns.len();
            let targets = bindings.len();
            return Err(error_at(
                token,
                format!("the number of columns ({columns}) and of targets ({targets}) differ"),
            ));
        }

        let targets = bindings.into_iter().zip(columns).map(|(binding, column)| {
            self.check_token_loss(token, binding, column.carries_token)?;
            self.track_personal_assignment(binding, column.is_personal, &column.variables);
            if !is_token(column) {
                self.require_plain(token, binding)?;
            }

            let target = self.target(token, binding, column.sql_type)?;
            // A value that comes from a column of the same type already fits.
            Ok(Target {
                modifier: target.modifier.filter(|(declared, _)| Some(*declared) != modifier(column)),
                ..target
            })
        });

        Ok(Row { targets: targets.collect::<Result<_>>()?, shape })
    }

    /// Gives a RECORD the fields of a new row.
    fn reshape(&mut self, record: usize, shape: Slot, columns: &[Column]) -> Result<()> {
        let mut unused = self.records[record].known.clone();
        let mut fields = Vec::new();
        self.budget.spend(unused.len() * columns.len())?;
        for column in columns {
            let is_same = |scalar: &Scalar| {
                scalar.name == column.name
                    && scalar.sql_type == column.sql_type
                    && scalar.token_role.is_token() == is_token(column)
            };
            let field = match unused.iter().position(|slot| is_same(&self.scalars[*slot])) {
                Some(position) => unused.remove(position),
                None => {
                    let field = self.allocate_for(column)?;
                    let name = format!("{}.{}", self.records[record].name, column.name);
                    self.scalars[field].guard = Some(Guard { shape, field, name });
                    self.records[record].known.push(field);
                    field
                }
            };

            self.scalars[field].modifier = modifier(column);
            fields.push(field);
        }

        self.program.shapes.push(fields.clone());
        self.records[record].fields = fields;
        Ok(())
    }
}
