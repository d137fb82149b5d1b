//! Runs the example server that has a custom stored procedure.

use crate::support::{Server, Settings, line, stream};
use serde_json::json;
use tollgate_client::Connection;
use tollgate_schema::value::Value;

#[test]
fn own_procedure() {
    let mut server = Server::with(&Settings::example("own_procedure"));
    let text = |text: &str| Value::Varchar(text.to_string());
    let redeem = |connection: &mut Connection, code: &str, amount: &str| {
        let response = connection.call("Redeem", &[text(code), text(amount)]).unwrap();
        if response.is_success() {
            response.into_first_table().rows[0][0].to_string()
        } else {
            response.status_text.split_whitespace().collect::<Vec<_>>().join(" ")
        }
    };

    let mut connection = server.connect();
    line::succeed(&mut connection, "VOUCHERS.insert", &[text("LATTE-7"), Value::Integer(5)]);
    assert_eq!(redeem(&mut connection, "LATTE-7", "3.5"), "1.500000000000");
    assert!(redeem(&mut connection, "LATTE-7", "2").ends_with("voucher LATTE-7 has 1.50"));
    assert!(redeem(&mut connection, "MOCHA-1", "1").ends_with("unknown voucher MOCHA-1"));
    assert!(redeem(&mut connection, "LATTE-7", "0").ends_with("the amount must be positive, not 0.00"));

    let body = json!({"parameters": {"code": "LATTE-7", "amount": 1.5}}).to_string();
    let reply = server.post("/api/v1/procedures/Redeem", &body);
    assert_eq!(reply.status, 200, "{}", reply.body);
    assert_eq!(reply.json()["results"][0]["rows"], json!([["0.000000000000"]]));

    server.kill();
    server.restart();
    let mut connection = server.connect();
    let left = line::succeed(&mut connection, "VOUCHERS.select", &[text("LATTE-7")]);
    assert_eq!(left, Some(text("LATTE-7")));
    assert!(redeem(&mut connection, "LATTE-7", "1").ends_with("voucher LATTE-7 has 0.00"));

    let redeemed: Vec<_> =
        stream::rows(&server, "redemptions").iter().map(|row| row["AMOUNT"].clone()).collect();
    assert_eq!(redeemed, [json!("3.500000000000"), json!("1.500000000000")]);
}
