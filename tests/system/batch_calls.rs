//! All-partition calls and batch calls.

use super::{RawConnection, Server, render};
use expect_test::expect;
use tollgate_client::CallResponse;
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_schema::{
    codec::{ParamWriter, TableHeader, TableWriter, response::Tables},
    types::{Type, VARCHAR_DEFAULT},
    value::Value,
};

const PARTITIONS: i32 = 4;

fn raw(server: &Server) -> RawConnection {
    RawConnection::open(server.node.as_ref().expect("the node is running").volt_address)
}

/// Sends one part of an all-partition call as VoltDB clients do: with an explicit destination, and the same
/// integer key as the first parameter for every partition.
fn call_partition(
    connection: &mut RawConnection,
    name: &str,
    partition: i32,
    more: &[Value],
) -> CallResponse {
    let mut params = Vec::new();
    let mut writer = ParamWriter::new(&mut params);
    writer.put_i32(7);
    for value in more {
        writer.put_value(value);
    }
    writer.finish();

    let call = Invocation {
        destination: Some(partition),
        all_partitions: true,
        ..Invocation::new(name, i64::from(partition), &params)
    };
    connection.call(&call)
}

#[test]
fn all_partition_call_substitutes_local_key() {
    let mut server = Server::start();
    let mut connection = raw(&server);
    for partition in 0..PARTITIONS {
        let reply = call_partition(&mut connection, "WORDS.insert", partition, &[]);
        assert!(reply.is_success(), "{reply:?}");

        let name = Value::Varchar("Ann".to_string());
        let reply = call_partition(
            &mut connection,
            "CARDS.insert",
            partition,
            &[name, Value::Integer(0), Value::Null],
        );
        assert!(reply.is_success(), "{reply:?}");

        let words = call_partition(&mut connection, "WordsHere", partition, &[Value::Integer(10)]);
        assert_eq!(words.tables[0].rows, [[Value::BigInt(10)]], "one word, in this partition");
    }

    // Every call passed the key 7. The partition that owns that key uses it unchanged, and each other
    // partition gets a key of its own instead.
    expect![[r#"
        CARD_ID
          0
          2
          3
          7
    "#]]
    .assert_eq(&server.sql("SELECT card_id FROM cards ORDER BY card_id"));

    for partition in [-1, PARTITIONS] {
        let reply = call_partition(&mut connection, "CARDS.select", partition, &[]);
        assert!(!reply.is_success() && reply.status_text.contains("partition"), "{reply:?}");
    }

    // Without the all-partitions flag, a partitioned procedure ignores the destination.
    let mut params = Vec::new();
    let mut writer = ParamWriter::new(&mut params);
    writer.put_i32(7);
    writer.finish();

    for partition in 0..PARTITIONS {
        let call = Invocation { destination: Some(partition), ..Invocation::new("CARDS.select", 1, &params) };
        assert_eq!(connection.call(&call).tables[0].rows.len(), 1);
    }
}

#[test]
fn all_partition_call_never_repeats_work() {
    let mut server = Server::start();
    server.sql("INSERT INTO cards (card_id, name) SELECT n, 'Ann' FROM generate_series(1, 20) n");
    server.sql(
        "CREATE PROCEDURE Rename PARTITION ON TABLE cards COLUMN card_id AS
           UPDATE cards SET name = name || $2;
         CREATE PROCEDURE RenameOthers PARTITION ON TABLE cards COLUMN card_id AS
           UPDATE cards SET name = name || '?' WHERE card_id <> ?",
    );

    let mut connection = raw(&server);
    for partition in 0..PARTITIONS {
        let reply = call_partition(&mut connection, "Rename", partition, &[Value::Varchar("a".to_string())]);
        assert!(reply.is_success(), "{reply:?}");

        let reply = call_partition(&mut connection, "RenameOthers", partition, &[]);
        assert!(reply.status_text.contains("call it once, or declare it DIRECTED"), "{reply:?}");
    }

    assert!(!server.call_strings("Rename", &["1", "b"]).is_success());
    assert_eq!(server.sql("SELECT name, COUNT(*) AS n FROM cards GROUP BY name"), "NAME | N\n  Anna | 20\n");
}

/// Sends a batch call with one row per (card, name) pair.
fn batch(name: &str, rows: &[(Option<i32>, &str)], connection: &mut RawConnection) -> CallResponse {
    let header = TableHeader::new([
        ("A", Type::Integer),
        ("B", VARCHAR_DEFAULT),
        ("C", Type::Integer),
        ("D", Type::Timestamp),
    ]);

    let mut bytes = Vec::new();
    let mut table = TableWriter::new(&mut bytes, &header);
    for (card, name) in rows {
        table.row(|row| {
            row.put_value(&card.map_or(Value::Null, Value::Integer)).put_str(name).put_i32(5).put_null();
        });
    }
    table.finish();

    let mut params = Vec::new();
    let mut writer = ParamWriter::new(&mut params);
    writer.put_table(&bytes);
    writer.finish();
    connection.call(&Invocation { batch: true, ..Invocation::new(name, 3, &params) })
}

#[test]
fn batch_call_runs_each_row_separately() {
    let mut server = Server::start();
    let mut connection = raw(&server);
    let rows = [(Some(1), "Ann"), (Some(2), "Bob"), (None, "Nobody"), (Some(1), "Again"), (Some(3), "Cleo")];
    let reply = batch("CARDS.insert", &rows, &mut connection);
    let table = &reply.tables[0];
    let statuses: Vec<_> = table.rows.iter().map(|row| table.integer(row, "STATUS").unwrap()).collect();
    assert_eq!(statuses, [1, 1, -2, -2, 1], "statuses are in row order");
    assert!(table.text(&table.rows[2], "STATUS_STRING").unwrap().contains("NULL"));
    assert!(table.text(&table.rows[3], "STATUS_STRING").unwrap().contains("duplicate key in CARDS"));

    // The procedure's result table is embedded in wire format.
    let Value::Varbinary(result) = &table.rows[0][2] else { panic!("{reply:?}") };
    let tables = Tables { count: 1, bytes: &result[2..] };
    assert_eq!(result[..2], [0, 1]);

    let only = tables.iter().next().unwrap().unwrap();
    assert_eq!(only.to_values().unwrap(), [[Value::BigInt(1)]], "modified_tuples");
    assert_eq!(table.rows[2][2], Value::Null);
    expect![[r#"
        CARD_ID | NAME
          1 | Ann
          2 | Bob
          3 | Cleo
    "#]]
    .assert_eq(&server.sql("SELECT card_id, name FROM cards ORDER BY card_id"));

    assert_eq!(batch("CARDS.insert", &[], &mut connection).tables[0].rows.len(), 0);
    let reply = batch("Moon.insert", &rows, &mut connection);
    assert!(render(&reply).contains("Moon.insert was not found"), "{reply:?}");

    let wrong = batch("CARDS.delete", &rows, &mut connection);
    assert!(
        wrong.tables[0].rows.iter().all(|row| row[0] == Value::TinyInt(-2)),
        "each row has too many parameters"
    );

    // A large batch spans all partitions and executors.
    let many: Vec<_> = (100..5_000).map(|card| (Some(card), "one of many")).collect();
    let reply = batch("CARDS.insert", &many, &mut connection);
    assert!(reply.tables[0].rows.iter().all(|row| row[0] == Value::TinyInt(1)));
    assert_eq!(server.sql("SELECT COUNT(*) FROM cards"), "C1\n  4903\n");
    assert_eq!(server.sum("INITIATOR", 0, "INVOCATIONS", ("PROCEDURE_NAME", "CARDS.insert")), 4_905);
}

#[test]
fn malformed_batch_call_is_rejected() {
    let server = Server::start();
    let mut connection = raw(&server);
    let mut check = |values: &[Value], table: Option<&[u8]>, text: &str| {
        let mut params = Vec::new();
        let mut writer = ParamWriter::new(&mut params);
        for value in values {
            writer.put_value(value);
        }
        if let Some(table) = table {
            writer.put_table(table);
        }
        writer.finish();

        let reply =
            connection.call(&Invocation { batch: true, ..Invocation::new("CARDS.select", 3, &params) });
        assert!(!reply.is_success() && reply.status_text.contains(text), "{reply:?}");
    };

    check(&[], None, "one parameter");
    check(&[Value::Integer(1)], None, "one parameter");
    check(&[Value::Integer(1), Value::Integer(2)], None, "one parameter");
    check(&[], Some(&[0, 0, 0, 3, 1, 2, 3]), "malformed table in batch call");

    let mut bytes = Vec::new();
    let header = TableHeader::new([("A", Type::TinyInt)]);
    let mut table = TableWriter::new(&mut bytes, &header);
    for _ in 0..20_000 {
        table.row(|row| {
            row.put_i8(1);
        });
    }

    table.finish();
    check(&[], Some(&bytes), "20000 rows, but the limit is 16384");
}
