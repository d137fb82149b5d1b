//! Tests the OCI image by unpacking it and running its entrypoint in a chroot.

use super::{artifact, can_chroot, enable_metro, load, read, server_in, tap, unpack, write};
use crate::support::{programs, wait};
use ring::digest::{self, SHA256};
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

fn json(path: PathBuf) -> Value {
    serde_json::from_str(&read(path)).unwrap()
}

fn digest(bytes: &[u8]) -> String {
    let hex: String =
        digest::digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{hex}")
}

/// Returns the path of a descriptor's blob, after verifying its size and digest.
fn blob(layout: &Path, descriptor: &Value) -> PathBuf {
    let path = layout.join("blobs").join(descriptor["digest"].as_str().unwrap().replace(':', "/"));
    let bytes = fs::read(&path).unwrap();
    assert!(descriptor["digest"] == digest(&bytes) && descriptor["size"] == bytes.len(), "{descriptor}");
    path
}

/// Verifies the image, unpacks it into `root` under `directory`, and returns its runtime configuration.
pub(super) fn extract(directory: &Path) -> Value {
    let layout = directory.join("layout");
    let root = directory.join("root");
    unpack(&artifact(".tar"), &layout);

    let manifest = json(blob(&layout, &json(layout.join("index.json"))["manifests"][0]));
    let image = json(blob(&layout, &manifest["config"]));
    let layer = blob(&layout, &manifest["layers"][0]);
    assert_eq!(layout.join(json(layout.join("manifest.json"))[0]["Layers"][0].as_str().unwrap()), layer);

    let uncompressed =
        Command::new("gzip").args(["--decompress", "--stdout"]).arg(&layer).output().unwrap().stdout;
    assert_eq!(image["rootfs"]["diff_ids"][0], digest(&uncompressed));

    fs::write(&layer, uncompressed).unwrap();
    unpack(&layer, &root);

    // Make the root directory accessible to all users, as a container engine does.
    programs::run(Command::new("chmod").arg("755").arg(&root));
    image["config"].clone()
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn image_contains_only_the_server_and_runs_as_non_root() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("root");
    let config = extract(directory.path());

    let mut find = Command::new("find");
    find.args([".", "-type", "f", "-perm", "/111", "-not", "-name", "*.so*"]).current_dir(&root);
    assert_eq!(programs::run(&mut find), "./usr/bin/tollgate\n");

    if !can_chroot() {
        return;
    }

    let user = config["User"].as_str().unwrap();
    assert_eq!(user, "65532:65532");

    let words = ["Entrypoint", "Cmd"].into_iter().flat_map(|key| config[key].as_array().unwrap());
    let command: Vec<&str> = words.map(|word| word.as_str().unwrap()).collect();
    let mut server = server_in(&root, user, &command);
    server.spawn();
    assert!(
        !server.wait_for_exit().success() && server.log().contains("/run/secrets/"),
        "the default configuration must require secrets"
    );

    let mut server = server_in(&root, user, &[command[0], "serve", "--config", "/etc/tollgate/trial.toml"]);
    server.restart();
    enable_metro(&mut server, &root.join("etc/tollgate/trial.toml"));
    load(&server);
    assert!(tap(&server, 0).contains("Remaining Balance: 7.50"));
    assert!(server.stop().success());

    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_string()]).unwrap();
    write(root.join("run/secrets/tls.crt"), certified.cert.pem());
    write(root.join("run/secrets/tls.key"), certified.signing_key.serialize_pem());
    write(root.join("run/secrets/admin-password"), "a-long-password\n");
    programs::run(Command::new("chmod").args(["--recursive", "a+rX"]).arg(root.join("run")));

    let mut server = server_in(&root, user, &command);
    server.spawn();
    let metrics = |login: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["--insecure", "--fail", &format!("https://{}/metrics", server.http)]).args(login);
        String::from_utf8(curl.output().unwrap().stdout).unwrap()
    };
    let has_card = || metrics(&["--user", "admin:a-long-password"]).contains("{table=\"CARDS\"} 1\n");
    wait::until_true(has_card).expect("the card did not survive the restart");
    assert_eq!(metrics(&[]), "");
}
