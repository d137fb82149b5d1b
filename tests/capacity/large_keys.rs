//! The first decision of a very large key waits for its windows, without delaying other keys.

use super::lists::{Replies, SCHEMA};
use std::sync::Arc;
use tollgate_engine::{
    call::{Batch, Call, PayloadKind, Target},
    submission::Submission,
};
use tollgate_registry::Registry;
use tollgate_schema::{catalog::PackDef, codec::ParamWriter, ring::Ring, value::Value};
use tollgate_storage::{Store, dynamic};
use tollgate_testkit::engine::{ManualLog, leading_with_stores};

const POLICY: &str = "
    policy = 'pay'
    procedure = 'Pay'
    event = { table = 'pays', time = 'at' }
    entities.user = 'who'
    otherwise = { action = 'PASS', past_scan_limit = 'HOLD' }
    rule = [{ name = 'all', when = 'user.pays.size() == 120000', action = 'BLOCK' }]";

const NOW_US: i64 = 1_000_000;

#[test]
fn the_first_decision_waits_for_its_windows_until_a_deadline() {
    let files = vec![("pay.toml".into(), POLICY.into()), ("schema.sql".into(), SCHEMA.into())];
    let registry = Arc::new(Registry::new().pack(&PackDef { name: "p".into(), files }).unwrap());
    let table = registry.catalog().find("pays").unwrap();

    for (end_us, expected) in [(NOW_US, "BLOCK"), (20 * NOW_US, "HOLD")] {
        let mut store = Store::new(registry.catalog().clone());
        for at_us in 0..120_000 {
            dynamic::insert(&mut store, table, &[Value::BigInt(1), Value::Timestamp(at_us)], 0).unwrap();
        }
        store.take_effects();
        store.release_to(store.mark());

        let mut engine = leading_with_stores(&registry, vec![store]);
        let mut job = engine.new_job();
        let [large, small] = [1, 2].map(|who| {
            let mut bytes = Vec::new();
            let mut writer = ParamWriter::new(&mut bytes);
            writer.put_i64(who);
            writer.finish();

            let sink = Arc::new(Replies::default());
            let calls = vec![Call {
                handle: 0,
                procedure: registry.find("Pay").unwrap(),
                target: Target::Partition(0),
                payload_kind: PayloadKind::Parameters,
                parameters: 0..bytes.len() as u32,
                idempotency_key: None,
            }];
            let batch =
                Batch { sink: sink.clone(), received_us: 0, bytes: bytes.into(), calls, shortage: None };
            engine.submit(Submission::new(batch, &registry, &Ring::new(1), true));

            for _ in 0..2 {
                assert!(engine.assign(&mut job, true));
                job.run(NOW_US).unwrap();
                engine.finish(&mut job);
            }
            sink
        });

        let mut log = ManualLog::default();
        log.settle(&mut engine);
        assert!(large.0.lock().is_empty() && small.0.lock().contains("PASS"));

        engine.run_queued(end_us);
        log.settle(&mut engine);
        let reply = large.0.lock().clone();
        assert!(reply.contains(expected), "{reply}");
    }
}
