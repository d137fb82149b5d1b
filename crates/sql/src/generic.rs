//! Generic plans, which run with any values of their parameters and can therefore be cached.
//!
//! The planner normally embeds the values in a plan, where they select its partition and its indexes. A
//! generic plan is offered only if it loses nothing by not knowing them.

use crate::{
    Conventions, Datum, Environment, ErrorKind, Extension, Function, PartitionScope, PlanContext, Random,
    ResultSet, Script, SqlError, SqlType, Statement, TableFunction,
    embedded::{Prepared, Variables},
    plan,
    plan::{Path, Placement, Scan, visit_scans},
    postgres::{self, TimeZone},
    write::Action,
};
use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    ring::Ring,
};

/// The memory up to which a plan is worth caching.
const PLAN_BYTES_MAX: usize = 64 << 10;

/// The memory for computing a statement's partition keys.
const KEY_BYTES_MAX: usize = 64 << 10;

/// A statement that is planned without the values of its parameters.
#[derive(Debug)]
pub struct GenericPlan {
    prepared: Prepared,
    types: Vec<SqlType>,
    conventions: Conventions,
    time_zone: TimeZone,
}

/// A statement that is ready to run.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "boxing would cost an allocation for each statement")]
pub enum BoundStatement {
    /// A plan that contains its values.
    Specific(Statement),
    Generic {
        plan: Arc<GenericPlan>,
        parameters: Vec<Datum>,
        scope: PartitionScope,
    },
}

impl GenericPlan {
    /// Returns the types with which to plan for `values`, or `None` if these need a plan of their own.
    /// `declared` has the types of the leading parameters.
    pub fn types_for(
        values: &[Datum],
        declared: &[SqlType],
        conventions: Conventions,
    ) -> Option<Vec<SqlType>> {
        let is_postgresql = conventions == Conventions::PostgreSql;
        let type_of = |(position, value)| match (declared.get(position).copied().unwrap_or_default(), value) {
            (SqlType::Unknown, &Datum::Integer(number)) if is_postgresql && i32::try_from(number).is_ok() => {
                Some(SqlType::Integer)
            }
            (SqlType::Unknown, Datum::Null | Datum::Text(_) | Datum::Integer(_) | Datum::Timestamp(_)) => {
                Some(SqlType::from_datum(value))
            }
            // The conversion of other untyped values, such as fractions, depends on the value.
            (SqlType::Unknown, _) => None,
            (sql_type, _) => is_postgresql.then_some(sql_type),
        };

        values.iter().enumerate().map(type_of).collect()
    }

    /// Plans a script that consists of `specific`, which was planned with the values in `context`. The types
    /// in `context` must come from [`GenericPlan::types_for`].
    ///
    /// Returns `None` if the statement scans a table or depends on the extension, or if it would use other
    /// indexes or partitions than `specific`.
    pub fn new(
        script: &Script,
        context: &PlanContext<'_>,
        specific: &Statement,
        ring: &Ring,
    ) -> Option<Arc<GenericPlan>> {
        let catalog = context.catalog;
        let specific_accesses = accesses(specific, catalog)?;

        let observer = Observer { extension: context.extension, is_used: AtomicBool::new(false) };
        let bytes_before = script.budget.bytes();
        let plans =
            plan(script, &PlanContext { values: None, extension: Some(&observer), ..*context }).ok()?;
        let [statement] = <[Statement; 1]>::try_from(plans.statements).ok()?;

        // Without a key, the planner expects the caller to convert token parameters.
        let has_tokens = plans.parameters.iter().any(|parameter| parameter.token_role.is_token());
        if has_tokens
            || observer.is_used.load(Relaxed)
            || script.budget.bytes().saturating_sub(bytes_before) > PLAN_BYTES_MAX
            || statement.columns() != specific.columns()
            || accesses(&statement, catalog)? != specific_accesses
        {
            return None;
        }

        let types = Vec::from_iter(plans.parameters.iter().map(|parameter| parameter.sql_type));
        let plan = Arc::new(GenericPlan {
            prepared: Prepared::with_parameters(statement, &types, catalog),
            types,
            conventions: context.conventions,
            time_zone: context.time_zone.clone(),
        });

        let scope = plan.bind(context.values?, ring)?.partition_scope(catalog, ring);
        (plan.has_exact_keys(catalog) && scope == specific.partition_scope(catalog, ring)).then_some(plan)
    }

    /// Returns whether the keys that [`GenericPlan::bind`] computes are those that the statement will use.
    fn has_exact_keys(&self, catalog: &Catalog) -> bool {
        let mut keys = self.prepared.keys.iter().flatten();
        if keys.clone().any(|key| key.reads_clock()) {
            return false;
        }

        // Under VoltDB conventions, an INSERT converts a value to its column's type only when it stores it.
        let Statement::Write(write) = &self.prepared.statement else { return true };
        let table = catalog.table(write.table);
        let (Conventions::VoltDb, Action::Insert(_), Some(column)) =
            (self.conventions, &write.action, table.partition_column)
        else {
            return true;
        };

        let is_integer = table.columns[column].column_type.is_integer();
        keys.all(|key| match key.as_variable() {
            Some(slot) => self.types[slot].is_integer() == is_integer,
            None => key.as_literal().is_some(),
        })
    }

