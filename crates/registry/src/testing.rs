//! An in-memory database for testing procedures without a server.
//!
//! Partitioning, write checks and errors match the server's. The test controls the clock. Nothing is written
//! to disk, and rows never expire.
//!
//! ```ignore
//! let mut database = Database::new(registry());
//! database.call("VOUCHERS.insert", ("LATTE-7", 5)).unwrap();
//! let receipt = database.call("Redeem", ("LATTE-7", "3.50")).unwrap();
//! assert_eq!(receipt.get::<Decimal>("left"), Decimal::new(150, 2));
//! ```

use crate::registry::{ProcedureId, Registry};
use std::{
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};
use tollgate_procedures::{
    abort::{Abort, panic_text},
    parameter::{FromParameter, ParameterError, partition_of},
    partitions::{NeedsPartitions, PartitionSet, restart_with},
    procedure::{Code, Kind},
    results::Results,
    statistics::PendingStatistics,
    system_call::{Message, SystemCall},
    transaction::{MultiTx, Tx},
};
use tollgate_rules::{
    formats::tokens::TokenKey,
    runtime::{
        lists::{self, ListChange, ListEntry},
        stored_decision::StoredDecision,
    },
};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    codec::{Cursor, ParamReader, ParamWriter, RawParam, TableReader},
    decision_tables::{DecisionRow, DecisionTable},
    record,
    ring::Ring,
    value::{Value, compare},
};
use tollgate_storage::{DeliveryError, ReadSnapshot, Savepoint, Scope, Store, deliver_copies, replicated};

const PARTITIONS: u16 = 4;

/// 2024-01-01 00:00:00 UTC.
const INITIAL_TIME_US: i64 = 1_704_067_200_000_000;

/// An in-memory test database with four partitions.
pub struct Database {
    /// The simulated clock, in microseconds since the Unix epoch. Starts at 2024-01-01 UTC.
    ///
    /// Each call runs at this time or one microsecond after the previous call, whichever is later.
    pub now_us: i64,
    last_us: i64,
    /// The partitions that the last call held when it ended.
    last_held: PartitionSet,
    registry: Registry,
    ring: Arc<Ring>,
    stores: Vec<Store>,
    /// The table IDs of the first user schema.
    tables: Vec<TableId>,
}

impl Database {
    /// Creates an empty database.
    pub fn new(registry: Registry) -> Database {
        registry.set_token_key(&TokenKey::for_test_cases());
        let ring = Arc::new(Ring::new(PARTITIONS));
        let catalog = registry.catalog().clone();
        let tables = if registry.schemas() > 1 { registry.tables_of(1) } else { Vec::new() };
        let store = |partition| {
            let mut store = Store::new(catalog.clone());
            store.set_partition(ring.clone(), partition);
            store.enforce_constraints(tollgate_procedures::sql::constraints::compile);
            store
        };

        let mut stores: Vec<Store> = (0..PARTITIONS).map(store).collect();
        let declared = tollgate_rules::lists_of(&catalog);
        lists::deploy(&mut Vec::from_iter(&mut stores), &declared, INITIAL_TIME_US).expect("new lists");
        replicated::share(&mut Vec::from_iter(&mut stores));
        for store in &mut stores {
            store.release_to(store.mark());
            store.take_effects();
        }

        Database {
            now_us: INITIAL_TIME_US,
            last_us: i64::MIN,
            last_held: PartitionSet::EMPTY,
            registry,
            ring,
            stores,
            tables,
        }
    }

    /// Calls a procedure by name, for example `call("VOUCHERS.insert", ("LATTE-7", 5))`.
    ///
    /// # Errors
    ///
    /// Returns the error that a client would receive, after rolling back the transaction.
    ///
    /// # Panics
    ///
    /// Panics if the procedure does not exist or is directed. Use [`Database::call_in`] for directed
    /// procedures.
    #[track_caller]
    pub fn call(&mut self, procedure: &str, parameters: impl ToParameters) -> Result<Answer, Abort> {
        let mut parameters = encode(parameters);
        let key = TokenKey::for_test_cases();
        let registered = self.registry.get(self.find(procedure));
        let prepared = crate::registry::prepare(
            &registered.procedure,
            registered.policy.as_deref(),
            Some(&key),
            || self.registry.catalog().clone(),
            &parameters,
        );
        parameters = prepared?.unwrap_or(parameters);

        self.route(procedure, parameters)
    }

