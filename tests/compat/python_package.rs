//! Installs the Python package from the repository, checks its types and runs its tests against a cluster.

use super::tools;
use crate::support::{Settings, cells::Cells, cluster::Cluster, programs};
use std::path::Path;

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python");

#[test]
fn installed_package_passes_its_tests() {
    let environment = tools::installed("pyarrow");
    let site = tempfile::tempdir().unwrap();
    let mut pip = tools::venv_python(&tools::installed("pip"));
    pip.args(["-m", "pip", "--python"]).arg(&environment);
    pip.args(["install", "--no-deps", "--no-index", "--no-build-isolation", PACKAGE, "--target"]);
    programs::run(pip.arg(site.path()));
    assert!(site.path().join("tollgate/py.typed").exists());

    let tests = Path::new(PACKAGE).join("tests");
    let mut cluster = Cluster::start(&Settings { packs: vec![tests.join("shop")], ..Settings::default() });
    let leader = cluster.leader();
    cluster.nodes.rotate_left(leader);
    let urls: Vec<_> = cluster.nodes.iter().map(|node| format!("http://{}", node.http)).collect();

    let mut python = tools::venv_python(&environment);
    python.env("PYTHONPATH", site.path()).env("TOLLGATE_TEST_URLS", urls.join(" "));
    python.env("TOLLGATE_TEST_LEADER", cluster.nodes[0].process_id().to_string());
    programs::run(python.arg(tests.join("test_client.py")));
}

#[test]
fn client_follows_referrals_between_cells() {
    let tests = Path::new(PACKAGE).join("tests");
    let settings =
        Settings { keys: "compiled_schemas = false", packs: vec![tests.join("shop")], ..Settings::default() };
    let cells = Cells::start("customer_id", &[("a", "0-3"), ("b", "4-7")], settings);
    let urls: Vec<_> = cells.servers.iter().map(|cell| format!("http://{}", cell.http)).collect();

    let mut python = tools::venv_python(&tools::installed("pyarrow"));
    python.env("PYTHONPATH", PACKAGE).env("TOLLGATE_TEST_URLS", urls.join(" "));
    programs::run(python.arg("-B").arg(tests.join("test_cells.py")));
}

#[test]
fn package_passes_strict_type_checks() {
    let mut mypy = tools::venv_python(&tools::installed("pyarrow"));
    programs::run(mypy.args(["-m", "mypy", "--cache-dir=/dev/null", "tollgate"]).current_dir(PACKAGE));
}
