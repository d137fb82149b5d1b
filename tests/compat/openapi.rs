//! Checks the OpenAPI document with a third-party validator and with generated clients. The programs in
//! `tests/openapi` contain the assertions.

use crate::{
    compat::tools,
    support::{
        Server, Settings,
        programs::run,
        security::{PASSWORD, administer, secured},
    },
};
use serde_json::json;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// A server with users and packs, and a working directory that contains its `openapi.json`.
struct Project {
    server: Server,
    directory: TempDir,
    api_key: String,
}

impl Project {
    fn new(packs: &[&str]) -> Project {
        let server = Server::with(&Settings {
            packs: packs.iter().map(|pack| source("procedures/packs").join(pack)).collect(),
            keys: "token_key_file = 'key'",
            shell: "echo a-key-that-is-long-enough-for-tokens >key",
            ..secured()
        });

        let directory = tempfile::tempdir().unwrap();
        let document = administer(&server, "GET", "/openapi.json", &json!({}));
        fs::write(directory.path().join("openapi.json"), document.to_string()).unwrap();

        let created =
            administer(&server, "POST", "/api/v1/api-keys", &json!({ "name": "shop", "roles": ["admin"] }));
        Project { server, directory, api_key: created["key"].as_str().unwrap().to_string() }
    }

    fn run(&self, command: &mut Command) -> String {
        command
            .env("TOLLGATE_URL", format!("http://{}", self.server.http))
            .env("TOLLGATE_API_KEY", &self.api_key);
        run(command.current_dir(&self.directory))
    }
}

fn python() -> Command {
    tools::venv_python(&tools::installed("openapi-python"))
}

#[test]
fn document_is_valid_and_matches_real_responses() {
    Project::new(&["payments", "wallet"])
        .run(python().arg(source("tests/openapi/conformance.py")).env("TOLLGATE_PASSWORD", PASSWORD));
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn generated_python_client_makes_decisions() {
    let project = Project::new(&["payments", "bank"]);
    let generate =
        "-m openapi_python_client generate --path openapi.json --meta none --fail-on-warning --config";
    project.run(python().args(generate.split(' ')).arg(source("tests/openapi/python-client.yaml")));
    project.run(python().arg("-B").arg(source("tests/openapi/client.py")).env("PYTHONPATH", "."));
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn generated_typescript_client_makes_decisions() {
    let project = Project::new(&["payments", "bank"]);
    let modules = tools::installed("openapi-js").join("node_modules");
    let directory = project.directory.path();
    std::os::unix::fs::symlink(&modules, directory.join("node_modules")).unwrap();
    fs::copy(source("tests/openapi/client.mts"), directory.join("client.mts")).unwrap();

    let shell = |line: &str| project.run(Command::new("sh").args(["-c", line]));
    let output = shell("node_modules/.bin/openapi-typescript openapi.json --output tollgate.ts 2>&1");
    assert!(!output.contains('⚠'), "{output}");

    shell("node_modules/.bin/tsc --strict --skipLibCheck --module nodenext --target es2022 client.mts");
    shell("node client.mjs");
}
