//! Admission control. The executors are paused and the procedures' times are set by hand, so no test depends
//! on the speed of the machine.

use super::{Client, Server};
use crate::{
    support::{postgres_client::PostgresClient, wait},
    system::raw::RawConnection,
};
use serde_json::json;
use std::sync::Arc;
use tollgate_node::calls::{
    admission::{AdmissionStatus, WhenBusy},
    latency::Latency,
    single::SingleCall,
};
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_registry::registry::ProcedureId;
use tollgate_schema::codec::ParamWriter;

const ASSESS: &str = "/api/v1/risk/assess";

impl Server {
    fn set_cost(&self, procedure: ProcedureId, ms: u64) {
        // The second sample confirms the first.
        for _ in 0..2 {
            self.node().executors().costs().record(procedure, 100, 100 * ms * 1_000_000);
        }
    }

    fn admission(&self) -> AdmissionStatus {
        self.node().router().admission.status()
    }

    /// Sends a request without waiting for its response.
    fn begin(&self, path: &str, content_type: &str, body: &str) -> Client {
        let mut client = self.connect();
        let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {content_type}\r\n");
        client.write(format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()).as_bytes());
        client
    }

    fn begin_call(&self, procedure: &str, parameters: &[i64]) -> Client {
        let body = json!({ "parameters": parameters }).to_string();
        self.begin(&format!("/api/v1/procedures/{procedure}"), "application/json", &body)
    }
}

/// Returns the parameters of a call to `Pay` for account 1.
fn credit(amount: i64) -> Vec<u8> {
    let mut parameters = Vec::new();
    let mut writer = ParamWriter::new(&mut parameters);
    writer.put_i64(1);
    writer.put_i64(amount);
    writer.finish();
    parameters
}

fn payment(number: usize, amount: i64) -> String {
    let event = json!({
        "user_id": "u1", "merchant_id": "m1", "payment_method": "card",
        "transaction_id": format!("t{number}"), "transaction_amount": amount,
    });
    event.to_string()
}

#[test]
fn calls_beyond_the_predicted_wait_are_rejected_and_reported() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let router = server.node().router();
    let partition = |id| router.ring().partition_of_int(id);
    let elsewhere = (2..).find(|&id| partition(id) != partition(1)).unwrap();
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 0]"#);
    server.set_cost(router.admit("Pay").unwrap(), 100);

    let paused = server.node().executors().pause();
    let mut payments = Vec::from_iter((0..20).map(|_| server.begin_call("Pay", &[1, 1])));
    wait::until_true(|| server.admission().rejected == 15).expect("five calls fill the queue");
    let health = server.get("/api/v1/health").json();
    let metrics = super::prometheus::read(&server.get("/metrics").body);

    let mut cheap = server.begin_call("ACCOUNTS.select", &[elsewhere]);
    let sql = json!({ "sql": "UPDATE accounts SET name = 'Eve' WHERE id = 1" }).to_string();
    let mut operator = server.begin("/api/v1/sql", "application/json", &sql);
    // The network thread reads requests in order, so it has seen the two above when it answers this one.
    assert_eq!(server.call("Pay", "[1, 1]").json()["error"]["code"], "busy");
    drop(paused);

    assert_eq!((cheap.read().status, operator.read().status), (200, 200));
    assert_eq!(health["status"], "degraded");
    assert!(health["overload"].as_str().is_some_and(|text| text.contains("rejected")), "{health}");
    assert_eq!(metrics["tollgate_overload_rejections_total"], 15.0);
    assert_eq!((metrics["tollgate_overloaded"], metrics["tollgate_queued_work_seconds"]), (1.0, 0.5));

    let responses = Vec::from_iter(payments.iter_mut().map(Client::read));
    let rejected = responses.iter().filter(|response| response.status != 200);
    assert!(
        rejected.clone().all(|response| response.status == 503 && response.header("retry-after").is_some())
    );
    assert_eq!(rejected.count(), 15);

    assert_eq!(server.admission().queued_us, 0);
    assert_eq!(server.call("Pay", "[1, -6]").json()["error"]["code"], "aborted", "only five were credited");
    assert_eq!(server.call("Pay", "[1, -5]").status, 200);
}

