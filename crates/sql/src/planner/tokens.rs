//! Planning of the `TOKEN` type. Whatever is compared with a token or assigned to a token column is converted
//! to a token, or else the statement is rejected.
//!
//! A request has the key, so its values are converted. A stored definition does not: its parameters become
//! tokens, which the router converts before a call runs, and its other operands must already be tokens.

use super::{Planner, Typed, token_flow::cast_operand, type_error};
use crate::{
    Datum, Function, SqlError, SqlType,
    error::Result,
    expression::{Expr, SubqueryUse},
};
use std::sync::Arc;
use tollgate_schema::{
    catalog::CompareOp,
    token::{self, TOKEN, TokenizeError, Tokenizer},
};

/// The name of the function that converts or checks a value at run time.
pub(super) const CONVERSION: &str = "::token";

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

    pub(super) fn yields_token(&self, expr: &Expr) -> bool {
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

        self.guard_call(&mut typed)?;
        self.check_inferred_arguments(&typed.expr)?;
        if typed.sql_type.is_string() && self.yields_token(&typed.expr) {
            typed.declared = Some(TOKEN);
        }

        Ok(typed)
    }

    /// Rejects a function of a parameter whose author may not know that it is a token.
    fn check_inferred_arguments(&self, expr: &Expr) -> Result<()> {
        let Expr::Call(function, operands) = expr else { return Ok(()) };
        let is_inferred = |operand: &Expr| {
            let operand = cast_operand(operand).unwrap_or(operand);
            matches!(operand, Expr::Slot(slot) if self.state.parameters.get(*slot)
                .is_some_and(|parameter| parameter.token_role == TokenRole::Inferred))
        };

        let name = function.name.to_ascii_lowercase();
        let only_copies =
            ["||", "concat", "format", "json", "to_json"].iter().any(|start| name.starts_with(start));
        if !only_copies && cast_operand(expr).is_none() && operands.iter().any(is_inferred) {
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
            // A cast must not hide an indexed column.
            let expr = cast_operand(&typed.expr).cloned().unwrap_or(typed.expr);
            if let Expr::Slot(slot) = expr {
                self.state.token_slots.insert(slot);
            }

            return Ok(Typed { expr, ..typed });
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
        let refusal = if usage == TokenUse::Order {
            Some("the order of tokens is unrelated to their numbers; compare a TOKEN with = or IN")
        } else if self.context.tokenizer.is_none() {
            Some(NOT_A_TOKEN)
        } else if self.context.masks_personal && usage != TokenUse::Assignment {
            // A reader who can convert numbers can reverse tokens by trying all numbers.
            Some("using a number as a TOKEN requires the PERSONAL permission; use the token")
        } else {
            None
        };

        Conversion { key: self.context.tokenizer.cloned(), refusal, usage }
    }
}

/// The error for an operand of a stored definition that could be a plaintext number.
pub const NOT_A_TOKEN: &str = "this value must be a token; use an unmodified parameter, a TOKEN variable or \
                               column, or a token from /api/v1/tokens";

/// The treatment of a value that does not have the type `TOKEN` yet.
struct Conversion {
    key: Option<Arc<dyn Tokenizer>>,
    /// The error for a number, if it must not be converted.
    refusal: Option<&'static str>,
    usage: TokenUse,
}

impl Conversion {
    fn apply(&self, datum: &Datum) -> Result<Datum> {
        match (datum, self.refusal) {
            (Datum::Array(elements), _) => {
                elements.iter().map(|element| self.apply(element)).collect::<Result<_>>().map(Datum::Array)
            }
            (_, Some(message)) if !needs_no_conversion(datum) => Err(SqlError::value(message)),
            _ if datum.is_null() || datum.as_str().is_empty() => Ok(datum.clone()),
            _ => match (token::convert(self.key.as_deref(), datum.as_str()), self.usage) {
                (Ok(token), _) => Ok(Datum::text(&*token)),
                // Rows from before a token reset can still be found.
                (Err(TokenizeError::Retired), TokenUse::Equality | TokenUse::Elements | TokenUse::Order) => {
                    Ok(datum.clone())
                }
                (Err(reason), _) => Err(invalid(reason)),
            },
        }
    }
}

pub(super) fn invalid(reason: TokenizeError) -> SqlError {
    SqlError::value(format!("the value of a TOKEN {reason}"))
}

/// Returns whether a value is NULL, a token or the empty string, which stands for no number and sorts first.
fn needs_no_conversion(datum: &Datum) -> bool {
    match datum {
        Datum::Text(text) => text.is_empty() || token::is_token(text.as_str()),
        other => other.is_null(),
    }
}
