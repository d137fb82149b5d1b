//! SQL stored procedures, declared with `CREATE PROCEDURE … AS`.
//!
//! Statements are planned once per catalog. Each returns one table: its rows or `modified_tuples`.

use crate::{
    abort::Abort,
    interrupt::Checkpoint,
    parameter::{Parameter, ParameterError, is_null, value_of},
    procedure::{Code, Kind, Procedure},
    results::Results,
};
use smallvec::SmallVec;
use tollgate_schema::{
    catalog::{Catalog, ProcedureDecl},
    codec::{ParamReader, RawParam, TableHeader},
    ring::Ring,
    types::Type,
};
use tollgate_sql::{
    ChangeSize, Datum, Environment, ErrorKind, Partitions, PlanBudget, PlanContext, Query, Script, SqlError,
    SqlType, Statement, Usage, cast, describe_view, limits::ARRAY_BYTES_MAX, plan,
};
use tollgate_storage::{Store, typed::Access};

/// A statement's memory limit for sorting, grouping and joining. Matches VoltDB's temporary table limit.
const MEMORY_BYTES_MAX: usize = 100 << 20;

/// The maximum total size of a call's result tables. It is below the protocol's response size limit.
const RESULT_BYTES_MAX: usize = 40 << 20;

/// Compiles a declaration's SQL against `catalog`. Returns `None` if the declaration has no SQL.
pub fn procedure(declaration: &ProcedureDecl, catalog: &Catalog) -> Option<Result<Procedure, SqlError>> {
    declaration.statements().map(|text| compile(declaration, text, catalog, &PlanBudget::default()))
}

/// Returns an error message if a procedure or view cannot be planned in `after`. Those that were already
/// broken in `before` are ignored.
pub fn broken_by_change(before: &Catalog, after: &Catalog) -> Option<String> {
    // A node plans all procedures and views when it loads the catalog, so they share one planning budget.
    let (budget, earlier) = (&PlanBudget::default(), &PlanBudget::default());
    let plan_error = |declaration: &ProcedureDecl, catalog, budget| {
        compile(declaration, declaration.statements()?, catalog, budget).err()
    };
    let procedure = after.procedures.iter().find_map(|declaration| {
        let was_broken = |existing: &ProcedureDecl| {
            existing.sql == declaration.sql && plan_error(existing, before, earlier).is_some()
        };
        let error =
            plan_error(declaration, after, budget).filter(|_| !before.procedures.iter().any(was_broken))?;
        Some(format!("procedure {} would be invalid: {error}", declaration.name))
    });
    let reason = procedure.or_else(|| {
        let plan_error =
            |view, catalog, budget| describe_view(view, &PlanContext::new(catalog), budget).err();
        let was_valid =
            |view| !before.query_views.contains(view) || plan_error(view, before, earlier).is_none();
        let error = after
            .query_views
            .iter()
            .find_map(|view| plan_error(view, after, budget).filter(|_| was_valid(view)))?;
        Some(format!("a view would be invalid: {}", error.message))
    })?;
    Some(
        reason
            + if budget.is_exhausted() {
                " (the limit applies to all procedures and views combined)"
            } else {
                ""
            },
    )
}

/// Returns a warning for each non-materialized view that cannot be planned.
pub fn view_warnings(catalog: &Catalog) -> impl Iterator<Item = String> {
    let errors = catalog
        .query_views
        .iter()
        .filter_map(|view| describe_view(view, &PlanContext::new(catalog), &PlanBudget::default()).err());
    errors.map(|error| format!("invalid view: {}", error.message))
}

fn compile(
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
    let plans = plan(&script, &PlanContext { types: &types, ..PlanContext::new(catalog) })?;
    let (mut writes, mut is_replicated) = (false, true);
    for statement in &plans.statements {
        match statement {
            Statement::Query(query) => {
                is_replicated &= query.tables().into_iter().all(|table| catalog.is_replicated(table))
            }
            Statement::Write(write)
                if catalog.is_replicated(write.table())
                    && (declaration.partition.is_some() || declaration.directed) =>
            {
                let table = &catalog.table(write.table()).name;
                return Err(invalid(format!(
                    "{table} is replicated: only multi-partition procedures can write to it"
                )));
            }
            Statement::Write(_) => writes = true,
        }
    }
    let kind = match &declaration.partition {
        Some(clause) => Kind::Single { parameter: clause.parameter },
        None if declaration.directed => Kind::Directed,
        None if is_replicated && !writes => Kind::Anywhere,
        None => Kind::Multi,
    };
    let parameters = declare_parameters(&plans.parameters);
    let result_types = plans.statements.iter().map(result_types).collect();
    let body = Body {
        name: declaration.name.clone(),
        parameters: parameters
            .iter()
            .cloned()
            .zip(plans.parameters.iter().map(|parameter| parameter.sql_type))
            .collect(),
        statements: plans.statements.into_iter().map(|statement| (header(&statement), statement)).collect(),
    };
    let mut procedure = Procedure::new(&declaration.name, parameters, kind, body.into_code(kind));
    procedure.result_types = result_types;
    procedure.read_only = !writes;
    // Prefetch string data too, because an UPDATE copies the whole row.
    procedure.reads_strings = true;
    procedure
        .reads_tables
        .extend(declaration.partition.iter().map(|clause| catalog.table(clause.table).name.clone()));
    Ok(procedure)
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

fn result_types(statement: &Statement) -> Vec<Type> {
    match statement {
        Statement::Query(query) => query.columns().iter().map(tollgate_sql::Column::column_type).collect(),
        Statement::Write(_) => vec![Type::BigInt],
    }
}

fn header(statement: &Statement) -> TableHeader {
    match statement {
        Statement::Query(query) => TableHeader::new(
            query.columns().iter().map(|column| (column.name.as_str(), column.column_type())),
        ),
        Statement::Write(_) => TableHeader::new([("modified_tuples", Type::BigInt)]),
    }
}

struct Body {
    name: String,
    parameters: Vec<(Parameter, SqlType)>,
    /// The statements, each with the header of its result table.
    statements: Vec<(TableHeader, Statement)>,
}

/// The per-call context of the statements.
struct Call<'a> {
    parameters: &'a [u8],
    now_us: i64,
    ring: Option<&'a Ring>,
    checkpoint: Checkpoint<'a>,
}

