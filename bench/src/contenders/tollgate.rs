//! The Tollgate contender: runs the server binary and controls it through its CLI and client ports.

use super::{
    Concurrency, Contender, Options,
    process::{Server, find_binary, free_port},
};
use crate::{
    clock,
    load::open_loop::Schedule,
    transit::{
        population::{Card, FARE_CENTS, Population, STATIONS, Station},
        reference::Outcome,
    },
    wire::{
        Codec,
        http::{HttpCodec, post},
        volt::{Parameter, VoltCodec, call_reply, encode_call, login_reply, login_request},
    },
};
use anyhow::{Context, bail, ensure};
use std::{
    fmt::Write as _,
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use tempfile::TempDir;

/// Number of calls per pipelined batch while loading.
const LOAD_BATCH: usize = 2_000;

/// Startup timeout, including recovery.
pub(crate) const START_LIMIT: Duration = Duration::from_secs(120);

/// The kind of measurement that a node is configured for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Throughput and latency measurements, with the default snapshot settings.
    Speed,
    /// Measurements of stored state, with automatic snapshots disabled.
    State,
}

/// A `snapshot.log_bytes` threshold that no benchmark reaches.
const UNREACHABLE_LOG_BYTES: u64 = 1 << 40;

/// A Tollgate server process with a temporary data directory.
pub(crate) struct Tollgate {
    // Fields drop in order, so the server stops before its directory is deleted.
    server: Server,
    directory: TempDir,
    binary: PathBuf,
    volt: SocketAddr,
    http: SocketAddr,
    kafka: SocketAddr,
    durability: &'static str,
    version: String,
    /// Environment variables for the next restart.
    pub(crate) environment: Vec<(&'static str, PathBuf)>,
}

impl Tollgate {
    /// Number of connections for background tap load.
    pub(crate) const CONNECTIONS: usize = 4;

    /// Starts a node on a fresh data directory. `durability` is "sync" or "async".
    pub(crate) fn start(
        options: &Options,
        durability: &'static str,
        purpose: Purpose,
    ) -> anyhow::Result<Self> {
        let Some(binary) = find_binary(std::slice::from_ref(&options.tollgate_binary)) else {
            let path = options.tollgate_binary.display();
            bail!("{path} not found; run `cargo build --release` or pass --tollgate");
        };

        let version = Command::new(&binary).arg("-V").output().context("reading the Tollgate version")?;
        let version = String::from_utf8_lossy(&version.stdout).trim().to_owned();

        let directory = tempfile::Builder::new().prefix("bench-tollgate-").tempdir_in(&options.directory)?;
        let volt = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        let http = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        let kafka = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));

        let mut config = String::new();
        writeln!(config, "data_dir = {:?}", directory.path().join("data"))?;
        if let Some(partitions) = options.partitions {
            writeln!(config, "partitions = {partitions}")?;
        }
        if let Some(executors) = options.executors {
            writeln!(config, "executors = {executors}")?;
        }

        writeln!(config, "durability = {durability:?}\n\n[listen]\nvolt = \"{volt}\"\nhttp = \"{http}\"")?;
        writeln!(config, "kafka = \"{kafka}\"")?;
        writeln!(config, "\n[kafka]\nauto_create_topics = true\ntopic_partitions = 8")?;
        if purpose == Purpose::State {
            writeln!(config, "\n[snapshot]\nlog_bytes = {UNREACHABLE_LOG_BYTES}")?;
        }

