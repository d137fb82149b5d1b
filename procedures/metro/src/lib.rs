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
    /// Typed handles for the tables in `schema/metro.sql`.
    pub mod metro = "../../schema/metro.sql";
}

const TAP: [&str; 5] = ["card_id", "date_time", "station_id", "activity_code", "amount"];

/// Returns a registry with the metro's tables, procedures and fraud rules.
pub fn registry() -> Registry {
    let registry = Registry::new().schema("metro", metro::DDL, procedures());
    registry
        .and_then(|registry| registry.pack(&pack()))
        .expect("the metro schema, procedures and rules must be valid")
        .event_reader("card_events", &tap_reader::TapReader)
}

/// Returns the `transit` pack of fraud rules, which can be redeployed at run time.
///
/// Any edit to its files, even to a comment, changes the ruleset ID. An upgraded server then replaces the
/// rules that an operator has deployed.
pub fn pack() -> PackDef {
    let files = bundled::TRANSIT.iter().map(|(name, text)| (name.to_string(), text.to_string()));
    PackDef { name: "transit".to_string(), files: files.collect() }
}

fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::single("ValidateEntry", TAP, validate_entry::validate_entry)
            .calling([validate_entry::POLICY])
            .bounded()
            .touching(["cards", "card_events"]),
        Procedure::single("ProcessExit", TAP, process_exit::process_exit).bounded().touching(["card_events"]),
        Procedure::single("RechargeCard", ["card_id", "amount", "station_id"], recharge_card::recharge_card)
            .bounded()
            .touching(["cards"]),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::{ddl, fingerprint::fingerprint};

    /// Existing data directories store this fingerprint, so it may change only together with the block and
    /// snapshot section format versions.
    #[test]
    fn schema_fingerprint_is_stable() {
        let catalog = ddl::parse(metro::DDL).expect("valid schema");
        assert_eq!(fingerprint(&catalog), 0x877c_2455);
    }
}
