//! Compares the `payments` pack with a reference model of the published risk service. Runs 100,000 random
//! requests in process, clustered around hour and day boundaries, and 4,000 over HTTP.

use super::{pack_directory, payments};
use crate::support::{
    Server, Settings,
    http::{self, PersistentConnection},
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value as Json, json};
use std::thread;
use tollgate::testing::Database;
use tollgate_registry::Registry;
use tollgate_rules::formats::{json_event, json_response};
use tollgate_schema::{codec::ParamReader, value::timestamp};
use tollgate_testkit::published_assessment::{
    Assessment, BLOCKED_MERCHANT, BLOCKED_USER, Counters, Request, published_assessment, random_request,
    random_time_after,
};

/// 2026-03-02 10:00:00 UTC.
const MORNING_MS: i64 = 1_772_445_600_000;
const USERS: u32 = 60;

fn below(random: &mut SmallRng) -> impl FnMut(u32) -> u32 {
    |bound| random.random_range(0..bound)
}

/// Returns an error that describes the difference if the response does not match the reference model.
fn compare(response: &Json, published: &Assessment) -> Result<(), String> {
    let reasons = response["reasons"].as_array().map(Vec::len);
    let is_same = response["risk_score"] == published.risk_score
        && response["risk_level"] == published.risk_level
        && response["decision"] == published.decision
        && reasons == Some(published.reasons);
    if is_same { Ok(()) } else { Err(format!("expected {published:?}, got {response}")) }
}

fn compare_in_process(seed: u64, requests: u32) {
    let registry = Registry::new().pack(&payments()).expect("a valid pack");
    let procedure = registry.find("AssessPayment").expect("the policy's procedure");
    let policy = registry.get(procedure).policy.clone().expect("a policy procedure");
    let inputs = &policy.trigger.http.as_ref().expect("an HTTP endpoint").inputs;
    let mut database = Database::new(registry);

    for (list, entry) in [("blocked_users", BLOCKED_USER), ("blocked_merchants", BLOCKED_MERCHANT)] {
        database.add_to_list(list, &[entry.to_string()]).expect("the list exists");
    }

    let mut random = SmallRng::seed_from_u64(seed);
    let mut counters = Counters::default();
    let mut at_ms = MORNING_MS;
    let mut parameters = Vec::new();
    let mut json = Vec::new();

    for number in 0..requests {
        at_ms = random_time_after(at_ms, &mut below(&mut random));
        let request = random_request(USERS, &mut below(&mut random));
        parameters.clear();
        json_event::read(
            request.body().as_bytes(),
            inputs,
            policy.event.fields(),
            policy.event.unknown_fields,
            &mut parameters,
        )
        .unwrap_or_else(|error| panic!("{error}: {}", request.body()));

        let values = ParamReader::new(&parameters).expect("a parameter set");
        let values: Vec<_> =
            values.map(|value| value.expect("a parameter").to_value().expect("a value")).collect();
        database.now_us = at_ms * 1000;

        let response = database.call(&policy.trigger.procedure, values).expect("a decision");
        json.clear();
        json_response::write_json(&policy, &response.tables[0].rows[0], 0.0, &mut json);

        let response = serde_json::from_slice(&json).expect("valid JSON");
        let published = published_assessment(&request, &mut counters, at_ms);
        compare(&response, &published)
            .unwrap_or_else(|difference| panic!("seed {seed}, request {number}, {request:?}: {difference}"));
    }
}

#[test]
fn in_process_responses_match_the_published_service() {
    thread::scope(|scope| {
        for seed in 0..4 {
            scope.spawn(move || compare_in_process(seed, crate::support::scale(5_000, 25_000)));
        }
    });
}

/// The model uses the timestamp from each response, so the test can safely cross an hour boundary.
#[test]
fn http_responses_match_the_published_service() {
    const IN_FLIGHT: usize = 32;

    let server = Server::with(&Settings { packs: vec![pack_directory("payments")], ..Settings::default() });
    for (list, entry) in [("blocked_users", BLOCKED_USER), ("blocked_merchants", BLOCKED_MERCHANT)] {
        let put = json!({ "put": [{ "entry": entry }] }).to_string();
        let reply = http::post_json(server.http, &format!("/api/v1/lists/{list}"), &put);
        assert_eq!(reply.expect("a response").status, 200);
    }

    // The published service counts all payments without a user as those of one user.
    let any_request = random_request(USERS, &mut |_| 2);
    let anonymous = Request { user_id: String::new(), ..any_request };
    let reply = http::post_json(server.http, "/api/v1/risk/assess", &anonymous.body()).expect("a response");
    assert_eq!((reply.status, &reply.json()["error"]["parameter"]), (422, &json!("user_id")));

    let send_requests = |seed| {
        let mut random = SmallRng::seed_from_u64(seed);
        let requests: Vec<Request> =
            (0..1000).map(|_| random_request(USERS, &mut below(&mut random))).collect();
        let mut connection = PersistentConnection::open(server.http).expect("a connection");
        let mut responses = Vec::with_capacity(requests.len());

        for requests in requests.chunks(IN_FLIGHT) {
            for request in requests {
                connection.send("/api/v1/risk/assess", &request.body()).expect("the request is sent");
            }

            for request in requests {
                let reply = connection.receive().expect("a response");
                assert_eq!(reply.status, 200, "{}: {}", request.body(), reply.body);
                responses.push((decided_us(&reply.json()), request.clone(), reply.json()));
            }
        }

        responses
    };

    let mut responses: Vec<_> = thread::scope(|scope| {
        let callers: Vec<_> = (10..14).map(|seed| scope.spawn(move || send_requests(seed))).collect();
        callers.into_iter().flat_map(|caller| caller.join().expect("all requests succeed")).collect()
    });

    // Decisions for one user have distinct timestamps, so sorting restores their order.
    responses.sort_by_key(|(at_us, ..)| *at_us);
    let mut counters = Counters::default();
    for (at_us, request, response) in responses {
        let published = published_assessment(&request, &mut counters, at_us / 1000);
        compare(&response, &published).unwrap_or_else(|difference| panic!("{request:?}: {difference}"));
    }
}

fn decided_us(response: &Json) -> i64 {
    let text = response["timestamp"].as_str().expect("a timestamp").replace('T', " ").replace('Z', "");
    timestamp::parse_timestamp(&text).expect("a timestamp")
}
