//! Compilation errors, partitioning and limits, without a server.

use super::TABLES;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tollgate_procedures::Kind;
use tollgate_registry::{Registry, testing::Database};
use tollgate_schema::{ddl, value::Value};

const RECHARGE_CARD: &str = include_str!("../../examples/plpgsql/recharge_card.sql");

/// Returns a database with 20 accounts of 100 cents and the procedure `p`.
fn database(header: &str, body: &str) -> Database {
    let ddl = format!("{TABLES} CREATE PROCEDURE p{header} LANGUAGE plpgsql AS $$ {body} $$");
    let registry = Registry::new().schema("test", &ddl, []).unwrap();
    assert_eq!(registry.unavailable_reason("p"), None);

    let mut database = Database::new(registry);
    for id in 1..=20 {
        database.call("accounts.insert", (id, 100)).unwrap();
    }

    database
}

/// Returns the reason why a schema change is rejected.
fn rejection(schema: &str, change: &str) -> Option<String> {
    let before = ddl::parse(schema).unwrap();
    let mut after = before.clone();
    if let Err(error) = ddl::change(&mut after, change) {
        return Some(error.to_string());
    }

    tollgate_procedures::sql::broken_by_change(
        &before,
        &after,
        [&|name| Err(tollgate_sql::SqlError::syntax(format!("no policy {name}"))); 2],
    )
    .map(|error| error.message)
}

#[test]
fn errors_in_dead_branches_have_positions() {
    // `^` marks the expected position.
    for (statement, message) in [
        ("SELECT cents INTO n FROM accounts WHERE ^idd = 1", "no column idd"),
        ("/* é */ n := 1 + ^missing", "missing"),
        ("n := ^now()", "expected a value of type integer"),
        ("n := ^'many'", "invalid input"),
        ("^nn := 1", "not a known variable"),
        ("^id := 2", "CONSTANT"),
        ("DELETE FROM accounts WHERE ^id = 1", "ambiguous"),
        ("SELECT 1, 2 INTO ^n", "columns (2) and of targets (1)"),
        ("SELECT 1 AS x INTO r; n := r.^y", "no field y"),
        ("SELECT 1 AS x INTO r; RAISE '%', ^r", "use its fields"),
        ("n := r.^x", "not assigned yet"),
        ("IF ^n THEN END IF", "expected a condition"),
        ("n := 1 ^RETURN", "RETURN"),
        ("n := ^$2", "no parameter $2"),
        ("^CONTINUE", "outside a loop"),
        ("^RAISE '% %', n", "expected 2, got 1"),
        ("RAISE USING ERRCODE = ^'oops'", "condition name"),
        ("^RETURN 1", "OUT parameter"),
        ("RETURN QUERY ^EXECUTE 'SELECT 1'", "EXECUTE is not supported"),
        ("^COMMIT", "one transaction"),
        ("DECLARE c ^CURSOR FOR SELECT 1; BEGIN END", "cursors are not supported"),
        ("SELECT * INTO r FROM ^a.b(c => 1)", "no policy a.b"),
        ("CALL ^a.b(1)", "no policy a.b"),
    ] {
        let change = format!(
            "\nCREATE PROCEDURE p(n int) LANGUAGE plpgsql AS $$\nDECLARE r record; id CONSTANT int := 1;\n\
             BEGIN IF false THEN\n{};\nEND IF; END $$; ALTER TABLE rates ADD COLUMN more INTEGER",
            statement.replace('^', "")
        );

        let error = rejection(TABLES, &change).expect(statement);
        let column = statement.chars().position(|letter| letter == '^').unwrap() + 1;
        assert!(
            error.contains(&format!("line 5, column {column}:")) && error.contains(message),
            "{statement}: {error}"
        );
    }
}

#[test]
fn errors_refer_to_the_file_or_the_stored_body() {
    let procedure = "\n\nCREATE PROCEDURE p() LANGUAGE plpgsql AS $$ BEGIN DELETE FROM rates; END $$;";
    let error = rejection(&format!("{TABLES}{procedure}"), "DROP TABLE rates").unwrap();
    assert!(error.contains("procedure p would be invalid: line 1, column 20 of the body"), "{error}");

    let registry = Registry::new().schema("p.sql", procedure, []).unwrap();
    let stored = std::sync::Arc::new(ddl::parse(procedure.trim()).unwrap());
    let error = registry.bind(stored).unavailable_reason("p").unwrap();
    assert!(error.contains("p.sql, line 3, column 63"), "{error}");
}

