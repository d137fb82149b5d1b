//! The published risk service and this server answer random requests alike, to the score: a hundred thousand
//! in process, at times around the beginnings of hours and days, and some thousand over HTTP.

use super::{folder, payments};
use crate::support::{
    Server, Settings,
    http::{self, KeptConnection},
};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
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

/// What the server's answer says; an error: how it differs from what the published service says.
fn compare(answer: &Json, published: &Assessment) -> Result<(), String> {
    let reasons = answer["reasons"].as_array().map(Vec::len);
    let is_same = answer["risk_score"] == published.risk_score
        && answer["risk_level"] == published.risk_level
        && answer["decision"] == published.decision
        && reasons == Some(published.reasons);
    if is_same { Ok(()) } else { Err(format!("{answer} instead of {published:?}")) }
}

fn answer_in_process(seed: u64, requests: u32) {
    let registry = Registry::new().pack(&payments()).expect("a sound pack");
    let procedure = registry.find("AssessPayment").expect("the policy's procedure");
    let policy = registry.get(procedure).policy.clone().expect("it is a policy's");
    let inputs = &policy.trigger.http.as_ref().expect("it has a path").inputs;
    let mut database = Database::new(registry);
    for (list, entry) in [("blocked_users", BLOCKED_USER), ("blocked_merchants", BLOCKED_MERCHANT)] {
        database.put_on_list(list, &[entry.to_string()]).expect("the pack makes the list");
    }
    let mut random = SmallRng::seed_from_u64(seed);
    let (mut counters, mut at_ms) = (Counters::default(), MORNING_MS);
    let (mut parameters, mut json) = (Vec::new(), Vec::new());
    for number in 0..requests {
        at_ms = random_time_after(at_ms, &mut below(&mut random));
        let request = random_request(USERS, &mut below(&mut random));
        parameters.clear();
        json_event::read(request.body().as_bytes(), inputs, &policy.event.parameters, &mut parameters)
            .unwrap_or_else(|error| panic!("{error}: {}", request.body()));
        let values = ParamReader::new(&parameters).expect("a parameter set");
        let values: Vec<_> =
            values.map(|value| value.expect("a parameter").to_value().expect("a value")).collect();
        database.now_us = at_ms * 1000;
        let answer = database.call(&policy.trigger.procedure, values).expect("a decision");
        json.clear();
        json_response::write_json(&policy.outputs, &answer.tables[0].rows[0], 0.0, &mut json);
        let answer = serde_json::from_slice(&json).expect("an answer is JSON");
        let published = published_assessment(&request, &mut counters, at_ms);
        compare(&answer, &published)
            .unwrap_or_else(|difference| panic!("seed {seed}, request {number}, {request:?}: {difference}"));
    }
}

#[test]
fn a_hundred_thousand_requests_are_answered_as_published() {
    thread::scope(|scope| {
        (0..4).for_each(|seed| drop(scope.spawn(move || answer_in_process(seed, 25_000))));
    });
}

/// Each answer says when it was decided, so no hour's beginning is in the way.
#[test]
fn over_http_they_are_answered_as_published() {
    const UNDER_WAY: usize = 32;
    let server = Server::with(&Settings { packs: vec![folder("payments")], ..Settings::default() });
    for (list, entry) in [("blocked_users", BLOCKED_USER), ("blocked_merchants", BLOCKED_MERCHANT)] {
        let put = json!({ "put": [{ "entry": entry }] }).to_string();
        let reply = http::post(server.http, &format!("/api/v1/lists/{list}"), "application/json", &put);
        assert_eq!(reply.expect("an answer").status, 200);
    }
    let ask = |seed| {
        let mut random = SmallRng::seed_from_u64(seed);
        let requests: Vec<Request> =
            (0..1000).map(|_| random_request(USERS, &mut below(&mut random))).collect();
        let mut connection = KeptConnection::open(server.http).expect("the server is there");
        let mut answered = Vec::with_capacity(requests.len());
        for requests in requests.chunks(UNDER_WAY) {
            for request in requests {
                connection.send("/api/v1/risk/assess", &request.body()).expect("the server reads");
            }
            for request in requests {
                let reply = connection.receive().expect("an answer");
                assert_eq!(reply.status, 200, "{}: {}", request.body(), reply.body);
                answered.push((decided_us(&reply.json()), request.clone(), reply.json()));
            }
        }
        answered
    };
    let mut answered: Vec<_> = thread::scope(|scope| {
        let callers: Vec<_> = (10..14).map(|seed| scope.spawn(move || ask(seed))).collect();
        callers.into_iter().flat_map(|caller| caller.join().expect("answers")).collect()
    });
    // Of one user, no two are decided at the same time.
    answered.sort_by_key(|(at_us, ..)| *at_us);
    let mut counters = Counters::default();
    for (at_us, request, answer) in answered {
        let published = published_assessment(&request, &mut counters, at_us / 1000);
        compare(&answer, &published).unwrap_or_else(|difference| panic!("{request:?}: {difference}"));
    }
}

fn decided_us(answer: &Json) -> i64 {
    let text = answer["timestamp"].as_str().expect("a time").replace('T', " ").replace('Z', "");
    timestamp::parse_timestamp(&text).expect("a time")
}
