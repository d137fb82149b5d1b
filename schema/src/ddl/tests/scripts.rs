//! Tests DDL found in VoltDB applications (virtual views, expression indexes, tasks, roles and `FILE`
//! includes) and schema migrations.

use super::{check, check_error};
use crate::{catalog::Catalog, ddl::*};
use expect_test::{Expect, expect};

const SHOPS: &str = "CREATE TABLE shops (id INTEGER NOT NULL PRIMARY KEY, city VARCHAR(9), since TIMESTAMP);
PARTITION TABLE shops ON COLUMN id; CREATE TABLE cities (name VARCHAR(9), land VARCHAR(9));\n";

/// Appends `text` to `SHOPS`, and checks the warnings and the canonical DDL that it adds.
#[track_caller]
fn check_more(text: &str, expect: Expect) {
    let mut catalog = Catalog::default();
    let warnings = extend(&mut catalog, &format!("{SHOPS}{text}")).unwrap_or_else(|error| panic!("{error}"));
    let base = render(&parse(SHOPS).unwrap());
    let rendered = render(&catalog);
    let lines = rendered.lines().filter(|line| !base.contains(line)).map(String::from);
    let lines: Vec<String> = warnings.iter().map(ToString::to_string).chain(lines).collect();

    expect.assert_eq(&(lines.join("\n") + "\n"));
    assert_eq!(parse(&rendered).unwrap(), catalog);
    assert_eq!(difference(&catalog, &rendered), Ok(None));
}

