//! Readers for the tap and station CSV files.

use super::survey::Survey;
use anyhow::{Context, Result, bail, ensure};
use csv::StringRecord;
use std::{collections::BTreeSet, io, path::Path};
use tollgate_cli_core::source::Source;
use tollgate_formats::csv::{ReadError, Records, skip_byte_order_mark};

/// Calls `visit` with each line's number and fields until it returns `false`. Returns the decompression error
/// if the file is truncated.
pub(super) fn for_each_line(
    path: &Path,
    mut visit: impl FnMut(u64, &StringRecord) -> Result<bool>,
) -> Result<Option<String>> {
    // Station names contain literal quotes.
    let mut records = open(path)?.without_quoting();
    loop {
        match records.next_record() {
            Ok(Some(record)) if visit(record.line, &record.fields)? => {}
            Ok(_) => return Ok(None),
            Err(ReadError::Io(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Ok(Some(error.to_string()));
            }
            Err(error) => bail!("{}: {error}", path.display()),
        }
    }
}

fn open(path: &Path) -> Result<Records<impl io::BufRead>> {
    let mut file = Source::open(path)?.skip_lines(0)?;
    skip_byte_order_mark(&mut file).with_context(|| format!("{} cannot be read", path.display()))?;
    Ok(Records::new(file, b','))
}

/// Scans the file for stations, routes and cards. Also returns the error message if the file is truncated.
pub fn survey(path: &Path) -> Result<(Survey, Option<String>)> {
    let mut survey = Survey::default();
    let truncation = for_each_line(path, |line, fields| {
        survey.add(line, fields)?;
        Ok(true)
    })?;
    Ok((survey, truncation))
}

/// Reads the station names from the first column, skipping the header.
pub fn station_names(path: &Path) -> Result<BTreeSet<String>> {
    let mut records = open(path)?;
    let mut names = BTreeSet::new();
    let mut next = || records.next_record().with_context(|| path.display().to_string());
    let _header = next()?;

    while let Some(record) = next()? {
        if let Some((0, reason)) = &record.malformed {
            bail!("{}, line {}: {reason}", path.display(), record.line);
        }
        if let Some(name) = record.fields.get(0).map(str::trim).filter(|name| !name.is_empty()) {
            names.insert(name.to_string());
        }
    }

    ensure!(!names.is_empty(), "{} contains no stations", path.display());

    let max = crate::replay::locations::NAMES_MAX;
    ensure!(names.len() <= max, "{} contains more than {max} stations", path.display());
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, write::GzEncoder};
    use std::io::Write;

    #[test]
    fn truncated_gzip_is_read_up_to_truncation() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("taps.csv.gz");
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        let text: String = (0..20_000).map(|number| format!("Sun,{number},x'\"y\n")).collect();
        encoder.write_all(text.as_bytes()).unwrap();

        let compressed = encoder.finish().unwrap();
        let lines = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            let mut lines = 0;
            let truncated = for_each_line(&path, |line, fields| {
                lines += 1;
                assert_eq!((line, &fields[0]), (lines, "Sun"));
                Ok(true)
            });

            (lines, truncated.unwrap().is_some())
        };
        assert_eq!(lines(&compressed), (20_000, false));

        let (read, truncated) = lines(&compressed[..compressed.len() / 2]);
        assert!(truncated && read > 1_000 && read < 20_000, "{read} lines");
    }

    #[test]
    fn reads_station_names() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("stations.csv");
        std::fs::write(&path, "Station,Zone\nAbbey Road,\"3\"\n\"Bank, City\",1\n").unwrap();

        let names = station_names(&path).unwrap();
        assert_eq!(names, ["Abbey Road", "Bank, City"].map(String::from).into());

        std::fs::write(&path, "Station,Zone\n").unwrap();
        assert!(station_names(&path).unwrap_err().to_string().contains("contains no stations"));
    }
}