        std::fs::write(directory.path().join("tollgate.toml"), config)?;
        let server = launch(&binary, directory.path(), volt, &[])?;
        Ok(Self {
            server,
            directory,
            binary,
            volt,
            http,
            kafka,
            durability,
            version,
            environment: Vec::new(),
        })
    }

    /// Restarts the node on the same data directory. The previous process must have exited.
    pub(crate) fn restart(&mut self) -> anyhow::Result<()> {
        self.server = launch(&self.binary, self.directory.path(), self.volt, &self.environment)?;
        Ok(())
    }

    /// Shuts the node down gracefully with SIGTERM.
    pub(crate) fn stop(&mut self) {
        self.server.stop(libc::SIGTERM);
    }

    /// Appends `lines` to the configuration file. They take effect at the next restart.
    pub(crate) fn configure(&self, lines: &str) -> anyhow::Result<()> {
        let path = self.directory.path().join("tollgate.toml");
        let file = std::fs::OpenOptions::new().append(true).open(&path);
        file.and_then(|mut file| file.write_all(lines.as_bytes()))
            .with_context(|| format!("writing to {}", path.display()))
    }

    /// Initializes a new cluster with this node as its first member.
    pub(crate) fn init_cluster(&self) -> anyhow::Result<()> {
        super::process::run(
            Command::new(&self.binary).args(["cluster", "init"]).current_dir(self.directory.path()),
        )
        .map(drop)
    }

    /// Recreates the data directory from the newest backup at `location`.
    pub(crate) fn restore(&self, location: &str) -> anyhow::Result<()> {
        let mut command = Command::new(&self.binary);
        super::process::run(command.args(["restore", location, "--data-dir"]).arg(self.data_dir())).map(drop)
    }

    /// Drains the node as the Helm chart's `preStop` hook does. `wait` is the delay after the handover.
    pub(crate) fn drain(&self, wait: &str) -> anyhow::Result<()> {
        let mut command = Command::new(&self.binary);
        command.args(["cluster", "drain", "--wait", wait, "--url"]).arg(self.http.to_string());
        super::process::run(&mut command).map(drop)
    }

    pub(crate) fn signal(&mut self, signal: i32) {
        self.server.signal(signal);
    }

    /// Simulates a crash with SIGKILL.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        self.server.kill()
    }

    /// Executes a SQL statement.
    pub(crate) fn sql(&self, statement: &str) -> anyhow::Result<()> {
        let mut loader = Loader::new(self.connect()?);
        loader.call("@AdHoc", &[Parameter::Text(statement)])?;
        loader.finish()
    }

    /// Calls the multi-partition procedure defined by `TRANSFER` at a fixed rate.
    pub(crate) fn transfer(&self, per_second: f64, seconds: f64) -> anyhow::Result<()> {
        let mut loader = Loader::new(self.connect()?);
        let schedule = Schedule::new(clock::now_ns(), per_second);
        for call in 0..(per_second * seconds) as u64 {
            clock::pause(Duration::from_nanos(schedule.intended_ns(call).saturating_sub(clock::now_ns())));
            let cards = [1, 2].map(|party| Parameter::Integer((call % 500 * 2 + party) as i32));
            loader.call("Transfer", &cards)?;
            loader.socket.write_all(&std::mem::take(&mut loader.out))?;
        }

        loader.finish()
    }

    /// Posts JSON to the HTTP port and fails unless the status is 2xx.
    ///
    /// This does not use `Connection`, because allocating its large buffers causes page faults on new huge
    /// pages. Creating ten of them can stall a load generator that runs at the same time for 50 ms.
    pub(crate) fn post(&self, path: &str, body: &str) -> anyhow::Result<()> {
        self.post_for_body(path, body).map(drop)
    }

    /// Like [`Tollgate::post`], but returns the body of the response.
    pub(crate) fn post_for_body(&self, path: &str, body: &str) -> anyhow::Result<Vec<u8>> {
        let mut socket = TcpStream::connect(self.http)?;
        let mut response = Vec::new();
        let mut chunk = [0; 4096];
        socket.set_read_timeout(Some(Duration::from_secs(60)))?;
        socket.write_all(&post(path, body))?;

        loop {
            let bytes = socket.read(&mut chunk)?;
            ensure!(bytes > 0, "{path}: the node closed the connection");

            response.extend_from_slice(&chunk[..bytes]);
            if let Some((_, reply)) = HttpCodec.decode_reply(&response)? {
                ensure!(
                    reply.outcome != Outcome::Failed,
                    "{path}: {}",
                    String::from_utf8_lossy(reply.message)
                );
                return Ok(reply.message.to_vec());
            }
        }
    }

    /// Returns the longest pause that the node logged for its last schema change, in milliseconds.
    pub(crate) fn schema_hold_ms(&self) -> anyhow::Result<f64> {
        let log = self.server.output();
        let (_, after) =
            log.rsplit_once("longest_hold_us=").context("no schema change found in the server log")?;
        let number = after.split_whitespace().next().unwrap_or_default();
        let microseconds: f64 = number.parse().with_context(|| format!("longest_hold_us={number}"))?;
        Ok(microseconds / 1e3)
    }

    /// Returns the last lines of the server's log.
    pub(crate) fn log_tail(&self) -> String {
        self.server.log_tail()
    }

    /// Deploys the pack in `directory`.
    pub(crate) fn deploy(&self, directory: &Path) -> anyhow::Result<()> {
        self.rules(&["deploy", "--force", "--skip-tests"], directory).map(drop)
    }

    /// Runs `tollgate rules` and returns its JSON output. `target` is a directory, a file or a pack name.
    pub(crate) fn rules(&self, args: &[&str], target: impl AsRef<Path>) -> anyhow::Result<serde_json::Value> {
        let mut command = Command::new(&self.binary);
        command.arg("rules").args(args).arg(target.as_ref()).args([
            "--json",
            "--url",
            &self.http.to_string(),
        ]);

        let output = command.output().context("starting tollgate rules")?;
        let response = String::from_utf8_lossy(&output.stdout);
        let error = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(output.status.success(), "tollgate rules {}: {error}{response}", args[0]);
        Ok(serde_json::from_str(&response)?)
    }

    pub(crate) fn http(&self) -> SocketAddr {
        self.http
    }

    pub(crate) fn kafka(&self) -> SocketAddr {
        self.kafka
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }
}

fn launch(
    binary: &Path,
    directory: &Path,
    volt: SocketAddr,
    environment: &[(&str, PathBuf)],
) -> anyhow::Result<Server> {
    let mut command = Command::new(binary);
    command.envs(environment.iter().cloned());
    command.arg("serve").arg("--config").arg(directory.join("tollgate.toml"));

    let mut server = Server::start(&mut command, &directory.join("tollgate.log"))?;
    server.wait_for_port(volt, START_LIMIT)?;
    Ok(server)
}

