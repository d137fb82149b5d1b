//! Parameter types, return types and error handling of stored procedures.

use tollgate::{
    prelude::*,
    testing::{Answer, Database, ToParameters},
};
use tollgate_schema::value::Value;

schema! {
    pub mod notes {
        "CREATE TABLE notes (id BIGINT NOT NULL PRIMARY KEY, note VARCHAR(5), secret INTEGER HIDDEN);
         PARTITION TABLE notes ON COLUMN id;
         CREATE TABLE everywhere (id BIGINT NOT NULL PRIMARY KEY);"
    }
}

use notes::{Everywhere, Notes, Tables};

/// A result row with a column of every supported type.
#[derive(ToRow)]
struct AllTypes<'a> {
    r#type: i8,
    small: i16,
    number: i32,
    big: i64,
    rate: f64,
    price: Decimal,
    truth: bool,
    at: Timestamp,
    text: String,
    word: &'a str,
    bytes: Vec<u8>,
    missing: Option<Decimal>,
}

#[allow(clippy::too_many_arguments, reason = "the procedure takes one parameter of every type")]
fn all(
    _: &mut Tx<'_>,
    r#type: i8,
    small: i16,
    number: i32,
    big: i64,
    rate: f64,
    price: Decimal,
    truth: bool,
    at: Timestamp,
    text: String,
    bytes: Vec<u8>,
    missing: Option<Decimal>,
) -> Result<AllTypes<'static>, Abort> {
    Ok(AllTypes { r#type, small, number, big, rate, price, truth, at, text, word: "word", bytes, missing })
}

/// Creates a database with one custom procedure, which the tests name `P`.
fn database(procedure: Procedure) -> Database {
    Database::new(Registry::new().schema("notes", notes::DDL, [procedure]).expect("valid schema"))
}

fn call(procedure: Procedure, parameters: impl ToParameters) -> Result<Answer, Abort> {
    database(procedure).call("P", parameters)
}

#[test]
fn every_type_round_trips() {
    let names =
        ["type", "small", "number", "big", "rate", "price", "truth", "at", "text", "bytes", "missing"];
    let price = Decimal::new(5, 1);
    let input = (1_i8, 2_i16, 3, 4_i64, 0.5, price, true, Timestamp(7), "text", vec![8_u8], None::<Decimal>);
    let response = call(Procedure::directed("P", names, all).partitioned_by(0), input).unwrap();
    assert_eq!(
        response.tables[0].columns,
        [
            "type", "small", "number", "big", "rate", "price", "truth", "at", "text", "word", "bytes",
            "missing"
        ]
    );

    let expected = vec![
        Value::TinyInt(1),
        Value::SmallInt(2),
        Value::Integer(3),
        Value::BigInt(4),
        Value::Float(0.5),
        Value::Decimal(price),
        Value::TinyInt(1),
        Value::Timestamp(7),
        Value::Varchar("text".to_owned()),
        Value::Varchar("word".to_owned()),
        Value::Varbinary(vec![8]),
        Value::Null,
    ];
    assert_eq!(response.tables[0].rows, [expected]);
}

#[test]
fn bool_parameter_accepts_numbers_and_strings() {
    let not = |_: &mut Tx<'_>, truth: bool| Ok(!truth);
    let mut database = database(Procedure::directed("P", ["truth"], not));
    let mut response =
        |input: Value| database.call_in(0, "P", (input,)).map(|response| response.scalar::<bool>());

    for (input, expected) in
        [(Value::from(1), false), (Value::from("False"), true), (Value::from("1"), false)]
    {
        assert_eq!(response(input), Ok(expected));
    }

    let error = response(Value::from(2)).unwrap_err().to_string();
    assert_eq!(error, "parameter truth (position 0): 2 is neither 1 (true) nor 0 (false)");
}

/// Returns the rows that a client receives when a procedure returns `result()`.
fn rows<R: tollgate::results::ToResults + 'static>(result: fn() -> R) -> Vec<Vec<Value>> {
    let procedure = Procedure::single("P", ["key"], move |_: &mut Tx<'_>, _: i64| Ok(result()));
    call(procedure, (1,)).unwrap().tables.into_iter().flat_map(|table| table.rows).collect()
}

#[test]
fn scalar_tuple_and_vector_results() {
    let text = |text: &str| Value::from(text);
    assert_eq!(rows(|| ()), Vec::<Vec<Value>>::new());
    assert_eq!(rows(|| 5_i16), [[Value::SmallInt(5)]]);
    assert_eq!(rows(|| "a"), [[text("a")]]);
    assert_eq!(rows(|| Some("a".to_string())), [[text("a")]]);
    assert_eq!(rows(|| None::<f64>), [[Value::Null]]);
    assert_eq!(rows(|| ("a", Some(1))), [[text("a"), Value::Integer(1)]]);
    assert_eq!(rows(|| None::<(i64, bool)>), Vec::<Vec<Value>>::new());
    assert_eq!(rows(|| vec![("a", 1.5), ("b", 2.5)]).len(), 2);
    assert_eq!(rows(|| vec![Timestamp(1), Timestamp(2)]), [[Value::Timestamp(1)], [Value::Timestamp(2)]]);
    assert_eq!(rows(|| vec![Some(vec![1_u8]), None]), [[Value::Varbinary(vec![1])], [Value::Null]]);
}

#[test]
fn manually_written_results() {
    fn two_tables(_: &mut Tx<'_>, key: i64) -> Result<impl FnOnce(&mut Results<'_>) + use<>, Abort> {
        Ok(move |results: &mut Results<'_>| {
            results.rows([(key, "first")]);
            let header = TableHeader::new([("text", VARCHAR_DEFAULT), ("number", Type::BigInt)]);
            results.one_row(&header, |row| {
                row.put_str("second").put_i64(key);
            });
        })
    }

    let response = call(Procedure::single("P", ["key"], two_tables), (1,)).unwrap();
    assert_eq!((response.tables.len(), response.tables[1].column::<i64>("number")), (2, vec![1]));
}

