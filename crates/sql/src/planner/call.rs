//! Planning of function calls, including overload resolution and special forms such as COALESCE.

use super::{Field, Planner, Relation, Typed, resolve_unknown, split_name, type_error};
use crate::{
    Datum, ErrorKind, Function, SqlError, SqlType,
    error::Result,
    expression::{Expr, SubqueryUse},
    functions::{self, Pattern, time},
    plan::Node,
    postgres::{self, Resolved},
};
use sqlparser::ast::{self, Expr as E};
use std::sync::Arc;
use tollgate_schema::{catalog::CompareOp, suggest::did_you_mean};

/// The cost of looking a function up by its name.
const LOOKUP_STEPS: usize = 1_000;

impl<'a> Planner<'a> {
    pub(super) fn call(&mut self, call: &'a ast::Function) -> Result<Typed> {
        let name = split_name(&call.name)?.1.value.to_ascii_lowercase();
        let list = match &call.args {
            ast::FunctionArguments::Subquery(query) if name == "array" => {
                return self.subquery_value(SubqueryUse::Array, query);
            }
            ast::FunctionArguments::Subquery(query) => {
                let value = self.subquery_value(SubqueryUse::Value, query)?;
                return self.named_call(&name, vec![value]);
            }
            ast::FunctionArguments::List(list) => Some(list),
            ast::FunctionArguments::None => None,
        };
        if let Some(typed) = self.aggregate_or_window(&name, call, list)? {
            return Ok(typed);
        }

        let is_plain = list.is_none_or(|list| list.duplicate_treatment.is_none() && list.clauses.is_empty());
        if !is_plain || call.filter.is_some() || !call.within_group.is_empty() {
            return Err(SqlError::syntax(format!("{} is not an aggregate function", name.to_uppercase())));
        }
        if name == "make_interval"
            && self.is_postgresql()
            && let Some(list) = list
        {
            return self.make_interval(&list.args);
        }

        let ast_arguments = arguments(list.map_or(&[], |list| &list.args))?;
        if name == "grouping" {
            return self.grouping_call(&ast_arguments);
        }
        if let Some(typed) = self.whole_row_call(&name, &ast_arguments)? {
            return Ok(typed);
        }
        if let Some(typed) = self.volatile_call(&name, &ast_arguments)? {
            return Ok(typed);
        }

        self.spend(LOOKUP_STEPS)?;
        let candidates = self.candidates(&name);
        let is_unit = |position: usize| {
            candidates.iter().any(|function| {
                accepts_count(function, ast_arguments.len()) && function.parameter(position) == Pattern::Unit
            })
        };

        let argument = |(position, expr): (usize, &&'a E)| match expr {
            // PostgreSQL's functions take the unit as a string, which may come from a column.
            E::Identifier(word)
                if is_unit(position)
                    && self.is_postgresql()
                    && postgres::function_names().any(|known| known == name)
                    && let Ok(typed) = self.name(None, word)
                    && !typed.sql_type.is_number() =>
            {
                Ok(typed)
            }
            E::Identifier(word) if is_unit(position) => Ok(Typed::literal(word.value.as_str())),
            _ => self.expr(expr),
        };

        let arguments = ast_arguments.iter().enumerate().map(argument).collect::<Result<_>>()?;
        self.named_call(&name, arguments)
    }

    /// Resolves an identifier as a function that needs no parentheses, such as NOW.
    pub(super) fn bare_function(&mut self, word: &str) -> Result<Option<Typed>> {
        let is_function = matches!(word, "now" | "pi")
            || self.candidates(word).iter().any(|function| function.arity.1 == 0);
        if is_function { self.named_call(word, Vec::new()).map(Some) } else { Ok(None) }
    }

