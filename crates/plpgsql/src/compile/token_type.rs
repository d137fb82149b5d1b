//! Type checking of `TOKEN` variables and arguments. The planner checks the tokens inside SQL statements.

use super::{Binding, Compiler, Result, SqlParameter, Token, tokens::error_at};
use crate::program::{Slot, Source, Value};
use tollgate_schema::token::is_token;
use tollgate_sql::{Datum, LOSES_TOKEN, NOT_A_TOKEN, TokenRole};

impl Compiler<'_> {
    /// Checks that a value can be assigned to the variable in `slot`.
    pub(super) fn check_token_assignment(
        &mut self,
        first: Token<'_>,
        slot: Slot,
        value: &Value,
    ) -> Result<()> {
        if self.scalars[slot].token_role.is_token() {
            self.require_token(first, value)
        } else {
            self.check_token_loss(first, Binding::Scalar(slot), value.carries_token)
        }
    }

    /// Rejects the assignment of a value that may contain a token to a variable of another type.
    pub(super) fn check_token_loss(
        &self,
        first: Token<'_>,
        binding: Binding,
        carries_token: bool,
    ) -> Result<()> {
        match binding {
            Binding::Scalar(slot) if carries_token && !self.scalars[slot].token_role.is_token() => {
                let name = &self.scalars[slot].name;
                let separator = if name.is_empty() { "" } else { ": " };
                Err(error_at(first, format!("{name}{separator}{LOSES_TOKEN}")))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a variable can receive a column or an array element that is not a token.
    pub(super) fn require_plain(&self, first: Token<'_>, binding: Binding) -> Result<()> {
        match binding {
            Binding::Scalar(slot) if self.scalars[slot].token_role.is_token() => {
                Err(error_at(first, format!("{}: {NOT_A_TOKEN}", self.scalars[slot].name)))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a value can be passed for a parameter of a routine.
    pub(super) fn check_token_argument(
        &mut self,
        first: Token<'_>,
        parameter: &SqlParameter,
        value: &Value,
    ) -> Result<()> {
        if !parameter.token_role.is_token() {
            let loss = || error_at(first, format!("{}: {LOSES_TOKEN}", parameter.name));
            return if value.carries_token { Err(loss()) } else { Ok(()) };
        }

        self.require_token(first, value)?;
        match variable_of(value) {
            Some(slot)
                if parameter.token_role == TokenRole::Declared
                    && self.scalars[slot].token_role != TokenRole::Declared =>
            {
                let message = format!(
                    "the policy computes inputs from the digits of {}, which a procedure does not receive; \
                     declare {} as TOKEN to let those inputs treat the number as missing",
                    parameter.name, self.scalars[slot].name
                );
                Err(error_at(first, message))
            }
            _ => Ok(()),
        }
    }

    /// Fails unless the value is a token or NULL, or is a parameter that can become a token.
    fn require_token(&mut self, first: Token<'_>, value: &Value) -> Result<()> {
        let is_constant = |datum: &Datum| datum.is_null() || is_token(datum.as_str());
        match (&value.source, variable_of(value)) {
            _ if value.is_token => Ok(()),
            (Source::Simple(expression), _) if expression.as_literal().is_some_and(is_constant) => Ok(()),
            (_, Some(slot)) if self.scalars[slot].token_role == TokenRole::Undecided => {
                self.inferred_tokens.insert(slot);
                Ok(())
            }
            _ => Err(error_at(first, NOT_A_TOKEN)),
        }
    }
}

fn variable_of(value: &Value) -> Option<Slot> {
    match &value.source {
        Source::Simple(expression) => expression.as_variable(),
        Source::Query(_) => None,
    }
}
