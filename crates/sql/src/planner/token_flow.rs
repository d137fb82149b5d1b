//! Tracking of the values that may contain a token without having the type `TOKEN`, such as
//! `coalesce(card, email)`, `lower(card)` or a JSON document.
//!
//! The planner cannot know whether a number that is compared with such a value should be converted, so that
//! comparison is an error. Tracking ends at a table column or a variable, so storing the value requires an
//! explicit cast.

use super::{Field, Planner, Typed, tokens::CONVERSION};
use crate::{
    Column, Datum, Function, SqlError, SqlType,
    error::Result,
    expression::{Expr, Slot},
    functions::Pattern,
};
use std::sync::Arc;
use tollgate_schema::token::{TOKEN_PREFIX, TokenizeError, Tokenizer, is_token};

/// The name of the function that marks an explicit cast.
const CAST: &str = "::untracked";

/// The name of the function that rejects a number at run time.
const GUARD: &str = "::not_a_number";

/// The error for storing a token in a column or variable of another type.
pub const LOSES_TOKEN: &str = "this value can contain a token, which would no longer match its number; use \
                               the type TOKEN, or cast the value explicitly, as in CAST(card AS VARCHAR)";

const AMBIGUOUS: &str = "cannot compare digits with a value that is derived from a TOKEN or mixed with one; \
                         compare the TOKEN itself, use CAST(number AS TOKEN), or cast the derived value to \
                         VARCHAR to compare it as text";

impl Planner<'_> {
    /// Returns whether a value is or may contain a token, and has not been cast.
    pub(super) fn carries_token(&self, expr: &Expr, sql_type: SqlType) -> bool {
        self.state.has_tokens && is_textual(sql_type) && self.reaches_token(expr, false)
    }

    /// Searches the parts of a value. With `is_compared`, a token that was only cast still counts, because
    /// client tools add such casts.
    fn reaches_token(&self, expr: &Expr, is_compared: bool) -> bool {
        let reaches = |part: &Expr| self.reaches_token(part, is_compared);
        match expr {
            Expr::Slot(slot) => {
                let is_parameter = *slot < self.state.parameters.len();
                self.state.token_carriers.contains(slot)
                    || (is_compared || is_parameter) && self.yields_token(expr)
            }
            Expr::Call(function, _) if function.name == CONVERSION => true,
            Expr::Call(function, _) if function.name == CAST => is_compared && self.yields_token(expr),
            Expr::Call(function, _) if matches!(function.result, Pattern::Type(to) if !is_textual(to)) => {
                false
            }
            Expr::Subquery(_, subquery) => subquery.column.is_some_and(|slot| reaches(&Expr::Slot(slot))),
            Expr::Case(parts) => parts.iter().skip(1).step_by(2).chain(parts.last()).any(reaches),
            Expr::Compare(..) | Expr::Identical(_) | Expr::IsNull(_) => false,
            Expr::Any(..) | Expr::In(..) | Expr::InSubquery(..) => false,
            _ => expr.operands().iter().any(reaches),
        }
    }

    /// Records that a slot may contain a token.
    pub(super) fn mark_carrier(&mut self, slot: Slot) {
        self.state.has_tokens = true;
        self.state.token_carriers.insert(slot);
    }

    /// Records that a slot is computed from `sources`.
    pub(super) fn derive<'e>(
        &mut self,
        slot: Slot,
        sql_type: SqlType,
        sources: impl IntoIterator<Item = &'e Expr>,
    ) {
        for source in sources {
            if self.carries_token(source, sql_type) {
                self.mark_carrier(slot);
            }
            self.track_personal_source(slot, source);
        }
    }

    /// Allocates a slot for a value that is computed from `sources`.
    pub(super) fn slot_for<'e>(
        &mut self,
        sql_type: SqlType,
        sources: impl IntoIterator<Item = &'e Expr>,
    ) -> Slot {
        let slot = self.slot();
        self.derive(slot, sql_type, sources);
        slot
    }

    /// Describes a column of a query's result.
    pub(super) fn result_column(&self, field: &Field) -> Column {
        Column {
            carries_token: self.carries_token(&Expr::Slot(field.slot), field.sql_type),
            is_personal: self.is_personal(&Expr::Slot(field.slot)),
            variables: self.source_variables(&Expr::Slot(field.slot)),
            ..field.column()
        }
    }

    /// Ends the tracking of a value that has been cast explicitly.
    pub(super) fn untracked(&self, typed: Typed) -> Typed {
        let sql_type = typed.sql_type;
        if !self.carries_token(&typed.expr, sql_type) {
            return typed;
        }

        let copy = Function::typed(CAST, &[sql_type], sql_type, |arguments, _| Ok(arguments[0].clone()));
        Typed::new(Expr::Call(Arc::new(Function { is_check: true, ..copy }), vec![typed.expr]), sql_type)
    }

    /// Makes the operands of a comparison reject numbers, if another operand may contain a token.
    pub(super) fn guard_operands(&self, operands: &mut [Expr], sql_type: SqlType) -> Result<()> {
        if !self.state.has_tokens || !is_textual(sql_type) {
            return Ok(());
        }

        let carriers = operands.iter().filter(|operand| self.reaches_token(operand, true)).count();
        for operand in operands {
            if carriers > usize::from(self.reaches_token(operand, true)) && !self.yields_token(operand) {
                self.guard(operand, sql_type)?;
            }
        }

        Ok(())
    }

    /// Treats a function that searches a value, such as `LIKE` or `array_position`, as a comparison.
    pub(super) fn guard_call(&self, typed: &mut Typed) -> Result<()> {
        let call = match &mut typed.expr {
            Expr::Not(negated) => &mut **negated,
            other => other,
        };

        match call {
            Expr::Call(_, operands) if !is_textual(typed.sql_type) => {
                self.guard_operands(operands, SqlType::Text)
            }
            _ => Ok(()),
        }
    }

    /// Makes a value fail if it is a number or a token of another database.
    pub(super) fn guard(&self, expr: &mut Expr, sql_type: SqlType) -> Result<()> {
        let key = self.context.tokenizer.cloned();
        match expr {
            Expr::Literal(datum) => check_operand(datum, key.as_deref()),
            Expr::Call(function, _) if function.name == GUARD => Ok(()),
            _ => {
                let guard = Function::typed(GUARD, &[sql_type], sql_type, move |arguments, budget| {
                    budget.spend(arguments[0].bytes())?;
                    check_operand(&arguments[0], key.as_deref()).map(|()| arguments[0].clone())
                });
                *expr = Expr::Call(Arc::new(guard), vec![std::mem::replace(expr, Expr::NULL)]);
                Ok(())
            }
        }
    }
}