    /// Plans a call by name. Special forms, which short-circuit or depend on more than their arguments, take
    /// precedence.
    fn named_call(&mut self, name: &str, mut arguments: Vec<Typed>) -> Result<Typed> {
        if self.is_postgresql()
            && let Some(typed) = self.postgres_special_form(name, &mut arguments)?
        {
            return Ok(typed);
        }

        let now = Typed::new(Expr::Now, SqlType::Timestamp);
        match (name, arguments.len()) {
            (
                "now"
                | "current_timestamp"
                | "localtimestamp"
                | "transaction_timestamp"
                | "statement_timestamp",
                0,
            ) => Ok(now),
            ("current_date", 0) => Ok(Typed::new(self.convert(now, SqlType::Date)?, SqlType::Date)),
            ("date", 1) => Ok(Typed::new(self.convert(arguments.remove(0), SqlType::Date)?, SqlType::Date)),
            ("coalesce" | "ifnull" | "nvl", 1..) => {
                let is_integral = arguments.iter().all(Typed::has_only_integers);
                let (all, sql_type) = self.unify(arguments, "combine")?;
                Ok(Typed { is_integral, ..Typed::new(Expr::Coalesce(all), sql_type) })
            }
            ("nullif", 2) => {
                let other = arguments.remove(1);
                let value = arguments.remove(0);
                let value_copy = self.copy(&value)?;
                let is_equal = Expr::Compare(CompareOp::Equal, self.comparison_operands(value_copy, other)?);
                self.build_case(vec![is_equal], vec![Typed::literal(Datum::Null), value])
            }
            ("decode", 3..) => self.decode(arguments),
            ("greatest" | "least", 1..) => {
                let (all, sql_type) = self.unify(arguments, "compare")?;
                let is_greatest = name == "greatest";
                let extreme = Function::metered(name, "any... => any", move |all, _| {
                    let values = all.iter().filter(|datum| !datum.is_null());
                    let found = if is_greatest { values.rev().max() } else { values.min() };
                    Ok(found.cloned().unwrap_or_default())
                });

                Ok(Typed::new(Expr::Call(Arc::new(extreme), all), sql_type))
            }
            ("date_part", 2) if !self.is_postgresql() => self.extract(arguments),
            _ => match self.table_function(name, &mut arguments, false)? {
                Some(Relation { node, fields }) => {
                    if fields.len() == 1
                        && let Some(functions) = &mut self.scope().table_functions
                    {
                        functions.push(node);
                        return Ok(fields[0].typed());
                    }

                    Err(SqlError::syntax(format!(
                        "set-returning function {name} is not allowed here; move it to the FROM clause"
                    )))
                }
                None => self.apply(name, arguments),
            },
        }
    }

    /// Plans `DECODE(value, search, result, … [, default])`, in which NULL matches NULL.
    fn decode(&mut self, arguments: Vec<Typed>) -> Result<Typed> {
        let mut arguments = arguments.into_iter();
        let value = arguments.next().expect("DECODE has at least three arguments");
        let mut conditions = Vec::new();
        let mut results = Vec::new();

        while let Some(search) = arguments.next() {
            match arguments.next() {
                Some(result) => {
                    let value_copy = self.copy(&value)?;
                    conditions.push(Expr::Identical(self.comparison_operands(value_copy, search)?));
                    results.push(result);
                }
                None => results.push(search),
            }
        }

        // As in VoltDB, all results are converted to strings if any of them is a string.
        if results.iter().any(|result| result.sql_type.is_string()) {
            let texts = results
                .into_iter()
                .map(|result| Ok(Typed::new(self.convert(result, SqlType::Text)?, SqlType::Text)));
            results = texts.collect::<Result<_>>()?;
        }

        self.build_case(conditions, results)
    }

    /// Plans EXTRACT. The first argument is the date part.
    fn extract(&mut self, arguments: Vec<Typed>) -> Result<Typed> {
        let name =
            if time::has_fraction(unit_of(&arguments[0])?) { "_extract_decimal" } else { "_extract_integer" };
        self.apply(name, arguments)
    }