#[test]
fn malformed_bodies_are_rejected() {
    let body = "<< b >> DECLARE r accounts % ROWTYPE ; a int [ ] ; BEGIN FOR i IN 1 .. 2 LOOP \
        a [ i ] := b . r . id ; END LOOP ; CASE 1 WHEN 1 THEN SELECT * INTO STRICT r FROM accounts ; \
        END CASE ; EXCEPTION WHEN SQLSTATE '22000' THEN RAISE '%' , 1 USING HINT = 'h' ; END";
    let check =
        |body: &str| rejection(TABLES, &format!("CREATE PROCEDURE p() LANGUAGE plpgsql AS $${body}$$"));
    assert_eq!(check(body), None);

    for (end, _) in body.match_indices(' ') {
        assert!(check(&body[..end]).is_some(), "{}", &body[..end]);
    }

    assert!(check(&"BEGIN ".repeat(10_000)).unwrap().contains("nested at most"));
}

#[test]
fn partitioning_affects_locks_but_not_results() {
    let header = "(OUT total bigint, other int, k int) PARTITION ON TABLE accounts COLUMN id PARAMETER k";
    for (body, total, partitions_max) in [
        (
            "SELECT b.cents INTO total FROM accounts a LEFT JOIN accounts b ON b.id = a.id WHERE a.id = k",
            100,
            1,
        ),
        ("SELECT cents INTO total FROM accounts WHERE id = other", 100, 2),
        ("k := other; UPDATE accounts SET cents = 5 WHERE id = k RETURNING cents INTO total", 5, 2),
        ("INSERT INTO accounts VALUES (other + 100, 7) RETURNING cents INTO total", 7, 2),
        ("total := sum(cents) FROM accounts WHERE id IN (k, other)", 200, 4),
        ("DELETE FROM rates; INSERT INTO rates VALUES (3); total := rate FROM rates", 3, 4),
    ] {
        let mut database = database(header, &format!("BEGIN {body}; END"));
        let held = (2..=20).map(|other| {
            assert_eq!(database.call("p", (other, 1)).unwrap().scalar::<i64>(), total, "{body}");
            database.last_held().len()
        });
        assert_eq!(held.max(), Some(partitions_max), "{body}");
    }

    for (header, insert) in [
        ("(k text) PARTITION ON TABLE notes COLUMN author", "notes VALUES (k, 'a'), (k, 'b')"),
        ("(k bigint) PARTITION ON TABLE accounts COLUMN id", "accounts SELECT k, rate FROM rates"),
    ] {
        let database = database(header, &format!("BEGIN INSERT INTO {insert}; END"));
        let registry = database.registry();
        assert_eq!(registry.get(registry.find("p").unwrap()).procedure.kind, Kind::Single { parameter: 0 });
    }

    let mut directed = database("() DIRECTED", "BEGIN DELETE FROM accounts WHERE id = 1; END");
    assert_eq!((0..4).filter(|partition| directed.call_in(*partition, "p", ()).is_ok()).count(), 1);
}

#[test]
fn inserted_key_is_routed_without_its_excess_spaces() {
    let partitioned = "(k text) PARTITION ON TABLE notes COLUMN author";
    for (header, key) in [("(k text)", "k"), (partitioned, "lower(k)"), (partitioned, "k::varchar(9)")] {
        let mut database = database(header, &format!("BEGIN INSERT INTO notes VALUES ({key}, 'a'); END"));
        for number in 0..10 {
            database.call("p", vec![Value::Varchar(format!("customer{number} "))]).unwrap();
        }

        let authors = database.table("notes").column::<String>("author");
        assert_eq!(Vec::from_iter(authors.iter().map(String::len)), [9; 10], "{key}");
    }
}

#[test]
fn handler_undoes_only_its_block() {
    let body = "BEGIN UPDATE accounts SET cents = 1;
        BEGIN UPDATE accounts SET cents = 2; n := 5; INSERT INTO accounts VALUES (1, 0);
        EXCEPTION WHEN unique_violation THEN n := n + sum(cents) FROM accounts; END; END";
    assert_eq!(database("(OUT n bigint)", body).call("p", ()).unwrap().scalar::<i64>(), 25);
}

