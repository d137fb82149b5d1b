//! Planning of PostgreSQL's implicit, assignment and explicit casts.

use crate::{
    Function, SqlError, SqlType,
    error::Result,
    expression::Expr,
    planner::{Planner, Typed, expression::fold_constants, tokens::TokenUse},
    postgres::{self, Coercion, Modifier},
};
use sqlparser::ast::Expr as E;
use std::sync::Arc;

impl<'a> Planner<'a> {
    /// Converts an expression to type `to` if `context` allows it. VoltDB conventions allow every cast.
    pub(in crate::planner) fn coerce(
        &mut self,
        typed: Typed,
        to: SqlType,
        context: Coercion,
    ) -> Result<Expr> {
        if !self.is_postgresql() {
            return self.convert(typed, to);
        }

        let typed = self.adopt_type(typed, to)?;
        let typed = if to.is_string() { self.displayed(typed)? } else { typed };
        let from = self.infer_parameter(&typed, to);
        let zone = self.context.time_zone;
        let Some(function) = postgres::cast_function(from, to, context, zone)? else { return Ok(typed.expr) };

        if let Expr::Literal(datum) = &typed.expr {
            self.spend(datum.bytes())?;
            match postgres::cast(datum.clone(), from, to, context, zone) {
                Ok(datum) => {
                    self.state.budget.hold(datum.bytes())?;
                    return Ok(Expr::Literal(datum));
                }
                Err(error) if from == SqlType::Unknown => return Err(error),
                // Unlike a malformed literal, a failing cast is an error only if it is evaluated.
                Err(_) => {}
            }
        }

        Ok(Expr::Call(Arc::new(function), vec![typed.expr]))
    }

    /// Converts a value that is stored in a column or variable.
    pub(in crate::planner) fn assign_cast(
        &mut self,
        typed: Typed,
        to: SqlType,
        modifier: Option<Modifier>,
    ) -> Result<Expr> {
        Ok(self.coerce_and_modify(typed, (to, modifier), Coercion::Assignment)?.expr)
    }

    fn coerce_and_modify(
        &mut self,
        typed: Typed,
        (to, modifier): (SqlType, Option<Modifier>),
        context: Coercion,
    ) -> Result<Typed> {
        let expr = self.coerce(typed, to, context)?;
        let Some(modifier) = modifier else { return Ok(Typed::new(expr, to)) };
        let name = format!("{modifier:?}");
        let function =
            Function::typed(&name, &[to], to, move |args, _| modifier.apply(&args[0], to, context));

        // An explicit cast truncates a long string instead of rejecting it.
        let is_check = matches!(modifier, Modifier::Length(_)) && context != Coercion::Explicit;
        let function = Function { is_check, ..function };
        fold_constants(Typed::new(Expr::Call(Arc::new(function), vec![expr]), to), &self.state.budget)
    }

    pub(super) fn postgres_cast(&mut self, operand: &'a E, type_name: &str) -> Result<Typed> {
        // The elements of an array constructor are cast individually, so they need no common type.
        let operand = if let E::Array(array) = operand
            && let (to @ SqlType::Array(element), _) = postgres::parse_type(type_name)?
        {
            let elements = self.exprs(&array.elem)?;
            if elements.iter().any(|typed| typed.sql_type.element().is_some()) {
                return Err(SqlError::unsupported("an array of arrays"));
            }

            let elements = elements.into_iter().map(|typed| self.convert(typed, *element));
            Typed::new(Expr::Array(elements.collect::<Result<_>>()?), to)
        } else {
            self.expr(operand)?
        };

        self.cast_to_name(operand, type_name)
    }

    pub(super) fn cast_to_name(&mut self, operand: Typed, type_name: &str) -> Result<Typed> {
        self.spend(type_name.len())?;
        if type_name.eq_ignore_ascii_case("token") {
            return self.as_token(operand, TokenUse::Cast);
        }

        match postgres::parse_type(type_name) {
            Ok((SqlType::Text, Some(_))) if operand.sql_type.is_number() => {
                Err(SqlError::unsupported("a cast from a number to \"char\""))
            }
            Ok(to) => {
                self.coerce_and_modify(operand, to, Coercion::Explicit).map(|cast| self.untracked(cast))
            }
            Err(error) => {
                let name = type_name.to_ascii_lowercase().replace('"', "").replace("pg_catalog.", "");
                let cast =
                    self.context.extension.and_then(|extension| extension.cast(operand.sql_type, &name));
                self.invoke(cast.ok_or(error)?, vec![operand])
            }
        }
    }

    /// Converts a value of an extension's type, such as `regclass`, to its text. Leaves others unchanged.
    pub(super) fn displayed(&mut self, typed: Typed) -> Result<Typed> {
        match self.context.extension.and_then(|extension| extension.output(typed.sql_type)) {
            Some(function) => self.invoke(function, vec![typed]),
            None => Ok(typed),
        }
    }
}
