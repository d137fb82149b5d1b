//! The planner. It converts syntax trees into plans by resolving names to slots, type-checking expressions
//! and inferring parameter types. Access paths and join order are left to the optimizer.

mod aggregate;
mod aggregate_types;
mod call;
mod columns;
mod expression;
mod from;
mod grouping;
mod operator;
pub(crate) mod personal_flow;
mod postgres;
pub(crate) mod procedure_call;
mod query;
mod select;
pub(crate) mod token_flow;
pub(crate) mod tokens;
mod variables;
mod volatile;
mod window;
mod write;

pub(crate) use columns::{CheckPlan, plan_check};
pub(crate) use variables::plan_embedded;

use crate::{
    Column, Datum, ErrorKind, Extension, PlanBudget, Query, Script, SqlError, SqlType, Write,
    error::Result,
    execute::Frame,
    explain,
    expression::{Expr, Slot, Slots},
    limits::{COLUMNS_MAX, DEPTH_MAX, JOINS_MAX, PLAN_SIZE_MAX, RELATIONS_MAX},
    optimize::{Optimizer, Runs},
    plan::{Aggregate, Node, Window},
    script::{Syntax, check_name},
};
use sqlparser::ast;
use tokens::TokenRole;
use tollgate_schema::{
    catalog::{Catalog, QueryView},
    refinement::DeclaredType,
    token::Tokenizer,
};

/// The approximate memory for one expression or column of a plan.
const EXPR_BYTES: usize = 96;

/// Stack space guaranteed for planning one nesting level, including the optimizer's recursion over that
/// subplan.
const STACK_BYTES: usize = 1 << 20;

/// The context in which a statement is planned.
#[derive(Clone, Copy)]
pub struct PlanContext<'a> {
    pub catalog: &'a Catalog,
    /// Whether the plan will run on live stores. A plan without indexes can also run on read snapshots.
    pub has_indexes: bool,
    /// Whether personal columns are masked when read.
    pub masks_personal: bool,
    /// Whether unmasked copies of personal values are recorded instead of rejected. A stored procedure must
    /// keep running if it has one.
    pub is_stored_procedure: bool,
    /// Converts the numbers that a request uses as tokens. A stored definition is planned without it.
    pub tokenizer: Option<&'a std::sync::Arc<dyn Tokenizer>>,
    pub conventions: Conventions,
    /// The session time zone, which only PostgreSQL conventions use.
    pub time_zone: &'a crate::postgres::TimeZone,
    pub extension: Option<&'a dyn Extension>,
    /// The system views. A query that reads one can run only on `Partitions::Snapshots`.
    pub system_views: &'a [std::sync::Arc<dyn crate::system_view::SystemView>],
    /// The types of the leading parameters. `Unknown` leaves a type unspecified.
    pub types: &'a [SqlType],
    /// The values of all parameters, to embed in the plan. If `None`, they are bound at execution.
    pub values: Option<&'a [Datum]>,
}

impl<'a> PlanContext<'a> {
    /// Creates a context for live stores, with VoltDB conventions and unbound parameters.
    pub fn new(catalog: &'a Catalog) -> PlanContext<'a> {
        PlanContext {
            catalog,
            has_indexes: true,
            masks_personal: false,
            is_stored_procedure: false,
            tokenizer: None,
            conventions: Conventions::VoltDb,
            time_zone: &crate::postgres::UTC,
            extension: None,
            system_views: &[],
            types: &[],
            values: None,
        }
    }
}

/// The behavior to use where VoltDB and PostgreSQL interpret the same SQL differently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Conventions {
    /// Names are uppercase, and unnamed columns are called `C1`, `C2` and so on. NULL sorts lowest. AVG of
    /// integers is an integer. CONCAT returns NULL if any argument is NULL. LOG is the natural logarithm.
    /// LIKE has no default escape character.
    #[default]
    VoltDb,
    /// Names are lowercase, and unnamed columns are named after their function. NULL sorts highest. AVG of
    /// integers is a DECIMAL. CONCAT ignores NULLs. LOG uses base 10. The default escape character of LIKE is
    /// the backslash.
    PostgreSql,
}

/// The planned statements of a script and their shared parameters.
#[derive(Debug)]
pub struct Plans {
    pub statements: Vec<Statement>,
    pub parameters: Vec<Parameter>,
}

