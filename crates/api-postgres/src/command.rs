//! Statement classification. Session commands such as SET, BEGIN and FETCH are parsed here. Other statements
//! are only classified as reads or writes and then passed to the SQL engine.

use crate::{
    copy::{CopyOptions, column_list},
    error::{Error, Result, code},
};
use std::ops::Range;
use tollgate_config::limits;
use tollgate_schema::lexer::{self, Cursor, Kind, Lexer, SyntaxError, Token};
use tollgate_sql::main_keyword;

pub(crate) type Tokens<'a> = Cursor<'a, Error, Lexer<'a>>;

impl SyntaxError for Error {
    fn at_token(token: Token<'_>, message: String) -> Error {
        Error { position: Some(token.start_character as usize + 1), ..Error::new(code::SYNTAX, message) }
    }
}

/// SQL text to pass to the engine.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Sql {
    pub(crate) text: String,
    /// Character offset of `text` in the original statement, used for error positions.
    pub(crate) offset: usize,
}

/// A classified statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Empty,
    Query(Sql),
    /// Any statement that is not known to be read-only. `tag` is its PostgreSQL command tag.
    Change {
        sql: Sql,
        tag: String,
    },
    Copy {
        query: Sql,
        options: CopyOptions,
    },
    /// COPY FROM STDIN. `table` is SQL text, and `columns` is empty if there is no column list.
    CopyFrom {
        table: String,
        columns: Vec<String>,
        options: CopyOptions,
    },
    Declare {
        name: String,
        query: Sql,
        is_binary: bool,
        is_held: bool,
    },
    /// FETCH, or MOVE, which skips the rows. `rows` is `None` for ALL.
    Fetch {
        name: String,
        rows: Option<usize>,
        is_move: bool,
    },
    /// CLOSE. `None` means ALL, as it does for `Deallocate` and `Reset`.
    Close(Option<String>),
    Deallocate(Option<String>),
    Reset(Option<String>),
    /// SET. `value` is `None` for DEFAULT.
    Set {
        name: String,
        value: Option<String>,
        is_local: bool,
    },
    Show(String),
    DiscardAll,
    Transaction(Control),
    /// A statement that has no effect and only returns this command tag.
    NoOp(&'static str),
}

/// A transaction control statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    Begin {
        is_read_only: bool,
    },
    /// SET TRANSACTION READ ONLY or READ WRITE.
    SetReadOnly(bool),
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
}

/// Splits `text` into statements and returns the byte range and classification of each.
///
/// # Errors
///
/// Fails if there are too many statements, or if a session command is malformed or unsupported.
pub fn read_all(text: &str) -> Result<Vec<(Range<usize>, Command)>> {
    let limit = limits::POSTGRES_STATEMENTS_MAX;
    let ranges: Vec<_> = lexer::statements(text).take(limit + 1).collect();
    if ranges.len() > limit {
        let message =
            format!("too many statements in one message (limit {limit}); split them across several messages");
        return Err(Error::new(code::LIMIT_EXCEEDED, message));
    }

    let read = |range: Range<usize>| match read(&text[range.clone()]) {
        Ok(command) => Ok((range, command)),
        Err(error) => Err(error.offset_by(text[..range.start].chars().count())),
    };
    ranges.into_iter().map(read).collect()
}

fn unsupported(message: &str) -> Error {
    Error::new(code::NOT_SUPPORTED, message)
}

fn sql_at(text: &str, range: Range<usize>) -> Sql {
    Sql { offset: text[..range.start].chars().count(), text: text[range].to_string() }
}

