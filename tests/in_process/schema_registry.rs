//! The built-in Avro schema registry.

use std::sync::Arc;
use tollgate::server::Node;
use tollgate_config::Config;
use tollgate_formats::SchemaId;
use tollgate_node::calls::system;
use tollgate_procedures::builtin::registry::SchemaAppend;
use tollgate_services::schema_registry::{Schemas, SchemasError};

fn node(directory: &std::path::Path) -> Node {
    let mut config = Config {
        data_dir: directory.join("data"),
        create_data_dir: true,
        partitions: 2,
        ..Config::default()
    };

    for listen in [&mut config.listen.volt, &mut config.listen.http, &mut config.listen.kafka] {
        *listen = ([127, 0, 0, 1], 0).into();
    }

    config.log.segment_bytes = 1 << 20;
    config.limits.disk_free_bytes = 0;
    Node::start(config, Arc::new(tollgate_metro::registry())).expect("the node starts")
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().build().expect("a runtime")
}

fn schema(name: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[]}}"#)
}

#[test]
fn registry_instances_see_each_others_changes() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = node(directory.path());
    runtime().block_on(async {
        let ours = Schemas::new(&Default::default(), node.router().clone()).unwrap();
        let theirs = node.schemas();
        assert_eq!(ours.register("s", &schema("A")).await, Ok(1));

        // Each instance sees the other's changes without being notified.
        assert_eq!(theirs.register("s", &schema("B")).await.map_err(drop), Err(()), "incompatible");
        assert_eq!(theirs.register("t", &schema("B")).await, Ok(2));
        assert_eq!(ours.register("t", &schema("B")).await, Ok(2), "the schema is already registered");
        assert_eq!(ours.register("u", &schema("C")).await, Ok(3));
        assert_eq!(theirs.source(SchemaId::Number(1)).await.unwrap().unwrap().text, schema("A"));
        assert_eq!(ours.source(SchemaId::Number(99)).await, Ok(None));
    });
    node.stop();
}

#[test]
fn concurrent_registrations_get_consistent_ids() {
    const CALLERS: u32 = 40;

    let directory = tempfile::tempdir().expect("a directory");
    let running = node(directory.path());
    let ids = runtime().block_on(async {
        let callers = (0..CALLERS).map(|number| {
            let schemas = running.schemas().clone();
            // Two callers register each schema.
            let subject = format!("s{number}");
            let text = schema(&format!("R{}", number / 2));
            tokio::spawn(async move { schemas.register(&subject, &text).await })
        });

        let mut ids = Vec::new();
        for caller in callers.collect::<Vec<_>>() {
            ids.push(caller.await.expect("the task panicked").expect("registration failed"));
        }

        ids
    });

    for (number, pair) in ids.chunks(2).enumerate() {
        assert_eq!(pair[0], pair[1], "R{number} has a single ID");
    }

    let mut distinct = ids.clone();
    distinct.sort_unstable();
    distinct.dedup();
    assert_eq!(distinct, (1..=CALLERS / 2).collect::<Vec<_>>());

    running.stop();
    let running = node(directory.path());
    runtime().block_on(async {
        for (number, id) in (0..).zip(ids) {
            let subject = format!("s{number}");
            let text = schema(&format!("R{}", number / 2));
            let again = running.schemas().register(&subject, &text);
            assert_eq!(again.await, Ok(id), "after a restart");
        }
    });
    running.stop();
}

#[test]
fn changes_load_in_pages_and_corruption_is_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = node(directory.path());
    let store = |number: i64, change: Vec<u8>| {
        system::call(node.router(), Some(0), SchemaAppend { number, change: change.into() })
    };

    runtime().block_on(async {
        // Store more than one page of changes.
        let doc = "x".repeat(250_000);
        for number in 0..40 {
            let schema = format!(r#"{{"type":"record","name":"R{number}","doc":"{doc}","fields":[]}}"#);
            let subject = format!("s{number}");
            let id = number as u32 + 1;
            let change = serde_json::json!({
                "change": "register", "subject": subject, "version": 1, "id": id, "schema": schema,
            });
            store(number, change.to_string().into_bytes()).await.expect("the change is stored");
        }

        let text = node
            .schemas()
            .source(SchemaId::Number(40))
            .await
            .expect("a response")
            .expect("the schema exists")
            .text;
        assert!(text.contains("\"R39\""));

        store(40, b"nonsense".to_vec()).await.expect("the change is stored");
        let fresh = Schemas::new(&Default::default(), node.router().clone()).unwrap();
        let error = fresh.source(SchemaId::Number(1)).await.expect_err("the corrupt change is detected");
        assert!(matches!(error, SchemasError::Corrupt(_)), "{error}");
    });
    node.stop();
}
