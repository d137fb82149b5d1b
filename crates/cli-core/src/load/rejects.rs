//! The rejects file: a CSV file with the line number, error and original fields of each failed row. It is
//! created on the first failure.

use crate::output::grouped;
use anyhow::{Context, Result};
use csv::StringRecord;
use std::{
    fs::File,
    path::{Path, PathBuf},
};

/// A writer for the rejects file that also counts failures by reason.
pub struct Rejects {
    path: PathBuf,
    writer: Option<csv::Writer<File>>,
    /// The first error from writing the file.
    write_error: Option<anyhow::Error>,
    pub count: u64,
    reasons: Vec<Reason>,
}

/// A distinct failure reason.
struct Reason {
    text: String,
    /// The first line that failed for this reason.
    line: u64,
    count: u64,
}

/// Maximum distinct reasons in the summary. The rejects file contains all of them.
const REASONS_MAX: usize = 10;

/// Returns the default rejects path: the input's file name plus `.rejects.csv`, in the current directory.
pub fn default_path(file: &Path) -> PathBuf {
    let name =
        file.file_name().filter(|name| *name != "-").map_or("stdin".into(), |name| name.to_string_lossy());
    PathBuf::from(format!("{name}.rejects.csv"))
}

impl Rejects {
    pub fn new(path: PathBuf) -> Rejects {
        Rejects { path, writer: None, write_error: None, count: 0, reasons: Vec::new() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns one summary line per distinct reason, in file order.
    pub fn reasons(&self) -> Vec<String> {
        let mut reasons: Vec<&Reason> = self.reasons.iter().collect();
        reasons.sort_by_key(|reason| reason.line);

        let text = |reason: &Reason| match reason.count {
            1 => format!("line {}: {}", reason.line, reason.text),
            count => format!("line {} and {} more: {}", reason.line, grouped(count - 1), reason.text),
        };
        let listed: u64 = reasons.iter().map(|reason| reason.count).sum();
        let others =
            (listed < self.count).then(|| format!("{} for other reasons", grouped(self.count - listed)));

        reasons.into_iter().map(text).chain(others).collect()
    }

    pub fn add(&mut self, line: u64, reason: &str, record: &StringRecord) {
        self.count += 1;
        if let Some(known) = self.reasons.iter_mut().find(|known| known.text == reason) {
            known.count += 1;
            known.line = known.line.min(line);
        } else if self.reasons.len() < REASONS_MAX {
            self.reasons.push(Reason { text: reason.to_string(), line, count: 1 });
        }

        if self.write_error.is_none()
            && let Err(error) = self.write(line, reason, record)
        {
            self.write_error = Some(error);
        }
    }

    fn write(&mut self, line: u64, reason: &str, record: &StringRecord) -> Result<()> {
        let writer = match &mut self.writer {
            Some(writer) => writer,
            None => {
                let file = File::create(&self.path)
                    .with_context(|| format!("cannot create {}", self.path.display()))?;
                self.writer.insert(csv::WriterBuilder::new().flexible(true).from_writer(file))
            }
        };

        let line = line.to_string();
        writer.write_record([line.as_str(), reason].into_iter().chain(record.iter()))?;
        Ok(())
    }

    /// Flushes the file. Fails if any rejected row could not be written.
    pub fn finish(&mut self) -> Result<()> {
        if let Some(error) = self.write_error.take() {
            return Err(error);
        }
        if let Some(writer) = &mut self.writer {
            writer.flush().with_context(|| format!("{} could not be written", self.path.display()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_line_reason_and_fields() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("r.csv");
        let mut rejects = Rejects::new(path.clone());
        rejects.finish().unwrap();
        assert!(!path.exists(), "the file should not exist without failures");

        rejects.add(3, "bad, very", &StringRecord::from(vec!["a\"b", "c"]));
        rejects.add(9, "bad, very", &StringRecord::from(vec!["d"]));
        rejects.finish().unwrap();
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            "3,\"bad, very\",\"a\"\"b\",c\n9,\"bad, very\",d\n"
        );

        rejects.add(1, "worse", &StringRecord::new());
        assert_eq!(rejects.reasons(), ["line 1: worse", "line 3 and 1 more: bad, very"]);

        for line in 0..20 {
            rejects.add(line + 10, &line.to_string(), &StringRecord::new());
        }

        assert_eq!(rejects.reasons().last().unwrap(), "12 for other reasons");
    }

    #[test]
    fn finish_reports_file_creation_error() {
        let mut rejects = Rejects::new("/no/such/place/r.csv".into());
        rejects.add(1, "bad", &StringRecord::new());
        assert!(rejects.finish().unwrap_err().to_string().contains("/no/such/place/r.csv"));
    }

    #[test]
    fn default_path_derives_from_input_name() {
        assert_eq!(default_path(Path::new("/data/cards.csv")), Path::new("cards.csv.rejects.csv"));
        assert_eq!(default_path(Path::new("-")), Path::new("stdin.rejects.csv"));
    }
}