fn read(text: &str) -> Result<Command> {
    let mut tokens = Tokens::from_text(text);
    let Some(first) = tokens.rest.next() else { return Ok(Command::Empty) };
    let verb = main_keyword(text).unwrap_or(first).text.to_ascii_uppercase();
    let tokens = &mut tokens;

    let command = match verb.as_str() {
        "BEGIN" | "START" | "COMMIT" | "END" | "ROLLBACK" | "ABORT" | "SAVEPOINT" | "RELEASE" => {
            Command::Transaction(control(&verb, tokens)?)
        }
        "SET" => set(tokens)?,
        "SHOW" => Command::Show(setting_name(tokens)?),
        "RESET" => Command::Reset(Some(setting_name(tokens)?).filter(|name| name != "all")),
        "DISCARD" if tokens.accept("all") => Command::DiscardAll,
        "DISCARD" if tokens.accept_any(&["plans", "sequences", "temp", "temporary"]) => {
            Command::NoOp("DISCARD")
        }
        "DEALLOCATE" => {
            tokens.accept("prepare");
            Command::Deallocate(name_or_all(tokens)?)
        }
        "CLOSE" => Command::Close(name_or_all(tokens)?),
        "DECLARE" => declare(text, tokens)?,
        "FETCH" | "MOVE" => fetch(tokens, verb == "MOVE")?,
        "COPY" => copy(text, tokens)?,
        // Connection pools send UNLISTEN before they reuse a connection.
        "UNLISTEN" if tokens.take().kind != Kind::End => Command::NoOp("UNLISTEN"),
        "LISTEN" | "NOTIFY" => {
            return Err(unsupported(
                "LISTEN and NOTIFY are not supported; consume a stream instead (see docs/guides/kafka.md)",
            ));
        }
        "PREPARE" => {
            return Err(unsupported("PREPARE is not supported; use your driver's prepared statements"));
        }
        _ if is_query(text) => return Ok(Command::Query(sql_at(text, 0..text.len()))),
        _ => {
            let object = tokens.rest.find(|token| !token.is_any(&["unique", "or", "replace"]));
            let is_ddl = ["CREATE", "ALTER", "DROP"].contains(&verb.as_str());
            let tag = match object {
                Some(object) if is_ddl && object.kind == Kind::Word => {
                    format!("{verb} {}", object.text.to_uppercase())
                }
                _ => verb,
            };
            return Ok(Command::Change { sql: sql_at(text, 0..text.len()), tag });
        }
    };

    tokens.expect_end()?;
    Ok(command)
}

/// Returns whether the statement is read-only, based on its first keyword after any WITH clause.
fn is_query(text: &str) -> bool {
    main_keyword(text).is_some_and(|word| word.is_any(&["(", "select", "with", "values", "table", "explain"]))
}

fn query(sql: Sql) -> Result<Sql> {
    if is_query(&sql.text) {
        Ok(sql)
    } else {
        Err(unsupported("DECLARE CURSOR and COPY require a SELECT statement"))
    }
}

/// Consumes a name or an option value.
pub(crate) fn take_value(tokens: &mut Tokens<'_>, description: &str) -> Result<String> {
    match tokens.peek().kind {
        Kind::Word | Kind::QuotedName | Kind::String | Kind::Number => Ok(tokens.take().value()),
        _ => Err(tokens.expected(description)),
    }
}

/// Consumes tokens through the `)` that matches the `(` just read, and returns the byte range between them.
fn enclosed(tokens: &mut Tokens<'_>) -> Result<Range<usize>> {
    let start = tokens.rest.offset();
    let mut depth = 1;
    let close = tokens.rest.find(|token| {
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
        depth == 0
    });
    close.map(|close| start..close.start).ok_or_else(|| tokens.expected("`)`"))
}

