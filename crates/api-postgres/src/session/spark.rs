//! Protects the tables that rules read from Spark's `overwrite` mode.
//!
//! Spark commits a TRUNCATE or DROP, and then inserts with one transaction per task on other connections. It
//! never tells the server how many tasks there are or whether they all succeeded, so the server cannot make
//! the replacement atomic. It can only refuse the first step. Other clients' statements are not affected.

use super::Session;
use crate::error::{Error, Result, code};
use tollgate_schema::lexer::Lexer;

/// Returns the table of the query with which Spark checks that its target exists, just before it empties it.
fn probed_table(text: &str) -> Option<&str> {
    let rest = text.strip_prefix("SELECT 1 FROM ")?;
    // The second form is that of Spark 3.
    rest.strip_suffix(" WHERE 1=0").or_else(|| rest.strip_suffix(" LIMIT 1"))
}

impl Session {
    /// Observes each prepared statement, and fails if Spark is about to empty a table that rules read.
    pub(super) fn check_overwrite(&mut self, text: &str) -> Result<()> {
        let probed = std::mem::replace(&mut self.probed_table, probed_table(text).map(str::to_string));
        let emptied = text.strip_prefix("TRUNCATE TABLE ONLY ").or_else(|| text.strip_prefix("DROP TABLE "));
        let Some(table) = probed.filter(|probed| emptied == Some(probed)) else { return Ok(()) };

        let name = Lexer::new(&table).last().map(|token| token.value()).unwrap_or_default();
        let registry = self.context.router.registry();
        let Some(id) = registry.catalog().find(&name) else { return Ok(()) };
        let Some(policy) = registry.policies().iter().find(|policy| {
            policy.with_follow_ups().any(|reader| reader.tables_read().any(|table| table == id))
        }) else {
            return Ok(());
        };

        if registry.policies().iter().any(|policy| policy.stores_decisions() && policy.event.table == id) {
            let message = format!(
                "cannot overwrite {name} from Spark because it holds a policy's events; nothing was changed. \
                 Write the events to Parquet, and add them with `tollgate rules import`"
            );
            return Err(Error::new(code::OBJECT_IN_USE, message));
        }

        let columns = registry.catalog().table(id).visible().iter().map(|column| column.name.to_lowercase());
        let columns = Vec::from_iter(columns).join(", ");
        let message = format!(
            "cannot overwrite {name} from Spark because policy {} reads it, and would see it empty or \
             incomplete while the job runs or if it fails; nothing was changed. Write to {name}_new instead, \
             and then send this as one message: TRUNCATE {name}; INSERT INTO {name} SELECT {columns} FROM \
             {name}_new (see docs/guides/scores.md)",
            policy.id.full_name
        );
        Err(Error::new(code::OBJECT_IN_USE, message))
    }
}