    /// Like [`Database::call`], but for an event whose inputs have already been computed.
    #[track_caller]
    pub fn call_prepared(&mut self, procedure: &str, parameters: impl ToParameters) -> Result<Answer, Abort> {
        self.route(procedure, encode(parameters))
    }

    #[track_caller]
    fn route(&mut self, procedure: &str, parameters: Vec<u8>) -> Result<Answer, Abort> {
        let id = self.find(procedure);
        let partitions = match self.registry.get(id).procedure.kind {
            Kind::Single { parameter } => {
                let partition = usize::from(self.partition_of_parameter(id, parameter, &parameters)?);
                partition..partition + 1
            }
            Kind::Anywhere => 0..1,
            Kind::Multi => 0..self.stores.len(),
            Kind::Directed => panic!("{procedure} is a directed procedure; use `call_in`"),
        };

        self.run(id, &parameters, partitions)
    }

    /// Calls a procedure in the given partition (0 to 3).
    ///
    /// # Panics
    ///
    /// Panics if the procedure does not exist.
    #[track_caller]
    pub fn call_in(
        &mut self,
        partition: usize,
        procedure: &str,
        parameters: impl ToParameters,
    ) -> Result<Answer, Abort> {
        self.run(self.find(procedure), &encode(parameters), partition..partition + 1)
    }

