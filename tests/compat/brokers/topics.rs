//! The checks of the checkpoint topic, and its creation.

use super::*;
use rdkafka::{admin::AdminOptions, consumer::Consumer as _};

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn export_waits_for_a_checkpoint_topic_that_keeps_its_records() {
    let kafka = Kafka::start();
    let broker = &kafka.brokers[0];
    let delete_topic = || {
        let deleted = broker
            .administer(async |admin| admin.delete_topics(&[PROGRESS_TOPIC], &AdminOptions::new()).await);
        deleted.unwrap().remove(0).unwrap();
    };
    kafka.create_topic("paid", 2, &[]);

    let server = Server::with(&settings(kafka.export("exactly_once")));
    server.volt_sql("INSERT INTO paid VALUES (7)");
    wait_for_export_error(&server, "cannot describe topic paid: TopicAuthorizationFailed");

    kafka.allow_export();
    wait_for_export_error(
        &server,
        "cannot create the missing topic __tollgate_export_progress: Authorization failed",
    );

    broker.create_topic(PROGRESS_TOPIC, 1, &[("cleanup.policy", "compact")]);
    wait_for_export_error(&server, "has a replication factor of 1");

    // The user may not read the topic's settings yet.
    delete_topic();
    kafka.create_topic(PROGRESS_TOPIC, 1, &[]);
    wait_for_export_error(&server, "cleanup.policy");

    kafka.allow("DescribeConfigs", &["--topic", PROGRESS_TOPIC]);
    delete_topic();
    wait_for_export_error(&server, "cannot create");
    kafka.create_topic(PROGRESS_TOPIC, 1, &[("cleanup.policy", "compact,delete")]);
    wait_for_export_error(&server, "cleanup.policy");
    assert_eq!(exported(broker, 0), [0; 0]);

    // The brokers' default replication factor is 1.
    delete_topic();
    kafka.allow("Create", &["--topic", PROGRESS_TOPIC]);
    assert_eq!(exported(broker, 1), [7]);

    let metadata = broker.consumer(&[]).fetch_metadata(Some(PROGRESS_TOPIC), wait::TIMEOUT).unwrap();
    assert_eq!(metadata.topics()[0].partitions()[0].replicas().len(), 3);
}
