//! The metro example: stored procedures for transit cards, over the tables in `schema/metro.sql`.
//!
//! - `validate_entry` accepts or rejects a tap, using the fraud rules of the `transit` pack.
//! - `process_exit` records an exit and completes the trip.
//! - `recharge_card` credits a card.
//! - `tap_reader` presents recorded taps in the console.

mod process_exit;
mod recharge_card;
mod tap;
mod tap_reader;
mod validate_entry;

pub use tap::{ACCEPTED, ENTRY, EXIT, FRAUD, REJECTED};
use tollgate_procedures::procedure::Procedure;
use tollgate_registry::Registry;
use tollgate_rules::bundled;
use tollgate_schema::catalog::PackDef;

tollgate_schema_macros::schema! {
    /// `schema/metro.sql`, typed.
    pub mod metro = "../../schema/metro.sql";
}

const TAP: [&str; 5] = ["card_id", "date_time", "station_id", "activity_code", "amount"];

/// The metro: its tables, its procedures, and the rules that they ask.
pub fn registry() -> Registry {
    registry_with([])
}

/// Returns the metro's registry with additional procedures for its tables.
///
/// # Panics
/// Panics if a procedure's name is already in use, or it references an unknown table.
pub fn registry_with(additional: impl IntoIterator<Item = Procedure>) -> Registry {
    let registry = Registry::new().schema("metro", metro::DDL, procedures().into_iter().chain(additional));
    registry
        .and_then(|registry| registry.pack(&pack()))
        .expect("the product's own schemas and rules are sound")
        .event_reader("ValidateEntry", &tap_reader::TapReader)
}

/// What taps are fraud. Its rules can be changed while a server runs.
pub fn pack() -> PackDef {
    let files = bundled::TRANSIT.iter().map(|(name, text)| (name.to_string(), text.to_string()));
    PackDef { name: "transit".to_string(), files: files.collect() }
}

/// The metro's procedures.
fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::single("ValidateEntry", TAP, validate_entry::validate_entry)
            .bounded()
            .touching(["cards", "card_events"])
            .foreseeing(validate_entry::prefetch_hint),
        Procedure::single("ProcessExit", TAP, process_exit::process_exit).bounded().touching(["card_events"]),
        Procedure::single("RechargeCard", ["card_id", "amount", "station_id"], recharge_card::recharge_card)
            .bounded()
            .touching(["cards"])
            .foreseeing(recharge_card::prefetch_hint),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng, SeedableRng, rngs::SmallRng};
    use tollgate_schema::{codec::params::ParamWriter, ddl, fingerprint::fingerprint, value::Value};
    use tollgate_storage::Store;

    /// Data directories outlive binaries: this number may change only with the versions of blocks and
    /// sections.
    #[test]
    fn the_metro_has_the_fingerprint_it_always_had() {
        let catalog = ddl::parse(metro::DDL).expect("the metro's schema");
        assert_eq!(fingerprint(&catalog), 0x8eb0_8e8d);
    }

    /// Parameters are looked at before anybody has checked them.
    #[test]
    fn whatever_the_parameters_are_looking_ahead_does_not_panic() {
        let registry = registry();
        let store = Store::new(registry.catalog().clone());
        let mut rng = SmallRng::seed_from_u64(8);
        let mut good = Vec::new();
        let mut writer = ParamWriter::new(&mut good);
        for value in [Value::Integer(1), Value::BigInt(1), Value::Integer(1), Value::Null, Value::Null] {
            writer.put_value(&value);
        }
        writer.finish();
        for name in ["ValidateEntry", "RechargeCard"] {
            let registered = registry.get(registry.find(name).expect("it is registered"));
            let prefetch_hint = registered.procedure.prefetch_hint.expect("it looks ahead");
            for _ in 0..20_000 {
                let mut bytes = good.clone();
                bytes.truncate(rng.random_range(0..=bytes.len()));
                for _ in 0..rng.random_range(0..3) {
                    if let Some(byte) = rng.random_range(0..bytes.len() + 1).checked_sub(1) {
                        bytes[byte] = rng.random();
                    }
                }
                let foreseen = prefetch_hint(&store, &registered.tables, &bytes);
                assert!(foreseen.is_none() || name == "RechargeCard", "there is no card to tell anybody of");
            }
        }
    }
}
