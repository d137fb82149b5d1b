//! Fuzz targets for text formats: values, DDL, ad hoc SQL, JSON, CSV, configuration and backup manifests.

use crate::{ACCEPTED, Decoder, outcome_of, store, text, volt};
use csv::StringRecord;
use std::sync::{Arc, OnceLock};
use tollgate::cli::rows_of_csv;
use tollgate_backup::manifest::{self, Manifest};
use tollgate_client::catalog::DeclaredField;
use tollgate_config::Config;
use tollgate_formats::csv::{Chunk, FileFormat};
use tollgate_loadgen::replay::{locations::Locations, survey::Survey, tap};
use tollgate_schema::{
    catalog::Catalog,
    codec::ParamReader,
    ddl, expression,
    types::Type,
    value::{Value, convert},
};
use tollgate_sql::{
    ChangeSize, Environment, Partitions, PlanBudget, PlanContext, Script, SqlError, Statement, Usage, plan,
};
use tollgate_storage::{ReadSnapshot, Store};

pub(super) const VALUE: Decoder = Decoder {
    name: "value_text",
    target: value,
    seeds: || {
        let texts = ["-128", "1.5e3", "12.000000000001", "2009-11-16 05:04:03.123456", "cafe01", " x "];
        texts.map(|text| text.as_bytes().to_vec()).to_vec()
    },
    dictionary: &[
        b"-",
        b".",
        b"e",
        b"99999999999999999999999999",
        b"0000-00-00",
        b"9999-12-31 23:59:60",
        b"\xc3\xa9",
    ],
    memory_base_bytes: 256 << 10,
    memory_per_input_byte: 64,
};

fn value(bytes: &[u8]) -> String {
    let input = Value::Varchar(text(bytes));
    let types = [
        Type::TinyInt,
        Type::SmallInt,
        Type::Integer,
        Type::BigInt,
        Type::Float,
        Type::Decimal,
        Type::Timestamp,
        Type::Varbinary { max: 100 },
        Type::Varchar { max: 100, in_bytes: false },
    ];

    let mut errors = String::new();
    let mut accepted = 0;
    for target_type in types {
        match convert(&input, target_type) {
            // Binary values need not be valid UTF-8, so skip the round trip through a string.
            Ok(Value::Varbinary(_)) => accepted += 1,
            Ok(value) => {
                accepted += 1;
                let printed = convert(&value, Type::Varchar { max: 1 << 20, in_bytes: true });
                let printed = printed.expect("every value converts to a string");
                assert_eq!(
                    convert(&printed, target_type).as_ref(),
                    Ok(&value),
                    "{printed:?} must round-trip"
                );
            }
            Err(error) => errors += &error.to_string(),
        }
    }

    if accepted > 0 { ACCEPTED.to_string() } else { errors }
}

const SQLCMD_FILE: &[u8] =
    b"LOAD CLASSES a.jar;\nfile -inlinebatch E\nCREATE TABLE t (a INTEGER)\nE\nEXEC f 1;\nECHO it's done";

const COMPUTING_VIEW: &[u8] =
    b"CREATE TABLE t (a INTEGER, b TIMESTAMP); CREATE VIEW v AS SELECT CASE WHEN a > 1 THEN 'x' ELSE 'y' END w,
    SUM(DECODE(a, 1, -a * 2.5, 0)), MAX(CAST(EXTRACT(HOUR FROM b) AS FLOAT)) FROM t WHERE a IN (1, 2) OR b IS NULL GROUP BY w;";

const TASKS_AND_INDEXES: &[u8] = b"CREATE TABLE t (a INTEGER CHECK (a > 0), b VARCHAR(9), c GEOGRAPHY(9));
CREATE UNIQUE INDEX i ON t (a, LOWER(b) || 'x') WHERE a > 1; CREATE INDEX j ON t (b DESC, FIELD(b, 'k'));
CREATE VIEW v AS SELECT AVG(x.a) FROM t x JOIN t y ON x.a = y.a; CREATE ROLE r WITH adhoc;
CREATE PROCEDURE p AS BEGIN SELECT CASE a WHEN 1 THEN 2 END FROM t; END; CREATE FUNCTION f FROM METHOD a.b;
CREATE TASK k ON SCHEDULE CRON 0 */5 1-3 ? JAN,2 * PROCEDURE p WITH (1, 'a') ON ERROR LOG; ALTER TASK k DISABLE;";

