//! The VoltDB-compatible default procedures of a table.
//!
//! - `T.insert(column…)` and `T.upsert(column…)` take all columns in order.
//! - `T.update(column…, key…)` takes the new values of all columns, then the key of the row to change.
//! - `T.delete(key…)` and `T.select(key…)` take the primary key.
//!
//! An omitted column gets its default in a new row and keeps its value in an existing row. If the key of an
//! update is omitted, it is taken from the new values.
//!
//! All procedures except `insert` require a primary key. Each runs in its row's partition, except that writes
//! to a replicated table are multi-partition. Writes return `modified_tuples`.

use crate::{
    abort::Abort,
    parameter::{Parameter, ParameterError, ValueError, value_of},
    procedure::{Code, Kind, Procedure},
    results::Results,
    transaction::{MultiTx, Tx},
};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId, TableKind},
    codec::{RawParam, params::ParamReader, table::TableHeader},
    mask::PersonalReads,
    record::default_value,
    value::Value,
};
use tollgate_storage::{Store, dynamic, replicated, typed::Access};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Insert,
    Upsert,
    Update,
    Delete,
    Select,
}

/// Returns the default procedures of a table or stream. Views have none.
pub fn for_table(catalog: &Arc<Catalog>, table: TableId) -> Vec<Procedure> {
    let def = catalog.table(table);
    let actions: &[Action] = match (&def.kind, &def.primary_key) {
        (TableKind::View(_), _) => &[],
        (TableKind::Stream { .. }, _) | (TableKind::Table(_), None) => &[Action::Insert],
        (TableKind::Table(_), Some(_)) => {
            &[Action::Insert, Action::Upsert, Action::Update, Action::Delete, Action::Select]
        }
    };

    actions.iter().map(|&action| procedure(catalog, table, action)).collect()
}

/// Returns a stub that fails in-flight calls to a procedure whose table was dropped or changed.
pub fn retired_stub(procedure: &Procedure) -> Procedure {
    let text = format!("{}: the procedure or its table was changed concurrently; try again", procedure.name);
    let reject = move || Err(Abort::Row(text.clone()));
    let code = match procedure.code {
        Code::Single(_) => Code::Single(Box::new(move |_, _, _| reject())),
        Code::Multi(_) => Code::Multi(Box::new(move |_, _, _| reject())),
    };

    let stub = Procedure::new(&procedure.name, procedure.parameters.clone(), procedure.kind, code);
    let prepared_parameters = procedure.prepared_parameters.clone();
    Procedure { prepared_parameters, token_parameters: procedure.token_parameters.clone(), ..stub }.bounded()
}

