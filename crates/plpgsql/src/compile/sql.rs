//! Embedded SQL. The compiler copies its tokens into a statement for the planner, lists the variables that
//! they may refer to, and maps the planner's error positions back to the source.

use super::{
    Binding, Compiler, Cursor, Result, Scalar, Token,
    tokens::{error_at, locate, name_of, take_until, top_level},
    variables::casts,
};
use crate::program::{Action, Destination, Guard, Slot, Source, Sql, Value};
use tollgate_schema::{
    ddl::Position,
    lexer::{Kind, Locator},
    token::TOKEN,
};
use tollgate_sql::{
    SqlError, SqlType, Statement, TokenRole,
    embedded::{Prepared, Variable},
};

/// The first tokens of the SQL statements that a procedure can contain.
pub(super) const VERBS: [&str; 9] =
    ["SELECT", "WITH", "VALUES", "(", "INSERT", "UPSERT", "UPDATE", "DELETE", "TRUNCATE"];

/// A statement under construction.
#[derive(Default)]
pub(super) struct Text {
    sql: String,
    /// Ascending offsets in `sql`, with their source positions.
    positions: Vec<(usize, Position)>,
    /// The source offset after the last token, if it was copied.
    end: Option<usize>,
    variables: Vec<Variable>,
    guards: Vec<Guard>,
}

impl Text {
    pub(super) fn new(first: Token<'_>, prefix: &str) -> Text {
        Text { sql: prefix.to_string(), positions: vec![(0, first.at)], ..Text::default() }
    }

    pub(super) fn as_str(&self) -> &str {
        &self.sql
    }

    /// Appends generated SQL.
    pub(super) fn push(&mut self, sql: &str) -> &mut Text {
        self.sql.extend([" ", sql]);
        self.end = None;
        self
    }

    /// Appends source tokens. Line breaks are kept, because they join string literals.
    pub(super) fn copy(&mut self, tokens: &[Token<'_>]) -> &mut Text {
        for token in tokens {
            if self.end.replace(token.end()) != Some(token.start) {
                let is_same_line = self.positions.last().is_some_and(|(_, last)| last.line == token.at.line);
                self.sql.push(if is_same_line { ' ' } else { '\n' });
            }

            self.positions.push((self.sql.len(), token.at));
            self.sql += token.text;
        }

        self
    }
}

impl Compiler<'_> {
    /// Makes a variable visible to a statement under a name, and returns its parameter number.
    fn expose(&self, text: &mut Text, slot: Slot, qualifier: Option<String>, name: String) -> Result<usize> {
        self.budget.spend(64 + text.variables.len())?;
        let Scalar { sql_type, token_role, .. } = self.scalars[slot];
        let is_personal = self.personal.borrow_mut().read(slot);
        let variable = Variable { qualifier, name, sql_type, token_role, is_personal, slot };
        if let Some(position) = text.variables.iter().position(|known| *known == variable) {
            return Ok(position + 1);
        }

        text.guards.extend(self.scalars[slot].guard.clone());
        text.variables.push(variable);
        Ok(text.variables.len())
    }

    /// Appends a variable as a numbered parameter.
    pub(super) fn write_slot(&self, text: &mut Text, slot: Slot) -> Result<()> {
        let number = self.expose(text, slot, None, String::new())?;
        text.push(&format!("${number}"));
        Ok(())
    }

    /// Appends variables under their own names, each with a qualifier that no table has.
    pub(super) fn write_fields(&self, text: &mut Text, slots: &[Slot], separator: &str) -> Result<()> {
        for (position, slot) in slots.iter().enumerate() {
            let name = &self.scalars[*slot].name;
            self.budget.hold(size_of::<Variable>() + 2 * name.len())?;
            self.expose(text, *slot, Some(format!("#{slot}")), name.clone())?;
            text.push(if position == 0 { "" } else { separator });
            text.push(&format!("\"#{slot}\".\"{}\"", name.replace('"', "\"\"")));
        }

        Ok(())
    }

