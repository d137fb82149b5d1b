//! Test data for the metro example: stations and cards.

use super::{Server, wait};
use tollgate_client::Connection;
use tollgate_loadgen::simulate::line::{FARE_CENTS, STATIONS};
use tollgate_schema::value::Value;

/// An event time far from any other test data: 2023-11-14 22:13:20 UTC.
pub(crate) const MORNING_MS: i64 = 1_700_000_000_000;

/// Inserts the stations.
pub(crate) fn load(server: &Server) {
    let mut connection = server.connect();
    for station in STATIONS {
        let name = Value::Varchar(station.name.to_string());
        let fare = Value::SmallInt(FARE_CENTS);
        let row = [Value::SmallInt(station.id), name, fare, Value::Integer(station.weight)];
        succeed(&mut connection, "STATIONS.upsert", &row);
    }
}

/// Inserts a pay-per-ride card.
pub(crate) fn new_card(connection: &mut Connection, card: i32, balance_cents: i32) {
    let mut row =
        vec![Value::Integer(card), Value::TinyInt(1), Value::TinyInt(0), Value::Integer(balance_cents)];
    row.extend([Value::Null, Value::Null, Value::Null, Value::Null, Value::TinyInt(0)]);
    succeed(connection, "CARDS.insert", &row);
}

/// Calls a procedure, asserts success and returns the first value of the first row. Retries calls that were
/// not applied, because a cluster on a busy machine can change its leader at any time.
pub(crate) fn succeed(connection: &mut Connection, procedure: &str, arguments: &[Value]) -> Option<Value> {
    let mut call =
        || connection.call(procedure, arguments).unwrap_or_else(|error| panic!("{procedure}: {error}"));
    let response =
        wait::until_matches(&mut call, |response| !response.status_text.starts_with("not applied"));
    let response = response.unwrap_or_else(call);
    assert!(response.is_success(), "{procedure}: {}", response.status_text);
    response.into_first_table().rows.into_iter().next().and_then(|row| row.into_iter().next())
}

/// Returns a card's balance in cents.
pub(crate) fn balance(connection: &mut Connection, card: i32) -> i64 {
    let query = format!("SELECT SUM(balance) FROM cards WHERE card_id = {card}");
    let balance = succeed(connection, "@AdHoc", &[query.into()]);
    balance.and_then(|balance| balance.as_integer()).expect("the card exists")
}
