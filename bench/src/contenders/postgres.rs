//! The PostgreSQL contender: `ValidateEntry` in PL/pgSQL (`validate_entry.sql`), with `synchronous_commit`
//! enabled, over TCP loopback.

use std::ffi::CString;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use tempfile::TempDir;

use super::process::{Server, find_binary, free_port};
use super::{Concurrency, Contender};
use crate::clock;
use crate::transit::population::{FARE_CENTS, Population, STATIONS};
use crate::wire::Codec;
use crate::wire::postgres::{PostgresCodec, prepare, query, startup, until_ready};

const SCHEMA: &str = include_str!("validate_entry.sql");

/// Name of the database superuser, independent of the operating system user.
const USER: &str = "postgres";

const START_LIMIT: Duration = Duration::from_secs(30);

const CARDS_PER_INSERT: usize = 5_000;

/// Server settings that keep the data in memory, avoid checkpoints during a run, and disable JIT compilation,
/// which does not pay off for short statements.
const SETTINGS: [&str; 9] = [
    "synchronous_commit=on",
    "fsync=on",
    "shared_buffers=2GB",
    "wal_buffers=64MB",
    "max_wal_size=16GB",
    "checkpoint_timeout=15min",
    "max_connections=100",
    "jit=off",
    "unix_socket_directories=",
];

pub(crate) struct Postgres {
    // Fields drop in order, so the server stops before its directory is deleted.
    server: Server,
    _directory: TempDir,
    address: SocketAddr,
    pub(crate) version: String,
}

impl Postgres {
    pub(crate) fn start() -> anyhow::Result<Self> {
        let binary = find_server()?;
        let version =
            Command::new(&binary).arg("--version").output().context("reading the PostgreSQL version")?;
        let version = String::from_utf8_lossy(&version.stdout).trim().to_owned();

        let directory = tempfile::Builder::new().prefix("bench-postgres-").tempdir()?;
        let identity = server_identity()?;
        if let Some((user_id, group_id)) = identity {
            std::os::unix::fs::chown(directory.path(), Some(user_id), Some(group_id))?;
        }

        let data = directory.path().join("data");
        initialize(&binary.with_file_name("initdb"), &data, identity)?;

        let port = free_port()?;
        let mut command = Command::new(&binary);
        as_user(&mut command, identity).current_dir(directory.path()).arg("-D").arg(&data);
        command.arg("-p").arg(port.to_string()).args(["-h", "127.0.0.1"]);
        for setting in SETTINGS {
            command.args(["-c", setting]);
        }

        let mut server = Server::start(&mut command, &directory.path().join("postgres.log"))?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        server.wait_for_port(address, START_LIMIT)?;

        let started = Self { server, _directory: directory, address, version };
        // PostgreSQL opens its port before it accepts sessions.
        if !clock::wait_until(START_LIMIT, || started.session().is_ok()) {
            bail!(
                "PostgreSQL did not accept a session within {START_LIMIT:?}:\n{}",
                started.server.log_tail()
            );
        }

        Ok(started)
    }

    /// Returns the connection URL.
    pub(crate) fn url(&self) -> String {
        format!("postgres://{USER}@{}/{USER}", self.address)
    }

    /// Executes statements in a new session.
    pub(crate) fn execute(&self, sql: &str) -> anyhow::Result<()> {
        exchange(&mut self.session()?, &query(sql))
    }

    /// Opens a session and prepares `sql` in it.
    pub(crate) fn prepared_session(&self, sql: &str) -> anyhow::Result<TcpStream> {
        let mut session = self.session()?;
        exchange(&mut session, &prepare(sql)).context("preparing the call")?;
        Ok(session)
    }

    /// Opens a session without preparing any statement.
    fn session(&self) -> anyhow::Result<TcpStream> {
        let mut socket = TcpStream::connect(self.address).context("connecting to PostgreSQL")?;
        socket.set_nodelay(true)?;
        exchange(&mut socket, &startup(USER, USER)).context("starting a session")?;
        Ok(socket)
    }
}

impl Contender for Postgres {
    fn version(&self) -> String {
        format!("{}, PL/pgSQL function, synchronous_commit on", self.version)
    }

    fn concurrency(&self) -> Concurrency {
        Concurrency { connections: 32, window: 512 }
    }

