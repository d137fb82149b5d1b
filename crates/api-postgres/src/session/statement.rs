//! Executes commands in a session, including multi-statement strings of the simple query protocol.

use super::{
    Outcome, Portal, PortalState, Session,
    batch::{as_call, as_plain_insert, not_atomic},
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
    transaction::interactive_write,
};
use std::ops::Range;
use tollgate_config::limits;
use tollgate_services::sql::StatementResult;
use tollgate_sql::{Column, ResultSet, SqlType};

type Script = [(Range<usize>, Command)];

/// Returns PostgreSQL's command tag for a statement that affected `rows` rows.
pub(super) fn change_tag(tag: &str, rows: u64) -> String {
    match tag {
        "INSERT" | "UPSERT" => format!("INSERT 0 {rows}"),
        "UPDATE" | "DELETE" => format!("{tag} {rows}"),
        "TRUNCATE" => "TRUNCATE TABLE".to_string(),
        _ => tag.to_string(),
    }
}

impl Session {
    /// Checks that a statement may commit immediately.
    pub(super) fn check_writable(&self) -> Result<()> {
        self.transaction.check_read_write(&self.settings)?;
        if self.transaction.is_open() {
            return Err(interactive_write());
        }
        if self.has_committed {
            return Err(not_atomic());
        }
        Ok(())
    }

    pub(super) async fn query(&mut self, text: &str) -> Outcome {
        if self.batch.is_some() && !self.has_buffered_inserts() {
            return Err(Error::new(
                code::NOT_SUPPORTED,
                "end a batch with Sync before you send a simple query",
            )
            .into());
        }

        self.statements.remove("");
        self.portals.remove("");
        let script = command::read_all(text)?;
        if script.is_empty() {
            self.link.replies.signal(Signal::EmptyQuery);
        }

        match &script[..] {
            [(_, command)] if self.transaction.is_open() && as_plain_insert(command).is_some() => {
                return self.buffer_insert(text).await;
            }
            [(_, Command::Transaction(control @ (Control::Commit | Control::Rollback)))]
                if self.batch.is_some() =>
            {
                self.end_batch(control).await?;
            }
            [] | [(_, Command::Deallocate(_))] => {}
            _ if self.batch.is_some() => return Err(interactive_write().into()),
            _ => {}
        }

        let is_alone = script.len() == 1;
        let calls_may_write = match &script[..] {
            [(_, Command::Transaction(Control::Begin { is_read_only })), rest @ ..] => {
                !is_read_only && matches!(rest, [_, (_, Command::Transaction(Control::Commit))])
            }
            _ => true,
        };
        let writes = |command: &Command| {
            if as_call(command).is_some() {
                return calls_may_write && self.check_writable().is_ok();
            }
            matches!(command, Command::Change { .. })
                || !is_alone && matches!(command, Command::CopyFrom { .. })
        };
        if script.iter().any(|(_, command)| writes(command)) {
            return self.run_write_batch(text, &script).await;
        }

        for (range, command) in &script {
            let result = match as_call(command) {
                Some(sql) => self.send_read_only_call(command, sql).await.map(|()| None),
                None => self.run_command(command, Arguments::default()).await,
            };

            if let Some(cursor) =
                result.map_err(|failure| failure.offset_by(text[..range.start].chars().count()))?
            {
                self.send_all(cursor).await?;
            }
        }

        if let Some(copy) = &mut self.copy_in {
            copy.is_simple = true;
        }
        Ok(())
    }

    /// Runs a CALL that must not write, and sends all of its result sets.
    async fn send_read_only_call(&mut self, command: &Command, sql: &Sql) -> Outcome {
        let Some(results) = self.call_read_only(sql, Arguments::default()).await? else {
            self.check_writable()?;
            return Err(not_atomic().into());
        };

        if results.is_empty() {
            self.link.replies.complete("CALL");
        }

        for result in results {
            if let Some(cursor) = self.handle_result(command, Some(result)) {
                self.send_all(cursor).await?;
            }
        }

        Ok(())
    }

    async fn send_all(&mut self, mut cursor: Cursor) -> Outcome {
        let formats = cursor.formats.clone();
        rows::write_columns(&mut self.link.replies, &cursor.columns, &formats);
        cursor
            .send(&mut self.link, &mut self.message_memory, &formats, None, &self.settings.time_zone())
            .await
    }

