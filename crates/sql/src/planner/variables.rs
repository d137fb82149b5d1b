//! Plans a statement of a procedure, in which names can refer to variables. They become its parameters.

use super::{Conventions, Parameter, PlanContext, Planner, State, Statement, Typed, expression::find_field};
use crate::{
    PlanBudget, Script, SqlError, SqlType, embedded::Variable, error::Result, execute::Frame,
    expression::Expr,
};
use sqlparser::ast::Ident;
use tollgate_schema::catalog::Catalog;

/// Implements [`Prepared::new`](crate::embedded::Prepared::new). Returns one parameter for each variable.
pub(crate) fn plan_embedded(
    text: &str,
    variables: &[Variable],
    targets: &[SqlType],
    catalog: &Catalog,
    budget: &PlanBudget,
) -> Result<(Statement, Vec<Parameter>)> {
    let conventions = Conventions::PostgreSql;
    let script = Script::parse_as(text, conventions, budget)?;
    let script = script.ok_or_else(|| SqlError::syntax("a procedure cannot change the schema"))?;
    if script.parameters > 0 && variables.iter().all(|variable| !variable.name.is_empty()) {
        return Err(SqlError::syntax("? is not a parameter in PL/pgSQL; use the parameter's name"));
    }

    let parameter =
        |&Variable { sql_type, token_role, .. }: &Variable| Parameter { sql_type, token_role, column: None };
    let parameters = variables.iter().map(parameter).collect();
    let frame = Frame { slots: variables.len(), caches: 0 };
    let context = PlanContext { conventions, is_stored_procedure: true, ..PlanContext::new(catalog) };
    let syntax = &script.statements[0];
    let personal_slots = (0..variables.len()).filter(|slot| variables[*slot].is_personal).collect();
    let state = State { parameters, frame, personal_slots, budget: budget.clone(), ..State::default() };
    let mut planner = Planner { variables, insert_types: targets.to_vec(), ..Planner::new(&context, state) };
    let statement = script.with_stack(|| planner.nested(0, |planner| planner.statement(syntax)))?;
    Ok((statement, planner.state.parameters))
}

impl Planner<'_> {
    /// Resolves a name to a variable, if there is one. Fails if a column has the same name.
    pub(super) fn variable(&self, table: Option<&Ident>, name: &Ident) -> Result<Option<Typed>> {
        if self.variables.is_empty() {
            return Ok(None);
        }

        let qualifier = table.map(|table| self.name_of(table)).transpose()?;
        let folded = self.name_of(name)?;
        let is_match = |variable: &Variable| variable.qualifier == qualifier && variable.name == folded;
        let Some(slot) = self.variables.iter().position(is_match) else { return Ok(None) };

        if self.scopes.iter().any(|scope| !matches!(find_field(&scope.fields, table, name), Ok(None))) {
            let message = format!(
                "column reference \"{folded}\" is ambiguous: it is both a variable and a column; rename the \
                 variable, or qualify the name with its table or procedure"
            );
            return Err(SqlError::coded("42702", message));
        }

        Ok(Some(Typed::new(Expr::Slot(slot), self.variables[slot].sql_type)))
    }
}