#[test]
fn batch_is_paced_instead_of_rejected_and_leaves_room_for_single_events() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    server.set_cost(server.node().router().registry().find_path(ASSESS).unwrap(), 100);

    let paused = server.node().executors().pause();
    let lines = Vec::from_iter((0..50).map(|number| payment(number, 5))).join("\n");
    let mut batch = server.begin(ASSESS, "application/x-ndjson", &lines);
    let queued_us = wait::until_matches(|| server.admission().queued_us, |&us| us > 0);
    let mut single = server.begin(ASSESS, "application/json", &payment(50, 5));
    wait::until_true(|| server.admission().queued_us == 200_000).expect("the event is admitted");
    drop(paused);

    assert_eq!(queued_us, Some(100_000));
    assert_eq!(single.read().status, 200);
    assert_eq!(batch.read().body.matches(r#""status":200"#).count(), 50);
    assert_eq!(server.admission().rejected, 0);
}

#[test]
fn volt_and_postgres_clients_are_paced_instead_of_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 0]"#);
    server.set_cost(server.node().router().admit("Pay").unwrap(), 100);
    let mut volt = RawConnection::open(server.node().volt_address);
    let mut postgres = PostgresClient::connect(server.node().postgres_address);

    let paused = server.node().executors().pause();
    for handle in 0..30 {
        volt.send(&Invocation::new("Pay", handle, &credit(1)));
    }
    postgres.send("Q", "CALL Pay(1, 1)\0");
    wait::until_true(|| server.admission().overload.is_some()).expect("the backpressure is reported");
    let status = server.admission();
    drop(paused);

    assert_eq!((status.queued_us, status.rejected), (100_000, 0));
    assert!((0..30).all(|_| volt.receive().1.is_success()));
    assert!(postgres.replies().iter().any(|reply| reply.starts_with("C CALL")));
    assert_eq!(server.call("Pay", "[1, 0]").scalar(), 31);
}

#[test]
fn fallbacks_give_way_to_rejections_and_only_fallbacks_are_counted() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with_payments(directory.path());
    server.set_cost(server.node().router().registry().find_path(ASSESS).unwrap(), 10);
    let pay = |number, amount, deadline| {
        server.connect().send(
            "POST",
            ASSESS,
            &[("Deadline-Ms", deadline)],
            payment(number, amount).as_bytes(),
        )
    };

    let paused = server.node().executors().pause();
    let fallbacks = (0..100).take_while(|&number| pay(number, 5, "20").status == 202).count();
    drop(paused);
    assert!((2..=50).contains(&fallbacks), "{fallbacks} fallbacks");
    assert_eq!(server.admission().rejected, 1);

    for number in 0..fallbacks {
        assert_eq!(pay(number, 6, "60000").status, 409, "event {number} was evaluated");
    }
    assert_eq!(pay(fallbacks, 6, "60000").status, 200, "the rejected event was not");
}

#[test]
fn call_does_not_start_after_its_client_has_disconnected() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let router = server.node().router();
    server.call("ACCOUNTS.insert", r#"[1, "Ada", 0]"#);

    let parameters = credit(7);
    let procedure = router.admit("Pay").unwrap();
    let call = SingleCall { procedure, parameters, destination: None, identity: None };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let paused = server.node().executors().pause();
    let outcome = runtime.block_on(async {
        let pending = call.submit(router, &Arc::new(Latency::new(0)), WhenBusy::Wait).await.unwrap();
        // The call is abandoned on the first poll, before the executors resume.
        tokio::join!(pending.reply_while_connected(async {}), async { drop(paused) }).0
    });

    assert!(outcome.is_err_and(|error| error.is_temporary()));
    assert_eq!(server.call("Pay", "[1, -7]").json()["error"]["code"], "aborted", "nothing was credited");
}