/// A planned statement.
#[derive(Debug)]
pub enum Statement {
    Query(Query),
    Write(Write),
}

/// The inferred properties of a parameter.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Parameter {
    /// The declared or inferred type. Defaults to VARCHAR.
    pub sql_type: SqlType,
    /// The first column that the parameter is compared with or assigned to.
    pub column: Option<String>,
    pub token_role: TokenRole,
}

/// Plans each statement of a script.
///
/// # Errors
///
/// Fails if a statement is invalid, is unsupported or exceeds a limit, or if the number of parameter values
/// is wrong.
pub fn plan(script: &Script, context: &PlanContext<'_>) -> Result<Plans> {
    let mut parameters = declared_parameters(script, context)?;
    loop {
        // The earlier uses of a parameter that turns out to be a token must be planned again.
        let plans = plan_with(script, context, parameters.clone())?;
        let mut is_settled = true;
        for (parameter, planned) in parameters.iter_mut().zip(&plans.parameters) {
            is_settled &= parameter.token_role == planned.token_role;
            parameter.token_role = planned.token_role;
        }

        if is_settled {
            return Ok(plans);
        }
    }
}

fn plan_with(script: &Script, context: &PlanContext<'_>, mut parameters: Vec<Parameter>) -> Result<Plans> {
    let mut statements = Vec::new();
    let mut size = 0;
    for syntax in &script.statements {
        let frame = Frame { slots: parameters.len(), caches: 0 };
        let state = State { parameters, frame, size, budget: script.budget.clone(), ..State::default() };
        let mut planner = Planner::new(context, state);

        let planned = script.with_stack(|| planner.nested(0, |planner| planner.statement(syntax)));
        statements.push(planned.map_err(|error| error.at(syntax.span))?);
        parameters = planner.state.parameters;
        size = planner.state.size;
    }

    for parameter in parameters.iter_mut() {
        parameter.sql_type = resolve_unknown(parameter.sql_type);
    }

    Ok(Plans { statements, parameters })
}

/// Returns the script's parameters with the types that the caller has specified.
fn declared_parameters(script: &Script, context: &PlanContext<'_>) -> Result<Vec<Parameter>> {
    if let Some(values) = context.values.filter(|values| values.len() != script.parameters) {
        let expected = script.parameters;
        let actual = values.len();
        return Err(SqlError::syntax(format!(
            "wrong number of parameters: expected {expected}, got {actual}"
        )));
    }

    let parameter = |index: usize| Parameter {
        sql_type: context.types.get(index).copied().unwrap_or_default(),
        ..Parameter::default()
    };
    Ok((0..script.parameters).map(parameter).collect())
}

/// Returns the columns of a non-materialized view.
///
/// # Errors
///
/// Fails if the view's query cannot be planned against the catalog.
pub fn describe_view(
    view: &QueryView,
    context: &PlanContext<'_>,
    budget: &PlanBudget,
) -> Result<Vec<Column>> {
    let state = State { budget: budget.clone(), ..State::default() };
    Ok(Planner::new(context, state).query_view(view)?.fields.iter().map(Field::column).collect())
}

/// Defaults an unknown type to VARCHAR.
fn resolve_unknown(sql_type: SqlType) -> SqlType {
    match sql_type {
        SqlType::Unknown => SqlType::Text,
        SqlType::Array(SqlType::Unknown) => SqlType::Text.array(),
        other => other,
    }
}

struct Planner<'a> {
    context: &'a PlanContext<'a>,
    state: State,
    /// Name scopes, from the outermost query to the current one.
    scopes: Vec<Scope<'a>>,
    /// The common table expressions (CTEs) in scope.
    named_queries: Vec<query::NamedQuery<'a>>,
    /// Target column types for the next SELECT, if it feeds an INSERT.
    insert_types: Vec<SqlType>,
    /// The variables of the enclosing procedure, one for each parameter.
    variables: &'a [crate::embedded::Variable],
}

