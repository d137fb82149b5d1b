//! The bulk loading procedures that VoltDB clients call.
//!
//! - `@LoadSinglepartitionTable(key, table, upsert, rows)` loads rows into one partition. `key` is a
//!   partitioning value as bytes. An integer is sent as eight little-endian bytes, which hash like the
//!   integer.
//! - `@LoadMultipartitionTable(table, upsert, rows)` loads rows into a replicated table or any partitions.
//!
//! The `table, upsert, rows` group may be repeated. A call is atomic and returns one `modified_tuples` result
//! per group.

use crate::{
    abort::Abort,
    parameter::{Parameter, ParameterError},
    procedure::{Code, Kind, Procedure},
    results::Results,
    transaction::{MultiTx, Tx},
};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    codec::{ParamReader, RawParam, TableReader},
    record::default_value,
    ring::Ring,
    types::{Type, VALUE_BYTES_MAX, VARCHAR_DEFAULT},
    value::{Value, convert},
};
use tollgate_storage::{Store, WriteError, dynamic, replicated, typed::Access};

/// Returns both loader procedures.
pub fn procedures() -> Vec<Procedure> {
    let rows = ("rows", Type::Varbinary { max: VALUE_BYTES_MAX });
    let key = ("key", Type::Varbinary { max: VALUE_BYTES_MAX });
    let table = ("table", VARCHAR_DEFAULT);
    let upsert = ("upsert", Type::TinyInt);
    let parameters = |list: &[(&str, Type)]| {
        let parameter = |&(name, column_type): &(&str, Type)| Parameter {
            name: name.to_string(),
            column_type,
            nullable: false,
            omittable: false,
        };
        list.iter().map(parameter).collect()
    };

    let single = Code::Single(Box::new(load_single_partition));
    let multi = Code::Multi(Box::new(load_multi_partition));
    let single_parameters = parameters(&[key, table, upsert, rows]);
    let multi_parameters = parameters(&[table, upsert, rows]);

    let loaders = [
        Procedure::new("@LoadSinglepartitionTable", single_parameters, Kind::Single { parameter: 0 }, single),
        Procedure::new("@LoadMultipartitionTable", multi_parameters, Kind::Multi, multi),
    ];
    loaders.map(|loader| Procedure { takes_rows: true, ..loader.loading() }).into()
}

/// Converts the parameters of `@LoadSinglepartitionTable` to those of `@LoadMultipartitionTable` if a table
/// is partitioned by a token. Clients group rows by their numbers, whose tokens belong to other partitions.
pub fn redistributed(catalog: &Catalog, set: &[u8]) -> Option<Vec<u8>> {
    let mut reader = ParamReader::new(set).ok()?;
    let count = u16::try_from(reader.total().checked_sub(1)?).ok()?;
    reader.next_param().ok()?;
    let groups = reader.rest();

    let names = reader.map_while(Result::ok).step_by(3);
    let mut tables = names.filter_map(|name| catalog.find(name.as_str()?)).map(|id| catalog.table(id));
    tables
        .any(|table| table.partition_column.is_some_and(|column| table.columns[column].is_token()))
        .then(|| [&count.to_be_bytes()[..], groups].concat())
}

/// One `table, upsert, rows` parameter group.
struct Load<'a> {
    table: TableId,
    upsert: bool,
    rows: TableReader<'a>,
}

impl<'a> Load<'a> {
    /// Parses all groups that follow the first `skip` parameters.
    fn read_all(
        catalog: &Catalog,
        procedure: &str,
        bytes: &'a [u8],
        skip: usize,
    ) -> Result<Vec<Load<'a>>, Abort> {
        let mut reader = ParamReader::new(bytes).map_err(ParameterError::from)?;
        let count = reader.total().saturating_sub(skip);
        if count == 0 || !count.is_multiple_of(3) {
            return Err(ParameterError::count(procedure, skip + 3, reader.total()).into());
        }

        for _ in 0..skip {
            reader.next_param().map_err(ParameterError::from)?;
        }