    /// Runs a message that contains writes.
    ///
    /// PostgreSQL runs such a message as one transaction, and the engine does the same for consecutive
    /// writes. An enclosing BEGIN and COMMIT are allowed, because the whole transaction is known up front.
    async fn run_write_batch(&mut self, text: &str, script: &Script) -> Outcome {
        let (inner, is_block) = match script {
            [
                (_, Command::Transaction(Control::Begin { is_read_only: false })),
                inner @ ..,
                (_, Command::Transaction(Control::Commit)),
            ] => (inner, true),
            _ => (script, false),
        };

        self.transaction.check_usable()?;
        self.check_writable()?;

        // Writes must come last, because a later statement could fail after they have committed.
        let mut writes = inner.iter().skip_while(|(_, command)| matches!(command, Command::Query(_)));
        if !writes.all(|(_, command)| matches!(command, Command::Change { .. })) {
            let message = "no statements were run: a multi-statement message with writes may contain only queries \
                 followed by writes, optionally enclosed in BEGIN and COMMIT; send other statements \
                 separately";
            return Err(Error::new(code::NOT_SUPPORTED, message).into());
        }

        let start = inner[0].0.start;
        let end = inner[inner.len() - 1].0.end;
        let sql = Sql { text: text[start..end].to_string(), offset: text[..start].chars().count() };
        let mut results = self.run_sql(&sql, Arguments::default()).await?.into_iter();
        self.has_committed = true;
        if is_block {
            self.link.replies.complete("BEGIN");
        }

        // A group of DDL statements produces a single result, and a CALL may produce several.
        for (_, command) in inner.iter().cycle().take(inner.len().max(results.len())) {
            if let Some(cursor) = self.handle_result(command, results.next()) {
                self.send_all(cursor).await?;
            }
        }

        if is_block {
            self.link.replies.complete("COMMIT");
        }

        Ok(())
    }

    /// Returns a cursor if the result has rows. Otherwise sends the command tag.
    pub(super) fn handle_result(
        &mut self,
        command: &Command,
        result: Option<StatementResult>,
    ) -> Option<Cursor> {
        let rows = match result {
            Some(StatementResult::Rows { rows, memory, .. }) => {
                let tags = ["INSERT 0", "UPDATE", "DELETE", "CALL"];
                let is_match =
                    |known: &&str| matches!(command, Command::Change { tag, .. } if known.starts_with(tag));
                return Some(Cursor::new(rows, memory, tags.into_iter().find(is_match).unwrap_or("SELECT")));
            }
            Some(StatementResult::Change { rows, .. }) => rows,
            Some(StatementResult::SchemaChange { warnings }) => {
                for warning in &warnings {
                    self.link.replies.warning(code::WARNING, warning);
                }
                0
            }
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
        let limit = limits::POSTGRES_UNREAD_ROWS_MAX;
        if unread.sum::<usize>() > limit {
            let message = format!(
                "open cursors on this connection hold more than {limit} unread rows; fetch or close them"
            );
            return Err(Error::new(code::LIMIT_EXCEEDED, message));
        }

        match self.run_sql(sql, arguments).await?.pop() {
            Some(StatementResult::Rows { rows, memory, .. }) => Ok(Cursor::new(rows, memory, "SELECT")),
            _ => Err(Error::new(code::SYNTAX, "statement does not return rows")),
        }
    }

    /// Executes a command. Returns a cursor if it produces rows, and otherwise writes the response itself.
    pub(super) async fn run_command(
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
            Command::Change { .. } => unreachable!("writes run as batches"),
            Command::CopyFrom { table, columns, options } => self.begin_copy(table, columns, options).await?,
            Command::Copy { query, options } => {
                self.select(query, arguments)
                    .await?
                    .copy(&mut self.link, &mut self.message_memory, options, &self.settings.time_zone())
                    .await?
            }
            Command::Declare { name, query, is_binary, is_held } => {
                if !is_held && !self.transaction.is_open() {
                    let message = "DECLARE CURSOR requires a transaction block or WITH HOLD";
                    return Err(Error::new(code::NO_TRANSACTION, message).into());
                }

                self.reserve_portal(name, 0)?;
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
                let tag = self.run_session_command(command)?;
                self.link.replies.complete(tag);
            }
        }

        Ok(None)
    }

    /// Executes a command that only affects session state, and returns its command tag.
    fn run_session_command(&mut self, command: &Command) -> Result<&'static str> {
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
            Command::Reset(Some(name)) => {
                self.settings.set(name, None, false)?;
                "RESET"
            }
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

                if let Some((code, text)) = outcome.warning {
                    self.link.replies.warning(code, text);
                }

                outcome.tag
            }
            Command::NoOp(tag) => tag,
            _ => unreachable!("`run_command` handles all other commands"),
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

    /// Returns the result columns of SHOW or FETCH. Returns `None` for other commands, and if the setting is
    /// unknown or the cursor is not open.
    pub(super) fn session_command_columns(&self, command: &Command) -> Option<Vec<Column>> {
        match command {
            Command::Show(name) => self.show(name).ok().map(|result| result.columns),
            Command::Fetch { name, is_move: false, .. } => match &self.portals.get(name)?.state {
                PortalState::Open(cursor) => Some(cursor.columns.clone()),
                _ => None,
            },
            _ => None,
        }
    }
}