fn procedure(catalog: &Arc<Catalog>, table: TableId, action: Action) -> Procedure {
    let def = catalog.table(table);
    let columns: Vec<usize> = (0..def.visible().len()).collect();
    let key = def.primary_key.as_ref().map(|key| key.columns.clone()).unwrap_or_default();
    let (suffix, parameters) = match action {
        Action::Insert => ("insert", columns),
        Action::Upsert => ("upsert", columns),
        Action::Update => ("update", [columns, key.clone()].concat()),
        Action::Delete => ("delete", key.clone()),
        Action::Select => ("select", key.clone()),
    };

    // An update is routed by the key at the end of its parameters, not by the new values.
    let key_start = if action == Action::Update { parameters.len() - key.len() } else { 0 };
    let partition = def.partition_column.map(|column| {
        let from_key = parameters[key_start..].iter().position(|&candidate| candidate == column);
        key_start + from_key.expect("a primary key contains the partitioning column")
    });

    let task = DefaultProcedure { catalog: catalog.clone(), table, action };
    let replicated_write = partition.is_none() && !def.is_stream() && action != Action::Select;
    let code = if replicated_write {
        Code::Multi(Box::new(move |tx, bytes, results| task.run_everywhere(tx, bytes, results)))
    } else {
        Code::Single(Box::new(move |tx, bytes, results| task.run(tx, bytes, results)))
    };

    let kind = match partition {
        Some(parameter) => Kind::Single { parameter },
        None if replicated_write => Kind::Multi,
        // Any partition can read a replicated table or append to an unpartitioned stream.
        None => Kind::Anywhere,
    };

    let token_parameters =
        (0..parameters.len()).filter(|position| def.columns[parameters[*position]].is_token()).collect();
    let parameters = parameters
        .iter()
        .enumerate()
        .map(|(position, &column)| parameter(def, column, position, action))
        .collect();
    let mut procedure = Procedure::new(&format!("{}.{suffix}", def.name), parameters, kind, code);
    procedure.token_parameters = token_parameters;

    procedure.personal_reads.insert(PersonalReads::default()).add_columns(catalog, table, |column| {
        match action {
            Action::Select => true,
            Action::Update | Action::Delete => key.contains(&column),
            Action::Insert | Action::Upsert => false,
        }
    });

    if action != Action::Select {
        return procedure.returning([("modified_tuples", tollgate_schema::types::Type::BigInt)]);
    }

    let result_types = vec![def.visible().iter().map(|column| column.column_type).collect()];
    let columns = def.visible().iter().map(|column| (column.name.as_str(), column.column_type));
    Procedure { result_types, ..procedure.read_only().returning(columns) }
}

fn parameter(def: &TableDef, column: usize, position: usize, action: Action) -> Parameter {
    let omittable = may_be_omitted(def, column, position, action);
    let column = &def.columns[column];
    Parameter {
        name: column.name.to_ascii_lowercase(),
        column_type: column.column_type,
        nullable: column.nullable,
        omittable,
    }
}

/// Returns whether the parameter at `position`, which supplies `column`, is optional.
fn may_be_omitted(def: &TableDef, column: usize, position: usize, action: Action) -> bool {
    match action {
        Action::Insert => def.columns[column].nullable || def.columns[column].has_default(),
        // If the row turns out to be new, the write checks for missing values.
        Action::Upsert => def.primary_key.as_ref().is_some_and(|key| !key.columns.contains(&column)),
        Action::Update => position >= def.visible().len(),
        Action::Delete | Action::Select => false,
    }
}

struct DefaultProcedure {
    catalog: Arc<Catalog>,
    table: TableId,
    action: Action,
}

/// The arguments of a call.
struct CallInput {
    /// One value per parameter. An omitted column has its default.
    values: Vec<Value>,
    /// The omitted columns.
    omitted: Vec<usize>,
}

impl DefaultProcedure {
    fn run(&self, tx: &mut Tx<'_>, bytes: &[u8], results: &mut Results<'_>) -> Result<(), Abort> {
        let now_us = Access::now_us(tx);
        let input = self.read(bytes, now_us)?;
        if self.action == Action::Select {
            return self.select(tx.store(), &input.values, results);
        }

        let modified = self.write(tx.store_mut(), &input, now_us)?;
        results.scalar("modified_tuples", modified);
        Ok(())
    }

    fn run_everywhere(
        &self,
        tx: &mut MultiTx<'_>,
        bytes: &[u8],
        results: &mut Results<'_>,
    ) -> Result<(), Abort> {
        let now_us = tx.now_us();
        let input = self.read(bytes, now_us)?;
        let modified = replicated::reclaim(tx.stores(), |stores| self.write(stores[0], &input, now_us))?;
        results.scalar("modified_tuples", modified);
        Ok(())
    }

    /// Returns the column index of each parameter.
    fn parameter_columns(&self) -> Vec<usize> {
        let def = self.catalog.table(self.table);
        let key = || def.primary_key.as_ref().map(|key| key.columns.clone()).unwrap_or_default();
        match self.action {
            Action::Insert | Action::Upsert => (0..def.visible().len()).collect(),
            Action::Update => (0..def.visible().len()).chain(key()).collect(),
            Action::Delete | Action::Select => key(),
        }
    }

