//! Planning of the `TOKEN` type. Whatever is compared with a token or assigned to a token column is converted
//! to a token, or else the statement is rejected.
//!
//! A request has the key, so its values are converted. A stored definition does not: its parameters become
//! tokens, which the router converts before a call runs, and its other operands must already be tokens.

use super::{Planner, Typed, type_error};
use crate::{
    Datum, Function, SqlError, SqlType,
    error::Result,
    expression::{Expr, SubqueryUse},
};
use std::sync::Arc;
use tollgate_schema::{
    catalog::CompareOp,
    token::{self, TOKEN, TOKEN_PREFIX, TokenizeError, Tokenizer},
};

/// The name of the function that converts or checks a value at run time.
const CONVERSION: &str = "::token";

/// The approximate cost of hashing one number.
const CONVERSION_STEPS: usize = 512;

/// Whether a parameter or a variable holds a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TokenRole {
    /// A parameter that becomes a token if a statement uses it as one.
    #[default]
    Undecided,
    /// A variable that is not a token.
    Plain,
    /// A parameter that is a token because a statement uses it as one.
    Inferred,
    /// A parameter or variable that is declared `TOKEN`.
    Declared,
}

impl TokenRole {
    /// Returns whether the value is a token or NULL.
    pub fn is_token(self) -> bool {
        matches!(self, TokenRole::Inferred | TokenRole::Declared)
    }
}

/// The reason that an expression must be a token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenUse {
    Assignment,
    Equality,
    /// `= ANY`, for which the expression is an array.
    Elements,
    /// `<` and similar operators. The order of tokens is unrelated to that of their numbers.
    Order,
    Cast,
}

impl Planner<'_> {
    /// Returns whether a value is a token or NULL, other than a constant.
    pub(super) fn is_token(&self, typed: &Typed) -> bool {
        typed.declared == Some(TOKEN) || self.state.has_tokens && self.yields_token(&typed.expr)
    }

    fn yields_token(&self, expr: &Expr) -> bool {
        match expr {
            Expr::Slot(slot) => match self.state.parameters.get(*slot) {
                Some(parameter) => parameter.token_role.is_token(),
                None => self.state.token_slots.contains(slot),
            },
            Expr::Call(function, _) if function.name == CONVERSION => true,
            Expr::Call(function, operands) if function.is_check => self.yields_token(&operands[0]),
            Expr::Coalesce(all) | Expr::Array(all) => self.are_tokens(all.iter()),
            Expr::Case(parts) => self.are_tokens(parts.iter().skip(1).step_by(2).chain(parts.last())),
            Expr::Subquery(SubqueryUse::Value | SubqueryUse::Array, subquery) => {
                subquery.column.is_some_and(|slot| self.state.token_slots.contains(&slot))
            }
            _ => false,
        }
    }

    /// Returns whether there are tokens among the alternatives, and otherwise only acceptable constants.
    fn are_tokens<'e>(&self, alternatives: impl Iterator<Item = &'e Expr>) -> bool {
        let is_constant = |expr: &&Expr| matches!(expr, Expr::Literal(datum) if needs_no_conversion(datum));
        let mut others = alternatives.filter(|expr| !is_constant(expr)).peekable();
        others.peek().is_some() && others.all(|expr| self.yields_token(expr))
    }

    fn derives_from_token(&self, expr: &Expr) -> bool {
        match expr {
            Expr::Call(..) | Expr::Cast(..) | Expr::Coalesce(_) => {
                expr.operands().iter().any(|operand| self.derives_from_token(operand))
            }
            _ => self.yields_token(expr),
        }
    }

    /// Propagates the type to or from a newly planned expression, and rejects one that mistakes a token for
    /// its number.
    pub(super) fn track_tokens(&mut self, mut typed: Typed) -> Result<Typed> {
        if typed.declared == Some(TOKEN)
            && let Expr::Slot(slot) = typed.expr
        {
            self.state.has_tokens = true;
            self.state.token_slots.insert(slot);
        }
        if !self.state.has_tokens {
            return Ok(typed);
        }

        self.check_digit_test(&typed)?;
        self.check_inferred_arguments(&typed.expr)?;
        if typed.sql_type.is_string() && self.yields_token(&typed.expr) {
            typed.declared = Some(TOKEN);
        }

        Ok(typed)
    }

    /// Rejects a condition such as `card LIKE '4111%'` or `right(card, 4) = '1111'`.
    fn check_digit_test(&self, typed: &Typed) -> Result<()> {
        let test = if let Expr::Not(negated) = &typed.expr { &**negated } else { &typed.expr };
        let list = if let Expr::In(_, list) = test { &list[..] } else { &[] };
        let is_digits = |operand: &Expr| matches!(operand, Expr::Literal(datum) if has_digits(datum));

        if typed.sql_type == SqlType::Boolean
            && (list.iter().any(has_digits) || test.operands().iter().any(is_digits))
            && test.operands().iter().any(|operand| self.derives_from_token(operand))
        {
            let message = "a TOKEN does not contain the digits of its number; compare the column itself with \
                           =, or store the digits that you need in another column";
            return Err(type_error(message.to_string()));
        }

        Ok(())
    }

    /// Rejects a function of a parameter whose author may not know that it is a token.
    fn check_inferred_arguments(&self, expr: &Expr) -> Result<()> {
        let Expr::Call(function, operands) = expr else { return Ok(()) };
        let is_inferred = |operand: &Expr| {
            matches!(operand, Expr::Slot(slot) if self.state.parameters.get(*slot)
                .is_some_and(|parameter| parameter.token_role == TokenRole::Inferred))
        };

        let name = function.name.to_ascii_lowercase();
        let only_copies =
            ["||", "concat", "format", "json", "to_json"].iter().any(|start| name.starts_with(start));
        if !only_copies && operands.iter().any(is_inferred) {
            return Err(type_error(format!(
                "{name} would receive a token, because this parameter is also used as one; declare the \
                 parameter as TOKEN if that is intended, or pass the result in another parameter"
            )));
        }

        Ok(())
    }

    /// If one of the operands of an equality test is a token, converts the others.
    pub(super) fn align_tokens(&mut self, operands: &mut [Typed], usage: TokenUse) -> Result<()> {
        if operands.iter().any(|operand| self.is_token(operand)) {
            for operand in operands {
                let value = std::mem::replace(operand, Typed::literal(Datum::Null));
                *operand = self.as_token(value, usage)?;
            }
        }

        Ok(())
    }

    /// Plans a comparison.
    pub(super) fn comparison(&mut self, op: CompareOp, left: Typed, right: Typed) -> Result<Expr> {
        let mut operands = [left, right];
        if !matches!(op, CompareOp::Equal | CompareOp::NotEqual) {
            self.align_tokens(&mut operands, TokenUse::Order)?;
        }

        let [left, right] = operands;
        Ok(Expr::Compare(op, self.comparison_operands(left, right)?))
    }

    /// Converts a value to a token, or an array to an array of tokens.
    pub(super) fn as_token(&mut self, typed: Typed, usage: TokenUse) -> Result<Typed> {
        if self.is_token(&typed) {
            return Ok(typed);
        }

        let from = typed.sql_type.element().unwrap_or(typed.sql_type);
        if !(from.is_string() || from.is_integer() || from == SqlType::Unknown) {
            return Err(type_error(format!("cannot convert {from} to TOKEN; write the number as a string")));
        }

        let text = if from.is_string() { from } else { SqlType::Text };
        let sql_type = if usage == TokenUse::Elements { text.array() } else { text };
        let expr = self.convert(typed, sql_type)?;
        let conversion = self.conversion(usage);
        self.state.has_tokens = true;

        let is_stored = self.context.tokenizer.is_none();
        let expr = match expr {
            Expr::Literal(datum) => {
                self.spend(CONVERSION_STEPS * datum.elements().len().max(1))?;
                Expr::Literal(conversion.apply(&datum)?)
            }
            Expr::Slot(slot)
                if is_stored
                    && let Some(parameter) = self.state.parameters.get_mut(slot)
                    && parameter.token_role == TokenRole::Undecided =>
            {
                let is_cast = usage == TokenUse::Cast;
                parameter.token_role = if is_cast { TokenRole::Declared } else { TokenRole::Inferred };
                expr
            }
            _ if is_stored && usage != TokenUse::Cast => return Err(type_error(NOT_A_TOKEN.to_string())),
            _ => {
                let function =
                    Function::typed(CONVERSION, &[sql_type], sql_type, move |arguments, budget| {
                        budget.spend(CONVERSION_STEPS * arguments[0].elements().len().max(1))?;
                        conversion.apply(&arguments[0])
                    });
                Expr::Call(Arc::new(function), vec![expr])
            }
        };

        Ok(Typed::new(expr, sql_type))
    }

    fn conversion(&self, usage: TokenUse) -> Conversion {
        match (self.context.tokenizer, usage) {
            (_, TokenUse::Order) => Conversion::Refused(
                "the order of tokens is unrelated to their numbers; compare a TOKEN with = or IN",
            ),
            (None, _) => Conversion::Refused(NOT_A_TOKEN),
            // A reader who can convert numbers can reverse tokens by trying all numbers.
            (Some(_), _) if self.context.masks_personal && usage != TokenUse::Assignment => {
                Conversion::Refused(
                    "using a number as a TOKEN requires the PERSONAL permission; use the token",
                )
            }
            (Some(tokenizer), _) => Conversion::With(tokenizer.clone()),
        }
    }
}

