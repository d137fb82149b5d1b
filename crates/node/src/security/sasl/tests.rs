//! Tests of valid and invalid SASL exchanges.

use super::{testing::OneUser, *};
use crate::security::verifier::Hash;
use base64::{Engine, engine::general_purpose::STANDARD};
use rand::{RngExt, SeedableRng, rngs::SmallRng};

const SALT: &[u8] = b"of sixteen bytes";
const SCRAM: [Mechanism; 2] = [Mechanism::ScramSha256, Mechanism::ScramSha512];

fn hash_of(mechanism: Mechanism) -> Hash {
    if mechanism == Mechanism::ScramSha256 { Hash::Sha256 } else { Hash::Sha512 }
}

fn expect_rejection(step: Step) -> SaslError {
    match step {
        Step::Refused { reason, .. } => reason,
        other => panic!("expected a rejection, got {other:?}"),
    }
}

fn expect_challenge(step: Step) -> String {
    match step {
        Step::Continue(bytes) => String::from_utf8(bytes).unwrap(),
        other => panic!("expected a challenge, got {other:?}"),
    }
}

/// A SCRAM client, implemented from the RFC.
struct Client {
    hash: Hash,
    header: &'static str,
    bare: String,
    password: String,
}

impl Client {
    fn new(mechanism: Mechanism, header: &'static str, user: &str, password: &str) -> Client {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Client {
            hash: hash_of(mechanism),
            header,
            bare: format!("n={user},r=clientnonce"),
            password: password.into(),
        }
    }

    fn first(&self) -> Vec<u8> {
        format!("{}{}", self.header, self.bare).into_bytes()
    }

    /// Returns the client's final message and the expected server response.
    fn last(&self, challenge: &str) -> (String, String) {
        self.last_with_nonce(challenge, challenge.split(',').next().unwrap())
    }

    fn last_with_nonce(&self, challenge: &str, nonce: &str) -> (String, String) {
        let fields: Vec<&str> = challenge.split(',').collect();
        let salt = STANDARD.decode(&fields[1][2..]).unwrap();
        let salted =
            self.hash.salted_password(self.password.as_bytes(), &salt, fields[2][2..].parse().unwrap());
        let without_proof = format!("c={},{nonce}", STANDARD.encode(self.header));
        let auth_message = format!("{},{challenge},{without_proof}", self.bare);

        let client_key = self.hash.hmac(&salted, &[b"Client Key"]);
        let signature = self.hash.hmac(&self.hash.digest(&client_key), &[auth_message.as_bytes()]);
        let proof: Vec<u8> = client_key.iter().zip(&signature).map(|(key, mask)| key ^ mask).collect();

        let server_key = self.hash.hmac(&salted, &[b"Server Key"]);
        let response = STANDARD.encode(self.hash.hmac(&server_key, &[auth_message.as_bytes()]));
        (format!("{without_proof},p={}", STANDARD.encode(proof)), format!("v={response}"))
    }
}

