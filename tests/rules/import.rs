//! Tests of `rules import`.

use super::*;

const SCHEMA: &str =
    "CREATE TABLE sales (customer BIGINT NOT NULL, at TIMESTAMP NOT NULL, email VARCHAR(20));
    PARTITION TABLE sales ON COLUMN customer; CREATE INDEX in_order ON sales (customer, at);";

const POLICY: &str = "policy = 'sales'
    event = { table = 'sales', time = 'at', inputs = { email = 'email.lowerAscii()' } }
    entities = { buyer = 'customer' }
    review = { a_day = 10 }
    otherwise = { action = 'PASS' }
    rule = [{ name = 'again', when = 'buyer.sales.exists(s, s.email == email)', action = 'REVIEW' }]";

/// Events without IDs. The malformed line separates two identical events into different requests.
const EVENTS: &str = "customer,at,email,note
1,2018-04-02 10:00:00,A@X,a
1,2018-04-01 10:00:00,a@x,b
malformed
1,2018-04-01 10:00:00,a@x,c
1,yesterday,a@x,d
";

#[test]
fn repeated_import_stores_each_row_once_and_decides_nothing() {
    let server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("shop")).unwrap();
    for (name, text) in [("shop/schema.sql", SCHEMA), ("shop/sales.toml", POLICY), ("past.csv", EVENTS)] {
        fs::write(directory.path().join(name), text).unwrap();
    }

    let run = |arguments: &str, succeeds: bool| {
        let mut command = server.command(&["rules"]);
        command.args(arguments.split(' ')).current_dir(&directory);
        let output = command.args(["--json", "--url", &server.http.to_string()]).output().unwrap();
        assert_eq!(output.status.success(), succeeds, "{output:?}");
        serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap_or_default()
    };

    run("deploy shop", true);
    run("backtest shop", false);
    for (name, counter) in [("shop", "imported"), ("sales", "duplicates")] {
        let result = run(&format!("import {name} past.csv"), false);
        assert!(result[counter] == 3 && result["rejected"] == 2, "{result}");
    }

    let rejects = fs::read_to_string(directory.path().join("past.csv.rejects.csv")).unwrap();
    assert!(rejects.contains("malformed") && rejects.contains("yesterday,a@x,d"), "{rejects}");

    let body = r#"{"columns": ["customer", "at", "email"], "rows": [["1", "yesterday", "a@x"]]}"#;
    let result = server.post_ok("/api/v1/packs/shop/policies/sales/import", body);
    assert_eq!(result["rejected"][0]["column"], 1, "{result}");

    let after = &run("backtest shop", true)["policies"][0]["after"];
    assert!(after["decisions"] == 3 && after["declined"]["hits"] == 2, "{after}");

    let report = &run("report shop", true)["policies"][0];
    assert!(report["imported"] == 3 && report["reviews"]["open"] == 0, "{report}");
}
