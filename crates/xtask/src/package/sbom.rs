//! Renders the server's dependency graph as a software bill of materials (SBOM) in CycloneDX 1.5 JSON.

use super::dependencies::{Crate, Graph};
use serde_json::{Value, json};

/// Returns the SBOM of the binary with the hash `sha256`. It has no timestamp or serial number, which keeps
/// the packages reproducible.
pub(super) fn render(graph: &Graph, sha256: &str) -> String {
    let (server, libraries): (Vec<_>, Vec<_>) = graph.keys().partition(|package| package.name == "tollgate");
    let mut server = component(server[0]);
    server["type"] = json!("application");
    server["hashes"] = json!([{ "alg": "SHA-256", "content": sha256 }]);
    let dependencies = graph.iter().map(|(package, dependencies)| {
        json!({ "ref": purl(package), "dependsOn": Value::from_iter(dependencies.iter().map(purl)) })
    });
    let document = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": server },
        "components": Value::from_iter(libraries.into_iter().map(component)),
        "dependencies": Value::from_iter(dependencies),
    });
    format!("{document:#}\n")
}

fn component(package: &Crate) -> Value {
    json!({
        "type": "library",
        "bom-ref": purl(package),
        "name": package.name,
        "version": package.version,
        "purl": purl(package),
        "licenses": [{ "expression": package.license }],
    })
}

/// Returns the package URL, by which scanners look up vulnerabilities.
fn purl(package: &Crate) -> String {
    // The `cargo` type refers to crates.io, where the workspace's crates are not published.
    let kind = if package.is_workspace_member { "generic" } else { "cargo" };
    format!("pkg:{kind}/{}@{}", package.name, package.version.replace('+', "%2B"))
}
