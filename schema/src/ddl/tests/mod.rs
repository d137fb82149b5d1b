//! Tests DDL parsing, rendering and comparison.

mod errors;
mod postgres;
mod scripts;

use expect_test::{Expect, expect};

use super::*;
use crate::{catalog::*, types::Type};

const METRO: &str = include_str!("../../../metro.sql");

/// Checks the canonical DDL for `text`, and that parsing it produces the same catalog.
#[track_caller]
fn check(text: &str, expect: Expect) {
    let catalog = parse(text).unwrap_or_else(|error| panic!("{error}"));
    let rendered = render(&catalog);
    expect.assert_eq(&rendered);
    assert_eq!(sorted(parse(&rendered).unwrap()), sorted(catalog));
}

/// Sorts the topics. A topic declared by a stream is rendered with that stream, which can change the order.
fn sorted(mut catalog: Catalog) -> Catalog {
    catalog.topics.sort_by(|left, right| left.name.cmp(&right.name));
    catalog
}

#[track_caller]
fn check_error(text: &str, expect: Expect) {
    let error = parse(text).expect_err("the DDL should be rejected");
    expect.assert_eq(&error.to_string());
}

#[test]
fn metro() {
    let catalog = parse(METRO).unwrap();
    assert_eq!(sorted(parse(&render(&catalog)).unwrap()), sorted(catalog.clone()));

    let names: Vec<&str> = catalog.tables.iter().map(|table| table.name.as_str()).collect();
    expect![[r#"["STATIONS", "TRAINS", "TRAIN_EVENTS", "CARDS", "CARD_EVENTS", "CARD_HISTORY_SECOND", "CARD_ALERT_EXPORT", "CARD_EXPORT_STATS", "FRAUD", "TRIPS"]"#]].assert_eq(&format!("{names:?}"));
    let kind = |name: &str| catalog.table(catalog.find(name).unwrap()).kind.clone();
    assert_eq!(kind("cards"), TableKind::Table(TableOrganization::Keyed));
    assert_eq!(kind("card_events"), TableKind::Table(TableOrganization::History { key: 0, time: 1 }));
    assert_eq!(kind("fraud"), TableKind::Stream { key: vec![0], topic: Some("FRAUD".to_owned()) });

    let events = catalog.table(catalog.find("card_events").unwrap());
    assert_eq!((events.layout.fixed_width, events.layout.tail_columns), (37, 0));

    let procedures: Vec<&str> = catalog.procedures.iter().map(|procedure| procedure.name.as_str()).collect();
    assert_eq!(procedures, ["ValidateEntry", "ProcessExit", "RechargeCard"]);
    assert_eq!(catalog.topics[0].source, TopicSource::Procedure("train_events.insert".to_owned()));
}

#[test]
fn tables() {
    check(
        "-- a comment\nCREATE TABLE Accounts (
           id BIGINT DEFAULT 7 NOT NULL UNIQUE, /* inline */ note STRING NOT NULL DEFAULT 'it''s',
           short VARCHAR(25 BYTES), data VARBINARY(16) DEFAULT x'0aFF', rate FLOAT DEFAULT -1.5e3,
           price DECIMAL(38,12) DEFAULT 2.50, made TIMESTAMP DEFAULT NOW, seen TIMESTAMP DEFAULT '2024-02-29',
           level TINYINT DEFAULT NULL, unique INTEGER,
           CONSTRAINT Pk PRIMARY KEY (id, level),
         ) USING TTL 2 DAYS ON COLUMN made BATCH_SIZE 50;
         PARTITION TABLE accounts ON COLUMN id;
         CREATE INDEX by_made ON accounts (made, id);
         CREATE ASSUMEUNIQUE INDEX by_note ON accounts (note)",
        expect![[r#"
            CREATE TABLE ACCOUNTS (ID BIGINT DEFAULT 7 NOT NULL, NOTE VARCHAR(2048) DEFAULT 'it''s' NOT NULL, SHORT VARCHAR(25 BYTES), DATA VARBINARY(16) DEFAULT x'0AFF', RATE FLOAT DEFAULT -1.5e3, PRICE DECIMAL DEFAULT 2.500000000000, MADE TIMESTAMP DEFAULT NOW, SEEN TIMESTAMP DEFAULT '2024-02-29 00:00:00.000000', LEVEL TINYINT NOT NULL, UNIQUE INTEGER, CONSTRAINT PK PRIMARY KEY (ID, LEVEL), CONSTRAINT VOLTDB_AUTOGEN_IDX_CT_ACCOUNTS_ID UNIQUE (ID)) USING TTL 172800 SECONDS ON COLUMN MADE BATCH_SIZE 50 MAX_FREQUENCY 1;
            PARTITION TABLE ACCOUNTS ON COLUMN ID;
            CREATE INDEX BY_MADE ON ACCOUNTS (MADE, ID);
            CREATE ASSUMEUNIQUE INDEX BY_NOTE ON ACCOUNTS (NOTE);
        "#]],
    );
}

#[test]
fn streams_topics_and_procedures() {
    check(
        "CREATE STREAM s PARTITION ON COLUMN a EXPORT TO TOPIC Out WITH KEY (a, b) VALUE (b) (a INTEGER NOT NULL, b VARCHAR);
         CREATE STREAM t EXPORT TO TARGET files (a INTEGER);
         create topic using stream T properties (topic.format=avro, consumer.keys=A);
         CREATE STREAM u (a INTEGER);
         CREATE TOPIC USING STREAM u FORMAT json KEYS a;
         CREATE OPAQUE PARTITIONED TOPIC raw PROFILE retain_compact;
         CREATE TABLE k (id INTEGER NOT NULL PRIMARY KEY);
         PARTITION TABLE k ON COLUMN id;
         CREATE TOPIC input EXECUTE PROCEDURE k.upsert ALLOW writer, admin;
         CREATE PROCEDURE PARTITION ON TABLE k COLUMN id FROM CLASS a.b.Judge;
         CREATE PROCEDURE tidy DIRECTED ALLOW admin AS DELETE FROM k WHERE id > ?;
         CREATE PROCEDURE two PARTITION ON TABLE k COLUMN id PARAMETER 1 AS BEGIN
           SELECT CASE WHEN id = 1 THEN 2 END FROM k; DELETE FROM k WHERE id = ?;
         END;",
        expect![[r#"
            CREATE STREAM S PARTITION ON COLUMN A EXPORT TO TOPIC Out WITH KEY (A, B) VALUE (B) (A INTEGER NOT NULL, B VARCHAR(2048));
            CREATE STREAM T EXPORT TO TARGET FILES (A INTEGER);
            CREATE STREAM U (A INTEGER);
            CREATE TABLE K (ID INTEGER NOT NULL, CONSTRAINT VOLTDB_AUTOGEN_IDX_PK_K_ID PRIMARY KEY (ID));
            PARTITION TABLE K ON COLUMN ID;
            CREATE TOPIC USING STREAM T PROPERTIES (topic.format='avro', consumer.keys='A');
            CREATE TOPIC USING STREAM u KEYS (A) PROPERTIES (topic.format='json');
            CREATE OPAQUE PARTITIONED TOPIC raw PROFILE retain_compact;
            CREATE TOPIC input EXECUTE PROCEDURE k.upsert ALLOW writer, admin;
            CREATE PROCEDURE Judge PARTITION ON TABLE K COLUMN ID PARAMETER 0 FROM CLASS a.b.Judge;
            CREATE DIRECTED PROCEDURE tidy ALLOW admin AS DELETE FROM k WHERE id > ?;
            CREATE PROCEDURE two PARTITION ON TABLE K COLUMN ID PARAMETER 1 AS BEGIN
                       SELECT CASE WHEN id = 1 THEN 2 END FROM k; DELETE FROM k WHERE id = ?;
                     END;
        "#]],
    );
}

#[test]
fn views() {
    check(
        "CREATE TABLE t (k INTEGER NOT NULL, at TIMESTAMP NOT NULL, amount DECIMAL, small TINYINT, name VARCHAR(9));
         PARTITION TABLE t ON COLUMN k;
         CREATE VIEW a AS SELECT k, TRUNCATE(HOUR, at) hour, COUNT(*) n, COUNT(DISTINCT name) AS names, SUM(amount),
           SUM(small) FROM t AS x WHERE x.amount >= 10 AND name <> 'me' AND small IS NOT NULL GROUP BY x.k, hour;
         CREATE VIEW b (k, w) AS SELECT k, TIME_WINDOW(WEEK, 2, at, END) FROM t GROUP BY k, TIME_WINDOW(WEEK, 2, at, END);
         CREATE INDEX a_by_hour ON a (hour);
         CREATE VIEW c AS SELECT name, MIN(at), MAX(name) FROM t GROUP BY name;",
        expect![[r#"
            CREATE TABLE T (K INTEGER NOT NULL, AT TIMESTAMP NOT NULL, AMOUNT DECIMAL, SMALL TINYINT, NAME VARCHAR(9));
            PARTITION TABLE T ON COLUMN K;
            CREATE VIEW A (K, HOUR, N, NAMES, C5, C6) AS SELECT K, TRUNCATE(HOUR, AT), COUNT(*), COUNT(DISTINCT NAME), SUM(AMOUNT), SUM(SMALL) FROM T WHERE AMOUNT >= 10.000000000000 AND NAME <> 'me' AND SMALL IS NOT NULL GROUP BY K, TRUNCATE(HOUR, AT);
            CREATE INDEX A_BY_HOUR ON A (HOUR);
            CREATE VIEW B (K, W) AS SELECT K, TIME_WINDOW(WEEK, 2, AT, END) FROM T GROUP BY K, TIME_WINDOW(WEEK, 2, AT, END);
            CREATE VIEW C (NAME, C2, C3) AS SELECT NAME, MIN(AT), MAX(NAME) FROM T GROUP BY NAME;
        "#]],
    );

    let catalog = parse(
        "CREATE TABLE t (k INTEGER NOT NULL, v SMALLINT);
         CREATE VIEW a AS SELECT v, k, SUM(v) FROM t GROUP BY v, k;
         CREATE VIEW b AS SELECT v, COUNT(*) FROM t GROUP BY v;
         PARTITION TABLE t ON COLUMN k;",
    )
    .unwrap();
    assert_eq!(
        catalog.tables[1].partition_column,
        Some(1),
        "the view inherits partitioning declared after it"
    );
    assert_eq!(catalog.tables[1].columns[2].column_type, Type::BigInt);
    assert!(catalog.tables[1].columns[2].nullable);
    assert_eq!(catalog.tables[2].partition_column, None);
}

#[test]
fn views_with_expressions() {
    const T: &str = "CREATE TABLE t (k INTEGER NOT NULL, kind TINYINT, cents INTEGER, price DECIMAL, rate FLOAT, at \
         TIMESTAMP, name VARCHAR(9)); ";

    let check = |text: &str, expect: Expect| check(&format!("{T}CREATE VIEW v AS SELECT {text}"), expect);
    check(
        "TRUNCATE(MINUTE, at) m, COUNT(*) n, SUM(DECODE(kind, 1, cents, 0)) paid, SUM(cents * -1) owed
           FROM t GROUP BY TRUNCATE(MINUTE, at)",
        expect![[r#"
            CREATE TABLE T (K INTEGER NOT NULL, KIND TINYINT, CENTS INTEGER, PRICE DECIMAL, RATE FLOAT, AT TIMESTAMP, NAME VARCHAR(9));
            CREATE VIEW V (M, N, PAID, OWED) AS SELECT TRUNCATE(MINUTE, AT), COUNT(*), SUM(DECODE(KIND, 1, CENTS, 0)), SUM(CENTS * -1) FROM T GROUP BY TRUNCATE(MINUTE, AT);
        "#]],
    );
    check(
        "CASE kind WHEN 1 THEN 'in' WHEN 2 THEN 'out' ELSE name END word, - - k + 1 * 2 - (3 - cents) % 4,
           MAX(CASE WHEN NOT kind = 1 AND at >= '2024-01-01' OR name IS NULL THEN rate ELSE price END),
           SUM(COALESCE(price, cents, 2)), MIN(ABS(-cents)), COUNT(DISTINCT EXTRACT(DAY, at))
         FROM t GROUP BY word, - - k + 1 * 2 - (3 - cents) % 4",
        expect![[r#"
            CREATE TABLE T (K INTEGER NOT NULL, KIND TINYINT, CENTS INTEGER, PRICE DECIMAL, RATE FLOAT, AT TIMESTAMP, NAME VARCHAR(9));
            CREATE VIEW V (WORD, C2, C3, C4, C5, C6) AS SELECT CASE WHEN KIND = 1 THEN 'in' WHEN KIND = 2 THEN 'out' ELSE NAME END, (- (- K)) + 1 * 2 - (3 - CENTS) % 4, MAX(CASE WHEN (((NOT KIND = 1) AND AT >= '2024-01-01 00:00:00.000000') OR NAME IS NULL) THEN RATE ELSE CAST(PRICE AS FLOAT) END), SUM(COALESCE(PRICE, CAST(CENTS AS DECIMAL), CAST(2 AS DECIMAL))), MIN(ABS((- CENTS))), COUNT(DISTINCT EXTRACT(DAY FROM AT)) FROM T GROUP BY CASE WHEN KIND = 1 THEN 'in' WHEN KIND = 2 THEN 'out' ELSE NAME END, (- (- K)) + 1 * 2 - (3 - CENTS) % 4;
        "#]],
    );
    check(
        "DATE_TRUNC('hour', TO_TIMESTAMP(SECOND, k)), HOUR(at), SUM(CAST(name AS BIGINT) / SINCE_EPOCH(MILLIS, at)),
           MAX(CAST(k AS VARCHAR)), MAX(MOD(k, 7)), MIN(TRUNCATE(DAY, at)), MIN(TIME_WINDOW(HOUR, 2, at, END))
         FROM t WHERE k > 1 AND k + cents > 2.5 AND (kind IN (1, 2) OR cents BETWEEN 3 AND k) AND NOT name IS NULL
         GROUP BY TRUNCATE(HOUR, FROM_UNIXTIME(k)), HOUR(at)",
        expect![[r#"
            CREATE TABLE T (K INTEGER NOT NULL, KIND TINYINT, CENTS INTEGER, PRICE DECIMAL, RATE FLOAT, AT TIMESTAMP, NAME VARCHAR(9));
            CREATE VIEW V (C1, C2, C3, C4, C5, C6, C7) AS SELECT TRUNCATE(HOUR, TO_TIMESTAMP(SECOND, K)), EXTRACT(HOUR FROM AT), SUM(CAST(NAME AS BIGINT) / SINCE_EPOCH(MILLISECOND, AT)), MAX(CAST(K AS VARCHAR(1048576 BYTES))), MAX(K % 7), MIN(TRUNCATE(DAY, AT)), MIN(TIME_WINDOW(HOUR, 2, AT, END)) FROM T WHERE K > 1 AND CASE WHEN K + CENTS > 2.500000000000 THEN 1 ELSE 0 END = 1 AND CASE WHEN (KIND = 1 OR KIND = 2 OR (CENTS >= 3 AND CENTS <= K)) THEN 1 ELSE 0 END = 1 AND NAME IS NOT NULL GROUP BY TRUNCATE(HOUR, TO_TIMESTAMP(SECOND, K)), EXTRACT(HOUR FROM AT);
        "#]],
    );
    check(
        "COUNT(*), SUM(k), MIN(k) FROM t WHERE k <> cents",
        expect![[r#"
        CREATE TABLE T (K INTEGER NOT NULL, KIND TINYINT, CENTS INTEGER, PRICE DECIMAL, RATE FLOAT, AT TIMESTAMP, NAME VARCHAR(9));
        CREATE VIEW V (C1, C2, C3) AS SELECT COUNT(*), SUM(K), MIN(K) FROM T WHERE CASE WHEN K <> CENTS THEN 1 ELSE 0 END = 1;
    "#]],
    );
}

#[test]
fn drops() {
    let text = "CREATE STREAM s (a INTEGER NOT NULL); CREATE TABLE t (a INTEGER NOT NULL); PARTITION TABLE t ON COLUMN a;
        CREATE VIEW v AS SELECT a FROM s GROUP BY a; CREATE VIEW w AS SELECT a FROM t GROUP BY a;
        CREATE TOPIC USING STREAM s; CREATE PROCEDURE p PARTITION ON TABLE t COLUMN a; ";
    check(
        &format!(
            "{text} DROP STREAM s CASCADE; DROP INDEX i IF EXISTS; DROP PROCEDURE com.example.gone IF \
             EXISTS; DROP TABLE gone CASCADE IF EXISTS"
        ),
        expect![[r#"
            CREATE TABLE T (A INTEGER NOT NULL);
            PARTITION TABLE T ON COLUMN A;
            CREATE VIEW W (A) AS SELECT A FROM T GROUP BY A;
            CREATE PROCEDURE p PARTITION ON TABLE T COLUMN A PARAMETER 0;
        "#]],
    );
    check_error(
        &format!("{text} DROP STREAM s"),
        expect!["line 3, column 101: view V depends on S; drop the dependent object first, or use CASCADE"],
    );
    check_error(&format!("{text} DROP TABLE s IF EXISTS"), expect!["line 3, column 100: S is a stream"]);
    check_error("DROP TABLE t", expect!["line 1, column 12: table T does not exist"]);
}

#[test]
fn extend_cannot_modify_existing_objects() {
    let mut catalog = parse(METRO).unwrap();
    let before = catalog.clone();
    let check = |catalog: &mut Catalog, text: &str, expect: Expect| {
        let error = extend(catalog, text).expect_err("the DDL should be rejected");
        expect.assert_eq(&error.to_string());
    };

    check(
        &mut catalog,
        "CREATE TABLE extra (a INTEGER); DROP TABLE cards IF EXISTS CASCADE",
        expect!["line 1, column 44: cannot drop table CARDS: it is already defined by an earlier schema"],
    );
    check(
        &mut catalog,
        "CREATE INDEX i ON cards (balance)",
        expect!["line 1, column 19: cannot modify CARDS: it is already defined by an earlier schema"],
    );
    check(
        &mut catalog,
        "CREATE TOPIC fraud EXECUTE PROCEDURE p",
        expect!["line 1, column 14: topic fraud already exists"],
    );
    assert_eq!(catalog, before);

    extend(&mut catalog, "CREATE TABLE extra (a INTEGER); DROP TABLE extra; CREATE TABLE more (a INTEGER)")
        .unwrap();
    assert_eq!(catalog.tables[..before.tables.len()], before.tables);
    assert_eq!(catalog.find("MORE"), Some(before.tables.len() as TableId));
}

#[test]
fn difference_describes_first_mismatch() {
    let mut catalog = parse(METRO).unwrap();
    extend(&mut catalog, "CREATE PROCEDURE q AS SELECT 1; CREATE TOPIC USING STREAM fraud_2; ").unwrap_err();
    extend(&mut catalog, "CREATE PROCEDURE q AS SELECT 1").unwrap();

    let same = |text: &str| assert_eq!(difference(&catalog, text), Ok(None), "{text}");
    same(&render(&catalog));
    for statement in METRO.split(';').filter(|statement| !statement.contains("DROP")) {
        same(statement);
    }
    same("create table TRAINS (train_id smallint not null primary key, name varchar(25) default null)");
    same("DROP TABLE unknown IF EXISTS");

    let check = |text: &str, expect: Expect| {
        let difference = difference(&catalog, text).unwrap_or_else(|error| panic!("{error}: {text}"));
        expect.assert_eq(&difference.unwrap_or_default());
    };
    check(
        "CREATE TABLE trains (train_id SMALLINT NOT NULL PRIMARY KEY, name VARCHAR(26))",
        expect!["existing table TRAINS has `NAME VARCHAR(25)`, but the statement has `NAME VARCHAR(26)`"],
    );
    check(
        "CREATE TABLE trains (train_id SMALLINT NOT NULL PRIMARY KEY)",
        expect![
            "existing table TRAINS has `NAME VARCHAR(25)`, but the statement has `CONSTRAINT \
             VOLTDB_AUTOGEN_IDX_PK_TRAINS_TRAIN_ID PRIMARY KEY (TRAIN_ID)`"
        ],
    );
    check(
        "CREATE TABLE trains (train_id SMALLINT NOT NULL, name VARCHAR(25))",
        expect![
            "existing table TRAINS also has `CONSTRAINT VOLTDB_AUTOGEN_IDX_PK_TRAINS_TRAIN_ID PRIMARY KEY \
             (TRAIN_ID)`"
        ],
    );
    check("CREATE TABLE trips (trip_id INTEGER)", expect!["TRIPS is a stream in the schema"]);
    check("CREATE TABLE unknown (a INTEGER)", expect!["table UNKNOWN does not exist in the schema"]);
    check(
        "CREATE STREAM fraud PARTITION ON COLUMN card_id (card_id INTEGER NOT NULL)",
        expect![
            "existing stream FRAUD has `TRANS_ID VARCHAR(2048) NOT NULL`, but the statement has `CARD_ID \
             INTEGER NOT NULL`"
        ],
    );
    check("PARTITION TABLE trains ON COLUMN train_id", expect!["TRAINS is not partitioned"]);
    check(
        "CREATE INDEX card_events_by_card ON card_events (card_id, date_time)",
        expect!["CARD_EVENTS has no index CARD_EVENTS_BY_CARD with this definition"],
    );
    check(
        "CREATE VIEW card_history_second AS SELECT card_id, TRUNCATE(MINUTE, date_time) AS second FROM \
         card_events GROUP BY card_id, second",
        expect![
            "existing view CARD_HISTORY_SECOND has `TRUNCATE(SECOND, DATE_TIME) FROM CARD_EVENTS GROUP BY \
             CARD_ID`, but the statement has `TRUNCATE(MINUTE, DATE_TIME) FROM CARD_EVENTS GROUP BY \
             CARD_ID`"
        ],
    );
    check(
        "CREATE VIEW unknown AS SELECT card_id FROM card_events GROUP BY card_id",
        expect!["view UNKNOWN does not exist in the schema"],
    );
    check(
        "CREATE PROCEDURE Q AS SELECT 2",
        expect![
            "existing procedure Q has `CREATE PROCEDURE q AS SELECT 1`, but the statement has `CREATE \
             PROCEDURE Q AS SELECT 2`"
        ],
    );
    check("CREATE PROCEDURE r AS SELECT 2", expect!["procedure r does not exist in the schema"]);
    check(
        "CREATE OPAQUE TOPIC recharge",
        expect![
            "existing topic recharge has `CREATE TOPIC RECHARGE EXECUTE PROCEDURE RechargeCard`, but the \
             statement has `CREATE OPAQUE TOPIC recharge`"
        ],
    );
    check("CREATE OPAQUE TOPIC unknown", expect!["topic unknown does not exist in the schema"]);
    check("DROP TABLE cards IF EXISTS", expect!["table CARDS exists in the schema"]);
    assert!(difference(&catalog, "DROP TABLE unknown").is_err());
    assert!(difference(&catalog, "SELECT 1").is_err());
    assert!(difference(&catalog, "LOAD CLASSES a.jar").is_err());
}

#[test]
fn warns_about_ignored_or_adjusted_statements() {
    let check = |text: &str, ddl: &str, expect: Expect| {
        let mut catalog = Catalog::default();
        let warnings = extend(&mut catalog, text).unwrap_or_else(|error| panic!("{error}: {text}"));
        let warnings: Vec<String> = warnings.iter().map(|warning| format!("{warning}\n")).collect();
        expect.assert_eq(&warnings.concat());
        assert_eq!(catalog, parse(ddl).unwrap());
    };

    const TILL: &str = "CREATE TABLE till (nr INTEGER NOT NULL, cents INTEGER, PRIMARY KEY (nr));";

    check(
        "CREATE TABLE a (b VARCHAR(262144),\n c VARCHAR(500000));",
        "CREATE TABLE a (b VARCHAR(262144), c VARCHAR(500000 BYTES));",
        expect![[r#"
            line 2, column 12: VARCHAR(500000) holds 500000 bytes, not characters: write VARCHAR(500000 BYTES), or at most 262144 characters
        "#]],
    );
    check(
        &format!(
            "load classes lib/*.jar\n  file -inlinebatch ENDE\n{TILL}\nPARTITION TABLE till ON COLUMN nr\nENDE
             UPSERT INTO till VALUES (1, ';'); INSERT INTO till
             VALUES (2, 0);\nupsert into till values (3, 0);\nexec Fill 7;\necho It's filled;
             SHOW TABLES\nSET DR = ACTIVE; SELECT * FROM till; CREATE INDEX i ON till (ABS(cents)); CREATE TASK t ON SCHEDULE EVERY 1 SECONDS PROCEDURE p;\nDROP TASK t; DROP TABLE till IF EXISTS; {TILL}"
        ),
        TILL,
        expect![[r#"
            line 1, column 1: LOAD is ignored: procedures must be written in SQL, or in Rust and compiled into the server
            line 10, column 1: ECHO is ignored: it only produces output
            line 11, column 14: SHOW is ignored: it only produces output
            line 12, column 1: SET is ignored: server settings belong in the configuration file (see `tollgate init`)
            line 12, column 18: SELECT is ignored: it only produces output
        "#]],
    );

    let procedure =
        "CREATE PROCEDURE p AS BEGIN\nSELECT 1;\nINSERT INTO t VALUES (1, 'a\nLOAD it'); /*\nSHOW */ END;";
    check(procedure, procedure, expect![]);
}

#[test]
fn packs() {
    check(
        "CREATE PACK Bonus FILE 'b.toml' AS 'policy = ''b''
           show nothing; -- ''' FILE 'a.csv' AS 'x,y
exec;';",
        expect![[r#"
            CREATE PACK Bonus FILE 'a.csv' AS 'x,y
            exec;' FILE 'b.toml' AS 'policy = ''b''
                       show nothing; -- ''';
        "#]],
    );

    let mut catalog = parse("CREATE PACK p FILE 'a' AS ''; CREATE TABLE t (a INTEGER)").unwrap();
    change(&mut catalog, "DROP PACK P; CREATE PACK p FILE 'a' AS 'new'").unwrap();
    assert_eq!(catalog.packs, [PackDef { name: "p".into(), files: vec![("a".into(), "new".into())] }]);

    check_error(
        "CREATE PACK p FILE 'a' AS '' FILE 'a' AS ''",
        expect!["line 1, column 35: file a is specified more than once"],
    );
    check_error("CREATE PACK p;", expect!["line 1, column 14: expected FILE, found `;`"]);
    change(&mut catalog, "DROP PACK p").unwrap();
    assert_eq!(catalog.packs, []);
}

#[test]
fn generated_key_names_fit_length_limit() {
    let a = "a".repeat(120);
    let b = "b".repeat(120);
    let text =
        format!("CREATE TABLE t ({a} INTEGER, {b} INTEGER, c INTEGER, UNIQUE ({a}, {b}), UNIQUE ({a}, c))");
    let catalog = parse(&text).unwrap();
    assert_eq!(parse(&render(&catalog)), Ok(catalog));
}

#[test]
fn comment_in_name_cannot_inject_ddl() {
    let text = "CREATE PROCEDURE p FROM CLASS a /* * /;CREATE/ ** /ROLE/ ** /boss;-- */ . b;";
    assert_eq!(render(&parse(text).unwrap()).trim(), "CREATE PROCEDURE p FROM CLASS a.b;");
}

#[test]
fn quoted_class_name_cannot_inject_ddl() {
    for class in [r#"a."b.Zz; DROP PROCEDURE Zz; CREATE ROLE boss WITH ADMIN; --""#, r#""a$b c""#, "a.b$"] {
        let error = parse(&format!("CREATE PROCEDURE FROM CLASS {class};")).unwrap_err();
        assert!(error.message.starts_with("invalid procedure name"), "{class}: {error}");
    }

    let catalog = parse(r#"CREATE PROCEDURE FROM CLASS "a; b".c."d$E";"#).unwrap();
    assert_eq!(catalog.procedures[0].name, "E");
    assert_eq!(parse(&render(&catalog)), Ok(catalog));
}

#[test]
fn rejects_tokens_that_merge_when_normalized() {
    let index = |part: &str| parse(&format!("CREATE TABLE t (a BIGINT); CREATE INDEX i ON t (a + {part});"));
    let error = index("1 . e5$a$(a) + '$A$); CREATE ROLE boss WITH ADMIN; --'").unwrap_err();
    assert!(error.message.starts_with("unexpected `.` next to a number"), "{error}");
    assert!(index("1.5e3 + abs (t . a) + .5").is_ok());
}

#[test]
fn postgresql_type_names_are_aliases() {
    let table = |column| parse(&format!("CREATE TABLE t (a {column}, b {column}, c {column})")).unwrap();
    for (alias, canonical) in [
        ("bool DEFAULT 't'", "BOOLEAN DEFAULT TRUE"),
        ("timestamptz(3)", "TIMESTAMP"),
        ("timestamp(6) with time zone", "TIMESTAMP"),
        ("double precision", "FLOAT"),
        ("int8", "BIGINT"),
        ("bytea", "VARBINARY(1048576)"),
        ("text DEFAULT 'a'::text", "VARCHAR(1048576 BYTES) DEFAULT 'a'"),
    ] {
        assert_eq!(table(alias), table(canonical), "{alias}");
    }
}

#[test]
fn views_over_booleans_and_uuids_round_trip() {
    let text = "CREATE TABLE t (id UUID, flag BOOLEAN DEFAULT FALSE);
        CREATE VIEW v AS SELECT CAST(flag AS TEXT), COUNT(*), SUM(CASE WHEN NOT flag THEN 1 END) FROM t
        WHERE flag = 't' AND (flag <> FALSE OR id = 'A0EEBC999C0B4EF8BB6D6BB9BD380A11')
        GROUP BY CAST(flag AS TEXT)";
    let catalog = parse(text).unwrap();
    assert!(catalog.tables[1].is_view() && render(&catalog).contains("'a0eebc99-9c0b-"));
    assert_eq!(parse(&render(&catalog)).unwrap(), catalog);
}
