//! Tests of the settings and the renewal of tokens.

use super::*;

const OAUTH: [(&str, &str); 2] = [("security.protocol", "sasl_ssl"), ("sasl.mechanism", "OAUTHBEARER")];
const OIDC: [(&str, &str); 4] = [
    ("sasl.oauthbearer.method", "oidc"),
    ("sasl.oauthbearer.token.endpoint.url", "https://provider/token"),
    ("sasl.oauthbearer.client.id", "tollgate"),
    ("sasl.oauthbearer.client.credentials.client.secret", "hush"),
];

fn properties(lists: &[&[(&str, &str)]]) -> BTreeMap<String, String> {
    lists.concat().iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn from_command(command: &str) -> Arc<Tokens> {
    Arc::new(Tokens::configure(&mut properties(&[&OAUTH]), command).unwrap().unwrap())
}

#[test]
fn settings_of_tokens_do_not_reach_librdkafka() {
    let mut given = properties(&[&OAUTH, &OIDC, &[("sasl.oauthbearer.extensions", "cluster=a, pool=b=c")]]);
    let tokens = Tokens::configure(&mut given, "").unwrap().unwrap();

    assert_eq!(given, properties(&[&OAUTH]));
    assert_eq!(tokens.extensions, [c"cluster", c"a", c"pool", c"b=c"].map(CString::from));
}

#[test]
fn incomplete_or_contradictory_settings_are_rejected() {
    for (mut given, command, expected) in [
        (properties(&[&OAUTH]), "", "needs token_command"),
        (properties(&[&OAUTH, &OIDC]), "true", "both set"),
        (properties(&[&OAUTH, &OIDC[..3]]), "", "requires sasl.oauthbearer.client.secret"),
        (properties(&[&OAUTH, &[("sasl.oauthbearer.method", "odic")]]), "", "method: expected"),
        (properties(&[&OAUTH[1..]]), "true", "security.protocol"),
        (properties(&[&OAUTH, &[("sasl.oauthbearer.extensions", "pool")]]), "true", "NAME=VALUE"),
    ] {
        let error = Tokens::configure(&mut given, command).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn token_is_shared_and_outlasts_a_failed_renewal() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("token");
    let tokens = from_command(&format!("cat {}", file.display()));
    let renew = || {
        tokens.state.lock().next_attempt = None;
        tokens.fetched.wait_while(&mut tokens.poll(), |state| state.is_fetching);
        tokens.wait().map(|token| token.value.clone())
    };

    assert!(renew().unwrap_err().contains("No such file"));
    std::fs::write(&file, "first\n").unwrap();
    assert_eq!(renew().as_deref(), Ok(c"first"));

    std::fs::write(&file, "second\n").unwrap();
    assert_eq!(&*tokens.wait().unwrap().value, c"first");
    assert_eq!(renew().as_deref(), Ok(c"second"));

    std::fs::remove_file(&file).unwrap();
    assert_eq!(renew().as_deref(), Ok(c"second"));
}

#[test]
fn errors_of_a_command_do_not_show_its_token() {
    for command in ["set -x; echo 0123456789abcdef-hush; exit 3", r#"echo '{"token":"hush"}'"#, "true"] {
        let error = from_command(command).wait().err().unwrap();
        assert!(!error.contains("hush"), "{error}");
    }
}
