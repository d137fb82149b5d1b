//! DDL for unsupported VoltDB features: Java classes and functions, geography, database replication and row
//! migration. These objects are skipped and reported by name, as are the objects that depend on them.

use sqlparser::tokenizer::Token;

use super::super::{
    DdlError, Position,
    script::SkippedStatements,
    statement::{DropKind, Name, Statement, TableChange},
    tokens::{Tokens, is_word, words_of},
};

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
    pub(super) passed: SkippedStatements,
    functions: Vec<String>,
    /// Procedures, views, indexes and tasks, in upper case.
    others: Vec<String>,
    /// Tables whose expired rows would migrate to an external target.
    migrating: Vec<String>,
}

impl UnsupportedObjects {
    /// Steps over the next statement if its first words say that it can't be had.
    pub(super) fn skip_statement(&mut self, tokens: &mut Tokens<'_>) -> Result<bool, DdlError> {
        let (at, start) = (tokens.at(), tokens.mark());
        let has = |first: &str, second: &str| {
            let pairs = tokens.statement().zip(tokens.statement().skip(1));
            pairs.into_iter().any(|(left, right)| is_word(left, first) && is_word(right, second))
        };
        let (words, effect) = if tokens.peek_words("CREATE", "FUNCTION") {
            (2, "no SQL can call it")
        } else if tokens.peek_words("CREATE", "AGGREGATE") {
            (3, "no SQL can call it")
        } else if tokens.peek_words("CREATE", "TASK") && has("FROM", "CLASS") {
            (2, "its schedule or its work is a Java class; write both as ON SCHEDULE … PROCEDURE …")
        } else if tokens.peek_words("DR", "TABLE") {
            (2, "every node of a cluster has all rows, and no other database gets them")
        } else if tokens.peek_words("EXPORT", "TABLE") {
            (2, "it stays a table; what is to leave is a stream (CREATE STREAM)")
        } else if tokens.peek_words("IMPORT", "CLASS") {
            (2, "there are no Java classes")
        } else if tokens.peek_words("DROP", "FUNCTION") {
            (0, "")
        } else {
            return Ok(false);
        };
        (0..words).for_each(|_| tokens.skip());
        if words > 0 {
            let name = tokens.dotted_name("a name")?.text.to_ascii_uppercase();
            let subject = tokens.normal_text_from(start);
            self.passed.add(&subject, effect, at);
            match subject.split(' ').nth(words - 1) {
                Some("FUNCTION") => self.functions.push(name),
                Some("TASK") => self.others.push(name),
                _ => {}
            }
        }
        tokens.skip_statement();
        Ok(true)
    }

    /// The statement, unless it needs what is not there.
    pub(super) fn filter(&mut self, mut statement: Statement) -> Option<Statement> {
        match &mut statement {
            Statement::CreateProcedure(create) => {
                self.refuse("procedure", &create.name, create.sql.as_deref().unwrap_or_default())?;
            }
            Statement::CreateQueryView(create) => self.refuse("view", &create.name, &create.sql)?,
            Statement::CreateTable(create) if create.migrates => {
                self.migrating.push(create.name.text.clone());
                create.ttl = None;
            }
            Statement::AlterTable(alter) if self.migrating.contains(&alter.name.text) => {
                if matches!(alter.change, TableChange::SetTtl(_)) {
                    let effect = "its rows would be deleted without having migrated";
                    self.passed.add(&format!("the TTL of {}", alter.name.text), effect, alter.name.at);
                    return None;
                }
            }
            Statement::CreateIndex(create) if self.is_gone(&create.table) => return None,
            Statement::CreateTask(create) if self.is_gone(&create.procedure) => {
                self.pass("task", &create.name, create.name.at, "", "so is its procedure");
                return None;
            }
            Statement::PartitionProcedure { name, .. } if self.is_gone(name) => return None,
            Statement::AlterTask(alter) if self.is_gone(&alter.name) => return None,
            Statement::Drop(drop) if drop.kind != DropKind::Table && self.is_gone(&drop.name) => {
                drop.if_exists = true;
            }
            _ => {}
        }
        Some(statement)
    }

    fn is_gone(&self, name: &Name) -> bool {
        self.others.iter().any(|known| known.eq_ignore_ascii_case(&name.text))
    }

    /// `None` if that SQL needs what is not there.
    fn refuse(&mut self, kind: &str, name: &Name, sql: &str) -> Option<()> {
        let words = words_of(sql);
        let need = words.iter().zip(words.iter().skip(1)).find_map(|pair| match pair {
            (Token::Word(word), Token::LParen) => {
                let called = word.value.to_ascii_uppercase();
                let effect = match () {
                    () if self.functions.contains(&called) => "that function is a Java method",
                    () if GEOGRAPHY.contains(&called.as_str()) => "there are no functions of geography",
                    () => return None,
                };
                Some((called, effect))
            }
            (left, right) => (is_word(left, "MIGRATE") && is_word(right, "FROM"))
                .then(|| ("MIGRATE".to_string(), "rows do not migrate here")),
        });
        let Some((needed, effect)) = need else { return Some(()) };
        self.pass(kind, name, name.at, &format!(", which needs {needed},"), effect);
        None
    }

    fn pass(&mut self, kind: &str, name: &Name, at: Position, remark: &str, effect: &'static str) {
        self.others.push(name.text.clone());
        self.passed.add(&format!("the {kind} {}{remark}", name.text), effect, at);
    }
}
