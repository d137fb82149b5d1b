//! Tollgate itself, started from its binary as a user would start it. The command line, the configuration
//! keys and the addresses stand in this module and nowhere else in bench.

use super::{
    Contender, Options, Shape,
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

/// Calls sent before their replies are read while loading.
const LOAD_BATCH: usize = 2_000;

/// How long a start may take, recovery included.
pub(crate) const START_LIMIT: Duration = Duration::from_secs(120);

/// What a node is started for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To have its speed measured, with the default settings.
    Speed,
    /// To have its state measured: it takes snapshots only when asked.
    State,
}

/// Log growth that no measurement reaches.
const NEVER_LOG_BYTES: u64 = 1 << 40;

pub(crate) struct Tollgate {
    // Dropped in this order: the server first, then the directory it writes to.
    server: Server,
    directory: TempDir,
    binary: PathBuf,
    volt: SocketAddr,
    http: SocketAddr,
    kafka: SocketAddr,
    durability: &'static str,
    version: String,
    /// For the next start.
    pub(crate) environment: Vec<(&'static str, PathBuf)>,
}

impl Tollgate {
    /// For taps that go on beside something else that is measured.
    pub(crate) const CONNECTIONS: usize = 4;

    /// Starts a node on a fresh data directory. `durability` is "sync" or "async".
    pub(crate) fn start(
        options: &Options,
        durability: &'static str,
        purpose: Purpose,
    ) -> anyhow::Result<Self> {
        let Some(binary) = find_binary(std::slice::from_ref(&options.tollgate_binary)) else {
            let path = options.tollgate_binary.display();
            bail!("{path} is missing: run `cargo build --profile dist --features full` or use --tollgate");
        };
        let version =
            Command::new(&binary).arg("--version").output().context("asking for Tollgate's version")?;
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
            writeln!(config, "\n[snapshot]\nlog_bytes = {NEVER_LOG_BYTES}")?;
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

    /// Starts the node again on the same directory; the old process must have ended.
    pub(crate) fn restart(&mut self) -> anyhow::Result<()> {
        self.server = launch(&self.binary, self.directory.path(), self.volt, &self.environment)?;
        Ok(())
    }

    /// Ends the node as an operator would.
    pub(crate) fn stop(&mut self) {
        self.server.stop(libc::SIGTERM);
    }

    /// Puts these lines behind the configuration: for the next start.
    pub(crate) fn configure(&self, lines: &str) -> anyhow::Result<()> {
        let path = self.directory.path().join("tollgate.toml");
        let file = std::fs::OpenOptions::new().append(true).open(&path);
        file.and_then(|mut file| file.write_all(lines.as_bytes()))
            .with_context(|| format!("writing to {}", path.display()))
    }

    /// Makes the node the first of a cluster.
    pub(crate) fn found_cluster(&self) -> anyhow::Result<()> {
        super::process::run(
            Command::new(&self.binary).args(["cluster", "init"]).current_dir(self.directory.path()),
        )
        .map(drop)
    }

    /// Makes its data directory anew from the newest backup at a place.
    pub(crate) fn restore(&self, place: &str) -> anyhow::Result<()> {
        let mut command = Command::new(&self.binary);
        super::process::run(command.args(["restore", place, "--data-dir"]).arg(self.data_dir())).map(drop)
    }

    /// The chart's `preStop`: ends `wait` after the node has handed over.
    pub(crate) fn drain(&self, wait: &str) -> anyhow::Result<()> {
        let mut command = Command::new(&self.binary);
        command.args(["cluster", "drain", "--wait", wait, "--http"]).arg(self.http.to_string());
        super::process::run(&mut command).map(drop)
    }

    pub(crate) fn signal(&mut self, signal: i32) {
        self.server.signal(signal);
    }

    /// Ends the node as a crash would.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        self.server.kill()
    }

    /// Carries out a statement of SQL.
    pub(crate) fn sql(&self, statement: &str) -> anyhow::Result<()> {
        let mut loader = Loader::new(self.connect()?);
        loader.call("@AdHoc", &[Parameter::Text(statement)])?;
        loader.finish()
    }

    /// Moves cents between cards by [`TRANSFER`], each time in a transaction over all partitions.
    pub(crate) fn transfer(&self, per_second: f64, seconds: f64) -> anyhow::Result<()> {
        let (mut loader, schedule) =
            (Loader::new(self.connect()?), Schedule::new(clock::now_ns(), per_second));
        for call in 0..(per_second * seconds) as u64 {
            clock::pause(Duration::from_nanos(schedule.intended_ns(call).saturating_sub(clock::now_ns())));
            let cards = [1, 2].map(|party| Parameter::Integer((call % 500 * 2 + party) as i32));
            loader.call("Transfer", &cards)?;
            loader.socket.write_all(&std::mem::take(&mut loader.out))?;
        }
        loader.finish()
    }