impl Contender for Tollgate {
    fn version(&self) -> String {
        format!("{}, durability {}", self.version, self.durability)
    }

    fn concurrency(&self) -> Concurrency {
        Concurrency { connections: 1, window: 16_384 }
    }

    fn load(&mut self, population: Population) -> anyhow::Result<()> {
        let mut loader = Loader::new(self.connect()?);
        for (number, station) in STATIONS.iter().enumerate() {
            let parameters = station_row(station);
            if number == 0 {
                loader.first_call("stations.insert", &parameters)?;
            } else {
                loader.call("stations.insert", &parameters)?;
            }
        }

        for card in population.all_cards() {
            load_card(&mut loader, &card)?;
        }

        loader.finish()
    }

    fn connect(&self) -> anyhow::Result<TcpStream> {
        connect(self.volt)
    }

    fn codec(&self) -> Box<dyn Codec> {
        Box::new(VoltCodec::new())
    }

    fn process_id(&self) -> u32 {
        self.server.id()
    }
}

/// Connects to a VoltDB port and logs in anonymously.
pub(crate) fn connect(address: SocketAddr) -> anyhow::Result<TcpStream> {
    let mut socket = TcpStream::connect(address).context("connecting to Tollgate")?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(START_LIMIT))?;
    socket.write_all(&login_request()).context("logging in")?;

    let mut input = [0u8; 4096];
    let mut filled = 0;
    loop {
        match socket.read(&mut input[filled..]).context("logging in")? {
            0 => bail!("Tollgate closed the connection during the login"),
            count => filled += count,
        }

        if login_reply(&input[..filled])?.is_some() {
            socket.set_read_timeout(None)?;
            return Ok(socket);
        }
    }
}

/// DDL of a procedure that moves one cent from the first card to the second.
pub(crate) const TRANSFER: &str = "CREATE PROCEDURE Transfer AS BEGIN \
    UPDATE cards SET balance = balance - 1 WHERE card_id = ?; \
    UPDATE cards SET balance = balance + 1 WHERE card_id = ?; END";

fn station_row(station: &Station) -> [Parameter<'_>; 4] {
    [
        Parameter::SmallInt(station.id as i16),
        Parameter::Text(station.name),
        Parameter::SmallInt(FARE_CENTS as i16),
        Parameter::Integer(station.weight),
    ]
}

fn load_card(loader: &mut Loader, card: &Card) -> anyhow::Result<()> {
    let name = card.name();
    let phone = card.phone();
    let email = card.email();
    let parameters = [
        Parameter::Integer(card.id),
        Parameter::TinyInt(i8::from(card.enabled)),
        Parameter::TinyInt(i8::from(card.unlimited)),
        Parameter::Integer(card.balance_cents),
        Parameter::Timestamp(card.expires_ms.map(|expires_ms| expires_ms * 1000)),
        Parameter::Text(&name),
        Parameter::Text(&phone),
        Parameter::Text(&email),
        Parameter::TinyInt(card.notify as i8),
    ];

    loader.call("cards.insert", &parameters)
}

/// A client that pipelines calls and checks that each one succeeds.
struct Loader {
    socket: TcpStream,
    out: Vec<u8>,
    input: Vec<u8>,
    filled: usize,
    waiting: usize,
}

impl Loader {
    fn new(socket: TcpStream) -> Self {
        Self { socket, out: Vec::new(), input: vec![0; 256 * 1024], filled: 0, waiting: 0 }
    }

    fn call(&mut self, procedure: &str, parameters: &[Parameter<'_>]) -> anyhow::Result<()> {
        encode_call(procedure, 1, parameters, &mut self.out);
        self.waiting += 1;
        if self.waiting == LOAD_BATCH { self.finish() } else { Ok(()) }
    }

    /// Retries a call until it succeeds, because a new node rejects calls until its partitions have leaders.
    fn first_call(&mut self, procedure: &str, parameters: &[Parameter<'_>]) -> anyhow::Result<()> {
        let mut result = Ok(());
        clock::wait_until(START_LIMIT, || {
            result = self.call(procedure, parameters).and_then(|()| self.finish());
            result.is_ok()
        });
        result
    }

    /// Sends the queued calls and reads every reply. Returns the error of the first failed call, if any.
    fn finish(&mut self) -> anyhow::Result<()> {
        self.socket.write_all(&self.out).context("loading Tollgate")?;
        self.out.clear();
        let mut first_error = None;
        while self.waiting > 0 {
            match self.socket.read(&mut self.input[self.filled..]).context("loading Tollgate")? {
                0 => bail!("Tollgate closed the connection during loading"),
                count => self.filled += count,
            }

            let mut offset = 0;
            while let Some((used, result)) = call_reply(&self.input[offset..self.filled])? {
                first_error = first_error.or(result.err());
                offset += used;
                self.waiting -= 1;
            }

            self.input.copy_within(offset..self.filled, 0);
            self.filled -= offset;
        }

        first_error.map_or(Ok(()), |text| Err(anyhow::Error::msg(text).context("loading Tollgate")))
    }
}