/// The error for an operand of a stored definition that could be a plaintext number.
pub const NOT_A_TOKEN: &str = "this value must be a token; use an unmodified parameter, a TOKEN variable or \
                               column, or a token from /api/v1/tokens";

/// The treatment of a value that is not a token yet.
enum Conversion {
    With(Arc<dyn Tokenizer>),
    /// The value is an error with this message.
    Refused(&'static str),
}

impl Conversion {
    fn apply(&self, datum: &Datum) -> Result<Datum> {
        match (datum, self) {
            (Datum::Array(elements), _) => {
                elements.iter().map(|element| self.apply(element)).collect::<Result<_>>().map(Datum::Array)
            }
            _ if needs_no_conversion(datum) => Ok(datum.clone()),
            (_, Conversion::With(tokenizer)) => {
                let invalid = || SqlError::value(format!("the value of a TOKEN {}", TokenizeError::Invalid));
                tokenizer.tokenize(datum.as_str()).map(Datum::text).ok_or_else(invalid)
            }
            (_, Conversion::Refused(message)) => Err(SqlError::value(*message)),
        }
    }
}

/// Returns whether a value is NULL, a token or the empty string, which stands for no number and sorts first.
fn needs_no_conversion(datum: &Datum) -> bool {
    match datum {
        Datum::Text(text) => text.is_empty() || token::is_token(text.as_str()),
        other => other.is_null(),
    }
}

/// Returns whether a constant looks like part of a number rather than part of a token.
fn has_digits(datum: &Datum) -> bool {
    match datum {
        Datum::Text(text) => {
            !text.contains(TOKEN_PREFIX)
                && text.as_bytes().windows(4).any(|run| run.iter().all(u8::is_ascii_digit))
        }
        Datum::Array(elements) => elements.iter().any(has_digits),
        _ => false,
    }
}
