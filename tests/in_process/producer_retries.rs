//! The retry of a Kafka batch that was partly committed before its procedure got another partitioning key.

use crate::support::kafka_client::{KafkaClient, batch};
use std::{
    ops::Range,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tollgate::server::Node;
use tollgate_config::Config;
use tollgate_procedures::{Abort, Procedure, Tx};
use tollgate_protocol::kafka::{
    messages::ErrorCode,
    records::{Compression, Producer},
};
use tollgate_registry::Registry;
use tollgate_schema::ring::Ring;

const PARTITIONS: u16 = 3;

/// Whether the calls in partition 1 fail, which rolls back its share.
static IS_FAILING: AtomicBool = AtomicBool::new(false);
/// The payer of each record that has run.
static PAYERS: Mutex<Vec<i64>> = Mutex::new(Vec::new());

fn by_payer(_: &mut Tx<'_>, payer: i64, payee: i64) -> Result<i64, Abort> {
    if IS_FAILING.load(Relaxed) && Ring::new(PARTITIONS).partition_of_int(payer) == 1 {
        return Err(Abort::Unavailable("the disk is slow".to_string()));
    }

    PAYERS.lock().unwrap().push(payer);
    Ok(payee)
}

fn by_payee(tx: &mut Tx<'_>, payee: i64, payer: i64) -> Result<i64, Abort> {
    by_payer(tx, payer, payee)
}

fn start(directory: &Path, procedure: Procedure) -> Node {
    let text = format!(
        "partitions = {PARTITIONS}\nexecutors = 1\ndata_dir = {:?}\ncreate_data_dir = true\n\
         [listen]\nvolt = '127.0.0.1:0'\nhttp = '127.0.0.1:0'\nkafka = '127.0.0.1:0'\n\
         [limits]\ndisk_free_bytes = 0\n[log]\nsegment_bytes = 1048576\n\
         [[kafka.topics]]\nname = 'pays'\nprocedure = 'Pay'\nproperties = {{ 'topic.format' = 'json' }}\n",
        directory.join("data")
    );

    let registry = Registry::new().schema("test", "CREATE TABLE t (a INTEGER);", [procedure]).unwrap();
    Node::start(Config::parse(&text).unwrap(), Arc::new(registry)).expect("the node starts")
}

/// Produces a batch whose sequence numbers are its payers. Returns the error and the base offset.
fn produce(node: &Node, payers: Range<i32>) -> (ErrorCode, i64) {
    let producer = Producer { id: 7, epoch: 0, base_sequence: payers.start };
    let values = payers.map(|payer| format!(r#"{{"payer": {payer}, "payee": {}}}"#, 1_000 + payer));
    let records = batch(&Vec::from_iter(values), Compression::None, Some(producer));

    let response = KafkaClient::open(node.kafka_address).unwrap().produce("pays", 0, records.into());
    (response.error, response.base_offset)
}

#[test]
fn each_record_is_applied_once_after_a_change_of_partitioning() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path(), Procedure::single("Pay", ["payer", "payee"], by_payer));
    assert_eq!(produce(&node, 0..10), (ErrorCode::None, 0));

    IS_FAILING.store(true, Relaxed);
    assert_eq!(produce(&node, 10..40).0, ErrorCode::RequestTimedOut);
    assert_eq!(produce(&node, 40..70).0, ErrorCode::OutOfOrderSequenceNumber);
    assert!((30..70).contains(&PAYERS.lock().unwrap().len()), "the other shares have committed");

    node.stop();
    IS_FAILING.store(false, Relaxed);
    let node = start(directory.path(), Procedure::single("Pay", ["payee", "payer"], by_payee));
    for payers in [10..40, 40..70, 10..40, 70..80, 80..90, 80..90, 40..70] {
        assert_eq!(produce(&node, payers.clone()), (ErrorCode::None, payers.start.into()));
    }

    node.stop();
    let mut payers = PAYERS.lock().unwrap().clone();
    payers.sort_unstable();
    assert_eq!(payers, Vec::from_iter(0..90));
}
