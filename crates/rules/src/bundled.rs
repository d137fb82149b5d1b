//! Rule packs that are embedded in the binary. Users can write them to disk and customize them.

/// The name and contents of each file in a pack.
pub type PackFiles = &'static [(&'static str, &'static str)];

macro_rules! files_of {
    ($pack:literal, $($name:literal),+) => {
        &[$(($name, include_str!(concat!("../../../procedures/packs/", $pack, "/", $name)))),+]
    };
}

/// The pack for payments received over HTTP or from a Kafka topic.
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

/// The pack for the marketplace whose history the payments demo generates.
pub const SHOP: PackFiles = files_of!["shop", "checkout.test.toml", "checkout.toml", "schema.sql"];

/// The pack that detects fraudulent taps at transit gates.
pub const TRANSIT: PackFiles = files_of!["transit", "entry.toml"];
