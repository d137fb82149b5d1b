//! Node selection with `--url`, configuration from the environment, JSON logs and shell completions.

use super::{command, outcome, run};
use crate::support::{
    certificates::Authority,
    security::start_with_tls,
    server::{Server, Settings},
};
use serde_json::Value;
use std::{fs, process::Command};

#[test]
fn commands_reach_only_the_named_node() {
    let settings = Settings { partitions: 1, keys: "compiled_schemas = false", ..Settings::default() };
    let named = Server::with(&settings);
    let mut other = Server::prepare(&settings);

    // A restored copy has the same database ID and host ID as the original.
    let directory = tempfile::tempdir().unwrap();
    let [backup, copy] = ["backup", "copy"].map(|name| directory.path().join(name).display().to_string());
    assert_eq!(outcome(&mut named.command(&["backup", &backup, "--url", &named.http.to_string()])).code, 0);
    assert_eq!(outcome(&mut other.command(&["restore", &backup, "--data-dir", &copy])).code, 0);

    other.arguments.push(format!("--data-dir={copy}"));
    other.restart();

    let [url, other_url] = [&named, &other].map(|server| format!("http://{}/", server.http));
    let run =
        |variable: &str, arguments: &[&str]| outcome(named.command(arguments).env("TOLLGATE_URL", variable));
    assert_eq!(run(&url, &["sql", "CREATE TABLE marker (id INTEGER)"]).code, 0);

    let volt = named.volt.to_string();
    let port = named.volt.port().to_string();
    let list = format!("http://127.0.0.1:1, {url},{other_url}");
    for (variable, options) in [
        (list.as_str(), &[][..]),
        (&other_url, &["--url", &url]),
        (&other_url, &["--volt-address", &volt]),
        ("not a URL", &["--volt-address", &volt]),
        (&url, &["--volt-address", &port]),
    ] {
        for words in [&["schema", "show"][..], &["status"]] {
            let shown = run(variable, &[words, options].concat());
            assert!(shown.out.to_lowercase().contains("marker"), "{options:?}: {shown:?}");
        }
    }

    for (variable, arguments, expected) in [
        (other_url.as_str(), &["sql", "DROP TABLE marker", "--volt-address", &port][..], "different nodes"),
        (&url, &["sql", "DROP TABLE marker", "--url", ""], "--url is not"),
        ("http://127.0.0.1:1", &["schema", "show"], "listening on 127.0.0.1:1;"),
        ("http://ann:hunter2@a", &["export", "status"], "TOLLGATE_URL must not contain"),
        (&list, &["cluster", "drain"], "name the node"),
    ] {
        let failed = run(variable, arguments);
        assert!(
            failed.code == 1 && failed.err.contains(expected) && !failed.err.contains("hunter2"),
            "{failed:?}"
        );
    }
}

#[test]
fn output_never_replaces_an_input_file() {
    let directory = tempfile::tempdir().unwrap();
    let input = directory.path().join("input");
    fs::write(&input, "original").unwrap();

    for arguments in [
        "rules backtest shop --events input --html ./input",
        "rules backtest shop --events payments=input --html input",
        "rules export shop --events input --output ./input",
        "sql --file input --output ./input",
    ] {
        let words: Vec<&str> = arguments.split(' ').collect();
        let failed = run(directory.path(), &words);
        assert!(failed.code == 1 && failed.err.contains("must not be"), "{arguments}: {failed:?}");
        assert_eq!(fs::read_to_string(&input).unwrap(), "original");
    }
}

