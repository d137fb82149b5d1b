//! `bench cells`: imports one backlog of payments into a single server and into four cells, checks that their
//! decisions agree, and compares their rows and CPU time. The servers run one after another, so that they do
//! not compete for cores.

use super::{PARTITIONS, broker::Broker, sender::Sender};
use crate::{
    clock,
    contenders::{Contender as _, Options},
    machine,
    node::http,
    samples::Samples,
};
use anyhow::{Context as _, ensure};
use serde_json::{Value as Json, json};
use std::time::Duration;

const TOPIC: &str = "payments";
const CELLS: u32 = 4;
const PAYMENTS_PER_CARD: u64 = 20;
const IMPORT_LIMIT: Duration = Duration::from_secs(3600);

const SCHEMA: &str = "
    CREATE TABLE pays (id BIGINT NOT NULL, card_id BIGINT NOT NULL, cents BIGINT NOT NULL,
      at TIMESTAMP NOT NULL, action VARCHAR(9));
    PARTITION TABLE pays ON COLUMN card_id;
    CREATE INDEX by_card ON pays (card_id, at);";

const POLICY: &str = r#"
    policy = "pay"
    event = { table = "pays", time = "at", id = "id" }
    entities.card = "card_id"
    otherwise.action = "PASS"
    rule = [{ name = "limit", when = "card.pays.within('1d').sum(p, p.cents) > 90000", action = "BLOCK" }]"#;

/// The work that one server has done.
struct Share {
    rows: u64,
    /// The sum of the IDs of the blocked payments.
    blocked: u64,
    cpu_seconds: f64,
}

pub(crate) fn run(records: u64, options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    let broker = Broker::start()?;
    broker.create_topic(TOPIC, "")?;
    Sender::connect(broker.address, TOPIC, &[("enable.idempotence", "true")])?.saturate_keyed(
        records,
        |id| {
            let card = id % (records / PAYMENTS_PER_CARD);
            let payment = json!({ "id": id, "card_id": card, "cents": id * 7919 % 10_007 });
            (Some(card.to_string()), payment.to_string())
        },
    )?;

    let import = format!(
        "\n[[import]]\nname = 'i'\nbrokers = '{}'\ntopic = '{TOPIC}'\npolicy = 'shop.pay'\n",
        broker.address
    );
    let single = measure(options, &import).context("the single server")?;
    let cells = (0..CELLS).map(|cell| measure(options, &(import.clone() + &cell_section(cell))));
    let cells = cells.collect::<anyhow::Result<Vec<_>>>().context("a cell")?;

    let rows: u64 = cells.iter().map(|cell| cell.rows).sum();
    let blocked: u64 = cells.iter().map(|cell| cell.blocked).sum();
    ensure!(
        single.rows == records && rows == records,
        "decided {} and {rows} of {records} payments",
        single.rows
    );
    ensure!(blocked == single.blocked, "the cells and the single server blocked different payments");

    let names = (0..CELLS).map(|cell| format!("cell {cell}"));
    for (name, share) in [("single server".to_string(), &single)].into_iter().chain(names.zip(&cells)) {
        let columns = [
            ("Rows", share.rows as f64),
            ("Rows %", 100.0 * share.rows as f64 / single.rows as f64),
            ("CPU s", share.cpu_seconds),
            ("CPU %", 100.0 * share.cpu_seconds / single.cpu_seconds),
        ];
        samples.record("Server", &name, &columns);
    }

    Ok(())
}

/// Returns the configuration of a cell. Nothing follows its URLs.
fn cell_section(name: u32) -> String {
    let size = PARTITIONS / CELLS;
    let entry = |cell: u32| {
        let partitions = format!("{}-{}", cell * size, (cell + 1) * size - 1);
        format!("[[cell.map]]\nname = '{cell}'\nurls = ['http://cell-{cell}']\npartitions = '{partitions}'\n")
    };

    let map = String::from_iter((0..CELLS).map(entry));
    format!(
        "[cell]\nname = '{name}'\nkey = 'card_id'\npartitioner = 'crc32'\ntopic_partitions = \
         {PARTITIONS}\n{map}"
    )
}

/// Starts a server with further configuration sections, and waits until it has imported the backlog.
fn measure(options: &Options, sections: &str) -> anyhow::Result<Share> {
    let mut node = super::start(options)?;
    node.stop();
    node.configure(sections)?;
    node.restart()?;

    let status = || {
        let body = http::request(node.http(), "GET", "/api/v1/imports", Duration::from_secs(10)).ok()?;
        Some(serde_json::from_str::<Json>(&body).ok()?["imports"][0].take())
    };
    ensure!(clock::wait_until(Duration::from_secs(60), || status().is_some()), "the server is not ready");

    // The import waits for its policy.
    let cpu_before = machine::cpu_seconds(node.process_id());
    let files = json!({ "files": { "schema.sql": SCHEMA, "pay.toml": POLICY } });
    node.post("/api/v1/packs/shop", &files.to_string())?;
    let is_done = clock::wait_until(IMPORT_LIMIT, || {
        // Frequent requests would add to the CPU time.
        clock::pause(Duration::from_millis(200));
        status().is_some_and(|import| import["lag_records"] == 0)
    });
    ensure!(is_done, "the import did not finish: {:?}", status());
    let cpu_seconds = machine::cpu_seconds(node.process_id()) - cpu_before;

    let query =
        json!({ "sql": "SELECT COUNT(*), SUM(CASE WHEN action = 'BLOCK' THEN id ELSE 0 END) FROM pays" });
    let csv = String::from_utf8(node.post_for_body("/api/v1/sql?format=csv", &query.to_string())?)?;
    let (rows, blocked) = csv.lines().last().and_then(|line| line.split_once(',')).context("no result")?;
    Ok(Share { rows: rows.parse()?, blocked: blocked.parse()?, cpu_seconds })
}
