//! Runs the server binary as a child process with its own directory and ports. Tests can stop, kill, pause
//! and restart it. The end of its log is printed when a test fails.

use super::{
    ad_hoc,
    http::{Reply, post_json, post_ok},
    programs, wait,
};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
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
use tollgate_schema::value::Value;

/// The default log configuration in tests. Preallocating a full-size segment would dominate startup time.
const SMALL_LOG: &str = "[log]\nsegment_bytes = '4MiB'\n";

/// The startup options of a test server.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) partitions: u16,
    /// Additional top-level configuration keys.
    pub(crate) keys: &'static str,
    /// Additional configuration sections.
    pub(crate) sections: &'static str,
    /// Additional configuration sections that are generated at run time.
    pub(crate) dynamic_sections: String,
    /// Rule pack directories.
    pub(crate) packs: Vec<PathBuf>,
    /// The server binary, `tollgate` by default.
    pub(crate) program: PathBuf,
    /// Shell commands to run before the shell executes the server.
    pub(crate) shell: &'static str,
    /// Credentials for the test's connections and CLI commands.
    pub(crate) credentials: Credentials,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            partitions: 4,
            keys: "",
            sections: "",
            dynamic_sections: String::new(),
            packs: Vec::new(),
            program: env!("CARGO_BIN_EXE_tollgate").into(),
            shell: ":",
            credentials: Credentials::default(),
        }
    }
}

impl Settings {
    /// Returns settings that run a server binary from `examples/`.
    pub(crate) fn example(name: &str) -> Settings {
        let tollgate = Path::new(env!("CARGO_BIN_EXE_tollgate"));
        let program = tollgate.with_file_name("examples").join(name);
        assert!(program.exists(), "{} is missing; run `cargo build --examples`", program.display());
        Settings { program, ..Settings::default() }
    }
}

/// A server process, which is killed when dropped.
pub(crate) struct Server {
    pub(crate) program: PathBuf,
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
    /// Starts a server with the default settings.
    pub(crate) fn start() -> Server {
        Server::with(&Settings::default())
    }

    pub(crate) fn with(settings: &Settings) -> Server {
        let mut server = Server::prepare(settings);
        server.restart();
        server
    }

    /// Writes the configuration without starting the server.
    pub(crate) fn prepare(settings: &Settings) -> Server {
        let directory = tempfile::tempdir().expect("a directory for the server");

        let [volt, http, kafka, postgres] = [(); 4].map(|()| free_address());
        let data = directory.path().join("data");

        let sections = format!("{}{}", settings.sections, settings.dynamic_sections);
        let small = if sections.contains("[log]") { "" } else { SMALL_LOG };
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
{sections}
{small}",
            settings.partitions, settings.packs, settings.keys
        );
        fs::write(directory.path().join("tollgate.toml"), config).expect("cannot write the configuration");

        let config = directory.path().join("tollgate.toml").display().to_string();
        let arguments = vec!["serve".to_string(), "--config".to_string(), config];