    fn read(&self, bytes: &[u8], now_us: i64) -> Result<CallInput, Abort> {
        let def = self.catalog.table(self.table);
        let columns = self.parameter_columns();
        let mut reader = ParamReader::new(bytes).map_err(ParameterError::from)?;
        let min_count = match self.action {
            Action::Insert | Action::Upsert => def.values_min(),
            Action::Update | Action::Delete | Action::Select => columns.len(),
        };
        if !(min_count..=columns.len()).contains(&reader.total()) {
            return Err(ParameterError::count(&def.name, columns.len(), reader.total()).into());
        }

        let mut input = CallInput { values: Vec::with_capacity(columns.len()), omitted: Vec::new() };
        for (position, &number) in columns.iter().enumerate() {
            let column = &def.columns[number];
            let raw = reader.next_param().map_err(ParameterError::from)?.unwrap_or(RawParam::Omitted);
            let error = |reason| ParameterError::value(&column.name.to_ascii_lowercase(), position, reason);
            if raw == RawParam::Omitted {
                if !may_be_omitted(def, number, position, self.action) {
                    return Err(error(ValueError::Missing).into());
                }
                if self.action == Action::Update {
                    input.values.push(input.values[number].clone());
                    continue;
                }

                input.omitted.push(number);
                input.values.push(default_value(column, now_us));
                continue;
            }

            input.values.push(value_of(&raw, column.column_type).map_err(error)?);
        }

        reader.finish().map_err(ParameterError::from)?;
        Ok(input)
    }

    fn write(&self, store: &mut Store, input: &CallInput, now_us: i64) -> Result<i64, Abort> {
        let CallInput { values, omitted } = input;
        let def = self.catalog.table(self.table);
        let columns = def.visible().len();
        match self.action {
            Action::Insert => {
                dynamic::insert(store, self.table, values, now_us)?;
                Ok(1)
            }
            Action::Upsert => {
                dynamic::upsert(store, self.table, values, omitted, now_us)?;
                Ok(1)
            }
            Action::Update => {
                let (values, key) = values.split_at(columns);
                Ok(dynamic::update(store, self.table, key, values, now_us)?.into())
            }
            Action::Delete => Ok(dynamic::delete(store, self.table, values)?.into()),
            Action::Select => unreachable!("a select writes nothing"),
        }
    }

