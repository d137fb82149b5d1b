//! Tests that limits hold with the default settings, in whatever order events arrive.

use super::{
    deploy_ok,
    kafka::produce_to,
    limit_packs::{Payment, SCHEMA, Scenario},
};
use crate::support::{
    Server, Settings,
    cluster::{Cluster, failovers, run_cli},
    http, scale, wait,
};
use serde_json::{Value as Json, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    thread,
};
use tollgate_registry::{Registry, testing::Database};
use tollgate_schema::{catalog::PackDef, value::Value};

const PAYMENTS: i64 = 48;

#[test]
fn generated_limits_hold_in_any_order_with_duplicates() {
    for seed in 0..scale(60, 3000) {
        let now_us = Database::new(Registry::new()).now_us;
        let scenario = Scenario::new(seed, PAYMENTS, now_us);
        let files = vec![("pay.toml".into(), scenario.policy()), ("schema.sql".into(), SCHEMA.into())];
        let registry = Registry::new().pack(&PackDef { name: "limits".into(), files }).expect("a valid pack");
        let mut database = Database::new(registry);

        let mut actions = BTreeMap::new();
        for &Payment { card, device, id, at_us, cents, shop } in &scenario.arrivals {
            let response = database.call("pay", (card, device, id, Value::Timestamp(at_us), cents, shop));
            let action: String = response.expect("a decision").get("action");
            assert_eq!(*actions.entry(id).or_insert(action.clone()), action, "seed {seed}, payment {id}");
        }

        let approved = actions.iter().filter(|(_, action)| *action == "APPROVE");
        scenario.check(&approved.map(|(id, _)| *id).collect());
    }
}

fn body(Payment { card, device, id, at_us, cents, shop }: Payment) -> Json {
    json!({ "card": card, "device": device, "id": id, "at": at_us, "cents": cents, "shop": shop })
}

/// Deploys a scenario for the server's clock.
fn deploy_scenario(server: &Server, seed: u64) -> Scenario {
    let health = http::get(server.http, "/api/v1/health").expect("a response").json();
    let scenario = Scenario::new(seed, PAYMENTS, health["timestamp_us"].as_i64().expect("a timestamp"));
    deploy_ok(server, "limits", &[("schema.sql", SCHEMA), ("pay.toml", &scenario.policy())], None);
    scenario
}

/// Sends a payment to one node after another until it is decided, and returns whether it is approved.
fn pay(nodes: &[SocketAddr], payment: Payment) -> bool {
    let mut nodes = nodes.iter().cycle().skip(payment.id as usize % nodes.len());
    let post =
        || http::post_json(*nodes.next()?, "/pay", &body(payment)).ok().filter(|reply| reply.status == 200);
    wait::until(post).expect("a decision").json()["action"] == "APPROVE"
}

#[test]
fn generated_limits_hold_across_failovers_and_backtests_agree() {
    let mut cluster = Cluster::start(&Settings::default());
    let nodes = &Vec::from_iter(cluster.nodes.iter().map(|node| node.http));
    let rounds = failovers();

    for seed in 0..rounds as u64 {
        let leader = cluster.leader();
        let scenario = deploy_scenario(&cluster.nodes[leader], seed);
        let (before, during) = scenario.arrivals.split_at(scenario.arrivals.len() / 3);
        let send = |payments: &[Payment]| {
            Vec::from_iter(payments.iter().map(|payment| (payment.id, pay(nodes, *payment))))
        };

        let mut answers = send(before);
        thread::scope(|scope| {
            let clients =
                Vec::from_iter(during.chunks(8).map(|payments| scope.spawn(move || send(payments))));
            cluster.nodes[leader].kill();
            answers.extend(
                clients.into_iter().flat_map(|client| client.join().expect("all payments are decided")),
            );
        });
        cluster.nodes[leader].restart();

        // A retry on the new leader gets the answer that the old one gave.
        answers.extend(send(before));
        let approved =
            BTreeSet::from_iter(answers.iter().filter(|(_, is_approved)| *is_approved).map(|(id, _)| *id));
        assert!(answers.iter().all(|(id, is_approved)| approved.contains(id) == *is_approved), "seed {seed}");
        scenario.check(&approved);
    }

    let leader = cluster.leader();
    let printed = run_cli(&cluster.nodes[leader], &["rules", "verify", "limits", "--since", "1d ago"]);
    assert!(printed.contains(&format!("{} decisions, 0 differ", rounds as i64 * PAYMENTS)), "{printed}");
}

#[test]
fn generated_limits_hold_for_kafka_records() {
    let server = Server::with(&Settings::default());
    for seed in 0..3 {
        let scenario = deploy_scenario(&server, seed);
        produce_to(&server, "pays", &Vec::from_iter(scenario.arrivals.iter().copied().map(body)), false);
        let recorded = server.volt_sql("SELECT COUNT(*) FROM pays");
        assert_eq!(recorded, Some(Value::BigInt((seed as i64 + 1) * PAYMENTS)));

        // A retry returns the record's decision.
        let approved = scenario.arrivals.iter().filter(|payment| pay(&[server.http], **payment));
        scenario.check(&approved.map(|payment| payment.id).collect());
    }
}
