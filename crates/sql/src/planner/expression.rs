//! Expression planning: name resolution, literals, parameters, subqueries, implicit casts and constant
//! folding.

use super::{Field, Planner, Relation, Typed, resolve_unknown, type_error};
use crate::{
    Datum, ErrorKind, PlanBudget, SqlError, SqlType,
    error::Result,
    execute::constant,
    expression::{Expr, Slot, Subquery, SubqueryUse},
    plan::Node,
    postgres::{self, Coercion},
};
use sqlparser::{ast, tokenizer::Span};
use std::sync::Arc;
use tollgate_schema::{
    suggest::did_you_mean,
    value::{decode_hex, number},
};

/// Maximum size of an operand or result in constant folding, which keeps planning fast.
const FOLDED_BYTES_MAX: usize = 1_024;

impl<'a> Planner<'a> {
    pub(super) fn expr(&mut self, expr: &'a ast::Expr) -> Result<Typed> {
        self.grow(1)?;
        // Charge for every name in scope, because names are resolved by linear search.
        if !matches!(expr, ast::Expr::Value(_)) {
            self.spend(self.scopes.iter().map(|scope| scope.fields.len() + scope.aliases.len()).sum())?;
        }

        let typed = self.nested(1, |planner| match expr {
            _ if planner.is_postgresql()
                && let Some(typed) = planner.postgres_expr(expr)? =>
            {
                Ok(typed)
            }
            ast::Expr::Nested(inner) | ast::Expr::Collate { expr: inner, .. } => planner.expr(inner),
            ast::Expr::Value(value) => planner.literal(&value.value),
            ast::Expr::Identifier(name) => planner.name(None, name),
            ast::Expr::CompoundIdentifier(names) => {
                planner.name(names.iter().nth_back(1), &names[names.len() - 1])
            }
            ast::Expr::BinaryOp { .. } => planner.binary(expr),
            ast::Expr::Function(function) => planner.call(function),
            _ => planner.operator(expr),
        });

        typed
            .and_then(|typed| fold_constants(typed, &self.state.budget))
            .and_then(|typed| self.track_tokens(typed))
            .and_then(|typed| self.share_volatile_calls(typed))
            .map_err(|error| error.at(start_of(expr)))
    }

    /// Plans an expression that must be of type BOOLEAN.
    pub(super) fn condition(&mut self, expr: &'a ast::Expr) -> Result<Expr> {
        let typed = self.expr(expr)?;
        if !matches!(typed.sql_type, SqlType::Boolean | SqlType::Unknown) {
            return Err(
                type_error(format!("expected a condition, found {}", typed.sql_type)).at(start_of(expr))
            );
        }
        self.convert(typed, SqlType::Boolean).map_err(|error| error.at(start_of(expr)))
    }

    /// Plans an optional WHERE clause as a list of conjuncts.
    pub(super) fn conditions(&mut self, expr: Option<&'a ast::Expr>) -> Result<Vec<Expr>> {
        let Some(expr) = expr else { return Ok(Vec::new()) };
        crate::optimize::with_common_conjuncts(self.condition(expr)?.conjuncts(), &self.state.budget)
    }

    pub(super) fn exprs(&mut self, exprs: impl IntoIterator<Item = &'a ast::Expr>) -> Result<Vec<Typed>> {
        exprs.into_iter().map(|expr| self.expr(expr)).collect()
    }

    pub(super) fn literal(&mut self, value: &ast::Value) -> Result<Typed> {
        use ast::Value as V;

        let datum = match value {
            V::Null => Datum::Null,
            V::Boolean(flag) => Datum::Boolean(*flag),
            V::Number(digits, _) => {
                self.spend(digits.len())?;
                parse_number(digits)?
            }
            V::SingleQuotedString(text)
            | V::EscapedStringLiteral(text)
            | V::NationalStringLiteral(text)
            | V::UnicodeStringLiteral(text) => Datum::text(text),
            V::HexStringLiteral(digits) => {
                let bytes = decode_hex(digits).ok_or_else(|| {
                    SqlError::syntax("invalid hexadecimal literal; expected two digits per byte")
                });
                Datum::Binary(bytes?.into())
            }
            V::Placeholder(name) => return self.parameter(name),
            _ => return Err(SqlError::unsupported("this kind of literal")),
        };

        self.state.budget.hold(datum.bytes())?;
        Ok(Typed::literal(datum))
    }

