//! `tollgate new`: the project it makes builds against this repository, without a warning, and passes its own
//! test.

use std::{fs, path::Path, process::Command};

#[test]
fn a_new_project_passes_its_test() {
    let temporary = tempfile::tempdir().unwrap();
    let project = temporary.path().join("cafe");
    let repository = env!("CARGO_MANIFEST_DIR");
    let new = ["new", "--tollgate", repository];
    crate::support::programs::run(Command::new(env!("CARGO_BIN_EXE_tollgate")).args(new).arg(&project));

    // With this workspace's profile in the place of its own, the project uses dependencies that are built
    // already. To optimise all of them anew takes ten minutes.
    let manifest =
        |root: &Path| fs::read_to_string(root.join("Cargo.toml")).unwrap().parse::<toml::Table>().unwrap();
    let mut own = manifest(&project);
    own["profile"]["dev"] = manifest(Path::new(repository))["profile"]["dev"].clone();
    // This workspace's own crates are built anew in any case.
    own["profile"]["dev"]["package"].as_table_mut().unwrap().remove("tollgate-schema");
    fs::write(project.join("Cargo.toml"), own.to_string()).unwrap();
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["test", "--offline"]).current_dir(&project).env("CARGO_TARGET_DIR", target);
    // Cargo has set these for this test. ring's build script watches them, and would build it again.
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
        cargo.env_remove(name);
    }
    let output = cargo.output().unwrap();
    let (printed, errors) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{errors}\n{printed}");
    assert!(printed.contains("test tests::a_voucher_is_spent_once ... ok"), "{printed}");
    assert!(!errors.contains("warning"), "{errors}");
}
