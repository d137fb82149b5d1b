//! What each statement does in its session, and the simple protocol's text of several. It never knows: what a
//! query means.

use super::{
    Outcome, Portal, PortalState, Session,
    engine::Arguments,
    revoked_portal,
    rows::{self, Cursor},
    unknown_portal, unknown_statement,
};
use crate::{
    command::{self, Command, Control, Sql},
    error::{Error, Result, code},
    message::{Format, Formats},
    reply::Signal,
    settings::{self, SETTINGS},
};
use std::ops::Range;
use tollgate_config::limits;
use tollgate_services::sql::StatementResult;
use tollgate_sql::{Column, ResultSet, SqlType};

type Script = [(Range<usize>, Command)];

/// What PostgreSQL says of a statement that has changed so many rows.
fn change_tag(tag: &str, rows: u64) -> String {
    match tag {
        "INSERT" | "UPSERT" | "WITH" => format!("INSERT 0 {rows}"),
        "UPDATE" | "DELETE" => format!("{tag} {rows}"),
        "TRUNCATE" => "TRUNCATE TABLE".to_string(),
        _ => tag.to_string(),
    }
}

impl Session {
    pub(super) async fn query(&mut self, text: &str) -> Outcome {
        self.statements.remove("");
        self.portals.remove("");
        let script = command::read_all(text)?;
        if script.is_empty() {
            self.link.replies.signal(Signal::EmptyQuery);
        }
        if script.len() > 1 && script.iter().any(|(_, command)| matches!(command, Command::Change { .. })) {
            return self.write_together(text, &script).await;
        }
        for (at, command) in &script {
            let answer = self.carry_out(command, Arguments::default()).await;
            if let Some(cursor) =
                answer.map_err(|failure| failure.behind(text[..at.start].chars().count()))?
            {
                self.send_all(cursor).await?;
            }
        }
        Ok(())
    }

    async fn send_all(&mut self, mut cursor: Cursor) -> Outcome {
        let formats = cursor.formats.clone();
        rows::write_columns(&mut self.link.replies, &cursor.columns, &formats);
        cursor.send(&mut self.link, &mut self.message_memory, &formats, None).await
    }

    /// PostgreSQL runs the statements of one message as one transaction, and so does the engine with
    /// neighbouring writes. Here a BEGIN and its COMMIT can be kept, for both are known before anything is
    /// written.
    async fn write_together(&mut self, text: &str, script: &Script) -> Outcome {
        let (inner, is_block) = match script {
            [
                (_, Command::Transaction(Control::Begin { is_read_only: false })),
                inner @ ..,
                (_, Command::Transaction(Control::Commit)),
            ] => (inner, true),
            _ => (script, false),
        };
        self.transaction.check_usable()?;
        self.transaction.check_writable(&self.settings)?;
        // Whatever came behind the writes could fail when they are committed.
        let mut writes = inner.iter().skip_while(|(_, command)| matches!(command, Command::Query(_)));
        if !writes.all(|(_, command)| matches!(command, Command::Change { .. })) {
            let message = "nothing was run: a message that writes takes queries and then writes, with or without \
                BEGIN and COMMIT around them. Send the other statements by themselves";
            return Err(Error::new(code::NOT_SUPPORTED, message).into());
        }
        let (start, end) = (inner[0].0.start, inner[inner.len() - 1].0.end);
        let sql = Sql { text: text[start..end].to_string(), offset: text[..start].chars().count() };
        let mut answers = self.run_sql(&sql, Arguments::default()).await?.into_iter();
        if is_block {
            self.link.replies.complete("BEGIN");
        }
        // All statements of DDL have one answer together.
        for (_, command) in inner {
            if let Some(cursor) = self.answer(command, answers.next()) {
                self.send_all(cursor).await?;
            }
        }
        if is_block {
            self.link.replies.complete("COMMIT");
        }
        Ok(())
    }

    /// Tells the client of a change, or gives the rows that it is to get.
    fn answer(&mut self, command: &Command, answer: Option<StatementResult>) -> Option<Cursor> {
        let rows = match answer {
            Some(StatementResult::Rows { rows, memory, .. }) => {
                return Some(Cursor::new(rows, memory, "SELECT"));
            }
            Some(StatementResult::Change { rows, .. }) => rows,
            _ => 0,
        };
        let tag = if let Command::Change { tag, .. } = command { tag } else { "SELECT 0" };
        self.link.replies.complete(&change_tag(tag, rows));
        None
    }

    async fn select(&mut self, sql: &Sql, arguments: Arguments) -> Result<Cursor> {
        let unread = self.portals.values().map(|portal| match &portal.state {
            PortalState::Open(cursor) => cursor.unread_rows(),
            _ => 0,
        });
        let most = limits::POSTGRES_UNREAD_ROWS_MAX;
        if unread.sum::<usize>() > most {
            let message =
                format!("the cursors of this connection hold more than {most} rows: read or close them");
            return Err(Error::new(code::LIMIT_EXCEEDED, message));
        }
        match self.run_sql(sql, arguments).await?.pop() {
            Some(StatementResult::Rows { rows, memory, .. }) => Ok(Cursor::new(rows, memory, "SELECT")),
            _ => Err(Error::new(code::SYNTAX, "the statement gives no rows")),
        }
    }

