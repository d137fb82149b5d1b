//! DDL for unsupported VoltDB features: Java classes and functions, geography, database replication and row
//! migration. These objects are skipped and reported by name, as are the objects that depend on them.

use super::super::{
    Result,
    deviation::Risk,
    script::SkippedStatements,
    statement::{DropKind, Name, Statement, TableChange},
    tokens::{Tokens, upper_name},
};
use crate::lexer::Lexer;

const GEOGRAPHY: [&str; 17] = [
    "AREA",
    "ASTEXT",
    "CENTROID",
    "CONTAINS",
    "DISTANCE",
    "DWITHIN",
    "ISINVALIDREASON",
    "ISVALID",
    "LATITUDE",
    "LONGITUDE",
    "MAKEVALIDPOLYGON",
    "NUMINTERIORRING",
    "NUMINTERIORRINGS",
    "NUMPOINTS",
    "POINTFROMTEXT",
    "POLYGONFROMTEXT",
    "VALIDPOLYGONFROMTEXT",
];

/// The unsupported objects that a script has declared so far.
#[derive(Default)]
pub(super) struct UnsupportedObjects {
    pub(super) skipped: SkippedStatements,
    functions: Vec<String>,
    /// Procedures, views, indexes and tasks, in upper case.
    others: Vec<String>,
    /// Tables declared with the unsupported `MIGRATE TO` clause.
    migrating: Vec<String>,
}

impl UnsupportedObjects {
    /// Skips the next statement if its leading keywords identify it as unsupported. Returns `true` if it did.
    pub(super) fn skip_statement(&mut self, tokens: &mut Tokens<'_>) -> Result<bool> {
        let at = tokens.at();
        let start = tokens.mark();
        let has = |first: &str, second: &str| {
            let mut pairs = tokens.statement().zip(tokens.statement().skip(1));
            pairs.any(|(left, right)| left.is(first) && right.is(second))
        };

        let (words, risk, effect) = if tokens.is_next("CREATE FUNCTION") && has("FROM", "METHOD") {
            (2, Risk::Harmless, "the function cannot be called from SQL")
        } else if tokens.is_next("CREATE AGGREGATE") {
            (3, Risk::Harmless, "the function cannot be called from SQL")
        } else if tokens.is_next("CREATE TASK") && has("FROM", "CLASS") {
            (2, Risk::Silent, "tasks cannot use Java classes; use ON SCHEDULE … PROCEDURE … instead")
        } else if tokens.is_next("DR TABLE") {
            (
                2,
                Risk::Silent,
                "replication to other databases is not supported; within a cluster, every node has all rows",
            )
        } else if tokens.is_next("EXPORT TABLE") {
            (2, Risk::Silent, "tables cannot be exported this way; use CREATE STREAM instead")
        } else if tokens.is_next("IMPORT CLASS") {
            (2, Risk::Harmless, "Java classes are not supported")
        } else if tokens.is_next("DROP FUNCTION") {
            let is_conditional = has("IF", "EXISTS");
            if tokens.is_postgresql() && !is_conditional {
                return Err(tokens.unsupported("DROP FUNCTION"));
            }
            (0, Risk::Harmless, "")
        } else {
            return Ok(false);
        };

        for _ in 0..words {
            tokens.take();
        }

        if words > 0 {
            let name = tokens.dotted_name("a name")?.text.to_ascii_uppercase();
            let subject = tokens.normalized_text_from(start);
            self.skipped.add(risk, &subject, effect, at);
            match subject.split(' ').nth(words - 1) {
                Some("FUNCTION") => self.functions.push(name),
                Some("TASK") => self.others.push(name),
                _ => {}
            }
        }

        tokens.skip_statement();
        Ok(true)
    }

    /// Returns the statement, or `None` if it depends on an unsupported feature or a skipped object.
    pub(super) fn filter(&mut self, mut statement: Statement) -> Option<Statement> {
        match &mut statement {
            Statement::CreateProcedure(create) => {
                self.check_supported("procedure", &create.name, create.sql.as_deref().unwrap_or_default())?;
            }
            Statement::CreateQueryView(create) => self.check_supported("view", &create.name, &create.sql)?,
            Statement::CreateTable(create) if create.migrates => {
                self.migrating.push(create.name.text.clone());
                create.ttl = None;
            }
            Statement::AlterTable(alter) if self.migrating.contains(&alter.name.text) => {
                if matches!(alter.change, TableChange::SetTtl(_)) {
                    let effect = "it would delete rows without migrating them";
                    self.skipped.add(
                        Risk::Silent,
                        &format!("the TTL of {}", alter.name.text),
                        effect,
                        alter.name.at,
                    );
                    return None;
                }
            }
            Statement::CreateIndex(create) if self.is_skipped(&create.table) => return None,
            Statement::CreateTask(create) if self.is_skipped(&create.procedure) => {
                let subject = format!("task {}", create.name.text);
                self.record_skipped(Risk::Silent, &create.name, &subject, "its procedure is also ignored");
                return None;
            }
            Statement::PartitionProcedure { name, .. } if self.is_skipped(name) => return None,
            Statement::AlterTask(alter) if self.is_skipped(&alter.name) => return None,
            Statement::Drop(drop) if drop.kind != DropKind::Table && self.is_skipped(&drop.name) => {
                drop.if_exists = true;
            }
            _ => {}
        }

        Some(statement)
    }

    fn is_skipped(&self, name: &Name) -> bool {
        self.others.iter().any(|known| known.eq_ignore_ascii_case(&name.text))
    }

    /// Records the object as skipped and returns `None` if `sql` uses an unsupported feature.
    fn check_supported(&mut self, kind: &str, name: &Name, sql: &str) -> Option<()> {
        let need = Lexer::new(sql).zip(Lexer::new(sql).skip(1)).find_map(|pair| match pair {
            (left, right) if right.is("(") => {
                let called = upper_name(&left)?;
                if self.functions.contains(&called) {
                    Some((called, "Java functions are not supported"))
                } else if GEOGRAPHY.contains(&called.as_str()) {
                    Some((called, "geospatial functions are not supported"))
                } else {
                    None
                }
            }
            (left, right) => (left.is("MIGRATE") && right.is("FROM"))
                .then(|| ("MIGRATE".to_string(), "row migration is not supported")),
        });

        let Some((needed, effect)) = need else { return Some(()) };
        let subject = format!("{kind} {}, which uses {needed},", name.text);
        self.record_skipped(Risk::Harmless, name, &subject, effect);
        None
    }

    fn record_skipped(&mut self, risk: Risk, name: &Name, subject: &str, effect: &'static str) {
        self.others.push(name.text.clone());
        self.skipped.add(risk, subject, effect, name.at);
    }
}