fn name(tokens: &mut Tokens<'_>) -> Result<String> {
    let mut name = take_value(tokens, "a name")?;
    // Truncate long names, as PostgreSQL does.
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

pub(crate) const UNSUPPORTED_ISOLATION: &str = "only the READ COMMITTED isolation level is supported; for consistent reads, use a single statement or \
     a stored procedure";

/// Parses transaction modes. Returns `Some(true)` for READ ONLY, `Some(false)` for READ WRITE and `None` if
/// neither is given.
fn modes(tokens: &mut Tokens<'_>) -> Result<Option<bool>> {
    let mut is_read_only = None;
    loop {
        if tokens.accept("isolation level") {
            if !tokens.accept_any(&["read committed", "read uncommitted"]) {
                return Err(unsupported(UNSUPPORTED_ISOLATION));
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
        return Ok(modes(tokens)?.map_or(Command::NoOp("SET"), set));
    }

    if tokens.accept("transaction") {
        return Ok(match modes(tokens)? {
            Some(is_read_only) => Command::Transaction(Control::SetReadOnly(is_read_only)),
            None => Command::NoOp("SET"),
        });
    }

    let is_local = tokens.accept("local");
    if !tokens.is_next("session authorization") {
        tokens.accept("session");
    }

    let name = setting_name(tokens)?;
    tokens.accept_any(&["=", "to"]);
    if tokens.accept_any(&["default", "local"]) {
        return Ok(Command::Set { name, value: None, is_local });
    }

    if name == "timezone" && tokens.accept("interval") {
        let offset = take_value(tokens, "an offset such as '+02:00'")?;
        let is_hours = !offset.contains([':', '.']) && !tokens.is_next("hour to") && tokens.accept("hour");
        if offset.matches(':').count() == 1 {
            tokens.accept("hour to minute");
        }

        let value = format!("INTERVAL '{offset}{}'", if is_hours { " hours" } else { "" });
        return Ok(Command::Set { name, value: Some(value), is_local });
    }

    let mut value = String::new();
    for token in &mut tokens.rest {
        token.check::<Error>()?;
        // Schema names in `search_path` keep their quotes, because SHOW returns them quoted.
        let keeps_quotes = token.kind == Kind::QuotedName && name == "search_path";
        value += &if keeps_quotes { token.text.to_string() } else { token.value() };
        if token.is(",") {
            value.push(' ');
        }
    }

    Ok(Command::Set { name, value: Some(value), is_local })
}

const FORWARD_ONLY: &str = "cursor can only scan forward; use FETCH with NEXT, a row count or ALL";

fn declare(text: &str, tokens: &mut Tokens<'_>) -> Result<Command> {
    let name = name(tokens)?;
    let is_binary = tokens.accept("binary");
    while tokens.accept_any(&["insensitive", "asensitive", "no scroll"]) {}
    if tokens.accept("scroll") {
        return Err(unsupported(FORWARD_ONLY));
    }

    tokens.expect("cursor")?;
    let is_held = tokens.accept("with hold");
    tokens.accept("without hold");
    tokens.expect("for")?;

    let query = query(sql_at(text, tokens.rest.offset()..text.len()))?;
    tokens.rest.seek(text.len());
    Ok(Command::Declare { name, query, is_binary, is_held })
}

fn fetch(tokens: &mut Tokens<'_>, is_move: bool) -> Result<Command> {
    if tokens.accept_any(&["prior", "first", "last", "absolute", "relative", "backward", "-", "forward -"]) {
        return Err(unsupported(FORWARD_ONLY));
    }

    tokens.accept_any(&["next", "forward"]);
    let count = tokens.peek().text.parse().ok();
    let rows = if tokens.accept("all") { None } else { Some(count.unwrap_or(1)) };
    if count.is_some() {
        tokens.take();
    }

    tokens.accept_any(&["from", "in"]);
    Ok(Command::Fetch { name: name(tokens)?, rows, is_move })
}

fn copy(text: &str, tokens: &mut Tokens<'_>) -> Result<Command> {
    let query = if tokens.accept("(") {
        query(sql_at(text, enclosed(tokens)?))?
    } else {
        let start = tokens.peek().start;
        name(tokens)?;
        if tokens.accept(".") {
            name(tokens)?;
        }

        let table = &text[start..tokens.rest.offset()];
        let mut list = tokens.clone();
        let columns = if tokens.accept("(") { &text[enclosed(tokens)?] } else { "*" };
        if tokens.accept("from stdin") {
            let columns = if list.is_next("(") { column_list(&mut list)? } else { Vec::new() };
            let options = CopyOptions::parse(tokens, true)?;
            return Ok(Command::CopyFrom { table: table.to_string(), columns, options });
        }

        Sql { text: format!("SELECT {columns} FROM {table}"), offset: 0 }
    };

    if !tokens.accept("to stdout") {
        return Err(unsupported(
            "COPY supports only FROM STDIN and TO STDOUT; use psql's \\copy to read or write a file",
        ));
    }

    Ok(Command::Copy { query, options: CopyOptions::parse(tokens, false)? })
}
