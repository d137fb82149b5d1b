//! The built server as a process of its own, in a directory of its own, on ports of its own: started and
//! waited for, killed, started again on the same data, stopped. What it printed is shown when a test fails.

use super::{http::Reply, programs, wait};
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};
use std::{
    fs, io,
    mem::MaybeUninit,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    ops::Range,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
};
use tempfile::TempDir;
use tollgate_client::{ClientError, Connection, Credentials, http};

/// The default log configuration in tests. Preallocating a full-size segment would dominate startup time.
const SMALL_LOG: &str = "[log]\nsegment_bytes = '4MiB'\n";

/// How a server is started.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) partitions: u16,
    /// More of the configuration: keys before its tables.
    pub(crate) keys: &'static str,
    /// More of the configuration: its other tables.
    pub(crate) more: &'static str,
    /// The same, as far as it is known only when the test runs.
    pub(crate) made: String,
    /// Folders with packs of rules.
    pub(crate) packs: Vec<PathBuf>,
    /// The program; the product's own unless a test brings another.
    pub(crate) program: PathBuf,
    /// What a shell does before it becomes the server.
    pub(crate) shell: &'static str,
    /// With which the tests' own connections and commands come in.
    pub(crate) credentials: Credentials,
}

impl Default for Settings {
    fn default() -> Settings {
        let program = env!("CARGO_BIN_EXE_tollgate").into();
        let packs = Vec::new();
        Settings {
            partitions: 4,
            keys: "",
            more: "",
            made: String::new(),
            packs,
            program,
            shell: ":",
            credentials: Credentials::default(),
        }
    }
}

impl Settings {
    /// A server from `examples/`, which cargo builds beside the product's own.
    pub(crate) fn example(name: &str) -> Settings {
        let own = Path::new(env!("CARGO_BIN_EXE_tollgate"));
        let program = own.with_file_name("examples").join(name);
        assert!(program.exists(), "{} is missing: `cargo build --examples` makes it", program.display());
        Settings { program, ..Settings::default() }
    }
}

pub(crate) struct Server {
    program: PathBuf,
    shell: &'static str,
    pub(crate) arguments: Vec<String>,
    directory: TempDir,
    pub(crate) volt: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) kafka: SocketAddr,
    pub(crate) postgres: SocketAddr,
    pub(crate) partitions: u16,
    pub(crate) credentials: Credentials,
    process: Option<Child>,
}

impl Server {
    /// A server with the product's schema and procedures.
    pub(crate) fn start() -> Server {
        Server::with(&Settings::default())
    }

    pub(crate) fn with(settings: &Settings) -> Server {
        let mut server = Server::prepare(settings);
        server.restart();
        server
    }

    /// Writes its configuration, and does not start it.
    pub(crate) fn prepare(settings: &Settings) -> Server {
        let directory = tempfile::tempdir().expect("a directory for the server");
        let [volt, http, kafka, postgres] = [(); 4].map(|()| free_address());
        let data = directory.path().join("data");
        let more = format!("{}{}", settings.more, settings.made);
        let small = if more.contains("[log]") { "" } else { SMALL_LOG };
        let config = format!(
            "data_dir = {data:?}
partitions = {}
packs = {:?}
{}
[listen]
volt = \"{volt}\"
http = \"{http}\"
\
             kafka = \"{kafka}\"
postgres = \"{postgres}\"
{more}
{small}",
            settings.partitions, settings.packs, settings.keys
        );
        fs::write(directory.path().join("tollgate.toml"), config).expect("the server's configuration");
        let (program, partitions) = (settings.program.clone(), settings.partitions);
        let shell = settings.shell;
        let config = directory.path().join("tollgate.toml").display().to_string();
        let arguments = vec!["serve".to_string(), "--config".to_string(), config];
        Server {
            program,
            shell,
            arguments,
            directory,
            volt,
            http,
            kafka,
            postgres,
            partitions,
            credentials: settings.credentials.clone(),
            process: None,
        }
    }

    /// Writes one text for another into its configuration, for its next start.
    pub(crate) fn change_config(&self, from: &str, to: &str) {
        let path = self.directory.path().join("tollgate.toml");
        let config = fs::read_to_string(&path).expect("the server's configuration");
        assert!(config.contains(from), "{from} is not in {config}");
        fs::write(&path, config.replace(from, to)).expect("the server's configuration");
    }

    /// Starts the server on the data that is there, and waits until it says that it is well.
    pub(crate) fn restart(&mut self) {
        self.start_unwatched();
        self.wait_until_well();
    }

    pub(crate) fn wait_until_well(&mut self) {
        let well = wait::until(|| {
            let ended = self.process.as_mut().expect("just started").try_wait().expect("a child of ours");
            if let Some(status) = ended {
                panic!("the server ended with {status}:\n{}", self.log());
            }
            self.request(&self.credentials, "GET", "/api/v1/health", "")
                .ok()
                .filter(|reply| reply.status == 200)
        });
        assert!(well.is_some(), "the server did not become well:\n{}", self.log());
    }