#[test]
fn unsupported_materialized_views_become_virtual() {
    let views = "CREATE VIEW lands (land, n) AS SELECT land, COUNT(*) FROM shops s JOIN cities ON s.city = name GROUP BY land;
CREATE INDEX by_n ON lands (n); CREATE VIEW large AS SELECT land, MAX(n) FROM lands GROUP BY land;
CREATE VIEW halves AS SELECT city, COUNT(*) / 2 FROM shops GROUP BY city;
CREATE VIRTUAL VIEW years AS SELECT EXTRACT(YEAR FROM since) FROM (SELECT since FROM cities, shops) x;";
    check_more(
        views,
        expect![[r#"
        line 3, column 13: view LANDS is not materialized and will be computed on every read: a materialized view over more than one table is not supported
        line 4, column 14: index BY_N is ignored: view LANDS is not materialized
        line 4, column 45: view LARGE is not materialized and will be computed on every read: a materialized view over another view is not supported
        line 5, column 13: view HALVES is not materialized and will be computed on every read: an aggregate inside an expression is not supported in a materialized view
        CREATE VIRTUAL VIEW LANDS (LAND, N) AS SELECT land, COUNT(*) FROM shops s JOIN cities ON s.city = name GROUP BY land;
        CREATE VIRTUAL VIEW LARGE AS SELECT land, MAX(n) FROM lands GROUP BY land;
        CREATE VIRTUAL VIEW HALVES AS SELECT city, COUNT(*) / 2 FROM shops GROUP BY city;
        CREATE VIRTUAL VIEW YEARS AS SELECT EXTRACT(YEAR FROM since) FROM (SELECT since FROM cities, shops) x;
    "#]],
    );

    let mut catalog = parse(&format!("{SHOPS}{views}")).unwrap();
    let mut error_of = |text: &str| change(&mut catalog, text).unwrap_err().message;
    assert_eq!(
        error_of("DROP TABLE cities"),
        "view LANDS depends on CITIES; drop the dependent object first, or use CASCADE"
    );
    assert_eq!(error_of("CREATE TABLE large (a FLOAT)"), "view LARGE already exists");
    assert_eq!(
        error_of("CREATE VIRTUAL VIEW a AS SELECT 1 FROM b; CREATE VIRTUAL VIEW b AS SELECT 1 FROM a"),
        "view B would depend on itself"
    );
    assert_eq!(
        error_of("CREATE VIEW a AS SELECT 1 FROM shops, tollgate_runs"),
        "cannot create a view on a system table"
    );

    change(&mut catalog, "DROP TABLE cities CASCADE").unwrap();
    assert_eq!(catalog.query_views.iter().map(|view| &view.name[..]).collect::<Vec<_>>(), ["HALVES"]);

    // Changing the declaration can switch a view between materialized and virtual.
    let [materialized, virtual_view] = ["COUNT(*)", "AVG(id)"]
        .map(|aggregate| parse(&format!("{SHOPS}CREATE VIEW v AS SELECT {aggregate} FROM shops")).unwrap());
    let after = declare(&materialized, &virtual_view, &declarations(&materialized)).unwrap();
    assert_eq!((after.find("v"), &after.query_views), (None, &virtual_view.query_views));
    let back = declare(&after, &materialized, &declarations(&virtual_view)).unwrap();
    assert_eq!((back.find("v"), back.query_views.len()), (Some(3), 0));
}

#[test]
fn declaring_index_preserves_view_id() {
    let view = "CREATE STREAM s (k INTEGER); CREATE VIEW v (k, n) AS SELECT k, COUNT(*) FROM s GROUP BY k;";
    let [plain, indexed] =
        ["", "CREATE INDEX by_n ON v (n)"].map(|more| parse(&format!("{view}{more}")).unwrap());
    let after = declare(&plain, &indexed, &declarations(&plain)).unwrap();
    assert_eq!((after.find("v"), after.table(1).indexes.len()), (Some(1), 1));
    assert_eq!(declare(&after, &plain, &declarations(&indexed)).unwrap().find("v"), Some(1));
}

#[test]
fn materialized_views_support_string_and_date_functions() {
    let view = "CREATE VIEW v AS SELECT UPPER(city) || SUBSTRING(LOWER(city) FROM 0 FOR 3) word,
        MAX(DATEADD(MONTH, id, since)) FROM shops GROUP BY word";
    check_more(
        view,
        expect![[r#"
        CREATE VIEW V (WORD, C2) AS SELECT CONCAT(UPPER(CITY), SUBSTRING(LOWER(CITY), 0, 3)), MAX(DATEADD(MONTH, ID, SINCE)) FROM SHOPS GROUP BY CONCAT(UPPER(CITY), SUBSTRING(LOWER(CITY), 0, 3));
    "#]],
    );
}

#[test]
fn expression_and_partial_indexes() {
    check_more(
        "CREATE INDEX z ON shops (city DESC, truncate(day, since)); create index y on shops ( field(city,'a') );
CREATE INDEX x ON shops (since ASC); CREATE INDEX w ON shops (since) WHERE NOT MIGRATING AND id>-1;
CREATE UNIQUE INDEX v ON shops (LOWER(city), id); CREATE ASSUMEUNIQUE INDEX u ON shops (city) WHERE since IS NULL;
DROP INDEX w",
        expect![[r#"
            CREATE INDEX Z ON SHOPS (CITY DESC, TRUNCATE(DAY, SINCE));
            CREATE INDEX X ON SHOPS (SINCE);
            CREATE ASSUMEUNIQUE INDEX U ON SHOPS (CITY) WHERE SINCE IS NULL;
            CREATE UNIQUE INDEX V ON SHOPS (LOWER(CITY), ID);
            CREATE INDEX Y ON SHOPS (FIELD(CITY, 'a'));
        "#]],
    );
    check_error(
        &format!("{SHOPS}CREATE INDEX i ON shops (ABS(size))"),
        expect!["line 3, column 30: SHOPS has no column SIZE"],
    );
    check_error(
        &format!("{SHOPS}CREATE UNIQUE INDEX i ON shops (id, FIELD(city, 'a'))"),
        expect![
            "line 3, column 37: function `FIELD` in a materialized view or unique index is not supported"
        ],
    );
    check_error(
        &format!("{SHOPS}CREATE INDEX i ON shops (LOWER(city)); ALTER TABLE shops DROP city"),
        expect!["line 3, column 52: the change would invalidate index I: SHOPS has no column CITY"],
    );
    check_error(
        "CREATE TABLE t (a INTEGER, at TIMESTAMP NOT NULL) USING TTL 1 DAYS ON COLUMN at;\nALTER TABLE t DROP at",
        expect!["line 2, column 13: cannot drop TTL column AT; run ALTER TABLE T DROP TTL first"],
    );
}

#[test]
fn tasks_roles_and_procedures() {
    check_more(
        "CREATE PROCEDURE Age AS BEGIN SELECT TIME_WINDOW(DAY, 1, since, END) FROM shops WHERE id = ?; SELECT 1; END;
PARTITION PROCEDURE age ON TABLE shops COLUMN id; CREATE COMPOUND PROCEDURE FROM CLASS a.Tour;
CREATE TASK often ON SCHEDULE EVERY 120 SECONDS PROCEDURE Age WITH (-1, 'it''s', NULL, 2.5);
CREATE TASK nightly ON SCHEDULE CRON 0 */30 1-3 ? * mon,Fri PROCEDURE shops.delete ON ERROR IGNORE RUN ON HOSTS AS USER ann;
CREATE TASK gone ON SCHEDULE DELAY 1 MILLISECOND PROCEDURE Tour RUN ON PARTITIONS; DROP PROCEDURE Tour CASCADE;
ALTER TASK often DISABLE ALTER ON ERROR STOP; CREATE ROLE Clerk WITH adhoc, SQLREAD, sql; CREATE ROLE nobody;
CREATE ROLE gone; DROP ROLE GONE; DROP TASK IF EXISTS gone;",
        expect![[r#"
            CREATE PROCEDURE Age PARTITION ON TABLE SHOPS COLUMN ID PARAMETER 0 AS BEGIN SELECT TIME_WINDOW(DAY, 1, since, END) FROM shops WHERE id = ?; SELECT 1; END;
            CREATE ROLE clerk WITH SQL, SQLREAD;
            CREATE ROLE nobody;
            CREATE TASK OFTEN ON SCHEDULE EVERY 2 MINUTES PROCEDURE Age WITH (-1, 'it''s', NULL, 2.500000000000) ON ERROR STOP RUN ON DATABASE DISABLE;
            CREATE TASK NIGHTLY ON SCHEDULE CRON '0 */30 1-3 ? * MON,FRI' PROCEDURE shops.delete ON ERROR IGNORE RUN ON HOSTS AS USER ann ENABLE;
        "#]],
    );
    check_error(
        "CREATE TASK t ON SCHEDULE EVERY 0 DAYS PROCEDURE p",
        expect!["line 1, column 33: interval must be between 1 millisecond and 100 years"],
    );
    check_error(
        "CREATE TASK t ON SCHEDULE CRON 0 0 24 * * * PROCEDURE p",
        expect![
            "line 1, column 32: invalid CRON hour `24`: expected * or values from 0 to 23, such as 1,3-5 \
             or */2"
        ],
    );
    check_error(
        "CREATE PROCEDURE p; CREATE TASK t ON SCHEDULE DELAY 1 DAY PROCEDURE p; DROP PROCEDURE p",
        expect!["line 1, column 87: task T depends on p; drop the dependent object first, or use CASCADE"],
    );

    check(
        "CREATE ROLE a",
        expect![[r#"
        CREATE ROLE a;
    "#]],
    );
}

#[test]
fn unsupported_features_are_skipped_with_warnings() {
    check_more(
        "DROP FUNCTION tax IF EXISTS; CREATE FUNCTION tax FROM METHOD a.B.tax; DR TABLE shops;
CREATE PROCEDURE Taxed AS SELECT tax(id) FROM shops; PARTITION PROCEDURE Taxed ON TABLE shops COLUMN id;
CREATE TASK a ON SCHEDULE EVERY 1 DAYS PROCEDURE Taxed; CREATE TASK b FROM CLASS a.B; ALTER TASK b ENABLE;
CREATE TABLE stalls MIGRATE TO TARGET far (spot GEOGRAPHY_POINT, rent DECIMAL(6, 2) CHECK (rent > 0) NOT NULL,
  at TIMESTAMP, FOREIGN KEY (rent) REFERENCES shops (id), LIMIT PARTITION ROWS 5) USING TTL 1 ON COLUMN at;
ALTER TABLE stalls ALTER USING TTL 2 ON COLUMN at; CREATE VIEW north AS SELECT MAX(LATITUDE(spot)) FROM stalls;
CREATE TABLE tills EXPORT TO TOPIC sums ON insert, update_new WITH KEY (a) (a INTEGER);
CREATE PROCEDURE a.Old AS ### x = 'it; ### LANGUAGE GROOVY; SET ignore_unsupported = on;
CREATE PROCEDURE PARTITION ON TABLE shops COLUMN id AND ON TABLE shops COLUMN id PARAMETER 1 FROM CLASS Move;",
        expect![[r#"
            line 3, column 30: CREATE FUNCTION TAX is ignored: the function cannot be called from SQL
            line 3, column 71: DR TABLE SHOPS is ignored: replication to other databases is not supported; within a cluster, every node has all rows
            line 4, column 18: procedure Taxed, which uses TAX, is ignored: Java functions are not supported
            line 5, column 13: task A is ignored: its procedure is also ignored
            line 5, column 57: CREATE TASK B is ignored: tasks cannot use Java classes; use ON SCHEDULE … PROCEDURE … instead
            line 6, column 21: MIGRATE TO FAR and the TTL are ignored: rows of STALLS remain until you delete them
            line 6, column 49: `GEOGRAPHY_POINT` is stored as VARCHAR: geospatial functions are not supported
            line 6, column 79: DECIMAL(6, 2) is treated as DECIMAL(38, 12): precision and scale are fixed
            line 7, column 17: constraint `FOREIGN` is ignored: it will not be enforced
            line 7, column 59: constraint `LIMIT` is ignored: it will not be enforced
            line 8, column 13: the TTL of STALLS is ignored: it would delete rows without migrating them
            line 8, column 64: view NORTH, which uses LATITUDE, is ignored: geospatial functions are not supported
            line 9, column 20: EXPORT TO SUMS is ignored: changes to TILLS are not exported; write them to a stream as well
            line 10, column 1: Groovy procedure a.Old is ignored: procedures must be written in SQL, or in Rust and compiled into the server
            line 11, column 18: a two-partition procedure (AND ON TABLE) runs as a multi-partition procedure
            CREATE TABLE STALLS (SPOT VARCHAR(128 BYTES), RENT DECIMAL NOT NULL, AT TIMESTAMP, CONSTRAINT STALLS_RENT_CHECK CHECK (rent > 0));
            CREATE TABLE TILLS (A INTEGER);
            CREATE PROCEDURE Move FROM CLASS Move;
        "#]],
    );
}

#[test]
fn silently_ineffective_clauses_need_consent() {
    for statement in [
        "CREATE TABLE u (a INTEGER REFERENCES t (a))",
        "CREATE TABLE u (a INTEGER, LIMIT PARTITION ROWS 5)",
        "CREATE TABLE u EXPORT TO TARGET far (a INTEGER)",
        "CREATE TABLE u MIGRATE TO TARGET far (a INTEGER)",
        "CREATE VIEW v AS SELECT at, COUNT(*) FROM t GROUP BY at USING TTL 5 ON COLUMN at",
        "ALTER TABLE t ALTER COLUMN a INTEGER UNIQUE",
        "CREATE TASK b FROM CLASS a.B",
        "CREATE OPAQUE TOPIC o PROFILE keep_forever",
        "DR TABLE t",
        "EXPORT TABLE t",
        "FILE lost",
    ] {
        let script = format!("CREATE TABLE t (a INTEGER, at TIMESTAMP);\n{statement};");
        let error = parse(&script).unwrap_err();
        assert!(error.line == 2 && error.message.contains("SET ignore_unsupported"), "{error}");
        assert_eq!(crate::ddl::errors(&Catalog::default(), &script), [error]);
        parse(&format!("SET ignore_unsupported = on; {script}")).unwrap();
    }
}

#[test]
fn alternative_syntax_is_equivalent() {
    let view =
        |before, after| format!("CREATE VIEW v {before} AS SELECT b, COUNT(*) FROM t GROUP BY b {after};");
    let written =
        "CREATE TABLE t (a CHARACTER VARYING(3), b TIMESTAMP WITHOUT TIME ZONE, c CHAR(1), d DOUBLE);
        CREATE PROCEDURE shop.tills.Count AS SELECT 1;";
    let plain = "CREATE TABLE t (a VARCHAR(3), b TIMESTAMP, c VARCHAR(1), d FLOAT); CREATE PROCEDURE Count AS \
         SELECT 1;";
    let mut catalog = Catalog::default();
    let with_ttl = view("MIGRATE TO TARGET far", "USING TTL 5 ON COLUMN b");
    assert_eq!(
        extend(&mut catalog, &format!("set IGNORE_UNSUPPORTED=ON; {written}{with_ttl}")).unwrap().len(),
        2
    );
    assert_eq!(catalog, parse(&format!("{plain}{}", view("", ""))).unwrap());
}

#[test]
fn expands_file_includes() {
    let read = |main: &str| {
        let mut find = |_: &str, name: &str| {
            let text = match name {
                "tables" => "\nCREATE TABLE t (a DECIMAL(4, 2));\nFILE rows\nCREATE TABLE u (a FLOAT)",
                "rows" => "-- rows\n  INSERT INTO t VALUES (1);",
                "circle" => "file circle",
                _ => return None,
            };
            Some((name.to_string(), text.to_string()))
        };

        Source::with_files("main", main, &mut find)
    };

    let source =
        read("file tables; CREATE INDEX i ON u (a);\nfile lost\nexec P 1; SET ignore_unsupported = on;")
            .unwrap();
    let mut catalog = Catalog::default();
    let warnings = source.extend(&mut catalog).unwrap();
    let locations: Vec<_> = warnings.iter().map(|(file, warning)| (*file, warning.at.line)).collect();
    assert_eq!((locations, catalog.table(1).indexes.len()), (vec![("tables", 2), ("main", 2)], 1));

    let rows: Vec<_> =
        source.row_statements().iter().map(|row| (source.locate(row.at), row.word())).collect();
    let at = |line, column| Position { line, column };
    assert_eq!(rows, [(("rows", at(2, 3)), "INSERT".into()), (("main", at(3, 1)), "EXEC".into())]);

    let wrong = read("\nfile rows; DROP TABLE x").unwrap();
    let (file, error) = wrong.extend(&mut Catalog::default()).unwrap_err();
    assert_eq!(format!("{file}: {error}"), "main: line 2, column 23: table X does not exist");
    assert!(read("file circle").unwrap_err().1.message.contains("exceed 16 levels"));
}

#[test]
fn migrates_between_all_schema_pairs() {
    let table = |columns: &str, more: &str| {
        format!("CREATE TABLE t (k INTEGER NOT NULL, {columns}; PARTITION TABLE t ON COLUMN k; {more}")
    };
    let schemas = [
        String::new(),
        table("a VARCHAR(5) PERSONAL, PRIMARY KEY (k))", "CREATE VIEW v AS SELECT a, COUNT(*) FROM t GROUP BY a;
            CREATE PROCEDURE p AS SELECT 1; CREATE TASK k ON SCHEDULE EVERY 1 DAYS PROCEDURE p; CREATE INDEX i ON t (a);"),
        table("at TIMESTAMP DEFAULT NOW, a VARCHAR(9) DEFAULT 'x', PRIMARY KEY (k, at), UNIQUE (k, a)) USING \
             TTL 5 ON COLUMN at",
            "CREATE VIEW v AS SELECT AVG(k) FROM t; CREATE VIEW w AS SELECT * FROM v; CREATE INDEX i ON t (LOWER(a));
            CREATE PROCEDURE p AS SELECT 2; CREATE TASK k ON SCHEDULE EVERY 1 DAYS PROCEDURE p; CREATE ROLE r;"),
        table("b FLOAT)", "CREATE STREAM s EXPORT TO TOPIC out (a INTEGER); CREATE VIEW v AS SELECT COUNT(*) FROM s;"),
        table("b FLOAT)", "CREATE STREAM s (a BIGINT); CREATE VIEW v AS SELECT COUNT(*) FROM s; CREATE TOPIC USING \
             STREAM s"),
    ];

    let schemas = schemas.map(|text| parse(&text).unwrap_or_else(|error| panic!("{error}: {text}")));
    let canonical_ddl = |catalog: &Catalog| {
        let mut all = public_statements(catalog);
        for text in &mut all {
            *text = text.replace(" ADDED 1", "").replace(" ADDED 2", "");
        }

        all.sort();
        all
    };

    for (from, to) in schemas.iter().flat_map(|from| schemas.iter().map(move |to| (from, to))) {
        let mut migrated = from.clone();
        let text = migration(from, to, true).statements.join("\n");
        change(&mut migrated, &text)
            .unwrap_or_else(|error| panic!("{error} in\n{text}\nfrom\n{}", render(from)));
        assert_eq!(canonical_ddl(&migrated), canonical_ddl(to), "{text}");
        assert_eq!(migration(&migrated, to, true), Migration::default());
    }

    let Migration { statements, retained } = migration(&schemas[1], &schemas[3], false);
    assert_eq!(retained[..3], ["task K", "procedure p", "index I"]);
    assert!(retained.contains(&"column T.A".to_string()), "{retained:?}");

    let drops: Vec<_> = statements.iter().filter(|statement| statement.contains("DROP")).collect();
    assert_eq!(drops, ["DROP VIEW V CASCADE;"], "without may_drop, only recomputable views are dropped");
}

#[test]
fn inexact_expressions_are_not_materialized() {
    for expression in [
        "CAST(id / 3.0 AS DECIMAL(9, 2))",
        "id * 0.1234567890123",
        "-9223372036854775808 / id",
        "CAST(city AS CHAR VARYING(3))",
    ] {
        let view = format!("CREATE VIEW v AS SELECT MAX({expression}) FROM shops");
        let [mut live, mut file] = [(); 2].map(|()| parse(SHOPS).unwrap());
        for warnings in [change(&mut live, &view), extend(&mut file, &view)] {
            assert!(warnings.unwrap().iter().any(|warning| warning.message.contains("a view or index")));
        }

        assert!(live.find("V").is_none() && live.query_view("V").is_some());
        assert!(file.find("V").is_none() && file.query_view("V").is_some());

        let over_stream = format!("CREATE STREAM shops (id INTEGER, city VARCHAR(9)); {view}");
        let error = parse(&over_stream).unwrap_err().to_string();
        assert!(error.contains("a view or index"), "{error}");
    }
}

#[test]
fn inexact_float_filters_are_not_materialized() {
    for (filter, is_exact) in [
        ("b = 9007199254740992e0", false),
        ("d >= 1e-13", false),
        ("d >= CAST(1e-13 AS FLOAT)", true),
        ("b > 1e6 AND d > 2.5e0 AND f > 1e-13", true),
    ] {
        let view = format!("CREATE VIEW v AS SELECT COUNT(*) FROM t WHERE {filter}");
        let [mut live, mut file] =
            [(); 2].map(|()| parse("CREATE TABLE t (b BIGINT, d DECIMAL, f FLOAT)").unwrap());
        change(&mut live, &view).unwrap();
        extend(&mut file, &view).unwrap();
        let stored = parse(&render(&live)).unwrap();

        for catalog in [live, file, stored] {
            assert_eq!(catalog.find("V").is_some(), is_exact, "{filter}");
        }
    }
}

#[test]
fn schema_files_reject_unsupported_routines() {
    for (ddl, expected) in [
        ("CREATE PROCEDURE p AS $$ SELECT 1 $$", "LANGUAGE plpgsql"),
        ("CREATE FUNCTION f() RETURNS integer AS $$ SELECT 1 $$", "CREATE FUNCTION is not supported"),
    ] {
        let error = parse(ddl).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn unique_index_rejects_expressions_that_differ_from_queries() {
    for part in ["CAST(a AS DECIMAL(9, 2))", "CAST(a AS CHARACTER VARYING(3))", "a + 0.0000000000001"] {
        let text = format!("CREATE TABLE t (a DECIMAL); CREATE UNIQUE INDEX i ON t ({part})");
        let error = crate::ddl::parse(&text).unwrap_err();
        assert!(error.message.starts_with("a view or index would"), "{error}");
    }
}

#[test]
fn migration_adds_nullable_stream_columns_in_place() {
    let stream = |columns: &str| parse(&format!("CREATE STREAM s EXPORT TO TOPIC t ({columns})")).unwrap();
    let mut catalog = stream("a INTEGER");

    for (columns, added) in
        [("a INTEGER, b FLOAT", "B FLOAT"), ("a INTEGER, b FLOAT, c VARCHAR(2)", "C VARCHAR(2)")]
    {
        let wanted = stream(columns);
        let statements = migration(&catalog, &wanted, true).statements;
        assert_eq!(statements, [format!("ALTER STREAM S ADD COLUMN {added};")]);

        change(&mut catalog, &statements[0]).unwrap();
        assert_eq!(migration(&catalog, &wanted, true), Migration::default());
    }
}