    fn parameter(&mut self, name: &str) -> Result<Typed> {
        let slot = name.strip_prefix('$').and_then(|number| number.parse::<Slot>().ok()?.checked_sub(1));
        let slot = slot.filter(|slot| *slot < self.state.parameters.len());
        let slot =
            slot.ok_or_else(|| SqlError::syntax(format!("invalid parameter {name}; use ? or $1, $2, …")))?;
        let sql_type = self.state.parameters[slot].sql_type;
        self.spend(self.context.values.map_or(0, |values| values[slot].steps()))?;

        let typed = match self.context.values {
            // The elements of an untyped array may differ in type, as in the JSON array `[1, 2.5]`.
            Some(values)
                if sql_type == SqlType::Unknown
                    && let array @ Datum::Array(_) = &values[slot]
                    && self.is_postgresql() =>
            {
                Typed::literal(self.cast_literal(array.clone(), SqlType::from_datum(array))?)
            }
            Some(values) if sql_type == SqlType::Unknown => self.constant(values[slot].clone()),
            // The caller has decoded the value, unless it is a string that was passed without a type.
            Some(values) if self.is_postgresql() => {
                let from = if let Datum::Text(_) = values[slot] { SqlType::Unknown } else { sql_type };
                Typed::new(
                    self.convert(Typed::new(Expr::Literal(values[slot].clone()), from), sql_type)?,
                    sql_type,
                )
            }
            Some(values) => {
                Typed::new(Expr::Literal(self.cast_literal(values[slot].clone(), sql_type)?), sql_type)
            }
            None => Typed::new(Expr::Slot(slot), sql_type),
        };

        Ok(Typed { is_untyped_parameter: sql_type == SqlType::Unknown && self.is_postgresql(), ..typed })
    }

    /// Resolves a name to a column of the innermost scope that has it, or else to a function that needs no
    /// parentheses.
    pub(super) fn name(&mut self, table: Option<&ast::Ident>, name: &ast::Ident) -> Result<Typed> {
        if let Some(variable) = self.variable(table, name)? {
            return Ok(variable);
        }

        if self.is_postgresql()
            && let Some(typed) = self.exact_name(table, name)?
        {
            return Ok(typed);
        }

        for depth in (0..self.scopes.len()).rev() {
            if let Some(field) = find_field(&self.scopes[depth].fields, table, name)? {
                return Ok(field.typed());
            }

            let is_match = |(alias, _): &&(String, Typed)| alias.eq_ignore_ascii_case(&name.value);
            // PostgreSQL has no output columns in expressions, so there they must not hide outer columns.
            let alias_depth = if self.is_postgresql() { 0 } else { self.scopes.len() - 1 };
            if table.is_none()
                && depth == alias_depth
                && let Some((_, typed)) = self.scopes[self.scopes.len() - 1].aliases.iter().find(is_match)
            {
                return self.copy(&typed.clone());
            }
        }

        if table.is_none()
            && let [field] = &self.fields_of(name)[..]
            && field.whole_row == super::postgres::WholeRow::Scalar
        {
            return Ok(field.typed());
        }

        if table.is_none()
            && name.quote_style.is_none()
            && let Some(typed) = self.bare_function(&name.value.to_ascii_lowercase())?
        {
            return Ok(typed);
        }

        Err(self.unknown_column(table, name))
    }

    fn unknown_column(&self, table: Option<&ast::Ident>, name: &ast::Ident) -> SqlError {
        let fields = self.scopes.iter().flat_map(|scope| &scope.fields);
        let fields: Vec<&Field> = fields
            .filter(|field| table.is_none_or(|table| field.table.eq_ignore_ascii_case(&table.value)))
            .collect();
        let hint = did_you_mean(&name.value, fields.iter().map(|field| field.name.as_str()));

        let message = match (table, fields.first()) {
            (Some(table), None) => {
                return SqlError::new(
                    ErrorKind::UnknownTable,
                    format!("missing FROM-clause entry for table {}", table.value),
                );
            }
            (_, Some(first))
                if !first.table.is_empty() && fields.iter().all(|field| field.table == first.table) =>
            {
                format!("{} has no column {}{hint}", first.table, name.value)
            }
            _ => format!("column {} does not exist{hint}", name.value),
        };

        SqlError::new(ErrorKind::UnknownColumn, message)
    }

    /// Coerces an expression to type `to`. An untyped parameter adopts the type, and a literal is converted
    /// immediately.
    pub(super) fn convert(&mut self, typed: Typed, to: SqlType) -> Result<Expr> {
        if self.is_postgresql() {
            return self.coerce(typed, to, Coercion::Explicit);
        }
        if is_no_op_cast(self.infer_parameter(&typed, to), to) {
            return Ok(typed.expr);
        }

        match typed.expr {
            Expr::Literal(datum) => self.cast_literal(datum, to).map(Expr::Literal),
            expr => Ok(Expr::Cast(Box::new(expr), to)),
        }
    }

