//! Splits a script for VoltDB's `sqlcmd` into commands and statements. A command ends at the end of its line
//! and need not be valid SQL. A statement ends at a semicolon.

use super::super::Position;
use crate::lexer::{Kind, Lexer, Locator, StatementEnd, Token};

/// The category of a piece, determined by its first word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PieceKind {
    /// A shell command, which is never sent to the server.
    Command,
    Ddl,
    /// A query, DML statement, procedure call or unrecognized statement.
    Statement,
}

/// One command or statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece<'a> {
    pub kind: PieceKind,
    /// The source text, without the semicolon and surrounding comments.
    pub text: &'a str,
    /// The byte offset in the script.
    pub start: usize,
    pub at: Position,
    /// Whether the piece is terminated. It is `false` if the script ends in the middle of a statement.
    pub is_complete: bool,
}

const COMMANDS: [&str; 13] = [
    "LOAD",
    "REMOVE",
    "FILE",
    "ECHO",
    "ECHOERROR",
    "SHOW",
    "LIST",
    "DESCRIBE",
    "DESC",
    "QUERYTIMEOUT",
    "HELP",
    "EXIT",
    "QUIT",
];

impl<'a> Piece<'a> {
    /// Returns the first word, in upper case.
    pub fn word(&self) -> String {
        first_word(self.text).to_ascii_uppercase()
    }

    /// Returns the text after the first word.
    pub fn rest(&self) -> &'a str {
        self.text[first_word(self.text).len()..].trim()
    }

    /// Returns the file names in a `FILE [-BATCH] name …` command.
    pub fn files(&self) -> Vec<&'a str> {
        if self.kind != PieceKind::Command || self.word() != "FILE" || self.batch_end().is_some() {
            return Vec::new();
        }

        let names = self.rest().split('\'').enumerate().flat_map(|(number, part)| match number % 2 {
            0 => part.split_whitespace().filter(|word| !word.eq_ignore_ascii_case("-BATCH")).collect(),
            _ => vec![part],
        });
        names.collect()
    }

    /// Returns the marker of a `FILE -INLINEBATCH marker` command. A line with this marker ends the batch.
    pub fn batch_end(&self) -> Option<&'a str> {
        let mut words = self.text.split_whitespace();
        let is_batch =
            words.next()?.eq_ignore_ascii_case("FILE") && words.next()?.eq_ignore_ascii_case("-INLINEBATCH");
        if is_batch { words.next() } else { None }
    }
}

/// Returns the leading word, with its backslash if it has one.
fn first_word(text: &str) -> &str {
    let sign = usize::from(text.starts_with('\\'));
    let word = Lexer::new(&text[sign..]).next().filter(|token| token.kind == Kind::Word && token.start == 0);
    &text[..sign + word.map_or(0, |word| word.end())]
}

/// Splits a script into commands and statements. This never fails, even on malformed input.
pub fn pieces(text: &str) -> Vec<Piece<'_>> {
    let mut splitter = Splitter { lexer: Lexer::new(text), batch_end: None };
    let mut pieces = Vec::new();
    let mut locator = Locator::new(text);
    while let Some(first) = splitter.first_token() {
        let kind = if first.is("\\") || first.is_any(&COMMANDS) {
            PieceKind::Command
        } else if first.starts_ddl() {
            PieceKind::Ddl
        } else {
            PieceKind::Statement
        };
        let (end, is_complete) = match kind {
            PieceKind::Command => (splitter.command(first), true),
            _ => splitter.statement(first),
        };

        let start = first.start;
        let at = locator.position(first.start);
        let piece = Piece { kind, text: text[start..end].trim_end(), start, at, is_complete };
        splitter.batch_end = piece.batch_end().or(splitter.batch_end);
        pieces.push(piece);
    }

    pieces
}

struct Splitter<'a> {
    lexer: Lexer<'a>,
    batch_end: Option<&'a str>,
}

impl<'a> Splitter<'a> {
    /// Skips the rest of the line and returns its end offset.
    fn skip_line(&mut self) -> usize {
        let text = self.lexer.text();
        let offset = self.lexer.offset();
        self.lexer.seek(text[offset..].find('\n').map_or(text.len(), |length| offset + length));
        self.lexer.offset()
    }

