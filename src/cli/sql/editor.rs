//! One line that is being typed: keys in, the text and what to draw out. Pure: it never knows a terminal.

use super::completion::{Names, is_word_part};
use console::{Key, measure_text_width};

/// What a key leads to besides another line.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Event {
    Line(String),
    /// The statement is given up.
    Cancel,
    End,
    /// The word has several completions.
    Choices(Vec<String>),
    ClearScreen,
}

pub(super) struct Editor<'a> {
    history: &'a [String],
    names: &'a Names,
    /// The lines of the statement before this one.
    earlier: &'a str,
    line: Vec<char>,
    cursor: usize,
    /// The entry of the history that is shown, and what was typed before: only entries that begin so are.
    recall: Option<(usize, String)>,
}

impl<'a> Editor<'a> {
    pub(super) fn new(history: &'a [String], names: &'a Names, earlier: &'a str) -> Editor<'a> {
        Editor { history, names, earlier, line: Vec::new(), cursor: 0, recall: None }
    }

    pub(super) fn press(&mut self, key: &Key) -> Option<Event> {
        let recall = self.recall.take();
        match key {
            Key::Enter => return Some(Event::Line(self.line.iter().collect())),
            Key::CtrlC => return Some(Event::Cancel),
            Key::Char('\x04') if self.line.is_empty() => return Some(Event::End),
            Key::Char('\x0c') => return Some(Event::ClearScreen),
            Key::Tab => return self.complete(),
            Key::ArrowUp | Key::Char('\x10') => self.go_through_history(recall, true),
            Key::ArrowDown | Key::Char('\x0e') => self.go_through_history(recall, false),
            Key::ArrowLeft | Key::Char('\x02') => self.cursor = self.cursor.saturating_sub(1),
            Key::ArrowRight | Key::Char('\x06') => self.cursor = (self.cursor + 1).min(self.line.len()),
            Key::Home => self.cursor = 0,
            Key::End => self.cursor = self.line.len(),
            Key::Backspace => self.replace(self.cursor.saturating_sub(1), ""),
            Key::Del | Key::Char('\x04') if self.cursor < self.line.len() => {
                _ = self.line.remove(self.cursor)
            }
            Key::Char('\x15') => self.replace(0, ""),
            Key::Char('\x0b') => self.line.truncate(self.cursor),
            Key::Char('\x17') => {
                let end = self.start_of(self.cursor, char::is_whitespace);
                self.replace(self.start_of(end, |letter| !letter.is_whitespace()), "");
            }
            Key::Char(letter) if !letter.is_control() => {
                self.replace(self.cursor, letter.encode_utf8(&mut [0; 4]))
            }
            _ => {}
        }
        None
    }

    /// Where the run of such letters begins that ends there.
    fn start_of(&self, end: usize, is_such: impl Fn(char) -> bool) -> usize {
        self.line[..end].iter().rposition(|letter| !is_such(*letter)).map_or(0, |at| at + 1)
    }

    /// Puts a text in the place of all from `start` up to the cursor.
    fn replace(&mut self, start: usize, text: &str) {
        self.line.splice(start..self.cursor, text.chars());
        self.cursor = start + text.chars().count();
    }

    fn go_through_history(&mut self, recall: Option<(usize, String)>, is_back: bool) {
        let (shown, typed) = recall.unwrap_or_else(|| (self.history.len(), self.line.iter().collect()));
        let fits = |at: &usize| self.history[*at].to_lowercase().starts_with(&typed.to_lowercase());
        let next = match is_back {
            true => (0..shown).rfind(fits).unwrap_or(shown),
            false => (shown + 1..self.history.len()).find(fits).unwrap_or(self.history.len()),
        };
        self.line = self.history.get(next).unwrap_or(&typed).chars().collect();
        (self.cursor, self.recall) = (self.line.len(), Some((next, typed)));
    }

    fn complete(&mut self) -> Option<Event> {
        // A pasted statement may be indented by tabs.
        if self.line[..self.cursor].iter().all(|letter| letter.is_whitespace()) {
            self.replace(self.cursor, "  ");
            return None;
        }
        let start = self.start_of(self.cursor, is_word_part);
        let [before, word, after] =
            [&self.line[..start], &self.line[start..self.cursor], &self.line[self.cursor..]]
                .map(String::from_iter);
        let found = self.names.candidates(&format!("{}{before}", self.earlier), &word, &after);
        let first = found.first()?;
        let is_common = |(at, letter): &(usize, char)| {
            found
                .iter()
                .all(|other| other.chars().nth(*at).is_some_and(|known| known.eq_ignore_ascii_case(letter)))
        };
        let common: String =
            first.chars().enumerate().take_while(is_common).map(|(_, letter)| letter).collect();
        match found.len() {
            1 if after.is_empty() => self.replace(start, &format!("{first} ")),
            1 => self.replace(start, first),
            _ if common.len() > word.len() => self.replace(start, &common),
            _ => return Some(Event::Choices(found)),
        }
        None
    }

    /// As much of the line as fits into so many columns with the cursor among them, and the cursor's column.
    pub(super) fn view(&self, columns: usize) -> (String, usize) {
        let shown = |letter: &char| if letter.is_control() { '↵' } else { *letter };
        let width = |letter: &char| measure_text_width(shown(letter).encode_utf8(&mut [0; 4]));
        let fitting = |letters: &mut dyn Iterator<Item = &char>| {
            let mut used = 0;
            letters
                .take_while(|letter| {
                    used += width(letter);
                    used < columns
                })
                .count()
        };
        let start = self.cursor - fitting(&mut self.line[..self.cursor].iter().rev());
        let end = start + fitting(&mut self.line[start..].iter());
        (
            self.line[start..end].iter().map(shown).collect(),
            self.line[start..self.cursor].iter().map(width).sum(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `<`, `^` and `!` are the arrows left, up and down. The view afterwards, with `|` for the cursor.
    fn typed(keys: &str, columns: usize) -> (String, Option<Event>) {
        let (history, names) =
            (["select 1;", "show tables", "select\n2;"].map(String::from), Names::default());
        let (mut editor, mut event) = (Editor::new(&history, &names, ""), None);
        for letter in keys.chars() {
            event = editor.press(&match letter {
                '<' => Key::ArrowLeft,
                '^' => Key::ArrowUp,
                '!' => Key::ArrowDown,
                '\t' => Key::Tab,
                '\n' => Key::Enter,
                '\x7f' => Key::Backspace,
                other => Key::Char(other),
            });
        }
        let (text, cursor) = editor.view(columns);
        let (before, after): (String, String) =
            (text.chars().take(cursor).collect(), text.chars().skip(cursor).collect());
        (format!("{before}|{after}"), event)
    }

    #[test]
    fn keys_edit_recall_and_complete() {
        for (keys, expected) in [
            ("abé<<x\x7fy", "ay|bé"),
            ("one two  \x17", "one |"),
            ("one two<<\x0b<\x15", "|t"),
            ("^", "select↵2;|"),
            ("^^^^!", "show tables|"),
            ("se^^", "select 1;|"),
            ("se^!", "se|"),
            ("sho\tvi\t", "show views |"),
            ("ex\t", "ex|"),
            ("up\t", "up|"),
            ("des\t", "describe |"),
        ] {
            assert_eq!(typed(keys, 40).0, expected, "{keys:?}");
        }
        assert_eq!(typed("up\t", 40).1, Some(Event::Choices(vec!["update".into(), "upsert".into()])));
        assert_eq!(typed("^\n", 40).1, Some(Event::Line("select\n2;".into())));
        assert_eq!([typed("\x04", 9).1, typed("a<\x04", 9).1], [Some(Event::End), None]);
        assert_eq!([typed("abcdefgh", 5).0, typed("abcdefgh<<<<<<<", 5).0], ["efgh|", "a|bcd"]);
    }
}
