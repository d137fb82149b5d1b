//! A file for VoltDB's `sqlcmd`, cut into its commands and statements. A command ends with its line and need
//! not be SQL; a statement ends with its semicolon. It never knows what any of them means.

use super::super::Position;

/// What a piece is, by its first word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PieceKind {
    /// It is for the shell and never reaches a server.
    Command,
    Ddl,
    /// A query, a change of rows, a call, or nothing that is known.
    Statement,
}

/// One command or statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece<'a> {
    pub kind: PieceKind,
    /// Without its semicolon, and without the comments around it.
    pub text: &'a str,
    /// The byte that it begins at.
    pub start: usize,
    pub at: Position,
    /// False for a statement that the text ends in.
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

const DDL: [&str; 7] = ["CREATE", "ALTER", "DROP", "PARTITION", "DR", "EXPORT", "IMPORT"];

impl<'a> Piece<'a> {
    /// Its first word, in upper case.
    pub fn word(&self) -> String {
        first_word(self.text).to_ascii_uppercase()
    }

    /// What follows that word.
    pub fn rest(&self) -> &'a str {
        self.text[first_word(self.text).len()..].trim()
    }

    /// The files that a command `FILE [-BATCH] name …` names.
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

    /// The word of `FILE -INLINEBATCH word`: a line with it ends the batch.
    pub fn batch_end(&self) -> Option<&'a str> {
        let mut words = self.text.split_whitespace();
        let is_batch =
            words.next()?.eq_ignore_ascii_case("FILE") && words.next()?.eq_ignore_ascii_case("-INLINEBATCH");
        words.next().filter(|_| is_batch)
    }
}

fn is_word_part(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'$'
}

/// A backslash may begin it.
fn first_word(text: &str) -> &str {
    let sign = usize::from(text.starts_with('\\'));
    &text[..sign + text.bytes().skip(sign).take_while(|byte| is_word_part(*byte)).count()]
}

fn is_among(words: &[&str], word: &str) -> bool {
    words.iter().any(|known| known.eq_ignore_ascii_case(word))
}

/// The pieces of a text, in order. Any text has some.
pub fn pieces(text: &str) -> Vec<Piece<'_>> {
    let mut scanner = Scanner { text, next: 0, batch_end: None };
    let (mut pieces, mut at, mut counted) = (Vec::new(), Position { line: 1, column: 1 }, 0);
    while scanner.skip_to_piece() {
        let start = scanner.next;
        for letter in text[counted..start].chars() {
            at = match letter {
                '\n' => Position { line: at.line.saturating_add(1), column: 1 },
                _ => Position { column: at.column.saturating_add(1), ..at },
            };
        }
        counted = start;
        let word = first_word(scanner.rest());
        let (kind, (end, is_complete)) = if word.starts_with('\\') || is_among(&COMMANDS, word) {
            (PieceKind::Command, (scanner.command(word), true))
        } else {
            (if is_among(&DDL, word) { PieceKind::Ddl } else { PieceKind::Statement }, scanner.statement())
        };
        let piece = Piece { kind, text: text[start..end].trim_end(), start, at, is_complete };
        scanner.batch_end = piece.batch_end().or(scanner.batch_end);
        pieces.push(piece);
    }
    pieces
}

struct Scanner<'a> {
    text: &'a str,
    next: usize,
    batch_end: Option<&'a str>,
}