/// Returns the operand if the expression only marks an explicit cast.
pub(super) fn cast_operand(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::Call(function, operands) if function.name == CAST => operands.first(),
        _ => None,
    }
}

pub(super) fn is_textual(sql_type: SqlType) -> bool {
    let scalar = sql_type.element().unwrap_or(sql_type);
    scalar.is_string() || matches!(scalar, SqlType::Json | SqlType::Jsonb)
}

fn check_operand(datum: &Datum, key: Option<&dyn Tokenizer>) -> Result<()> {
    match datum {
        Datum::Array(elements) => elements.iter().try_for_each(|element| check_operand(element, key)),
        Datum::Text(text) if is_token(text.as_str()) => match key.map(|key| key.tokenize(text.as_str())) {
            Some(Err(reason @ TokenizeError::Foreign { .. })) => Err(super::tokens::invalid(reason)),
            _ => Ok(()),
        },
        Datum::Text(text) if looks_like_number(text.as_str()) => Err(SqlError::value(AMBIGUOUS)),
        // Only a string of the document can be a token.
        Datum::Jsonb(json) if json.split('"').skip(1).step_by(2).any(looks_like_number) => {
            Err(SqlError::value(AMBIGUOUS))
        }
        _ => Ok(()),
    }
}

/// Returns whether a text has the digits of a phone number or of one group of a card number, or is a pattern
/// for digits such as `4%` or `^5[1-5]\d+`.
fn looks_like_number(text: &str) -> bool {
    let digits = text.bytes().filter(u8::is_ascii_digit).count();
    let has_group = text.as_bytes().windows(4).any(|run| run.iter().all(u8::is_ascii_digit));
    let has_letters = text.split("\\d").any(|part| part.contains(char::is_alphabetic));

    !text.contains(TOKEN_PREFIX) && (has_group || digits >= 7 || digits > 0 && !has_letters)
}
