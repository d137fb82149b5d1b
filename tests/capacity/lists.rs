//! Visibility of shared lists while their changes are uncommitted or rolled back.

use parking_lot::Mutex;
use std::sync::Arc;
use tollgate_cluster::consensus::{LeaderEpoch, LogEvent};
use tollgate_engine::{
    call::{Arrival, Batch, Call, PayloadKind, ReplySink, Target},
    engine::Engine,
    failure::FailedCall,
    submission::Submission,
};
use tollgate_procedures::system_call::{Message as _, SystemCall as _};
use tollgate_registry::Registry;
use tollgate_rules::runtime::lists::{self, ListChange};
use tollgate_schema::{catalog::PackDef, codec::ParamWriter, ring::Ring};
use tollgate_storage::Store;
use tollgate_testkit::engine::{ManualLog, leading_with_stores};

pub(super) const SCHEMA: &str = "
    CREATE TABLE pays (who BIGINT NOT NULL, at TIMESTAMP NOT NULL);
    PARTITION TABLE pays ON COLUMN who;
    CREATE INDEX of_who ON pays (who, at);";

const POLICY: &str = "
    policy = 'pay'
    procedure = 'Pay'
    event = { table = 'pays', time = 'at' }
    entities.user = 'who'
    lists.banned = { of = 'who', first = ['1'] }
    otherwise.action = 'PASS'
    rule = [{ name = 'listed', when = 'who in lists.banned', action = 'BLOCK' }]";

/// The successful replies, as text.
#[derive(Default)]
pub(super) struct Replies(pub(super) Mutex<String>);

impl ReplySink for Replies {
    fn send(&self, frames: Vec<u8>, _: Vec<FailedCall>, _: &[Arrival]) {
        self.0.lock().push_str(&String::from_utf8_lossy(&frames));
    }
}

#[test]
fn uncommitted_changes_reach_no_reply_in_any_partition() {
    let files = vec![("pay.toml".into(), POLICY.into()), ("schema.sql".into(), SCHEMA.into())];
    let registry = Arc::new(Registry::new().pack(&PackDef { name: "p".into(), files }).unwrap());
    let mut stores: Vec<_> = (0..8).map(|_| Store::new(registry.catalog().clone())).collect();
    lists::deploy(&mut [&mut stores[0]], &tollgate_rules::lists_of(registry.catalog()), 0).unwrap();
    stores[0].take_effects();

    let mut engine = leading_with_stores(&registry, stores);
    let mut log = ManualLog::default();
    let ring = Ring::new(8);
    assert_ne!(ring.partition_of_int(1), 0);

    let run = |engine: &mut Engine, name, target, bytes: &Vec<u8>| {
        let procedure = registry.find(name).unwrap();
        let sink = Arc::new(Replies::default());
        let calls = vec![Call {
            handle: 0,
            procedure,
            target,
            payload_kind: PayloadKind::Parameters,
            parameters: 0..bytes.len() as u32,
            idempotency_key: None,
        }];
        let batch =
            Batch { sink: sink.clone(), received_us: 0, bytes: bytes.clone().into(), calls, shortage: None };

        engine.submit(Submission::new(batch, &registry, &ring, false));
        engine.run_queued(1);
        move || sink.0.lock().clone()
    };

    let mut change = Vec::new();
    let mut event = Vec::new();
    let home = Target::Partition(ring.partition_of_int(1));
    ListChange { list: "banned".into(), put: Vec::new(), remove: vec!["1".into()] }.write(&mut change);
    let mut writer = ParamWriter::new(&mut event);
    writer.put_i64(1);
    writer.finish();

    let _ = run(&mut engine, ListChange::NAME, Target::All, &change);
    engine.handle_event(&LogEvent::EpochEnd).unwrap();
    engine.handle_event(&LogEvent::EpochStart(LeaderEpoch(2))).unwrap();
    let reply = run(&mut engine, "Pay.dry_run", home, &event);
    log.settle(&mut engine);
    assert!(reply().contains("BLOCK"), "the removal was rolled back: {}", reply());

    let _ = run(&mut engine, ListChange::NAME, Target::All, &change);
    let reply = run(&mut engine, "Pay.dry_run", home, &event);
    engine.flush(&mut log, true);
    assert_eq!(reply(), "");
    log.settle(&mut engine);
    assert!(reply().contains("PASS"), "{}", reply());
}
