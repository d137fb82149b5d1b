//! Tests of configuration overrides from the environment.

use super::*;
use crate::{Config, parse::parse};
use std::{os::unix::ffi::OsStringExt, path::Path};

/// Builds an environment from `NAME=value` assignments without the prefix.
fn environment(assignments: &[&str]) -> Environment {
    let pairs = assignments.iter().map(|assignment| assignment.split_once('=').unwrap());
    Environment::new(pairs.map(|(name, value)| (format!("TOLLGATE_{name}").into(), value.into())))
}

fn load(text: &str, assignments: &[&str]) -> Result<Config, String> {
    Config::from_sources(Some(Path::new("a.toml")), text, &environment(assignments))
        .map_err(|error| error.to_string())
}

#[test]
fn every_key_can_be_overridden() {
    let file = "[[users]]\nname = 'a'\n[[import]]\n[[export]]\n[[kafka.topics]]";
    let values = "7777 77 true false 10.0.0.7:7 10.0.0.7 async json csv latest required exactly_once crc32 PLAIN \
         {a='7'} {a=['7']}";
    let settings = |assignments: &[&str]| {
        let config = parse("", file, &environment(assignments)).ok()?;
        Some(format!("{:?}", Config { overrides: Vec::new(), warnings: Vec::new(), ..config }))
    };
    let keys = shape::keys(&[], 0);
    let defaults = settings(&[]).unwrap();
    assert!(keys.len() > 100);

    for path in keys {
        let name = spelling(&dotted(&path));
        assert_eq!(resolve(&[], &name), Some(path), "{name} is ambiguous");
        let mut results = values.split(' ').filter_map(|value| settings(&[&format!("{name}={value}")]));
        assert!(results.any(|result| result != defaults), "no test value changes {name}");
    }
}

#[test]
fn values_take_the_type_of_their_key() {
    let file = "partitions = 2\nexecutors = 1\npacks = ['a']\n[[users]]\nname = 'ann'\nroles = ['admin']";
    let assignments = [
        "PARTITIONS=8",
        "PACKS=",
        "FOUR_EYES=1",
        "LIMITS_MEMORY_BYTES=2GB",
        "SCHEMA=['a,b.sql']",
        "CLUSTER_SEEDS=[::1]:1, b:2",
        "USERS_0_PASSWORD=123456789012",
        "USERS_1_ROLES=a,b",
        "USERS_1_NAME=true",
    ];

    let config = load(file, &assignments).unwrap();
    assert_eq!((config.partitions, config.executors, config.four_eyes), (8, 1, true));
    assert_eq!((config.packs.len(), config.schema.len(), config.limits.memory_bytes), (0, 1, 2_000_000_000));
    assert_eq!(config.cluster.seeds, ["[::1]:1", "b:2"]);
    assert_eq!(config.users[0].password.as_ref().unwrap().reveal(), "123456789012");
    assert_eq!((config.users[1].name.as_str(), config.users[1].roles.len()), ("true", 2));
    assert!(!format!("{config:?}").contains("123456789012"));
}

