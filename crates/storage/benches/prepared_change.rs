//! Measures how long a prepared schema change blocks a store under a constant write load.
//!
//! ```text
//! cargo bench --profile dist -p tollgate-storage --bench prepared_change \
//!     [-- ROWS CHANGES_PER_SECOND DELAY_MS STATEMENT]
//! ```

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    thread,
    time::{Duration, Instant},
};
use tollgate_schema::{ddl, record, row::RowBuf, value::Value};
use tollgate_storage::{Preparation, ReadSnapshot, RowCounts, Store};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const DDL: &str = "
    CREATE TABLE t (k INTEGER NOT NULL, at TIMESTAMP NOT NULL, a BIGINT, b BIGINT, c BIGINT, s VARCHAR(40),
        PRIMARY KEY (k));
    CREATE TABLE h (k INTEGER NOT NULL, at TIMESTAMP NOT NULL, a BIGINT, b BIGINT, c BIGINT, s VARCHAR(40));
    PARTITION TABLE h ON COLUMN k;
    CREATE INDEX clustering ON h (k, at)";

const STATEMENTS: [&str; 6] = [
    "ALTER TABLE t ADD COLUMN d VARCHAR(9) DEFAULT 'new' NOT NULL",
    "CREATE INDEX t_a ON t (a)",
    "CREATE UNIQUE INDEX t_s ON t (s, k)",
    "CREATE VIEW v AS SELECT b, COUNT(*), SUM(a) FROM t GROUP BY b",
    "ALTER TABLE h ADD COLUMN d VARCHAR(9) DEFAULT 'new' NOT NULL",
    "CREATE INDEX h_a ON h (a)",
];

/// Number of distinct keys in the history table.
const KEYS: i32 = 100_000;
/// Interval between write batches, which simulate requests from the network.
const BATCH: Duration = Duration::from_millis(1);
/// Backlog size at which the remaining rows are left to the transaction.
const FINAL_ROWS_MAX: usize = 200;
/// Rows copied after each batch.
const ROWS_PER_STEP: usize = 1000;
const STEPS_MAX: u32 = 2000;
const BASELINE_BATCHES: u32 = 4000;

enum Message {
    TakeSnapshot,
    /// A request to start tracking writes.
    StartTracking(Box<Preparation>),
    Prepared(Box<Preparation>),
}

struct Workload {
    store: Store,
    random: SmallRng,
    rows: i32,
    row: RowBuf,
    time_us: i64,
}

#[allow(clippy::disallowed_methods, reason = "benchmarks read the clock, but the store does not")]
fn now() -> Instant {
    Instant::now()
}

fn milliseconds(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e3
}

impl Workload {
    fn row(&mut self, table: u16, key: i32) {
        let number = self.random.random::<u32>();
        self.time_us += 1;
        let values = [
            Value::Integer(key),
            Value::Timestamp(self.time_us),
            Value::BigInt(number.into()),
            Value::BigInt((number % 1000).into()),
            Value::BigInt(0),
            Value::Varchar(format!(
                "a string of some length {:>width$}",
                number,
                width = (number % 12) as usize
            )),
        ];

        self.row.fixed.clear();
        self.row.tail.clear();
        let definition = self.store.catalog().table(table);
        record::encode_row(definition, &values, 0, &mut self.row.fixed, &mut self.row.tail).expect("a row");
    }

    /// Updates a row of the keyed table, or adds one to the history and deletes another.
    fn change(&mut self, table: u16) {
        if table == 0 {
            let key = self.random.random_range(0..self.rows);
            self.row(table, key);
            let id = self.store.find_int(table, key.into()).expect("the row exists");
            self.store.update(table, id, self.row.as_ref()).expect("the update succeeds");
            return;
        }

        let key = self.random.random_range(0..KEYS);
        self.row(table, key);
        self.store.insert(table, self.row.as_ref()).expect("a new row");
        if let Some(last) = self.store.history(table, key.into()).nth(40) {
            let last = last.to_buf();
            self.store.delete_equal(table, last.as_ref()).expect("the delete succeeds");
        }
    }

    fn release(&mut self) {
        drop(self.store.take_effects());
        self.store.release_to(self.store.mark());
    }

    /// Runs one batch and returns its duration in milliseconds.
    fn batch(&mut self, table: u16, count: usize) -> f64 {
        let began = now();
        for _ in 0..count {
            self.change(table);
        }

        self.release();
        milliseconds(began)
    }

    /// Returns the longest batch duration without a schema change, as a measure of system noise.
    fn baseline_max_ms(&mut self, table: u16, per_batch: usize) -> f64 {
        let (_sender, messages) = channel::<Message>();
        let mut next = now();
        let mut longest = 0f64;
        for _ in 0..BASELINE_BATCHES {
            let _ = messages.recv_timeout(next.saturating_duration_since(now()));
            longest = longest.max(self.batch(table, per_batch));
            next += BATCH;
        }

        longest
    }

    /// Copies the tracked rows, a few after each batch.
    fn copy_written(&mut self, table: u16, per_batch: usize, preparation: &mut Preparation) {
        let mut next = now();
        let mut longest = 0f64;
        let began = now();
        for steps in 1..=STEPS_MAX {
            thread::park_timeout(next.saturating_duration_since(now()));
            self.batch(table, per_batch);
            next += BATCH;

            let step = now();
            let counts = RowCounts { written: ROWS_PER_STEP, unlisted: 0 };
            let left = preparation.copy_written(&mut self.store, counts).expect("all rows convert").written;
            longest = longest.max(milliseconds(step));

            if left <= FINAL_ROWS_MAX || steps == STEPS_MAX {
                let total_ms = milliseconds(began);
                println!("    {steps} steps in {total_ms:.2} ms, longest {longest:.2} ms, {left} rows left");
                return;
            }
        }
    }

