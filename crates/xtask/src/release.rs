//! A release: the server is built once with counters, run on its own demos, and built again by what was
//! counted, so that the compiler lays out and inlines for the paths that calls really take. Then it is
//! packed. `bench` is built with it and shares its engine: it adds large policies to the profile, and what it
//! measures in process is the code that users get.

use crate::{
    package::{self, Compression},
    steps::{FULL, Steps, Workspace, cargo, printed, succeed},
};
use anyhow::{Context as _, Result, ensure};
use std::{
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// What the counting server does: taps as they come under full load and one by one, then payments.
const TRAINING: [&str; 3] = ["--rate 100000 --seconds 15", "--seconds 3", "payments --rate 5000 --seconds 8"];

/// Then it is asked this, in turn, beside a few payments. Code that never ran would be compiled to be small.
const ANALYSES: [&str; 2] = ["rules backtest payments-pack", "rules report payments_pack"];
const ANALYSES_DEMO: &str = "payments --rate 500 --seconds 15";

/// The demos have neither many rules nor sums over sliding windows, so `bench` runs these in process.
const RULES_TRAINING: [&str; 2] = ["decisions --calls 200000", "windows --events 10000"];

pub(crate) fn run(steps: &mut Steps<'_>) {
    steps.step("a profile-guided build, and its packages", |workspace, _| {
        let merger = profile_merger()?;
        let (directory, output) = (workspace.target.join("guided"), workspace.target.join("packages"));
        for earlier in [&directory, &output].into_iter().filter(|earlier| earlier.exists()) {
            fs::remove_dir_all(earlier)?;
        }
        let (counts, profile) = (directory.join("counts"), directory.join("tollgate.profdata"));
        let counting = build(workspace, &directory, "-Cprofile-generate", &counts)?;
        train(&counting.join("tollgate"), &directory.join("data"))?;
        for arguments in RULES_TRAINING {
            succeed(Command::new(counting.join("bench")).args(arguments.split(' ')))?;
        }
        succeed(Command::new(merger).arg("merge").arg("-o").arg(&profile).arg(&counts))?;
        let guided = build(workspace, &directory, "-Cprofile-use", &profile)?;
        let (server, bench) = (output.join("tollgate"), guided.join("bench"));
        fs::create_dir_all(&output)?;
        fs::copy(guided.join("tollgate"), &server)?;
        println!("the server is {}, and {} has its engine", server.display(), bench.display());
        package::build(workspace, &server, &output, Compression::Best)
    });
}

/// Builds the server and `bench` with one more option of the compiler, and answers their directory.
fn build(workspace: &Workspace, directory: &Path, option: &str, path: &Path) -> Result<PathBuf> {
    // Where a target is named, build scripts and macros do not get the option.
    let target = rustc_says("host-tuple")?;
    let given = std::env::var("RUSTFLAGS").unwrap_or_default();
    let option = format!("{option}={}", path.display());
    let flags: Vec<&str> = given.split_whitespace().chain([option.as_str()]).collect();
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
    succeed(cargo.env("CARGO_TARGET_DIR", directory).env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")))?;
    Ok(directory.join(target).join("dist"))
}

fn train(server: &Path, data: &Path) -> Result<()> {
    let directory = data.parent().context("the data is in a directory")?;
    let tollgate = |arguments: &str| {
        let mut command = Command::new(server);
        command.current_dir(directory).args(arguments.split(' '));
        command
    };
    let demo = |arguments: &str, port: u16| {
        tollgate(&format!("demo {arguments} --volt-port 0 --kafka-port 0 --http-port {port} --data-dir"))
    };
    for arguments in TRAINING {
        succeed(demo(arguments, 0).arg(data))?;
        fs::remove_dir_all(data)?;
    }
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let (mut node, mut answers) = (demo(ANALYSES_DEMO, address.port()).arg(data).spawn()?, 0);
    while node.try_wait()?.is_none() {
        let analysis = format!("{} --http {address}", ANALYSES[answers % ANALYSES.len()]);
        // It fails while the node starts or ends.
        match tollgate(&analysis).output()?.status.success() {
            true => answers += 1,
            false => std::thread::park_timeout(Duration::from_millis(200)),
        }
    }
    ensure!(node.wait()?.success() && answers >= ANALYSES.len(), "the demo has not answered {ANALYSES:?}");
    println!("{answers} back-tests and reports");
    Ok(fs::remove_dir_all(data)?)
}

/// The `llvm-profdata` of the compiler's own LLVM: another version cannot read its counts.
fn profile_merger() -> Result<PathBuf> {
    let merger = Path::new(&rustc_says("target-libdir")?).with_file_name("bin").join("llvm-profdata");
    if !merger.exists() {
        succeed(Command::new("rustup").args(["component", "add", "llvm-tools"]))?;
    }
    Ok(merger)
}

fn rustc_says(what: &str) -> Result<String> {
    printed(Command::new("rustc").args(["--print", what]))
}
