//! The shell: reads statements from a person at a terminal, and keeps them for the next time. It never knows:
//! what a statement means.

use super::{
    super::{output::shown, terminal::KeyMode},
    catalog,
    completion::Names,
    editor::{Editor, Event},
    session::Session,
};
use anyhow::Result;
use console::Term;
use std::{
    env, fs,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
};
use tollgate_schema::ddl;

/// The history keeps so many statements.
const HISTORY_MAX: usize = 1000;
/// So many completions are listed.
const CHOICES_MAX: usize = 100;

pub(super) fn converse(session: &mut Session) -> Result<()> {
    // Between two keys the terminal would else show what is pasted a second time.
    let _mode = KeyMode::enter();
    let (mut history, mut names, mut text) = (History::read(), Names::default(), String::new());
    session.is_timing = true;
    eprintln!("HELP lists the commands, Tab completes names, Ctrl-D ends.");
    while !session.has_ended {
        if std::mem::take(&mut session.has_new_schema) {
            // Whoever may not read the schema has keywords completed, and procedures.
            let catalog = session.connected(catalog::schema_of).unwrap_or_default();
            names = Names::new(&catalog, catalog::procedure_names(session).unwrap_or_default());
        }
        let prompt = if text.is_empty() { "sql> " } else { "...> " };
        match read_line(prompt, Editor::new(&history.entries, &names, &text))? {
            Event::Line(line) => text = format!("{text}{line}\n"),
            Event::End => break,
            _ => text.clear(),
        }
        match ddl::pieces(&text).last().map(|piece| piece.is_complete) {
            Some(false) => continue,
            Some(true) => {
                history.add(text.trim());
                session.has_failed = false;
                session.run(&text, None)?;
            }
            None => {}
        }
        text.clear();
    }
    Ok(())
}

/// Reads keys until one ends the line.
fn read_line(prompt: &str, mut editor: Editor<'_>) -> io::Result<Event> {
    let terminal = Term::stderr();
    loop {
        let columns = usize::from(terminal.size().1).saturating_sub(prompt.len());
        let (line, cursor) = editor.view(columns);
        terminal.write_str(&format!("\r{prompt}{line}\x1b[K\r\x1b[{}C", prompt.len() + cursor))?;
        match editor.press(&terminal.read_key_raw()?) {
            None => {}
            Some(Event::ClearScreen) => terminal.clear_screen()?,
            Some(Event::Choices(choices)) => {
                let more = if choices.len() > CHOICES_MAX { "  …" } else { "" };
                let choices = choices[..choices.len().min(CHOICES_MAX)].join("  ");
                terminal.write_line(&format!("\n{}{more}", shown(&choices)))?;
            }
            Some(Event::Line(line)) => {
                // All of it stays on the screen, also what was scrolled out of sight.
                let lines: Vec<_> = line.lines().map(shown).collect();
                terminal.write_line(&format!("\r\x1b[K{prompt}{}", lines.join("\n...> ")))?;
                return Ok(Event::Line(line));
            }
            Some(event) => return terminal.write_line("").map(|()| event),
        }
    }
}

/// Statements, the newest last; in the file each is a line of JSON. A shell works without the file, too.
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
        let kept = &lines[lines.len().saturating_sub(HISTORY_MAX)..];
        if let Some(path) = path.as_ref().filter(|_| lines.len() > 2 * HISTORY_MAX) {
            let _ = fs::write(path, kept.join("\n") + "\n");
        }
        History { entries: kept.iter().filter_map(|line| serde_json::from_str(line).ok()).collect(), path }
    }

    fn add(&mut self, text: &str) {
        if self.entries.last().is_some_and(|last| last == text) {
            return;
        }
        self.entries.push(text.to_string());
        // Statements may have personal values.
        let open = |path| fs::OpenOptions::new().create(true).append(true).mode(0o600).open(path).ok();
        if let Some(mut file) = self.path.as_ref().and_then(open) {
            let _ = file.write_all(format!("{}\n", serde_json::Value::from(text)).as_bytes());
        }
    }
}
