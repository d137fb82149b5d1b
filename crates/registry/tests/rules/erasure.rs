//! Tests that erasure deletes all data of one entity and leaves other entities untouched.

use super::operations::{Harness, NoProgress, small_scratch, wallet_with};
use std::collections::BTreeSet;
use tollgate_analysis::{HistorySnapshot, erasure};
use tollgate_rules::model;
use tollgate_schema::{catalog::PackDef, value::Value};

impl Harness {
    /// Erases the `(entity, key)` in `subject`, and returns the tables that had matching rows.
    pub(super) fn erase(&mut self, pack: &PackDef, subject: (&str, &str)) -> Vec<String> {
        let snapshots = self.0.read_snapshots();
        let policies = self.0.registry().policies().clone();
        let history = HistorySnapshot::new(&snapshots, small_scratch());
        let now_us = self.0.now_us;
        let mut delete = |call: erasure::Erase| self.0.call_system(&call);

        let subject = &mut erasure::Subject::new(subject.0, subject.1);
        let sources = erasure::CopySources { policies: &policies, untracked_tables: &Default::default() };
        let found =
            erasure::run(&history, sources, pack, subject, now_us, &mut delete, &mut NoProgress).unwrap();
        found.in_tables.into_keys().collect()
    }
}

#[test]
fn erasure_removes_only_the_given_entity() {
    erase_after(|_| ());
}

#[test]
fn erasure_finds_data_of_renamed_policies_and_ledgers() {
    erase_after(|pack| {
        for (_, text) in &mut pack.files {
            *text = text.replace("heat", "warmth").replace("policy = \"spends\"", "policy = \"pays\"");
        }
    });
}

/// Applies `change` to the pack, erases a wallet, and checks that the tables return to their earlier state.
fn erase_after(change: impl FnOnce(&mut PackDef)) {
    const RETAINED_TABLES: [&str; 5] = [
        "TOLLGATE_DEPLOYMENTS",
        "TOLLGATE_LAYOUTS",
        "TOLLGATE_RULESETS",
        "TOLLGATE_TOTALS",
        "TOLLGATE_ROLLUPS",
    ];

    let end = "  reasons         VARCHAR(1024)      NOT NULL\n);";
    let view =
        "CREATE VIEW alerted (who, n) AS SELECT wallet_id, COUNT(*) FROM wallet_alerts GROUP BY wallet_id;";
    let mut pack = wallet_with(&[(end, &format!("{end} {view}"))]);
    let mut harness = Harness::new(&pack);
    harness.simulate(1, 0..100, true);

    let tables = |harness: &Harness| -> Vec<_> {
        harness
            .0
            .catalog()
            .tables
            .iter()
            .filter(|table| !table.is_stream() && !RETAINED_TABLES.contains(&&*table.name))
            .map(|table| harness.0.table(&table.name))
            .collect()
    };

    let before = tables(&harness);
    harness.0.call("WALLETS.upsert", ("janet", 2)).unwrap();
    for (id, cents) in [("a", 90_000), ("b", 90_000), ("c", 90_000), ("d", 1)] {
        harness.spend("janet", id, cents, "d");
        harness.label("challenge", id.to_string(), "failed");
    }

    harness.suppress("janet", &[]).unwrap();
    harness.0.call("WALLET_ALERTS.insert", ("janet", "a", "rule", "reason")).unwrap();
    change(&mut pack);
    harness.deploy(&pack);

    let tables_erased = harness.erase(&pack, ("wallet", "janet"));
    assert_eq!(tables_erased.len(), 8, "{tables_erased:?}");
    assert!(tables(&harness) == before);
}

#[test]
fn erasing_a_payee_keeps_the_payer_rows() {
    let mut schema = String::new();
    let mut files = Vec::new();
    for (table, key) in [("notes", "payer"), ("receipts", "payee"), ("transfers", "payer")] {
        schema += &format!(
            "CREATE TABLE {table} (payer INTEGER NOT NULL, payee INTEGER NOT NULL, at TIMESTAMP NOT NULL);
            PARTITION TABLE {table} ON COLUMN {key}; CREATE INDEX of_{table} ON {table} ({key}, at);"
        );

        let policy = format!(
            "policy = '{table}'\nevent = {{ table = '{table}', time = 'at' }}\nentities.account = '{key}'
            otherwise.action = 'PASS'"
        );
        if table != "notes" {
            files.push((format!("{table}.toml"), policy));
        }
    }

    files.insert(1, ("schema.sql".to_string(), schema));
    let pack = PackDef { name: "bank".to_string(), files };
    let mut harness = Harness::new(&pack);
    for procedure in ["NOTES.insert", "receipts", "transfers"] {
        harness.0.call(procedure, (1, 7, Value::Timestamp(harness.0.now_us))).unwrap();
    }

    assert_eq!(harness.erase(&pack, ("account", "7")), ["RECEIPTS", "TOLLGATE_DECISIONS"]);
    assert_eq!(harness.erase(&pack, ("account", "1")), ["NOTES", "TOLLGATE_DECISIONS", "TRANSFERS"]);
}

#[test]
fn entries_of_others_are_erased_only_if_their_reason_clearly_names_the_key() {
    let pack = wallet_with(&[
        ("watched = { of = \"wallet\"", "watched = { of = 'device'"),
        ("wallet.watched", "false"),
        ("crowded_devices = \"device_id\"", "crowded_devices = { of = 'device_id', match = 'network' }"),
        ("tag = [\"watched\"]\n", ""),
        (
            "give = { trust = 1 }",
            "tag = ['watched']\nlist = { crowded_devices = '1d' }\nreason = '{wallet_id} paid 10000'",
        ),
    ]);

    let mut harness = Harness::new(&pack);
    for (wallet, device) in [("10000", "10.0.0.1"), ("jane", "10.0.0.2"), ("other", "10.0.0.3")] {
        harness.spend(wallet, wallet, 1000, device);
    }

    for subject in [("wallet", "10000"), ("wallet", "jane"), ("device", "10.0.0.3")] {
        harness.erase(&pack, subject);
    }

    assert_eq!(harness.0.table("TOLLGATE_LEDGERS").column::<String>("holder"), ["10.0.0.1"]);

    let entries = BTreeSet::from_iter(harness.0.table("TOLLGATE_LISTS").column::<String>("entry"));
    assert_eq!(Vec::from_iter(entries), [model::LIST_MARKER, "10.0.0.1/32"]);
}