    /// Starts the server and leaves it alone.
    pub(crate) fn start_unwatched(&mut self) {
        assert!(self.process.is_none(), "the server runs already");
        let log =
            fs::OpenOptions::new().create(true).append(true).open(self.log_path()).expect("the server's log");
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("{}; exec \"$0\" \"$@\"", self.shell)).arg(&self.program);
        command.args(&self.arguments);
        command.current_dir(self.directory.path()).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a second handle of the log")).stderr(log);
        self.process = Some(command.spawn().expect("the server starts"));
    }

    /// A caller that is logged in.
    pub(crate) fn connect(&self) -> Connection {
        Connection::open_as(&self.volt.into(), &self.credentials).unwrap_or_else(|e| panic!("{e}"))
    }

    /// A request by the product's own client, which speaks TLS.
    pub(crate) fn request(
        &self,
        credentials: &Credentials,
        method: &str,
        path: &str,
        json: &str,
    ) -> Result<Reply, ClientError> {
        let answer = http::request(&self.http.into(), credentials, method, path, json.as_bytes())?;
        Ok(Reply { status: answer.status, body: String::from_utf8_lossy(&answer.body).into_owned() })
    }

    /// Ends the process as a power switch would, as far as a process can see.
    pub(crate) fn kill(&mut self) {
        let mut process = self.process.take().expect("the server runs");
        process.kill().expect("a child of ours");
        process.wait().expect("a child of ours");
    }

    /// Asks it to stop, as systemd would, and waits until it has.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        programs::signal(self.process_id(), libc::SIGTERM);
        self.end()
    }

    /// Stops the process, and returns when its last thread stands. A signal alone is not enough: the kernel
    /// gives it to one thread, and the others go on answering until that one has had a processor.
    #[allow(unsafe_code, reason = "std cannot wait for a child that stops")]
    pub(crate) fn pause(&self) {
        programs::signal(self.process_id(), libc::SIGSTOP);
        let mut report = MaybeUninit::<libc::siginfo_t>::zeroed();
        let events = libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT;
        // SAFETY: waitid writes only to `report`, which has its size. WNOWAIT leaves the child to `Child`.
        let result = unsafe { libc::waitid(libc::P_PID, self.process_id(), report.as_mut_ptr(), events) };
        assert_eq!(result, 0, "{}", io::Error::last_os_error());
    }

    pub(crate) fn resume(&self) {
        programs::signal(self.process_id(), libc::SIGCONT);
    }

    /// The program with these arguments, beside the server's configuration.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).current_dir(self.directory.path());
        let Credentials { user, password, authorities, .. } = &self.credentials;
        command.env("TOLLGATE_USER", user).env("TOLLGATE_PASSWORD", password);
        command.env("TOLLGATE_CA_FILE", authorities.clone().unwrap_or_default());
        command
    }

    /// Waits until it ends by itself.
    pub(crate) fn end(&mut self) -> ExitStatus {
        let process = self.process.as_mut().expect("the server runs");
        let status = wait::until(|| process.try_wait().unwrap()).expect("the server did not exit");
        self.process = None;
        status
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.process.as_ref().expect("the server runs").id()
    }

    /// Where its log and snapshots are.
    pub(crate) fn data_directory(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn log_path(&self) -> PathBuf {
        self.directory.path().join("server.log")
    }

    /// Waits until the log contains `text`, and returns the whole log.
    #[track_caller]
    pub(crate) fn wait_for_log(&self, text: &str) -> String {
        let log = wait::until(|| Some(self.log()).filter(|log| log.contains(text)));
        let Some(log) = log else { panic!("{text:?} was not logged:\n{}", self.log()) };
        log
    }

    /// Returns the output of all runs so far. Logging is asynchronous, so the latest lines of a running
    /// server may be missing: see [`Server::wait_for_log`].
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            // It may have ended by itself; then there is nothing left to end.
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- the server's last lines\n{}", lines[lines.len().saturating_sub(40)..].join("\n"));
        }
    }
}

/// Returns an address that no other test uses, in this process or another. The port is below the ephemeral
/// range, so it stays free while a server restarts.
pub(crate) fn free_address() -> SocketAddr {
    static RESERVED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut ports = RESERVED.lock();
    loop {
        let mut addresses = ports.by_ref().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        if let Some(address) = addresses.find(|address| can_bind(*address)) {
            return address;
        }
        *ports = reserve_ports();
    }
}

/// Reserves a block of TCP ports until the process exits. A UDP socket on the first port serves as the lock.
fn reserve_ports() -> Range<u16> {
    const BLOCK: u16 = 200;
    let lock = |first: u16| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
    let (first, socket) = (10_000..30_000).step_by(BLOCK.into()).find_map(lock).expect("no free ports");
    std::mem::forget(socket);
    first..first + BLOCK
}

/// Probes without listening: a child that another thread is spawning would briefly keep a listener open.
fn can_bind(address: SocketAddr) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).and_then(|()| socket.bind(&address.into())).is_ok()
}
