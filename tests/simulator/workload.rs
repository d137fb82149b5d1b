//! The simulated workload: counter increments and reads, multi-partition writes, and occasional schema
//! changes.

use crate::payments::Keys;
use std::sync::Arc;
use tollgate_engine::call::{Batch, Call, IdempotencyKey, KeyScope, PayloadKind, ReplySink, Target};
use tollgate_procedures::{Abort, Footprint, MultiTx, Procedure, Tx};
use tollgate_registry::Registry;
use tollgate_schema::{
    codec::{ParamReader, ParamWriter},
    ddl,
    record::decode_row,
    ring::Ring,
    value::Value,
};
use tollgate_storage::{Store, dynamic, replicated, typed::Access};

const DDL: &str = "
CREATE TABLE counters (id BIGINT NOT NULL, value BIGINT NOT NULL, PRIMARY KEY (id));
PARTITION TABLE counters ON COLUMN id;
CREATE TABLE everywhere (operation BIGINT NOT NULL, PRIMARY KEY (operation));
CREATE STREAM journal PARTITION ON COLUMN id (id BIGINT NOT NULL, operation BIGINT NOT NULL, value BIGINT NOT NULL);
CREATE TABLE recent (id BIGINT NOT NULL, operation BIGINT NOT NULL, at TIMESTAMP NOT NULL, PRIMARY KEY (id, operation))
    USING TTL 1 SECONDS ON COLUMN at BATCH_SIZE 10 MAX_FREQUENCY 20;
PARTITION TABLE recent ON COLUMN id;
CREATE VIEW totals AS SELECT id, COUNT(*), MAX(value) FROM journal GROUP BY id;
CREATE TABLE latest (id BIGINT NOT NULL, at TIMESTAMP NOT NULL, value BIGINT NOT NULL);
PARTITION TABLE latest ON COLUMN id;
CREATE INDEX latest_of_id ON latest (id, at);
";

/// The largest counter key. Keys start at 0.
pub(super) const KEYS: i64 = 12;
/// Every nth operation, if it is a write, has an idempotency key and can be retried.
pub(super) const KEYED_EVERY: i64 = 2;
/// Every nth operation, if it is an append, aborts after writing.
pub(super) const ABORT_EVERY: i64 = 13;

/// Every nth operation, if it is an append, also changes its partition's schema.
const ALTER_EVERY: i64 = 19;
/// Number of values of each counter that the history table `latest` retains.
const LATEST_VALUES: usize = 5;

/// The offset that is added to a pair's operation number for its second append.
pub(super) const SECOND: i64 = 1_000_000_000;

pub(super) fn registry() -> Registry {
    registry_with([])
}

/// Returns the registry of the counters, with further procedures that can use their tables.
pub(super) fn registry_with(further: impl IntoIterator<Item = Procedure>) -> Registry {
    let procedures = [
        Procedure::single("Append", ["id", "operation"], append),
        Procedure::single("Read", ["id"], read).read_only(),
        Procedure::multi("Pair", ["id", "other", "operation"], pair).with_footprint(pair_footprint),
        Procedure::multi("Everywhere", ["operation"], everywhere),
    ];
    Registry::new().schema("counters", DDL, procedures.into_iter().chain(further)).expect("valid schema")
}

/// Returns a counter's value, or an impossible value if its history does not match.
fn value_of(tx: &Tx<'_>, id: i64) -> Result<i64, Abort> {
    let found = dynamic::find(tx.store(), tx.tables()[0], &[Value::BigInt(id)])?;
    let value = found.map_or(0, |row| row[1].as_integer().expect("a BIGINT"));

    let catalog = tx.store().catalog();
    let latest = catalog.find("latest").expect("the table exists");
    let history = tx.store().history(latest, id).map(|row| decode_row(catalog.table(latest), row).remove(2));
    let is_consistent = history.eq((1..=value).rev().take(LATEST_VALUES).map(Value::BigInt));

    Ok(if is_consistent { value } else { i64::MAX / 2 })
}

/// Increments the counter, records the operation in the journal, and returns the new value.
fn append(tx: &mut Tx<'_>, id: i64, operation: i64) -> Result<i64, Abort> {
    let value = value_of(tx, id)? + 1;
    if operation % ALTER_EVERY == 0 {
        alter(tx, id, operation)?;
    }

    let table = tx.tables()[0];
    let now_us = Access::now_us(tx);
    dynamic::upsert(tx.store_mut(), table, &[Value::BigInt(id), Value::BigInt(value)], &[], now_us)?;

    let row = [Value::BigInt(id), Value::BigInt(operation), Value::BigInt(value)];
    dynamic::insert(tx.store_mut(), table + 2, &row, now_us)?;
    let recent = [Value::BigInt(id), Value::BigInt(operation), Value::Timestamp(now_us)];
    dynamic::insert(tx.store_mut(), table + 3, &recent, now_us)?;

    let latest = tx.store().catalog().find("latest").expect("the table exists");
    let row = [Value::BigInt(id), Value::Timestamp(now_us), Value::BigInt(value)];
    dynamic::insert(tx.store_mut(), latest, &row, now_us)?;

    let oldest = tx.store().history(latest, id).nth(LATEST_VALUES).map(|row| row.to_buf());
    if let Some(oldest) = oldest {
        dynamic::delete_row(tx.store_mut(), latest, oldest.as_ref())?;
    }
    if operation % ABORT_EVERY == 0 {
        return Err(Abort::user("deliberate abort after writing"));
    }

    Ok(value)
}