#[test]
fn limits_cover_the_whole_call_and_cannot_be_caught() {
    let copies = String::from_iter((0..110).map(|index| format!("v{index} text := big || {index};")));
    for (statement, message) in [
        ("LOOP END LOOP", "10000000 steps"),
        ("LOOP SELECT 1; END LOOP", "1000 result sets"),
        ("LOOP SELECT big; END LOOP", "exceeds 40 MiB"),
        ("LOOP UPDATE accounts SET cents = 1; END LOOP", "100000 rows"),
        ("DECLARE a int[] := '{1}'; BEGIN a[2000000000] := 1; END", "array would exceed"),
        (&format!("DECLARE {copies} BEGIN END"), "100 MiB"),
    ] {
        let body = format!(
            "DECLARE big text := repeat('x', 1000000); BEGIN DELETE FROM accounts WHERE id = 1;\n\
             BEGIN {statement}; EXCEPTION WHEN OTHERS OR program_limit_exceeded THEN END; END"
        );
        let mut database = database("()", &body);
        let error = database.call("p", ()).unwrap_err().to_string();
        assert!(error.contains(message) && error.contains("procedure p, line 2"), "{error}");
        assert_eq!(database.table("accounts").column::<i64>("cents"), [100; 20]);
    }
}

#[test]
fn recharge_card_matches_the_rust_procedure() {
    let setup = "CREATE PROCEDURE setup() LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO stations (station_id, name) VALUES (1, 'Davis'), (2, NULL);
        INSERT INTO cards (card_id, card_type, balance, name, phone, email, notify)
        SELECT n, n / 8, n - 5, nullif('N' || n, 'N2'), n, n || '@example.com', n % 3
        FROM generate_series(1, 9) n;
        END $$";

    let [rust, plpgsql] = ["RechargeCard", "recharge_card"].map(|name| {
        let registry =
            tollgate_metro::registry().schema("test", &format!("{RECHARGE_CARD}{setup}"), []).unwrap();
        assert_eq!(registry.get(registry.find(name).unwrap()).procedure.kind, Kind::Single { parameter: 0 });

        let mut database = Database::new(registry);
        let mut random = SmallRng::seed_from_u64(1);
        database.call("setup", ()).unwrap();

        let results: Vec<_> = (0..2_000)
            .map(|_| {
                let card = Value::Integer(random.random_range(0..=10));
                let mut pick = |all: &[i32]| {
                    all.get(random.random_range(0..=all.len())).map_or(Value::Null, |number| (*number).into())
                };
                let arguments =
                    vec![card, pick(&[-5, 0, 1, 250, 1 << 29, i32::MAX]), pick(&[1, 1, 2, 3, 65_537])];
                database.call(name, arguments).ok().map(|answer| answer.tables[0].rows.clone())
            })
            .collect();

        (results, ["card_alert_export", "cards", "card_export_stats"].map(|table| database.table(table)))
    });
    assert!(rust == plpgsql);

    let messages = std::collections::BTreeSet::from_iter(rust.1[0].column::<String>("alert_message"));
    assert_eq!(messages.len(), 8, "{messages:?}");
}

#[test]
fn call_locks_the_partitions_of_all_its_keys_from_the_start() {
    let header =
        |keys: &str| format!("(a int, b bigint, f float) PARTITION ON TABLE accounts COLUMN id {keys}");
    let body = "BEGIN IF f > 0 THEN UPDATE accounts SET cents = 0 WHERE id = b; END IF; END";

    for (keys, partitions_max) in [("PARAMETER a", 1), ("PARAMETER a, b", 2), ("PARAMETER 0, 1", 2)] {
        let mut database = database(&header(keys), body);
        let held = (2..=20).map(|other| {
            database.call("p", (1, other, 0)).unwrap();
            database.last_held().len()
        });
        assert_eq!(held.max(), Some(partitions_max), "{keys}");
    }

    let create = |keys| format!("CREATE PROCEDURE p{} LANGUAGE plpgsql AS $${body}$$", header(keys));
    for keys in ["PARAMETER a, f", "PARAMETER a, 3"] {
        assert!(rejection(TABLES, &create(keys)).unwrap().contains("each partitioning parameter"), "{keys}");
    }

    let catalog = ddl::parse(&format!("{TABLES} {}", create("PARAMETER a, b"))).unwrap();
    assert!(ddl::render(&catalog).contains("PARAMETER 0, 1 AS"));
}
