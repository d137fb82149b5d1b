//! Checks that the keywords of other SQL dialects are valid names, as they are in PostgreSQL.

use super::Database;
use crate::Conventions;

/// PostgreSQL's reserved words, including those that can name only a function or a type. The source is the
/// appendix "SQL Key Words" of its manual.
const RESERVED: &str = "ALL ANALYSE ANALYZE AND ANY ARRAY AS ASC ASYMMETRIC AUTHORIZATION BINARY BOTH CASE CAST \
    CHECK COLLATE COLLATION COLUMN CONCURRENTLY CONSTRAINT CREATE CROSS CURRENT_CATALOG CURRENT_DATE \
    CURRENT_ROLE CURRENT_SCHEMA CURRENT_TIME CURRENT_TIMESTAMP CURRENT_USER DEFAULT DEFERRABLE DESC DISTINCT DO \
    ELSE END EXCEPT FALSE FETCH FOR FOREIGN FREEZE FROM FULL GRANT GROUP HAVING ILIKE IN INITIALLY INNER \
    INTERSECT INTO IS ISNULL JOIN LATERAL LEADING LEFT LIKE LIMIT LOCALTIME LOCALTIMESTAMP NATURAL NOT NOTNULL \
    NULL OFFSET ON ONLY OR ORDER OUTER OVERLAPS PLACING PRIMARY REFERENCES RETURNING RIGHT SELECT SESSION_USER \
    SIMILAR SOME SYMMETRIC SYSTEM_USER TABLE TABLESAMPLE THEN TO TRAILING TRUE UNION UNIQUE USER USING VARIADIC \
    VERBOSE WHEN WHERE WINDOW WITH";

/// Statements in which `@` stands for the name of a table and of one of its columns.
const STATEMENTS: [&str; 12] = [
    "INSERT INTO @ VALUES (1, 10)",
    "INSERT INTO @ (@, key_1) VALUES (20, 2)",
    "INSERT INTO @ SELECT 3, 30",
    "SELECT @ FROM @",
    "SELECT key_1, @ FROM @ WHERE @ > 10",
    "SELECT @, key_1 FROM @ ORDER BY @ DESC",
    "SELECT @ - 1, -@, (@), @.@ FROM @",
    "SELECT @, sum(@) FROM @ GROUP BY @ HAVING max(@) > 10",
    "SELECT b.@ FROM @ a JOIN @ b ON a.@ = b.@ + 10",
    "SELECT key_1 FROM @ WHERE key_1 * 10 IN (@, 0) AND @ IS NOT NULL",
    "UPDATE @ SET @ = @ + 1 WHERE @ = 10 RETURNING key_1, @",
    "DELETE FROM @ WHERE @ = 20 RETURNING @",
];

/// Runs the statements with `name`, and returns the rows or the error of each.
fn results(name: &str, conventions: Conventions) -> Vec<Result<Vec<String>, String>> {
    let mut database = Database::new(&format!(r#"CREATE TABLE "{name}" (key_1 INT, "{name}" INT);"#), 1);
    database.conventions = conventions;

    let run = |statement: &str| {
        let lines = database.run(&statement.replace('@', name), &[]).map_err(|error| error.message)?;
        // The header contains the name.
        Ok(lines.into_iter().filter(|line| !line.contains("INT")).collect())
    };
    STATEMENTS.into_iter().map(run).collect()
}

#[test]
#[ignore = "runs 25,000 statements"]
fn unreserved_keywords_behave_like_other_names() {
    let is_name =
        |word: &&&str| !word.contains('-') && !RESERVED.split(' ').any(|reserved| reserved == **word);
    let mut differences = Vec::new();
    for conventions in [Conventions::PostgreSql, Conventions::VoltDb] {
        let expected = results("plain", conventions);
        assert!(expected.iter().all(Result::is_ok), "{expected:?}");

        for keyword in sqlparser::keywords::ALL_KEYWORDS.iter().filter(is_name) {
            // The SQL standard reserves this word, and VoltDB conventions follow it.
            if conventions == Conventions::VoltDb && *keyword == "INTERVAL" {
                continue;
            }

            let found = results(&keyword.to_lowercase(), conventions);
            for ((statement, found), expected) in STATEMENTS.iter().zip(found).zip(&expected) {
                if found != *expected {
                    differences.push(format!("{conventions:?}, {keyword}: {statement}: {found:?}"));
                }
            }
        }
    }

    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