/// Adds or drops a column of `counters` or a one-row table. In the server, schema changes are multi-partition
/// transactions, but here each partition's schema changes independently.
fn alter(tx: &mut Tx<'_>, id: i64, operation: i64) -> Result<(), Abort> {
    let now_us = Access::now_us(tx);
    let mut catalog = (**tx.store().catalog()).clone();
    let counters = catalog.find("counters").expect("the table exists");
    let mut added = catalog.table(counters).columns.iter().filter(|column| column.added > 0);
    let mut extras = catalog.tables.iter().filter(|table| table.name.starts_with("EXTRA"));
    let statement = match (operation / ALTER_EVERY % 4, added.next(), extras.next()) {
        (0, Some(column), _) => format!("ALTER TABLE counters DROP COLUMN {}", column.name),
        (1, _, Some(table)) => format!("DROP TABLE {}", table.name),
        (2, ..) => format!(
            "CREATE TABLE extra{operation} (id BIGINT NOT NULL); PARTITION TABLE extra{operation} ON \
             COLUMN id"
        ),
        _ => format!("ALTER TABLE counters ADD COLUMN c{operation} BIGINT DEFAULT {operation} NOT NULL"),
    };

    ddl::change(&mut catalog, &statement).expect("valid DDL");
    let extra = catalog.find(&format!("extra{operation}"));
    tx.store_mut()
        .change_catalog(&Arc::new(catalog), now_us)
        .expect("every row has a value for every column");
    if let Some(extra) = extra {
        dynamic::insert(tx.store_mut(), extra, &[Value::BigInt(id)], now_us)?;
    }

    Ok(())
}

/// Asserts that every added column still has its default value and every added table has exactly one row.
pub(super) fn check_schema(store: &Store) {
    let catalog = store.catalog();
    for (table, id) in catalog.tables.iter().zip(0..) {
        let rows = store.scan(id).map(|row| decode_row(table, row.row()));
        if table.name.starts_with("EXTRA") {
            assert_eq!(rows.count(), 1, "{}", table.name);
        } else if table.name == "COUNTERS" {
            for row in rows {
                for (column, value) in table.columns.iter().zip(row).filter(|(column, _)| column.added > 0) {
                    assert_eq!(value, column.default, "{}", column.name);
                }
            }
        }
    }
}

fn read(tx: &mut Tx<'_>, id: i64) -> Result<i64, Abort> {
    value_of(tx, id)
}

/// Appends to two counters, and returns the new value of the first.
fn pair(tx: &mut MultiTx<'_>, id: i64, other: i64, operation: i64) -> Result<i64, Abort> {
    let value = append(&mut tx.partition_of(id), id, operation)?;
    append(&mut tx.partition_of(other), other, operation + SECOND)?;
    Ok(value)
}

/// Sometimes omits the second key, so that the call is restarted after it has written.
fn pair_footprint(ring: &Ring, parameters: &[u8]) -> Option<Footprint> {
    let mut reader = ParamReader::new(parameters).ok()?;
    let mut footprint = Footprint::default();
    footprint.add_integer(ring, reader.take_integer()?);

    let other = reader.take_integer()?;
    if reader.take_integer()? % 3 != 0 {
        footprint.add_integer(ring, other);
    }

    Some(footprint)
}

/// Writes a row of a replicated table, and checks that every partition reads it.
pub(super) fn everywhere(tx: &mut MultiTx<'_>, operation: i64) -> Result<i64, Abort> {
    let table = tx.partition(0).tables()[1];
    let now_us = tx.now_us();
    let row = [Value::BigInt(operation)];
    replicated::reclaim(tx.stores(), |stores| dynamic::insert(stores[0], table, &row, now_us))?;

    assert!(tx.stores().iter().all(|store| store.find_int(table, operation).is_some()));
    Ok(operation)
}

/// A client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Operation {
    Append { key: i64 },
    Pair { key: i64, other: i64 },
    Read { key: i64 },
    Everywhere,
    Decide { keys: Keys },
    Label { event: i64 },
    Deploy,
}

impl Operation {
    /// Returns whether the operation with this number has an idempotency key.
    pub(super) fn is_keyed(self, number: i64) -> bool {
        !matches!(self, Operation::Read { .. }) && number % KEYED_EVERY == 0
    }
}

/// Builds a batch with a single call, using the operation number as its handle.
pub(super) fn batch(
    registry: &Registry,
    operation: Operation,
    number: i64,
    target: Target,
    sink: Arc<dyn ReplySink>,
) -> Batch {
    let (name, parameters) = match operation {
        Operation::Append { key } => ("Append", vec![key, number]),
        Operation::Pair { key, other } => ("Pair", vec![key, other, number]),
        Operation::Read { key } => ("Read", vec![key]),
        Operation::Everywhere => ("Everywhere", vec![number]),
        Operation::Decide { keys: [card, device, merchant, ip] } => {
            ("pay", vec![number, card, device, merchant, ip])
        }
        Operation::Label { event } => ("pay.label", vec![event]),
        Operation::Deploy => ("Deploy", vec![number]),
    };

    let mut bytes = Vec::new();
    let mut writer = ParamWriter::new(&mut bytes);
    for parameter in parameters {
        writer.put_i64(parameter);
    }
    if matches!(operation, Operation::Label { .. }) {
        writer.put_str("fraud");
    } else if matches!(operation, Operation::Decide { .. }) {
        writer.put_str("note");
    }
    writer.finish();

    let parameters = 0..bytes.len() as u32;
    let idempotency_key = operation
        .is_keyed(number)
        .then(|| IdempotencyKey::append(&mut bytes, &number.to_be_bytes(), KeyScope::Procedure, None));

    let call = Call {
        handle: number,
        procedure: registry.find(name).expect("the procedure is registered"),
        target,
        payload_kind: PayloadKind::Parameters,
        parameters,
        idempotency_key,
    };

    Batch { sink, received_us: 0, bytes: bytes.into(), calls: vec![call], shortage: None }
}