/// State shared by all parts of a statement, including expanded views.
#[derive(Default)]
struct State {
    budget: PlanBudget,
    parameters: Vec<Parameter>,
    frame: Frame,
    size: usize,
    relations: usize,
    joins: usize,
    depth: usize,
    volatile_calls: usize,
    /// Whether pre-aggregation is disabled, because EXPLAIN ANALYZE would reveal the number of distinct
    /// masked values.
    hides_groups: bool,
    /// Whether any expression so far involves a token.
    has_tokens: bool,
    /// The slots other than parameters that are known to hold tokens.
    token_slots: Slots,
    /// The slots that may contain tokens (see [`token_flow`]).
    token_carriers: Slots,
    /// The slots whose values derive from personal columns (see [`personal_flow`]).
    personal_slots: Slots,
    personal_writes: personal_flow::PersonalWrites,
    /// The result of [`Planner::source_parameters`] for each computed slot.
    source_parameters: std::collections::BTreeMap<Slot, Slots>,
}

#[derive(Default)]
struct Scope<'a> {
    fields: Vec<Field>,
    /// Output columns, which clauses after the SELECT list may reference.
    aliases: Vec<(String, Typed)>,
    /// The expressions of the select list, with their indexes in `aliases`.
    items: Vec<(&'a ast::Expr, usize)>,
    /// The slots and arguments of the GROUPING calls.
    groupings: Vec<(Slot, Vec<Expr>)>,
    /// Aggregate calls found so far, or `None` where they are not allowed. The next two fields work the same
    /// way.
    aggregates: Option<Vec<(Slot, Aggregate)>>,
    windows: Option<Vec<Window>>,
    table_functions: Option<Vec<Node>>,
    named_windows: &'a [ast::NamedWindowDefinition],
}

/// A named column of a relation.
#[derive(Clone, Debug)]
struct Field {
    /// The table name or alias. May be empty.
    table: String,
    name: String,
    slot: Slot,
    sql_type: SqlType,
    declared: Option<DeclaredType>,
    is_integral: bool,
    /// Whether a merged USING column hides this one, so that only a qualified name finds it.
    is_replaced: bool,
    whole_row: postgres::WholeRow,
}

impl Field {
    fn new(name: String, slot: Slot, sql_type: SqlType) -> Field {
        Field {
            table: String::new(),
            name,
            slot,
            sql_type,
            declared: None,
            is_integral: false,
            is_replaced: false,
            whole_row: postgres::WholeRow::Record,
        }
    }

    fn typed(&self) -> Typed {
        Typed {
            declared: self.declared,
            is_integral: self.is_integral,
            ..Typed::new(Expr::Slot(self.slot), self.sql_type)
        }
    }

    /// Returns the declared type if it is `TOKEN`, which a copy of the column must keep.
    fn token_type(&self) -> Option<DeclaredType> {
        self.declared.filter(|declared| *declared == tollgate_schema::token::TOKEN)
    }

    fn column(&self) -> Column {
        Column {
            name: self.name.clone(),
            sql_type: resolve_unknown(self.sql_type),
            declared: self.declared,
            is_integral: self.is_integral,
            carries_token: false,
            is_personal: false,
            variables: Vec::new(),
        }
    }
}

/// A plan node and its output columns.
#[derive(Clone)]
struct Relation {
    node: Node,
    fields: Vec<Field>,
}

/// An expression with its type.
#[derive(Clone, Debug)]
struct Typed {
    expr: Expr,
    sql_type: SqlType,
    /// See [`Column::declared`].
    declared: Option<DeclaredType>,
    /// See [`Column::is_integral`].
    is_integral: bool,
    /// Whether [`Planner::adopt_type`] applies.
    is_untyped_parameter: bool,
}

impl Typed {
    fn new(expr: Expr, sql_type: SqlType) -> Typed {
        Typed { expr, sql_type, declared: None, is_integral: false, is_untyped_parameter: false }
    }

    /// Returns whether every possible value is an integer or NULL.
    fn has_only_integers(&self) -> bool {
        self.is_integral
            || self.sql_type.is_integer()
            || self.sql_type == SqlType::Unknown && self.expr == Expr::NULL
    }

    fn literal(datum: impl Into<Datum>) -> Typed {
        let datum = datum.into();
        Typed::new(Expr::Literal(datum.clone()), SqlType::from_datum(&datum))
    }

    fn boolean(expr: Expr) -> Typed {
        Typed::new(expr, SqlType::Boolean)
    }
}

fn too_large(problem: &str) -> SqlError {
    SqlError::new(ErrorKind::Limit, format!("the statement {problem}"))
}

