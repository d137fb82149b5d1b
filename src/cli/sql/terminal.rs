//! The interactive SQL shell, with line editing and persistent history.

use super::{
    catalog,
    completion::{Names, is_word_part},
    session::Session,
};
use anyhow::Result;
use rustyline::{
    Behavior, CompletionType, Config, Context, Editor, Helper, completion::Completer, error::ReadlineError,
    highlight::Highlighter, hint::Hinter, history::MemHistory, validate::Validator,
};
use std::{env, fs, io::Write, os::unix::fs::OpenOptionsExt, path::PathBuf};
use tollgate_schema::ddl;
use tollgate_sys::stop::Interrupts;

/// Maximum number of statements in the history.
const HISTORY_MAX: usize = 1000;

/// Reads and executes statements until EXIT or end of input.
pub(super) fn run_shell(session: &mut Session) -> Result<()> {
    let mut history = History::read();
    let mut editor = line_editor(&history)?;
    session.is_timing = true;
    session.interrupts = Some(Interrupts::catch()?);
    eprintln!("HELP lists the commands, Tab completes names, Ctrl-D exits.");

    while !session.has_ended {
        if let Some(interrupts) = &session.interrupts {
            interrupts.reset();
        }

        let draft = editor.helper_mut().expect("the editor has a helper");
        if std::mem::take(&mut session.has_new_schema) {
            // Users who cannot read the schema still get keyword and procedure completion.
            let catalog = session.with_connection(catalog::fetch_schema).unwrap_or_default();
            draft.names = Names::new(&catalog, catalog::procedure_names(session).unwrap_or_default());
        }

        let prompt = if draft.lines.is_empty() { "sql> " } else { "...> " };
        let line = editor.readline(prompt);
        let lines = &mut editor.helper_mut().expect("the editor has a helper").lines;
        match line {
            Ok(line) => lines.extend([&line, "\n"]),
            Err(ReadlineError::Interrupted) => lines.clear(),
            Err(ReadlineError::Eof) => break,
            Err(error) => return Err(error.into()),
        }

        match ddl::pieces(lines).last().map(|piece| piece.is_complete) {
            Some(false) => {}
            Some(true) => {
                let text = std::mem::take(lines);
                history.add(text.trim());
                editor.add_history_entry(text.trim())?;
                session.has_failed = false;
                session.run(&text, None)?;
            }
            None => lines.clear(),
        }
    }

    Ok(())
}

fn line_editor(history: &History) -> Result<Editor<Draft, MemHistory>> {
    // Use the terminal directly, because standard output may be redirected to a file.
    let config = Config::builder().behavior(Behavior::PreferTerm).completion_type(CompletionType::List);
    let config = config.max_history_size(HISTORY_MAX)?.build();
    let mut editor = Editor::with_history(config.clone(), MemHistory::with_config(&config))?;
    editor.set_helper(Some(Draft::default()));

    for entry in &history.entries {
        editor.add_history_entry(entry)?;
    }

    Ok(editor)
}

/// The statement that is being typed.
#[derive(Default)]
struct Draft {
    /// The lines entered before the current one.
    lines: String,
    names: Names,
}

impl Completer for Draft {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        cursor: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let (typed, after) = line.split_at(cursor);
        // A pasted statement may be indented by tabs.
        if typed.trim().is_empty() {
            return Ok((cursor, vec!["  ".to_string()]));
        }

        let (before, word) = typed.split_at(typed.trim_end_matches(is_word_part).len());
        let mut found = self.names.candidates(&format!("{}{before}", self.lines), word, after);
        if after.is_empty()
            && let [only] = &mut found[..]
        {
            only.push(' ');
        }

        Ok((before.len(), found))
    }
}

impl Hinter for Draft {
    type Hint = String;
}

impl Highlighter for Draft {}

impl Validator for Draft {}

impl Helper for Draft {}

/// The statement history, oldest first. It is stored as one JSON string per line, and I/O errors are ignored.
struct History {
    path: Option<PathBuf>,
    entries: Vec<String>,
}

impl History {
    fn read() -> History {
        let in_home = || env::home_dir().map(|home| home.join(".tollgate_history"));
        let path = env::var_os("TOLLGATE_HISTORY_FILE").map(PathBuf::from).or_else(in_home);
        let text = path.as_ref().and_then(|path| fs::read_to_string(path).ok()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let recent = &lines[lines.len().saturating_sub(HISTORY_MAX)..];
        if let Some(path) = &path
            && lines.len() > 2 * HISTORY_MAX
        {
            let _ = fs::write(path, recent.join("\n") + "\n");
        }

        History { entries: recent.iter().filter_map(|line| serde_json::from_str(line).ok()).collect(), path }
    }

    fn add(&mut self, text: &str) {
        if self.entries.last().is_some_and(|last| last == text) {
            return;
        }

        self.entries.push(text.to_string());
        // Keep the file private, because statements can contain personal data.
        let open = |path| fs::OpenOptions::new().create(true).append(true).mode(0o600).open(path).ok();
        if let Some(mut file) = self.path.as_ref().and_then(open) {
            let _ = file.write_all(format!("{}\n", serde_json::Value::from(text)).as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completion_uses_previous_lines() {
        let complete = |lines: &str, line: &str, cursor| {
            let draft = Draft { lines: lines.to_string(), ..Draft::default() };
            draft.complete(line, cursor, &Context::new(&MemHistory::new())).unwrap()
        };
        assert_eq!(complete("show\n", " vi", 3), (1, vec!["views ".to_string()]));
        assert_eq!(complete("", "up é", 2), (0, vec!["update".to_string(), "upsert".to_string()]));
        assert_eq!(complete("select\n", "", 0), (0, vec!["  ".to_string()]));
    }
}
