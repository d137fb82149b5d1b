//! Starts the Aeron node and its Java client, and runs load phases through the client.

use std::fs;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::net::UdpSocket;
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use serde::Deserialize;
use tempfile::TempDir;

use super::messages::{self, RESPONSE_BYTES};
use crate::java::Classes;
use crate::load::open_loop::TICK_NS;
use crate::load::tally::Tally;
use crate::wire::Reply;

const SOURCES: [(&str, &str); 3] = [
    ("Client.java", include_str!("Client.java")),
    ("Node.java", include_str!("Node.java")),
    ("TransitService.java", include_str!("TransitService.java")),
];

/// The load pattern of a phase: a closed loop or an open loop.
#[derive(Clone, Copy)]
pub(super) enum Pace {
    Closed { window: usize, seconds: f64 },
    Open { calls_per_s: f64 },
}

/// The summary that the client prints after each phase.
#[derive(Deserialize)]
pub(super) struct Phase {
    pub(super) calls: u64,
    pub(super) elapsed_ns: f64,
    /// CPU time of the client.
    pub(super) client_ns: f64,
    /// CPU time of the node.
    pub(super) node_ns: f64,
    /// Maximum generator lag (open loop only).
    pub(super) late_ns: f64,
    /// Maximum number of calls in flight (open loop only).
    pub(super) max_in_flight: u64,
    #[serde(skip, default = "Tally::new")]
    pub(super) tally: Tally,
}

/// A JVM process that is killed on drop. The JVM also exits when its stdin closes, so it does not keep
/// running if `bench` itself is killed.
struct Jvm(Child);

impl Drop for Jvm {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A running Aeron node and its client.
pub(super) struct Cluster {
    pub(super) version: String,
    client: Jvm,
    node: Jvm,
    /// In-memory directory for Aeron's buffers and the client's files, so that only the node uses the disk.
    shared_memory: TempDir,
    _data: TempDir,
    _classes: Classes,
}

impl Cluster {
    pub(super) fn start() -> anyhow::Result<Self> {
        let classes = Classes::compile("aeron", include_str!("pom.xml"), &SOURCES)?;
        let data = TempDir::with_prefix("bench-aeron-")?;
        let shared_memory = TempDir::with_prefix_in("bench-aeron-", "/dev/shm")?;
        let options = data.path().join("jvm.options");
        fs::write(&options, include_str!("jvm.options"))?;

        let overrides = std::env::var("BENCH_AERON_OPTIONS").unwrap_or_default();
        let start = |class: &str, directory: &TempDir, properties: &[String], output: Stdio| {
            let mut java = Command::new("java");
            java.arg(format!("@{}", options.display())).args(properties).args(overrides.split_whitespace());
            java.arg(format!("-Daeron.dir={}", shared_memory.path().join(class).display()));
            java.args(["-cp", &classes.class_path, class]).current_dir(directory);
            java.stdin(Stdio::piped()).stdout(output).spawn().map(Jvm).context("starting java")
        };

        let endpoints = member_endpoints()?;
        let members = format!("-Daeron.cluster.members=0,{}", endpoints.join(","));
        let node = start("peers.Node", &data, &[members], std::io::stderr().into())?;
        let properties = [
            format!("-Daeron.cluster.ingress.endpoints=0={}", endpoints[0]),
            "-Daeron.cluster.egress.channel=aeron:udp?term-length=8m|endpoint=127.0.0.1:0".to_owned(),
            format!("-Dbench.node={}", node.0.id()),
            format!("-Dbench.tick.ns={TICK_NS}"),
        ];

        let client = start("peers.Client", &shared_memory, &properties, Stdio::piped())?;
        let release = classes.version_of("aeron-all")?;
        let version = format!("Aeron Cluster {release}, one node, UDP, file sync level 1 {overrides}");
        let version = version.trim_end().to_owned();
        let mut cluster = Self { version, client, node, shared_memory, _data: data, _classes: classes };

        // Run an empty phase to wait until the client has opened its session.
        cluster.send(std::iter::empty(), Pace::Closed { window: 1, seconds: 0.0 }, &mut |_, _| {})?;
        Ok(cluster)
    }

    pub(super) fn node_id(&self) -> u32 {
        self.node.0.id()
    }

    /// Runs one phase. Messages and responses are exchanged through files, outside the timed interval.
    pub(super) fn send(
        &mut self,
        messages: impl Iterator<Item = Vec<u8>>,
        pace: Pace,
        on_reply: &mut dyn FnMut(u64, &Reply<'_>),
    ) -> anyhow::Result<Phase> {
        let mut file = BufWriter::new(fs::File::create(self.shared_memory.path().join("messages"))?);
        let mut calls = 0;
        for message in messages {
            file.write_all(&message)?;
            calls += 1;
        }
        file.flush()?;

        let input = self.client.0.stdin.as_mut().expect("stdin is piped");
        match pace {
            Pace::Closed { window, seconds } => writeln!(input, "{calls} {window} 0 {seconds}")?,
            Pace::Open { calls_per_s } => writeln!(input, "{calls} {calls} {} Infinity", 1e9 / calls_per_s)?,
        }

        let output = BufReader::new(self.client.0.stdout.as_mut().expect("stdout is piped"));
        let line = output.lines().map_while(Result::ok).find(|line| line.starts_with('{'));
        let mut phase: Phase =
            serde_json::from_str(&line.context("the Aeron client exited; see its error above")?)?;

        let responses = fs::read(self.shared_memory.path().join("answers"))?;
        let mut responses = responses.chunks(RESPONSE_BYTES);
        for call in 0..phase.calls {
            let (reply, latency_ns) =
                responses.next().and_then(messages::decode_response).context("malformed response")?;
            phase.tally.reply(&reply, latency_ns);
            on_reply(call, &reply);
        }

        Ok(phase)
    }
}

/// Returns five free UDP endpoints, for ingress, consensus, log, catch-up and archive.
fn member_endpoints() -> std::io::Result<Vec<String>> {
    let sockets = (0..5).map(|_| UdpSocket::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    sockets.iter().map(|socket| Ok(socket.local_addr()?.to_string())).collect()
}
