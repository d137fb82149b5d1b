//! Restarting with a changed schema: new declarations are merged into the stored catalog.

use crate::support::node::config;
use std::{fs, path::Path, sync::Arc};
use tollgate::server::Node;
use tollgate_client::{CallResponse, Connection};
use tollgate_procedures::{Abort, Procedure, Tx};
use tollgate_registry::Registry;
use tollgate_schema::value::Value;
use tollgate_storage::typed::Access as _;

const BEFORE: &str = "
    CREATE TABLE cards (card INTEGER NOT NULL, cents BIGINT NOT NULL, PRIMARY KEY (card));
    PARTITION TABLE cards ON COLUMN card;
    CREATE TABLE taps (card INTEGER NOT NULL, at TIMESTAMP NOT NULL, station SMALLINT NOT NULL);
    PARTITION TABLE taps ON COLUMN card;
    CREATE INDEX taps_by_card ON taps (card, at);
    CREATE TABLE stations (station SMALLINT NOT NULL, PRIMARY KEY (station));
    CREATE STREAM alerts PARTITION ON COLUMN card (card INTEGER NOT NULL);
    CREATE VIEW alert_counts (card, n) AS SELECT card, COUNT(*) FROM alerts GROUP BY card;";

const MORE: &str = "
    CREATE TABLE devices (device VARCHAR(20) NOT NULL, card INTEGER NOT NULL, PRIMARY KEY (device));
    PARTITION TABLE devices ON COLUMN device;
    CREATE VIEW station_taps (station, n, last) AS SELECT station, COUNT(*), MAX(at) FROM taps GROUP BY station;
    CREATE VIEW card_sums (n, cents) AS SELECT card, SUM(cents) FROM cards GROUP BY card;
    CREATE STREAM news (text VARCHAR(20) NOT NULL);
    CREATE VIEW news_counts (text, n) AS SELECT text, COUNT(*) FROM news GROUP BY text;
    CREATE TABLE rates (id INTEGER NOT NULL, PRIMARY KEY (id));
    CREATE INDEX cards_by_cents ON cards (cents);";

fn cents(tx: &mut Tx<'_>, card: i32) -> Result<i64, Abort> {
    let cards = tx.store().catalog().find("cards").expect("the table exists");
    let id = tx.store().find_int(cards, i64::from(card)).ok_or_else(|| Abort::user("no card"))?;
    Ok(tx.store().row(cards, id).integer(4, 8))
}

struct Server {
    node: Node,
    connection: Connection,
}

impl Server {
    fn start(directory: &Path, ddl: &str) -> anyhow::Result<Server> {
        let procedures = [Procedure::single("Cents", ["card"], cents).read_only()];
        let registry = Registry::new().schema("test", ddl, procedures)?;
        let node = Node::start(config(&directory.join("data"), 3), Arc::new(registry))?;
        let connection = Connection::open(&node.volt_address.to_string().parse().expect("valid address"))?;
        Ok(Server { node, connection })
    }

    fn call(&mut self, procedure: &str, parameters: &[Value]) -> CallResponse {
        self.connection.call(procedure, parameters).expect("the server responds")
    }

    /// Runs a statement and returns each result row as a string.
    fn sql(&mut self, text: &str) -> Vec<String> {
        let response = self.call("@AdHoc", &[Value::Varchar(text.to_string())]);
        assert!(response.is_success(), "{text}: {}", response.status_text);
        let rows = response.into_first_table().rows.into_iter();
        rows.map(|row| row.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")).collect()
    }

    /// Inserts ten cards starting at ID `first`, each with one tap and one alert.
    fn fill(&mut self, first: i32) {
        for card in first..first + 10 {
            self.sql(&format!("INSERT INTO cards (card, cents) VALUES ({card}, {})", 100 * card));
            self.sql(&format!("INSERT INTO taps VALUES ({card}, '2024-01-01 00:00:00', {})", card % 3));
            self.sql(&format!("INSERT INTO alerts VALUES ({card})"));
        }
    }

    fn snapshot(&self) {
        self.node.take_snapshot().expect("the snapshot succeeds");
    }

    fn stop(self) {
        self.node.stop();
    }
}

/// Asserts that the existing rows are intact and that the new views and index include them.
fn check(server: &mut Server, cards: i32) {
    assert_eq!(server.sql("SELECT COUNT(*) FROM cards"), [cards.to_string()]);
    assert_eq!(server.sql("SELECT SUM(n) FROM alert_counts"), [cards.to_string()]);
    assert_eq!(server.sql("SELECT SUM(n) FROM station_taps"), [cards.to_string()]);

    let taps = server.sql("SELECT station, COUNT(*) FROM taps GROUP BY station ORDER BY station");
    assert_eq!(
        server.sql("SELECT station, SUM(n) FROM station_taps GROUP BY station ORDER BY station"),
        taps
    );
    assert_eq!(server.sql("SELECT SUM(cents) FROM card_sums"), server.sql("SELECT SUM(cents) FROM cards"));
    assert_eq!(server.sql("SELECT card FROM cards WHERE cents = 500"), ["5"]);

    let response = server.call("Cents", &[Value::Integer(5)]);
    assert_eq!(response.into_first_table().rows, [[Value::BigInt(500)]]);
}

/// Runs `test` on a populated data directory, once without a snapshot and once with one.
fn without_and_with_a_snapshot(test: impl Fn(&Path, Server, bool)) {
    for with_snapshot in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let mut server = Server::start(directory.path(), BEFORE).unwrap();
        server.fill(0);
        if with_snapshot {
            server.snapshot();
        }

        test(directory.path(), server, with_snapshot);
    }
}

