//! A test catalog with every kind of table, and a row generator that uses few distinct values so that keys
//! often collide.

use std::sync::Arc;

use rand::{RngExt, rngs::SmallRng};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    ddl,
    row::RowBuf,
    types::Type,
    value::{NULL_BIGINT, NULL_FLOAT},
};

const DDL: &str = "
CREATE TABLE cards (card INTEGER NOT NULL, balance INTEGER, number SMALLINT NOT NULL, name VARCHAR(30),
    big BIGINT, ratio FLOAT, PRIMARY KEY (card), CONSTRAINT numbers UNIQUE (number, card));
PARTITION TABLE cards ON COLUMN card;
CREATE INDEX cards_by_balance ON cards (balance);
CREATE INDEX cards_by_name ON cards (name, ratio);
CREATE TABLE accounts (account VARCHAR(30) NOT NULL, level TINYINT, PRIMARY KEY (account));
PARTITION TABLE accounts ON COLUMN account;
CREATE TABLE longs (id BIGINT NOT NULL, price DECIMAL, PRIMARY KEY (id));
PARTITION TABLE longs ON COLUMN id;
CREATE INDEX longs_by_price ON longs (price);
CREATE TABLE pairs (a SMALLINT NOT NULL, b VARCHAR(30) NOT NULL, at TIMESTAMP NOT NULL, n INTEGER,
    PRIMARY KEY (a, b, at));
PARTITION TABLE pairs ON COLUMN a;
CREATE INDEX pairs_by_time ON pairs (at);
CREATE TABLE taps (card INTEGER NOT NULL, at TIMESTAMP, station SMALLINT, code TINYINT, amount INTEGER);
PARTITION TABLE taps ON COLUMN card;
CREATE INDEX taps_by_card ON taps (card, at, code);
CREATE INDEX taps_by_station ON taps (station, at, card);
CREATE INDEX taps_by_amount ON taps (amount);
CREATE TABLE notes (owner VARCHAR(30) NOT NULL, at TIMESTAMP NOT NULL, grade FLOAT, words VARCHAR(40));
PARTITION TABLE notes ON COLUMN owner;
CREATE INDEX notes_by_owner ON notes (owner, at);
CREATE INDEX notes_by_words ON notes (words);
CREATE INDEX notes_by_grade ON notes (grade);
CREATE TABLE loose (a TINYINT, b VARCHAR(30), c BIGINT NOT NULL);
CREATE INDEX loose_by_a ON loose (a, c);
CREATE TABLE bare (a TINYINT);
CREATE STREAM alerts PARTITION ON COLUMN card (card INTEGER NOT NULL, station VARCHAR(30), at TIMESTAMP, amount BIGINT);
CREATE STREAM ticks (n TINYINT);
CREATE VIEW alert_stats (card, station, n) AS SELECT card, station, COUNT(*) FROM alerts GROUP BY card, station;
CREATE VIEW alert_extremes (card, first, last, word, kinds, total) AS
    SELECT card, MIN(at), MAX(at), MAX(station), COUNT(DISTINCT station), SUM(amount) FROM alerts GROUP BY card;
CREATE VIEW tap_seconds AS SELECT card, TRUNCATE(SECOND, at) AS s FROM taps GROUP BY card, s;
CREATE VIEW tap_windows (card, w, n, total, low, high, kinds) AS
    SELECT card, TIME_WINDOW(SECOND, 3, at, END), COUNT(*), SUM(amount), MIN(code), MAX(station), COUNT(DISTINCT station)
    FROM taps WHERE amount > -3 GROUP BY card, TIME_WINDOW(SECOND, 3, at, END);
CREATE VIEW tap_stations (station, n, m, total, low, high, kinds) AS
    SELECT station, COUNT(*), COUNT(amount), SUM(amount), MIN(at), MAX(amount), COUNT(DISTINCT card)
    FROM taps GROUP BY station;
CREATE VIEW card_sums (number, big, ratio, low, high) AS
    SELECT number, SUM(big), SUM(ratio), MIN(name), MAX(ratio) FROM cards GROUP BY number;
CREATE VIEW note_words (owner, words, n, grade) AS
    SELECT owner, words, COUNT(*), SUM(grade) FROM notes WHERE words <> 'b' GROUP BY owner, words;
CREATE VIEW loose_months (b, n) AS SELECT b, COUNT(*) FROM loose WHERE c >= 0 GROUP BY b;
CREATE VIEW card_total (n, big, names) AS
    SELECT COUNT(*), SUM(big), COUNT(DISTINCT name) FROM cards WHERE balance IS NOT NULL;
