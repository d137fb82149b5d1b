//! Turns syntax trees into plans: names become slots, every expression gets a type, and parameters get theirs
//! from where they stand. It never knows rows, and leaves to the optimizer how they are found.

mod aggregate;
mod call;
mod expression;
mod from;
mod operator;
mod query;
mod select;
mod write;

use crate::{
    Column, Datum, ErrorKind, Extension, PlanBudget, Query, Script, SqlError, SqlType, Write,
    error::Result,
    execute::Frame,
    explain,
    expression::{Expr, Slot},
    limits::{COLUMNS_MAX, DEPTH_MAX, JOINS_MAX, PLAN_SIZE_MAX, RELATIONS_MAX},
    optimize::{Optimizer, Runs},
    plan::{Aggregate, Node, Window},
    script::{Syntax, check_name},
};
use sqlparser::ast;
use tollgate_schema::{
    catalog::{Catalog, QueryView},
    types::Type,
};

/// The approximate memory for one expression or column of a plan.
const EXPR_BYTES: usize = 96;

/// The stack that planning one level may take, including the optimizer's recursion over the plan below it.
const STACK_BYTES: usize = 1 << 20;

/// The context in which a statement is planned.
#[derive(Clone, Copy)]
pub struct PlanContext<'a> {
    pub catalog: &'a Catalog,
    /// Whether the plan will run on live stores. A plan without indexes can also run on read snapshots.
    pub has_indexes: bool,
    /// Whether personal columns are masked when read.
    pub masks_personal: bool,
    pub conventions: Conventions,
    pub extension: Option<&'a dyn Extension>,
    /// The types of the leading parameters. `Unknown` leaves a type unspecified.
    pub types: &'a [SqlType],
    /// The values of all parameters, to embed in the plan. If `None`, they are bound at execution.
    pub values: Option<&'a [Datum]>,
}

impl<'a> PlanContext<'a> {
    /// For stores, with VoltDB's conventions and open parameters.
    pub fn new(catalog: &'a Catalog) -> PlanContext<'a> {
        let conventions = Conventions::VoltDb;
        PlanContext {
            catalog,
            has_indexes: true,
            masks_personal: false,
            conventions,
            extension: None,
            types: &[],
            values: None,
        }
    }
}

/// The few things in which the clients of the two databases expect different answers to the same text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Conventions {
    /// Names are in upper case, and `C1`, `C2`, … where there is none. NULL sorts lowest. The average of
    /// integers is an integer. CONCAT of a NULL is NULL. LOG is the natural one. LIKE has no escape.
    #[default]
    VoltDb,
    /// Names are in lower case, and that of the function where there is none. NULL sorts highest. The average
    /// of integers is a DECIMAL. CONCAT passes over NULLs. LOG is to the base 10. LIKE has the backslash.
    PostgreSql,
}

/// The statements of a text, planned.
#[derive(Debug)]
pub struct Plans {
    pub statements: Vec<Statement>,
    pub parameters: Vec<Parameter>,
}

#[derive(Debug)]
pub enum Statement {
    Query(Query),
    Write(Write),
}

/// What a text says of one of its parameters.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Parameter {
    /// VARCHAR, if nothing says more.
    pub sql_type: SqlType,
    /// The first column that it is compared with or written to.
    pub column: Option<String>,
}

/// Plans each statement of a script.
pub fn plan(script: &Script, setting: &PlanContext<'_>) -> Result<Plans> {
    if let Some(values) = setting.values.filter(|values| values.len() != script.parameters) {
        let (wanted, given) = (script.parameters, values.len());
        return Err(SqlError::syntax(format!(
            "the statement has {wanted} parameters, {given} values were given"
        )));
    }
    let parameter =
        |at: usize| Parameter { sql_type: setting.types.get(at).copied().unwrap_or_default(), column: None };
    let (mut parameters, mut statements, mut size) =
        ((0..script.parameters).map(parameter).collect::<Vec<_>>(), Vec::new(), 0);
    for syntax in &script.statements {
        let frame = Frame { slots: parameters.len(), caches: 0 };
        let mut planner = Planner::new(
            setting,
            State { parameters, frame, size, budget: script.budget.clone(), ..State::default() },
        );
        statements.push(
            script
                .with_stack(|| planner.deeper(0, |planner| planner.statement(syntax)))
                .map_err(|error| error.at(syntax.span))?,
        );
        (parameters, size) = (planner.state.parameters, planner.state.size);
    }
    parameters.iter_mut().for_each(|parameter| parameter.sql_type = settled(parameter.sql_type));
    Ok(Plans { statements, parameters })
}