    /// Writes rows until the preparation finishes. Returns it with the longest batch duration in
    /// milliseconds.
    fn until_prepared(
        &mut self,
        table: u16,
        per_batch: usize,
        messages: &Receiver<Message>,
        snapshots: &Sender<ReadSnapshot>,
        tracking_started: &Sender<(Box<Preparation>, bool)>,
    ) -> (Box<Preparation>, f64) {
        let mut next = now();
        let mut longest = 0f64;
        loop {
            match messages.recv_timeout(next.saturating_duration_since(now())) {
                Ok(Message::TakeSnapshot) => {
                    let frozen = now();
                    snapshots.send(self.store.freeze()).expect("the preparation thread is running");
                    longest = longest.max(milliseconds(frozen));
                }
                Ok(Message::StartTracking(mut preparation)) => {
                    let tracks_all = preparation.start_tracking(&mut self.store);
                    tracking_started
                        .send((preparation, tracks_all))
                        .expect("the preparation thread is running");
                }
                Ok(Message::Prepared(preparation)) => return (preparation, longest),
                Err(RecvTimeoutError::Timeout) => {
                    longest = longest.max(self.batch(table, per_batch));
                    next += BATCH;
                }
                Err(RecvTimeoutError::Disconnected) => panic!("the preparation thread exited unexpectedly"),
            }
        }
    }
}

fn prepare(
    mut preparation: Box<Preparation>,
    snapshots: &Receiver<ReadSnapshot>,
    tracking_started: &Receiver<(Box<Preparation>, bool)>,
    messages: &Sender<Message>,
) {
    let catch_up = |preparation: &mut Preparation| {
        messages.send(Message::TakeSnapshot).expect("the store thread is running");
        let snapshot = snapshots.recv().expect("a read snapshot");
        let began = now();
        let rows = preparation.catch_up(snapshot, &mut || ()).expect("all rows convert");
        println!("    {rows:>8} rows copied in {:>10.2} ms", milliseconds(began));
        rows
    };

    let rounds = |preparation: &mut Preparation, factor: usize| {
        let mut before = usize::MAX;
        loop {
            let rows = catch_up(preparation);
            if rows <= FINAL_ROWS_MAX || rows >= before / factor {
                break;
            }
            before = rows;
        }
    };

    rounds(&mut preparation, 2);
    messages.send(Message::StartTracking(preparation)).expect("the store thread is running");
    let (mut preparation, tracks_all) = tracking_started.recv().expect("the preparation");
    if tracks_all {
        catch_up(&mut preparation);
    } else {
        rounds(&mut preparation, 1);
    }

    messages.send(Message::Prepared(preparation)).expect("the store thread is running");
}

fn main() {
    // Cargo appends `--bench` to the arguments.
    let arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let mut arguments = arguments.map(|argument| argument.parse::<u32>().expect("a number"));
    let rows = arguments.next().unwrap_or(2_500_000) as i32;
    let per_batch = arguments.next().unwrap_or(100_000) as usize / 1000;
    let delay = arguments.next().unwrap_or(0) as usize;
    let only = arguments.next().map(|statement| statement as usize);

    let catalog = Arc::new(ddl::parse(DDL).expect("valid DDL"));
    let mut work = Workload {
        store: Store::new(catalog),
        random: SmallRng::seed_from_u64(1),
        rows,
        row: RowBuf::default(),
        time_us: 0,
    };

    for key in 0..rows {
        for (table, key) in [(0, key), (1, key % KEYS)] {
            work.row(table, key);
            work.store.insert(table, work.row.as_ref()).expect("a new row");
        }
        work.release();
    }

    for (_, statement) in (0..).zip(STATEMENTS).filter(|(number, _)| only.is_none_or(|only| only == *number))
    {
        println!("{statement}");
        let table = u16::from(statement.contains(" h "));
        let before = work.store.catalog().clone();
        let mut after = (*before).clone();
        ddl::change(&mut after, statement).expect("valid DDL");

        let after = Arc::new(after);
        let preparation =
            Box::new(Preparation::new(&before, &after, 0, None).expect("the change needs preparation"));
        println!("    longest batch, baseline {:>18.2} ms", work.baseline_max_ms(table, per_batch));

        let (to_store, messages) = channel();
        let (to_preparing, snapshots) = channel();
        let (tracking_sender, tracking_started) = channel();
        let preparing = thread::spawn(move || prepare(preparation, &snapshots, &tracking_started, &to_store));
        let (mut preparation, longest) =
            work.until_prepared(table, per_batch, &messages, &to_preparing, &tracking_sender);

        preparing.join().expect("the preparation thread succeeds");
        println!("    longest batch while preparing {longest:>12.2} ms");
        work.copy_written(table, per_batch, &mut preparation);
        for _ in 0..per_batch * delay {
            work.change(table);
        }

        let began = now();
        work.store.change_catalog_prepared(&after, 0, &mut preparation).expect("all rows convert");
        println!("    schema change transaction {:>16.2} ms", milliseconds(began));

        let mark = work.store.mark();
        let began = now();
        work.store.release_to(mark);
        println!("    releasing undo {:>27.2} ms", milliseconds(began));

        let replaced = work.store.take_replaced();
        let began = now();
        drop((replaced, preparation));
        println!("    dropping replaced tables {:>17.2} ms", milliseconds(began));

        // Revert the change, so that every statement starts from the same schema.
        work.store.change_catalog(&before, 0).expect("all rows convert");
        work.release();
        drop(work.store.take_replaced());
    }
}