    fn select(&self, store: &Store, key: &[Value], results: &mut Results<'_>) -> Result<(), Abort> {
        let def = self.catalog.table(self.table);
        let header =
            TableHeader::new(def.visible().iter().map(|column| (column.name.as_str(), column.column_type)));
        let found = dynamic::find(store, self.table, key)?;
        results.table(&header, |table| {
            if let Some(values) = found {
                table.row(|row| {
                    for value in values.iter().take(header.columns()) {
                        row.put_value(value);
                    }
                });
            }
        });

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameter::CSV_NULL;
    use tollgate_schema::codec::ParamWriter;
    use tollgate_storage::Store;

    const DDL: &str = "
        CREATE TABLE visit (visit_id INTEGER NOT NULL, door INTEGER NOT NULL, note VARCHAR(9) DEFAULT 'new',
            came TIMESTAMP DEFAULT NOW, PRIMARY KEY (visit_id));
        PARTITION TABLE visit ON COLUMN visit_id;";

    struct Fixture {
        procedures: Vec<Procedure>,
        store: Store,
    }

    /// Call parameters, where `None` means omitted.
    type Parameters<'a> = &'a [Option<Value>];

    impl Fixture {
        fn new() -> Fixture {
            let catalog = tollgate_schema::ddl::parse(DDL).expect("the schema is valid");
            let store = Store::new(std::sync::Arc::new(catalog));
            Fixture { procedures: for_table(store.catalog(), 0), store }
        }

        /// Calls a default procedure and returns any error as a string.
        fn call(&mut self, action: &str, now_us: i64, parameters: Parameters<'_>) -> Result<(), String> {
            let mut bytes = Vec::new();
            let mut writer = ParamWriter::new(&mut bytes);
            for parameter in parameters {
                match parameter {
                    Some(value) => writer.put_value(value),
                    None => writer.put_omitted(),
                };
            }
            writer.finish();

            let procedure = self
                .procedures
                .iter()
                .find(|procedure| procedure.name == format!("VISIT.{action}"))
                .expect("the procedure exists");
            let Code::Single(code) = &procedure.code else { panic!("expected a single-partition procedure") };
            let mut tx = Tx::new(&mut self.store, &[], now_us, 0);
            code(&mut tx, &bytes, &mut Results::new(&mut Vec::new())).map_err(|abort| abort.to_string())
        }

        fn row(&self, id: i32) -> Vec<Value> {
            let table = self.store.catalog().find("VISIT").expect("the table exists");
            dynamic::find(&self.store, table, &[Value::Integer(id)]).expect("a key").expect("the row exists")
        }
    }

    fn number(value: i32) -> Option<Value> {
        Some(Value::Integer(value))
    }

    fn text(text: &str) -> Option<Value> {
        Some(Value::Varchar(text.to_string()))
    }

    #[test]
    fn omitted_columns_default_on_insert_and_are_preserved_on_upsert() {
        let mut world = Fixture::new();
        world.call("insert", 5, &[number(1), number(2), None, None]).unwrap();
        let row = |door, note: &str, at_us| {
            vec![
                Value::Integer(1),
                Value::Integer(door),
                Value::Varchar(note.into()),
                Value::Timestamp(at_us),
            ]
        };
        assert_eq!(world.row(1), row(2, "new", 5));

        world.call("upsert", 6, &[number(1), None, text("old"), None]).unwrap();
        assert_eq!(world.row(1), row(2, "old", 5));

        world.call("upsert", 7, &[number(1), number(3), None, Some(Value::Timestamp(8))]).unwrap();
        assert_eq!(world.row(1), row(3, "old", 8));

        world.call("upsert", 9, &[number(2), number(4), None, None]).unwrap();
        assert_eq!(world.row(2)[2..], row(0, "new", 9)[2..]);

        // A required column can only be omitted if the row already exists.
        let error = world.call("upsert", 7, &[number(3), None, None, None]).unwrap_err();
        assert_eq!(error, "VISIT.DOOR must not be NULL");

        for (action, position) in [("upsert", 0), ("insert", 1)] {
            let mut parameters = [number(4), number(4), None, None];
            parameters[position] = None;
            let error = world.call(action, 7, &parameters).unwrap_err();
            assert!(error.ends_with("is missing"), "{error}");
        }
    }

    #[test]
    fn update_key_defaults_to_new_values() {
        let mut world = Fixture::new();
        world.call("insert", 5, &[number(1), number(2), None, None]).unwrap();
        let at = Some(Value::Timestamp(8));
        world.call("update", 6, &[number(1), number(3), text("old"), at.clone(), None]).unwrap();
        assert_eq!(world.row(1)[1], Value::Integer(3));

        world.call("update", 7, &[number(1), number(4), text("old"), at.clone(), number(1)]).unwrap();
        assert_eq!(world.row(1)[1], Value::Integer(4));

        let error = world.call("update", 7, &[None, number(4), text("old"), at, number(1)]).unwrap_err();
        assert!(error.ends_with("is missing"), "{error}");
    }

    #[test]
    fn csv_null_marker_applies_to_numbers() {
        let mut world = Fixture::new();
        let error = world.call("insert", 5, &[text("2"), text(CSV_NULL), None, None]).unwrap_err();
        assert_eq!(error, "VISIT.DOOR must not be NULL");
    }
}
