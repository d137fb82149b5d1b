//! A payment policy with several entities, labels and a TTL, and a [`model`] of its behavior. The simulator
//! and the fault test in [`faults`] both run it.
//!
//! The policy publishes the time and features of each decision to a stream that outlives the TTL. The model
//! can therefore also check decisions whose responses were lost and whose rows have expired.

mod faults;
pub(crate) mod model;

pub(crate) const PACK: &str = "shop";
pub(crate) const AUDIT_STREAM: &str = "pay_audit";

/// The key column of each entity. The last entity exists only in odd versions of the pack.
const ENTITIES: [&str; 4] = ["card", "device", "merchant", "ip"];

/// The name and expression of each feature that is computed over an entity's window.
const FEATURES: [(&str, &str); 5] = [
    ("count", "size()"),
    ("sum", "sum(p, p.id)"),
    ("cards", "map(p, p.card).distinct().size()"),
    ("frauds", "filter(p, p.label == \"fraud\").size()"),
    ("recent", "size()"),
];

/// A payment's key for each entity. Cards must be below 128.
pub(crate) type Keys = [i64; ENTITIES.len()];

/// The sequence of versions of the pack.
#[derive(Clone, Copy)]
pub(crate) struct Versions {
    /// The window of the feature `recent`. The other windows and the TTLs are multiples of it.
    pub(crate) unit_seconds: i64,
}

impl Versions {
    fn window_seconds(self) -> i64 {
        3 * self.unit_seconds
    }

    /// Returns the TTL of a version. In every third version, rows expire while they are inside the window.
    fn ttl_seconds(self, version: i64) -> i64 {
        self.unit_seconds * if version % 3 == 2 { 2 } else { 4 }
    }

    /// Returns the statement to run after deploying a version whose TTL is too short for a pack to declare.
    pub(crate) fn cutting_statement(self, version: i64) -> Option<String> {
        let seconds = self.ttl_seconds(version);
        (seconds < self.window_seconds()).then(|| {
            format!(
                "ALTER TABLE pays ALTER USING TTL {seconds} SECONDS ON COLUMN at CUT WINDOWS OF '{PACK}.pay'"
            )
        })
    }

    /// Returns the files of a version. Its response is the sum of the version and all features.
    pub(crate) fn files(self, version: i64) -> Vec<(String, String)> {
        let mut indexes = String::new();
        let mut entities = String::new();
        let mut features = String::new();
        let mut checksum = version.to_string();
        for key in entities_of(version) {
            indexes += &format!("CREATE INDEX by_{key} ON pays ({key}, at);\n");
            entities += &format!("the_{key} = '{key}'\n");

            for (name, aggregate) in FEATURES {
                let seconds = if name == "recent" { self.unit_seconds } else { self.window_seconds() };
                features += &format!("{key}_{name} = 'the_{key}.pays.within(\"{seconds}s\").{aggregate}'\n");
                checksum += &format!(" + {key}_{name}");
            }
        }

        let columns = ENTITIES.map(|key| FEATURES.map(|(name, _)| format!("{key}_{name} BIGINT DEFAULT 0")));
        let columns = columns.as_flattened().join(", ");
        let ttl_seconds = self.ttl_seconds(version).max(self.window_seconds());
        let schema = format!(
            "CREATE TABLE pays (id BIGINT NOT NULL, card BIGINT NOT NULL, device BIGINT NOT NULL,
                merchant BIGINT NOT NULL, ip BIGINT NOT NULL, note VARCHAR(4000 BYTES) NOT NULL,
                at TIMESTAMP DEFAULT NOW NOT NULL, label VARCHAR(8))
                USING TTL {ttl_seconds} SECONDS ON COLUMN at;
            PARTITION TABLE pays ON COLUMN card;
            {indexes}
            CREATE STREAM {AUDIT_STREAM} PARTITION ON COLUMN card (id BIGINT NOT NULL, card BIGINT NOT NULL,
                at TIMESTAMP NOT NULL, pack_version BIGINT, {columns});"
        );

        let policy = format!(
            "policy = 'pay'
            event = {{ table = 'pays', time = 'at', id = 'id', label = 'label' }}
            otherwise = {{ action = 'ACCEPT' }}
            http = {{ path = '/pay', answer = {{ checksum = '{checksum}' }} }}
            publish = {{ stream = '{AUDIT_STREAM}', columns = {{ pack_version = '{version}' }} }}

            [entities]
            {entities}
            [features]
            {features}
            [[rule]]
            name = 'known_fraud'
            when = 'device_frauds > 3'
            reason = 'the device was used for fraud'
            action = 'REVIEW'"
        );

        vec![("pay.toml".to_string(), policy), ("schema.sql".to_string(), schema)]
    }
}

fn entities_of(version: i64) -> &'static [&'static str] {
    if version % 2 == 1 { &ENTITIES } else { &ENTITIES[..3] }
}
