//! SQL embedded in a procedural language: statements and expressions that read the language's variables.

use crate::{
    ChangeSize, Column, Datum, Environment, PartitionScope, Partitions, PlanBudget, Random, SqlError,
    SqlType, Statement, TokenRole, Usage,
    budget::{Budget, check_array},
    error::Result,
    execute::{Context, Flow, Frame, scan::partition_of},
    expression::{Expr, Slot},
    functions::Pattern,
    plan::{Node, Placement, Scan, visit_scans},
    planner::plan_embedded,
    write::Action,
};
use tollgate_scalar::Array;
use tollgate_schema::{
    catalog::{Catalog, TableId, TableKind},
    cell::{self, CellMap},
    ring::Ring,
};
use tollgate_storage::Store;

/// A variable that a statement may read, by its name or as the parameter with its position.
#[derive(Clone, Debug, PartialEq)]
pub struct Variable {
    /// The record or label that precedes the name.
    pub qualifier: Option<String>,
    /// Empty if the statement refers to the variable as `$n`.
    pub name: String,
    pub sql_type: SqlType,
    pub token_role: TokenRole,
    /// See [`Column::is_personal`].
    pub is_personal: bool,
    /// The index in [`Variables`].
    pub slot: usize,
}

/// An expression that reads only variables, and is evaluated without starting a statement.
#[derive(Debug)]
pub struct Expression(Expr);

impl Expression {
    /// Creates an expression that reads one variable.
    pub fn variable(slot: usize) -> Expression {
        Expression(Expr::Slot(slot))
    }

    /// Creates a constant.
    pub fn literal(datum: Datum) -> Expression {
        Expression(Expr::Literal(datum))
    }

    /// Returns the slot of the variable, if the expression is nothing else.
    pub fn as_variable(&self) -> Option<usize> {
        if let Expr::Slot(slot) = self.0 { Some(slot) } else { None }
    }

    /// Returns the array's slot and the element if the expression appends one element to a variable.
    fn as_append(&self) -> Option<(usize, &Expr)> {
        let Expr::Call(function, operands) = &self.0 else { return None };
        let [Expr::Slot(slot), element] = &operands[..] else { return None };
        let is_array = |position| matches!(function.parameter(position), Pattern::Type(SqlType::Array(_)));

        let is_append = matches!(&*function.name, "||" | "array_append") && is_array(0) && !is_array(1);
        is_append.then_some((*slot, element))
    }

    /// Returns the value of a constant.
    pub fn as_literal(&self) -> Option<&Datum> {
        if let Expr::Literal(datum) = &self.0 { Some(datum) } else { None }
    }

    /// Returns whether the value depends on the time of the transaction.
    pub(crate) fn reads_clock(&self) -> bool {
        fn has_now(expr: &Expr) -> bool {
            matches!(expr, Expr::Now) || expr.operands().iter().any(has_now)
        }
        has_now(&self.0)
    }

    /// Extracts an expression from a plan. Returns `None` if it depends on more than the variables.
    fn extract(expr: &Expr, variables: &[Variable]) -> Option<Expression> {
        fn renumber(expr: &mut Expr, variables: &[Variable]) -> Option<()> {
            match expr {
                Expr::Slot(slot) => *slot = variables.get(*slot)?.slot,
                _ if expr.subquery().is_some() => return None,
                _ => {
                    for operand in expr.operands_mut() {
                        renumber(operand, variables)?;
                    }
                }
            }
            Some(())
        }

        if expr.is_volatile() {
            return None;
        }

        let mut expr = expr.clone();
        renumber(&mut expr, variables)?;
        Some(Expression(expr))
    }
}

/// A planned statement that reads variables.
#[derive(Debug)]
pub struct Prepared {
    pub statement: Statement,
    /// The partition keys of all rows that it accesses. `None` stands for keys that are not known in advance.
    pub keys: Vec<Option<Expression>>,
    /// The tables in which it looks up a partition key, each with that key.
    lookups: Vec<(TableId, Expression)>,
    variables: Vec<Variable>,
}

impl Prepared {
    /// Plans one statement with PostgreSQL conventions. Untyped literals in its select list take the types in
    /// `targets`.
    ///
    /// # Errors
    ///
    /// Fails if the statement is invalid, or if a name matches both a variable and a column.
    pub fn new(
        text: &str,
        mut variables: Vec<Variable>,
        targets: &[SqlType],
        catalog: &Catalog,
        budget: &PlanBudget,
    ) -> Result<Prepared> {
        let (statement, parameters) = plan_embedded(text, &variables, targets, catalog, budget)?;
        for (variable, parameter) in variables.iter_mut().zip(parameters) {
            variable.token_role = parameter.token_role;
        }

        Ok(Prepared::from_statement(statement, variables, catalog))
    }