        Server {
            program: settings.program.clone(),
            shell: settings.shell,
            arguments,
            directory,
            volt,
            http,
            kafka,
            postgres,
            partitions: settings.partitions,
            credentials: settings.credentials.clone(),
            process: None,
        }
    }

    /// Replaces `from` with `to` in the configuration file. The change applies on the next start.
    pub(crate) fn change_config(&self, from: &str, to: &str) {
        let path = self.directory.path().join("tollgate.toml");
        let config = fs::read_to_string(&path).expect("cannot read the configuration");
        assert!(config.contains(from), "{from} is not in {config}");
        fs::write(&path, config.replace(from, to)).expect("cannot write the configuration");
    }

    /// Starts the server on its existing data and waits until it is healthy.
    pub(crate) fn restart(&mut self) {
        self.spawn();
        self.wait_until_healthy();
    }

    pub(crate) fn wait_until_healthy(&mut self) {
        let healthy = wait::until(|| {
            let ended =
                self.process.as_mut().expect("just started").try_wait().expect("the child process exists");
            if let Some(status) = ended {
                panic!("the server exited with {status}:\n{}", self.log());
            }

            self.request(&self.credentials, "GET", "/api/v1/health", "")
                .ok()
                .filter(|reply| reply.status == 200)
        });
        assert!(healthy.is_some(), "the server did not become healthy:\n{}", self.log());
    }

    /// Starts the server without waiting for it.
    pub(crate) fn spawn(&mut self) {
        assert!(self.process.is_none(), "the server is already running");

        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log_path())
            .expect("cannot open the server log");

        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("{}; exec \"$0\" \"$@\"", self.shell)).arg(&self.program);
        command.args(&self.arguments);
        command.current_dir(self.directory.path()).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("cannot duplicate the log file handle")).stderr(log);
        self.process = Some(command.spawn().expect("the server starts"));
    }

    /// Opens an authenticated connection to the Volt port.
    pub(crate) fn connect(&self) -> Connection {
        Connection::open_as(&self.volt.into(), &self.credentials).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Runs SQL on a new connection to the Volt port. See [`ad_hoc::value`].
    pub(crate) fn volt_sql(&self, text: &str) -> Option<Value> {
        ad_hoc::value(&mut self.connect(), text)
    }

    /// Runs SQL over HTTP without credentials, and returns the response regardless of its status.
    #[track_caller]
    pub(crate) fn http_sql(&self, text: &str) -> Reply {
        self.post("/api/v1/sql", &json!({ "sql": text }))
    }

    /// Posts JSON without credentials, and returns the response regardless of its status.
    #[track_caller]
    pub(crate) fn post(&self, path: &str, body: &(impl ToString + ?Sized)) -> Reply {
        post_json(self.http, path, body).expect("the server responds")
    }

    /// Posts JSON without credentials, asserts that the status is 200, and returns the parsed response.
    #[track_caller]
    pub(crate) fn post_ok(&self, path: &str, body: &(impl ToString + ?Sized)) -> Json {
        post_ok(self.http, path, body)
    }

    /// Sends an HTTP request with the CLI's client, which supports TLS.
    pub(crate) fn request(
        &self,
        credentials: &Credentials,
        method: &str,
        path: &str,
        json: &str,
    ) -> Result<Reply, ClientError> {
        let response = http::request(&self.http.into(), credentials, method, path, json.as_bytes())?;
        Ok(Reply { status: response.status, body: String::from_utf8_lossy(&response.body).into_owned() })
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        let mut process = self.process.take().expect("the server is running");
        process.kill().expect("the child process exists");
        process.wait().expect("the child process exists");
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        programs::signal(self.process_id(), libc::SIGTERM);
        self.wait_for_exit()
    }

    /// Suspends the process and waits until all its threads have stopped. Sending the signal is not enough:
    /// the kernel delivers it to one thread, and the others keep serving until that thread is scheduled.
    #[allow(unsafe_code, reason = "std cannot wait for a child that stops")]
    pub(crate) fn pause(&self) {
        programs::signal(self.process_id(), libc::SIGSTOP);
        let mut report = MaybeUninit::<libc::siginfo_t>::zeroed();
        let events = libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT;

        // SAFETY: waitid writes only to `report`, which is a whole `siginfo_t`. WNOWAIT leaves reaping to
        // `Child`.
        let result = unsafe { libc::waitid(libc::P_PID, self.process_id(), report.as_mut_ptr(), events) };
        assert_eq!(result, 0, "{}", io::Error::last_os_error());
    }

    pub(crate) fn resume(&self) {
        programs::signal(self.process_id(), libc::SIGCONT);
    }

    /// Builds a CLI command that runs in the directory of the server's configuration file.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).current_dir(self.directory.path());
        let Credentials { user, password, ca_file: authorities, .. } = &self.credentials;
        command.env("TOLLGATE_USER", user).env("TOLLGATE_PASSWORD", password);
        command.env("TOLLGATE_CA_FILE", authorities.clone().unwrap_or_default());
        command
    }

    /// Waits for the process to exit.
    pub(crate) fn wait_for_exit(&mut self) -> ExitStatus {
        let process = self.process.as_mut().expect("the server is running");
        let status = wait::until(|| process.try_wait().unwrap()).expect("the server did not exit");
        self.process = None;
        status
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.process.as_ref().expect("the server is running").id()
    }

    /// Returns the directory that holds the write-ahead log and the snapshots.
    pub(crate) fn data_directory(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn log_path(&self) -> PathBuf {
        self.directory.path().join("server.log")
    }

    /// Waits until the log contains `text`, and returns the whole log.
    #[track_caller]
    pub(crate) fn wait_for_log(&self, text: &str) -> String {
        let log = wait::until_matches(|| self.log(), |log| log.contains(text));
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
            // The process may have exited already.
            let _ = process.kill();
            let _ = process.wait();
        }

        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- end of the server log\n{}", lines[lines.len().saturating_sub(40)..].join("\n"));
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

/// Returns whether `address` can be bound. The probe socket does not listen, because a child process that
/// another thread is spawning could inherit it, and an inherited listener would briefly block the port.
fn can_bind(address: SocketAddr) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).and_then(|()| socket.bind(&address.into())).is_ok()
}
