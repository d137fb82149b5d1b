//! Recovery of an interrupted Kafka topic deletion.

use super::call_system;
use std::{path::Path, sync::Arc};
use tollgate::server::Node;
use tollgate_config::Config;
use tollgate_procedures::builtin::{
    groups::{CommittedOffset, GroupCommit, GroupOffsets},
    topics::{TopicCreate, TopicList, TopicRemove},
};
use tollgate_registry::Registry;

fn start(directory: &Path) -> Node {
    let text = format!(
        "partitions = 2\nexecutors = 1\ndata_dir = {:?}\ncreate_data_dir = true\n[listen]\nvolt = \"127.0.0.1:0\"\n\
         http = \"127.0.0.1:0\"\nkafka = \"127.0.0.1:0\"\n[limits]\ndisk_free_bytes = 0\n[log]\n\
         segment_bytes = 1048576\n",
        directory.join("data")
    );

    let registry = Registry::new().schema("test", "CREATE TABLE t (a INTEGER);", []).expect("a schema");
    Node::start(Config::parse(&text).expect("a configuration"), Arc::new(registry)).expect("the node starts")
}

#[test]
fn restart_completes_interrupted_topic_deletion() {
    let directory = tempfile::tempdir().expect("a directory");
    let id = [7; 16];
    // The name of the row that marks an unfinished deletion.
    let marker = format!("/{:032x}", u128::from_be_bytes(id));

    let node = start(directory.path());
    let name = "gone".to_string();
    let group = "g".to_string();
    let create = TopicCreate { name: name.clone(), id, partitions: 1, configs: "{}".to_string() };
    call_system(&node, Some(0), create);
    for topic in ["gone", "stays"].map(str::to_string) {
        let read = CommittedOffset { topic, part: 0, offset: 5, leader_epoch: 0, metadata: String::new() };
        call_system(&node, None, GroupCommit { group: group.clone(), committed: read });
    }

    // Stop the server after the first step of the deletion.
    call_system(&node, Some(0), TopicRemove { name, tombstone: Some(marker) });
    node.stop();

    let node = start(directory.path());
    while !call_system(&node, Some(0), TopicList {}).is_empty() {}
    let left = call_system(&node, None, GroupOffsets { group });
    assert_eq!(left.iter().map(|read| read.topic.as_str()).collect::<Vec<_>>(), ["stays"]);
    node.stop();
}