pub(super) const DDL: Decoder = Decoder {
    name: "ddl_text",
    target: |bytes| match ddl::parse(&text(bytes)) {
        Ok(catalog) => {
            let rendered = ddl::render(&catalog);
            drop(expression::check_row_cost(&catalog));
            Store::new(Arc::new(catalog));
            if let Err(error) = ddl::parse(&rendered) {
                panic!("{error} in {rendered}");
            }
            ACCEPTED.to_string()
        }
        Err(error) => error.to_string(),
    },
    seeds: || {
        let mut seeds: Vec<Vec<u8>> =
            [store::METRO.as_bytes(), SQLCMD_FILE, COMPUTING_VIEW, TASKS_AND_INDEXES]
                .map(<[u8]>::to_vec)
                .into();

        // Add each statement that is valid on its own as a separate seed.
        let standalone = store::METRO.split_inclusive(';').filter(|statement| ddl::parse(statement).is_ok());
        seeds.extend(standalone.map(|statement| statement.as_bytes().to_vec()));
        seeds
    },
    dictionary: &[
        b"CREATE ",
        b"TABLE ",
        b"VIEW ",
        b"AS SELECT ",
        b"GROUP BY ",
        b"COUNT(*)",
        b"SUM(",
        b"DECODE(",
        b"CASE WHEN ",
        b" THEN ",
        b" AND ",
        b"(",
        b")",
        b"((((",
        b"PRIMARY KEY ",
        b"DEFAULT ",
        b"VARCHAR(",
        b"'",
        b"--",
        b"/*",
        b"\"",
        b";",
        b",",
        b"USING TTL 1 HOURS ",
        b"TIME_WINDOW(",
        b"TRUNCATE(",
        b"99999999999999999999",
        b"-",
        b"BEGIN ",
        b" IN (a, a, a, a, a, a, a, a, a)",
        b" BETWEEN a AND a",
        b" || b || b || b || b",
        b"ALTER TABLE t ALTER COLUMN a SET NULL;",
        b"CREATE VIRTUAL VIEW w AS SELECT * FROM v, v, w;",
        b"*/",
        b"$$",
        b"END ",
    ],
    memory_base_bytes: 8 << 20,
    memory_per_input_byte: 2048,
};

