//! The result table of `@SnapshotSave`. The `TABLE` column is empty, because Tollgate does not write a
//! separate snapshot file per table.

use super::tables::{INTEGER, ResultTables, STRING};

/// The outcome of a snapshot of all partitions on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotOutcome {
    /// The error message, if the snapshot failed.
    pub error: Option<String>,
}

/// Builds the single-row result table.
pub fn respond(host: i32, hostname: &str, saved: &SnapshotOutcome) -> ResultTables {
    let columns = [
        ("HOST_ID", INTEGER),
        ("HOSTNAME", STRING),
        ("TABLE", STRING),
        ("RESULT", STRING),
        ("ERR_MSG", STRING),
    ];

    ResultTables::new().with(&columns, [saved], |row, saved| {
        row.put_i32(host).put_str(hostname).put_str("");
        row.put_str(if saved.error.is_none() { "SUCCESS" } else { "FAILURE" });
        row.put_str(saved.error.as_deref().unwrap_or_default());
    })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::{super::testing::*, *};

    #[test]
    fn reports_success_and_failure() {
        let failed = SnapshotOutcome { error: Some("the disk is full".into()) };
        let result = respond(0, "north", &SnapshotOutcome { error: None }).and(respond(0, "north", &failed));
        expect![[r#"
            HOST_ID | HOSTNAME | TABLE | RESULT | ERR_MSG
              0 | north |  | SUCCESS | 
            HOST_ID | HOSTNAME | TABLE | RESULT | ERR_MSG
              0 | north |  | FAILURE | the disk is full
        "#]]
        .assert_eq(&render(&result));
    }
}
