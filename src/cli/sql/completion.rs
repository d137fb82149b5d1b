//! Tab completion for the SQL shell, based on the preceding word and the tables in the statement.

use tollgate_schema::{catalog::Catalog, lexer::Lexer};

const KEYWORDS: &str = "ALTER AND AS ASC AVG BEGIN BETWEEN BIGINT BY CASCADE CASE CAST COALESCE COLUMN COUNT CREATE DECIMAL \
     DEFAULT DELETE DESC DISTINCT DROP ELSE END EXISTS FLOAT FROM GROUP HAVING IN INDEX INNER INSERT \
     INTEGER INTO IS JOIN KEY LEFT LIKE LIMIT MAX MIN NOT NOW NULL OFFSET ON OR ORDER PARTITION PRIMARY \
     PROCEDURE ROLE SCHEDULE SELECT SET SMALLINT STREAM SUM TABLE TASK THEN TIMESTAMP TINYINT TRUNCATE \
     UNION UNIQUE UPDATE UPSERT VALUES VARBINARY VARCHAR VIEW WHEN WHERE WITH";
const STATEMENT_KEYWORDS: &str = "ALTER CREATE DELETE DESCRIBE DROP ECHO EXEC EXIT EXPLAIN FILE HELP INSERT PARTITION SELECT SHOW \
     TRUNCATE UPDATE UPSERT WITH \\EXPORT \\IMPORT \\TIMING";
const SHOW_TARGETS: &str = "PROCEDURES ROLES SCHEMA STREAMS TABLES TASKS TOPICS VIEWS";

/// The schema object names available for completion.
#[derive(Default)]
pub(super) struct Names {
    /// Table and view names, each with its column names.
    tables: Vec<(String, Vec<String>)>,
    procedures: Vec<String>,
}

pub(super) fn is_word_part(letter: char) -> bool {
    letter.is_alphanumeric() || "_.@\\".contains(letter)
}

impl Names {
    pub(super) fn new(catalog: &Catalog, procedures: Vec<String>) -> Names {
        let stored = catalog.tables.iter().map(|table| {
            (table.name.clone(), table.visible().iter().map(|column| column.name.clone()).collect())
        });
        let others = catalog.query_views.iter().map(|view| (view.name.clone(), view.columns.clone()));
        Names { tables: stored.chain(others).collect(), procedures }
    }

    /// Returns the sorted completions of `word`. `before` and `after` are the text around it.
    pub(super) fn candidates(&self, before: &str, word: &str, after: &str) -> Vec<String> {
        let start = Lexer::new(before).filter(|token| token.is(";")).last().map_or(0, |token| token.end());
        let before = before[start..].to_uppercase();
        let statement = format!("{before} {}", after.to_uppercase());
        let words: Vec<&str> =
            statement.split(|character| !is_word_part(character)).filter(|word| !word.is_empty()).collect();

        let tables = || self.tables.iter().map(|(name, _)| name.as_str());
        let procedures = || self.procedures.iter().map(String::as_str);
        let mut qualifier = String::new();
        let mut prefix = word;
        let all: Vec<&str> = match before.split_whitespace().last() {
            None => STATEMENT_KEYWORDS.split(' ').collect(),
            Some("SHOW" | "LIST") => SHOW_TARGETS.split(' ').collect(),
            Some("EXEC" | "EXECUTE" | "PROCEDURE" | "EXPLAINPROC") => procedures().collect(),
            Some("DESCRIBE") => tables().chain(procedures().filter(|name| !name.contains('.'))).collect(),
            Some("FROM" | "JOIN" | "INTO" | "UPDATE" | "TABLE" | "VIEW" | "STREAM" | "\\IMPORT" | "\\D") => {
                tables().collect()
            }
            Some(_) => match word.rsplit_once('.') {
                Some((table, column)) => {
                    qualifier = format!("{table}.");
                    prefix = column;
                    let table = table.to_uppercase();
                    let has_alias = |name: &str| {
                        words.windows(2).any(|pair| pair == [name, &table])
                            || words.windows(3).any(|triple| triple == [name, "AS", &table])
                    };

                    self.columns_of(|name| name == table || has_alias(name))
                }
                None => {
                    let has_table = tables().any(|name| words.contains(&name));
                    let mut names = self.columns_of(|name| !has_table || words.contains(&name));
                    if !word.is_empty() {
                        names.extend(KEYWORDS.split(' '));
                    }
                    names
                }
            },
        };

        // Match the case that the user typed, except for procedure names.
        let is_lower = !word.contains(char::is_uppercase) && (!word.is_empty() || before.trim().is_empty());
        let spell = |name: &str| {
            if is_lower && !self.procedures.iter().any(|known| known == name) {
                format!("{qualifier}{}", name.to_lowercase())
            } else {
                format!("{qualifier}{name}")
            }
        };

        let prefix = prefix.to_uppercase();
        let mut found: Vec<String> =
            all.into_iter().filter(|name| name.to_uppercase().starts_with(&prefix)).map(spell).collect();
        found.sort();
        found.dedup();
        found
    }

    fn columns_of(&self, is_selected: impl Fn(&str) -> bool) -> Vec<&str> {
        let tables = self.tables.iter().filter(|(name, _)| is_selected(name));
        tables.flat_map(|(_, columns)| columns).map(String::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completion_depends_on_context() {
        let ddl = "CREATE TABLE shops (city INTEGER, cents INTEGER); CREATE TABLE shelves (colour INTEGER)";
        let names = Names::new(
            &tollgate_schema::ddl::parse(ddl).unwrap(),
            vec!["ShutShop".into(), "SHOPS.insert".into()],
        );

        for (before, word, after, expected) in [
            ("", "sel", "", "select"),
            ("SELECT 1; ", "SH", "", "SHOW"),
            ("show ", "ta", "", "tables tasks"),
            ("select * from ", "sh", "", "shelves shops"),
            ("exec ", "sh", "", "SHOPS.insert ShutShop"),
            ("select ", "col", " from shelves", "colour column"),
            ("SELECT * FROM shops WHERE ", "", "", "CENTS CITY"),
            ("select ", "s.c", " from shops as s, shelves e", "s.cents s.city"),
            ("select ", "e.", " from shops s, shelves e", "e.colour"),
        ] {
            assert_eq!(names.candidates(before, word, after).join(" "), expected, "{before}{word}");
        }
    }
}
