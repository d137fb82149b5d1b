//! Planning of the CALL statement: matches arguments to parameters, and converts them to their types.

use super::{Parameter, PlanContext, Planner, State, resolve_unknown};
use crate::{
    Column, Query, Script, SqlError, SqlType, error::Result, execute::Frame, expression::Expr, plan::Node,
    postgres::Coercion,
};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};
use tollgate_schema::suggest::did_you_mean;

/// A parameter of the called procedure.
pub struct CallParameter {
    pub name: String,
    pub sql_type: SqlType,
    /// Whether a call may omit the argument.
    pub is_optional: bool,
}

/// A parsed CALL statement.
pub struct ProcedureCall<'s> {
    script: &'s Script,
    call: &'s ast::Function,
}

/// The planned arguments of a call.
pub struct CallPlan {
    /// A query without tables that returns one row, with a column for each argument.
    pub arguments: Query,
    /// The position of each argument's parameter.
    pub positions: Vec<usize>,
    /// The types of the statement's placeholders.
    pub placeholders: Vec<SqlType>,
}

pub(super) fn not_alone() -> SqlError {
    SqlError::coded("0A000", "CALL is a transaction of its own; send it separately from other statements")
}

impl<'s> ProcedureCall<'s> {
    /// Returns the script's statement, or an error unless it is a single CALL.
    pub fn new(script: &'s Script) -> Result<ProcedureCall<'s>> {
        match &script.statements[..] {
            [only] if let ast::Statement::Call(call) = &only.tree => Ok(ProcedureCall { script, call }),
            _ => Err(not_alone()),
        }
    }

    /// Returns the procedure's name, without the `public` schema.
    pub fn name(&self) -> String {
        let parts = self.call.name.0.iter().filter_map(|part| Some(part.as_ident()?.value.as_str()));
        Vec::from_iter(parts.skip_while(|part| part.eq_ignore_ascii_case("public"))).join(".")
    }

    /// Returns whether each argument is a placeholder or a literal, with at most one cast. Such arguments are
    /// cheap to evaluate, and their plan does not depend on the values.
    pub fn has_simple_arguments(&self, parameters: &[CallParameter]) -> bool {
        let is_simple = |(_, argument): &(usize, &ast::Expr)| match argument {
            ast::Expr::Cast { expr, .. } => matches!(**expr, ast::Expr::Value(_)),
            other => matches!(other, ast::Expr::Value(_)),
        };

        self.arguments(parameters).is_ok_and(|arguments| arguments.iter().all(is_simple))
    }

    /// Plans the arguments.
    ///
    /// # Errors
    ///
    /// Fails if an argument is missing, is repeated, has the wrong type or contains a subquery.
    pub fn plan(&self, parameters: &[CallParameter], context: &PlanContext<'_>) -> Result<CallPlan> {
        let (positions, arguments): (Vec<_>, Vec<_>) = self.arguments(parameters)?.into_iter().unzip();
        let placeholders = super::declared_parameters(self.script, context)?;
        let frame = Frame { slots: placeholders.len(), caches: 0 };
        let budget = self.script.budget.clone();
        let mut planner =
            Planner::new(context, State { parameters: placeholders, frame, budget, ..State::default() });

        let mut computed = Vec::new();
        let mut columns = Vec::new();
        for (position, argument) in positions.iter().zip(arguments) {
            let CallParameter { name, sql_type, .. } = &parameters[*position];
            let expr = self
                .script
                .with_stack(|| planner.nested(0, |planner| planner.call_argument(argument, *sql_type)));
            let expr = expr.map_err(|error| SqlError {
                message: format!("argument {name}: {}", error.message),
                ..error
            })?;

            computed.push((planner.slot(), expr));
            columns.push(Column::new(name, *sql_type));
        }

        let slots = computed.iter().map(|(slot, _)| *slot).collect();
        let resolved = |placeholder: &Parameter| resolve_unknown(placeholder.sql_type);
        Ok(CallPlan {
            arguments: Query::new(Node::unit().project(computed), planner.state.frame, columns, slots),
            positions,
            placeholders: planner.state.parameters.iter().map(resolved).collect(),
        })
    }

    /// Returns each argument with the position of its parameter.
    fn arguments(&self, parameters: &[CallParameter]) -> Result<Vec<(usize, &'s ast::Expr)>> {
        let malformed = || SqlError::syntax("expected CALL name(argument, …, parameter => argument, …)");
        let ast::Function { args: ast::FunctionArguments::List(list), filter: None, over: None, .. } =
            self.call
        else {
            return Err(malformed());
        };

        let names = parameters.iter().map(|parameter| parameter.name.as_str());
        let mismatch = |problem: String| {
            let names = Vec::from_iter(names.clone()).join(", ");
            SqlError::coded("42883", format!("procedure {}({names}): {problem}", self.name()))
        };

        let mut arguments = Vec::new();
        let mut has_named = false;
        let mut is_given = vec![false; parameters.len()];

        for argument in &list.args {
            let (position, expr) = match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) if !has_named => (arguments.len(), expr),
                FunctionArg::Named { name, arg: FunctionArgExpr::Expr(expr), .. } => {
                    has_named = true;
                    let position = names.clone().position(|known| known.eq_ignore_ascii_case(&name.value));
                    let unknown = || {
                        mismatch(format!(
                            "unknown parameter {name}{}",
                            did_you_mean(&name.value, names.clone())
                        ))
                    };
                    (position.ok_or_else(unknown)?, expr)
                }
                _ => return Err(malformed()),
            };

            match is_given.get_mut(position) {
                None => return Err(mismatch("too many arguments".to_string())),
                Some(true) => return Err(mismatch(format!("{} is given twice", parameters[position].name))),
                Some(is_given) => *is_given = true,
            }
            arguments.push((position, expr));
        }

        let mut omitted = parameters.iter().zip(is_given).filter(|(_, is_given)| !is_given);
        match omitted.find(|(parameter, _)| !parameter.is_optional) {
            Some((missing, _)) => Err(mismatch(format!("{} is missing", missing.name))),
            None => Ok(arguments),
        }
    }
}

impl<'a> Planner<'a> {
    fn call_argument(&mut self, argument: &'a ast::Expr, to: SqlType) -> Result<Expr> {
        let argument = self.expr(argument)?;
        let mut has_subquery = false;
        argument.expr.visit(&mut |expr| has_subquery |= expr.subquery().is_some());
        if has_subquery {
            return Err(SqlError::unsupported("a subquery in CALL"));
        }

        // PostgreSQL never narrows an argument, but there is no literal or cast for a TINYINT parameter.
        let is_lossless = argument.sql_type.is_integer() && to.is_integer();
        self.coerce(argument, to, if is_lossless { Coercion::Assignment } else { Coercion::Implicit })
    }
}
