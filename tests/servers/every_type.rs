//! A test server with a column of every type, a replicated table, and a procedure of each kind.

use tollgate::prelude::*;

schema! {
    pub mod every_type {
        "CREATE TABLE every_type (
           id          INTEGER        NOT NULL PRIMARY KEY,
           tiny        TINYINT,
           small       SMALLINT,
           whole       INTEGER,
           big         BIGINT,
           real_number FLOAT,
           exact       DECIMAL,
           text        VARCHAR(100),
           raw         VARBINARY(256),
           at          TIMESTAMP
         );
         PARTITION TABLE every_type ON COLUMN id;

         CREATE TABLE everywhere (
           place INTEGER     NOT NULL PRIMARY KEY,
           name  VARCHAR(64) NOT NULL
         );"
    }
}

use every_type::{EveryType, Tables};

fn insert_and_abort(tx: &mut Tx<'_>, id: i32, reason: String) -> Result<i64, Abort> {
    tx.every_type().insert(EveryType { id, ..EveryType::default() })?;
    Err(Abort::user(reason))
}

fn insert_and_panic(tx: &mut Tx<'_>, id: i32) -> Result<i64, Abort> {
    tx.every_type().insert(EveryType { id, ..EveryType::default() })?;
    panic!("on purpose");
}

/// Waits until this call is running on a long-call thread, then blocks without using `tx`, so that the call
/// cannot be canceled.
fn hang_alone(tx: &mut Tx<'_>, _id: i32) -> Result<i64, Abort> {
    while std::thread::current().name() != Some("long call") {
        std::hint::black_box(tx.now_us());
    }

    loop {
        std::thread::park();
    }
}

/// Runs until it is canceled, using almost no CPU.
fn linger(tx: &mut Tx<'_>, _id: i32) -> Result<i64, Abort> {
    loop {
        std::hint::black_box(tx.now_us());
        std::thread::park_timeout(std::time::Duration::from_millis(1));
    }
}

fn overflow_stack(_tx: &mut Tx<'_>, id: i32) -> Result<i64, Abort> {
    fn descend(depth: i64) -> i64 {
        if std::hint::black_box(depth) < 0 { 0 } else { std::hint::black_box(descend(depth + 1)) }
    }
    Ok(descend(id.into()))
}

fn abort_process(_tx: &mut Tx<'_>, _id: i32) -> Result<i64, Abort> {
    std::process::abort()
}

fn count_here(tx: &mut Tx<'_>) -> Result<i64, Abort> {
    Ok(tx.every_type().scan().count() as i64)
}

fn places_here(tx: &mut Tx<'_>) -> Result<i64, Abort> {
    Ok(tx.everywhere().scan().count() as i64)
}

fn count_everywhere(tx: &mut MultiTx<'_>) -> Result<i64, Abort> {
    let partitions = tx.partitions();
    Ok((0..partitions).map(|index| tx.partition(index).every_type().scan().count() as i64).sum())
}

fn main() -> std::process::ExitCode {
    let procedures = vec![
        Procedure::single("InsertAndAbort", ["id", "reason"], insert_and_abort),
        Procedure::single("InsertAndPanic", ["id"], insert_and_panic),
        Procedure::single("Hang", ["id"], hang_alone),
        Procedure::single("Linger", ["id"], linger),
        Procedure::single("OverflowStack", ["id"], overflow_stack),
        Procedure::single("AbortProcess", ["id"], abort_process),
        Procedure::directed("CountHere", [], count_here).read_only(),
        Procedure::directed("PlacesHere", [], places_here).read_only(),
        Procedure::multi("CountEverywhere", [], count_everywhere).read_only(),
    ];

    let registry = Registry::new().schema("every_type", every_type::DDL, procedures).expect("valid schema");
    tollgate::main(registry)
}