    /// Binds values for which [`GenericPlan::types_for`] returns the types that the plan was made with.
    /// Returns `None` if one needs a conversion that only the planner performs.
    pub fn bind(self: &Arc<Self>, values: &[Datum], ring: &Ring) -> Option<BoundStatement> {
        let is_postgresql = self.conventions == Conventions::PostgreSql;
        let convert = |(value, sql_type): (&Datum, &SqlType)| match (value, sql_type) {
            (Datum::Text(_), SqlType::Text | SqlType::Varchar) => Some(value.clone()),
            (Datum::Text(text), SqlType::Uuid) if is_postgresql => {
                postgres::input(text, SqlType::Uuid, &self.time_zone).ok()
            }
            (Datum::Text(_), _) => None,
            _ => Some(value.clone()),
        };
        let parameters = values.iter().zip(&self.types).map(convert).collect::<Option<Vec<_>>>()?;

        // A key that is expensive to compute counts as unknown, so that any thread can call this.
        let mut environment = Environment {
            parameters: &parameters,
            now_us: 0,
            random: Random::default(),
            clock: None,
            ring: None,
            memory_bytes: KEY_BYTES_MAX,
            watch: &mut |_| Err(SqlError::new(ErrorKind::Limit, "the partition key is too expensive")),
        };
        let scope = Variables::new(parameters.len(), &mut environment)
            .key_scopes(&self.prepared, ring)
            .fold(PartitionScope::Any, PartitionScope::and);

        Some(BoundStatement::Generic { plan: self.clone(), parameters, scope })
    }
}

/// The table, path, key count and presence of both bounds of a scan.
type AccessShape = (TableId, Path, usize, [bool; 2]);

/// Returns how a statement finds its rows, or `None` if it cannot run as a lookup in the partitions.
fn accesses(statement: &Statement, catalog: &Catalog) -> Option<Vec<AccessShape>> {
    let mut scans = Vec::<&Scan>::new();
    match statement {
        Statement::Query(query) if query.is_explain() => return None,
        Statement::Query(query) => visit_scans(&query.node, &mut |scan| scans.push(scan)),
        Statement::Write(write) => write.visit_scans(&mut |scan| scans.push(scan)),
    }

    let is_query = matches!(statement, Statement::Query(_));
    if is_query && scans.is_empty() {
        return None;
    }

    let shape = |Scan { table, access, placement, .. }: &Scan| {
        let is_lookup =
            access.path != Path::FullScan || is_query && matches!(placement, Placement::Replicated);
        let bounds = [access.from.is_some(), access.to.is_some()];
        (is_lookup && !catalog.table(*table).is_internal()).then_some((
            *table,
            access.path,
            access.keys.len(),
            bounds,
        ))
    };
    scans.into_iter().map(shape).collect()
}

impl BoundStatement {
    /// Returns the values for [`Environment::parameters`].
    pub fn parameters(&self) -> &[Datum] {
        match self {
            BoundStatement::Specific(_) => &[],
            BoundStatement::Generic { parameters, .. } => parameters,
        }
    }

    /// Returns the partitions that the statement reads or writes.
    pub fn partition_scope(&self, catalog: &Catalog, ring: &Ring) -> PartitionScope {
        match self {
            BoundStatement::Specific(statement) => statement.partition_scope(catalog, ring),
            BoundStatement::Generic { scope, .. } => *scope,
        }
    }
}

impl From<Statement> for BoundStatement {
    fn from(statement: Statement) -> BoundStatement {
        BoundStatement::Specific(statement)
    }
}

impl Deref for BoundStatement {
    type Target = Statement;

    fn deref(&self) -> &Statement {
        match self {
            BoundStatement::Specific(statement) => statement,
            BoundStatement::Generic { plan, .. } => &plan.prepared.statement,
        }
    }
}

/// An extension that records whether it has contributed to a plan. Such a plan may hold session state.
struct Observer<'a> {
    extension: Option<&'a dyn Extension>,
    is_used: AtomicBool,
}

impl Observer<'_> {
    fn observe<T>(&self, request: impl FnOnce(&dyn Extension) -> Option<T>) -> Option<T> {
        let found = request(self.extension?)?;
        self.is_used.store(true, Relaxed);
        Some(found)
    }
}

impl Extension for Observer<'_> {
    fn table(&self, schema: Option<&str>, name: &str) -> Option<Arc<ResultSet>> {
        self.observe(|extension| extension.table(schema, name))
    }

    fn functions(&self, name: &str) -> Vec<Function> {
        self.observe(|extension| Some(extension.functions(name)).filter(|found| !found.is_empty()))
            .unwrap_or_default()
    }

    fn table_function(&self, name: &str, arguments: &[SqlType]) -> Option<TableFunction> {
        self.observe(|extension| extension.table_function(name, arguments))
    }

    fn cast(&self, from: SqlType, to: &str) -> Option<Function> {
        self.observe(|extension| extension.cast(from, to))
    }

    fn output(&self, from: SqlType) -> Option<Function> {
        self.observe(|extension| extension.output(from))
    }
}