#[test]
fn elements_are_applied_in_numeric_order() {
    let assignments: Vec<_> = (0..12).rev().map(|index| format!("LISTEN_NAMES_{index}=n{index}")).collect();
    let config = load("", &assignments.iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
    assert_eq!(config.listen.names[9..], ["n9", "n10", "n11"]);
}

#[test]
fn map_entries_are_added_or_replaced() {
    let assignments = [
        "EXPORT_0_PROPERTIES_SASL_PASSWORD=1234",
        "EXPORT_0_PROPERTIES_LOG__LEVEL=3",
        "EXPORT=[{ name = 'e', brokers = 'b', streams = ['s'] }]",
        "PROCEDURES_TIME_LIMITS_MS_MonthlyReport=1m",
        "SECURITY_GROUPS_RISK_TEAM=a,b",
        "TRACES_HEADERS_X_API_KEY=k",
    ];

    let config = load("security.groups = { Risk-Team = ['x'], other = ['y'] }", &assignments).unwrap();
    assert_eq!(Vec::from_iter(config.export[0].properties.keys()), ["log_level", "sasl.password"]);
    assert_eq!(config.procedures.time_limits_ms["MonthlyReport"].0, 60_000);
    assert_eq!(format!("{:?}", config.security.groups), r#"{"Risk-Team": ["a", "b"], "other": ["y"]}"#);
    assert_eq!(config.traces.headers["x-api-key"].reveal(), "k");
}

#[test]
fn errors_name_the_variable_without_revealing_secrets() {
    let nested = format!("USERS={}{}", "[".repeat(50_000), "]".repeat(50_000));
    for (assignment, expected) in [
        ("PARTITIONS=four", "expected an integer"),
        ("PARTITIONS=0", "from 1 to 256"),
        ("DATA_DIR=", "data_dir is empty"),
        ("INSECURE=maybe", "expected a boolean"),
        ("LISTEN_HTTP=8080", "invalid address"),
        ("DURABILITY=sink", "unknown variant"),
        ("TLS_KEY=k.pem", "tls.certificate is missing"),
        ("USERS_0_PASSWORD=hunter2", "missing field `name`"),
        ("USERS_0_NAME=ann", "has no roles"),
        ("USERS_4000000000_NAME=a", "no element 0"),
        ("USERS=[{ pasword = 'hunter2' }]", "did you mean `password`"),
        ("USERS=[{ password = 'hunter2'", "invalid TOML array"),
        ("USERS=ann:hunter2", "array of tables"),
        ("TRACES_HEADERS=authorization=hunter2", "inline table"),
        (nested.as_str(), "invalid TOML array"),
    ] {
        let error = load("net_core = true", &["EXECUTORS=1", assignment]).unwrap_err();
        assert!(error.contains(&format!("TOLLGATE_{}", assignment.split_once('=').unwrap().0)), "{error}");
        assert!(
            error.contains(expected) && !error.contains("hunter2") && !error.contains("EXECUTORS"),
            "{error}"
        );
    }

    let in_file = load("[limits]\nconnections = 'x'", &["LIMITS_STREAM_ROWS=1"]).unwrap_err();
    assert!(in_file.starts_with("a.toml: line 2: "), "{in_file}");

    let binary = Environment::new([("TOLLGATE_DATA_DIR".into(), OsString::from_vec(vec![0xff]))]);
    assert_eq!(parse("", "", &binary).unwrap_err(), "TOLLGATE_DATA_DIR: the value is not valid UTF-8");
}

#[test]
fn unknown_variables_get_a_suggestion() {
    for (name, suggestion) in [
        ("PARTITONS", "PARTITIONS"),
        ("LISTEN__HTTP", "LISTEN_HTTP"),
        ("USERS_2_PASWORD", "USERS_2_PASSWORD"),
    ] {
        let error = load("", &[&format!("{name}=1")]).unwrap_err();
        assert!(error.contains(&format!("did you mean TOLLGATE_{suggestion}?")), "{error}");
    }

    for (name, suggestion) in
        [("HTTP_LISTEN", "LISTEN_HTTP"), ("HTTP", "LISTEN_HTTP"), ("MEMORY_BYTES", "LIMITS_MEMORY_BYTES")]
    {
        let warnings = load("", &[&format!("{name}=1")]).unwrap().warnings;
        assert!(warnings[0].ends_with(&format!("did you mean TOLLGATE_{suggestion}?")), "{warnings:?}");
    }

    let error = load("", &["TLS_KEY=k", "TLS_CERTIFICAT=c"]).unwrap_err();
    assert!(error.contains("did you mean TOLLGATE_TLS_CERTIFICATE?"), "{error}");
}

#[test]
fn service_links_and_client_variables_are_ignored() {
    let assignments = [
        "PORT=tcp://127.0.0.1:8080",
        "SERVICE_HOST=10.0.0.1",
        "SERVICE_PORT_HTTP=8080",
        "HTTP_PORT_8080_TCP=tcp://a:1",
        "EXPORT_0_PORT_80_TCP_ADDR=a",
        "SECURITY_GROUPS_SERVICE_PORT=1",
        "URL=http://a",
        "KEY_FILE=k",
        "USER=ann",
    ];

    let config = load("", &assignments).unwrap();
    assert!(config.warnings.is_empty() && config.overrides.is_empty(), "{config:?}");
}