    /// Wraps a statement whose variables are its numbered parameters, which have the given types.
    pub fn with_parameters(statement: Statement, types: &[SqlType], catalog: &Catalog) -> Prepared {
        let variables = types.iter().enumerate().map(|(slot, &sql_type)| Variable {
            qualifier: None,
            name: String::new(),
            sql_type,
            token_role: TokenRole::Plain,
            is_personal: false,
            slot,
        });
        Prepared::from_statement(statement, variables.collect(), catalog)
    }

    /// Wraps a statement whose parameters are `variables`.
    fn from_statement(statement: Statement, variables: Vec<Variable>, catalog: &Catalog) -> Prepared {
        let keys = partition_keys(&statement, &variables, catalog);
        let lookups = lookups(&statement, &variables);
        Prepared { statement, keys, lookups, variables }
    }

    /// Returns the slots of the variables that are tokens, including those that the statement makes tokens.
    pub fn token_variables(&self) -> impl Iterator<Item = usize> {
        self.variables.iter().filter(|variable| variable.token_role.is_token()).map(|variable| variable.slot)
    }

    /// Returns whether the statement selects the rows of a table by the parameter at `position`.
    pub fn filters_by(&self, position: usize) -> bool {
        let mut is_found = false;
        let mut visit = |scan: &Scan| {
            let reads_parameter = |expr: &Expr| expr.slots().contains(&position);
            let reads_column = |expr: &Expr| expr.slots().iter().any(|slot| *slot >= self.variables.len());

            is_found |= scan.access.expressions().any(reads_parameter)
                || scan
                    .conditions
                    .iter()
                    .any(|condition| reads_parameter(condition) && reads_column(condition));
        };

        match &self.statement {
            Statement::Query(query) => visit_scans(&query.node, &mut visit),
            Statement::Write(write) => write.visit_scans(&mut visit),
        }
        is_found
    }

    /// Returns the result columns. A write without RETURNING has none.
    pub fn columns(&self) -> &[Column] {
        self.statement.columns().unwrap_or_default()
    }

    /// Returns the expression of `SELECT expression`, if it reads only variables.
    pub fn as_expression(&self) -> Option<Expression> {
        let Statement::Query(query) = &self.statement else { return None };
        let Node::Project { input, computed } = &query.node else { return None };
        let is_simple = matches!(&**input, Node::Values { rows, .. } if rows.len() == 1)
            && query.frame.slots == self.variables.len() + 1
            && query.frame.caches == 0;

        if is_simple { Expression::extract(&computed.first()?.1, &self.variables) } else { None }
    }
}

/// Computes [`Prepared::keys`].
fn partition_keys(
    statement: &Statement,
    variables: &[Variable],
    catalog: &Catalog,
) -> Vec<Option<Expression>> {
    let mut scans = Vec::<&Scan>::new();
    let mut keys = Vec::new();
    match statement {
        Statement::Query(query) => visit_scans(&query.node, &mut |scan| scans.push(scan)),
        Statement::Write(write) => {
            let table = catalog.table(write.table);
            // Any partition can append to a stream that has no partitioning column.
            if table.partition_column.is_none() && !matches!(table.kind, TableKind::Stream { .. }) {
                return vec![None];
            }

            write.visit_scans(&mut |scan| scans.push(scan));
            if let (Action::Insert(insert), Some(column)) = (&write.action, table.partition_column) {
                keys = inserted_keys(&insert.source, &insert.cells[column]);
            }
        }
    }

    let mut has_unknown = false;
    for scan in &scans {
        match &scan.placement {
            Placement::Replicated => {}
            Placement::Key(key) => keys.push(key),
            Placement::All | Placement::PartialGroups => has_unknown = true,
        }
    }

    // A join on the partitioning columns stays in the partition of the other scan.
    let key_slot = |scan: &&Scan| Some(scan.first + catalog.table(scan.table).partition_column?);
    let joined: Vec<Slot> = scans.iter().filter_map(key_slot).collect();
    keys.retain(|key| !matches!(key, Expr::Slot(slot) if joined.contains(slot)));

    let mut extracted: Vec<_> = keys.into_iter().map(|key| Expression::extract(key, variables)).collect();
    if has_unknown {
        extracted.push(None);
    }
    extracted
}

/// Computes [`Prepared::lookups`].
fn lookups(statement: &Statement, variables: &[Variable]) -> Vec<(TableId, Expression)> {
    let mut lookups = Vec::new();
    let mut visit = |scan: &Scan| {
        if let Placement::Key(key) = &scan.placement {
            lookups.extend(Expression::extract(key, variables).map(|key| (scan.table, key)));
        }
    };

    match statement {
        Statement::Query(query) => visit_scans(&query.node, &mut visit),
        Statement::Write(write) => write.visit_scans(&mut visit),
    }
    lookups
}

