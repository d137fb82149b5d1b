//! Tests that `tollgate new` generates a valid Cargo project that depends only on Tollgate, builds without
//! warnings and passes its own test.

use crate::support::programs::run;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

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

    let libraries = std::env::current_exe().unwrap().with_file_name("");
    let tests = project.join("tests");
    let mut rustc = Command::new(Path::new(env!("CARGO")).with_file_name("rustc"));
    rustc
        .args(["--test", "-Dwarnings", "--edition", target("edition"), target("src_path"), "-o"])
        .arg(&tests);
    rustc.arg(format!("--extern=tollgate={}", newest_library(&libraries).display()));
    run(rustc.arg(format!("-Ldependency={}", libraries.display())).env("CARGO_MANIFEST_DIR", &project));
    let printed = run(&mut Command::new(tests));
    assert!(printed.contains("test tests::a_voucher_is_spent_once ... ok"), "{printed}");
}

/// Returns the most recently built Tollgate library, since older ones may be stale.
fn newest_library(directory: &Path) -> PathBuf {
    let files = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let is_library = |name: &str| name.starts_with("libtollgate-") && name.ends_with(".rlib");
    let libraries = files.filter(|file| is_library(&file.file_name().to_string_lossy()));

    libraries
        .max_by_key(|file| file.metadata().unwrap().modified().unwrap())
        .expect("the library has been built")
        .path()
}