impl Body {
    fn into_code(self, kind: Kind) -> Code {
        if kind == Kind::Multi {
            return Code::Multi(Box::new(move |tx, parameters, results| {
                let call = Call {
                    parameters,
                    now_us: tx.now_us(),
                    ring: Some(tx.ring()),
                    checkpoint: tx.checkpoint(),
                };
                self.run(tx.stores(), &call, results)
            }));
        }
        Code::Single(Box::new(move |tx, parameters, results| {
            let call =
                Call { parameters, now_us: Access::now_us(tx), ring: None, checkpoint: tx.checkpoint() };
            self.run(&mut [tx.store_mut()], &call, results)
        }))
    }

    fn run(
        &self,
        stores: &mut [&mut Store],
        call: &Call<'_>,
        results: &mut Results<'_>,
    ) -> Result<(), Abort> {
        // Reserve memory lazily. Short calls finish before `watch` is invoked, so they never touch the pool.
        let mut memory = None;
        let watch = &mut |usage: Usage| {
            call.checkpoint.check_canceled();
            let Some(resize) = memory.get_or_insert_with(|| call.checkpoint.memory()) else { return Ok(()) };
            resize(usage.bytes).map_err(|reason| SqlError::new(ErrorKind::Limit, reason))
        };
        let (parameters, now_us, ring) = (&mut SmallVec::new(), call.now_us, call.ring);
        self.read(call.parameters, parameters)?;
        let environment =
            &mut Environment { parameters, now_us, ring, memory_bytes: MEMORY_BYTES_MAX, watch };
        let (mut size, mut bytes_left) = (ChangeSize::default(), RESULT_BYTES_MAX);
        for (header, statement) in &self.statements {
            call.checkpoint.check_canceled();
            match statement {
                Statement::Query(query) => {
                    write_query_result(query, header, (stores, environment), &mut bytes_left, results)?
                }
                Statement::Write(write) => {
                    let rows = write.run(stores, environment, &mut size)?;
                    results.one_row(header, |row| _ = row.put_i64(rows as i64));
                }
            }
        }
        Ok(())
    }

    /// Decodes the parameters into `data`. Returning a `SmallVec` would copy its entire inline buffer.
    fn read(&self, bytes: &[u8], data: &mut SmallVec<[Datum; 8]>) -> Result<(), ParameterError> {
        let mut reader = ParamReader::new(bytes)?;
        if reader.total() != self.parameters.len() {
            return Err(ParameterError::count(&self.name, self.parameters.len(), reader.total()));
        }
        for (position, (parameter, sql_type)) in self.parameters.iter().enumerate() {
            // Fast path: decode integers without the intermediate `RawParam` and `Value`.
            let mut ahead = reader;
            let fits = |number: &i64| match sql_type {
                SqlType::Integer => number.unsigned_abs() <= i32::MAX as u64,
                other => *other == SqlType::BigInt,
            };
            if let Some(number) = ahead.take_integer().filter(fits) {
                reader = ahead;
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

fn write_query_result(
    query: &Query,
    header: &TableHeader,
    (stores, environment): (&[&mut Store], &mut Environment<'_>),
    bytes_left: &mut usize,
    results: &mut Results<'_>,
) -> Result<(), SqlError> {
    let mut outcome = Ok(());
    results.table(header, |table| {
        outcome = query.visit(Partitions::Stores(stores), environment, |row| {
            // Columns may share one large value, so a single row can be far larger than the limit.
            let fits = row.data().map(Datum::bytes).sum::<usize>() <= RESULT_BYTES_MAX;
            if fits {
                table.row(|cells| {
                    query
                        .columns()
                        .iter()
                        .zip(row.data())
                        .for_each(|(column, datum)| column.put(datum, cells))
                });
            }
            if !fits || table.len() > *bytes_left {
                let message = format!(
                    "the result exceeds {} MiB; narrow the query with WHERE or LIMIT",
                    RESULT_BYTES_MAX >> 20
                );
                return Err(SqlError::new(ErrorKind::Limit, message));
            }
            Ok(())
        });
        *bytes_left = bytes_left.saturating_sub(table.len());
    });
    outcome
}

/// Converts a parameter to type `to`, or returns the reason why it is invalid. `Unknown` keeps the
/// parameter's type. A scalar is accepted as a one-element array.
#[inline]
pub fn datum_of(raw: &RawParam<'_>, to: SqlType) -> Result<Datum, String> {
    let array = |elements: &mut dyn Iterator<Item = RawParam<'_>>| {
        let limit = ARRAY_BYTES_MAX / size_of::<Datum>();
        let element = |(position, raw)| match position < limit {
            true => datum_of(&raw, to.element().unwrap_or_default()),
            false => Err(format!("the array has more than {limit} elements: split it over several calls")),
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
        (_, SqlType::Unknown) => raw
            .to_value()
            .map(|value| Datum::from(&value))
            .ok_or_else(|| format!("{} parameters are not supported in SQL", raw.type_name())),
        (_, SqlType::Boolean | SqlType::Date | SqlType::Interval) => {
            cast(Datum::from(&value_of(raw, to.column_type())?), to).map_err(|error| error.message)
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