    /// Appends source tokens, and exposes the variables that they name.
    pub(super) fn write(&self, text: &mut Text, tokens: &[Token<'_>]) -> Result<()> {
        let mut cursor = Cursor::new(tokens);
        while let all @ [first, ..] = cursor.rest {
            // The transaction holds its partitions exclusively, so its rows are already locked.
            if cursor.choose(&["FOR UPDATE", "FOR NO KEY UPDATE", "FOR SHARE", "FOR KEY SHARE"]).is_some() {
                cursor.choose(&["NOWAIT", "SKIP LOCKED"]);
                continue;
            }

            let binding = if text.sql.ends_with('.') { None } else { self.reference(&mut cursor)? };
            let name = &all[..all.len() - cursor.rest.len()];
            match (binding, name) {
                (None, _) if first.kind == Kind::Parameter && first.text.starts_with('$') => {
                    return Err(error_at(*first, format!("there is no parameter {:.40}", first.text)));
                }
                (None, _) => {
                    text.copy(&[cursor.take()]);
                }
                (Some(Binding::Scalar(slot)), _) if first.kind == Kind::Parameter => {
                    self.write_slot(text, slot)?
                }
                (Some(Binding::Scalar(slot)), [last] | [_, _, last]) => {
                    text.copy(name);
                    let qualifier = (name.len() > 1).then(|| name_of(*first));
                    self.expose(text, slot, qualifier, name_of(*last))?;
                }
                (Some(Binding::Scalar(slot)), _) => self.write_fields(text, &[slot], "")?,
                (Some(Binding::Record(record)), _) => self.write_record(text, record, name, &mut cursor)?,
            }
        }

        Ok(())
    }

    /// Expands `record.*` and `record IS [NOT] NULL`. Elsewhere, the name can only be that of a SQL object.
    fn write_record(
        &self,
        text: &mut Text,
        record: usize,
        name: &[Token<'_>],
        cursor: &mut Cursor<'_>,
    ) -> Result<()> {
        const TESTS: [&str; 2] = ["IS NULL", "IS NOT NULL"];

        if cursor.accept(". *") {
            return self.write_fields(text, self.fields(record, name[0])?, ",");
        }

        let Some(test) = cursor.choose(&TESTS).map(|position| TESTS[position]) else {
            text.copy(name);
            return Ok(());
        };

        text.push("(");
        self.write_fields(text, self.fields(record, name[0])?, &format!("{test} AND"))?;
        text.push(test).push(")");
        Ok(())
    }

    /// Plans a statement. See [`Prepared::new`] for `targets`.
    pub(super) fn plan(&self, text: Text, targets: &[SqlType]) -> Result<Sql> {
        let Text { sql, positions, variables, guards, .. } = text;
        let prepared =
            Prepared::new(&sql, variables, targets, self.catalog, self.budget).map_err(|error| {
                let mut locator = Locator::new(&sql);
                let before = positions
                    .iter()
                    .take_while(|(offset, _)| Some(locator.position(*offset)) <= error.position);
                let (offset, position) = *before.last().unwrap_or(&positions[0]);

                let word =
                    tollgate_schema::lexer::Lexer::new(&sql[offset..]).next().map(|token| token.value());
                let message = match self.records.iter().find(|record| Some(&record.name) == word.as_ref()) {
                    Some(record) if error.sqlstate() == "42703" => {
                        format!("record {} cannot be used as a single value; use its fields", record.name)
                    }
                    _ => error.message,
                };

                SqlError { position: Some(position), message, ..error }
            })?;

        Ok(Sql { prepared: Box::new(prepared), guards })
    }

    /// Plans a statement, and records the partitions and tables that it accesses.
    pub(super) fn prepare(&mut self, text: Text, targets: &[SqlType]) -> Result<Sql> {
        let sql = self.plan(text, targets)?;
        self.program.personal_reads.merge(sql.prepared.statement.personal_reads(self.catalog));
        if let Statement::Write(write) = &sql.prepared.statement {
            self.program.written_tables.insert(write.table());
            self.track_personal_write(write);
        }

        let is_new = |slot: &Slot| self.scalars[*slot].token_role == TokenRole::Undecided;
        self.inferred_tokens.extend(sql.prepared.token_variables().filter(is_new));

        self.program.key_parameters = self.program.key_parameters.take().and_then(|mut slots| {
            for key in &sql.prepared.keys {
                slots.insert(key.as_ref()?.as_variable()?);
            }
            Some(slots)
        });
        Ok(sql)
    }

    /// Compiles an expression that ends before one of `ends`. An untyped literal has the type `preferred`.
    pub(super) fn value(
        &mut self,
        cursor: &mut Cursor<'_>,
        ends: &[&str],
        preferred: SqlType,
    ) -> Result<Value> {
        let tokens = take_until(cursor, ends, "an expression")?;
        // Without parentheses, the word after a missing semicolon would be read as a column alias.
        let is_query = top_level(tokens)
            .any(|index| index > 0 && tokens[index].is("FROM") && !tokens[index - 1].is("DISTINCT"));

        let mut text = Text::new(tokens[0], if is_query { "SELECT" } else { "SELECT (" });
        self.write(&mut text, tokens)?;
        text.push(if is_query { "" } else { ")" });
        self.value_of(text, preferred)
    }

    /// Compiles a SELECT of one column as an expression.
    pub(super) fn value_of(&mut self, text: Text, preferred: SqlType) -> Result<Value> {
        let Sql { prepared, guards } = self.prepare(text, &[preferred])?;
        let [column] = prepared.columns() else { return Err(SqlError::syntax("expected a single value")) };
        let sql_type = column.sql_type;
        let is_token = column.declared == Some(TOKEN);
        let carries_token = column.carries_token;
        let is_personal = column.is_personal;
        let variables = column.variables.clone();
        let source = prepared.as_expression().map_or(Source::Query(prepared), Source::Simple);
        Ok(Value {
            source,
            guards,
            casts: Vec::new(),
            sql_type,
            is_token,
            carries_token,
            is_personal,
            variables,
        })
    }

    /// Compiles an expression and converts it as an assignment does.
    pub(super) fn value_as(&mut self, cursor: &mut Cursor<'_>, ends: &[&str], to: SqlType) -> Result<Value> {
        let first = cursor.peek();
        let value = self.value(cursor, ends, to)?;
        Ok(Value {
            casts: casts(value.sql_type, to).map_err(|error| locate(first, error))?,
            sql_type: to,
            ..value
        })
    }

    pub(super) fn condition(&mut self, cursor: &mut Cursor<'_>, ends: &[&str]) -> Result<Value> {
        let first = cursor.peek();
        let value = self.value(cursor, ends, SqlType::Boolean)?;
        if value.sql_type != SqlType::Boolean {
            let message = format!("expected a condition, found {}", value.sql_type.postgres_name());
            return Err(error_at(first, message));
        }
        Ok(value)
    }

    /// Consumes a SQL statement that ends before one of `ends`.
    pub(super) fn sql_tokens<'t>(cursor: &mut Cursor<'t>, ends: &[&str]) -> Result<&'t [Token<'t>]> {
        super::control::reject_unsupported(cursor.peek())?;
        if cursor.peek().is_any(&VERBS) {
            take_until(cursor, ends, "a query")
        } else {
            Err(cursor.expected("a query"))
        }
    }

