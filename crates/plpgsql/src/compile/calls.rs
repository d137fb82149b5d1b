//! Calls of the host's routines: `CALL name(…)`, `PERFORM name(…)` and `SELECT … FROM name(…)`.

use super::{
    Binding, Compiler, Cursor, Result, Routine, Scope, Token,
    sql::Text,
    tokens::{error_at, take_name, top_level},
};
use crate::program::{Action, Slot, Sql, Value};
use tollgate_schema::suggest::did_you_mean;
use tollgate_sql::{Datum, embedded::Expression};

/// Consumes a possibly qualified name and the opening parenthesis of its arguments.
fn routine_name(cursor: &mut Cursor<'_>) -> Result<String> {
    let mut parts = vec![take_name(cursor, "a policy name")?];
    while cursor.accept(".") {
        parts.push(take_name(cursor, "a policy name")?);
    }
    cursor.expect("(")?;
    Ok(parts.join("."))
}

impl Compiler<'_> {
    /// Compiles `name(arguments) [INTO targets]` after CALL.
    pub(super) fn call_statement(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        let results = self.call(cursor)?;
        if !cursor.accept("INTO") {
            return Ok(());
        }

        let first = cursor.peek();
        let bindings = self.variables(cursor)?;
        self.assign_slots(first, &bindings, &results)
    }

    /// Compiles `name(arguments)`, and returns the slots of its result.
    pub(super) fn call(&mut self, cursor: &mut Cursor<'_>) -> Result<Vec<Slot>> {
        let first = cursor.peek();
        let name = routine_name(cursor)?;
        let routine = (self.resolver)(&name).map_err(|error| error_at(first, error.message))?;
        self.invoke(cursor, first, &routine)
    }

    /// Compiles a query whose only source is a routine. For any other query, the inner result is an error,
    /// with the resolver's message if the query has the form of a call.
    pub(super) fn query_with_call(
        &mut self,
        tokens: &[Token<'_>],
    ) -> Result<std::result::Result<Sql, Option<String>>> {
        let from =
            top_level(tokens).find(|index| tokens[*index].is("FROM") && !tokens[index - 1].is("DISTINCT"));
        let (list, source) = match from {
            Some(index) if tokens[0].is_any(&["SELECT", "PERFORM"]) => {
                (&tokens[1..index], &tokens[index + 1..])
            }
            None if tokens[0].is("PERFORM") => (&[][..], &tokens[1..]),
            _ => return Ok(Err(None)),
        };

        let mut cursor = Cursor::new(source);
        let Ok(name) = routine_name(&mut cursor) else { return Ok(Err(None)) };
        let results = match (self.resolver)(&name) {
            Ok(routine) => self.invoke(&mut cursor, source[0], &routine)?,
            // With any other qualifier, the name cannot be a built-in function.
            Err(error)
                if name.contains('.')
                    && !["pg_catalog.", "information_schema."]
                        .iter()
                        .any(|schema| name.starts_with(schema)) =>
            {
                return Err(error_at(source[0], error.message));
            }
            Err(error) => return Ok(Err(Some(error.message))),
        };

        let has_alias = cursor.accept("AS") || cursor.rest.len() == 1;
        let label = if has_alias {
            Some(take_name(&mut cursor, "an alias")?)
        } else {
            name.rsplit('.').next().map(String::from)
        };
        if !cursor.rest.is_empty() {
            return Err(cursor.expected("the end of the query after a policy call"));
        }

        let names = results.iter().map(|slot| (self.scalars[*slot].name.clone(), Binding::Scalar(*slot)));
        self.scopes.push(Scope { label, is_loop: false, names: names.collect() });

        let mut text = Text::new(tokens[0], "SELECT");
        if list.len() <= 1 && list.iter().all(|token| token.is("*")) {
            self.write_fields(&mut text, &results, ",")?
        } else {
            self.write(&mut text, list)?
        }

        self.scopes.pop();
        self.prepare(text, &[]).map(Ok)
    }

    /// Compiles positional and named arguments through the closing parenthesis, and emits the call.
    fn invoke(&mut self, cursor: &mut Cursor<'_>, first: Token<'_>, routine: &Routine) -> Result<Vec<Slot>> {
        let names = routine.parameters.iter().map(|parameter| parameter.name.as_str());
        let mut values = Vec::from_iter(names.clone().map(|_| None));
        let mut count = 0;
        let mut positional_count = 0;

        while !cursor.accept(")") {
            if count > 0 {
                cursor.expect(",")?;
            }

            let start = cursor.peek();
            let position = if cursor.peek_second().is_any(&["=>", ":="]) {
                let name = take_name(cursor, "a parameter name")?;
                cursor.take();
                names.clone().position(|known| known.eq_ignore_ascii_case(&name)).ok_or_else(|| {
                    error_at(
                        start,
                        format!("the policy has no parameter {name}{}", did_you_mean(&name, names.clone())),
                    )
                })?
            } else if positional_count < count {
                return Err(error_at(start, "a positional argument cannot follow a named one"));
            } else if count == values.len() {
                return Err(error_at(start, format!("too many arguments: the policy takes {count}")));
            } else {
                positional_count += 1;
                count
            };

            let parameter = &routine.parameters[position];
            let value = self.value_as(cursor, &[","], parameter.sql_type)?;
            self.check_token_argument(start, parameter, &value)?;
            self.track_personal_argument(&routine.stored_in[position], &value);
            if values[position].replace(value).is_some() {
                return Err(error_at(
                    start,
                    format!("parameter {} is specified more than once", parameter.name),
                ));
            }

            count += 1;
        }

        let arguments = values.into_iter().zip(&routine.parameters).map(|(value, parameter)| match value {
            Some(value) => Ok(value),
            None if parameter.has_default => {
                Ok(Value::new(Expression::literal(Datum::Null), parameter.sql_type))
            }
            None => Err(error_at(first, format!("the policy needs an argument for {}", parameter.name))),
        });

        let arguments = arguments.collect::<Result<_>>()?;
        self.program.positional_arguments.push((routine.id, positional_count));
        self.emit(first, Action::Call { routine: routine.id, arguments, results: self.scalars.len() });

        let results = routine.columns.iter().map(|column| {
            let slot = self.allocate_for(column)?;
            self.track_personal_assignment(Binding::Scalar(slot), column.is_personal, &column.variables);
            Ok(slot)
        });
        results.collect()
    }
}
