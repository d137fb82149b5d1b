//! Runs Apache Kafka brokers as child processes that tests can kill and restart on the same data. `cargo
//! xtask tools` installs their jars.

use super::Link;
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

/// The options of a Kafka cluster.
pub(crate) struct BrokerSettings {
    /// The directory of the broker's jars.
    pub(crate) release: &'static str,
    /// The security protocol of the listener `OUTER`, which a [`Link`] leads to.
    pub(crate) protocol: &'static str,
    /// Further lines of `server.properties`.
    pub(crate) properties: String,
    pub(crate) java_options: Vec<String>,
    /// Further arguments for formatting the storage, such as SCRAM users.
    pub(crate) format_arguments: Vec<String>,
}

impl Default for BrokerSettings {
    fn default() -> BrokerSettings {
        BrokerSettings {
            release: "kafka-broker",
            protocol: "PLAINTEXT",
            properties: String::new(),
            java_options: Vec::new(),
            format_arguments: Vec::new(),
        }
    }
}

impl BrokerSettings {
    /// Returns the settings of brokers that fail during transactions. The latest release can leave those open
    /// for good (KAFKA-20734).
    pub(crate) fn crash_safe() -> BrokerSettings {
        BrokerSettings { release: "kafka-broker-4.2.2", ..BrokerSettings::default() }
    }
}

/// A broker that is also a controller, with a temporary data directory. Dropping it kills the process.
pub(crate) struct KafkaBroker {
    directory: TempDir,
    release: &'static str,
    java_options: Vec<String>,
    /// The listener without security, which the other brokers use too.
    pub(crate) address: SocketAddr,
    pub(crate) link: Link,
    process: Option<Child>,
}

impl KafkaBroker {
    /// Starts a single broker and waits until it responds.
    pub(crate) fn start() -> KafkaBroker {
        KafkaBroker::start_cluster(1, &BrokerSettings::default()).remove(0)
    }

    /// Starts a single broker with [`BrokerSettings::crash_safe`].
    pub(crate) fn start_crash_safe() -> KafkaBroker {
        KafkaBroker::start_cluster(1, &BrokerSettings::crash_safe()).remove(0)
    }

    /// Starts brokers whose IDs are their indexes, and waits until they all respond.
    pub(crate) fn start_cluster(count: usize, settings: &BrokerSettings) -> Vec<KafkaBroker> {
        let controllers = Vec::from_iter((0..count).map(|_| free_address()));
        let mut brokers =
            Vec::from_iter((0..count).map(|id| KafkaBroker::format(id, &controllers, settings)));

        brokers.iter_mut().for_each(KafkaBroker::spawn);
        brokers.iter().for_each(|broker| broker.wait_for_brokers(count));
        brokers
    }

    fn format(id: usize, controllers: &[SocketAddr], settings: &BrokerSettings) -> KafkaBroker {
        let directory = tempfile::tempdir().expect("cannot create a temporary directory");
        let address = free_address();
        let outer = free_address();
        let link = Link::start(outer);

        let voters =
            Vec::from_iter(controllers.iter().enumerate().map(|(id, address)| format!("{id}@{address}")));
        let properties = format!(
            "process.roles=broker,controller\nnode.id={id}\ncontroller.quorum.voters={voters}\n\
             listeners=PLAINTEXT://{address},OUTER://{outer},CONTROLLER://{controller}\n\
             advertised.listeners=PLAINTEXT://{address},OUTER://{linked}\n\
             controller.listener.names=CONTROLLER\ninter.broker.listener.name=PLAINTEXT\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,OUTER:{protocol}\n\
             log.dirs={data}\noffsets.topic.replication.factor={count}\noffsets.topic.num.partitions=1\n\
             transaction.state.log.replication.factor={count}\ntransaction.state.log.min.isr={majority}\n\
             transaction.state.log.num.partitions={count}\ngroup.initial.rebalance.delay.ms=0\n\
             auto.create.topics.enable=false\nlog.cleaner.backoff.ms=200\n\
             log.cleaner.dedupe.buffer.size=2097152\ninitial.broker.registration.timeout.ms=180000\n{further}",
            voters = voters.join(","),
            controller = controllers[id],
            linked = link.address,
            protocol = settings.protocol,
            data = directory.path().join("data").display(),
            count = controllers.len(),
            majority = controllers.len() / 2 + 1,
            further = settings.properties,
        );
        fs::write(directory.path().join("server.properties"), properties)
            .expect("cannot write the broker configuration");

        let java_options = settings.java_options.clone();
        let release = settings.release;
        let broker = KafkaBroker { directory, release, java_options, address, link, process: None };
        let mut format = broker.java("kafka.tools.StorageTool");
        format.args(["format", "-t", CLUSTER_ID, "-c", "server.properties"]);
        programs::run(format.args(&settings.format_arguments));
        broker
    }

    fn java(&self, class: &str) -> Command {
        let mut command = Command::new("java");
        command.args(super::SHORT_LIVED_JVM).args(&self.java_options);
        command.args(["-Xmx512m", "-cp"]).arg(super::installed(self.release).join("*")).arg(class);
        command.current_dir(self.directory.path()).stdin(Stdio::null());
        command
    }

    /// Starts the broker on its existing data and waits until it responds.
    pub(crate) fn restart(&mut self) {
        self.spawn();
        self.wait_for_brokers(0);
    }

    fn spawn(&mut self) {
        assert!(self.process.is_none(), "the broker is already running");

        let log = self.directory.path().join("log");
        let log =
            fs::OpenOptions::new().create(true).append(true).open(log).expect("cannot open the broker log");
        let mut command = self.java("kafka.Kafka");
        command.arg("server.properties");
        command.stdout(log.try_clone().expect("cannot duplicate the log file handle")).stderr(log);
        self.process = Some(command.spawn().expect("cannot start the broker"));
    }

    /// Waits until the broker responds, and knows at least `count` live brokers.
    fn wait_for_brokers(&self, count: usize) {
        let consumer = self.consumer(&[]);
        let brokers = || consumer.fetch_metadata(None, Duration::from_secs(1)).map(|all| all.brokers().len());
        let is_ready = wait::until_true(|| brokers().is_ok_and(|brokers| brokers >= count));
        assert!(is_ready.is_some(), "the broker did not respond:\n{}", self.log());
    }

    /// Runs one of Kafka's command-line tools, such as `AclCommand`, against this broker.
    pub(crate) fn run_tool(&self, name: &str, arguments: &[&str]) -> String {
        let mut tool = self.java(&format!("org.apache.kafka.tools.{name}"));
        programs::run(tool.args(["--bootstrap-server", &self.address.to_string()]).args(arguments))
    }

    /// Returns the first log segment of a partition.
    pub(crate) fn segment(&self, topic: &str, partition: i32) -> PathBuf {
        self.directory.path().join(format!("data/{topic}-{partition}/{:020}.log", 0))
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
        self.create_replicated_topic(name, partitions, TopicReplication::Fixed(1), properties);
    }

    pub(crate) fn create_replicated_topic(
        &self,
        name: &str,
        partitions: i32,
        replication: TopicReplication<'_>,
        properties: &[(&str, &str)],
    ) {
        let mut topic = NewTopic::new(name, partitions, replication);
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
