//! What a statement is to a session: one that the session carries out itself, such as SET, BEGIN or FETCH, or
//! one for the engine, of which only matters whether it reads or writes. It never knows: what a query means.

use crate::{
    copy::{CopyFormat, CopyOptions},
    error::{Error, Result, code},
    tokens::Tokens,
};
use std::ops::Range;
use tollgate_config::limits;
use tollgate_schema::lexer::{self, Kind};

/// A text for the engine.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Sql {
    pub(crate) text: String,
    /// How many characters of its statement stand before it.
    pub(crate) offset: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Empty,
    Query(Sql),
    /// Whatever is not known to only read. `tag`: what PostgreSQL calls such a statement.
    Change {
        sql: Sql,
        tag: String,
    },
    Copy {
        query: Sql,
        options: CopyOptions,
    },
    Declare {
        name: String,
        query: Sql,
        is_binary: bool,
        is_held: bool,
    },
    /// `rows`: `None` asks for all. MOVE passes over them.
    Fetch {
        name: String,
        rows: Option<usize>,
        is_move: bool,
    },
    /// `None`: all of them, here and in the next two.
    Close(Option<String>),
    Deallocate(Option<String>),
    Reset(Option<String>),
    /// `value`: `None` is the default.
    Set {
        name: String,
        value: Option<String>,
        is_local: bool,
    },
    Show(String),
    DiscardAll,
    Transaction(Control),
    /// There is nothing to do for it but to answer with this tag.
    Nothing(&'static str),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    Begin { is_read_only: bool },
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
}

/// The statements of a text, each with where it is.
pub fn read_all(text: &str) -> Result<Vec<(Range<usize>, Command)>> {
    let most = limits::POSTGRES_STATEMENTS_MAX;
    let places: Vec<_> = lexer::statements(text).take(most + 1).collect();
    if places.len() > most {
        let message = format!("a message has at most {most} statements: send them in several");
        return Err(Error::new(code::LIMIT_EXCEEDED, message));
    }
    let read = |at: Range<usize>| match read(&text[at.clone()]) {
        Ok(command) => Ok((at, command)),
        Err(error) => Err(error.behind(text[..at.start].chars().count())),
    };
    places.into_iter().map(read).collect()
}

fn unsupported(message: &str) -> Error {
    Error::new(code::NOT_SUPPORTED, message)
}

fn part(text: &str, at: Range<usize>) -> Sql {
    Sql { offset: text[..at.start].chars().count(), text: text[at].to_string() }
}

fn read(text: &str) -> Result<Command> {
    let mut tokens = Tokens::new(text);
    let Some(first) = tokens.next() else { return Ok(Command::Empty) };
    let (verb, tokens) = (first.text.to_ascii_uppercase(), &mut tokens);
    let command = match verb.as_str() {
        "BEGIN" | "START" | "COMMIT" | "END" | "ROLLBACK" | "ABORT" | "SAVEPOINT" | "RELEASE" => {
            Command::Transaction(control(&verb, tokens)?)
        }
        "SET" => set(tokens)?,
        "SHOW" => Command::Show(setting_name(tokens)?),
        "RESET" => Command::Reset(Some(setting_name(tokens)?).filter(|name| name != "all")),
        "DISCARD" if tokens.accept("all") => Command::DiscardAll,
        "DISCARD" if tokens.accept_any(&["plans", "sequences", "temp", "temporary"]) => {
            Command::Nothing("DISCARD")
        }
        "DEALLOCATE" => {
            tokens.accept("prepare");
            Command::Deallocate(name_or_all(tokens)?)
        }
        "CLOSE" => Command::Close(name_or_all(tokens)?),
        "DECLARE" => declare(text, tokens)?,
        "FETCH" | "MOVE" => fetch(tokens, verb == "MOVE")?,
        "COPY" => copy(text, tokens)?,
        // Pools send it before they lend a connection again.
        "UNLISTEN" if tokens.next().is_some() => Command::Nothing("UNLISTEN"),
        "LISTEN" | "NOTIFY" => {
            return Err(unsupported("there are no notifications: read a stream (docs/guides/kafka.md)"));
        }
        "CALL" => {
            return Err(unsupported(
                "procedures are called over HTTP or the Volt port: `tollgate call` does it",
            ));
        }
        "PREPARE" => return Err(unsupported("PREPARE is not supported: have the driver prepare statements")),
        _ if only_reads(text) => return Ok(Command::Query(part(text, 0..text.len()))),
        _ => {
            let object = tokens.find(|token| !token.is("unique")).filter(|token| token.kind == Kind::Word);
            let object = object.filter(|_| ["CREATE", "ALTER", "DROP"].contains(&verb.as_str()));
            let tag = object.map_or(verb.clone(), |object| format!("{verb} {}", object.text.to_uppercase()));
            return Ok(Command::Change { sql: part(text, 0..text.len()), tag });
        }
    };
    if tokens.peek().is_some() { Err(tokens.expected("the end of the statement")) } else { Ok(command) }
}