/// The columns of a view that is not stored. An error says why its query can't run over this catalogue.
pub fn describe_view(
    view: &QueryView,
    setting: &PlanContext<'_>,
    budget: &PlanBudget,
) -> Result<Vec<Column>> {
    let state = State { budget: budget.clone(), ..State::default() };
    Ok(Planner::new(setting, state).query_view(view)?.fields.iter().map(Field::column).collect())
}

/// What nothing has given a type is a text.
fn settled(sql_type: SqlType) -> SqlType {
    match sql_type {
        SqlType::Unknown => SqlType::Text,
        SqlType::Array(SqlType::Unknown) => SqlType::Text.array(),
        other => other,
    }
}

struct Planner<'a> {
    setting: &'a PlanContext<'a>,
    state: State,
    /// What names mean, from the outermost query to the present one.
    scopes: Vec<Scope<'a>>,
    /// What WITH has named so far.
    named_queries: Vec<query::NamedQuery<'a>>,
    /// The types that an INSERT wants of the next SELECT.
    wanted: Vec<SqlType>,
}

/// What all parts of a statement share, those in its views too.
#[derive(Default)]
struct State {
    budget: PlanBudget,
    parameters: Vec<Parameter>,
    frame: Frame,
    size: usize,
    relations: usize,
    joins: usize,
    depth: usize,
}

#[derive(Default)]
struct Scope<'a> {
    fields: Vec<Field>,
    /// The columns of the result, which the clauses behind the SELECT list may name.
    aliases: Vec<(String, Typed)>,
    /// These three are `None` where no such call may stand.
    aggregates: Option<Vec<(Slot, Aggregate)>>,
    windows: Option<Vec<Window>>,
    table_functions: Option<Vec<Node>>,
    named_windows: &'a [ast::NamedWindowDefinition],
}

/// A column that has a name.
#[derive(Clone, Debug)]
struct Field {
    /// The name or alias of its table; it may be empty.
    table: String,
    name: String,
    slot: Slot,
    sql_type: SqlType,
    declared: Option<Type>,
    /// USING has put another one in its place: it is found only with its table's name.
    is_replaced: bool,
}

impl Field {
    fn new(name: String, slot: Slot, sql_type: SqlType) -> Field {
        Field { table: String::new(), name, slot, sql_type, declared: None, is_replaced: false }
    }

    fn typed(&self) -> Typed {
        Typed { expr: Expr::Slot(self.slot), sql_type: self.sql_type, declared: self.declared }
    }

    fn column(&self) -> Column {
        Column { name: self.name.clone(), sql_type: settled(self.sql_type), declared: self.declared }
    }
}

/// A node with the columns of its rows.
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
    declared: Option<Type>,
}

impl Typed {
    fn new(expr: Expr, sql_type: SqlType) -> Typed {
        Typed { expr, sql_type, declared: None }
    }

    fn literal(datum: impl Into<Datum>) -> Typed {
        let datum = datum.into();
        Typed::new(Expr::Literal(datum.clone()), SqlType::of(&datum))
    }

    fn truth(expr: Expr) -> Typed {
        Typed::new(expr, SqlType::Boolean)
    }
}

fn too_large(what: &str) -> SqlError {
    SqlError::new(ErrorKind::Limit, format!("the statement {what}"))
}

fn type_error(message: String) -> SqlError {
    SqlError::new(ErrorKind::Type, message)
}