pub(super) const SQL: Decoder = Decoder {
    name: "sql_text",
    target: sql_text,
    seeds: || {
        let texts = [
            "SELECT * FROM cards WHERE card_id = 1",
            "SELECT card_type, COUNT(*), SUM(balance), MIN(name), MAX(expires) FROM cards \
             WHERE (balance >= 2 * 100 + 1 OR NOT enabled = 0) AND name LIKE 'A%' GROUP BY card_type \
             ORDER BY 2 DESC LIMIT 10 OFFSET 0",
            "SELECT card_id AS c, balance / 100 FROM cards WHERE name IS NOT NULL AND card_id IN (1, 2) \
             AND balance BETWEEN -1 AND 2147483647 ORDER BY c, balance DESC LIMIT 1;",
            "INSERT INTO stations (station_id, name) VALUES (901, 'Alewife'), (902, NULL)",
            "UPSERT INTO stations VALUES (1, 'Alewife', 250, 1)",
            "UPDATE cards SET balance = balance + 1, name = NULL WHERE card_id = 1",
            "DELETE FROM cards WHERE balance < 5 ORDER BY card_id LIMIT 3",
            "TRUNCATE TABLE cards",
            "SELECT regexp_replace(repeat('A', 20), '.*[^A-Z]|([A-Z]){1,9}', '\\1\\1', 'g') LIKE '%A%B'",
            "SELECT ARRAY[s, s]::text, string_to_array(s, ','), field('[[1]]', '[0]') FROM repeat(',', 99) s",
            "WITH a AS (SELECT 1 x), b AS (SELECT * FROM a, a c) SELECT *, * FROM b, generate_series(1, 9)",
            "SELECT c.name, RANK() OVER (ORDER BY balance) FROM cards c LEFT JOIN stations s ON s.name = \
             c.name",
            "WITH t AS (SELECT card_id FROM cards) SELECT * FROM t WHERE card_id IN (SELECT 1 UNION SELECT \
             2)",
            "INSERT INTO cards (card_id, name) SELECT card_id + 900000, SUBSTRING(name, 2) || 'x' FROM cards",
            "CREATE TABLE t (a INTEGER);",
        ];

        texts.map(|text| text.as_bytes().to_vec()).to_vec()
    },
    dictionary: &[
        b"SELECT ",
        b" FROM ",
        b" WHERE ",
        b" GROUP BY ",
        b" ORDER BY ",
        b" LIMIT ",
        b" AND ",
        b" OR ",
        b"NOT ",
        b"(",
        b")",
        b"((((",
        b"-",
        b"- -",
        b" + ",
        b" / 0",
        b"99999999999999999999",
        b"9223372036854775807",
        b"1e308",
        b"COUNT(",
        b"CASE WHEN ",
        b" IN (",
        b"'%_\\'",
        b"''",
        b"\"",
        b"--",
        b"/*",
        b"?",
        b";",
        b" LIKE ",
        b" ESCAPE ",
        b" BETWEEN ",
        b"card_id",
        b"balance",
        b"expires",
        b"'2009-01-01'",
        b"x'00'",
        b"0000",
        b"FLOOR(FLOOR(FLOOR(FLOOR(FLOOR(FLOOR(FLOOR(FLOOR(FLOOR(FLOOR(FLOOR(FLOOR(",
        b"INTERVAL INTERVAL INTERVAL INTERVAL INTERVAL INTERVAL INTERVAL INTERVAL ",
        b"((SELECT * FROM ((SELECT * FROM ((SELECT * FROM ((SELECT * FROM ",
        b"ARRAY<ARRAY<",
        b"repeat(name, 99999), ",
    ],
    memory_base_bytes: 16 << 20,
    memory_per_input_byte: 4096,
};

/// Returns a callback that cancels a statement when its reported usage exceeds a small budget. Any unreported
/// work or memory is caught by the fuzz driver's limits.
fn small_budget() -> impl FnMut(Usage) -> Result<(), SqlError> {
    let mut rows = 0;
    move |usage| {
        rows += usage.rows;
        if rows > 30_000 || usage.bytes > 4 << 20 { Err(SqlError::value("over budget")) } else { Ok(()) }
    }
}

/// Plans the input and executes it with a small budget against a few metro rows.
fn sql_text(bytes: &[u8]) -> String {
    static METRO: OnceLock<(Arc<Catalog>, ReadSnapshot)> = OnceLock::new();

    let (catalog, rows) = METRO.get_or_init(|| {
        let catalog = Arc::new(ddl::parse(store::METRO).expect("valid schema"));
        (catalog.clone(), store::metro_store(&catalog).freeze())
    });

    let text = text(bytes);
    let script = match Script::parse(&text, &PlanBudget::new(small_budget())) {
        Ok(Some(script)) => script,
        Ok(None) => return outcome_of(ddl::difference(catalog, &text)),
        Err(error) => return error.to_string(),
    };

    let mut watch = small_budget();
    let mut environment = Environment {
        parameters: &[],
        now_us: 0,
        random: tollgate_sql::Random::new(1),
        clock: None,
        ring: None,
        memory_bytes: 1 << 20,
        watch: &mut watch,
    };

    let context = PlanContext { values: Some(&[]), ..PlanContext::new(catalog) };
    let mut run = |statement| match statement {
        Statement::Query(query) => {
            query.execute(Partitions::Snapshots(&[rows]), &mut environment, 1_000).map(drop)
        }
        Statement::Write(write) => write
            .run(&mut [&mut store::metro_store(catalog)], &mut environment, &mut ChangeSize::default())
            .map(drop),
    };

    let plans =
        plan(&script, &context).and_then(|_| plan(&script, &PlanContext { has_indexes: false, ..context }));
    outcome_of(plans.and_then(|plans| plans.statements.into_iter().try_for_each(&mut run)))
}