/// The result has the table's visible columns, even when there are no rows.
#[test]
fn table_rows_as_result() {
    fn all_notes(tx: &mut Tx<'_>, _: i64) -> Result<Rows, Abort> {
        Ok(tx.notes().scan().collect())
    }

    let mut database = database(Procedure::single("P", ["key"], all_notes));
    let empty = database.call("P", (1,)).unwrap();
    assert_eq!((empty.tables[0].columns.len(), empty.tables[0].rows.len()), (2, 0));

    database.partition_of(1).notes().insert(Notes { id: 1, note: None, secret: Some(5) }).unwrap();
    assert_eq!(database.call("P", (1,)).unwrap().tables[0].rows, [[Value::BigInt(1), Value::Null]]);
}

/// Runs a procedure that inserts a row and then calls `end`. Asserts that the insert was rolled back, and
/// returns the error message.
fn error_of(end: fn(&mut Tx<'_>) -> Result<(), Abort>) -> String {
    let procedure = Procedure::single("P", ["key"], move |tx: &mut Tx<'_>, id: i64| {
        tx.notes().insert(Notes { id, ..Notes::default() })?;
        end(tx)
    });
    let mut database = database(procedure);
    let error = database.call("P", (1,)).unwrap_err();
    assert_eq!(database.table("NOTES").rows.len(), 0);

    error.to_string()
}

#[test]
fn failed_procedures_roll_back() {
    let overflow = |_: &mut Tx<'_>| {
        let _ = Decimal::MAX + 1;
        Ok(())
    };
    let error = error_of(overflow);
    assert!(
        error.starts_with("internal error: the procedure panicked: 99999999999999999999999999."),
        "{error}"
    );
    assert!(error.ends_with(" + 1.000000000000 is out of range for DECIMAL"), "{error}");

    let duplicate = |tx: &mut Tx<'_>| Ok(tx.notes().insert(Notes { id: 1, ..Notes::default() })?);
    assert_eq!(
        error_of(duplicate),
        "duplicate key in NOTES violates unique constraint VOLTDB_AUTOGEN_IDX_PK_NOTES_ID"
    );

    let long =
        |tx: &mut Tx<'_>| Ok(tx.notes().insert(Notes { id: 2, note: Some("longer"), secret: None })?);
    assert_eq!(error_of(long), "value is too long for column NOTES.NOTE of type VARCHAR(5)");

    // The transaction aborts even if the procedure ignores the error.
    let wrong_partition = |tx: &mut Tx<'_>| {
        for id in 2..9 {
            let _ = tx.notes().insert(Notes { id, ..Notes::default() });
        }
        Ok(())
    };
    assert_eq!(
        error_of(wrong_partition),
        "cannot write to NOTES: the row belongs to another partition (partitioning column ID)"
    );

    let replicated = |tx: &mut Tx<'_>| Ok(tx.everywhere().insert(Everywhere { id: 1 })?);
    assert!(error_of(replicated).starts_with("EVERYWHERE is replicated"));
}

#[test]
fn read_only_procedure_cannot_write() {
    fn write(tx: &mut Tx<'_>, id: i64) -> Result<(), Abort> {
        Ok(tx.notes().insert(Notes { id, ..Notes::default() })?)
    }
    let error = call(Procedure::single("P", ["key"], write).read_only(), (1,)).unwrap_err();
    assert_eq!(error, Abort::Internal("a read-only procedure attempted a write".to_string()));
}

#[test]
fn time_advances_and_random_is_deterministic() {
    let now =
        || Procedure::single("P", ["key"], |tx: &mut Tx<'_>, _: i64| Ok((tx.now_us(), tx.random() as i64)));
    let mut first = database(now());
    let start_us = first.now_us;
    let calls = [first.call("P", (1,)).unwrap(), first.call("P", (1,)).unwrap()];
    assert_eq!(calls.each_ref().map(|response| response.get::<i64>("C1")), [start_us, start_us + 1]);
    assert_eq!(call(now(), (1,)).unwrap(), calls[0]);

    first.now_us += 50;
    assert_eq!(first.call("P", (1,)).unwrap().get::<i64>("C1"), start_us + 50);
}
