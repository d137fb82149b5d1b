//! Tests the artifacts of `cargo xtask package`: the archive, the Debian package, the container image, the
//! Python wheel, the Helm chart, and the alerts and dashboard.
//!
//! To test existing packages instead of those of the test build, set `RELEASE_PACKAGES` to their directory.

mod chart;
mod debian;
mod image;
mod installation;
mod monitoring;

use crate::{
    compat::tools,
    support::{Server, Settings, ad_hoc, line, programs},
};
use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The directory of release artifacts, which are built once for all tests.
static RELEASE: LazyLock<PathBuf> = LazyLock::new(|| {
    if let Some(existing) = std::env::var_os("RELEASE_PACKAGES") {
        return fs::canonicalize(existing).expect("RELEASE_PACKAGES names a directory");
    }

    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("packages");
    if directory.exists() {
        fs::remove_dir_all(&directory).unwrap();
    }

    let built = std::env::var_os("TOLLGATE_XTASK");
    let mut xtask = Command::new(built.clone().unwrap_or(env!("CARGO").into()));
    if built.is_none() {
        xtask.arg("xtask");
    }
    xtask.env_remove("CARGO_MANIFEST_DIR");
    xtask.args(["package", "--fast", env!("CARGO_BIN_EXE_tollgate")]).arg(&directory);
    programs::run(xtask.current_dir(source("")));
    directory
});

/// Returns the release artifact whose name ends with `suffix`.
fn artifact(suffix: &str) -> PathBuf {
    let mut files = fs::read_dir(&*RELEASE).unwrap().map(|entry| entry.unwrap().path());
    files.find(|file| file.to_str().unwrap().ends_with(suffix)).unwrap()
}

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.as_ref().display()))
}

fn write(path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.as_ref().parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

fn unpack(archive: &Path, directory: &Path) {
    fs::create_dir_all(directory).unwrap();
    programs::run(Command::new("tar").arg("--extract").arg("--file").arg(archive).current_dir(directory));
}

/// Returns whether chroot is permitted. If not, reports the skip directly, bypassing output capture.
fn can_chroot() -> bool {
    let permitted =
        Command::new("chroot").args(["/", "true"]).output().is_ok_and(|output| output.status.success());
    if !permitted {
        io::stderr().write_all(b"SKIPPED: running a package in a chroot requires root\n").unwrap();
    }
    permitted
}

/// Prepares a server that runs in a chroot. `user` has the form `USER:GROUP`.
fn server_in(root: &Path, user: &str, command: &[&str]) -> Server {
    let mut server = Server::prepare(&Settings { program: "chroot".into(), ..Settings::default() });
    server.arguments = vec![format!("--userspec={user}"), root.display().to_string()];
    server.arguments.extend(command.iter().map(|word| word.to_string()));
    for (port, address) in
        [("volt", server.volt), ("http", server.http), ("kafka", server.kafka), ("postgres", server.postgres)]
    {
        server.arguments.push(format!("--{port}-port={}", address.port()));
    }

    server
}

/// Checks that a new installation has no metro example, then restarts the server with it.
fn enable_metro(server: &mut Server, config: &Path) {
    assert!(!ad_hoc::response(&mut server.connect(), "SELECT * FROM cards").is_success());
    assert!(server.stop().success());
    write(config, read(config).replace("compiled_schemas = \"auto\"", "compiled_schemas = true"));
    server.restart();
}

/// Loads the metro stations and card 1.
fn load(server: &Server) {
    line::load(server);
    line::new_card(&mut server.connect(), 1, 1_000);
}

/// Taps card 1 at an entry gate on `day` and returns the response body.
fn tap(server: &Server, day: i64) -> String {
    let body = format!(r#"{{"parameters": [1, {}, 4, 1, 0]}}"#, line::MORNING_MS + day * 86_400_000);
    server.request(&server.credentials, "POST", "/api/v1/procedures/ValidateEntry", &body).unwrap().body
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn checksums_match_and_archive_is_complete() {
    let checked =
        programs::run(Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(&*RELEASE));
    // `cargo xtask release` also leaves the executable with its debug information there.
    let files =
        fs::read_dir(&*RELEASE).unwrap().filter(|entry| entry.as_ref().unwrap().file_name() != "tollgate");
    assert_eq!([checked.lines().count(), files.count()], [6, 7], "{checked}");

    let directory = tempfile::tempdir().unwrap();
    unpack(&artifact(".tar.gz"), directory.path());
    let top = directory.path().join(format!("tollgate-{VERSION}"));
    let mut tollgate = Command::new(top.join("bin/tollgate"));
    programs::run(tollgate.args(["rules", "test"]).arg(top.join("share/tollgate/packs/bonus")));
    assert!(read(top.join("share/bash-completion/completions/tollgate")).contains("--url"));

    let licenses = read(top.join("share/doc/tollgate/third-party-licenses"));
    assert!(licenses.contains("\nraft v0.7") && licenses.contains("librdkafka - Apache Kafka C driver"));
    assert_eq!(read(top.join("share/doc/tollgate/sbom.cdx.json")), read(artifact(".cdx.json")));

    let checksum = programs::run(Command::new("sha256sum").arg(top.join("bin/tollgate")));
    assert!(read(artifact(".cdx.json")).contains(&checksum[..64]));
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn sbom_is_valid_and_lists_only_linked_crates() {
    const VALIDATE: &str = "\
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
sys.exit(JsonStrictValidator(SchemaVersion.V1_5).validate_str(open(sys.argv[1]).read()))";

    let path = artifact(".cdx.json");
    programs::run(tools::venv_python(&tools::installed("cyclonedx")).args(["-c", VALIDATE]).arg(&path));
    let sbom = read(path);
    for (name, is_linked) in [("raft", true), ("object_store", true), ("proptest", false), ("syn", false)] {
        assert_eq!(sbom.contains(&format!("\"pkg:cargo/{name}@")), is_linked, "{name}");
    }

    for (name, is_bundled) in [("preact", true), ("%40codemirror/view", true), ("esbuild", false)] {
        assert_eq!(sbom.contains(&format!("\"pkg:npm/{name}@")), is_bundled, "{name}");
    }
}
