//! Checks that generated code compiles for every column type in every position, with and without NOT NULL and
//! DEFAULT, and that rows of default values can be written.

use std::sync::Arc;
use tollgate_schema::{catalog::TableId, ddl, value::Decimal};
use tollgate_storage::{Store, typed::Access};

tollgate_schema_macros::schema! {
    mod every {
        r#"
        -- Each type four times.
        CREATE TABLE plain (
          id        BIGINT NOT NULL PRIMARY KEY,
          tiny_0    TINYINT,      tiny_1    TINYINT NOT NULL,
          tiny_2    TINYINT DEFAULT -1,        tiny_3    TINYINT DEFAULT 1 NOT NULL,
          small_0   SMALLINT,     small_1   SMALLINT NOT NULL,
          small_2   SMALLINT DEFAULT -1,       small_3   SMALLINT DEFAULT 1 NOT NULL,
          number_0  INTEGER,      number_1  INTEGER NOT NULL,
          number_2  INTEGER DEFAULT -1,        number_3  INTEGER DEFAULT 1 NOT NULL,
          big_0     BIGINT,       big_1     BIGINT NOT NULL,
          big_2     BIGINT DEFAULT -1,         big_3     BIGINT DEFAULT 1 NOT NULL,
          float_0   FLOAT,        float_1   FLOAT NOT NULL,
          float_2   FLOAT DEFAULT -1.5,        float_3   FLOAT DEFAULT 1e99 NOT NULL,
          decimal_0 DECIMAL,      decimal_1 DECIMAL NOT NULL,
          decimal_2 DECIMAL DEFAULT -1.5,      decimal_3 DECIMAL DEFAULT 1 NOT NULL,
          text_0    VARCHAR(9),   text_1    VARCHAR(9 BYTES) NOT NULL,
          text_2    VARCHAR DEFAULT 'é"\',     text_3    VARCHAR(9) DEFAULT '' NOT NULL,
          binary_0  VARBINARY(9), binary_1  VARBINARY NOT NULL,
          binary_2  VARBINARY(9) DEFAULT x'0a', binary_3 VARBINARY(9) DEFAULT x'' NOT NULL,
          moment_0  TIMESTAMP,    moment_1  TIMESTAMP NOT NULL,
          moment_2  TIMESTAMP DEFAULT '2024-01-01', moment_3 TIMESTAMP DEFAULT 5 NOT NULL,
          now_0     TIMESTAMP DEFAULT NOW,     now_1     TIMESTAMP DEFAULT CURRENT_TIMESTAMP NOT NULL,
          hidden_0  FLOAT HIDDEN,              hidden_1  DECIMAL DEFAULT 1 NOT NULL HIDDEN
        );
        PARTITION TABLE plain ON COLUMN id;

        -- Each type in a key.
        CREATE TABLE keyed (
          tiny TINYINT, small SMALLINT, number INTEGER, big BIGINT, rate FLOAT, price DECIMAL,
          note VARCHAR(9), data VARBINARY(9), made TIMESTAMP DEFAULT NOW, other DECIMAL DEFAULT 0,
          PRIMARY KEY (tiny, small, number, big, rate, price, note, data, made)
        );
        CREATE TABLE by_decimal (price DECIMAL NOT NULL PRIMARY KEY, note VARCHAR UNIQUE);
        CREATE TABLE by_moment (made TIMESTAMP DEFAULT NOW NOT NULL PRIMARY KEY, note VARCHAR);
        CREATE TABLE by_rate (rate FLOAT NOT NULL PRIMARY KEY);
        CREATE TABLE texts (note VARCHAR, data VARBINARY);

        -- Each partition column type in a history table, then a partitioned heap table.
        CREATE TABLE of_tiny (k TINYINT NOT NULL, at TIMESTAMP DEFAULT NOW NOT NULL, n DECIMAL);
        PARTITION TABLE of_tiny ON COLUMN k; CREATE INDEX of_tiny_at ON of_tiny (k, at);
        CREATE TABLE of_small (k SMALLINT NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE of_small ON COLUMN k; CREATE INDEX of_small_at ON of_small (k, at);
        CREATE TABLE of_number (k INTEGER NOT NULL, at TIMESTAMP);
        PARTITION TABLE of_number ON COLUMN k; CREATE INDEX of_number_at ON of_number (k, at);
        CREATE TABLE of_big (k BIGINT NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE of_big ON COLUMN k; CREATE INDEX of_big_at ON of_big (k, at);
        CREATE TABLE of_text (k VARCHAR(9) NOT NULL, at TIMESTAMP NOT NULL, note VARCHAR);
        PARTITION TABLE of_text ON COLUMN k; CREATE INDEX of_text_at ON of_text (k, at);
        CREATE TABLE of_binary (k VARBINARY(9) NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE of_binary ON COLUMN k; CREATE INDEX of_binary_at ON of_binary (k, at);
        CREATE TABLE in_no_order (k VARBINARY NOT NULL, price DECIMAL NOT NULL);
        PARTITION TABLE in_no_order ON COLUMN k;

        CREATE STREAM events PARTITION ON COLUMN note (
          tiny TINYINT, small SMALLINT, number INTEGER, big BIGINT, rate FLOAT, price DECIMAL NOT NULL,
          note VARCHAR(9) NOT NULL, data VARBINARY(9) NOT NULL, made TIMESTAMP DEFAULT NOW NOT NULL
        );
        CREATE STREAM numbers (price DECIMAL NOT NULL, rate FLOAT NOT NULL, made TIMESTAMP DEFAULT NOW);

        -- Each type as a group and in an aggregate.
        CREATE VIEW sums AS SELECT tiny_1, small_0, number_1, big_0, float_0, decimal_1, text_1, binary_0,
            moment_0, COUNT(*), SUM(tiny_0) AS s0, SUM(small_1) AS s1, SUM(number_0) AS s2, SUM(big_1) AS s3,
            SUM(float_1) AS s4, SUM(decimal_0) AS s5
          FROM plain
          GROUP BY tiny_1, small_0, number_1, big_0, float_0, decimal_1, text_1, binary_0, moment_0;
        CREATE VIEW ends AS SELECT id, COUNT(*), MIN(tiny_1) AS m0, MAX(small_1) AS m1, MIN(number_1) AS m2,
            MAX(big_1) AS m3, MIN(float_1) AS m4, MAX(decimal_1) AS m5, MIN(text_1) AS m6, MAX(binary_1) AS m7,
            MIN(moment_1) AS m8, COUNT(text_0) AS c0
          FROM plain GROUP BY id;
        CREATE VIEW days AS SELECT note, TRUNCATE(DAY, made) AS day, COUNT(*), SUM(price) AS total
          FROM events GROUP BY note, TRUNCATE(DAY, made);
        "#
    }
}

use every::{ByMoment, Events, InNoOrder, Keyed, Numbers, OfTiny, Plain, Tables, Texts};

const NOW_US: i64 = 77;

struct Transaction(Store);

impl Access for Transaction {
    fn store(&self) -> &Store {
        &self.0
    }

    fn store_mut(&mut self) -> &mut Store {
        &mut self.0
    }

    fn tables(&self) -> &[TableId] {
        &[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19]
    }

    fn now_us(&self) -> i64 {
        NOW_US
    }
}

fn transaction() -> Transaction {
    Transaction(Store::new(Arc::new(ddl::parse(every::DDL).expect("the macro validated the DDL"))))
}

#[test]
fn inserts_row_of_defaults() {
    let mut tx = transaction();
    tx.plain().insert(Plain { id: 1, ..Plain::default() }).unwrap();
    let row = tx.read().plain().get(1).unwrap();
    assert_eq!((row.decimal_0(), row.decimal_1()), (None, Decimal::ZERO));
    assert_eq!((row.decimal_2(), row.decimal_3()), (Some(Decimal::new(-15, 1)), Decimal::ONE));
    assert_eq!((row.text_2(), row.binary_2(), row.float_3()), (Some("é\"\\"), Some(&[10][..]), 1e99));
    assert_eq!((row.moment_1(), row.now_0(), row.now_1()), (0, Some(NOW_US), NOW_US));
    assert_eq!(
        tx.read().sums().get(0, None, 0, None, None, Decimal::ZERO, "", None, None, |group| group.s5()),
        Some(None)
    );
}

/// Covers `upsert`, `insert` and `append`.
#[test]
fn default_now_uses_transaction_time() {
    let mut tx = transaction();
    assert_eq!(tx.by_moment().upsert(ByMoment { note: Some("a"), ..ByMoment::default() }), Ok(true));
    assert_eq!(tx.by_moment().upsert(ByMoment { note: Some("b"), ..ByMoment::default() }), Ok(false));
    assert_eq!(tx.by_moment().get(NOW_US).unwrap().note(), Some("b"));

    tx.of_tiny().insert(OfTiny { k: 1, ..OfTiny::default() }).unwrap();
    tx.of_tiny().insert(OfTiny { k: 1, at: 5, n: None }).unwrap();
    assert_eq!(tx.of_tiny().history(1).map(|row| row.at()).collect::<Vec<_>>(), [NOW_US, 5]);

    tx.events().append(Events::default()).unwrap();
    tx.numbers().append(Numbers::default()).unwrap();
    tx.numbers().append(Numbers { made: None, ..Numbers::default() }).unwrap();

    let made =
        tx.0.stream_read(Numbers::ID, 0, 9).map(|(_, _, row)| every::NumbersRef::from(row.row()).made());
    assert_eq!(made.collect::<Vec<_>>(), [Some(NOW_US), None]);
    assert_eq!(tx.read().days().get("", 0, |day| day.total()), Some(Decimal::ZERO));
}

#[test]
fn keys_of_every_type() {
    let mut tx = transaction();
    let row = Keyed { price: Decimal::ONE, note: "n", data: &[1], made: 3, ..Keyed::default() };
    tx.keyed().insert(row).unwrap();

    let key = (0, 0, 0, 0, 0.0, Decimal::ONE);
    let other = Some(Decimal::new(5, 1));
    let changed =
        tx.keyed().update(key.0, key.1, key.2, key.3, key.4, key.5, "n", &[1], 3, |row| row.set_other(other));
    assert_eq!(changed, Ok(true));
    assert_eq!(tx.keyed().scan().map(|row| row.other()).collect::<Vec<_>>(), [other]);

    tx.in_no_order().insert(InNoOrder { k: &[1], price: Decimal::ONE }).unwrap();
    tx.texts().insert(Texts::default()).unwrap();
    assert_eq!((tx.in_no_order().count(), tx.texts().count()), (1, 1));
}
