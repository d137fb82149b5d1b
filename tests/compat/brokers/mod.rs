//! Imports and exports against Apache Kafka as it runs in production: three brokers with TLS, SCRAM and an
//! authorizer, which grants only the documented permissions. They need the feature `kafka-tls`.

mod faults;
mod oauth;
mod topics;

use crate::{
    compat::{
        export::reader::read_committed,
        tools::{BrokerSettings, KafkaBroker},
    },
    support::{Server, Settings, certificates::Authority, http, wait},
};
use rdkafka::admin::TopicReplication;
use serde_json::Value as Json;
use std::fs;

const PROGRESS_TOPIC: &str = "__tollgate_export_progress";

/// Three brokers, of which Tollgate reaches only the secured listeners.
struct Kafka {
    brokers: Vec<KafkaBroker>,
    authority: Authority,
}

impl Kafka {
    fn start() -> Kafka {
        let authority = Authority::new();
        let (certificate, key) = authority.issue("broker");
        let keystore = key.with_extension("store");
        fs::write(&keystore, [key, certificate].map(|file| fs::read(file).unwrap()).concat()).unwrap();

        let settings = BrokerSettings {
            protocol: "SASL_SSL",
            properties: format!(
                "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                 super.users=User:ANONYMOUS\nsasl.enabled.mechanisms=SCRAM-SHA-512\n\
                 listener.name.outer.scram-sha-512.sasl.jaas.config=\
                 org.apache.kafka.common.security.scram.ScramLoginModule required;\n\
                 ssl.keystore.type=PEM\nssl.keystore.location={}\nmin.insync.replicas=2\n",
                keystore.display()
            ),
            format_arguments: vec![
                "--add-scram".into(),
                "SCRAM-SHA-512=[name=tollgate,password=hush]".into(),
            ],
            ..BrokerSettings::crash_safe()
        };
        Kafka { brokers: KafkaBroker::start_cluster(3, &settings), authority }
    }

    fn allow(&self, operation: &str, resources: &[&str]) {
        let grant = ["--add", "--allow-principal", "User:tollgate", "--operation", operation];
        self.brokers[0].run_tool("AclCommand", &[&grant, resources].concat());
    }

    /// Grants the permissions of [`Kafka::import`].
    fn allow_import(&self) {
        self.allow("Read", &["--topic", "pays", "--group", "tollgate-pays"]);
    }

    /// Grants the least permissions of an exactly-once [`Kafka::export`].
    fn allow_export(&self) {
        self.allow("Write", &["--transactional-id", "tollgate-", "--resource-pattern-type", "prefixed"]);
        self.allow("Write", &["--topic", "paid", "--topic", PROGRESS_TOPIC]);
        self.allow("Read", &["--topic", PROGRESS_TOPIC]);
    }

    fn create_topic(&self, name: &str, partitions: i32, properties: &[(&str, &str)]) {
        self.brokers[0].create_replicated_topic(name, partitions, TopicReplication::Fixed(3), properties);
    }

    fn connection(&self) -> String {
        let addresses = Vec::from_iter(self.brokers.iter().map(|broker| broker.link.address.to_string()));
        format!(
            "brokers = '{}'\nproperties = {{ 'security.protocol' = 'sasl_ssl', 'ssl.ca.location' = {:?}, \
             'sasl.mechanism' = 'SCRAM-SHA-512', 'sasl.username' = 'tollgate', 'sasl.password' = 'hush' }}\n",
            addresses.join(","),
            self.authority.file()
        )
    }

    fn import(&self) -> String {
        import_section(&self.connection())
    }

    fn export(&self, mode: &str) -> String {
        export_section(mode, &self.connection())
    }
}

fn import_section(connection: &str) -> String {
    format!("[[import]]\nname = 'pays'\ntopic = 'pays'\ntable = 'paid'\nformat = 'csv'\n{connection}")
}

fn export_section(mode: &str, connection: &str) -> String {
    format!(
        "[[export]]\nname = 'paid'\nstreams = ['paid']\ntopics = {{ paid = 'paid' }}\nmode = '{mode}'\n{connection}"
    )
}

/// Returns the settings of a node with the stream `paid`, which imports fill and exports read.
fn settings(dynamic_sections: String) -> Settings {
    let shell = "echo 'CREATE STREAM paid PARTITION ON COLUMN number (number BIGINT NOT NULL);' > paid.sql";
    Settings { partitions: 2, keys: "schema = ['paid.sql']", shell, dynamic_sections, ..Settings::default() }
}

/// Waits until the status of each partition of the export meets a condition.
#[track_caller]
fn wait_for_export(server: &Server, condition: impl Fn(&Json) -> bool) {
    let status = || http::get(server.http, "/api/v1/exports").unwrap().json()["exports"].take();
    let is_met =
        |status: &Json| status.as_array().is_some_and(|all| !all.is_empty() && all.iter().all(&condition));
    wait::until_matches(status, is_met).unwrap_or_else(|| panic!("{:#}", status()));
}

#[track_caller]
fn wait_for_export_error(server: &Server, text: &str) {
    wait_for_export(server, |status| {
        status["state"] == "waiting" && status["last_error"].to_string().contains(text)
    });
}

/// Waits for at least `count` committed rows in the topic `paid`, and returns all of them in ascending order.
fn exported(broker: &KafkaBroker, count: usize) -> Vec<i64> {
    let rows = read_committed(broker, "paid", count);
    let mut numbers = Vec::from_iter(rows.iter().map(|row| row.value.parse::<i64>().unwrap()));
    numbers.sort_unstable();
    numbers
}