    /// Compiles a SQL statement or PERFORM, without INTO.
    pub(super) fn query(&mut self, tokens: &[Token<'_>]) -> Result<Sql> {
        let unresolved = match self.query_with_call(tokens)? {
            Ok(sql) => return Ok(sql),
            Err(reason) => reason,
        };

        let is_perform = tokens[0].is("PERFORM");
        let mut text = Text::new(tokens[0], if is_perform { "SELECT" } else { "" });
        if Cursor::new(tokens).accept("PERFORM FROM") {
            text.push("NULL");
        }

        self.write(&mut text, if is_perform { &tokens[1..] } else { tokens })?;
        self.prepare(text, &[]).map_err(|error| match unresolved {
            Some(reason) if matches!(error.sqlstate(), "42883" | "0A000" | "3F000") => {
                SqlError { message: format!("{}; {reason}", error.message), ..error }
            }
            _ => error,
        })
    }

    /// Compiles a SQL statement. Its rows go to the variables after INTO, or else to the caller.
    pub(super) fn sql_statement(&mut self, tokens: &[Token<'_>]) -> Result<Action> {
        let is_into =
            |index: &usize| tokens[*index].is("INTO") && !tokens[index - 1].is_any(&["INSERT", "UPSERT"]);
        let Some(into) = top_level(tokens).find(is_into) else {
            let sql = self.query(tokens)?;
            if sql.prepared.columns().is_empty() {
                return Ok(Action::Sql(sql, Destination::Discard));
            }

            let result_sets = &mut self.program.signature.result_sets;
            result_sets.push(sql.prepared.columns().to_vec());
            return Ok(Action::Sql(sql, Destination::Caller(result_sets.len() - 1)));
        };

        let mut cursor = Cursor::new(&tokens[into..]);
        let is_strict = cursor.choose(&["INTO STRICT", "INTO"]) == Some(0);
        let first = cursor.peek();
        let bindings = self.variables(&mut cursor)?;

        let sql = self.query(&[&tokens[..into], cursor.rest].concat())?;
        let row = self.row(first, &bindings, sql.prepared.columns())?;
        Ok(Action::Sql(sql, Destination::Into { row, is_strict }))
    }
}
