//! Runs an Apache Kafka broker as a child process that tests can kill and restart on the same data. `cargo
//! xtask tools` installs its jars.

use crate::support::{programs, server::free_address, wait};
use rdkafka::{
    ClientConfig,
    admin::{AdminClient, AdminOptions, NewTopic, TopicReplication},
    client::DefaultClientContext,
    consumer::{BaseConsumer, Consumer as _},
};
use std::{
    fs,
    net::SocketAddr,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};
use tempfile::TempDir;

/// An arbitrary cluster ID: 16 bytes in base64.
const CLUSTER_ID: &str = "dG9sbGdhdGUtdGVzdHMtMQ";

/// A single-node broker with a temporary data directory. Dropping it kills the process.
pub(crate) struct KafkaBroker {
    jars: PathBuf,
    directory: TempDir,
    pub(crate) address: SocketAddr,
    process: Option<Child>,
}

impl KafkaBroker {
    /// Starts a broker and waits until it responds.
    pub(crate) fn start() -> KafkaBroker {
        let jars = super::installed("kafka-broker");
        let directory = tempfile::tempdir().expect("cannot create a temporary directory");
        let address = free_address();
        let controller = free_address();
        let data = directory.path().join("data");
        let properties = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@{controller}\n\
             listeners=PLAINTEXT://{address},CONTROLLER://{controller}\n\
             advertised.listeners=PLAINTEXT://{address}\ncontroller.listener.names=CONTROLLER\n\
             inter.broker.listener.name=PLAINTEXT\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
             log.dirs={}\noffsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n\
             transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
             transaction.state.log.num.partitions=1\ngroup.initial.rebalance.delay.ms=0\n\
             auto.create.topics.enable=false\nlog.cleaner.backoff.ms=200\n\
             log.cleaner.dedupe.buffer.size=2097152\n",
            data.display()
        );

        fs::write(directory.path().join("server.properties"), properties)
            .expect("cannot write the broker configuration");

        let mut broker = KafkaBroker { jars, directory, address, process: None };
        let mut format = broker.java();
        format.args(["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c"]);
        programs::run(format.arg(broker.directory.path().join("server.properties")));
        broker.restart();

        broker
    }

    fn java(&self) -> Command {
        let mut command = Command::new("java");
        command
            .args(super::SHORT_LIVED_JVM)
            .args(["-Xmx512m", "-cp"])
            .arg(format!("{}/*", self.jars.display()));
        command.current_dir(self.directory.path()).stdin(Stdio::null());
        command
    }

    /// Starts the broker on its existing data and waits until it responds.
    pub(crate) fn restart(&mut self) {
        assert!(self.process.is_none(), "the broker is already running");

        let log = self.directory.path().join("log");
        let log =
            fs::OpenOptions::new().create(true).append(true).open(log).expect("cannot open the broker log");
        let mut command = self.java();
        command.arg("kafka.Kafka").arg(self.directory.path().join("server.properties"));
        command.stdout(log.try_clone().expect("cannot duplicate the log file handle")).stderr(log);
        self.process = Some(command.spawn().expect("cannot start the broker"));

        let consumer = self.consumer(&[]);
        let metadata = wait::until(|| consumer.fetch_metadata(None, Duration::from_secs(1)).ok());
        assert!(metadata.is_some(), "the broker did not respond:\n{}", self.log());
    }

    /// Kills the broker with SIGKILL.
    pub(crate) fn kill(&mut self) {
        let mut process = self.process.take().expect("the broker is not running");
        process.kill().expect("cannot kill the broker");
        process.wait().expect("cannot wait for the broker");
    }

    /// Creates a consumer that does not commit offsets. `properties` override the defaults.
    pub(crate) fn consumer(&self, properties: &[(&str, &str)]) -> BaseConsumer {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.address.to_string()).set("group.id", "test");
        config.set("enable.auto.commit", "false").set("enable.partition.eof", "true");
        for (property, value) in properties {
            config.set(*property, *value);
        }

        config.create().expect("cannot create a consumer")
    }

    /// Runs requests with an admin client.
    pub(crate) fn administer<T>(
        &self,
        requests: impl AsyncFnOnce(&AdminClient<DefaultClientContext>) -> T,
    ) -> T {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.address.to_string());
        let admin = config.create().expect("cannot create an admin client");

        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("cannot create a runtime");
        runtime.block_on(requests(&admin))
    }

    /// Creates a topic with the given configuration properties.
    pub(crate) fn create_topic(&self, name: &str, partitions: i32, properties: &[(&str, &str)]) {
        let mut topic = NewTopic::new(name, partitions, TopicReplication::Fixed(1));
        for (property, value) in properties {
            topic = topic.set(property, value);
        }

        let results =
            self.administer(async |admin| admin.create_topics([&topic], &AdminOptions::new()).await);
        results.expect("the admin request failed")[0].as_ref().expect("cannot create the topic");
    }

    /// Returns the broker's stdout and stderr.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }
}

impl Drop for KafkaBroker {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }

        if std::thread::panicking() {
            let log = self.log();
            let tail: Vec<&str> = log.lines().rev().take(30).collect();
            eprintln!("the broker's log ends with:");
            for line in tail.iter().rev() {
                eprintln!("{line}");
            }
        }
    }
}
