//! Everything that a procedure may take and return, and how procedures end that go wrong.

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

/// One of each, from the struct's own parameters to the columns of the answer.
#[derive(ToRow)]
struct All<'a> {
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

#[allow(clippy::too_many_arguments, reason = "that is what this test is about")]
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
) -> Result<All<'static>, Abort> {
    Ok(All { r#type, small, number, big, rate, price, truth, at, text, word: "word", bytes, missing })
}

/// A database whose only procedure of its own is called P.
fn database(procedure: Procedure) -> Database {
    Database::new(Registry::new().schema("notes", notes::DDL, [procedure]).expect("the schema is right"))
}

fn call(procedure: Procedure, parameters: impl ToParameters) -> Result<Answer, Abort> {
    database(procedure).call("P", parameters)
}

#[test]
fn every_type_comes_and_goes() {
    let names =
        ["type", "small", "number", "big", "rate", "price", "truth", "at", "text", "bytes", "missing"];
    let price = Decimal::new(5, 1);
    let given = (1_i8, 2_i16, 3, 4_i64, 0.5, price, true, Timestamp(7), "text", vec![8_u8], None::<Decimal>);
    let answer = call(Procedure::directed("P", names, all).partitioned_by(0), given).unwrap();
    assert_eq!(
        answer.tables[0].columns,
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
    assert_eq!(answer.tables[0].rows, [expected]);
}

#[test]
fn a_truth_is_a_number_or_a_word() {
    let not = |_: &mut Tx<'_>, truth: bool| Ok(!truth);
    let mut database = database(Procedure::directed("P", ["truth"], not));
    let mut answer = |given: Value| database.call_in(0, "P", (given,)).map(|answer| answer.scalar::<bool>());
    for (given, expected) in
        [(Value::from(1), false), (Value::from("False"), true), (Value::from("1"), false)]
    {
        assert_eq!(answer(given), Ok(expected));
    }
    let error = answer(Value::from(2)).unwrap_err().to_string();
    assert_eq!(error, "parameter truth (position 0): 2 is neither 1 (true) nor 0 (false)");
}

/// The rows that a procedure answers with that returns `result`.
fn rows<R: tollgate::results::ToResults + 'static>(result: fn() -> R) -> Vec<Vec<Value>> {
    let procedure = Procedure::single("P", ["key"], move |_: &mut Tx<'_>, _: i64| Ok(result()));
    call(procedure, (1,)).unwrap().tables.into_iter().flat_map(|table| table.rows).collect()
}

#[test]
fn answers_without_names() {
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
fn answers_by_hand() {
    fn two_tables(_: &mut Tx<'_>, key: i64) -> Result<impl FnOnce(&mut Results<'_>) + use<>, Abort> {
        Ok(move |results: &mut Results<'_>| {
            results.rows([(key, "first")]);
            let header = TableHeader::new([("text", VARCHAR_DEFAULT), ("number", Type::BigInt)]);
            results.one_row(&header, |row| {
                row.put_str("second").put_i64(key);
            });
        })
    }
    let answer = call(Procedure::single("P", ["key"], two_tables), (1,)).unwrap();
    assert_eq!((answer.tables.len(), answer.tables[1].column::<i64>("number")), (2, vec![1]));
}

/// Rows of a table have its columns, hidden ones aside, and keep them if there are none.
#[test]
fn rows_of_a_table() {
    fn all_notes(tx: &mut Tx<'_>, _: i64) -> Result<Rows, Abort> {
        Ok(tx.notes().scan().collect())
    }
    let mut database = database(Procedure::single("P", ["key"], all_notes));
    let empty = database.call("P", (1,)).unwrap();
    assert_eq!((empty.tables[0].columns.len(), empty.tables[0].rows.len()), (2, 0));
    database.partition_of(1).notes().insert(Notes { id: 1, note: None, secret: Some(5) }).unwrap();
    assert_eq!(database.call("P", (1,)).unwrap().tables[0].rows, [[Value::BigInt(1), Value::Null]]);
}

/// The error of a procedure that first writes a row; nothing may be left of it.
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
fn procedures_that_go_wrong_change_nothing() {
    let too_much = |_: &mut Tx<'_>| {
        let _ = Decimal::MAX + 1;
        Ok(())
    };
    let error = error_of(too_much);
    assert!(
        error.starts_with("internal error: the procedure panicked: 99999999999999999999999999."),
        "{error}"
    );
    assert!(error.ends_with(" + 1.000000000000 is out of range for DECIMAL"), "{error}");
    let again = |tx: &mut Tx<'_>| Ok(tx.notes().insert(Notes { id: 1, ..Notes::default() })?);
    assert_eq!(error_of(again), "NOTES already has a row with this key: VOLTDB_AUTOGEN_IDX_PK_NOTES_ID");
    let long =
        |tx: &mut Tx<'_>| Ok(tx.notes().insert(Notes { id: 2, note: Some("longer"), secret: None })?);
    assert_eq!(error_of(long), "a value is too long for NOTES.NOTE, VARCHAR(5)");
    // Whatever the procedure makes of the error.
    let elsewhere = |tx: &mut Tx<'_>| {
        let _ = (2..9).map(|id| tx.notes().insert(Notes { id, ..Notes::default() })).count();
        Ok(())
    };
    assert_eq!(error_of(elsewhere), "NOTES: the row belongs to another partition, by its ID");
    let replicated = |tx: &mut Tx<'_>| Ok(tx.everywhere().insert(Everywhere { id: 1 })?);
    assert!(error_of(replicated).starts_with("EVERYWHERE is replicated"));
}

#[test]
fn a_promise_to_read_is_kept() {
    fn write(tx: &mut Tx<'_>, id: i64) -> Result<(), Abort> {
        Ok(tx.notes().insert(Notes { id, ..Notes::default() })?)
    }
    let error = call(Procedure::single("P", ["key"], write).read_only(), (1,)).unwrap_err();
    assert_eq!(error, Abort::Internal("a read-only procedure wrote".to_string()));
}

#[test]
fn time_goes_on_and_chance_repeats() {
    let now =
        || Procedure::single("P", ["key"], |tx: &mut Tx<'_>, _: i64| Ok((tx.now_us(), tx.random() as i64)));
    let mut first = database(now());
    let start_us = first.now_us;
    let calls = [first.call("P", (1,)).unwrap(), first.call("P", (1,)).unwrap()];
    assert_eq!(calls.each_ref().map(|answer| answer.get::<i64>("C1")), [start_us, start_us + 1]);
    assert_eq!(call(now(), (1,)).unwrap(), calls[0]);
    first.now_us += 50;
    assert_eq!(first.call("P", (1,)).unwrap().get::<i64>("C1"), start_us + 50);
}