    /// Sends JSON to a path of the HTTP port, which has to accept it. It takes little memory: a load
    /// generator's buffers are fresh huge pages, and ten of them stop a generator beside it for 50 ms.
    pub(crate) fn post(&self, path: &str, body: &str) -> anyhow::Result<()> {
        let (mut socket, mut answer, mut piece) = (TcpStream::connect(self.http)?, Vec::new(), [0; 4096]);
        socket.set_read_timeout(Some(Duration::from_secs(60)))?;
        socket.write_all(&post(path, body))?;
        loop {
            let bytes = socket.read(&mut piece)?;
            ensure!(bytes > 0, "{path}: the node closed the connection");
            answer.extend_from_slice(&piece[..bytes]);
            if let Some((_, reply)) = HttpCodec.decode_reply(&answer)? {
                ensure!(
                    reply.outcome != Outcome::Failed,
                    "{path}: {}",
                    String::from_utf8_lossy(reply.message)
                );
                return Ok(());
            }
        }
    }

    /// The longest that the last schema change has held up calls, in ms, by the node's own log.
    pub(crate) fn schema_hold_ms(&self) -> anyhow::Result<f64> {
        let log = self.server.output();
        let (_, after) = log.rsplit_once("longest_hold_us=").context("the log tells of no schema change")?;
        let number = after.split_whitespace().next().unwrap_or_default();
        let microseconds: f64 = number.parse().with_context(|| format!("longest_hold_us={number}"))?;
        Ok(microseconds / 1e3)
    }

    /// The end of its log.
    pub(crate) fn last_words(&self) -> String {
        self.server.last_words()
    }

    /// Puts the pack of rules in a folder in force.
    pub(crate) fn deploy(&self, folder: &Path) -> anyhow::Result<()> {
        self.rules(&["deploy", "--force"], folder).map(drop)
    }

    /// What `tollgate rules` answers. `last`: a folder, a file, or a pack's name.
    pub(crate) fn rules(&self, words: &[&str], last: impl AsRef<Path>) -> anyhow::Result<serde_json::Value> {
        let mut command = Command::new(&self.binary);
        command.arg("rules").args(words).arg(last.as_ref()).args([
            "--json",
            "--http",
            &self.http.to_string(),
        ]);
        let output = command.output().context("starting tollgate rules")?;
        let [answer, error] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        anyhow::ensure!(output.status.success(), "tollgate rules {}: {error}{answer}", words[0]);
        Ok(serde_json::from_str(&answer)?)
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

    fn shape(&self) -> Shape {
        Shape { connections: 1, window: 16_384 }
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

/// A connection that has logged in.
pub(crate) fn connect(address: SocketAddr) -> anyhow::Result<TcpStream> {
    let mut socket = TcpStream::connect(address).context("connecting to Tollgate")?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(START_LIMIT))?;
    socket.write_all(&login_request()).context("logging in")?;
    let (mut input, mut filled) = ([0u8; 4096], 0);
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

/// Takes the card that pays, then the one that gets the cent.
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
    let (name, phone, email) = (card.name(), card.phone(), card.email());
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

/// Pipelines calls and checks that each one succeeded.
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

    /// A node that has just started refuses until its partitions have leaders: calls until it does not.
    fn first_call(&mut self, procedure: &str, parameters: &[Parameter<'_>]) -> anyhow::Result<()> {
        let mut result = Ok(());
        clock::wait_until(START_LIMIT, || {
            result = self.call(procedure, parameters).and_then(|()| self.finish());
            result.is_ok()
        });
        result
    }

    /// Sends what is queued and reads every reply; the error is that of the first call that failed.
    fn finish(&mut self) -> anyhow::Result<()> {
        self.socket.write_all(&self.out).context("loading Tollgate")?;
        self.out.clear();
        let mut first_error = None;
        while self.waiting > 0 {
            match self.socket.read(&mut self.input[self.filled..]).context("loading Tollgate")? {
                0 => bail!("Tollgate closed the connection while it was loaded"),
                count => self.filled += count,
            }
            let mut at = 0;
            while let Some((used, result)) = call_reply(&self.input[at..self.filled])? {
                first_error = first_error.or(result.err());
                at += used;
                self.waiting -= 1;
            }
            self.input.copy_within(at..self.filled, 0);
            self.filled -= at;
        }
        first_error.map_or(Ok(()), |text| Err(anyhow::Error::msg(text).context("loading Tollgate")))
    }
}
