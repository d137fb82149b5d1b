//! SQL stored procedures, declared with `CREATE PROCEDURE … AS`.
//!
//! Statements are planned once per catalog. Each returns one table: its rows or `modified_tuples`. As in
//! PL/pgSQL, `PARTITION ON` affects only locking.

use crate::{
    abort::Abort,
    callee::Resolver,
    interrupt::Checkpoint,
    parameter::{Parameter, ParameterError, ValueError, is_null, value_of},
    placement, plpgsql,
    procedure::{Code, Kind, Procedure, is_key_type},
    results::Results,
    transaction::{AnyTx, MultiTx, Tx},
};
use smallvec::SmallVec;
use std::collections::BTreeSet;
use tollgate_schema::{
    catalog::{Catalog, ProcedureDecl, TableId},
    codec::{ParamReader, RawParam, TableHeader, TableWriter},
    mask::PersonalReads,
    ring::Ring,
    types::Type,
};
use tollgate_sql::{
    ChangeSize, Column, Datum, Environment, ErrorKind, Partitions, PlanBudget, PlanContext, Script, SqlType,
    Statement, Usage, cast, describe_view,
    embedded::{Expression, Prepared, Variables},
    limits::ARRAY_BYTES_MAX,
    plan,
};
use tollgate_storage::typed::Access;

pub use tollgate_sql::{SqlError, constraints, unmasked_copy};

/// A statement's memory limit for sorting, grouping and joining. Matches VoltDB's temporary table limit.
const MEMORY_BYTES_MAX: usize = 100 << 20;

/// The maximum total size of a call's result tables. It is below the protocol's response size limit.
pub(crate) const RESULT_BYTES_MAX: usize = 40 << 20;

/// Compiles a declaration's SQL against `catalog`. Returns `None` if the declaration has no SQL.
pub fn procedure(
    declaration: &ProcedureDecl,
    catalog: &Catalog,
    resolver: Resolver<'_>,
) -> Option<Result<Procedure, SqlError>> {
    compile(declaration, false, (catalog, resolver), &PlanBudget::default())
}