/// The first verb outside of the parentheses of a WITH says what a statement does.
fn only_reads(text: &str) -> bool {
    let mut tokens = Tokens::new(text);
    while tokens.accept("(") {}
    if !tokens.accept("with") {
        return tokens.accept_any(&["select", "values", "table", "explain"]);
    }
    while let Some(token) = tokens.next() {
        if token.is("select") || token.is("values") || token.is("(") && tokens.enclosed().is_err() {
            break;
        } else if ["insert", "upsert", "update", "delete"].iter().any(|verb| token.is(verb)) {
            return false;
        }
    }
    true
}

fn query(sql: Sql) -> Result<Sql> {
    if only_reads(&sql.text) { Ok(sql) } else { Err(unsupported("a cursor and COPY take a SELECT")) }
}

fn name(tokens: &mut Tokens<'_>) -> Result<String> {
    let mut name = tokens.value("a name")?;
    // PostgreSQL, too, cuts a name that is too long.
    name.truncate(name.floor_char_boundary(limits::POSTGRES_NAME_BYTES_MAX));
    Ok(name)
}

fn name_or_all(tokens: &mut Tokens<'_>) -> Result<Option<String>> {
    if tokens.accept("all") { Ok(None) } else { name(tokens).map(Some) }
}

fn control(verb: &str, tokens: &mut Tokens<'_>) -> Result<Control> {
    if verb != "SAVEPOINT" {
        tokens.accept_any(&["work", "transaction", "savepoint"]);
    }
    Ok(match verb {
        "BEGIN" | "START" => Control::Begin { is_read_only: modes(tokens)? == Some(true) },
        "COMMIT" | "END" => Control::Commit,
        "SAVEPOINT" => Control::Savepoint(name(tokens)?),
        "RELEASE" => Control::Release(name(tokens)?),
        _ if tokens.accept_any(&["to savepoint", "to"]) => Control::RollbackTo(name(tokens)?),
        _ => Control::Rollback,
    })
}

pub(crate) const NO_ISOLATION: &str = "each statement sees a moment of its own, so READ COMMITTED is the only \
    isolation level: ask for what has to agree in one statement, or in a procedure";

/// Reads the modes of a transaction. `Some(true)`: READ ONLY is among them.
fn modes(tokens: &mut Tokens<'_>) -> Result<Option<bool>> {
    let mut is_read_only = None;
    loop {
        if tokens.accept("isolation level") {
            if !tokens.accept_any(&["read committed", "read uncommitted"]) {
                return Err(unsupported(NO_ISOLATION));
            }
        } else if tokens.accept("read only") {
            is_read_only = Some(true);
        } else if tokens.accept("read write") {
            is_read_only = Some(false);
        } else if !tokens.accept_any(&[",", "deferrable", "not deferrable"]) {
            return Ok(is_read_only);
        }
    }
}

fn setting_name(tokens: &mut Tokens<'_>) -> Result<String> {
    let phrases = [
        ("time zone", "timezone"),
        ("transaction isolation level", "transaction_isolation"),
        ("session authorization", "session_authorization"),
        ("names", "client_encoding"),
        ("schema", "search_path"),
    ];
    if let Some((_, name)) = phrases.iter().find(|(words, _)| tokens.accept(words)) {
        return Ok(name.to_string());
    }
    let first = name(tokens)?;
    Ok(if tokens.accept(".") { format!("{first}.{}", name(tokens)?) } else { first })
}

fn set(tokens: &mut Tokens<'_>) -> Result<Command> {
    if tokens.accept("session characteristics as transaction") {
        let name = "default_transaction_read_only".to_string();
        let set = |is_on: bool| Command::Set { name, value: Some(is_on.to_string()), is_local: false };
        return Ok(modes(tokens)?.map_or(Command::Nothing("SET"), set));
    }
    if tokens.accept("transaction") {
        return modes(tokens).map(|_| Command::Nothing("SET"));
    }
    let is_local = tokens.accept("local");
    if !tokens.clone().accept("session authorization") {
        tokens.accept("session");
    }
    let name = setting_name(tokens)?;
    tokens.accept_any(&["=", "to"]);
    if tokens.accept_any(&["default", "local"]) {
        return Ok(Command::Set { name, value: None, is_local });
    }
    let mut value = String::new();
    for token in tokens {
        token.decode().map_err(|message| Error::new(code::SYNTAX, message))?;
        // The schemas of a path keep their quotes, as SHOW gives them back.
        let keeps_quotes = token.kind == Kind::QuotedName && name == "search_path";
        value += &if keeps_quotes { token.text.to_string() } else { token.value() };
        value += if token.is(",") { " " } else { "" };
    }
    Ok(Command::Set { name, value: Some(value), is_local })
}