    /// Skips the line that ends an inline batch, if it begins with `token`.
    fn skip_batch_end(&mut self, token: Token<'_>) -> bool {
        let text = self.lexer.text();
        let blank = [' ', '\t', '\r'];
        let Some(word) = self.batch_end else { return false };
        let Some(after) = text[token.start..].strip_prefix(word) else { return false };

        let after = after.trim_start_matches(blank);
        let starts_line = text[..token.start].trim_end_matches(blank).ends_with('\n');
        let ends_line = after.is_empty() || after.starts_with(['\n', ';']);
        if !starts_line || !ends_line {
            return false;
        }

        self.lexer.seek(text.len() - after.len());
        self.batch_end = None;
        true
    }

    /// Returns the first token of the next piece. Between pieces, sqlcmd ignores lines that begin with `//`.
    fn first_token(&mut self) -> Option<Token<'a>> {
        loop {
            let token = self.lexer.next()?;
            if self.lexer.text()[token.start..].starts_with("//") {
                self.skip_line();
            } else if !token.is(";") && !self.skip_batch_end(token) {
                return Some(token);
            }
        }
    }

    /// Skips a command and returns its end offset.
    fn command(&mut self, first: Token<'_>) -> usize {
        if first.is_any(&["\\", "ECHO", "ECHOERROR"]) {
            return self.skip_line();
        }

        loop {
            let text = self.lexer.text();
            let end = self.lexer.offset();

            // A file name may contain two hyphens.
            if first.is("FILE") && text[end..].starts_with("--") {
                return text[..self.skip_line()].trim_end().trim_end_matches(';').len();
            }

            // A wildcard in a path, as in `lib/*.jar`, does not start a comment.
            if first.is_any(&["FILE", "LOAD"]) && text[end..].starts_with("/*.") {
                self.lexer.seek(end + 2);
                continue;
            }

            // An unterminated token becomes a statement, so that it is reported.
            let is_argument = |token: &Token<'_>| {
                !token.is(";") && token.kind != Kind::Unterminated && !text[end..token.end()].contains('\n')
            };
            let Some(token) = self.lexer.peek().filter(is_argument) else { return end };
            self.lexer.seek(token.end());
        }
    }

    /// Skips a statement. Returns its end offset and whether it is terminated.
    fn statement(&mut self, mut last: Token<'a>) -> (usize, bool) {
        let mut end = StatementEnd::default();
        end.is_at(&last);
        while let Some(token) = self.lexer.next() {
            if end.is_at(&token) || self.skip_batch_end(token) {
                return (last.end(), true);
            }
            last = token;
        }

        (last.end(), false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn comment_after_command_is_not_executed() {
        for comment in ["/* ; DELETE FROM t; */", " /*\nDELETE FROM t;\n*/", "--; DELETE FROM t"] {
            let text = format!("SHOW TABLES{comment}\nSELECT 1");
            assert_eq!(
                pieces(&text).iter().map(|piece| piece.text).collect::<Vec<_>>(),
                ["SHOW TABLES", "SELECT 1"]
            );
        }
    }

    #[test]
    fn splits_script_like_sqlcmd() {
        let text = "load classes a.jar -- ours\nfile -inlinebatch E\nCREATE TABLE é (a INTEGER); -- ;
CREATE PROCEDURE p AS BEGIN SELECT CASE WHEN 1 = 1 THEN TIME_WINDOW(DAY, 1, t, END) END FROM e; SELECT ';'; END;
DROP TABLE t\n E \n// it's a comment\necho it's; all\nFILE -batch 'a b.sql' c.sql; exec P 1\n 2;;\\timing\nSELECT 'open;";
        let pieces = pieces(text);
        let line = |piece: &Piece<'_>| {
            format!("{} {:?} {} {}\n", piece.at, piece.kind, piece.is_complete, piece.text)
        };

        expect![[r#"
            line 1, column 1 Command true load classes a.jar
            line 2, column 1 Command true file -inlinebatch E
            line 3, column 1 Ddl true CREATE TABLE é (a INTEGER)
            line 4, column 1 Ddl true CREATE PROCEDURE p AS BEGIN SELECT CASE WHEN 1 = 1 THEN TIME_WINDOW(DAY, 1, t, END) END FROM e; SELECT ';'; END
            line 5, column 1 Ddl true DROP TABLE t
            line 8, column 1 Command true echo it's; all
            line 9, column 1 Command true FILE -batch 'a b.sql' c.sql
            line 9, column 30 Statement true exec P 1
             2
            line 10, column 5 Command true \timing
            line 11, column 1 Statement false SELECT 'open;
        "#]].assert_eq(&pieces.iter().map(line).collect::<String>());
        assert_eq!(pieces.iter().flat_map(Piece::files).collect::<Vec<_>>(), ["a b.sql", "c.sql"]);
    }
}
