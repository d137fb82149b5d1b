//! An erasure takes all that is about one entity, and nothing of others.

use super::operations::{Nobody, World, wallet_with};
use std::collections::BTreeSet;
use tollgate_rules::{
    analysis::{HistorySnapshot, erasure},
    model,
};
use tollgate_schema::{catalog::PackDef, value::Value};

impl World {
    /// The tables in which something was found.
    fn erase(&mut self, pack: &PackDef, whom: (&str, &str)) -> Vec<String> {
        let (views, policies) = (self.0.freeze(), self.0.registry().policies());
        let found =
            erasure::search(&HistorySnapshot::new(&views), policies, pack, whom, &mut Nobody).unwrap();
        self.0.call_own(&erasure::Erase { fingerprint: found.fingerprint, traces: found.rows }).unwrap();
        found.in_tables.into_keys().collect()
    }
}

#[test]
fn an_erasure_leaves_the_key_in_no_table_and_others_as_they_were() {
    erase_after(|_| ());
}

#[test]
fn an_erasure_finds_what_was_kept_under_other_names() {
    erase_after(|pack| {
        for (_, text) in &mut pack.files {
            *text = text.replace("heat", "warmth").replace("policy = \"spends\"", "policy = \"pays\"");
        }
    });
}

/// Erases a wallet after the pack was changed so.
fn erase_after(change: impl FnOnce(&mut PackDef)) {
    const OF_DEPLOYMENTS: [&str; 2] = ["TOLLGATE_DEPLOYMENTS", "TOLLGATE_RULESETS"];
    let end = "  reasons         VARCHAR(1024)      NOT NULL\n);";
    let view =
        "CREATE VIEW alerted (who, n) AS SELECT wallet_id, COUNT(*) FROM wallet_alerts GROUP BY wallet_id;";
    let mut pack = wallet_with(&[(end, &format!("{end} {view}"))]);
    let mut world = World::new(&pack);
    world.live(1, 0..100, true);
    let tables = |world: &World| -> Vec<_> {
        world
            .0
            .catalog()
            .tables
            .iter()
            .filter(|table| !table.is_stream() && !OF_DEPLOYMENTS.contains(&&*table.name))
            .map(|table| world.0.table(&table.name))
            .collect()
    };
    let before = tables(&world);
    world.0.call("WALLETS.upsert", ("janet", 2)).unwrap();
    for (id, cents) in [("a", 90_000), ("b", 90_000), ("c", 90_000), ("d", 1)] {
        world.spend("janet", id, cents, "d");
        world.label("challenge", id.to_string(), "failed");
    }
    world.suppress("janet", &[]).unwrap();
    world.0.call("WALLET_ALERTS.insert", ("janet", "a", "rule", "reason")).unwrap();
    change(&mut pack);
    world.deploy(&pack);
    let tables_erased = world.erase(&pack, ("wallet", "janet"));
    assert_eq!(tables_erased.len(), 8, "{tables_erased:?}");
    assert!(tables(&world) == before);
}

#[test]
fn an_account_that_one_policy_knows_as_the_payee_takes_no_payment_of_its_payer_along() {
    let (mut schema, mut files) = (String::new(), Vec::new());
    for (table, key) in [("notes", "payer"), ("receipts", "payee"), ("transfers", "payer")] {
        schema += &format!(
            "CREATE TABLE {table} (payer INTEGER NOT NULL, payee INTEGER NOT NULL, at TIMESTAMP NOT NULL);
            PARTITION TABLE {table} ON COLUMN {key}; CREATE INDEX of_{table} ON {table} ({key}, at);"
        );
        let policy = format!(
            "policy = '{table}'\nevent = {{ table = '{table}', time = 'at' }}\nentities.account = '{key}'
            otherwise.action = 'PASS'"
        );
        files.extend((table != "notes").then(|| (format!("{table}.toml"), policy)));
    }
    files.insert(1, ("schema.sql".to_string(), schema));
    let pack = PackDef { name: "bank".to_string(), files };
    let mut world = World::new(&pack);
    for procedure in ["NOTES.insert", "receipts", "transfers"] {
        world.0.call(procedure, (1, 7, Value::Timestamp(world.0.now_us))).unwrap();
    }
    assert_eq!(world.erase(&pack, ("account", "7")), ["RECEIPTS", "TOLLGATE_DECISIONS"]);
    assert_eq!(world.erase(&pack, ("account", "1")), ["NOTES", "TOLLGATE_DECISIONS", "TRANSFERS"]);
}

#[test]
fn what_others_got_goes_only_if_its_reason_surely_names_the_key() {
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
    let mut world = World::new(&pack);
    for (wallet, device) in [("10000", "10.0.0.1"), ("jane", "10.0.0.2"), ("other", "10.0.0.3")] {
        world.spend(wallet, wallet, 1000, device);
    }
    for whom in [("wallet", "10000"), ("wallet", "jane"), ("device", "10.0.0.3")] {
        world.erase(&pack, whom);
    }
    assert_eq!(world.0.table("TOLLGATE_LEDGERS").column::<String>("holder"), ["10.0.0.1"]);
    let entries = BTreeSet::from_iter(world.0.table("TOLLGATE_LISTS").column::<String>("entry"));
    assert_eq!(Vec::from_iter(entries), [model::MADE, "10.0.0.1/32"]);
}