pub(super) const CONFIG: Decoder = Decoder {
    name: "config_text",
    target: |bytes| outcome_of(Config::parse(&text(bytes))),
    seeds: || {
        vec![
            tollgate_config::SAMPLE.as_bytes().to_vec(),
            b"partitions = 8\n[limits]\nconnections = 1".to_vec(),
        ]
    },
    dictionary: &[
        b"=",
        b"[",
        b"]",
        b"{",
        b"[[",
        b"\"\"\"",
        b"partitions",
        b"0x",
        b"1e999",
        b"1979-05-27",
        b"inf",
    ],
    memory_base_bytes: 1 << 20,
    memory_per_input_byte: 1024,
};

/// Input: a backup manifest without its checksum.
pub(super) const BACKUP: Decoder = Decoder {
    name: "backup_text",
    target: |bytes| {
        let parsed = Manifest::parse(manifest::append_checksum(&text(bytes)).as_bytes());
        if let Ok(backup) = &parsed {
            let reparsed = Manifest::parse(backup.render().as_bytes()).expect("a rendered manifest parses");
            assert_eq!(reparsed, *backup);
        }
        outcome_of(parsed)
    },
    seeds: || {
        let contents = include_str!("../../golden/manifest.toml");
        vec![contents.rsplit_once("# ").expect("the manifest ends with a checksum").0.as_bytes().to_vec()]
    },
    dictionary: &[
        b"[[files]]",
        b"[[files.pieces]]",
        b"bytes = ",
        b"9223372036854775807",
        b"-1",
        b"../",
        b"\"\"\"",
    ],
    memory_base_bytes: 1 << 20,
    memory_per_input_byte: 1024,
};

/// Input: one byte that selects the procedure, followed by an HTTP request body.
pub(super) const HTTP_BODY: Decoder = Decoder {
    name: "http_body",
    target: |bytes| {
        let Some((selector, body)) = bytes.split_first() else { return "no procedure".to_string() };
        let procedure = &volt::procedure(*selector).procedure;
        let parameters =
            tollgate_api_http::parameters_of_body(body, procedure).map_err(|error| error.message);

        if let Ok(parameters) = &parameters {
            let mut reader = ParamReader::new(parameters).expect("valid encoded parameters");
            let count = reader.total();
            assert!(procedure.parameters[count..].iter().all(|omitted| omitted.omittable));
            assert_eq!(reader.by_ref().filter_map(Result::ok).count(), count);
            assert_eq!(reader.finish(), Ok(()));
        }

        outcome_of(parameters)
    },
    seeds: || {
        let call = |name: &str, body: &str| [&[volt::selector_of(name)], body.as_bytes()].concat();
        vec![
            call("ValidateEntry", r#"{"parameters": [1, 1700000000000, 5, 1, 250]}"#),
            call(
                "ValidateEntry",
                r#"{"parameters": {"card_id": 1, "date_time": "1700000000000", "station_id": 5,
                "activity_code": 1e0, "amount": 250.0}}"#,
            ),
            call("STATIONS.insert", r#"{"parameters": [1, "Alew\u0069fe", 250, null]}"#),
            call(
                "CARDS.upsert",
                r#"{"parameters": {"card_id": 7, "enabled": 1, "card_type": 0, "balance": 5,
                "expires": "2030-01-01T00:00:00Z", "notify": 0}}"#,
            ),
        ]
    },
    dictionary: &[
        b"null",
        b"true",
        b"{",
        b"}",
        b"[",
        b"]",
        b"[[[[",
        b"{\"a\":",
        b"\"",
        b"\\u0000",
        b"\\ud800",
        b"1e999",
        b"-0",
        b"-",
        b"0.1",
        b"99999999999999999999999999",
        b"\"parameters\"",
        b"\"card_id\"",
        b",",
        b":",
        b"\xff",
    ],
    memory_base_bytes: 1 << 20,
    memory_per_input_byte: 256,
};