    fn load(&mut self, population: Population) -> anyhow::Result<()> {
        let mut session = self.session()?;
        exchange(&mut session, &query(SCHEMA)).context("creating the schema")?;
        for station in &STATIONS {
            let sql =
                format!("INSERT INTO stations VALUES ({}, '{}', {FARE_CENTS})", station.id, station.name);
            exchange(&mut session, &query(&sql))?;
        }

        let mut cards = population.all_cards().peekable();
        while cards.peek().is_some() {
            let rows: Vec<String> = cards
                .by_ref()
                .take(CARDS_PER_INSERT)
                .map(|card| {
                    format!(
                        "({},{},{},{},{},'{}','{}','{}',{})",
                        card.id,
                        i32::from(card.enabled),
                        i32::from(card.unlimited),
                        card.balance_cents,
                        card.expires_ms.map_or("NULL".to_owned(), |expires_ms| expires_ms.to_string()),
                        card.name(),
                        card.phone(),
                        card.email(),
                        card.notify
                    )
                })
                .collect();
            exchange(&mut session, &query(&format!("INSERT INTO cards VALUES {}", rows.join(","))))?;
        }

        for sql in ["VACUUM ANALYZE", "CHECKPOINT"] {
            exchange(&mut session, &query(sql)).context("vacuuming and checkpointing after the load")?;
        }

        Ok(())
    }

    fn connect(&self) -> anyhow::Result<TcpStream> {
        self.prepared_session("SELECT card_accepted, message FROM validate_entry($1, $2, $3, $4, $5)")
    }

    fn codec(&self) -> Box<dyn Codec> {
        Box::new(PostgresCodec::new())
    }

    fn process_id(&self) -> u32 {
        // CPU accounting includes the backends, because they are children of this process.
        self.server.id()
    }
}

/// Sends one request and reads until the server is ready again.
fn exchange(socket: &mut TcpStream, request: &[u8]) -> anyhow::Result<()> {
    socket.write_all(request)?;
    let mut input = vec![0u8; 64 * 1024];
    let mut filled = 0;
    loop {
        if filled == input.len() {
            input.resize(input.len() * 2, 0);
        }

        match socket.read(&mut input[filled..])? {
            0 => bail!("PostgreSQL closed the connection: {}", String::from_utf8_lossy(&input[..filled])),
            count => filled += count,
        }

        if let Some((_, result)) = until_ready(&input[..filled])? {
            return result.map_err(anyhow::Error::msg);
        }
    }
}

/// Finds the newest server binary under `/usr/lib/postgresql`, falling back to `PATH`.
fn find_server() -> anyhow::Result<PathBuf> {
    let mut versions: Vec<PathBuf> = std::fs::read_dir("/usr/lib/postgresql")
        .map(|entries| entries.flatten().map(|entry| entry.path()).collect())
        .unwrap_or_default();
    versions.sort();

    let mut candidates: Vec<PathBuf> = versions.iter().rev().map(|path| path.join("bin/postgres")).collect();
    candidates.push(PathBuf::from("postgres"));
    match find_binary(&candidates) {
        Some(binary) => Ok(binary),
        None => bail!("the PostgreSQL server is not installed; on Debian: apt-get install postgresql"),
    }
}

/// Returns an unprivileged user and group ID if `bench` runs as root, because PostgreSQL cannot run as root.
#[allow(unsafe_code, reason = "std cannot look users up")]
fn server_identity() -> anyhow::Result<Option<(u32, u32)>> {
    // SAFETY: geteuid has no arguments and cannot fail.
    if unsafe { libc::geteuid() } != 0 {
        return Ok(None);
    }

    for name in ["postgres", "nobody"] {
        let name = CString::new(name).expect("the names contain no NUL byte");
        // SAFETY: `name` is a C string that outlives the call. The result is null or points to static storage
        // that remains valid until the next lookup, and only this thread performs lookups.
        let entry = unsafe { libc::getpwnam(name.as_ptr()).as_ref() };
        if let Some(entry) = entry {
            return Ok(Some((entry.pw_uid, entry.pw_gid)));
        }
    }

    bail!("PostgreSQL cannot run as root; create a user named postgres or nobody")
}

fn as_user(command: &mut Command, identity: Option<(u32, u32)>) -> &mut Command {
    if let Some((user_id, group_id)) = identity {
        command.uid(user_id).gid(group_id);
    }
    command
}

fn initialize(initdb: &Path, data: &Path, identity: Option<(u32, u32)>) -> anyhow::Result<()> {
    let mut command = Command::new(initdb);
    as_user(&mut command, identity).current_dir("/").arg("-D").arg(data);
    command.args(["-U", USER, "--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync"]);

    let output = command.output().with_context(|| format!("running {}", initdb.display()))?;
    ensure!(output.status.success(), "initdb failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify;

    #[test]
    #[ignore = "requires PostgreSQL; run by `cargo xtask nightly`"]
    fn function_matches_reference() {
        let population = Population { cards: 600 };
        let mut postgres = Postgres::start().unwrap();
        postgres.load(population).unwrap();

        // The fraud rules only match after a card has tapped several times.
        let counts = verify::run(&postgres, population, 3, 6_000).unwrap();
        assert!(counts.fraud > 0 && counts.failed > 0, "{counts:?}");
    }
}