    /// Returns a transaction on the partition that owns `key`, for inspecting or populating the tables of the
    /// first user schema.
    ///
    /// # Panics
    ///
    /// Panics if `key` is not a valid partitioning key.
    #[track_caller]
    pub fn partition_of(&mut self, key: impl Into<Value>) -> Tx<'_> {
        let partition = self
            .ring
            .partition_of_value(&key.into())
            .expect("a partitioning key must be an integer, string or binary value");
        Tx::new(&mut self.stores[usize::from(partition)], &self.tables, self.now_us, 0)
    }

    /// Returns all stored decisions, oldest first.
    pub fn stored_decisions(&self) -> Vec<StoredDecision<'static>> {
        let mut decisions = Vec::new();
        for store in &self.stores {
            for row in store.catalog().decision_tables(DecisionTable::Decisions).flat_map(|id| store.scan(id))
            {
                let decision = StoredDecision::from_row(DecisionRow(row.row()), store);
                decisions.push(decision.expect("the decision is valid").into_owned());
            }
        }

        decisions.sort_by_key(|decision| decision.decided_us);
        decisions
    }

    /// Returns all rows of a table, stream or view. Stream rows are in write order, and others are sorted.
    /// `TOLLGATE_DECISIONS` stands for the decisions of all event tables.
    ///
    /// # Panics
    ///
    /// Panics if the table does not exist.
    #[track_caller]
    pub fn table(&self, name: &str) -> Table {
        let catalog = self.registry.catalog();
        let ids: Vec<_> = match DecisionTable::ALL.into_iter().find(|kind| kind.name() == name) {
            Some(kind) => catalog.decision_tables(kind).collect(),
            None => catalog.find(name).into_iter().collect(),
        };
        let id = *ids.first().unwrap_or_else(|| panic!("unknown table {name}"));
        let def = catalog.table(id);
        let stores = if catalog.is_replicated(id) { &self.stores[..1] } else { &self.stores[..] };
        let mut rows = Vec::new();

        for store in stores {
            if def.is_stream() {
                let stored = store.stream_read(id, 0, usize::MAX);
                rows.extend(stored.map(|(_, at_us, row)| (at_us, record::decode_row(def, row.row()))));
            } else {
                rows.extend(
                    ids.iter()
                        .flat_map(|id| store.scan(*id))
                        .map(|row| (0, record::decode_row(def, row.row()))),
                );
            }
        }

        if def.is_stream() {
            rows.sort_by_key(|(at_us, _)| *at_us);
        } else {
            let compare_rows = |(_, left): &(i64, Vec<Value>), (_, right): &(i64, Vec<Value>)| {
                let orders = left.iter().zip(right).map(|(left, right)| compare(left, right));
                orders.fold(std::cmp::Ordering::Equal, std::cmp::Ordering::then)
            };
            rows.sort_by(compare_rows);
        }

        let visible = def.visible();
        let columns = visible.iter().map(|column| column.name.clone()).collect();
        let rows = rows.into_iter().map(|(_, mut row)| {
            row.truncate(visible.len());
            row
        });
        Table { columns, rows: rows.collect() }
    }

    /// Returns the current catalog.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.registry.catalog().clone()
    }

    /// Adds permanent entries to a pack's list.
    pub fn add_to_list(&mut self, list: &str, entries: &[String]) -> Result<(), Abort> {
        let entry = |entry: &String| ListEntry {
            entry: entry.clone(),
            until_us: None,
            reason: None,
            author: None,
            at_us: 0,
        };

        let put = entries.iter().map(entry).collect();
        self.call_system(&ListChange { list: list.to_string(), put, remove: Vec::new() }).map(drop)
    }

    /// Calls a multi-partition system procedure.
    pub fn call_system<C: SystemCall>(&mut self, call: &C) -> Result<C::Answer, Abort> {
        self.run_system(call, 0..self.stores.len())
    }

    /// Calls a single-partition system procedure in the given partition (0 to 3).
    pub fn call_system_in<C: SystemCall>(&mut self, partition: usize, call: &C) -> Result<C::Answer, Abort> {
        self.run_system(call, partition..partition + 1)
    }

    /// Returns the store of each partition.
    pub fn stores_mut(&mut self) -> &mut [Store] {
        &mut self.stores
    }

    fn run_system<C: SystemCall>(&mut self, call: &C, partitions: Range<usize>) -> Result<C::Answer, Abort> {
        let mut parameters = Vec::new();
        call.write(&mut parameters);
        let answer = self.run_bytes(self.find(C::NAME), &parameters, partitions)?;
        Ok(Message::read(&mut answer[size_of::<i32>()..].into()).expect("valid response"))
    }

    /// Returns the timestamp of the next call.
    pub fn next_us(&self) -> i64 {
        self.now_us.max(self.last_us + 1)
    }

    /// Returns the partitions that the last call locked.
    pub fn last_held(&self) -> PartitionSet {
        self.last_held
    }

    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Returns a read snapshot of each partition.
    pub fn read_snapshots(&self) -> Vec<ReadSnapshot> {
        self.stores.iter().map(Store::freeze).collect()
    }

    /// Changes the schema, as a running server does.
    ///
    /// # Panics
    /// Panics if the stored rows do not fit the new schema.
    pub fn change(&mut self, mut change: crate::schema_change::SchemaChange) {
        tollgate_procedures::tasks::Task::run(&mut change, &mut self.stores.iter_mut().collect::<Vec<_>>())
            .expect("the stored rows fit the new schema");
        for store in self.stores.iter_mut() {
            store.release_to(store.mark());
        }
        self.registry = self.registry.bind(change.after().clone());
    }

    #[track_caller]
    fn find(&self, procedure: &str) -> ProcedureId {
        self.registry.find(procedure).unwrap_or_else(|| panic!("unknown procedure {procedure}"))
    }

    /// Calls a read-only procedure at the time of the next call, without advancing the clock.
    pub(crate) fn peek(&mut self, procedure: &str, parameters: impl ToParameters) -> Result<Answer, Abort> {
        let last_us = self.last_us;
        let result = self.call_prepared(procedure, parameters);
        self.last_us = last_us;
        result
    }

    fn partition_of_parameter(
        &self,
        id: ProcedureId,
        parameter: usize,
        parameters: &[u8],
    ) -> Result<u16, Abort> {
        let procedure = &self.registry.get(id).procedure;
        let raw = ParamReader::new(parameters).ok().and_then(|mut reader| reader.nth(parameter)?.ok());
        let key = &procedure.routed_parameters()[parameter];
        match raw {
            None => {
                let received = ParamReader::new(parameters).map_or(0, |reader| reader.total());
                Err(ParameterError::count(&procedure.name, procedure.parameters.len(), received).into())
            }
            Some(raw) => partition_of(&self.ring, key.column_type, &raw)
                .map_err(|reason| ParameterError::value(&key.name, parameter, reason).into()),
        }
    }

    fn run(&mut self, id: ProcedureId, parameters: &[u8], partitions: Range<usize>) -> Result<Answer, Abort> {
        self.run_bytes(id, parameters, partitions).map(|tables| Answer::read(&tables))
    }

    /// Runs a procedure and returns its encoded result tables.
    fn run_bytes(
        &mut self,
        id: ProcedureId,
        parameters: &[u8],
        partitions: Range<usize>,
    ) -> Result<Vec<u8>, Abort> {
        self.last_us = self.next_us();
        // Writes through `partition_of` have not reached the entity copies yet.
        deliver_copies(&mut Vec::from_iter(&mut self.stores)).expect("all partitions are present");

        let footprint =
            if partitions.len() > 1 { self.registry.get(id).procedure.footprint.as_ref() } else { None };
        self.last_held = match footprint.and_then(|footprint| footprint(&self.ring, parameters)) {
            Some(footprint) => footprint.partitions,
            None => partitions.clone().map(|partition| partition as u16).collect(),
        };

        loop {
            let held = self.last_held;
            let outcome = self.attempt(id, parameters, partitions.start as u16);
            if self.last_held == held {
                return outcome;
            }
        }
    }

    /// Runs a procedure with the partitions in `last_held`. If it needs others, adds them and fails. A
    /// single-partition procedure runs in `home`.
    fn attempt(&mut self, id: ProcedureId, parameters: &[u8], home: u16) -> Result<Vec<u8>, Abort> {
        replicated::share(&mut Vec::from_iter(&mut self.stores));

        let registered = self.registry.get(id);
        let procedure = &registered.procedure;
        procedure.check_tokens(parameters)?;

        let now_us = self.last_us;
        let seed = self.last_us as u64;
        let held = self.last_held;

        let stores = (0..).zip(&mut self.stores).filter(|(partition, _)| held.contains(*partition));
        let mut stores = Vec::from_iter(stores.map(|(_, store)| store));
        let marks: Vec<Savepoint> = stores.iter().map(|store| store.mark()).collect();
        let scope = if procedure.kind == Kind::Multi { Scope::All } else { Scope::One };

        for store in stores.iter_mut() {
            store.guard(scope);
        }

        let mut tables = Vec::new();
        let mut results = Results::new(&mut tables);
        let mut statistics = PendingStatistics::default();
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            let (outcome, policy_decisions) = match &procedure.code {
                Code::Single(code) => {
                    let home = held.position(home).expect("the home partition is held");
                    let tx = Tx::new(stores[home], &registered.tables, now_us, seed);
                    let mut tx = tx.with_policies(&registered.callees).counting_in(&mut statistics);
                    (code(&mut tx, parameters, &mut results), tx.policy_decisions)
                }
                Code::Multi(code) => {
                    let stores = stores.iter_mut().map(|store| &mut **store).collect();
                    let tx = MultiTx::new(stores, &self.ring, &registered.tables, now_us, seed).holding(held);
                    let mut tx = tx.with_policies(&registered.callees).counting_in(&mut statistics);
                    (code(&mut tx, parameters, &mut results), tx.policy_decisions)
                }
            };
            outcome?;
            self.last_us = now_us + i64::from(policy_decisions.saturating_sub(1));

            deliver_copies(&mut stores).map_err(|error| match error {
                DeliveryError::Missing(partitions) => restart_with(partitions.into_iter().collect()),
                DeliveryError::Write(error) => Abort::from(error),
            })
        }));

        if let Some(NeedsPartitions(more)) = outcome.as_ref().err().and_then(|panic| panic.downcast_ref()) {
            self.last_held = held.union(*more);
        }

        let mut violation = None;
        for store in stores.iter_mut() {
            violation = violation.or(store.unguard());
            tollgate_rules::runtime::orphans::record_edits(store, now_us).expect("a counter can be written");
        }

        let wrote = stores.iter().zip(&marks).any(|(store, mark)| store.mark() != *mark);
        let outcome = match outcome {
            Err(panic) => Err(Abort::Internal(panic_text(&*panic))),
            Ok(Err(Abort::Write(error))) => Err(Abort::Row(error.message(self.registry.catalog()))),
            Ok(Err(abort)) => Err(abort),
            Ok(Ok(())) => match violation {
                Some(error) => Err(Abort::Row(error.message(self.registry.catalog()))),
                None if procedure.read_only && wrote => {
                    Err(Abort::Internal("a read-only procedure attempted a write".to_string()))
                }
                None => Ok(tables),
            },
        };

        match outcome {
            Ok(_) => statistics.commit(),
            Err(_) => replicated::roll_back(&mut stores, marks),
        }
        for store in &mut stores {
            store.release_to(store.mark());
            store.take_effects();
        }

        outcome
    }
}

