//! Packs of rules that every program brings along, to be written down where somebody wants to change them.

/// The files of a pack: names and texts.
pub type PackFiles = &'static [(&'static str, &'static str)];

macro_rules! files_of {
    ($pack:literal, $($name:literal),+) => {
        &[$(($name, include_str!(concat!("../../../procedures/packs/", $pack, "/", $name)))),+]
    };
}

/// Payments, judged over HTTP and from a Kafka topic.
pub const PAYMENTS: PackFiles = files_of![
    "payments",
    "amount.csv",
    "assess.test.toml",
    "assess.toml",
    "levels.toml",
    "schema.sql",
    "transactions.test.toml",
    "transactions.toml"
];

/// What taps at the metro's gates are fraud.
pub const TRANSIT: PackFiles = files_of!["transit", "entry.toml"];
