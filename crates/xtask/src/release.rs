//! Builds and packages a release with profile-guided optimization (PGO).
//!
//! An instrumented server runs the demos, and the resulting profile guides the final build. `bench` is built
//! alongside it and shares its engine. This adds large policies to the profile and lets in-process benchmarks
//! measure the released code.

use crate::{
    package::{self, Compression},
    steps::{FULL, Steps, Workspace, capture_stdout, cargo, run_checked},
    tools::probe_succeeds,
};
use anyhow::{Context as _, Result, ensure};
use std::{
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// The training demos: taps at a high rate, taps at the default rate, and payments.
const TRAINING: [&str; 3] = ["--rate 100000 --seconds 15", "--seconds 3", "payments --rate 5000 --seconds 8"];

/// Commands that run repeatedly during `ANALYSES_DEMO`, so that their code appears in the profile. The
/// compiler optimizes code that is missing from the profile for size instead of speed.
const ANALYSES: [&str; 2] = ["rules backtest demo-packs/shop", "rules report shop"];
const ANALYSES_DEMO: &str = "payments --rate 500 --seconds 25";

/// The pgbench options and script that take turns with `ANALYSES`, because no demo uses the PostgreSQL port.
const PGBENCH_OPTIONS: &str = "--host=127.0.0.1 --no-vacuum --protocol=prepared --client=8 --time=2";
const PGBENCH_SCRIPT: &str = r"
\set id random(1, 1000000000000000)
\set account random(1, 5000)
\set merchant random(1, 50)
\set cents random(100, 50000)
CALL ShopCheckout(:id, :account, :account, :account, :merchant, :cents, 'US', 'US');
SELECT count(*), max(cents) FROM shop_checkouts WHERE account_id = :account;
";

/// `bench` commands that add large policies and sums over sliding windows to the profile, because the demos
/// exercise neither.
const RULES_TRAINING: [&str; 2] = ["decisions --calls 200000", "windows --events 10000"];

pub(crate) fn run(steps: &mut Steps<'_>) {
    steps.step("profile-guided build and packaging", |workspace, _| {
        // A missing tool must fail the release before the two long builds.
        let merger = profile_merger()?;
        package::wheel::install_tools(workspace)?;
        ensure!(probe_succeeds(&["pgbench", "--version"]), "pgbench is missing; run `cargo xtask tools`");

        let directory = workspace.target.join("guided");
        let output = workspace.target.join("packages");
        for stale in [&directory, &output].into_iter().filter(|stale| stale.exists()) {
            fs::remove_dir_all(stale)?;
        }

        let raw_profiles = directory.join("counts");
        let profile = directory.join("tollgate.profdata");
        let instrumented = build(workspace, &directory, "-Cprofile-generate", &raw_profiles)?;
        train(&instrumented.join("tollgate"), &directory.join("data"))?;

        for arguments in RULES_TRAINING {
            run_checked(Command::new(instrumented.join("bench")).args(arguments.split(' ')))?;
        }

        run_checked(Command::new(merger).arg("merge").arg("-o").arg(&profile).arg(&raw_profiles))?;

        let guided = build(workspace, &directory, "-Cprofile-use", &profile)?;
        let server = output.join("tollgate");
        let bench = guided.join("bench");
        fs::create_dir_all(&output)?;
        fs::copy(guided.join("tollgate"), &server)?;
        println!(
            "built the server at {} and the matching benchmark at {}",
            server.display(),
            bench.display()
        );

        package::build(workspace, &server, &output, Compression::Best)
    });
}

/// Builds the server and `bench` with an extra compiler option and returns their directory.
fn build(workspace: &Workspace, directory: &Path, option: &str, path: &Path) -> Result<PathBuf> {
    // With an explicit target, the option does not apply to build scripts and procedural macros.
    let target = rustc_print("host-tuple")?;
    let existing_flags = std::env::var("RUSTFLAGS").unwrap_or_default();
    let option = format!("{option}={}", path.display());
    let flags: Vec<&str> = existing_flags.split_whitespace().chain([option.as_str()]).collect();

    let mut cargo = cargo(workspace);
    cargo.args([
        "build",
        "--profile=dist",
        FULL,
        "--target",
        &target,
        "--package=tollgate",
        "--package=bench",
    ]);
    run_checked(cargo.env("CARGO_TARGET_DIR", directory).env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")))?;

    Ok(directory.join(target).join("dist"))
}

fn train(server: &Path, data: &Path) -> Result<()> {
    let directory = data.parent().context("the data directory has no parent")?;
    let tollgate = |arguments: &str| {
        let mut command = Command::new(server);
        command.current_dir(directory).args(arguments.split(' '));
        command
    };

    let demo = |arguments: &str, port: u16| {
        tollgate(&format!("demo {arguments} --volt-port 0 --kafka-port 0 --http-port {port} --data-dir"))
    };
    for arguments in TRAINING {
        run_checked(demo(arguments, 0).arg(data))?;
        fs::remove_dir_all(data)?;
    }

    let [http_port, postgres_port] = free_ports()?;
    let script = directory.join("training.pgbench");
    fs::write(&script, PGBENCH_SCRIPT)?;
    let mut pgbench = Command::new("pgbench");
    pgbench.args(PGBENCH_OPTIONS.split(' ')).arg(format!("--port={postgres_port}")).arg("--file").arg(script);

    let mut clients = vec![pgbench];
    clients.extend(ANALYSES.map(|analysis| tollgate(&format!("{analysis} --url 127.0.0.1:{http_port}"))));

    let arguments = format!("{ANALYSES_DEMO} --postgres-port {postgres_port}");
    let mut node = demo(&arguments, http_port).arg(data).spawn()?;
    let mut completed = 0;
    while node.try_wait()?.is_none() {
        let next = completed % clients.len();
        // The command fails while the node is starting or stopping.
        if clients[next].output()?.status.success() {
            completed += 1;
        } else {
            std::thread::park_timeout(Duration::from_millis(200));
        }
    }

    ensure!(node.wait()?.success(), "the demo failed");
    ensure!(completed >= clients.len(), "the demo ended before {:?} succeeded", clients[completed]);

    println!("ran pgbench, backtests and reports {completed} times");
    Ok(fs::remove_dir_all(data)?)
}

/// Returns two different ports that are not in use.
fn free_ports() -> Result<[u16; 2]> {
    let first = TcpListener::bind("127.0.0.1:0")?;
    let second = TcpListener::bind("127.0.0.1:0")?;
    Ok([first.local_addr()?.port(), second.local_addr()?.port()])
}

/// Returns the path of the toolchain's `llvm-profdata`. Other LLVM versions cannot read its raw profiles.
fn profile_merger() -> Result<PathBuf> {
    let merger = Path::new(&rustc_print("target-libdir")?).with_file_name("bin").join("llvm-profdata");
    if !merger.exists() {
        run_checked(Command::new("rustup").args(["component", "add", "llvm-tools"]))?;
    }
    Ok(merger)
}

fn rustc_print(item: &str) -> Result<String> {
    capture_stdout(Command::new("rustc").args(["--print", item]))
}