    /// Plans calls with keyword syntax, such as `SUBSTRING(x FROM 1 FOR 2)`.
    pub(super) fn keyword_call(&mut self, expr: &'a E) -> Result<Typed> {
        let no_scale = |field: &ast::CeilFloorKind| {
            *field == ast::CeilFloorKind::DateTimeField(ast::DateTimeField::NoDateTime)
        };
        let (name, ast_arguments): (&str, Vec<&E>) = match expr {
            E::Extract { field, expr, .. } => {
                let arguments = vec![Typed::literal(field.to_string().trim_matches('\'')), self.expr(expr)?];
                return self.extract(arguments);
            }
            E::Substring { expr, substring_from: None, substring_for: Some(length), .. } => {
                ("left", vec![expr, length])
            }
            E::Substring { expr, substring_from, substring_for, .. } => (
                "substring",
                [expr].into_iter().chain(substring_from).chain(substring_for).map(|expr| &**expr).collect(),
            ),
            E::Overlay { expr, overlay_what, overlay_from, overlay_for } => (
                "overlay",
                [expr, overlay_what, overlay_from]
                    .into_iter()
                    .chain(overlay_for)
                    .map(|expr| &**expr)
                    .collect(),
            ),
            E::Trim { expr, trim_characters: Some(characters), .. } => {
                ("btrim", [&**expr].into_iter().chain(characters).collect())
            }
            // VoltDB trims a substring, whereas PostgreSQL trims a set of characters.
            E::Trim { expr, trim_where, trim_what, .. } => {
                let (spaces, substring) = match trim_where {
                    Some(ast::TrimWhereField::Leading) => ("ltrim", "_trim_leading"),
                    Some(ast::TrimWhereField::Trailing) => ("rtrim", "_trim_trailing"),
                    _ => ("btrim", "_trim_both"),
                };

                let name = if trim_what.is_some() { substring } else { spaces };
                (name, [expr].into_iter().chain(trim_what).map(|expr| &**expr).collect())
            }
            E::Position { expr, r#in } => ("position", vec![r#in, expr]),
            E::Ceil { expr, field } if no_scale(field) => ("ceiling", vec![expr]),
            E::Floor { expr, field } if no_scale(field) => ("floor", vec![expr]),
            E::AtTimeZone { timestamp, time_zone } => ("timezone", vec![time_zone, timestamp]),
            E::Tuple(_) => {
                return Err(SqlError::syntax(
                    "a row constructor is only allowed in a row comparison or before IN",
                ));
            }
            _ => return Err(SqlError::unsupported("this kind of expression")),
        };

        let arguments = self.exprs(ast_arguments)?;
        self.apply(name, arguments)
    }

    pub(super) fn candidates(&self, name: &str) -> Vec<Function> {
        let from_extension = self.context.extension.map_or(Vec::new(), |extension| extension.functions(name));
        from_extension.into_iter().chain(functions::named(name)).collect()
    }

    /// Resolves and plans a function call.
    pub(super) fn apply(&mut self, name: &str, arguments: Vec<Typed>) -> Result<Typed> {
        self.spend(LOOKUP_STEPS)?;
        if self.is_postgresql() {
            return self.postgres_apply(name, arguments);
        }
        self.invoke(self.voltdb_function(name, &arguments)?, arguments)
    }

    /// Resolves a call under VoltDB conventions, where VoltDB's overloads take precedence over the library's.
    fn voltdb_function(&self, name: &str, arguments: &[Typed]) -> Result<Function> {
        let types: Vec<_> = arguments.iter().map(|argument| argument.sql_type).collect();
        let has_overloads = !self.candidates(name).is_empty();
        if has_overloads && let Ok(function) = self.overload(name, arguments) {
            return Ok(function);
        }
        if let Some(Resolved::Scalar(function)) = functions::from_library(name, &types)? {
            return Ok(function);
        }

        // Nothing accepts the arguments. `overload` reports VoltDB's signatures, or suggests a similar name.
        match postgres::mismatch(name, &types) {
            Some(error) if !has_overloads => Err(error),
            _ => self.overload(name, arguments),
        }
    }

    /// Finds a function of the extension or of VoltDB. Selects the first matching overload among those that
    /// convert the fewest string literals to other types.
    pub(super) fn overload(&self, name: &str, arguments: &[Typed]) -> Result<Function> {
        let candidates = self.candidates(name);
        if candidates.is_empty() {
            let hint = did_you_mean(name, functions::function_names().chain(postgres::function_names()));
            return Err(SqlError::new(
                ErrorKind::UnknownFunction,
                format!("function {} does not exist{hint}", name.to_uppercase()),
            ));
        }

        let accepts = |function: &&Function| {
            accepts_count(function, arguments.len())
                && arguments.iter().enumerate().all(|(position, argument)| {
                    accepts(function.parameter(position), argument.sql_type.voltdb())
                })
        };

        let coercion_count = |function: &&Function| {
            let needs_coercion = |(position, argument): &(usize, &Typed)| {
                matches!(argument.expr, Expr::Literal(Datum::Text(_)))
                    && function.parameter(*position) != Pattern::Type(SqlType::Text)
            };
            arguments.iter().enumerate().filter(needs_coercion).count()
        };

        let Some(function) = candidates.iter().filter(accepts).min_by_key(coercion_count) else {
            let found: Vec<String> = arguments.iter().map(|argument| argument.sql_type.to_string()).collect();
            let known: Vec<String> = candidates
                .iter()
                .map(|function| format!("{function:?}").trim_start_matches('_').to_string())
                .collect();
            return Err(type_error(format!("expected {}, found ({})", known.join(" or "), found.join(", "))));
        };

        Ok(function.clone())
    }

    pub(super) fn invoke(&mut self, function: Function, arguments: Vec<Typed>) -> Result<Typed> {
        let mut exprs = Vec::new();
        let mut first = SqlType::Unknown;
        for (position, argument) in arguments.into_iter().enumerate() {
            let to = match (function.parameter(position), argument.sql_type) {
                (Pattern::Unit, _) => {
                    exprs.push(self.unit(argument)?);
                    continue;
                }
                // VoltDB's functions take microseconds for a timestamp under both conventions.
                (Pattern::Type(SqlType::Timestamp), from) if from.is_integer() && self.is_postgresql() => {
                    exprs.push(Expr::Cast(Box::new(argument.expr), SqlType::Timestamp));
                    continue;
                }
                (Pattern::Type(to), _) => to,
                (Pattern::Printable, _) => SqlType::Text,
                (Pattern::Number, SqlType::Unknown) => SqlType::Float,
                (Pattern::Number, number) => number.voltdb().max(SqlType::BigInt),
                (Pattern::Same, _) => first,
                (Pattern::Any, any) => resolve_unknown(any),
            };

            if position == 0 {
                first = to;
            }
            exprs.push(self.convert(argument, to)?);
        }

        let sql_type = match function.result {
            Pattern::Type(sql_type) => sql_type,
            _ => first,
        };
        Ok(Typed::new(Expr::Call(Arc::new(function), exprs), sql_type))
    }

    /// Converts a time unit to its index in `UNITS`. A non-literal unit is resolved at run time.
    fn unit(&mut self, word: Typed) -> Result<Expr> {
        if matches!(word.expr, Expr::Literal(_)) {
            return Ok(Expr::Literal(Datum::Integer(unit_of(&word)? as i64)));
        }

        let find = Function::metered("unit", "text -> bigint", |word, _| {
            Ok(Datum::Integer(time::find_unit(word[0].as_str())? as i64))
        });
        Ok(Expr::Call(Arc::new(find), vec![self.convert(word, SqlType::Text)?]))
    }

    /// Plans a table function call, draining `arguments`. Returns `None` if no table function matches.
    pub(super) fn table_function(
        &mut self,
        name: &str,
        arguments: &mut Vec<Typed>,
        with_ordinality: bool,
    ) -> Result<Option<Relation>> {
        let types: Vec<SqlType> = arguments.iter().map(|argument| argument.sql_type).collect();
        let from_extension =
            self.context.extension.and_then(|extension| extension.table_function(name, &types));
        let built_in = if self.is_postgresql() && postgres::returns_set(name) {
            let resolve = |types: &[SqlType]| match postgres::resolve(name, types, self.context.time_zone)? {
                Some(Resolved::Set(function)) => Ok(Some(function)),
                _ => Ok(None),
            };

            match (name, types.len()) {
                // With several arrays, UNNEST returns one column for each.
                ("unnest", 2..=100) => {
                    let columns = types.chunks(1).map(resolve).collect::<Result<Option<Vec<_>>>>()?;
                    columns.into_iter().flatten().reduce(crate::TableFunction::zip)
                }
                _ => resolve(&types)?,
            }
        } else if postgres::returns_set(name)
            && let Some(Resolved::Set(function)) = functions::from_library(name, &types)?
        {
            Some(function)
        } else {
            None
        };

        let Some(function) = from_extension.or(built_in) else { return Ok(None) };
        let converted =
            arguments.drain(..).zip(&function.parameters).map(|(argument, to)| self.convert(argument, *to));
        let arguments = converted.collect::<Result<Vec<_>>>()?;

        let columns = function.columns.iter().map(|column| (column.name.as_str(), column.sql_type));
        let columns = columns.chain(with_ordinality.then_some(("ordinality", SqlType::BigInt)));
        let fields: Vec<Field> = columns
            .map(|(name, sql_type)| {
                Field::new(self.fold_case(name), self.slot_for(sql_type, &arguments), sql_type)
            })
            .collect();
        let slots = fields.iter().map(|field| field.slot).collect();

        Ok(Some(Relation { node: Node::Function { function, arguments, slots }, fields }))
    }
}

/// Returns a call's positional arguments. Rejects named arguments and `*`.
pub(super) fn arguments(ast_arguments: &[ast::FunctionArg]) -> Result<Vec<&E>> {
    let plain = |argument| match argument {
        &ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(ref expr)) => Ok(expr),
        ast::FunctionArg::Unnamed(_) => Err(SqlError::syntax("* is only allowed as the argument of COUNT")),
        _ => Err(SqlError::unsupported("named argument notation")),
    };
    ast_arguments.iter().map(plain).collect()
}

fn accepts_count(function: &Function, count: usize) -> bool {
    (function.arity.0..=function.arity.1).contains(&count)
}

fn accepts(pattern: Pattern, actual: SqlType) -> bool {
    match pattern {
        _ if actual == SqlType::Unknown => true,
        Pattern::Type(wanted) => {
            actual.common(wanted) == Some(wanted) || actual.is_integer() && wanted.is_integer()
        }
        Pattern::Number => actual.is_number(),
        Pattern::Unit => actual == SqlType::Text,
        Pattern::Any | Pattern::Printable | Pattern::Same => true,
    }
}

fn unit_of(argument: &Typed) -> Result<usize> {
    let Expr::Literal(Datum::Text(word)) = &argument.expr else {
        return Err(SqlError::syntax("expected a time unit such as SECOND, HOUR or DAY"));
    };
    time::find_unit(word)
}
