//! Support for schema files written for VoltDB's `sqlcmd`, which mix DDL with shell commands and other SQL.
//!
//! `pieces` splits a file into statements, and `source` expands `FILE` includes. This module extracts the DDL
//! and reports the parts that are ignored.

mod call;
mod pieces;
mod source;

pub use call::{CallSyntaxError, parse_call};
pub use pieces::{Piece, PieceKind, pieces};
pub use source::{FindFile, Source};

use super::{
    Position,
    deviation::{Deviation, Risk, is_consent},
};

const REASON_UNSUPPORTED_CODE: &str =
    "procedures must be written in SQL, or in Rust and compiled into the server";
const REASON_OUTPUT_ONLY: &str = "it only produces output";

/// The first keywords of statements that write rows. The code that loads a schema runs these separately.
const DML_KEYWORDS: [&str; 7] = ["INSERT", "UPSERT", "UPDATE", "DELETE", "TRUNCATE", "EXEC", "EXECUTE"];

/// The skipped statements. Consecutive ones with the same subject and reason share an entry.
#[derive(Debug, Default)]
pub(super) struct SkippedStatements {
    groups: Vec<SkippedGroup>,
    /// Whether the script contains `SET ignore_unsupported = on`.
    pub(super) has_consent: bool,
}

#[derive(Debug)]
struct SkippedGroup {
    risk: Risk,
    subject: String,
    effect: &'static str,
    first: Position,
    last: Position,
    count: usize,
}

/// Returns `None` if the piece should be parsed as DDL, `Some(None)` to skip it silently, or
/// `Some(Some((risk, reason)))` to skip and report it.
fn skip_reason(piece: &Piece<'_>) -> Option<Option<(Risk, &'static str)>> {
    Some(Some(match (piece.kind, piece.word().as_str()) {
        (PieceKind::Command, "LOAD" | "REMOVE") => (Risk::Harmless, REASON_UNSUPPORTED_CODE),
        (PieceKind::Command, "FILE") if piece.batch_end().is_some() => return Some(None),
        (PieceKind::Command, "FILE") => {
            (Risk::Silent, "the included file was not found relative to this file")
        }
        (PieceKind::Command, _) => (Risk::Harmless, REASON_OUTPUT_ONLY),
        (PieceKind::Statement, word) if DML_KEYWORDS.contains(&word) => return Some(None),
        (PieceKind::Statement, "SELECT" | "WITH" | "EXPLAIN" | "EXPLAINPROC" | "EXPLAINVIEW") => {
            (Risk::Harmless, REASON_OUTPUT_ONLY)
        }
        (PieceKind::Statement, "SET") => {
            (Risk::Harmless, "server settings belong in the configuration file (see `tollgate init`)")
        }
        _ => return None,
    }))
}

/// Returns whether the piece declares a Groovy procedure, as supported by older VoltDB versions.
fn is_groovy(piece: &Piece<'_>) -> bool {
    let last = piece.text.rsplit_once("###").map(|(_, last)| last.split_whitespace().last());
    piece.kind == PieceKind::Ddl && last.flatten().is_some_and(|word| word.eq_ignore_ascii_case("GROOVY"))
}

impl SkippedStatements {
    pub(super) fn add(&mut self, risk: Risk, subject: &str, effect: &'static str, at: Position) {
        match self.groups.last_mut().filter(|group| group.subject == subject && group.effect == effect) {
            Some(group) => {
                group.last = at;
                group.count += 1;
            }
            None => self.groups.push(SkippedGroup {
                risk,
                subject: subject.to_string(),
                effect,
                first: at,
                last: at,
                count: 1,
            }),
        }
    }

    pub(super) fn into_deviations(self) -> impl Iterator<Item = Deviation> {
        self.groups.into_iter().map(|SkippedGroup { risk, subject, effect, first, last, count }| {
            let more = match count {
                1 => String::new(),
                _ => format!(" (and {} more through line {})", count - 1, last.line),
            };
            Deviation { risk, at: first, message: format!("{subject} is ignored{more}: {effect}") }
        })
    }

    /// Returns the DDL in `text`, without Groovy procedures. Commands and other SQL are removed only if
    /// `is_script` is set.
    pub(super) fn extract_ddl(&mut self, text: &str, is_script: bool) -> String {
        let mut retained = pieces(text);
        retained.retain(|piece| {
            if is_groovy(piece) {
                let name = piece.text.split_whitespace().nth(2).unwrap_or_default();
                self.add(
                    Risk::Harmless,
                    &format!("Groovy procedure {name:.128}"),
                    REASON_UNSUPPORTED_CODE,
                    piece.at,
                );
                return false;
            }

            if !is_script {
                return true;
            }

            if is_consent(piece.text) {
                self.has_consent = true;
                return false;
            }

            let Some(reason) = skip_reason(piece) else { return true };
            if let Some((risk, effect)) = reason {
                self.add(risk, &piece.word(), effect, piece.at);
            }

            false
        });

        join_preserving_positions(&retained)
    }
}

/// Joins statements, padding with whitespace so that each keeps its original line and column. Error positions
/// in the result therefore match the source file.
pub fn join_preserving_positions(statements: &[Piece<'_>]) -> String {
    let mut text = String::new();
    let mut position = Position { line: 1, column: 1 };
    for piece in statements {
        if piece.at.line > position.line {
            text.extend((position.line..piece.at.line).map(|_| '\n'));
            position.column = 1;
        }

        text.extend((position.column..piece.at.column).map(|_| ' '));
        text.push_str(piece.text);
        if piece.is_complete {
            text.push(';');
        }

        let lines = piece.text.matches('\n').count() as u32;
        let last = piece.text.rsplit_once('\n');
        let (column, last) = last.map_or((piece.at.column, piece.text), |(_, last)| (1, last));
        position = Position { line: piece.at.line + lines, column: column + last.chars().count() as u32 + 1 };
    }

    text
}
