//! The audit log: durability, tamper detection, coverage and export.

use super::*;
use crate::support::kafka_client;
use std::fs;
use tollgate_protocol::kafka::records::Compression;

#[test]
fn acknowledged_changes_stay_in_audit_log_after_kill() {
    let mut server = Server::with(&secured());
    add_user(&server, "ann", &["operator"]);
    run_sql(&server, "CREATE TABLE notes (id INTEGER)");
    run_sql(&server, "DELETE FROM cards WHERE name = 'Ann Smith'");
    assert!(!ad_hoc::response(&mut server.connect(), "CREATE TABLE notes (other FLOAT)").is_success());

    // Auditing and logins keep working while writes are paused.
    assert!(volt(&server, "ann").call("@Pause", &[]).unwrap().is_success());
    begin_session(&server, "ann");
    server.kill();
    server.restart();

    let rows = audit_log(&server);
    for expected in [
        "change|admin|http 127.0.0.1|user ann: created, password set, roles [operator]",
        "change|admin|volt 127.0.0.1|done: CREATE TABLE NOTES (ID INTEGER)",
        "change|admin|volt 127.0.0.1|done: UPDATE or DELETE in CARDS",
        "change|admin|volt 127.0.0.1|failed: DDL: table NOTES already exists",
        "change|ann|volt 127.0.0.1|done: @Pause",
        "login|ann|http 127.0.0.1|browser session started",
        "personal_read|admin|http 127.0.0.1|TOLLGATE_AUDIT",
    ] {
        assert!(rows.iter().any(|row| row == expected), "no {expected} in {rows:#?}");
    }

    assert_eq!(rows.iter().filter(|row| row.starts_with("node|") && row.ends_with("started")).count(), 2);
    assert!(!rows.concat().contains("Ann Smith"));

    for attempt in [
        "DELETE FROM tollgate_audit",
        "DROP STREAM tollgate_audit",
        "INSERT INTO tollgate_audit (serial) VALUES (1)",
    ] {
        assert!(!ad_hoc::response(&mut server.connect(), attempt).is_success(), "{attempt}");
    }
}

#[test]
fn verify_detects_modified_removed_and_truncated_rows() {
    let server = Server::with(&secured());
    for name in ["ann", "bob", "eve"] {
        add_user(&server, name, &["auditor"]);
    }

    let verified = printed(&command(&server, &["audit", "verify"], ""), true);
    let anchor = verified.trim().rsplit(' ').next().unwrap();
    assert!(printed(&command(&server, &["audit", "show"], ""), true).contains("user bob: created"));

    let export = printed(&command(&server, &["audit", "export"], ""), true);
    let file = server.data_directory().with_file_name("audit.jsonl");
    let verify = |text: &str, succeeds| {
        fs::write(&file, text).unwrap();
        printed(
            &command(&server, &["audit", "verify", "--file", file.to_str().unwrap(), "--anchor", anchor], ""),
            succeeds,
        )
    };

    verify(&export, true);
    assert!(verify(&export.replace("user eve", "user ada"), false).contains("was changed"));

    let lines = |keeps: &dyn Fn(usize) -> bool| -> String {
        export
            .lines()
            .enumerate()
            .filter(|(index, _)| keeps(*index))
            .map(|(_, line)| format!("{line}\n"))
            .collect()
    };
    assert!(verify(&lines(&|index| index != 2), false).contains("row 3 follows row 1"));
    assert!(verify(&lines(&|index| index < 3), false).contains("the audit log was truncated"));
}

#[test]
fn exported_audit_log_can_be_verified() {
    use tollgate_protocol::kafka::records::Batches;

    let target = Server::with(&Settings {
        sections: "[[kafka.topics]]\nname = 'TOLLGATE_AUDIT'\npartitions = 1\n",
        ..Settings::default()
    });
    let dynamic_sections = format!(
        "[[export]]\nname = 'siem'\nbrokers = '{}'\nstreams = ['TOLLGATE_AUDIT']\nformat = 'json'\n",
        target.kafka
    );
    let server = Server::with(&Settings { dynamic_sections, partitions: 2, ..secured() });

    add_user(&server, "ann", &["auditor"]);
    let arrived = wait::until(|| {
        let records = fetch(&mut KafkaClient::connect(&target), "TOLLGATE_AUDIT").records.0.concat();
        let mut lines = String::new();
        for batch in Batches::new(records.into()) {
            for record in batch.unwrap().records(1 << 20).unwrap() {
                lines += &format!("{}\n", str::from_utf8(&record.unwrap().value.unwrap()).unwrap());
            }
        }

        lines.contains("user ann: created").then_some(lines)
    });

    let file = server.data_directory().with_file_name("audit.jsonl");
    fs::write(&file, arrived.expect("the rows arrive")).unwrap();
    assert!(
        printed(&command(&server, &["audit", "verify", "--file", file.to_str().unwrap()], ""), true)
            .starts_with("verified ")
    );
}