/// Call parameters: a tuple of up to twelve values. Use `(5,)` for a single value and `()` for none.
pub trait ToParameters {
    fn to_parameters(self) -> Vec<Value>;
}

impl ToParameters for Vec<Value> {
    fn to_parameters(self) -> Vec<Value> {
        self
    }
}

impl ToParameters for () {
    fn to_parameters(self) -> Vec<Value> {
        Vec::new()
    }
}

macro_rules! tuples {
    ($($($value:ident)*;)*) => {$(
        impl<$($value: Into<Value>),*> ToParameters for ($($value,)*) {
            fn to_parameters(self) -> Vec<Value> {
                #[allow(non_snake_case, reason = "type parameter names are reused as variable names")]
                let ($($value,)*) = self;
                vec![$($value.into()),*]
            }
        }
    )*};
}

tuples! {
    A; A B; A B C; A B C D; A B C D E; A B C D E F; A B C D E F G; A B C D E F G H; A B C D E F G H I;
    A B C D E F G H I J; A B C D E F G H I J K; A B C D E F G H I J K L;
}

fn encode(parameters: impl ToParameters) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = ParamWriter::new(&mut bytes);
    for value in parameters.to_parameters() {
        writer.put_value(&value);
    }

    writer.finish();
    bytes
}

/// The result of a procedure call.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    pub tables: Vec<Table>,
}

