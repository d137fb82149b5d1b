//! Tests of the delivery state machine, with a simulated clock and endpoint.

use super::{queue::*, *};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_procedures::builtin;
use tollgate_rules::runtime::notifications::RETENTION_US;
use tollgate_schema::{ring::Ring, value::Value};
use tollgate_storage::{
    dynamic,
    tier::{FlushOptions, MemoryDisk, SegmentCache},
};

struct World {
    stores: [Store; 2],
    now_us: i64,
    published: u64,
    received: BTreeSet<u64>,
}

impl World {
    fn new() -> World {
        let catalog = Arc::new(builtin::catalog());
        let stores = [(); 2].map(|()| Store::new(catalog.clone()));
        let mut world = World { stores, now_us: 1, published: 0, received: BTreeSet::new() };
        world.save(WebhookSave { is_new: true, events: Some(EventType::ALL.into()), ..Default::default() });
        world
    }

    fn run<C, A>(&mut self, procedure: fn(&mut MultiTx<'_>, C) -> Result<A, Abort>, call: C) -> A {
        let ring = Ring::new(2);
        let tables = builtin::table_ids_in(self.stores[0].catalog());
        self.now_us += 1;
        procedure(&mut MultiTx::new(self.stores.iter_mut().collect(), &ring, &tables, self.now_us, 1), call)
            .unwrap()
    }

    fn save(&mut self, call: WebhookSave) -> Webhook {
        self.run(save, WebhookSave { name: "w".into(), ..call }).unwrap().webhook
    }

    /// Publishes findings whose IDs are consecutive numbers.
    fn publish(&mut self, count: u64) {
        for id in self.published..self.published + count {
            let store = &mut self.stores[id as usize % 2];
            let row = vec![Value::Varchar(id.to_string()); 12];
            let stream = EventType::FindingCreated.table(store);
            dynamic::insert(store, stream, &row, id as i64).unwrap();
        }
        self.published += count;
    }

    /// Sends the next batch to an endpoint, without recording the results.
    fn attempt(&mut self, endpoint: fn(u64) -> u16) -> Option<WebhookRecord> {
        let batch = self.run(fetch, WebhookFetch { name: "w".into(), limit: 4 })?;
        let attempts: Vec<_> = batch
            .messages
            .into_iter()
            .map(|message| {
                let id = message.id.parse().unwrap();
                let status = Some(endpoint(id)).filter(|status| *status != 200);
                if status.is_none() {
                    self.received.insert(id);
                }

                let retry_after_us = if status == Some(429) { DELAY_MAX_US } else { 0 };
                let error = status.map(|_| AttemptError { status, message: "failed".into(), retry_after_us });
                Attempt { message, error }
            })
            .collect();

        (!attempts.is_empty()).then_some(WebhookRecord { webhook: batch.webhook, attempts })
    }

    /// Advances the clock and sends all due messages. Returns the number of delivered, pending, retrying,
    /// failed and dropped messages, after checking that they account for every message.
    fn drain(&mut self, elapsed_us: i64, endpoint: fn(u64) -> u16) -> [u64; 5] {
        self.now_us += elapsed_us;
        while let Some(call) = self.attempt(endpoint) {
            self.run(record, call);
        }

        let status = self.run(super::list, WebhookList {}).remove(0);
        let counts = [
            status.webhook.delivered,
            status.pending,
            status.retrying,
            status.failed,
            status.webhook.dropped,
        ];
        assert_eq!((counts.iter().sum(), counts[0]), (self.published, self.received.len() as u64));
        counts
    }
}

#[test]
fn rejected_messages_do_not_block_others_and_can_be_retried_after_failing() {
    let mut world = World::new();
    let endpoint = |id| if id < 10 { 500 } else { 200 };
    world.publish(30);
    assert_eq!(world.drain(0, endpoint), [20, 0, 10, 0, 0]);
    assert_eq!(world.drain(RETRY_PERIOD_US, endpoint), [20, 0, 0, 10, 0]);
    assert_eq!(world.drain(RETENTION_US, |_| 200), [20, 0, 0, 10, 0]);

    let call = WebhookRetry { name: "w".into(), at_us: world.now_us };
    assert_eq!([(); 3].map(|()| world.run(retry, call.clone())), [8, 2, 0]);
    assert_eq!(world.drain(0, |_| 200), [30, 0, 0, 0, 0]);
}

#[test]
fn dead_endpoint_loses_only_trimmed_rows_and_counts_them() {
    let mut world = World::new();
    world.publish(70);
    assert_eq!(world.drain(0, |_| 503), [0, 50, 20, 0, 0]);

    let stream = EventType::FindingCreated.table(&world.stores[0]);
    for store in &mut world.stores {
        let options = FlushOptions { tables: &[stream].into(), bytes_min: 0, cache: &SegmentCache::new(0) };
        store.install(store.freeze().flush(options, &mut MemoryDisk::default()).unwrap());
        assert_eq!(store.memory()[usize::from(stream)].disk_rows, 34);
    }

    world.stores[0].trim_stream(stream, 15);
    assert_eq!(world.drain(0, |_| 503), [0, 45, 20, 0, 5]);
    assert_eq!(world.drain(RETRY_PERIOD_US, |_| 503), [0, 45, 20, 0, 5]);
    assert_eq!(world.drain(RETRY_PERIOD_US, |_| 404), [0, 45, 20, 0, 5]);
    assert_eq!(world.drain(DELAY_MAX_US, |_| 200), [65, 0, 0, 0, 5]);
}

#[test]
fn retry_after_postpones_and_gone_disables_without_loss() {
    let mut world = World::new();
    world.publish(1);
    world.drain(0, |_| 429);
    assert_eq!(world.drain(DELAY_MAX_US / 2, |_| 200), [0, 0, 1, 0, 0]);

    world.drain(DELAY_MAX_US, |_| 410);
    world.publish(2);
    assert_eq!(world.drain(DELAY_MAX_US, |_| 200), [0, 2, 1, 0, 0]);

    world.save(WebhookSave { enabled: Some(true), ..Default::default() });
    assert_eq!(world.drain(0, |_| 200), [3, 0, 0, 0, 0]);
}

#[test]
fn unrecorded_batch_is_repeated_and_does_not_affect_a_recreated_webhook() {
    let mut world = World::new();
    world.publish(10);
    world.drain(0, |_| 500);
    world.publish(3);

    let in_flight = world.attempt(|_| 410).unwrap();
    assert_eq!(world.attempt(|_| 410).as_ref(), Some(&in_flight));

    let steps = [(); 3].map(|()| world.run(delete, WebhookDelete { name: "w".into() }));
    assert_eq!(steps, [Some(false), Some(true), None]);
    assert_eq!(exports::slowest_webhook(&world.stores[1], EventType::FindingCreated.stream()), None);

    world.save(WebhookSave { is_new: true, events: Some(EventType::ALL.into()), ..Default::default() });
    world.run(record, in_flight);
    world.published = 0;
    world.publish(1);
    assert_eq!(world.drain(DELAY_MAX_US, |_| 200), [1, 0, 0, 0, 0]);
}

#[test]
fn previous_secret_signs_until_the_overlap_ends() {
    let mut world = World::new();
    world.save(WebhookSave { secret: Some("old".into()), ..Default::default() });
    let webhook = world.save(WebhookSave { secret: Some("new".into()), overlap_us: 9, ..Default::default() });
    assert!(webhook.secrets(world.now_us + 8).eq(["new", "old"]));
    assert!(webhook.secrets(world.now_us + 9).eq(["new"]));
}

#[test]
fn backoff_doubles_up_to_an_hour_with_jitter() {
    assert_eq!(
        [1, 2, 3, 11, 12, i32::MAX].map(|attempts| backoff_us(attempts, 0) / 1_000_000),
        [2, 4, 8, 2048, 3600, 3600]
    );
    assert_eq!([999_999, 1_000_000].map(|random| backoff_us(1, random)), [1_000_001, 2_000_000]);
}
