//! Schema files as people have them: they are written for VoltDB's `sqlcmd`, which takes commands and any SQL
//! besides DDL. [`mod@pieces`] cuts such a file, [`source`] puts the files together that name each other, and
//! this module steps over all that can't be had here and says what comes of that.

mod call;
mod pieces;
mod source;

pub use call::call_of;
pub use pieces::{Piece, PieceKind, pieces};
pub use source::{FindFile, Source};

use super::{DdlWarning, Position};

const CODE: &str = "procedures are written in SQL, or in Rust and built into the server";
const OUTPUT: &str = "it would only print something";

/// Statements that write rows. They are no DDL, and whoever brings a schema in carries them out.
const ROWS: [&str; 7] = ["INSERT", "UPSERT", "UPDATE", "DELETE", "TRUNCATE", "EXEC", "EXECUTE"];

/// The skipped statements, with one entry per kind.
#[derive(Debug, Default)]
pub(super) struct SkippedStatements(Vec<Kind>);

#[derive(Debug)]
struct Kind {
    subject: String,
    effect: &'static str,
    first: Position,
    last: Position,
    count: usize,
}

/// What comes of a piece that is no DDL; `Some(None)`: nothing that is worth a word. `None`: it is read.
fn effect_of(piece: &Piece<'_>) -> Option<Option<&'static str>> {
    Some(Some(match (piece.kind, piece.word().as_str()) {
        (PieceKind::Command, "LOAD" | "REMOVE") => CODE,
        (PieceKind::Command, "FILE") if piece.batch_end().is_some() => return Some(None),
        (PieceKind::Command, "FILE") => "the file that it names was not found beside this one",
        (PieceKind::Command, _) => OUTPUT,
        (PieceKind::Statement, word) if ROWS.contains(&word) => return Some(None),
        (PieceKind::Statement, "SELECT" | "WITH" | "EXPLAIN" | "EXPLAINPROC" | "EXPLAINVIEW") => OUTPUT,
        (PieceKind::Statement, "SET") => {
            "the server has no such setting: its configuration is a file (`tollgate init`)"
        }
        _ => return None,
    }))
}

/// The word with which VoltDB's older versions end a procedure in Groovy, whose text is no SQL.
fn is_groovy(piece: &Piece<'_>) -> bool {
    let last = piece.text.rsplit_once("###").map(|(_, last)| last.split_whitespace().last());
    piece.kind == PieceKind::Ddl && last.flatten().is_some_and(|word| word.eq_ignore_ascii_case("GROOVY"))
}

impl SkippedStatements {
    pub(super) fn add(&mut self, subject: &str, effect: &'static str, at: Position) {
        match self.0.last_mut().filter(|kind| kind.subject == subject && kind.effect == effect) {
            Some(kind) => (kind.last, kind.count) = (at, kind.count + 1),
            None => self.0.push(Kind { subject: subject.to_string(), effect, first: at, last: at, count: 1 }),
        }
    }

    pub(super) fn into_warnings(self) -> impl Iterator<Item = DdlWarning> {
        self.0.into_iter().map(|Kind { subject, effect, first, last, count }| {
            let more = match count {
                1 => String::new(),
                _ => format!(", with {} more up to line {}", count - 1, last.line),
            };
            DdlWarning { at: first, message: format!("{subject} is passed over{more}: {effect}") }
        })
    }

    /// The text with nothing but its DDL.
    /// `is_script`: it may have commands and other SQL.
    pub(super) fn ddl_of(&mut self, text: &str, is_script: bool) -> String {
        let mut kept = pieces(text);
        kept.retain(|piece| {
            if is_groovy(piece) {
                let name = piece.text.split_whitespace().nth(2).unwrap_or_default();
                self.add(&format!("the procedure {name:.128} in Groovy"), CODE, piece.at);
                return false;
            }
            let Some(effect) = effect_of(piece).filter(|_| is_script) else { return true };
            effect.into_iter().for_each(|effect| self.add(&piece.word(), effect, piece.at));
            false
        });
        in_their_places(&kept)
    }
}

/// Some statements of a text as a text in which each stands in the line and the column where it stood, so
/// that an error names the place in the file.
pub fn in_their_places(statements: &[Piece<'_>]) -> String {
    let (mut text, mut at) = (String::new(), Position { line: 1, column: 1 });
    for piece in statements {
        if piece.at.line > at.line {
            text.extend((at.line..piece.at.line).map(|_| '\n'));
            at.column = 1;
        }
        text.extend((at.column..piece.at.column).map(|_| ' '));
        text.push_str(piece.text);
        text.push_str(if piece.is_complete { ";" } else { "" });
        let (lines, last) = (piece.text.matches('\n').count() as u32, piece.text.rsplit_once('\n'));
        let (column, last) = last.map_or((piece.at.column, piece.text), |(_, last)| (1, last));
        at = Position { line: piece.at.line + lines, column: column + last.chars().count() as u32 + 1 };
    }
    text
}
