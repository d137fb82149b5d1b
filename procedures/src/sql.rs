//! Procedures that the DDL gives as SQL: `CREATE PROCEDURE … AS`. Their statements are planned once for each
//! catalogue, and each answers with a table: its rows, or `modified_tuples`. It never knows how SQL is run.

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

/// What a statement may hold to sort, group and join: as much as VoltDB allows for its temporary tables.
const MEMORY_BYTES_MAX: usize = 100 << 20;

/// The tables of one answer together, below what a response can carry.
const ANSWER_BYTES_MAX: usize = 40 << 20;

/// The procedure that a declaration's SQL is. `None`: it has no SQL. An error says why it can't run over this
/// catalogue.
pub fn procedure(declaration: &ProcedureDecl, catalog: &Catalog) -> Option<Result<Procedure, SqlError>> {
    declaration.statements().map(|text| compile(declaration, text, catalog, &PlanBudget::default()))
}

/// What of `after` can't be planned although it could in `before`, or was not there: a change must not break
/// a procedure or a view in silence.
pub fn broken_by_change(before: &Catalog, after: &Catalog) -> Option<String> {
    // Every node plans the whole catalog when it loads it, so its procedures and views share one budget.
    let (budget, earlier) = (&PlanBudget::default(), &PlanBudget::default());
    let fault = |declaration: &ProcedureDecl, catalog, budget| {
        compile(declaration, declaration.statements()?, catalog, budget).err()
    };
    let procedure = after.procedures.iter().find_map(|declaration| {
        let was_broken =
            |known: &ProcedureDecl| known.sql == declaration.sql && fault(known, before, earlier).is_some();
        let error =
            fault(declaration, after, budget).filter(|_| !before.procedures.iter().any(was_broken))?;
        Some(format!("procedure {} would not run: {error}", declaration.name))
    });
    let reason = procedure.or_else(|| {
        let fault = |view, catalog, budget| describe_view(view, &PlanContext::new(catalog), budget).err();
        let was_sound = |view| !before.query_views.contains(view) || fault(view, before, earlier).is_none();
        let error = after
            .query_views
            .iter()
            .find_map(|view| fault(view, after, budget).filter(|_| was_sound(view)))?;
        Some(format!("a view would not run: {}", error.message))
    })?;
    Some(reason + if budget.is_exhausted() { " (all procedures and views count together)" } else { "" })
}

/// Why views that are not stored can't be read, for the server's log.
pub fn view_warnings(catalog: &Catalog) -> impl Iterator<Item = String> {
    let faults = catalog
        .query_views
        .iter()
        .filter_map(|view| describe_view(view, &PlanContext::new(catalog), &PlanBudget::default()).err());
    faults.map(|error| format!("a view can't be read: {}", error.message))
}

fn compile(
    declaration: &ProcedureDecl,
    text: &str,
    catalog: &Catalog,
    budget: &PlanBudget,
) -> Result<Procedure, SqlError> {
    let refused = |message: String| SqlError::new(ErrorKind::Syntax, message);
    let script = Script::parse(text, budget)?
        .ok_or_else(|| refused("a procedure can't change the schema".to_string()))?;
    let mut types = vec![SqlType::Unknown; script.parameters()];
    if let Some(clause) = &declaration.partition {
        let count = types.len();
        let key = types.get_mut(clause.parameter).ok_or_else(|| {
            refused(format!(
                "it is partitioned on parameter {}, from 0, and has {count}; or let it be DIRECTED",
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
                return Err(refused(format!(
                    "{table} is replicated: only a procedure of all partitions writes it"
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
    let parameters = declared(&plans.parameters);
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
    procedure.read_only = !writes;
    // An UPDATE copies the whole row.
    procedure.reads_strings = true;
    procedure
        .reads_tables
        .extend(declaration.partition.iter().map(|clause| catalog.table(clause.table).name.clone()));
    Ok(procedure)
}

/// A parameter is called like the column that it is compared with or written to; else, or if that name is
/// taken, it has its position in its name.
fn declared(planned: &[tollgate_sql::Parameter]) -> Vec<Parameter> {
    let mut parameters: Vec<Parameter> = Vec::new();
    for (position, parameter) in planned.iter().enumerate() {
        let name = match parameter.column.as_ref().map(|column| column.to_ascii_lowercase()) {
            Some(name) if parameters.iter().all(|known| known.name != name) => name,
            name => format!("{}_{position}", name.as_deref().unwrap_or("parameter")),
        };
        let column_type = parameter.sql_type.element().unwrap_or(parameter.sql_type).column_type();
        parameters.push(Parameter { name, column_type, nullable: true, omittable: false });
    }
    parameters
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
    /// Each with the shape of its answer.
    statements: Vec<(TableHeader, Statement)>,
}

/// What a transaction gives its statements besides the stores.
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
        // Short calls never report their usage, so they do not touch the memory pool.
        let mut memory = None;
        let watch = &mut |usage: Usage| {
            call.checkpoint.pass();
            let Some(resize) = memory.get_or_insert_with(|| call.checkpoint.memory()) else { return Ok(()) };
            resize(usage.bytes).map_err(|reason| SqlError::new(ErrorKind::Limit, reason))
        };
        let (parameters, now_us, ring) = (&mut SmallVec::new(), call.now_us, call.ring);
        self.read(call.parameters, parameters)?;
        let environment =
            &mut Environment { parameters, now_us, ring, memory_bytes: MEMORY_BYTES_MAX, watch };
        let (mut size, mut bytes_left) = (ChangeSize::default(), ANSWER_BYTES_MAX);
        for (header, statement) in &self.statements {
            call.checkpoint.pass();
            match statement {
                Statement::Query(query) => {
                    answer(query, header, (stores, environment), &mut bytes_left, results)?
                }
                Statement::Write(write) => {
                    let rows = write.run(stores, environment, &mut size)?;
                    results.one_row(header, |row| _ = row.put_i64(rows as i64));
                }
            }
        }
        Ok(())
    }

    /// `data` gets the parameters: to return them would copy all that it has room for.
    fn read(&self, bytes: &[u8], data: &mut SmallVec<[Datum; 8]>) -> Result<(), ParameterError> {
        let mut reader = ParamReader::new(bytes)?;
        if reader.total() != self.parameters.len() {
            return Err(ParameterError::count(&self.name, self.parameters.len(), reader.total()));
        }
        for (position, (parameter, sql_type)) in self.parameters.iter().enumerate() {
            // Most are integers, which need no way through a parameter and a value.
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
            let raw = reader.next_param()?.expect("they were counted");
            let refused = |reason| ParameterError::value(&parameter.name, position, reason);
            data.push(datum_of(&raw, *sql_type).map_err(refused)?);
        }
        Ok(reader.finish()?)
    }
}

fn answer(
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
            let fits = row.data().map(Datum::bytes).sum::<usize>() <= ANSWER_BYTES_MAX;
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
                    "the answer has more than {} MiB: narrow it by WHERE or LIMIT",
                    ANSWER_BYTES_MAX >> 20
                );
                return Err(SqlError::new(ErrorKind::Limit, message));
            }
            Ok(())
        });
        *bytes_left = bytes_left.saturating_sub(table.len());
    });
    outcome
}

/// A parameter as a datum of that type, or the reason why it is none. `Unknown` leaves it as it came. A
/// single value may stand for an array of one.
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
            .ok_or_else(|| format!("SQL takes no {}", raw.type_name())),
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
