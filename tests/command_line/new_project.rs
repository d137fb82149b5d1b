//! Tests that `tollgate new` generates a valid Cargo project that depends only on Tollgate, builds without
//! warnings, passes its own test and can be deployed to a cluster without an outage.

use crate::support::{
    Settings,
    cluster::{self, Cluster},
    line::succeed,
    programs::run,
    wait,
};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tollgate_schema::value::Value;

const SOURCE: &str = include_str!("../../examples/own_procedure.rs");
const CODE: &str = "code    VARCHAR(20) NOT NULL,";
const BALANCE: &str = "balance DECIMAL     NOT NULL,";

/// Running `cargo test` in the new project would rebuild Tollgate, which takes minutes. Instead, this test
/// reads the Cargo metadata and invokes rustc against the library that is already built.
#[test]
fn generated_project_builds_and_passes_its_test() {
    let temporary = tempfile::tempdir().unwrap();
    let project = temporary.path().join("cafe");
    let repository = env!("CARGO_MANIFEST_DIR");
    run(Command::new(env!("CARGO_BIN_EXE_tollgate")).args(["new", "--tollgate", repository]).arg(&project));

    let cargo = |arguments: &[&str]| {
        let output = Command::new(env!("CARGO"))
            .args(arguments)
            .arg("--offline")
            .current_dir(&project)
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && !errors.contains("warning"), "{errors}");
        String::from_utf8(output.stdout).unwrap()
    };
    let dependencies = cargo(&["tree", "--depth=1", "--prefix=none"]);
    let library = format!("tollgate v{} ({repository})", env!("CARGO_PKG_VERSION"));
    assert_eq!(dependencies.lines().skip(1).collect::<Vec<_>>(), [library]);

    let metadata: serde_json::Value =
        serde_json::from_str(&cargo(&["metadata", "--no-deps", "--format-version=1"])).unwrap();
    let target = |member: &str| metadata["packages"][0]["targets"][0][member].as_str().unwrap();

    let tests = project.join("tests");
    let arguments = ["--test", "-Dwarnings", "--edition", target("edition"), target("src_path"), "-o"];
    run(rustc(&project).args(arguments).arg(&tests));
    let printed = run(&mut Command::new(tests));
    assert!(printed.contains("test tests::a_voucher_is_spent_once ... ok"), "{printed}");
}

#[test]
#[ignore = "builds three servers; run by `cargo xtask nightly`"]
fn project_is_rolled_out_and_back_on_three_nodes() {
    let project = tempfile::tempdir().unwrap();
    let build = |name: &str, text: &str| build_server(project.path(), name, text);

    // The second build moves the balance within the row, and deducts twice the amount.
    let first = build("first", SOURCE);
    let extended = SOURCE.replace(BALANCE, &format!("uses BIGINT DEFAULT 0 NOT NULL, {BALANCE}"));
    let second = build("second", &extended.replace("balance - amount", "balance - amount - amount"));

    // The third needs another row layout, and cannot get it without changing the column order.
    let swapped = extended.replacen(CODE, "", 1).replace(BALANCE, &format!("{BALANCE} {CODE}"));
    let reordered = build("reordered", &swapped);

    let mut cluster = Cluster::start(&Settings { program: first.clone(), ..Settings::default() });
    let mut balance = 1_000;
    succeed(&mut cluster.nodes[0].connect(), "VOUCHERS.insert", &["A".into(), Value::BigInt(balance)]);

    for (program, deduction) in [(&second, 2), (&first, 1)] {
        let leader = cluster.leader();
        for index in [1, 2, 0].map(|offset| (leader + offset) % 3) {
            cluster.nodes[index].stop();
            cluster.nodes[index].program.clone_from(program);
            cluster.nodes[index].restart();
            cluster.leader();
        }

        for node in &cluster.nodes {
            balance -= deduction;
            let left = succeed(&mut node.connect(), "Redeem", &["A".into(), Value::BigInt(1)]).unwrap();
            assert_eq!(left.to_string().parse(), Ok(balance as f64));
        }
    }

    // A build that could never lead must fail at the first node.
    let follower = (cluster.leader() + 1) % 3;
    let follower = &mut cluster.nodes[follower];
    follower.stop();
    follower.program = reordered;
    follower.spawn();
    assert!(!follower.wait_for_exit().success());
    assert!(follower.log().contains("the column order of VOUCHERS changed"), "{}", follower.log());
}