    /// Returns the type of an expression, after giving it the type `wanted` if it is an untyped parameter.
    pub(super) fn infer_parameter(&mut self, typed: &Typed, wanted: SqlType) -> SqlType {
        if typed.sql_type == SqlType::Unknown
            && let Expr::Slot(slot) = typed.expr
            && let Some(parameter) = self.state.parameters.get_mut(slot)
        {
            if parameter.sql_type == SqlType::Unknown {
                parameter.sql_type = resolve_unknown(wanted);
            }
            return parameter.sql_type;
        }

        typed.sql_type
    }

    /// Returns the type to which all `types` can be converted. `verb` names the operation in error messages.
    pub(super) fn common_type(
        &self,
        types: impl IntoIterator<Item = SqlType>,
        verb: &str,
    ) -> Result<SqlType> {
        if self.is_postgresql() {
            return postgres::common_type(types);
        }

        types.into_iter().try_fold(SqlType::Unknown, |common, next| {
            common.common(next).ok_or_else(|| type_error(format!("cannot {verb} {common} with {next}")))
        })
    }

    /// Returns the type in which two values are compared.
    pub(super) fn comparison_type(&self, left: SqlType, right: SqlType) -> Result<SqlType> {
        if self.is_postgresql() {
            return postgres::comparison_type(left, right);
        }
        self.common_type([left, right], "compare").map(resolve_unknown)
    }

    fn cast_literal(&self, datum: Datum, to: SqlType) -> Result<Datum> {
        self.spend(datum.bytes())?;
        let datum = crate::cast(datum, to)?;
        self.state.budget.hold(datum.bytes())?;
        Ok(datum)
    }

    /// Coerces the expressions to a common type and returns them with that type. `verb` names the operation
    /// in error messages.
    pub(super) fn unify(&mut self, all: Vec<Typed>, verb: &str) -> Result<(Vec<Expr>, SqlType)> {
        let known = all.iter().filter(|typed| !typed.is_untyped_parameter).map(|typed| typed.sql_type);
        let wanted = known.max().unwrap_or_default();
        let all = all.into_iter().map(|typed| self.adopt_type(typed, wanted)).collect::<Result<Vec<_>>>()?;

        let common = resolve_unknown(self.common_type(all.iter().map(|typed| typed.sql_type), verb)?);
        let exprs = all.into_iter().map(|typed| self.convert(typed, common));
        Ok((exprs.collect::<Result<_>>()?, common))
    }

    /// Names an unbound parameter after `column`, unless it already has a name.
    pub(super) fn name_parameter(&mut self, typed: &Typed, column: &str) {
        if let Expr::Slot(slot) = typed.expr
            && let Some(parameter) = self.state.parameters.get_mut(slot)
        {
            parameter.column.get_or_insert_with(|| column.to_string());
        }
    }

    /// Plans a subquery that must return exactly one column.
    pub(super) fn column_query(&mut self, query: &'a ast::Query) -> Result<(Node, Typed)> {
        let Relation { node, fields } = self.query(query)?;
        match &fields[..] {
            [field] => Ok((node, field.typed())),
            _ => Err(SqlError::syntax(format!("subquery must return one column, found {}", fields.len()))),
        }
    }

    pub(super) fn subquery(&mut self, node: Node, column: Option<Expr>) -> Result<Arc<Subquery>> {
        let column = column.map(|expr| (self.slot_for(SqlType::Text, [&expr]), expr));
        let slot = column.as_ref().map(|(slot, _)| *slot);
        let node = self.finish(node.project(Vec::from_iter(column)), slot.as_slice())?;
        let outer = Vec::from_iter(node.outer(self.state.parameters.len()));
        let is_volatile = !outer.is_empty() && node.is_volatile();
        Ok(Arc::new(Subquery { node, column: slot, outer, is_volatile, cache: self.cache() }))
    }

    pub(super) fn subquery_value(&mut self, usage: SubqueryUse, query: &'a ast::Query) -> Result<Typed> {
        let (node, column) = self.column_query(query)?;
        let is_token = self.is_token(&column);
        let Typed { expr, sql_type, is_integral, .. } = column;
        if usage == SubqueryUse::Array && sql_type.element().is_some() {
            return Err(SqlError::unsupported("an array of arrays"));
        }

        let sql_type = if self.is_postgresql() { resolve_unknown(sql_type) } else { sql_type };
        let sql_type = if usage == SubqueryUse::Array { sql_type.array() } else { sql_type };
        let subquery = self.subquery(node, Some(expr))?;
        if is_token {
            self.state.has_tokens = true;
            self.state.token_slots.extend(subquery.column);
        }

        Ok(Typed { is_integral, ..Typed::new(Expr::Subquery(usage, subquery), sql_type) })
    }
}