impl<'a> Scanner<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.next..]
    }

    /// Steps over an opening of so many bytes and all up to `end`, or up to the end of the text. Whether
    /// `end` was found.
    fn skip_through(&mut self, opening: usize, end: &str) -> bool {
        let found = self.rest()[opening..].find(end);
        self.next = found.map_or(self.text.len(), |at| self.next + opening + at + end.len());
        found.is_some()
    }

    /// Steps over one blank or one comment, if that comes next. A comment without an end is no such thing:
    /// whoever reads the piece says so.
    fn skip_blank(&mut self) -> bool {
        let (rest, before) = (self.rest(), self.next);
        if rest.starts_with("--") {
            self.skip_through(2, "\n");
        } else if rest.starts_with("/*") {
            if !self.skip_through(2, "*/") {
                self.next = before;
            }
        } else if let Some(blank) = rest.chars().next().filter(|c| c.is_whitespace() || *c == '\u{feff}') {
            self.next += blank.len_utf8();
        }
        self.next > before
    }

    /// Steps over the line that ends a batch, if it comes next.
    fn skip_batch_end(&mut self) -> bool {
        let Some(after) = self.batch_end.and_then(|word| self.rest().strip_prefix(word)) else {
            return false;
        };
        let blank = [' ', '\t', '\r'];
        let before = self.text[..self.next].trim_end_matches(blank);
        let after = after.trim_start_matches(blank);
        let is_line = before.ends_with('\n') && (after.is_empty() || after.starts_with(['\n', ';']));
        if is_line {
            (self.next, self.batch_end) = (self.text.len() - after.len(), None);
        }
        is_line
    }

    /// Whether another piece comes.
    fn skip_to_piece(&mut self) -> bool {
        loop {
            if self.rest().starts_with(';') {
                self.next += 1;
            } else if self.rest().starts_with("//") {
                self.skip_through(2, "\n");
            } else if !self.skip_blank() && !self.skip_batch_end() {
                return !self.rest().is_empty();
            }
        }
    }

    /// Steps over a command; where it ends.
    fn command(&mut self, word: &str) -> usize {
        let is_text = word.starts_with('\\') || is_among(&["ECHO", "ECHOERROR"], word);
        let ends: &[char] = if is_text { &['\n'] } else { &['\n', ';'] };
        let command = &self.rest()[..self.rest().find(ends).unwrap_or(self.rest().len())];
        self.next += command.find(" --").filter(|_| !is_text).unwrap_or(command.len());
        self.next
    }

    /// Steps over a statement; where it ends, and whether it does before the text.
    fn statement(&mut self) -> (usize, bool) {
        let is_create = first_word(self.rest()).eq_ignore_ascii_case("CREATE");
        let (mut end, mut brackets, mut blocks, mut before) = (self.next, 0_usize, 0_usize, "");
        loop {
            while self.skip_blank() {}
            let rest = self.rest();
            let Some(first) = rest.chars().next() else { return (end, false) };
            if first == ';' && blocks == 0 || self.skip_batch_end() {
                return (end, true);
            }
            let word = if first == '\\' { "" } else { first_word(rest) };
            match first {
                '\'' | '"' => _ = self.skip_through(1, &rest[..1]),
                '#' if rest.starts_with("###") => _ = self.skip_through(3, "###"),
                '/' if rest.starts_with("/*") => self.next = self.text.len(),
                _ => self.next += word.len().max(first.len_utf8()),
            }
            let is = |wanted: &str| brackets == 0 && word.eq_ignore_ascii_case(wanted);
            // An END in brackets belongs to a CASE there, or to TIME_WINDOW.
            if is_create && is("BEGIN") && before.eq_ignore_ascii_case("AS") || blocks > 0 && is("CASE") {
                blocks += 1;
            } else if is("END") {
                blocks = blocks.saturating_sub(1);
            }
            brackets = match first {
                '(' => brackets + 1,
                ')' => brackets.saturating_sub(1),
                ';' => 0,
                _ => brackets,
            };
            (end, before) = (self.next, word);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn a_script_is_cut_where_sqlcmd_cuts_it() {
        let text = "load classes a.jar -- ours\nfile -inlinebatch E\nCREATE TABLE é (a INTEGER); -- ;
CREATE PROCEDURE p AS BEGIN SELECT CASE WHEN 1 = 1 THEN TIME_WINDOW(DAY, 1, t, END) END FROM e; SELECT ';'; END;
DROP TABLE t\n E \n// it's a comment\necho it's; all\nFILE -batch 'a b.sql' c.sql; exec P 1\n 2;;\\timing\nSELECT 'open;";
        let pieces = pieces(text);
        let line = |p: &Piece<'_>| format!("{} {:?} {} {}\n", p.at, p.kind, p.is_complete, p.text);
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