fn type_error(message: String) -> SqlError {
    SqlError::new(ErrorKind::Type, message)
}

impl<'a> Planner<'a> {
    fn new(context: &'a PlanContext<'a>, mut state: State) -> Planner<'a> {
        state.has_tokens =
            state.has_tokens || state.parameters.iter().any(|parameter| parameter.token_role.is_token());
        Planner {
            context,
            state,
            scopes: Vec::new(),
            named_queries: Vec::new(),
            insert_types: Vec::new(),
            variables: &[],
        }
    }

    fn statement(&mut self, syntax: &'a Syntax) -> Result<Statement> {
        let catalog = self.context.catalog;
        let heading = if self.is_postgresql() { "QUERY PLAN" } else { "EXECUTION_PLAN" };
        if let ast::Statement::Call(_) = syntax.tree {
            return Err(procedure_call::not_alone());
        }

        let ast::Statement::Query(query) = &syntax.tree else {
            let write = self.write(syntax)?;
            if !syntax.is_explanation {
                return Ok(Statement::Write(write));
            }

            if syntax.analysis.is_some() {
                let message =
                    "EXPLAIN ANALYZE supports only queries; use EXPLAIN, or analyze a SELECT of the rows";
                return Err(SqlError::new(ErrorKind::Unsupported, message));
            }

            let query = Query::new(Node::unit(), self.state.frame, Vec::new(), Vec::new());
            return Ok(Statement::Query(query.with_explanation(heading, explain::write(&write, catalog))));
        };

        self.state.hides_groups = syntax.analysis.is_some() && self.context.masks_personal;
        let relation = self.query(query)?;
        let Relation { node, fields } = self.output(relation)?;
        let slots: Vec<Slot> = fields.iter().map(|field| field.slot).collect();
        let mut node = self.finish(node, &slots)?;

        self.optimizer().run_partitionwise(&mut node);
        let explanation = syntax.is_explanation.then(|| explain::query(&node, catalog));
        let columns = fields.iter().map(|field| self.result_column(field)).collect();
        let query = Query::new(node, self.state.frame, columns, slots);

        Ok(Statement::Query(match explanation {
            Some(lines) => query.with_explanation(heading, lines).with_analysis(syntax.analysis),
            None => query,
        }))
    }

    /// Applies the extension's conversions to the result columns.
    fn output(&mut self, Relation { node, mut fields }: Relation) -> Result<Relation> {
        let mut computed = Vec::new();
        for field in &mut fields {
            if let Some(function) =
                self.context.extension.and_then(|extension| extension.output(field.sql_type))
            {
                let converted = self.invoke(function, vec![field.typed()])?;
                field.slot = self.slot();
                field.sql_type = converted.sql_type;
                computed.push((field.slot, converted.expr));
            }
        }

        Ok(Relation { node: node.project(computed), fields })
    }

    fn optimizer(&mut self) -> Optimizer<'_> {
        let PlanContext { catalog, has_indexes, time_zone, .. } = *self.context;
        let State { parameters, frame, .. } = &mut self.state;
        Optimizer {
            catalog,
            time_zone,
            has_indexes,
            parameters: parameters.len(),
            caches: &mut frame.caches,
            slots: &mut frame.slots,
        }
    }

    /// Optimizes a query or subquery. `needed` lists the output slots that will be read.
    fn finish(&mut self, node: Node, needed: &[Slot]) -> Result<Node> {
        // At each level, the optimizer inspects the expressions and slots below it.
        self.spend(16 * height(&node) * (size_of_node(&node) + node.written().len()))?;
        let runs =
            if node.outer(self.state.parameters.len()).is_empty() { Runs::Once } else { Runs::Repeatedly };
        let mut node = self.optimizer().optimize(node, Vec::new(), runs);
        node.prune(&mut needed.iter().copied().collect());
        if !self.state.hides_groups {
            self.optimizer().summarize(&mut node);
        }

        Ok(node)
    }

    fn is_postgresql(&self) -> bool {
        self.context.conventions == Conventions::PostgreSql
    }

    /// Converts an unquoted name to the case that the client expects.
    fn fold_case(&self, name: &str) -> String {
        if self.is_postgresql() { name.to_ascii_lowercase() } else { name.to_ascii_uppercase() }
    }

    fn name_of(&self, ident: &ast::Ident) -> Result<String> {
        // An alias may be written as a string literal, whose length is not limited.
        check_name(&ident.value, ident.span)?;
        Ok(if ident.quote_style.is_some() { ident.value.clone() } else { self.fold_case(&ident.value) })
    }

    fn spend(&self, steps: usize) -> Result<()> {
        self.state.budget.spend(steps)
    }

    fn slot(&mut self) -> Slot {
        self.state.size += 1;
        self.state.frame.slots += 1;
        self.state.frame.slots - 1
    }

    fn cache(&mut self) -> usize {
        self.state.frame.caches += 1;
        self.state.frame.caches - 1
    }

    fn grow(&mut self, size: usize) -> Result<()> {
        self.state.size += size;
        if self.state.size > PLAN_SIZE_MAX {
            Err(too_large("is too large after expanding views, CTEs and repeated expressions"))
        } else {
            self.state.budget.hold(size * EXPR_BYTES)
        }
    }

    /// Clones an expression and counts the clone toward the plan size limit.
    fn copy(&mut self, typed: &Typed) -> Result<Typed> {
        self.grow(size_of_expr(&typed.expr))?;
        Ok(typed.clone())
    }

    fn count_relation(&mut self) -> Result<()> {
        self.state.relations += 1;
        if self.state.relations > RELATIONS_MAX {
            return Err(too_large(&format!("reads more than {RELATIONS_MAX} tables and queries")));
        }
        self.grow(1)
    }

    fn count_joins(&mut self, joins: usize) -> Result<()> {
        self.state.joins += joins;
        if self.state.joins > JOINS_MAX {
            return Err(too_large(&format!("has more than {JOINS_MAX} joins, windows and set operations")));
        }
        Ok(())
    }

    /// Runs `plan` one nesting level deeper. `weight` is the level's relative stack usage.
    fn nested<T>(&mut self, weight: usize, plan: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.state.depth > DEPTH_MAX {
            return Err(too_large("is nested too deeply"));
        }

        self.state.depth += weight;
        let planned = stacker::maybe_grow(STACK_BYTES, 4 * STACK_BYTES, || plan(self));
        self.state.depth -= weight;
        planned
    }

    /// Runs `plan` in a new scope that contains `fields`.
    fn with_scope<T>(&mut self, fields: Vec<Field>, plan: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.scopes.push(Scope { fields, ..Scope::default() });
        let planned = plan(self);
        self.scopes.pop();
        planned
    }

    fn scope(&mut self) -> &mut Scope<'a> {
        self.scopes.last_mut().expect("expressions are planned within a scope")
    }
}