impl Answer {
    fn read(bytes: &[u8]) -> Answer {
        let mut cursor = Cursor::new(bytes);
        let mut tables = Vec::new();
        while !cursor.is_empty() {
            let body = cursor.nullable_bytes("table").ok().flatten().expect("valid result table");
            let reader = TableReader::new(body).expect("valid result table");
            tables.push(Table {
                columns: reader.columns().map(|(name, _)| name.to_owned()).collect(),
                rows: reader.to_values().expect("valid result rows"),
            });
        }

        Answer { tables }
    }

    /// Returns the named column (case-insensitive) of the first row.
    ///
    /// # Panics
    ///
    /// Panics if the row or column does not exist, or the value cannot be converted to `T`.
    #[track_caller]
    pub fn get<T: FromParameter>(&self, column: &str) -> T {
        let values = self.tables.first().expect("the result must have a table").column(column);
        values.into_iter().next().expect("the result must have a row")
    }

    /// Returns the result as a single value.
    ///
    /// # Panics
    ///
    /// Panics if the result is not a single value that can be converted to `T`.
    #[track_caller]
    pub fn scalar<T: FromParameter>(&self) -> T {
        match &self.tables[..] {
            [Table { rows, .. }] if rows.len() == 1 && rows[0].len() == 1 => from_value(&rows[0][0]),
            other => panic!("expected a single value, found {other:?}"),
        }
    }
}

/// The decoded rows of a result table or stored table.
#[derive(Clone, Debug, PartialEq)]
pub struct Table {
    pub columns: Vec<String>,
    pub rows: Vec<Vec<Value>>,
}

impl Table {
    /// Returns all values of the named column (case-insensitive).
    ///
    /// # Panics
    ///
    /// Panics if the column does not exist or a value cannot be converted to `T`.
    #[track_caller]
    pub fn column<T: FromParameter>(&self, name: &str) -> Vec<T> {
        let column = self.columns.iter().position(|column| column.eq_ignore_ascii_case(name));
        let column = column.unwrap_or_else(|| panic!("unknown column {name}; available: {:?}", self.columns));
        self.rows.iter().map(|row| from_value(&row[column])).collect()
    }
}

#[track_caller]
fn from_value<T: FromParameter>(value: &Value) -> T {
    T::from_parameter(&RawParam::from(value)).unwrap_or_else(|reason| panic!("{value:?}: {reason}"))
}