impl<'a> Planner<'a> {
    fn new(setting: &'a PlanContext<'a>, state: State) -> Planner<'a> {
        Planner { setting, state, scopes: Vec::new(), named_queries: Vec::new(), wanted: Vec::new() }
    }

    fn statement(&mut self, syntax: &'a Syntax) -> Result<Statement> {
        let catalog = self.setting.catalog;
        let heading = if self.is_postgresql() { "QUERY PLAN" } else { "EXECUTION_PLAN" };
        let ast::Statement::Query(query) = &syntax.tree else {
            let write = self.write(syntax)?;
            if !syntax.is_explanation {
                return Ok(Statement::Write(write));
            }
            let query = Query::new(Node::unit(), self.state.frame, Vec::new(), Vec::new());
            return Ok(Statement::Query(query.explained_by(heading, explain::write(&write, catalog))));
        };
        let relation = self.query(query)?;
        let Relation { node, fields } = self.output(relation)?;
        let slots: Vec<Slot> = fields.iter().map(|field| field.slot).collect();
        let mut node = self.finish(node, &slots)?;
        self.optimizer().run_partitionwise(&mut node);
        let explanation = syntax.is_explanation.then(|| explain::query(&node, catalog));
        let query = Query::new(node, self.state.frame, fields.iter().map(Field::column).collect(), slots);
        Ok(Statement::Query(match explanation {
            Some(lines) => query.explained_by(heading, lines),
            None => query,
        }))
    }

    /// Applies the extension's conversions to the result columns.
    fn output(&mut self, Relation { node, mut fields }: Relation) -> Result<Relation> {
        let mut computed = Vec::new();
        for field in &mut fields {
            if let Some(function) =
                self.setting.extension.and_then(|extension| extension.output(field.sql_type))
            {
                let converted = self.invoke(function, vec![field.typed()])?;
                (field.slot, field.sql_type) = (self.slot(), converted.sql_type);
                computed.push((field.slot, converted.expr));
            }
        }
        Ok(Relation { node: node.project(computed), fields })
    }

    fn optimizer(&mut self) -> Optimizer<'_> {
        let (PlanContext { catalog, has_indexes, .. }, State { parameters, frame, .. }) =
            (*self.setting, &mut self.state);
        Optimizer { catalog, has_indexes, parameters: parameters.len(), caches: &mut frame.caches }
    }

    /// Makes a query or a subquery ready to run. `needed` are the slots that are read of its rows.
    fn finish(&mut self, node: Node, needed: &[Slot]) -> Result<Node> {
        // At each level, the optimizer inspects the expressions and slots below it.
        self.spend(16 * height(&node) * (size_of_node(&node) + node.written().len()))?;
        let runs = if node.outer(self.state.parameters.len()).is_empty() { Runs::Once } else { Runs::Often };
        let mut node = self.optimizer().optimize(node, Vec::new(), runs);
        node.prune(&mut needed.iter().copied().collect());
        self.optimizer().summarise(&mut node);
        Ok(node)
    }

    fn is_postgresql(&self) -> bool {
        self.setting.conventions == Conventions::PostgreSql
    }

    /// A name without quotes, in the case that the client expects.
    fn folded(&self, name: &str) -> String {
        if self.is_postgresql() { name.to_ascii_lowercase() } else { name.to_ascii_uppercase() }
    }

    fn name_of(&self, ident: &ast::Ident) -> Result<String> {
        // An alias may be written as a string literal, whose length is not limited.
        check_name(&ident.value, ident.span)?;
        Ok(if ident.quote_style.is_some() { ident.value.clone() } else { self.folded(&ident.value) })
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
            Err(too_large("is too large, with all that it repeats"))
        } else {
            self.state.budget.hold(size * EXPR_BYTES)
        }
    }

    /// A second one of an expression, which counts for the size of the plan.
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

    /// Plans something that stands in something else. `weight` is how much stack that takes.
    fn deeper<T>(&mut self, weight: usize, plan: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.state.depth > DEPTH_MAX {
            return Err(too_large("is nested too deeply"));
        }
        self.state.depth += weight;
        let planned = stacker::maybe_grow(STACK_BYTES, 4 * STACK_BYTES, || plan(self));
        self.state.depth -= weight;
        planned
    }

    /// Plans something that sees these columns.
    fn within<T>(&mut self, fields: Vec<Field>, plan: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.scopes.push(Scope { fields, ..Scope::default() });
        let planned = plan(self);
        self.scopes.pop();
        planned
    }

    fn scope(&mut self) -> &mut Scope<'a> {
        self.scopes.last_mut().expect("expressions are planned within a scope")
    }
}

/// How many expressions it is made of. A subquery is shared by its copies, but each is walked over.
fn size_of_expr(expr: &Expr) -> usize {
    let mut size = 0;
    expr.visit(&mut |expr| {
        size += 1 + match expr {
            // Copies share their constants, but comparing two expressions reads them.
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

/// The last part of a name such as `pg_catalog.lower`, and the one before it.
fn split_name(name: &ast::ObjectName) -> Result<(Option<&ast::Ident>, &ast::Ident)> {
    let mut parts = name.0.iter().rev().filter_map(ast::ObjectNamePart::as_ident);
    let last = parts.next().ok_or_else(|| SqlError::syntax("expected a name"))?;
    Ok((parts.next(), last))
}