#[test]
#[ignore = "builds two servers; run by `cargo xtask nightly`"]
fn earlier_binary_leads_after_a_breaking_change_without_its_procedures() {
    const ALLOW_BREAKING_CHANGES: &str = "export TOLLGATE_ALLOW_BREAKING_CHANGES=true";

    // The second build reorders the columns.
    let project = tempfile::tempdir().unwrap();
    let first = SOURCE.replace(BALANCE, &format!("uses BIGINT NOT NULL, {BALANCE}"));
    let first = build_server(project.path(), "first", &first);
    let second = SOURCE.replace(BALANCE, &format!("{BALANCE} uses BIGINT NOT NULL,"));
    let second = build_server(project.path(), "second", &second);

    // The confirmation must not let an earlier binary reverse the change.
    let settings = Settings { program: first, shell: ALLOW_BREAKING_CHANGES, ..Settings::default() };
    let mut cluster = Cluster::start(&settings);
    let redeem = ["A".into(), Value::BigInt(1)];
    succeed(
        &mut cluster.nodes[0].connect(),
        "VOUCHERS.insert",
        &["A".into(), Value::BigInt(7), Value::BigInt(10)],
    );

    let upgraded = (cluster.leader() + 1) % 3;
    cluster.nodes[upgraded].stop();
    cluster.nodes[upgraded].program = second;
    cluster.nodes[upgraded].restart();
    cluster.leader();
    cluster::transfer(&cluster.nodes[upgraded], &upgraded.to_string());
    succeed(&mut cluster.nodes[upgraded].connect(), "Redeem", &redeem);

    cluster.nodes[upgraded].kill();
    cluster.wait_for_successor(upgraded);
    let earlier = &cluster.nodes[(upgraded + 1) % 3];
    succeed(&mut earlier.connect(), "@AdHoc", &["UPDATE vouchers SET balance = balance + 100".into()]);

    let refusal = earlier.connect().call("Redeem", &redeem).unwrap().status_text;
    assert!(refusal.starts_with("not applied: procedure Redeem is unavailable"), "{refusal}");
    let status = || format!("{:?}", cluster::report(earlier));
    wait::until_true(|| status().contains("another definition of table VOUCHERS")).expect("a warning");

    cluster.nodes[upgraded].restart();
    cluster.leader();
    cluster::transfer(&cluster.nodes[upgraded], &upgraded.to_string());
    let left = succeed(&mut cluster.nodes[upgraded].connect(), "Redeem", &redeem).unwrap();
    assert_eq!(left.to_string().parse(), Ok(108.0));
}

/// Compiles a server from the source `text`, and returns the path of its binary.
fn build_server(directory: &Path, name: &str, text: &str) -> PathBuf {
    let source = directory.join(name).with_extension("rs");
    let program = source.with_extension("");
    fs::write(&source, text).unwrap();

    let arguments = ["--edition=2024", "-Cstrip=debuginfo", "-o"];
    run(rustc(directory).args(arguments).arg(&program).arg(source));
    program
}

/// Returns a compiler command that links against the Tollgate library of this test run.
fn rustc(project: &Path) -> Command {
    // Cargo writes each compilation's output to `build/PACKAGE/HASH/out`.
    let build = Path::new(env!("CARGO_BIN_EXE_tollgate")).with_file_name("build");
    let library = newest_library(&build.join("tollgate"));

    let mut rustc = Command::new(Path::new(env!("CARGO")).with_file_name("rustc"));
    for extension in ["rlib", "rmeta"] {
        rustc.arg(format!("--extern=tollgate={}", library.with_extension(extension).display()));
    }
    for compilation in entries(&build).flat_map(|package| entries(&package)) {
        rustc.arg(format!("-Ldependency={}", compilation.join("out").display()));
    }

    rustc.env("CARGO_MANIFEST_DIR", project);
    rustc
}

/// Returns the most recently built library of a package, since older ones may be stale.
fn newest_library(package: &Path) -> PathBuf {
    let files = entries(package).flat_map(|compilation| entries(&compilation.join("out")));
    let libraries = files.filter(|file| file.extension().is_some_and(|extension| extension == "rlib"));

    libraries
        .max_by_key(|file| file.metadata().unwrap().modified().unwrap())
        .expect("the library has been built")
}

/// Returns the paths in a directory, or nothing if it does not exist.
fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path())
}
