//! Regression tests for defects in VoltDB's original metro example. Defects that can be tested with a text
//! script are in `tests/scripts`.

use crate::support::{Server, ad_hoc, http, line, programs, wait};
use std::{
    collections::BTreeMap,
    process::{Command, Stdio},
};
use tollgate_schema::value::Value;

fn stations_by_train(server: &Server) -> BTreeMap<i32, Vec<i32>> {
    let sql = "SELECT train_id, station_id FROM train_events ORDER BY time";
    let response = ad_hoc::response(&mut server.connect(), sql);
    assert!(response.is_success(), "{}", response.status_text);

    let mut lines: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for row in response.into_first_table().rows {
        let [Value::Integer(train), Value::Integer(station)] = row[..] else { panic!("{row:?}") };
        lines.entry(train).or_default().push(station);
    }

    lines
}

fn has_turned(lines: &BTreeMap<i32, Vec<i32>>) -> bool {
    lines.values().any(|stations| {
        stations
            .windows(3)
            .any(|stops| (stops[0] == 2 && stops[2] == 1) || (stops[0] == 16 && stops[2] == 17))
            && stations
                .windows(3)
                .any(|stops| (stops[0] == 1 && stops[2] == 2) || (stops[0] == 17 && stops[2] == 16))
    })
}

/// The original simulator requests station 0 when a train reverses at the first station.
#[test]
fn defect_08_trains_turn_at_the_terminus() {
    let server = Server::start();
    line::load(&server);

    let mut simulate = Command::new(env!("CARGO_BIN_EXE_tollgate"));
    simulate.args(["simulate", "trains", "--rate", "50", "--seconds", "120"]);
    simulate.args(["--volt-address", &server.volt.to_string()]);
    let simulator = simulate.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let turned = wait::until_true(|| has_turned(&stations_by_train(&server)));
    programs::signal(simulator.id(), libc::SIGTERM);
    let output = simulator.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let lines = stations_by_train(&server);
    assert_eq!(lines.len(), 8, "expected eight trains: {output:?}");

    for (train, stations) in &lines {
        assert!(stations.iter().all(|station| (1..=17).contains(station)), "train {train}: {stations:?}");

        let steps = stations.windows(2).map(|pair| pair[1] - pair[0]);
        assert!(
            steps.into_iter().all(|step| step.abs() <= 1),
            "train {train} skipped a station: {stations:?}"
        );
    }
    assert!(turned.is_some() && has_turned(&lines), "no train reversed at a terminus: {lines:?}");
}

/// The original procedures have no idempotency keys, so a retried call is applied twice.
#[test]
fn defect_10_idempotent_call_is_applied_once() {
    let server = Server::start();
    line::load(&server);
    let mut connection = server.connect();
    line::new_card(&mut connection, 1, 1000);

    let recharge = |key: &str| {
        let body = "{\"parameters\": {\"card_id\": 1, \"amount\": 500, \"station_id\": 4}}";
        let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {key}");
        let reply = http::post_with(server.http, "/api/v1/procedures/RechargeCard", &headers, body).unwrap();
        assert_eq!(reply.status, 200, "{}", reply.body);
        reply.json()["results"].clone()
    };

    let balance = || {
        let sql = Value::Varchar("SELECT balance FROM cards WHERE card_id = 1".to_string());
        line::succeed(&mut server.connect(), "@AdHoc", &[sql])
    };
    let first = recharge("till 7, receipt 1");
    assert_eq!(balance(), Some(Value::Integer(1500)));
    assert_eq!(recharge("till 7, receipt 1"), first, "a retry must return the original response");
    assert_eq!(balance(), Some(Value::Integer(1500)), "a retry must not recharge the card again");

    recharge("till 7, receipt 2");
    assert_eq!(balance(), Some(Value::Integer(2000)));
}
