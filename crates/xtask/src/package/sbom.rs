//! Renders the server's dependency graph as a software bill of materials (SBOM) in CycloneDX 1.5 JSON.

use super::dependencies::{Crate, Graph};
use serde_json::{Value, json};

/// Returns the SBOM of the binary with the hash `sha256`. It has no timestamp or serial number, which keeps
/// the packages reproducible. `bundled` lists the npm packages in the web console.
pub(super) fn render(graph: &Graph, bundled: &[Value], sha256: &str) -> String {
    let (server, libraries): (Vec<_>, Vec<_>) = graph.keys().partition(|package| package.name == "tollgate");
    let mut server = component(server[0]);
    server["type"] = json!("application");
    server["hashes"] = json!([{ "alg": "SHA-256", "content": sha256 }]);

    let bundled: Vec<Value> = bundled.iter().map(npm_component).collect();
    let dependencies = graph.iter().map(|(package, dependencies)| {
        let mut references: Vec<Value> = dependencies.iter().map(|package| purl(package).into()).collect();
        if package.name == "tollgate-api-http" {
            references.extend(bundled.iter().map(|component| component["purl"].clone()));
        }
        json!({ "ref": purl(package), "dependsOn": references })
    });

    let document = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": server },
        "components": Value::from_iter(libraries.into_iter().map(component).chain(bundled.clone())),
        "dependencies": Value::from_iter(dependencies),
    });

    format!("{document:#}\n")
}

fn component(package: &Crate) -> Value {
    library(&purl(package), &package.name, &package.version, &package.license)
}

fn npm_component(package: &Value) -> Value {
    let name = package["name"].as_str().unwrap_or_default();
    let version = package["version"].as_str().unwrap_or_default();
    let license = package["license"].as_str().unwrap_or_default();
    library(&format!("pkg:npm/{}@{version}", name.replace('@', "%40")), name, version, license)
}

fn library(purl: &str, name: &str, version: &str, license: &str) -> Value {
    json!({
        "type": "library",
        "bom-ref": purl,
        "name": name,
        "version": version,
        "purl": purl,
        "licenses": [{ "expression": license }],
    })
}

/// Returns the package URL, by which scanners look up vulnerabilities.
fn purl(package: &Crate) -> String {
    // The `cargo` type refers to crates.io, where the workspace's crates are not published.
    let kind = if package.is_workspace_member { "generic" } else { "cargo" };
    format!("pkg:{kind}/{}@{}", package.name, package.version.replace('+', "%2B"))
}