/// RFC 7677, section 3.
#[test]
fn rfc_7677_example() {
    let users = OneUser::new("user", "pencil", &STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap());
    let mut exchange = Exchange::with_nonce_text(Mechanism::ScramSha256, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
    let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let challenge = expect_challenge(exchange.step(&users, b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"));
    assert_eq!(challenge, format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"));

    let last = format!("c=biws,r={nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
    let bytes = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=".to_vec();
    assert_eq!(exchange.step(&users, last.as_bytes()), Step::Done { user: "user".into(), bytes });
    assert_eq!(expect_rejection(exchange.step(&users, last.as_bytes())), SaslError::Finished);
}

#[test]
fn scram_accepts_passwords_with_and_without_saslprep() {
    for (stored, typed, is_valid) in [
        ("m²\u{a0}e\u{301}\u{ad}", "m2 é", true),
        ("m²\u{a0}e\u{301}\u{ad}", "m²\u{a0}e\u{301}\u{ad}", true),
        // SASLprep prohibits the emoji, so clients use the raw password.
        ("²🦀", "²🦀", true),
        // libpq normalizes this password, although the result mixes text directions.
        ("\u{5d0}™\u{5d0}", "\u{5d0}TM\u{5d0}", true),
        ("m²", "m3", false),
        ("\u{ad}", "", false),
    ] {
        let users = OneUser::new("ann", stored, SALT);
        for mechanism in SCRAM {
            let client = Client::new(mechanism, "n,,", "ann", typed);
            let mut exchange = Exchange::new(mechanism, [0; NONCE_BYTES]);
            let (last, response) = client.last(&expect_challenge(exchange.step(&users, &client.first())));
            let done = Step::Done { user: "ann".into(), bytes: response.into_bytes() };
            assert_eq!(exchange.step(&users, last.as_bytes()) == done, is_valid, "{typed}");
        }
    }
}

#[test]
fn random_users_authenticate_only_with_correct_password() {
    let mut random = SmallRng::seed_from_u64(7);
    let letters: Vec<char> = "ab,=\"'\\ é漢🦀2C3D\n".chars().collect();
    for round in 0..12 {
        let mut text = || -> String {
            let length = random.random_range(1..20);
            (0..length).map(|_| letters[random.random_range(0..letters.len())]).collect()
        };
        let user = text();
        let password = text();
        let other = text() + "x";
        let users = OneUser::new(&user, &password, SALT);

        for mechanism in SCRAM {
            for header in ["n,,", "y,,"] {
                let client = Client::new(mechanism, header, &user, &password);
                let mut exchange = Exchange::new(mechanism, [round; NONCE_BYTES]);
                let (last, response) = client.last(&expect_challenge(exchange.step(&users, &client.first())));
                let done = Step::Done { user: user.clone(), bytes: response.into_bytes() };
                assert_eq!(exchange.step(&users, last.as_bytes()), done);
            }

            // A wrong password and an unknown user get the same responses.
            let responses = [(&user, &other), (&other, &password)].map(|(user, password)| {
                let client = Client::new(mechanism, "n,,", user, password);
                let mut exchange = Exchange::new(mechanism, [round; NONCE_BYTES]);
                let challenge = expect_challenge(exchange.step(&users, &client.first()));
                let (last, _) = client.last(&challenge);

                match exchange.step(&users, last.as_bytes()) {
                    Step::Refused { reason: SaslError::Credentials { .. }, bytes } => {
                        (challenge.len(), bytes)
                    }
                    step => panic!("{step:?}"),
                }
            });
            assert_eq!(responses[0], responses[1]);
            assert_eq!(responses[0].1, b"e=invalid-proof");
        }

        let plain = |message: String| {
            Exchange::new(Mechanism::Plain, [0; NONCE_BYTES]).step(&users, message.as_bytes())
        };
        let done = Step::Done { user: user.clone(), bytes: Vec::new() };
        assert_eq!(plain(format!("\0{user}\0{password}")), done);
        assert_eq!(plain(format!("{user}\0{user}\0{password}")), done);

        let reason = SaslError::OtherIdentity { user: user.clone() };
        assert_eq!(expect_rejection(plain(format!("{other}\0{user}\0{password}"))), reason);
        assert_eq!(
            expect_rejection(plain(format!("\0{user}\0{other}"))),
            SaslError::Credentials { user: user.clone() }
        );
        assert_eq!(
            expect_rejection(plain(format!("\0{other}\0{password}"))),
            SaslError::Credentials { user: other }
        );
    }
}

#[test]
fn truncated_and_changed_messages_do_not_authenticate() {
    let users = OneUser::new("ann", "pencil", SALT);
    let mut random = SmallRng::seed_from_u64(3);
    for mechanism in SCRAM {
        let client = Client::new(mechanism, "n,,", "ann", "pencil");
        let start = || Exchange::new(mechanism, [5; NONCE_BYTES]);
        let first = client.first();
        let challenge = expect_challenge(start().step(&users, &first));
        let last = client.last(&challenge).0.into_bytes();

        let mut attempts: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        attempts.extend((0..first.len()).map(|length| (first[..length].to_vec(), last.clone())));
        attempts.extend((0..last.len()).map(|length| (first.clone(), last[..length].to_vec())));
        for _ in 0..2000 {
            let mut first = first.clone();
            let mut last = last.clone();
            let changed = if random.random() { &mut first } else { &mut last };
            let index = random.random_range(0..changed.len());
            changed[index] ^= random.random_range(1..=255u8);
            attempts.push((first, last));
        }

        for (first, last) in attempts {
            let mut exchange = start();
            let step = exchange.step(&users, &first);
            assert!(!matches!(step, Step::Done { .. }));
            let step = exchange.step(&users, &last);
            assert!(matches!(step, Step::Refused { .. }), "{step:?}");
        }

        // Replay the proof in an exchange with a different nonce.
        let mut exchange = Exchange::new(mechanism, [6; NONCE_BYTES]);
        exchange.step(&users, &first);
        assert_eq!(expect_rejection(exchange.step(&users, &last)), SaslError::Nonce);

        let mut exchange = Exchange::new(mechanism, [6; NONCE_BYTES]);
        let other = expect_challenge(exchange.step(&users, &first));
        let nonce = |text: &str| text.split(',').next().unwrap().to_owned();
        let replayed = String::from_utf8(last).unwrap().replace(&nonce(&challenge), &nonce(&other));
        let reason = SaslError::Credentials { user: "ann".into() };
        assert_eq!(expect_rejection(exchange.step(&users, replayed.as_bytes())), reason);
    }
}

#[test]
fn repeated_client_nonce_of_old_librdkafka_is_accepted() {
    let users = OneUser::new("ann", "pencil", SALT);
    for mechanism in [Mechanism::ScramSha256, Mechanism::ScramSha512] {
        let client = Client::new(mechanism, "n,,", "ann", "pencil");
        let finish = |change: fn(&str) -> String| {
            let mut exchange = Exchange::new(mechanism, [5; NONCE_BYTES]);
            let challenge = expect_challenge(exchange.step(&users, &client.first()));
            let nonce = change(&challenge.split(',').next().unwrap()["r=".len()..]);
            let (last, response) = client.last_with_nonce(&challenge, &format!("r={nonce}"));
            (exchange.step(&users, last.as_bytes()), response)
        };

        let (step, response) = finish(|nonce| format!("clientnonce{nonce}"));
        let bytes = response.into_bytes();
        assert_eq!(step, Step::Done { user: "ann".into(), bytes });

        // Any other nonce is rejected, even with a valid proof.
        let others: [fn(&str) -> String; 5] = [
            |nonce| format!("clientnonceclientnonce{nonce}"),
            |nonce| format!("{nonce}{nonce}"),
            |nonce| nonce["clientnonce".len()..].to_string(),
            |nonce| format!("x{nonce}"),
            |_| "clientnonce".to_string(),
        ];
        for other in others {
            assert_eq!(expect_rejection(finish(other).0), SaslError::Nonce);
        }
    }
}

#[test]
fn errors_name_invalid_field() {
    let users = OneUser::new("ann", "pencil", SALT);
    let long = "x".repeat(MESSAGE_BYTES_MAX);
    for (message, text) in [
        ("", "gs2-header: missing"),
        ("p=tls-unique,,n=ann,r=x", "gs2-header: channel binding is not supported"),
        ("z,,n=ann,r=x", "gs2-header: invalid character"),
        ("n,a=bob,n=ann,r=x", "authzid: user \"ann\""),
        ("n,b=ann,n=ann,r=x", "authzid: missing"),
        ("n,,n=,r=x", "username: empty"),
        ("n,,n=a=2c,r=x", "username: \"=\""),
        ("n,,n=a\0,r=x", "username: invalid character"),
        ("n,,m=1,n=ann,r=x", "extension: mandatory"),
        ("n,,n=ann", "nonce: missing"),
        ("n,,n=ann,r=a b", "nonce: invalid character"),
        ("n,,n=ann,r=x,tokenauth=true", "extension: delegation tokens"),
        ("n,,n=ann,r=x,what", "extension: expected attribute=value"),
        (&format!("n,,n={},r=x", &long[..NAME_BYTES_MAX + 1]), "username: 257 bytes"),
        (&format!("n,,n=ann,r={}", &long[..513]), "nonce: 513 bytes"),
        (&format!("n,,n=ann,r={long}"), "message: 4107 bytes"),
    ] {
        let mut exchange = Exchange::new(Mechanism::ScramSha256, [0; NONCE_BYTES]);
        let reason = expect_rejection(exchange.step(&users, message.as_bytes())).to_string();
        assert!(reason.starts_with(text), "{message}: {reason}");
    }

    let mut exchange = Exchange::new(Mechanism::ScramSha512, [0; NONCE_BYTES]);
    expect_challenge(exchange.step(&users, b"n,a=ann,n=ann,r=x,e=1"));
    assert_eq!(
        expect_rejection(exchange.step(&users, b"c=biws,r=x,p=AA==")),
        SaslError::ChannelBindingChanged
    );

    for (message, text) in
        [("ann", "authcid: missing"), ("\0ann\0", "passwd: empty"), ("\0a\0b\0c", "message: 1 extra")]
    {
        let step = Exchange::new(Mechanism::Plain, [0; NONCE_BYTES]).step(&users, message.as_bytes());
        assert!(expect_rejection(step).to_string().starts_with(text));
    }
}

#[test]
fn truncated_and_changed_plain_messages_do_not_authenticate() {
    let users = OneUser::new("ann", "pencil", SALT);
    let mut random = SmallRng::seed_from_u64(4);
    let valid = b"ann\0ann\0pencil";
    let step = |bytes: &[u8]| Exchange::new(Mechanism::Plain, [0; NONCE_BYTES]).step(&users, bytes);
    assert!(matches!(step(valid), Step::Done { .. }));

    for length in 0..valid.len() {
        expect_rejection(step(&valid[..length]));
    }

    for _ in 0..2000 {
        let mut changed = valid.to_vec();
        changed[random.random_range(0..valid.len())] ^= random.random_range(1..=255u8);
        expect_rejection(step(&changed));
    }
}
