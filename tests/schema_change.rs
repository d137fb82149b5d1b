//! A data directory that goes on with other schemas: what they declare anew joins what is there.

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
    let cards = tx.store().catalog().find("cards").expect("it is declared");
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
        let connection = Connection::open(&node.volt_address.to_string().parse().expect("an address"))?;
        Ok(Server { node, connection })
    }

    fn call(&mut self, procedure: &str, parameters: &[Value]) -> CallResponse {
        self.connection.call(procedure, parameters).expect("the server answers")
    }

    /// The rows that a query finds, as text.
    fn sql(&mut self, text: &str) -> Vec<String> {
        let answer = self.call("@AdHoc", &[Value::Varchar(text.to_string())]);
        assert!(answer.is_success(), "{text}: {}", answer.status_text);
        let rows = answer.into_first_table().rows.into_iter();
        rows.map(|row| row.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")).collect()
    }

    /// Taps and alerts of cards from this number on, ten of them.
    fn fill(&mut self, first: i32) {
        for card in first..first + 10 {
            self.sql(&format!("INSERT INTO cards (card, cents) VALUES ({card}, {})", 100 * card));
            self.sql(&format!("INSERT INTO taps VALUES ({card}, '2024-01-01 00:00:00', {})", card % 3));
            self.sql(&format!("INSERT INTO alerts VALUES ({card})"));
        }
    }

    fn snapshot(&self) {
        self.node.take_snapshot().expect("it is asked").expect("it succeeds");
    }

    fn stop(self) {
        self.node.stop();
    }
}

/// What was there before has the same rows, and what is new counts them too.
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
    let answer = server.call("Cents", &[Value::Integer(5)]);
    assert_eq!(answer.into_first_table().rows, [[Value::BigInt(500)]]);
}

/// What follows on a directory that was filled, without and with a snapshot of it.
fn without_and_with_a_snapshot(follows: impl Fn(&Path, Server, bool)) {
    for with_snapshot in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let mut server = Server::start(directory.path(), BEFORE).unwrap();
        server.fill(0);
        if with_snapshot {
            server.snapshot();
        }
        follows(directory.path(), server, with_snapshot);
    }
}

#[test]
fn new_tables_streams_and_views_come_behind_the_old() {
    without_and_with_a_snapshot(|directory, mut server, with_snapshot| {
        server.fill(10);
        if with_snapshot {
            server.snapshot();
        }
        server.fill(20);
        server.stop();

        let longer = [BEFORE, MORE].concat();
        let mut server = Server::start(directory, &longer).unwrap();
        check(&mut server, 30);
        server.fill(30);
        server.sql("INSERT INTO devices VALUES ('phone', 5)");
        server.sql("INSERT INTO rates VALUES (7)");
        server.sql("INSERT INTO news VALUES ('open')");
        check(&mut server, 40);
        server.stop();
        // Blocks of both schemas lie behind the snapshot, which is of the old one, if there is any.
        let mut server = Server::start(directory, &longer).unwrap();
        check(&mut server, 40);
        server.snapshot();
        server.fill(40);
        server.stop();
        // Snapshots of both, and the newest one damaged: the old one and all behind it.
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
        let mut server = Server::start(directory, &longer).unwrap();
        assert_eq!(server.node.status().recovery.snapshots_refused, if with_snapshot { 3 } else { 0 });
        check(&mut server, 50);
        assert_eq!(server.sql("SELECT card FROM devices WHERE device = 'phone'"), ["5"]);
        assert_eq!(server.sql("SELECT COUNT(*) FROM rates"), ["1"]);
        assert_eq!(server.sql("SELECT n FROM news_counts"), ["1"]);
        server.stop();
    });
}

#[test]
fn a_schema_may_change_between_two_starts() {
    without_and_with_a_snapshot(|directory, server, _| {
        server.stop();
        let changed = |old: &str, new: &str| {
            assert!(BEFORE.contains(old), "{old}");
            BEFORE.replace(old, new)
        };
        let refused = |ddl: &str, expected: &str| {
            let error = Server::start(directory, ddl).err().expect("refused");
            let text = format!("{error:#}");
            assert!(text.contains("cannot go on") && text.contains(expected), "{text}");
        };
        refused(
            &changed("cents BIGINT", "cents TINYINT"),
            "CARDS has a row whose CENTS is no TINYINT NOT NULL",
        );
        let stream = "alerts PARTITION ON COLUMN card (card INTEGER NOT NULL";
        refused(
            &changed(stream, &format!("{stream}, at TIMESTAMP")),
            "columns of stream ALERTS can't be changed",
        );
        // Nothing of that changed anything.
        let mut server = Server::start(directory, &[BEFORE, MORE].concat()).unwrap();
        check(&mut server, 10);
        server.sql("INSERT INTO rates VALUES (1)");
        server.stop();
        // A table in front of all others, and a column between two: what a later version may have.
        let column =
            changed("cents BIGINT NOT NULL,", "cents BIGINT NOT NULL, name VARCHAR(9) DEFAULT 'Ann',");
        let mut server =
            Server::start(directory, &["CREATE TABLE first (a FLOAT);", &column].concat()).unwrap();
        check(&mut server, 10);
        assert_eq!(server.sql("SELECT name FROM cards WHERE card = 3"), ["Ann"]);
        server.sql("INSERT INTO first VALUES (1.5)");
        server.stop();
        // Back to the first version, which knows less than the data has.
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