/// Compiles a procedure in either language. `is_new` means that the current request declares it.
fn compile(
    declaration: &ProcedureDecl,
    is_new: bool,
    (catalog, resolver): (&Catalog, Resolver<'_>),
    budget: &PlanBudget,
) -> Option<Result<Procedure, SqlError>> {
    let procedure = match &declaration.plpgsql {
        Some(source) => plpgsql::compile(declaration, source, catalog, resolver, budget)
            .map_err(|error| plpgsql::locate(error, source, is_new)),
        None => compile_sql(declaration, declaration.statements()?, catalog, budget),
    };

    let procedure = procedure.and_then(|procedure| check_token_key(declaration, catalog, procedure));
    let tables = declaration.partition.iter().map(|clause| catalog.table(clause.table).name.clone());
    // Prefetch string data too, because an UPDATE copies the whole row.
    Some(procedure.map(|procedure| Procedure {
        reads_strings: true,
        reads_tables: tables.collect(),
        ..procedure
    }))
}

/// Rejects a procedure whose calls would be routed by a number, although its rows are placed by a token.
fn check_token_key(
    declaration: &ProcedureDecl,
    catalog: &Catalog,
    procedure: Procedure,
) -> Result<Procedure, SqlError> {
    match &declaration.partition {
        Some(clause)
            if catalog.table(clause.table).columns[clause.column].is_token()
                && !procedure.token_parameters.contains(&clause.parameter) =>
        {
            Err(SqlError::syntax(
                "the partitioning column is a TOKEN, so the partitioning parameter must be declared or cast \
                 as TOKEN",
            ))
        }
        _ => Ok(procedure),
    }
}

/// Returns an error if a procedure or view cannot be planned in `after`, or if a procedure would store
/// personal data unmasked. Those that already had the fault in `before` are ignored.
pub fn broken_by_change(
    before: &Catalog,
    after: &Catalog,
    [old, new]: [Resolver<'_>; 2],
) -> Option<SqlError> {
    // A node plans all procedures and views when it loads the catalog, so they share one planning budget.
    let budget = &PlanBudget::default();
    let earlier = &PlanBudget::default();

    let procedure = after.procedures.iter().find_map(|declaration| {
        let same = before
            .procedures
            .iter()
            .filter(|existing| existing.sql == declaration.sql && existing.plpgsql == declaration.plpgsql);
        let compiled = compile(declaration, same.clone().next().is_none(), (after, new), budget)?;
        let mut previous = same.filter_map(|existing| compile(existing, false, (before, old), earlier));
        let error = match compiled {
            Ok(procedure) if procedure.unmasked_columns.is_empty() => return None,
            Ok(procedure) => {
                let known = BTreeSet::from_iter(previous.flatten().flat_map(|known| known.unmasked_columns));
                SqlError::syntax(unmasked_copy(procedure.unmasked_columns.difference(&known).next()?))
            }
            Err(_) if previous.any(|known| known.is_err()) => return None,
            Err(error) => error,
        };

        Some(SqlError {
            message: format!("procedure {} would be invalid: {error}", declaration.name),
            ..error
        })
    });

    let mut error = procedure.or_else(|| {
        let plan_error =
            |view, catalog, budget| describe_view(view, &PlanContext::new(catalog), budget).err();
        let was_valid =
            |view| !before.query_views.contains(view) || plan_error(view, before, earlier).is_none();
        let error = after.query_views.iter().find_map(|view| {
            let error = plan_error(view, after, budget)?;
            was_valid(view).then_some(error)
        })?;

        Some(error.within("a view would be invalid"))
    })?;

    if budget.is_exhausted() {
        error.message += " (the limit applies to all procedures and views combined)";
    }
    Some(SqlError { position: None, ..error })
}

/// Returns the columns in which the statements of a SQL procedure store personal values unmasked.
fn unmasked_columns(statements: &[Prepared]) -> BTreeSet<String> {
    let writes = statements.iter().filter_map(|prepared| prepared.statement.as_write());
    let writes = Vec::from_iter(writes.map(|write| write.personal_writes()));
    let personal = BTreeSet::from_iter(writes.iter().flat_map(|write| &write.variables));

    let copies = writes.iter().flat_map(|write| &write.copies);
    let of_parameters = copies.filter(|(parameter, _)| personal.contains(parameter)).map(|(_, name)| name);
    writes.iter().flat_map(|write| &write.unmasked_columns).chain(of_parameters).cloned().collect()
}

/// Returns a warning for each non-materialized view that cannot be planned.
pub fn view_warnings(catalog: &Catalog) -> impl Iterator<Item = String> {
    let errors = catalog
        .query_views
        .iter()
        .filter_map(|view| describe_view(view, &PlanContext::new(catalog), &PlanBudget::default()).err());
    errors.map(|error| format!("invalid view: {}", error.message))
}

fn compile_sql(
    declaration: &ProcedureDecl,
    text: &str,
    catalog: &Catalog,
    budget: &PlanBudget,
) -> Result<Procedure, SqlError> {
    let invalid = |message: String| SqlError::new(ErrorKind::Syntax, message);
    let script = Script::parse(text, budget)?
        .ok_or_else(|| invalid("a procedure cannot change the schema".to_string()))?;

    let mut types = vec![SqlType::Unknown; script.parameters()];
    if let Some(clause) = &declaration.partition {
        let count = types.len();
        let key = types.get_mut(clause.parameter).ok_or_else(|| {
            invalid(format!(
                "partitioning parameter {} (zero-based) is out of range for {count} parameters; use an \
                 existing parameter or declare the procedure DIRECTED",
                clause.parameter
            ))
        })?;
        *key = catalog.table(clause.table).columns[clause.column].column_type.into();
    }

    let context = PlanContext { types: &types, is_stored_procedure: true, ..PlanContext::new(catalog) };
    let plans = plan(&script, &context)?;
    let types = Vec::from_iter(plans.parameters.iter().map(|parameter| parameter.sql_type));
    let prepare = |statement| Prepared::with_parameters(statement, &types, catalog);
    let statements = Vec::from_iter(plans.statements.into_iter().map(prepare));
    let kind = kind(declaration, &statements, catalog)?;
    let key_positions = BTreeSet::from_iter(keys(&statements).flatten().filter_map(Expression::as_variable));
    let read_only = written_tables(&statements).next().is_none();

    let mut personal_reads = PersonalReads::default();
    for prepared in &statements {
        personal_reads.merge(prepared.statement.personal_reads(catalog));
    }

    let unmasked_columns = unmasked_columns(&statements);
    let parameters = declare_parameters(&plans.parameters);
    let mut tables: Vec<_> = statements.iter().map(|prepared| result_columns(&prepared.statement)).collect();
    let headers = tables
        .iter()
        .map(|table| TableHeader::new(table.iter().map(|(name, column_type)| (name.as_str(), *column_type))));
    let body = Body {
        name: declaration.name.clone(),
        kind,
        computes_keys: kind == Kind::Directed || kind == Kind::Multi && declaration.partition.is_some(),
        parameters: parameters.iter().cloned().zip(types).collect(),
        statements: headers.zip(statements).collect(),
    };

    let mut procedure = Procedure::new(&declaration.name, parameters, kind, body.into_code());
    procedure.result_types =
        tables.iter().map(|table| table.iter().map(|(_, column_type)| *column_type).collect()).collect();
    procedure.result_columns = tables.pop().unwrap_or_default();
    procedure.token_parameters = (0..plans.parameters.len())
        .filter(|position| plans.parameters[*position].token_role.is_token())
        .collect();
    procedure.read_only = read_only;
    procedure.personal_reads = Some(personal_reads);
    procedure.unmasked_columns = unmasked_columns;

    let Some(clause) = &declaration.partition else { return Ok(procedure) };
    if kind != Kind::Multi {
        return Ok(procedure);
    }

    // Locking the partitions of all key parameters at once saves a restart for each.
    let is_key = |position: &usize| is_key_type(procedure.parameters[*position].column_type);
    let positions = Vec::from_iter(key_positions.into_iter().chain([clause.parameter]).filter(is_key));
    Ok(procedure.with_key_positions(&positions))
}

/// Determines where a procedure runs.
fn kind(declaration: &ProcedureDecl, statements: &[Prepared], catalog: &Catalog) -> Result<Kind, SqlError> {
    let replicated_target = written_tables(statements).find(|table| catalog.is_replicated(*table));
    if declaration.directed {
        let Some(table) = replicated_target else { return Ok(Kind::Directed) };
        let table = &catalog.table(table).name;
        return Err(SqlError::syntax(format!(
            "{table} is replicated: only multi-partition procedures can write to it"
        )));
    }

    let Some(clause) = &declaration.partition else {
        let is_keyless_read =
            keys(statements).next().is_none() && written_tables(statements).next().is_none();
        return Ok(if is_keyless_read { Kind::Anywhere } else { Kind::Multi });
    };
    if keys(statements).all(|key| key.and_then(Expression::as_variable) == Some(clause.parameter)) {
        return Ok(Kind::Single { parameter: clause.parameter });
    }

    // A parameter that selects nothing but a partition is VoltDB's idiom for running in each one in turn.
    // Covering all partitions would repeat the work, and covering one would mislead an ordinary caller.
    let is_per_partition = !statements.iter().any(|prepared| prepared.filters_by(clause.parameter))
        && keys(statements).all(|key| key.is_none())
        && replicated_target.is_none();
    Ok(if is_per_partition { Kind::Directed } else { Kind::Multi })
}

/// Returns the partition keys of all statements. See [`Prepared::keys`].
fn keys(statements: &[Prepared]) -> impl Iterator<Item = Option<&Expression>> {
    statements.iter().flat_map(|prepared| &prepared.keys).map(Option::as_ref)
}

fn written_tables(statements: &[Prepared]) -> impl Iterator<Item = TableId> {
    statements.iter().filter_map(|prepared| match &prepared.statement {
        Statement::Query(_) => None,
        Statement::Write(write) => Some(write.table()),
    })
}

/// Names each parameter after the column that it is compared with or assigned to. If there is no such column
/// or the name is taken, the name includes the parameter's position.
fn declare_parameters(planned: &[tollgate_sql::Parameter]) -> Vec<Parameter> {
    let mut parameters: Vec<Parameter> = Vec::new();
    for (position, parameter) in planned.iter().enumerate() {
        let name = match parameter.column.as_ref().map(|column| column.to_ascii_lowercase()) {
            Some(name) if parameters.iter().all(|existing| existing.name != name) => name,
            name => format!("{}_{position}", name.as_deref().unwrap_or("parameter")),
        };
        let column_type = parameter.sql_type.element().unwrap_or(parameter.sql_type).column_type();
        parameters.push(Parameter { name, column_type, nullable: true, omittable: false });
    }

    parameters
}

/// Returns the columns of a statement's result table.
fn result_columns(statement: &Statement) -> Vec<(String, Type)> {
    match statement.columns() {
        Some(columns) => columns.iter().map(|column| (column.name.clone(), column.column_type())).collect(),
        None => vec![("modified_tuples".to_string(), Type::BigInt)],
    }
}

struct Body {
    name: String,
    kind: Kind,
    /// Whether a statement can have a key outside the partitions that the call starts with.
    computes_keys: bool,
    parameters: Vec<(Parameter, SqlType)>,
    /// The statements, each with the header of its result table.
    statements: Vec<(TableHeader, Prepared)>,
}

/// The per-call context of the statements.
#[derive(Clone, Copy)]
pub(crate) struct CallContext<'a> {
    now_us: i64,
    random: tollgate_sql::Random,
    ring: Option<&'a Ring>,
    checkpoint: Checkpoint<'a>,
}

impl<'a> CallContext<'a> {
    pub(crate) fn single(tx: &mut Tx<'a>) -> CallContext<'a> {
        CallContext {
            now_us: Access::now_us(tx),
            random: tx.sql_random(),
            ring: None,
            checkpoint: tx.checkpoint(),
        }
    }

    pub(crate) fn multi(tx: &mut MultiTx<'a>) -> CallContext<'a> {
        CallContext {
            now_us: tx.now_us(),
            random: tx.sql_random(),
            ring: Some(tx.ring()),
            checkpoint: tx.checkpoint(),
        }
    }

    /// Returns the callback that enforces cancellation and the node's memory limit.
    pub(crate) fn watch(self) -> impl FnMut(Usage) -> Result<(), SqlError> + use<'a> {
        // Reserve memory lazily. Short calls finish before `watch` is invoked, so they never touch the pool.
        let checkpoint = self.checkpoint;
        let mut memory = None;
        move |usage| {
            checkpoint.check_canceled();
            let Some(resize) = memory.get_or_insert_with(|| checkpoint.memory()) else { return Ok(()) };
            resize(usage.bytes).map_err(|error| SqlError::new(ErrorKind::Limit, error.to_string()))
        }
    }

    pub(crate) fn environment(
        self,
        parameters: &'a [Datum],
        watch: &'a mut dyn FnMut(Usage) -> Result<(), SqlError>,
    ) -> Environment<'a> {
        let CallContext { now_us, random, ring, .. } = self;
        Environment { parameters, now_us, random, clock: None, ring, memory_bytes: MEMORY_BYTES_MAX, watch }
    }
}

impl Body {
    fn into_code(self) -> Code {
        if self.kind == Kind::Multi {
            return Code::Multi(Box::new(move |tx, bytes, results| {
                if !self.computes_keys {
                    tx.require_all();
                }
                self.run(CallContext::multi(tx), AnyTx::Multi(tx), bytes, results)
            }));
        }

        Code::Single(Box::new(move |tx, bytes, results| {
            self.run(CallContext::single(tx), AnyTx::Single(tx), bytes, results)
        }))
    }

    fn run(
        &self,
        call: CallContext<'_>,
        mut tx: AnyTx<'_, '_>,
        bytes: &[u8],
        results: &mut Results<'_>,
    ) -> Result<(), Abort> {
        let mut parameters = SmallVec::new();
        let mut watch = call.watch();
        self.read(bytes, &mut parameters)?;

        let mut environment = call.environment(&parameters, &mut watch);
        let mut size = ChangeSize::default();
        let mut bytes_left = RESULT_BYTES_MAX;
        let is_in_cell = call.ring.is_some_and(|ring| ring.cell().is_some());
        for (header, prepared) in &self.statements {
            call.checkpoint.check_canceled();
            let stores = if self.computes_keys || is_in_cell {
                let variables = &mut Variables::new(parameters.len(), &mut environment);
                placement::stores_for(&mut tx, self.kind, prepared, variables)?.0
            } else {
                tx.held_stores()
            };

            let statement = &prepared.statement;
            let mut returned = Vec::new();
            let mut outcome = Ok(());
            let count = match statement {
                Statement::Query(_) => 0,
                Statement::Write(write) => {
                    write.run_returning(stores, &mut environment, &mut size, &mut returned)?
                }
            };
            let Some(columns) = statement.columns() else {
                results.one_row(header, |row| {
                    row.put_i64(count as i64);
                });
                continue;
            };

            results.table(header, |table| {
                outcome = match statement {
                    Statement::Query(query) => {
                        query.visit(Partitions::Stores(stores), &mut environment, |row| {
                            write_row(table, columns, || row.data(), bytes_left)
                        })
                    }
                    Statement::Write(_) => returned
                        .iter()
                        .try_for_each(|row| write_row(table, columns, || row.iter(), bytes_left)),
                };
                bytes_left = bytes_left.saturating_sub(table.len());
            });
            outcome?;
        }

        Ok(())
    }

    /// Decodes the parameters into `data`. Returning a `SmallVec` would copy its entire inline buffer.
    fn read(&self, bytes: &[u8], data: &mut SmallVec<Datum, 8>) -> Result<(), ParameterError> {
        let mut reader = ParamReader::new(bytes)?;
        if reader.total() != self.parameters.len() {
            return Err(ParameterError::count(&self.name, self.parameters.len(), reader.total()));
        }

        for (position, (parameter, sql_type)) in self.parameters.iter().enumerate() {
            if let Some(number) = take_integer(&mut reader, *sql_type) {
                data.push(Datum::Integer(number));
                continue;
            }

            let raw = reader.next_param()?.expect("the parameter count was checked");
            let invalid = |reason| ParameterError::value(&parameter.name, position, reason);
            data.push(datum_of(&raw, *sql_type).map_err(invalid)?);
        }

        Ok(reader.finish()?)
    }
}

/// Appends a row to a result table that may have up to `bytes_max` bytes.
#[inline]
fn write_row<'d, I: Iterator<Item = &'d Datum>>(
    table: &mut TableWriter<'_>,
    columns: &[Column],
    row: impl Fn() -> I,
    bytes_max: usize,
) -> Result<(), SqlError> {
    // Columns may share one large value, so a single row can be far larger than the limit.
    if row().map(Datum::bytes).sum::<usize>() > RESULT_BYTES_MAX {
        return Err(result_too_large());
    }
    for (column, datum) in columns.iter().zip(row()) {
        column.check(datum)?;
    }

    table.row(|cells| {
        for (column, datum) in columns.iter().zip(row()) {
            column.put(datum, cells);
        }
    });
    if table.len() > bytes_max {
        return Err(result_too_large());
    }

    Ok(())
}

pub(crate) fn result_too_large() -> SqlError {
    let message =
        format!("the result exceeds {} MiB; narrow the query with WHERE or LIMIT", RESULT_BYTES_MAX >> 20);
    SqlError::new(ErrorKind::Limit, message)
}

/// Decodes the next parameter if it is an integer that fits `to`. This is a fast path that avoids the
/// intermediate `RawParam` and `Value`.
#[inline(always)]
pub(crate) fn take_integer(reader: &mut ParamReader<'_>, to: SqlType) -> Option<i64> {
    let fits = |number: &i64| match to {
        SqlType::Integer => number.unsigned_abs() <= i32::MAX as u64,
        other => other == SqlType::BigInt,
    };
    let mut ahead = *reader;
    let number = ahead.take_integer().filter(fits)?;
    *reader = ahead;
    Some(number)
}

/// Converts a parameter to type `to`, or returns the reason why it is invalid. `Unknown` keeps the
/// parameter's type. A scalar is accepted as a one-element array.
#[inline]
pub fn datum_of(raw: &RawParam<'_>, to: SqlType) -> Result<Datum, ValueError> {
    let array = |elements: &mut dyn Iterator<Item = RawParam<'_>>| {
        let limit = ARRAY_BYTES_MAX / size_of::<Datum>();
        let element = |(position, raw)| {
            if position < limit {
                datum_of(&raw, to.element().unwrap_or_default())
            } else {
                Err(ValueError::Invalid(format!(
                    "the array has more than {limit} elements: split it over several calls"
                )))
            }
        };

        elements.enumerate().map(element).collect::<Result<_, _>>().map(Datum::Array)
    };

    match (*raw, to) {
        _ if is_null(raw, to.column_type()) => Ok(Datum::Null),
        (RawParam::Array(mut elements), SqlType::Array(_) | SqlType::Unknown) => array(&mut elements),
        // Clients send an array of TINYINT as bytes.
        (RawParam::Varbinary(bytes), SqlType::Array(SqlType::TinyInt)) => {
            array(&mut bytes.iter().map(|byte| RawParam::TinyInt(*byte as i8)))
        }
        (_, SqlType::Array(_)) => array(&mut std::iter::once(*raw)),
        (_, SqlType::Unknown) => raw.to_value().map(|value| Datum::from(&value)).ok_or_else(|| {
            ValueError::Invalid(format!("{} parameters are not supported in SQL", raw.type_name()))
        }),
        (_, SqlType::Boolean | SqlType::Date | SqlType::Interval) => {
            cast(Datum::from(&value_of(raw, to.column_type())?), to).map_err(ValueError::from)
        }
        _ => value_of(raw, to.column_type()).map(|value| Datum::from(&value)),
    }
}

impl From<SqlError> for Abort {
    fn from(error: SqlError) -> Abort {
        match error.kind {
            ErrorKind::Constraint(_) => Abort::Row(error.to_string()),
            _ => Abort::Statement(error.to_string()),
        }
    }
}
