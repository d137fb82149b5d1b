//! SASL/OAUTHBEARER with a broker that validates the tokens of a certified provider.

use super::*;
use crate::{
    compat::tools::Service,
    support::import::{self, Source},
};
use std::time::Duration;

const OAUTH: &str = "'security.protocol' = 'sasl_plaintext', 'sasl.mechanism' = 'OAUTHBEARER'";

/// Starts a broker that closes a connection when its token expires.
fn start_broker(issuer: &str) -> KafkaBroker {
    let package = "org.apache.kafka.common.security.oauthbearer";
    let settings = BrokerSettings {
        protocol: "SASL_PLAINTEXT",
        properties: format!(
            "sasl.enabled.mechanisms=OAUTHBEARER\nconnections.max.reauth.ms=60000\n\
             listener.name.outer.oauthbearer.sasl.jaas.config={package}.OAuthBearerLoginModule required;\n\
             listener.name.outer.oauthbearer.sasl.server.callback.handler.class=\
             {package}.OAuthBearerValidatorCallbackHandler\n\
             sasl.oauthbearer.jwks.endpoint.url={issuer}/jwks\nsasl.oauthbearer.expected.issuer={issuer}\n\
             sasl.oauthbearer.expected.audience=kafka\nsasl.oauthbearer.clock.skew.seconds=0\n"
        ),
        java_options: vec![format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={issuer}/jwks")],
        ..BrokerSettings::default()
    };

    let broker = KafkaBroker::start_cluster(1, &settings).remove(0);
    broker.create_topic("pays", 1, &[]);
    broker.create_topic("paid", 2, &[]);
    broker
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn tokens_come_from_the_provider_or_a_command_and_are_renewed() {
    let provider = Service::identity_provider("http://localhost");
    let issuer = format!("http://{}", provider.address);
    let broker = start_broker(&issuer);
    let source = Source::connect(broker.address, &[]);
    let start = |keys: String| {
        let connection = format!("brokers = '{}'\n{keys}\n", broker.link.address);
        Server::with(&settings(import_section(&connection) + &export_section("exactly_once", &connection)))
    };

    let mut server = start(format!(
        "properties = {{ {OAUTH}, 'sasl.oauthbearer.method' = 'oidc', 'sasl.oauthbearer.scope' = 'produce', \
         'sasl.oauthbearer.token.endpoint.url' = '{issuer}/token', 'sasl.oauthbearer.client.id' = 'tollgate', \
         'sasl.oauthbearer.client.secret' = 'mistaken', 'sasl.oauthbearer.extensions' = 'pool=a' }}"
    ));
    let error = import::wait_for_state(&server, "pays", "waiting");
    assert!(error.contains("invalid_client") && !error.contains("mistaken"), "{error}");
    wait_for_export_error(&server, "invalid_client");

    server.stop();
    server.change_config("mistaken", "top secret+%");
    server.restart();

    // A token lasts eight seconds.
    for number in 0..3 {
        source.produce("pays", 0, [number]);
        assert_eq!(exported(&broker, number + 1).len(), number + 1);
        wait::pause(Duration::from_secs(9));
    }
    wait_for_export(&server, |status| status["state"] == "running");
    server.stop();

    // This server imports the three records again.
    let server = start(format!(
        r#"properties = {{ {OAUTH} }}
        token_command = '''curl -s -u 'tollgate:top+secret%2B%25' -d grant_type=client_credentials {issuer}/token |
          sed -E 's/.*"access_token":"([^"]*)".*/\1/' '''"#
    ));
    assert_eq!(exported(&broker, 6), [0, 0, 1, 1, 2, 2], "{}", server.log());
}