#[test]
fn unprivileged_api_key_works_over_tls_with_system_trust() {
    let authority = Authority::new();
    let server = start_with_tls(&authority, "");
    let url = format!("https://{}", server.http);
    let created = outcome(&mut server.command(&[
        "api-key",
        "create",
        "a_b",
        "--roles",
        "application",
        "--json",
        "--url",
        &url,
    ]));

    let key = created.json()["key"].as_str().unwrap().to_string();
    let run = |arguments: &[&str]| {
        let mut command = server.command(arguments);
        command.env_remove("TOLLGATE_CA_FILE").env("SSL_CERT_FILE", authority.file());
        outcome(command.env("TOLLGATE_URL", &url).env("TOLLGATE_API_KEY", &key))
    };

    let called = run(&["call", "@Ping"]);
    assert_eq!(called.code, 0, "{called:?}");

    let denied = run(&["export", "status"]);
    assert!(denied.code == 1 && denied.err.contains("MONITOR"), "{denied:?}");
}

#[test]
fn flags_override_the_environment_and_logs_are_json() {
    let shell = "export TOLLGATE_LOG_FORMAT=text TOLLGATE_PARTITIONS=1 TOLLGATE_LISTEN_HTTP=127.0.0.1:1 \
                 TOLLGATE_HTTP=1 TOLLGATE_PORT=tcp://127.0.0.1:1 TOLLGATE_USERS_0_NAME=ann \
                 TOLLGATE_USERS_0_ROLES=admin TOLLGATE_USERS_0_PASSWORD=491827364550918273";
    let mut server = Server::prepare(&Settings { shell, ..Settings::default() });
    server.arguments.extend(["--log-format=json".to_string(), format!("--http-port={}", server.http.port())]);
    server.credentials.user = "ann".into();
    server.credentials.password = "491827364550918273".into();

    server.restart();
    let status = outcome(&mut server.command(&["status", "--json", "--url", &server.http.to_string()]));
    assert_eq!((status.code, status.json()["health"]["partitions"].as_array().unwrap().len()), (0, 1));
    assert!(server.stop().success());

    let log = server.log();
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    assert!(lines.iter().any(|line| line["message"] == "serving" && line["level"] == "INFO"), "{log}");
    assert!(lines.iter().any(|line| line["key"] == "users.0.password"), "{log}");
    assert!(log.contains("did you mean TOLLGATE_LISTEN_HTTP?"), "{log}");
    for absent in [server.credentials.password.as_str(), "TOLLGATE_PORT", "TOLLGATE_LOG_FORMAT"] {
        assert!(!log.contains(absent), "{log}");
    }
}

#[test]
fn configuration_errors_use_the_configured_log_format() {
    let directory = tempfile::tempdir().unwrap();
    let check = |variables: &[(&str, &str)], expected: &str| {
        let failed = outcome(command(directory.path(), &["serve"]).envs(variables.iter().copied()));
        let line: Value = serde_json::from_str(&failed.err).expect(&failed.err);
        assert!(failed.code == 1 && line["message"].as_str().unwrap().contains(expected), "{failed:?}");
    };

    check(&[("TOLLGATE_LOG_FORMAT", "json"), ("TOLLGATE_CLUSTER_NAME", "a b")], "TOLLGATE_CLUSTER_NAME");
    fs::write(directory.path().join("tollgate.toml"), "log_format = 'json'\n[listen").unwrap();
    check(&[("RUST_LOG", "off")], "line 2");
}

#[test]
fn init_creates_the_data_directory_from_the_environment() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(outcome(command(directory.path(), &["init"]).env("TOLLGATE_DATA_DIR", "other")).code, 0);
    assert!(directory.path().join("other").is_dir() && !directory.path().join("tollgate-data").exists());
}

#[test]
fn bash_completes_options_of_subcommands() {
    let directory = tempfile::tempdir().unwrap();
    let script = run(directory.path(), &["completions", "bash"]).out;
    let query = "COMP_WORDS=(tollgate cluster status --u); COMP_CWORD=3; _tollgate tollgate --u status";
    let file = directory.path().join("complete.sh");
    fs::write(&file, format!("{script}\n{query}; echo $COMPREPLY")).unwrap();
    assert_eq!(outcome(Command::new("bash").arg(file)).out, "--url\n");
}