        let loads = (0..count / 3).map(|_| Load::read(catalog, &mut reader)).collect::<Result<_, _>>()?;
        reader.finish().map_err(ParameterError::from)?;
        Ok(loads)
    }

    fn read(catalog: &Catalog, reader: &mut ParamReader<'a>) -> Result<Load<'a>, Abort> {
        let skip = ParamReader::position(reader);
        let mut next =
            || Ok::<_, Abort>(reader.next_param().map_err(ParameterError::from)?.expect("counted above"));
        let type_error = |name: &str, position: usize, raw: &RawParam<'_>, expected: &str| {
            Abort::from(ParameterError::value(
                name,
                skip + position,
                format!("expected {expected}, found {}", raw.type_name()),
            ))
        };

        let table = next()?;
        let upsert = next()?;
        let rows = next()?;
        let name = table.as_str().ok_or_else(|| type_error("table", 0, &table, "a table name"))?;
        let upsert = upsert.as_integer().ok_or_else(|| type_error("upsert", 1, &upsert, "TINYINT"))? != 0;
        let RawParam::Table(body) = rows else { return Err(type_error("rows", 2, &rows, "a table")) };
        let rows_error = |reason: String| Abort::from(ParameterError::value("rows", skip + 2, reason));
        let rows = TableReader::new(body).map_err(|error| rows_error(error.to_string()))?;

        let table = catalog.find(name).filter(|&table| !catalog.table(table).is_internal());
        let table = table.ok_or_else(|| Abort::Row(format!("unknown table {name}")))?;
        let def = catalog.table(table);
        if def.is_view() {
            return Err(Abort::Row(format!("{} is a view", def.name)));
        }
        if upsert && def.primary_key.is_none() {
            return Err(Abort::Row(format!("cannot upsert into {} because it has no primary key", def.name)));
        }

        if !(def.values_min()..=def.visible().len()).contains(&rows.column_count()) {
            return Err(rows_error(format!(
                "got {} columns, but {} has {}",
                rows.column_count(),
                def.name,
                def.visible().len()
            )));
        }

        Ok(Load { table, upsert, rows })
    }

    /// Calls `visit` with the values of each row and returns the row count.
    fn for_each_row(
        self,
        catalog: &Catalog,
        mut visit: impl FnMut(Vec<Value>) -> Result<(), Abort>,
    ) -> Result<i64, Abort> {
        let mut count = 0;
        let text = |abort| match abort {
            Abort::Write(error) => WriteError::message(&error, catalog),
            other => other.to_string(),
        };

        for row in self.rows.rows() {
            let values = row
                .and_then(|row| row.to_values())
                .map_err(|error| Abort::Row(format!("row {}: {error}", count + 1)))?;
            visit(values).map_err(|abort| Abort::Row(format!("row {}: {}", count + 1, text(abort))))?;
            count += 1;
        }

        Ok(count)
    }
}

fn put(store: &mut Store, table: TableId, upsert: bool, values: &[Value], now_us: i64) -> Result<(), Abort> {
    if upsert {
        let columns = store.catalog().table(table).visible();
        let omitted: Vec<usize> = (values.len()..columns.len()).collect();
        let defaults = columns[values.len()..].iter().map(|column| default_value(column, now_us));
        let values: Vec<Value> = values.iter().cloned().chain(defaults).collect();
        dynamic::upsert(store, table, &values, &omitted, now_us)?;
    } else {
        dynamic::insert(store, table, values, now_us)?;
    }

    Ok(())
}

fn load_single_partition(tx: &mut Tx<'_>, bytes: &[u8], results: &mut Results<'_>) -> Result<(), Abort> {
    let catalog = tx.store().catalog().clone();
    for load in Load::read_all(&catalog, "@LoadSinglepartitionTable", bytes, 1)? {
        let table = load.table;
        let upsert = load.upsert;
        let now_us = Access::now_us(tx);
        if catalog.is_replicated(table) {
            let name = &catalog.table(table).name;
            return Err(Abort::Row(format!("{name} is replicated: use @LoadMultipartitionTable")));
        }

        let count =
            load.for_each_row(&catalog, |values| put(tx.store_mut(), table, upsert, &values, now_us))?;
        results.scalar("modified_tuples", count);
    }

    Ok(())
}

fn load_multi_partition(tx: &mut MultiTx<'_>, bytes: &[u8], results: &mut Results<'_>) -> Result<(), Abort> {
    let catalog = tx.partition(0).store().catalog().clone();
    for load in Load::read_all(&catalog, "@LoadMultipartitionTable", bytes, 0)? {
        let count = distribute_rows(tx, &catalog, load)?;
        results.scalar("modified_tuples", count);
    }
    Ok(())
}

fn distribute_rows(tx: &mut MultiTx<'_>, catalog: &Catalog, load: Load<'_>) -> Result<i64, Abort> {
    let table = load.table;
    let upsert = load.upsert;
    let now_us = tx.now_us();
    let def = catalog.table(table);

    let ring = tx.ring();
    replicated::reclaim_for(table, tx.stores(), |stores| {
        load.for_each_row(catalog, |values| {
            // Partition 0 stores the rows of replicated tables and receives those of unpartitioned streams.
            let partition = match def.partition_column {
                Some(column) => partition_of_row(ring, def, column, &values[column])?,
                None => 0,
            };
            put(stores[partition], table, upsert, &values, now_us)
        })
    })
}

/// Returns the partition of a row whose partitioning column holds `value`.
fn partition_of_row(ring: &Ring, def: &TableDef, column: usize, value: &Value) -> Result<usize, Abort> {
    let column = &def.columns[column];
    let key_error = |reason: String| Abort::Row(format!("{}.{}: {reason}", def.name, column.name));
    let value = convert(value, column.column_type).map_err(|error| key_error(error.to_string()))?;
    let partition =
        ring.partition_of_value(&value).ok_or_else(|| key_error("must not be NULL".to_string()))?;
    Ok(usize::from(partition))
}
