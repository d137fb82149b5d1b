//! Error handling: RAISE, exception handlers and GET DIAGNOSTICS.

use super::{
    Compiler, Cursor, Result,
    tokens::{error_at, expect_assignment},
};
use crate::{
    conditions,
    program::{Action, ERROR_FIELDS, Handler, RAISE_OPTIONS, Raise, Value},
};
use tollgate_schema::lexer::Kind;
use tollgate_sql::{Datum, SqlType, embedded::Expression};

/// Consumes a condition name or `SQLSTATE 'code'`. Returns it as written, and its SQLSTATE.
fn condition(cursor: &mut Cursor<'_>) -> Result<(String, String)> {
    cursor.accept("SQLSTATE");
    let name = cursor.peek().value();
    let sqlstate = conditions::sqlstate(&name).map(String::from);
    let sqlstate =
        sqlstate.ok_or_else(|| cursor.expected("a known condition name or a five-character SQLSTATE"))?;

    cursor.take();
    Ok((name, sqlstate))
}

/// Splits a format string at each `%`. A doubled one stands for itself.
fn split_format(format: &str) -> Vec<String> {
    let mut letters = format.chars().peekable();
    let mut pieces = Vec::new();
    let mut piece = String::new();
    while let Some(letter) = letters.next() {
        if letter == '%' && letters.next_if_eq(&'%').is_none() {
            pieces.push(std::mem::take(&mut piece))
        } else {
            piece.push(letter)
        }
    }

    pieces.push(piece);
    pieces
}

impl Compiler<'_> {
    /// Compiles `RAISE [level] ['format', arguments | condition] [USING option = value, …]`.
    pub(super) fn raise(&mut self, cursor: &mut Cursor<'_>) -> Result<Action> {
        const LEVELS: [&str; 6] = ["EXCEPTION", "WARNING", "NOTICE", "INFO", "LOG", "DEBUG"];

        let first = cursor.take();
        if cursor.peek().is(";") {
            if self.caught.is_none() {
                return Err(error_at(
                    first,
                    "RAISE without a message can be used only in an exception handler",
                ));
            }
            return Ok(Action::Reraise);
        }

        let severity =
            cursor.choose(&LEVELS).filter(|level| *level > 0).map_or("ERROR", |level| LEVELS[level]);
        let mut raise = Box::new(Raise { severity, ..Raise::default() });
        if cursor.peek().kind == Kind::String {
            let mut format = String::new();
            while cursor.peek().kind == Kind::String {
                format += &cursor.take().value();
            }
            raise.format = split_format(&format);
            while cursor.accept(",") {
                raise.arguments.push(self.value(cursor, &[",", "USING"], SqlType::Text)?);
            }

            let wanted = raise.format.len() - 1;
            let actual = raise.arguments.len();
            if wanted != actual {
                return Err(error_at(
                    first,
                    format!("RAISE needs one argument per %: expected {wanted}, got {actual}"),
                ));
            }
        } else if !cursor.peek().is("USING") {
            let name = Expression::literal(Datum::text(condition(cursor)?.0));
            raise.options[0] = Some(Value::new(name, SqlType::Text));
        }

        let mut separator = "USING";
        while cursor.accept(separator) {
            separator = ",";
            let name = cursor.peek();
            let option =
                cursor.choose(&RAISE_OPTIONS).ok_or_else(|| cursor.expected(&RAISE_OPTIONS.join(" or ")))?;
            expect_assignment(cursor)?;
            if name.is("ERRCODE")
                && cursor.peek().kind == Kind::String
                && cursor.peek_second().is_any(&[",", ";"])
            {
                condition(&mut cursor.clone())?;
            }

            let earlier = raise.options[option].replace(self.value(cursor, &[","], SqlType::Text)?);
            if earlier.is_some() || name.is("MESSAGE") && !raise.format.is_empty() {
                return Err(error_at(
                    name,
                    format!("the {} of RAISE is specified twice", RAISE_OPTIONS[option]),
                ));
            }
        }

        Ok(Action::Raise(raise))
    }

    /// Compiles the optional EXCEPTION section of a block. The error's fields take the next free slots.
    pub(super) fn handlers(&mut self, cursor: &mut Cursor<'_>) -> Result<Vec<Handler>> {
        let mut handlers = Vec::new();
        if !cursor.accept("EXCEPTION") {
            return Ok(handlers);
        }

        let sqlstate = self.scalars.len();
        let outer = self.caught.replace(sqlstate);
        self.track_error_texts(sqlstate + 1..sqlstate + ERROR_FIELDS.len());
        for name in ["sqlstate", "sqlerrm"].into_iter().chain(std::iter::repeat("")).take(ERROR_FIELDS.len())
        {
            self.declare_scalar(name, SqlType::Text)?;
        }

        cursor.expect("WHEN")?;
        while handlers.is_empty() || cursor.accept("WHEN") {
            let mut conditions = Vec::new();
            while conditions.is_empty() || cursor.accept("OR") {
                conditions.push(if cursor.accept("OTHERS") { None } else { Some(condition(cursor)?.1) });
            }

            cursor.expect("THEN")?;
            handlers.push(Handler { conditions, body: self.list(cursor)? });
        }

        self.caught = outer;
        Ok(handlers)
    }

    /// Compiles `[CURRENT | STACKED] DIAGNOSTICS variable = item, …` after GET.
    pub(super) fn diagnostics(&mut self, cursor: &mut Cursor<'_>) -> Result<()> {
        let word = cursor.peek();
        let is_stacked = cursor.choose(&["STACKED", "CURRENT"]) == Some(0);
        let (items, first_slot) = match self.caught {
            Some(slot) if is_stacked => (&ERROR_FIELDS[..], slot),
            None if is_stacked => {
                return Err(error_at(word, "STACKED can be used only in an exception handler"));
            }
            _ => (&["ROW_COUNT"][..], self.program.row_count),
        };

        cursor.expect("DIAGNOSTICS")?;
        loop {
            let first = cursor.peek();
            let binding = self.variable(cursor)?;
            expect_assignment(cursor)?;

            let item = cursor.choose(items).ok_or_else(|| cursor.expected(&items.join(" or ")))?;
            self.assign_slot(first, binding, first_slot + item)?;
            if !cursor.accept(",") {
                return Ok(());
            }
        }
    }
}