CREATE VIEW long_sums (price, low) AS SELECT SUM(price), MIN(price) FROM longs;
CREATE VIEW card_words AS
    SELECT CASE WHEN balance > 3 THEN name ELSE 'low' END AS word, COUNT(*) AS n, SUM(DECODE(number, 1, balance, 0)) AS paid,
        SUM(balance * -1) AS owed, MAX(ratio + balance) AS high
    FROM cards GROUP BY word;
CREATE VIEW tap_rates (station, high, low, seconds) AS
    SELECT station, MAX(amount / code), MIN(ABS(amount)), COUNT(DISTINCT EXTRACT(SECOND FROM at))
    FROM taps WHERE code <> 0 AND (amount % code >= 0 OR station IS NULL) GROUP BY station;
CREATE VIEW loose_rates (rate) AS SELECT SUM(c / (a - 3)) FROM loose;
CREATE VIEW alert_squares (card, total, station) AS
    SELECT card, SUM(amount * amount), MAX(COALESCE(station, 'none')) FROM alerts GROUP BY card;
CREATE VIEW alert_minutes (m, n) AS SELECT TRUNCATE(MINUTE, at), COUNT(*) FROM alerts GROUP BY TRUNCATE(MINUTE, at);
CREATE VIEW pair_months (m, n) AS SELECT TRUNCATE(MONTH, at), COUNT(*) FROM pairs GROUP BY TRUNCATE(MONTH, at);
";

pub(crate) fn catalog() -> Arc<Catalog> {
    Arc::new(ddl::parse(DDL).expect("the DDL is valid"))
}

/// Returns the catalog with unique indexes on a history table and on a table that is stored in time order.
pub(crate) fn constrained_catalog() -> Arc<Catalog> {
    let indexes = "CREATE UNIQUE INDEX notes_once ON notes (owner, words, grade);
        CREATE UNIQUE INDEX pairs_once ON pairs (n, a);";
    Arc::new(ddl::parse(&[DDL, indexes].concat()).unwrap())
}

/// Returns the catalog without stored views and unique constraints, which make writes read disk rows.
pub(crate) fn tiered_catalog() -> Arc<Catalog> {
    let is_retained = |statement: &&str| {
        !statement.contains("VIEW") || statement.contains("tap_seconds") || statement.contains("tap_windows")
    };
    let text = String::from_iter(DDL.split_inclusive(';').filter(is_retained));
    Arc::new(ddl::parse(&text.replace(", CONSTRAINT numbers UNIQUE (number, card)", "")).unwrap())
}

/// Generates a random row for a table or stream.
pub(crate) fn row(catalog: &Catalog, table: TableId, random: &mut SmallRng) -> RowBuf {
    let mut row = RowBuf::default();
    for column in &catalog.table(table).columns {
        let is_null = column.nullable && random.random_range(0..6) == 0;
        let small = random.random_range(-4..12i64);
        match column.column_type {
            Type::Varchar { .. } | Type::Varbinary { .. } => {
                let texts = ["", "a", "b", "a\0", "ab", "b\0\0c", "c", "d", "a longer text of words"];
                let text = texts[random.random_range(0..texts.len())];
                row.push_tail((!is_null).then_some(text.as_bytes()));
            }
            Type::Float => {
                let floats = [0.0, -0.0, 0.25, -1.5, 1e6, -1e6, 3.75];
                let value = if is_null { NULL_FLOAT } else { floats[random.random_range(0..floats.len())] };
                row.fixed.extend_from_slice(&value.to_le_bytes());
            }
            Type::Decimal => {
                let large = i128::from(small) * 9 * 10i128.pow(36);
                let value = if is_null {
                    i128::MIN
                } else if small % 2 == 0 {
                    large
                } else {
                    i128::from(small)
                };
                row.fixed.extend_from_slice(&value.to_le_bytes());
            }
            Type::Timestamp => {
                // Mostly half-second steps, so that timestamps often repeat. A few fall in another month or
                // before 1970.
                let time = match small {
                    -4 => -1,
                    -3 => -2_000_001,
                    -2 => 2_700_000_000_000,
                    _ => random.random_range(0..24) * 500_000,
                };

                let value = if is_null { NULL_BIGINT } else { time };
                row.fixed.extend_from_slice(&value.to_le_bytes());
            }
            Type::BigInt => {
                let value = match small {
                    10 => i64::MAX / 3,
                    11 => -(i64::MAX / 3),
                    _ => small,
                };

                let value = if is_null { NULL_BIGINT } else { value };
                row.fixed.extend_from_slice(&value.to_le_bytes());
            }
            integer => {
                let width = integer.fixed_width().expect("an integer type");
                let null = [[0; 8], [0, 0, 0, 0, 0, 0, 0, 0x80]].concat();
                let value = small.to_le_bytes();
                row.fixed.extend_from_slice(if is_null { &null[16 - width..] } else { &value[..width] });
            }
        }
    }

    row
}