#[test]
fn writes_are_audited_on_every_interface() {
    let server = Server::with(&secured());
    run_sql(
        &server,
        "CREATE TABLE t (id INTEGER NOT NULL, mail VARCHAR(9) PERSONAL, PRIMARY KEY (id));
         PARTITION TABLE t ON COLUMN id;
         CREATE PROCEDURE Wipe AS DELETE FROM t;
         CREATE TOPIC removals EXECUTE PROCEDURE T.delete;
         CREATE TASK sweep ON SCHEDULE EVERY 100 MILLISECONDS PROCEDURE Wipe",
    );
    run_sql(&server, &format!("/*{}*/ ALTER TABLE t ALTER COLUMN mail SET NOT PERSONAL", " ".repeat(2000)));
    assert!(server.connect().call("Wipe", &[]).unwrap().is_success());

    // Attempts are recorded too, so the rows do not have to be valid.
    server.connect().call("@LoadMultipartitionTable", &["t".into(), Value::TinyInt(0), Value::Null]).unwrap();
    let batch = kafka_client::batch(&["1".to_string()], Compression::None, None);
    assert_eq!(kafka(&server, "admin").produce("removals", 0, batch.into()).error, ErrorCode::None);

    administer(&server, "POST", "/subjects/s/versions", &json!({ "schema": "\"int\"" }));
    add_user(&server, "eve", &[&["monitor"; 150][..], &["admin"]].concat());
    for row in [
        "admin|volt 127.0.0.1|done: ALTER TABLE T ALTER COLUMN MAIL SET NOT PERSONAL",
        "admin|volt 127.0.0.1|bulk load into T",
        "admin|volt 127.0.0.1|Wipe",
        "admin|kafka 127.0.0.1|T.delete through topic removals",
        "admin|http 127.0.0.1|done: POST /subjects/s/versions",
        "||Wipe through task",
    ] {
        assert_recorded(&server, &format!("change|{row}"));
    }

    assert!(audit_log(&server).iter().any(|row| row.ends_with("monitor, admin]")));
}

#[test]
fn audit_log_topic_requires_audit_permission() {
    let dynamic_sections = "[[kafka.topics]]\nname = 'trail'\nstream = 'TOLLGATE_AUDIT'\n".to_string();
    let server = Server::with(&Settings { dynamic_sections, ..secured() });
    run_sql(&server, "CREATE TOPIC USING STREAM TOLLGATE_AUDIT");
    add_user_with(&server, "program", &["STREAMREAD", "read:trail"]);
    add_user(&server, "ann", &["auditor"]);

    for topic in ["trail", "TOLLGATE_AUDIT"] {
        let errors = ["program", "ann"].map(|name| fetch(&mut kafka(&server, name), topic).error);
        assert_eq!(errors, [ErrorCode::TopicAuthorizationFailed, ErrorCode::None]);
    }

    assert_recorded(&server, "personal_read|ann|kafka 127.0.0.1|TOLLGATE_AUDIT");
}

#[test]
fn calls_are_audited_by_the_personal_columns_that_they_use() {
    let server = Server::with(&secured());
    run_sql(
        &server,
        "CREATE TABLE people (id INTEGER NOT NULL PRIMARY KEY, email VARCHAR(40) PERSONAL);
         CREATE TABLE copies (text VARCHAR(40) PERSONAL);
         CREATE PROCEDURE ids AS SELECT id FROM people;
         CREATE PROCEDURE leak AS INSERT INTO copies SELECT email FROM people WHERE id = ?;
         CREATE PROCEDURE contacts() LANGUAGE plpgsql AS $$
             BEGIN RETURN QUERY SELECT email FROM people; END $$;
         CREATE PROCEDURE probe() LANGUAGE plpgsql AS $$
             BEGIN IF EXISTS (SELECT 1 FROM people WHERE email = 'a') THEN RAISE NOTICE 'yes'; END IF; END $$;
         CREATE TOPIC leaks EXECUTE PROCEDURE leak;
         CREATE TASK often ON SCHEDULE DELAY 50 MILLISECONDS PROCEDURE leak WITH (1)",
    );
    add_user(&server, "app", &["application"]);

    let mut connection = volt(&server, "app");
    for name in ["ids", "contacts", "contacts", "contacts"] {
        assert!(connection.call(name, &[]).unwrap().is_success());
    }
    connection.call("ValidateEntry", &[]).unwrap();
    postgres(&server, "app").query("CALL probe()");
    server.request(&user("app"), "POST", "/api/v1/procedures/leak", "[1]").unwrap();
    let batch = kafka_client::batch(&["1".to_string()], Compression::None, None);
    assert_eq!(kafka(&server, "app").produce("leaks", 0, batch.into()).error, ErrorCode::None);

    for expected in [
        "app|volt 127.0.0.1|PEOPLE (EMAIL) in contacts",
        "app|volt 127.0.0.1|CARDS (EMAIL, NAME, PHONE), CARD_ALERT_EXPORT",
        "app|postgres 127.0.0.1|PEOPLE (EMAIL) in probe",
        "app|http 127.0.0.1|PEOPLE (EMAIL) in leak",
        "app|kafka 127.0.0.1|PEOPLE (EMAIL) in leak through topic leaks",
        "||PEOPLE (EMAIL) in leak through task OFTEN",
    ] {
        assert_recorded(&server, &format!("personal_read|{expected}"));
    }

    let log = audit_log(&server);
    let rows = |suffix| log.iter().filter(|row| row.ends_with(suffix)).count();
    assert_eq!([" in ids", " in contacts"].map(rows), [0, 1]);
}