#[test]
fn restart_adds_new_tables_streams_and_views() {
    without_and_with_a_snapshot(|directory, mut server, with_snapshot| {
        server.fill(10);
        if with_snapshot {
            server.snapshot();
        }
        server.fill(20);
        server.stop();

        let extended = [BEFORE, MORE].concat();
        let mut server = Server::start(directory, &extended).unwrap();
        check(&mut server, 30);
        server.fill(30);
        server.sql("INSERT INTO devices VALUES ('phone', 5)");
        server.sql("INSERT INTO rates VALUES (7)");
        server.sql("INSERT INTO news VALUES ('open')");
        check(&mut server, 40);
        server.stop();

        // Recovery now replays blocks of both schemas. The snapshot, if any, has the old schema.
        let mut server = Server::start(directory, &extended).unwrap();
        check(&mut server, 40);
        server.snapshot();
        server.fill(40);
        server.stop();

        // Corrupt the snapshots with the new schema, so that recovery falls back to those with the old one.
        if with_snapshot {
            for entry in fs::read_dir(directory.join("data/snapshots")).unwrap() {
                let path = entry.unwrap().path();
                let bytes = fs::read(&path).unwrap();
                let is_newest = String::from_utf8_lossy(&bytes).contains("DEVICES");
                if is_newest {
                    fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
                }
            }
        }

        let mut server = Server::start(directory, &extended).unwrap();
        assert_eq!(server.node.status().recovery.snapshots_refused, if with_snapshot { 3 } else { 0 });
        check(&mut server, 50);
        assert_eq!(server.sql("SELECT card FROM devices WHERE device = 'phone'"), ["5"]);
        assert_eq!(server.sql("SELECT COUNT(*) FROM rates"), ["1"]);
        assert_eq!(server.sql("SELECT n FROM news_counts"), ["1"]);
        server.stop();
    });
}

#[test]
fn restart_applies_compatible_changes_and_rejects_others() {
    without_and_with_a_snapshot(|directory, server, _| {
        server.stop();
        let changed = |old: &str, new: &str| {
            assert!(BEFORE.contains(old), "{old}");
            BEFORE.replace(old, new)
        };
        let assert_rejected = |ddl: &str, expected: &str| {
            let error = Server::start(directory, ddl).err().expect("startup must fail");
            let text = format!("{error:#}");
            assert!(
                text.contains("incompatible with the server's schemas") && text.contains(expected),
                "{text}"
            );
        };

        assert_rejected(
            &changed("cents BIGINT", "cents TINYINT"),
            "column CARDS.CENTS contains a value that is not a valid TINYINT NOT NULL",
        );

        let stream = "alerts PARTITION ON COLUMN card (card INTEGER NOT NULL";
        assert_rejected(
            &changed(stream, &format!("{stream}, at TIMESTAMP NOT NULL")),
            "cannot change the columns of stream ALERTS",
        );

        // The failed starts must leave the data unchanged.
        let mut server = Server::start(directory, &[BEFORE, MORE].concat()).unwrap();
        check(&mut server, 10);
        server.sql("INSERT INTO rates VALUES (1)");
        server.stop();

        // An upgrade may declare a new table before the existing ones and add a column.
        let column =
            changed("cents BIGINT NOT NULL,", "cents BIGINT NOT NULL, name VARCHAR(9) DEFAULT 'Ann',");
        let mut server =
            Server::start(directory, &["CREATE TABLE first (a FLOAT);", &column].concat()).unwrap();
        check(&mut server, 10);
        assert_eq!(server.sql("SELECT name FROM cards WHERE card = 3"), ["Ann"]);

        server.sql("INSERT INTO first VALUES (1.5)");
        server.stop();

        // Downgrading to the original schema preserves the added tables and columns.
        let mut server = Server::start(directory, BEFORE).unwrap();
        check(&mut server, 10);
        server.fill(10);
        check(&mut server, 20);
        assert_eq!(server.sql("SELECT COUNT(*) FROM rates"), ["1"]);
        assert_eq!(server.sql("SELECT COUNT(*) FROM first"), ["1"]);
        assert_eq!(server.sql("SELECT COUNT(*) FROM cards WHERE name = 'Ann'"), ["20"]);
        server.stop();
    });
}