/// Returns the expressions whose values an INSERT stores in `cell`.
fn inserted_keys<'e>(source: &'e Node, cell: &'e Expr) -> Vec<&'e Expr> {
    let cell = without_checks(cell);
    let is_cell = |slot: &Slot| *cell == Expr::Slot(*slot);
    match source {
        Node::Values { rows, slots } if let Some(index) = slots.iter().position(is_cell) => {
            rows.iter().map(|row| without_checks(&row[index])).collect()
        }
        Node::Project { computed, .. }
            if let Some((_, key)) = computed.iter().find(|(slot, _)| is_cell(slot)) =>
        {
            vec![without_checks(key)]
        }
        _ => vec![cell],
    }
}

/// Skips the casts that only check the range or length of a key.
fn without_checks(key: &Expr) -> &Expr {
    match key {
        Expr::Call(function, operands) if function.is_check => without_checks(&operands[0]),
        _ => key,
    }
}

/// The values of a running procedure's variables, and the budget that they share with its statements.
pub struct Variables<'a> {
    context: Context<'a>,
    now_us: i64,
    random: Random,
    changed: ChangeSize,
    /// A buffer for the parameters of a write.
    arguments: Vec<Datum>,
}

impl<'a> Variables<'a> {
    /// Creates `count` variables that are NULL.
    pub fn new(count: usize, environment: &'a mut Environment<'_>) -> Variables<'a> {
        let now_us = environment.now_us;
        let random = environment.random;
        let context =
            Context::new(Frame { slots: count, caches: 0 }, Partitions::Snapshots(&[]), environment);
        Variables { context, now_us, random, changed: ChangeSize::default(), arguments: Vec::new() }
    }

    /// Returns the value of a variable.
    #[inline]
    pub fn get(&self, slot: usize) -> &Datum {
        &self.context.slots[slot]
    }

    /// Sets a variable. Fails if that exceeds the memory limit.
    #[inline]
    pub fn set(&mut self, slot: usize, datum: Datum) -> Result<()> {
        let Context { slots, budget, .. } = &mut self.context;
        let variable = &mut slots[slot];
        if variable.is_large() {
            budget.release(variable.bytes());
        }

        *variable = datum;
        if variable.is_large() { budget.hold(variable.bytes()) } else { Ok(()) }
    }

    /// Sets the element of an array variable at a zero-based index. Fails if the array becomes too large.
    pub fn set_element(&mut self, slot: usize, index: usize, element: Datum) -> Result<()> {
        check_array((index + 1) * size_of::<Datum>())?;
        if self.get(slot).is_null() {
            self.set(slot, Datum::Array(Array::default()))?;
        }

        let Context { slots, budget, .. } = &mut self.context;
        let Datum::Array(array) = &mut slots[slot] else { unreachable!("the variable has an array type") };
        if array.is_shared() {
            budget.spend(array.len())?;
        }

        let old_bytes = array.bytes();
        array.set(index, element);
        budget.release(old_bytes.saturating_sub(array.bytes()));
        budget.hold(array.bytes().saturating_sub(old_bytes))?;
        check_array(array.bytes())
    }

    /// Performs `array := array || element` without copying the array. Returns `false` and does nothing if
    /// assigning `expression` to `slot` has another form.
    #[inline]
    pub fn append_in_place(&mut self, slot: usize, expression: &Expression) -> Result<bool> {
        let Datum::Array(array) = self.get(slot) else { return Ok(false) };
        let length = array.len();
        let Some((_, element)) = expression.as_append().filter(|(source, _)| *source == slot) else {
            return Ok(false);
        };

        let element = element.value(&mut self.context)?;
        self.set_element(slot, length, element).map(|()| true)
    }

    /// Returns the budget of the whole call.
    #[inline]
    pub fn budget(&mut self) -> &mut Budget<'a> {
        &mut self.context.budget
    }

    /// Evaluates an expression.
    #[inline]
    pub fn evaluate(&mut self, expression: &Expression) -> Result<Datum> {
        expression.0.value(&mut self.context)
    }

    /// Evaluates a condition. NULL counts as false.
    #[inline]
    pub fn holds(&mut self, condition: &Expression) -> Result<bool> {
        Ok(condition.0.truth(&mut self.context)? == Some(true))
    }

    /// Returns the partitions of a statement's keys, given the current values.
    pub fn key_scopes(&mut self, prepared: &Prepared, ring: &Ring) -> impl Iterator<Item = PartitionScope> {
        let is_insert = match &prepared.statement {
            Statement::Write(write) => matches!(write.action, Action::Insert(_)),
            Statement::Query(_) => false,
        };

        prepared.keys.iter().map(move |key| match key.as_ref().map(|key| self.evaluate(key)) {
            // The keys omit the column's length check, which removes excess trailing spaces.
            Some(Ok(Datum::Text(text))) if is_insert && text.ends_with(' ') => PartitionScope::All,
            Some(Ok(Datum::Null)) => PartitionScope::Any,
            Some(Ok(key)) => partition_of(&key, ring).map_or(PartitionScope::All, PartitionScope::One),
            // The statement reports an error itself if it needs the key.
            None | Some(Err(_)) => PartitionScope::All,
        })
    }

    /// Fails if a statement looks up a key of another cell, for which it would silently find no rows.
    pub fn check_cell(&mut self, prepared: &Prepared, map: &CellMap, catalog: &Catalog) -> Result<()> {
        for (table, key) in &prepared.lookups {
            let table = catalog.table(*table);
            if cell::key_column(table, &map.ownership.key) == table.partition_column
                && let Ok(key) = self.evaluate(key)
                && let Err(wrong_cell) = map.check(&key.to_value())
            {
                let message = format!("a procedure cannot use the keys of several cells: {wrong_cell}");
                return Err(SqlError::coded("0A000", message));
            }
        }
        Ok(())
    }

    /// Runs a statement, appends the values of its rows to `cells`, and returns the number of rows that it
    /// returned or changed. A query stops after `rows_max` rows.
    ///
    /// # Errors
    ///
    /// Fails if the statement fails. The caller must then roll back the stores.
    pub fn run(
        &mut self,
        prepared: &Prepared,
        (stores, ring): (&mut [&mut Store], Option<&Ring>),
        rows_max: u64,
        cells: &mut Vec<Datum>,
    ) -> Result<u64> {
        let Variables { context: Context { slots, budget, .. }, now_us, random, changed, arguments } = self;
        let memory_bytes = budget.bytes_max();
        let mut held = 0;
        let mut watch = |usage: Usage| {
            budget.release(held);
            held = usage.bytes;
            budget.hold(held)?;
            budget.report()
        };
        let mut environment = Environment {
            parameters: &[],
            now_us: *now_us,
            ring,
            memory_bytes,
            watch: &mut watch,
            random: *random,
            clock: None,
        };

        let values = prepared.variables.iter().map(|variable| slots[variable.slot].clone());
        let count = match &prepared.statement {
            Statement::Query(query) => {
                let mut context = Context::new(query.frame, Partitions::Stores(stores), &mut environment);
                for (slot, value) in context.slots.iter_mut().zip(values) {
                    *slot = value;
                }

                let mut count = 0;
                let outcome = query.node.run(&mut context, &mut |context| {
                    let start = cells.len();
                    cells.extend(query.slots.iter().map(|slot| context.slots[*slot].clone()));
                    count += 1;
                    if count == rows_max {
                        return Ok(Flow::Stop);
                    }

                    context.budget.hold(crate::budget::held_bytes(&cells[start..]))?;
                    Ok(Flow::Continue)
                });

                outcome.map(|_| count)
            }
            Statement::Write(write) => {
                arguments.extend(values);
                environment.parameters = arguments;

                let mut rows = Vec::new();
                let count = write.run_returning(stores, &mut environment, changed, &mut rows);
                for row in rows {
                    cells.extend(row);
                }

                count
            }
        };

        // A loop would otherwise retain a copy of every row that it reads from disk.
        for store in stores.iter_mut() {
            store.release_pins();
        }

        *random = environment.random;
        // A remaining reference to an array would make the next assignment to an element copy it.
        arguments.clear();
        budget.release(held);
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_key_skips_length_checks_but_not_truncation() {
        let schema = "CREATE TABLE t (k VARCHAR(9) NOT NULL); PARTITION TABLE t ON COLUMN k";
        let catalog = tollgate_schema::ddl::parse(schema).unwrap();

        for (key, slot) in [("$1", Some(0)), ("$1::varchar(3)", None)] {
            let variable = Variable {
                qualifier: None,
                name: String::new(),
                sql_type: SqlType::Text,
                token_role: TokenRole::Plain,
                is_personal: false,
                slot: 0,
            };
            let text = format!("INSERT INTO t VALUES ({key})");
            let prepared =
                Prepared::new(&text, vec![variable], &[], &catalog, &PlanBudget::default()).unwrap();
            assert_eq!(prepared.keys[0].as_ref().unwrap().as_variable(), slot, "{key}");
        }
    }
}