const ONLY_FORWARD: &str = "a cursor goes forward only: FETCH NEXT, a count or ALL";

fn declare(text: &str, tokens: &mut Tokens<'_>) -> Result<Command> {
    let name = name(tokens)?;
    let is_binary = tokens.accept("binary");
    while tokens.accept_any(&["insensitive", "asensitive", "no scroll"]) {}
    if tokens.accept("scroll") {
        return Err(unsupported(ONLY_FORWARD));
    }
    tokens.expect("cursor")?;
    let is_held = tokens.accept("with hold");
    tokens.accept("without hold");
    tokens.expect("for")?;
    Ok(Command::Declare { name, query: query(part(text, tokens.rest()))?, is_binary, is_held })
}

fn fetch(tokens: &mut Tokens<'_>, is_move: bool) -> Result<Command> {
    if tokens.accept_any(&["prior", "first", "last", "absolute", "relative", "backward", "-", "forward -"]) {
        return Err(unsupported(ONLY_FORWARD));
    }
    tokens.accept_any(&["next", "forward"]);
    let count = tokens.peek().and_then(|token| token.text.parse().ok());
    let rows = if tokens.accept("all") { None } else { Some(count.unwrap_or(1)) };
    if count.is_some() {
        tokens.next();
    }
    tokens.accept_any(&["from", "in"]);
    Ok(Command::Fetch { name: name(tokens)?, rows, is_move })
}

fn copy(text: &str, tokens: &mut Tokens<'_>) -> Result<Command> {
    let query = if tokens.accept("(") {
        query(part(text, tokens.enclosed()?))?
    } else {
        let start = tokens.peek().map_or(0, |token| token.start);
        name(tokens)?;
        if tokens.accept(".") {
            name(tokens)?;
        }
        let table = &text[start..tokens.clone().rest().start];
        let columns = if tokens.accept("(") { &text[tokens.enclosed()?] } else { "*" };
        Sql { text: format!("SELECT {columns} FROM {table}"), offset: 0 }
    };
    if !tokens.accept("to stdout") {
        return Err(unsupported(
            "COPY goes TO STDOUT only: psql's \\copy writes a file, and `tollgate load` reads one",
        ));
    }
    tokens.accept("with");
    Ok(Command::Copy { query, options: copy_options(tokens)? })
}

/// Reads options in parentheses, and those of the older form without.
fn copy_options(tokens: &mut Tokens<'_>) -> Result<CopyOptions> {
    let mut options = CopyOptions::default();
    let value = |tokens: &mut Tokens<'_>| {
        tokens.accept("as");
        tokens.value("the option's value")
    };
    let character = |tokens: &mut Tokens<'_>| match *value(tokens)?.as_bytes() {
        [byte] if !b"\r\n".contains(&byte) => Ok(Some(byte)),
        _ => {
            Err(Error::new(code::INVALID_VALUE, "DELIMITER, QUOTE and ESCAPE are one byte, and no line end"))
        }
    };
    while tokens.peek().is_some() {
        if tokens.accept_any(&["(", ",", ")", "format"]) {
            continue;
        }
        match tokens.value("an option")?.as_str() {
            "text" => options.format = CopyFormat::Text,
            "csv" => options.format = CopyFormat::Csv,
            "binary" => options.format = CopyFormat::Binary,
            "header" => {
                options.has_header = !tokens.accept_any(&["false", "off", "0"]);
                tokens.accept_any(&["true", "on", "1"]);
            }
            "delimiter" => options.delimiter = character(tokens)?,
            "quote" => options.quote = character(tokens)?,
            "escape" => options.escape = character(tokens)?,
            "null" => options.null = Some(name_of_null(value(tokens)?)?),
            "force_quote" if tokens.accept("*") => options.quotes_all = true,
            "force" if tokens.accept("quote *") => options.quotes_all = true,
            "encoding" if crate::settings::is_utf8(&value(tokens)?) => {}
            other => {
                return Err(unsupported(&format!(
                    "COPY has no option {other:.40} of that kind; there are FORMAT (text, csv, binary), HEADER, \
                     DELIMITER, NULL, QUOTE, ESCAPE, FORCE_QUOTE * and ENCODING 'UTF8'"
                )));
            }
        }
    }
    Ok(options)
}

/// It is written for each NULL, so a long one would multiply an answer.
fn name_of_null(text: String) -> Result<String> {
    let most = limits::POSTGRES_NAME_BYTES_MAX;
    if text.len() > most {
        return Err(Error::new(code::INVALID_VALUE, format!("NULL of COPY has at most {most} bytes")));
    }
    Ok(text)
}