/// Input: a CSV file for a table with a column of every type.
pub(super) const CSV: Decoder = Decoder {
    name: "csv_lines",
    target: |bytes| {
        // The server reads the same bytes as an event file, in chunks.
        let format = FileFormat::default();
        if let Ok(first) = Chunk::read(bytes, false, &format, None, 2) {
            drop(Chunk::read(&bytes[first.bytes..], true, &format, Some(first.position), usize::MAX));
        }

        let types = [
            Type::TinyInt,
            Type::BigInt,
            Type::Float,
            Type::Decimal,
            Type::Timestamp,
            Type::Varchar { max: 20, in_bytes: false },
            Type::Varbinary { max: 20 },
        ];

        let column = |(number, declared_type)| DeclaredField {
            name: format!("C{number}"),
            declared_type,
            default: None,
            default_now: false,
            has_postgres_input: false,
            is_time_of_day: false,
        };

        let columns: Vec<DeclaredField> = (0..).zip(types).map(column).collect();
        let rows = rows_of_csv(&columns, bytes);
        if let Ok(rows) = &rows {
            assert!(
                rows.iter().all(|row| row.len() == columns.len()),
                "every row must have one value per column"
            );
        }

        outcome_of(rows)
    },
    seeds: || {
        let texts = [
            "1,2,0.5,1.25,2009-11-16 05:04:03.123456,text,cafe\n\\N,,,,,,\n",
            "c0,C5,c4\r\n1,\"a \"\"quoted\"\" text\",2009-11-16\r\n",
            "",
        ];
        texts.map(|text| text.as_bytes().to_vec()).to_vec()
    },
    dictionary: &[b"\"", b",", b"\n", b"\r\n", b"\"\"", b"\\N", b"\xef\xbb\xbf", b"C6", b"\xff", b"\0"],
    memory_base_bytes: 1 << 20,
    memory_per_input_byte: 256,
};

/// Input: a Transport for London journey file.
pub(super) const TFL: Decoder = Decoder {
    name: "tfl_lines",
    target: tfl_lines,
    seeds: || {
        let text = "Sun,04:31,BUSTRIP,893069,LTB,TKT,N,0,0,N15,Travelcard-7 Day\n\
                    Sun,05:23,BEGINTRIP,5,HEX,Osterley\n\
                    Sun,05:54,ENDTRIP,5,HEX,Heathrow Term 5,-------,PPY,N,110,110,PAYG\n";
        vec![text.as_bytes().to_vec()]
    },
    dictionary: &[
        b",",
        b"\n",
        b"\"",
        b"Sat",
        b"29:59",
        b"ENDTRIP",
        b"BUSTRIP",
        b"MIX",
        b" & ",
        b"\xc4\xb0",
        b"\xff",
    ],
    memory_base_bytes: 1 << 20,
    memory_per_input_byte: 256,
};

fn tfl_lines(bytes: &[u8]) -> String {
    let text = text(bytes);
    let mut survey = Survey::default();
    let lines: Vec<StringRecord> =
        text.lines().map(|line| line.split(',').collect::<Vec<_>>().into()).collect();

    for (number, line) in (1..).zip(&lines) {
        if let Err(error) = survey.add(number, line) {
            return error.to_string();
        }
    }

    let known = ["Osterley", "Heathrow Terminal 5", "King's Cross St. Pancras"].map(str::to_string).into();
    let locations = [
        Locations::new(&survey.stations, &survey.bus_routes, None),
        Locations::new(&survey.stations, &survey.bus_routes, Some(&known)),
    ];

    for tap in lines.iter().filter_map(|line| tap::read(line).ok()) {
        assert!(locations[0].id(tap.location).is_some(), "every referenced location must have an ID");
    }

    assert!(
        locations.iter().all(|locations| locations.new_stations().all(|station| station.name.len() <= 25))
    );

    match survey.invalid_lines.keys().next() {
        Some(defect) => defect.to_string(),
        None => ACCEPTED.to_string(),
    }
}