/// Returns the number of nodes in an expression, including its subqueries. Clones of an expression share
/// their subqueries, but each clone counts them in full, because traversals visit them once per clone.
pub(crate) fn size_of_expr(expr: &Expr) -> usize {
    let mut size = 0;
    expr.visit(&mut |expr| {
        size += 1 + match expr {
            // Large constants add to the size even though clones share them, because comparing two
            // expressions reads the whole constant.
            Expr::Literal(datum) => datum.bytes() / 1_024,
            Expr::In(_, list) => crate::datum::bytes_of(list) / 1_024,
            _ => expr.subquery().map_or(0, |subquery| subquery.outer.len() + size_of_node(&subquery.node)),
        }
    });

    size
}

fn height(node: &Node) -> usize {
    1 + node.inputs().into_iter().map(height).max().unwrap_or(0)
}

fn check_width(columns: usize) -> Result<()> {
    if columns > COLUMNS_MAX {
        return Err(too_large(&format!("has a query with more than {COLUMNS_MAX} columns: select fewer")));
    }
    Ok(())
}

fn size_of_node(node: &Node) -> usize {
    let mut size = 0;
    node.visit(&mut |node| size += 1 + node.expressions().into_iter().map(size_of_expr).sum::<usize>());
    size
}

/// Splits a name such as `pg_catalog.lower` into its optional qualifier and its last part.
fn split_name(name: &ast::ObjectName) -> Result<(Option<&ast::Ident>, &ast::Ident)> {
    let mut parts = name.0.iter().rev().filter_map(ast::ObjectNamePart::as_ident);
    let last = parts.next().ok_or_else(|| SqlError::syntax("expected a name"))?;
    Ok((parts.next(), last))
}