    /// Gives the rows of a statement that has some for its portal; any other is answered here.
    pub(super) async fn carry_out(
        &mut self,
        command: &Command,
        arguments: Arguments,
    ) -> Outcome<Option<Cursor>> {
        if !matches!(command, Command::Transaction(_) | Command::Empty) {
            self.transaction.check_usable()?;
        }
        match command {
            Command::Empty => self.link.replies.signal(Signal::EmptyQuery),
            Command::Query(sql) => return Ok(Some(self.select(sql, arguments).await?)),
            Command::Change { sql, .. } => {
                self.transaction.check_writable(&self.settings)?;
                let answer = self.run_sql(sql, arguments).await?.pop();
                self.batch_writes += 1;
                return Ok(self.answer(command, answer));
            }
            Command::Copy { query, options } => {
                self.select(query, arguments)
                    .await?
                    .copy(&mut self.link, &mut self.message_memory, options)
                    .await?
            }
            Command::Declare { name, query, is_binary, is_held } => {
                if !is_held && !self.transaction.is_open() {
                    let message = "a cursor needs a transaction block, or WITH HOLD";
                    return Err(Error::new(code::NO_TRANSACTION, message).into());
                }
                self.check_portal(name, 0)?;
                let mut cursor = self.select(query, arguments).await?;
                cursor.formats = Formats(vec![if *is_binary { Format::Binary } else { Format::Text }]);
                let formats = cursor.formats.clone();
                let portal =
                    Portal { state: PortalState::Open(cursor), formats, bytes: 0, is_held: *is_held };
                self.portals.insert(name.clone(), portal);
                self.link.replies.complete("DECLARE CURSOR");
            }
            Command::Fetch { name, rows, is_move } => {
                let cursor = match self.portals.get_mut(name).map(|portal| &mut portal.state) {
                    Some(PortalState::Open(cursor)) => cursor,
                    Some(PortalState::Revoked) => return Err(revoked_portal(name).into()),
                    _ => return Err(unknown_portal(name).into()),
                };
                let part = cursor.fetch(*rows);
                if !is_move {
                    return Ok(Some(part));
                }
                self.link.replies.complete(&format!("MOVE {}", part.unread_rows()));
            }
            Command::Show(name) => {
                return Ok(Some(Cursor::new(
                    self.show(name)?,
                    self.context.memory_pool.reservation(),
                    "SHOW",
                )));
            }
            _ => {
                let tag = self.change_session(command)?;
                self.link.replies.complete(tag);
            }
        }
        Ok(None)
    }

    /// Carries out a statement that has nothing but its tag for an answer.
    fn change_session(&mut self, command: &Command) -> Result<&'static str> {
        Ok(match command {
            Command::Close(Some(name)) => {
                self.portals.remove(name).ok_or_else(|| unknown_portal(name))?;
                "CLOSE CURSOR"
            }
            Command::Close(None) => {
                self.portals.clear();
                "CLOSE CURSOR ALL"
            }
            Command::Deallocate(Some(name)) => {
                self.statements.remove(name).ok_or_else(|| unknown_statement(name))?;
                "DEALLOCATE"
            }
            Command::Deallocate(None) => {
                self.statements.retain(|name, _| name.is_empty());
                "DEALLOCATE ALL"
            }
            Command::Reset(Some(name)) => self.settings.set(name, None, false).map(|_| "RESET")?,
            Command::Reset(None) => {
                self.settings.reset_all();
                "RESET"
            }
            Command::Set { name, value, is_local } => {
                if let Some(warning) = self.settings.set(name, value.as_deref(), *is_local)? {
                    self.link.replies.warning(code::WARNING, &warning);
                }
                "SET"
            }
            Command::DiscardAll => {
                self.portals.clear();
                self.statements.clear();
                self.settings.reset_all();
                "DISCARD ALL"
            }
            Command::Transaction(control) => {
                let outcome = self.transaction.control(control, &mut self.settings)?;
                if !self.transaction.is_open() {
                    self.portals.retain(|_, portal| portal.is_held);
                }
                outcome.warning.into_iter().for_each(|(code, text)| self.link.replies.warning(code, text));
                outcome.tag
            }
            Command::Nothing(tag) => tag,
            _ => unreachable!("`carry_out` has the others"),
        })
    }

    fn show(&self, name: &str) -> Result<ResultSet> {
        let text = |name: &str| Column::new(name, SqlType::Text);
        if name == "all" {
            let rows =
                SETTINGS.iter().map(|setting| vec![setting.name.into(), self.settings.value(setting).into()]);
            return Ok(ResultSet { columns: vec![text("name"), text("setting")], rows: rows.collect() });
        }
        let setting = settings::find(name)?;
        Ok(ResultSet {
            columns: vec![text(setting.name)],
            rows: vec![vec![self.settings.value(setting).into()]],
        })
    }

    /// The columns of a statement that the session answers itself. One that will fail has none.
    pub(super) fn own_columns(&self, command: &Command) -> Option<Vec<Column>> {
        match command {
            Command::Show(name) => self.show(name).ok().map(|answer| answer.columns),
            Command::Fetch { name, is_move: false, .. } => match &self.portals.get(name)?.state {
                PortalState::Open(cursor) => Some(cursor.columns.clone()),
                _ => None,
            },
            _ => None,
        }
    }
}
