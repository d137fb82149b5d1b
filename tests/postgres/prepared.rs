//! Prepared queries and writes, whose plans are cached after their first execution.

use crate::support::postgres::{assert_like, start};

const TABLE: &str =
    "CREATE TABLE memos (id integer NOT NULL, at timestamptz, body varchar(3), PRIMARY KEY (id));
    PARTITION TABLE memos ON COLUMN id";

#[test]
fn prepared_statements_follow_their_values_schema_and_session() {
    let (_server, mut client) = start();
    client.query(TABLE);

    client.prepare("INSERT INTO memos (id, at, body) VALUES ($1, '1970-01-02 00:00+00', $2)");
    for id in 0..20 {
        assert_eq!(client.run_prepared(&[Some(&id.to_string()), Some("a")]), "2; C INSERT 0 1; Z I");
    }
    for (values, code) in
        [([Some("1"), None], 23505), ([None, None], 23502), ([Some("20"), Some("long")], 22001)]
    {
        assert_like(&client.run_prepared(&values), &format!("2; E {code}: …; Z I"));
    }

    client.query("ALTER TABLE memos ADD COLUMN tag integer DEFAULT 7");
    assert_eq!(client.run_prepared(&[Some("20"), Some("b")]), "2; C INSERT 0 1; Z I");

    client.prepare("SELECT id, extract(hour FROM at)::integer, tag FROM memos WHERE id = $1");
    for id in 0..=20 {
        assert_like(
            &client.run_prepared(&[Some(&id.to_string())]),
            &format!("2; D {id}|0|7; C SELECT 1; Z I"),
        );
    }

    client.query("SET TIME ZONE 'Asia/Tokyo'");
    assert_like(&client.run_prepared(&[Some("3")]), "2; D 3|9|7; C SELECT 1; Z I");
    client.query("ALTER TABLE memos DROP COLUMN body");
    assert_like(&client.run_prepared(&[Some("3")]), "2; D 3|9|7; C SELECT 1; Z I");

    client.prepare("SELECT current_setting('application_name') FROM memos WHERE id = $1");
    for name in ["first", "second"] {
        client.query(&format!("SET application_name = {name}"));
        assert_like(&client.run_prepared(&[Some("3")]), &format!("2; D {name}; C SELECT 1; Z I"));
    }

    client.query("DROP TABLE memos");
    assert_like(&client.run_prepared(&[Some("3")]), "2; E 42P01…; Z I");
}