/// Finds a field by case-insensitive name, preferring an exact match. Fails if the name is ambiguous.
pub(super) fn find_field<'f>(
    fields: &'f [Field],
    table: Option<&ast::Ident>,
    name: &ast::Ident,
) -> Result<Option<&'f Field>> {
    let matches_table = |field: &Field| {
        table.map_or(!field.is_replaced, |table| field.table.eq_ignore_ascii_case(&table.value))
    };
    let mut found: Vec<&Field> = fields
        .iter()
        .filter(|field| field.name.eq_ignore_ascii_case(&name.value) && matches_table(field))
        .collect();
    if found.iter().any(|field| field.name == name.value) {
        found.retain(|field| field.name == name.value);
    }

    match found[..] {
        [first, second, ..] if first.slot != second.slot => Err(SqlError::new(
            ErrorKind::UnknownColumn,
            format!("column {} is ambiguous; use {}.{0} or {}.{0}", name.value, first.table, second.table),
        )),
        _ => Ok(found.first().copied()),
    }
}

/// Returns whether every value of type `from` is a valid value of type `to` without conversion.
fn is_no_op_cast(from: SqlType, to: SqlType) -> bool {
    match (from, to) {
        (SqlType::Array(from), SqlType::Array(to)) => is_no_op_cast(*from, *to),
        (_, SqlType::Unknown) | (SqlType::Unknown, SqlType::Text) | (SqlType::Date, SqlType::Timestamp) => {
            true
        }
        _ => from == to || from.is_integer() && to.is_integer() && from < to,
    }
}

/// Parses a numeric literal. It is a FLOAT if it has an exponent, and a DECIMAL if it has a decimal point and
/// fits.
fn parse_number(digits: &str) -> Result<Datum> {
    let datum = number::parse_value(digits).as_ref().map(Datum::from);
    let datum =
        datum.ok_or_else(|| SqlError::value(format!("numeric literal {digits:.40} is out of range")))?;
    match datum {
        _ if digits.contains(['e', 'E']) => crate::cast(Datum::text(digits), SqlType::Float),
        Datum::Integer(_) if digits.contains('.') => crate::cast(datum, SqlType::Decimal),
        _ => Ok(datum),
    }
}

/// Evaluates an expression whose operands are all literals. Errors are deferred to run time, because the
/// expression may never be evaluated.
pub(super) fn fold_constants(typed: Typed, budget: &PlanBudget) -> Result<Typed> {
    let is_small = |datum: &Datum| datum.bytes() <= FOLDED_BYTES_MAX;
    let is_foldable = matches!(
        typed.expr,
        Expr::Arithmetic(..) | Expr::Integer(..) | Expr::Cast(..) | Expr::Call(..) | Expr::Array(_)
    );
    let is_constant = |operand: &Expr| matches!(operand, Expr::Literal(datum) if is_small(datum));
    if !is_foldable || !typed.expr.operands().iter().all(is_constant) {
        return Ok(typed);
    }

    let Some(datum) = constant(&typed.expr, budget)?.filter(is_small) else { return Ok(typed) };
    budget.hold(datum.bytes())?;
    Ok(Typed { expr: Expr::Literal(datum), ..typed })
}

/// Returns the start position of an expression, if known. Avoids the parser's `span()`, which recurses over
/// the whole tree.
pub(super) fn start_of(mut expr: &ast::Expr) -> Span {
    use ast::Expr as E;

    loop {
        expr = match expr {
            E::Identifier(name) => return name.span,
            E::CompoundIdentifier(names) => return names[0].span,
            E::Value(value) => return value.span,
            E::TypedString(text) => return text.value.span,
            E::Case { case_token, .. } => return case_token.0.span,
            E::Function(function) => {
                return function
                    .name
                    .0
                    .iter()
                    .find_map(|part| part.as_ident())
                    .map_or(Span::empty(), |name| name.span);
            }
            E::BinaryOp { left: first, .. }
            | E::AnyOp { left: first, .. }
            | E::AllOp { left: first, .. }
            | E::Nested(first)
            | E::UnaryOp { expr: first, .. }
            | E::Cast { expr: first, .. }
            | E::In { expr: first, .. }
            | E::Between { expr: first, .. }
            | E::Like { expr: first, .. }
            | E::Extract { expr: first, .. }
            | E::Substring { expr: first, .. } => first,
            _ => return Span::empty(),
        };
    }
}
