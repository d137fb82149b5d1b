//! Tests of the detection of a file's layout, and that reading it in parts gives the same rows.

use crate::csv::{Chunk, CsvFile, FileFormat, FileSample, Record, Separator};
use flate2::{Compression, write::GzEncoder};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::io::Write;

fn describe(row: &Record, columns: usize) -> String {
    let fields = Vec::from_iter(&row.fields).join("|");
    format!("{}: {}", row.line, row.problem(columns).unwrap_or(fields))
}

/// Returns the header and the rows, or an error in place of the rest.
fn read(data: &[u8], format: &FileFormat) -> Vec<String> {
    let mut file = match CsvFile::open(data, format) {
        Ok(file) => file,
        Err(error) => return vec![error.to_string()],
    };

    let mut lines = vec![file.headers.join("|")];
    let mut row = Record::default();
    loop {
        match file.read_into(&mut row) {
            Ok(true) => lines.push(describe(&row, file.headers.len())),
            Ok(false) => return lines,
            Err(error) => return [lines, vec![error.to_string()]].concat(),
        }
    }
}

#[track_caller]
fn check(text: &str, expected: &[&str]) {
    assert_eq!(read(text.as_bytes(), &FileFormat::default()), expected, "{text:?}");
}

#[test]
fn separator_is_detected_despite_others_in_the_values() {
    check("\u{feff}at, sum\n1,2", &["at|sum", "2: 1|2"]);
    check("a;b\n1,5;2,5\n3,5;4,5\nTotal", &["a|b", "2: 1,5|2,5", "3: 3,5|4,5", "4: 1 fields, 2 expected"]);
    check("id,tags\n1,a|b|c|d\n2,a|b|c|d", &["id|tags", "2: 1|a|b|c|d", "3: 2|a|b|c|d"]);
    check("at\n2026-01-01 10:00\n2026-01-02 10:00", &["at", "2: 2026-01-01 10:00", "3: 2026-01-02 10:00"]);
    check(" id  sum\n  7  1.5", &["id|sum", "2: 7|1.5"]);
}

#[test]
fn lines_before_the_header_are_skipped() {
    check("sep=;\na;b\n1;2", &["a|b", "3: 1|2"]);
    check(
        "Statement,,\nOwner: Ann,,\n,,\na,b,c\n1,2,3\n4,5,6\n7,8,9\n,,",
        &["a|b|c", "5: 1|2|3", "6: 4|5|6", "7: 7|8|9"],
    );
    check("Owner;Ann\r\nBalance;1,50\r\n\r\na;b;c;d\r\n1;2;3;4", &["a|b|c|d", "5: 1|2|3|4"]);
    check(",sum\n0,5", &["|sum", "2: 0|5"]);
    check("a,b\n1,2,3\n4,5,6", &["a|b", "2: 3 fields, 2 expected", "3: 3 fields, 2 expected"]);
}

#[test]
fn first_row_is_data_unless_it_has_names() {
    check(
        "18.09.2017;Shop;-3,50\n19.09.2017;Bar;4",
        &["column_1|column_2|column_3", "1: 18.09.2017|Shop|-3,50", "2: 19.09.2017|Bar|4"],
    );
    check("id,2019\n1,2", &["id|2019", "2: 1|2"]);
    check("0,1,2\n5,6,7", &["0|1|2", "2: 5|6|7"]);
    check("a,b", &["a|b"]);
    check("", &["the file is empty; expected a header and at least one row"]);
}

#[test]
fn separators_end_rows_only_if_most_rows_have_them() {
    check("a,b\n1,2,\n3,,\n4,5\n6,7,8", &["a|b", "2: 1|2", "3: 3|", "4: 4|5", "5: 3 fields, 2 expected"]);
    check("a,b,\n1,2\n3,4\n5,6", &["a|b", "2: 1|2", "3: 3|4", "4: 5|6"]);
    check("a,b\n1,2\n3,4\n1,000,", &["a|b", "2: 1|2", "3: 3|4", "4: 3 fields, 2 expected"]);
}

#[test]
fn stray_quotes_do_not_hide_rows() {
    let format = FileFormat::default();
    for newline in ["\n", "\r\n", "\r"] {
        for (rows, last) in [
            ("2,\",x,5 3,b,x,5 4,\",x,5", 5),
            ("2,\"Joe,x,5 3,55\",x,5", 4),
            ("2,\"Joe,x,5  3,b,x,5 4,b,55\",5", 6),
            ("2,b,\"x,5 3,b,x,5 4,55\",x,5", 5),
        ] {
            let text = format!("id,shop,note,sum 1,a,x,5 {rows} 8,a,x,5 9,a,x,5").replace(' ', newline);
            let expected = format!("line 3: a quoted field extends to line {last} ");
            assert!(read(text.as_bytes(), &format)[2].starts_with(&expected), "{text:?}");

            let first = Chunk::read(text.as_bytes(), true, &format, None, 100).unwrap();
            let rest = &text.as_bytes()[first.bytes..];
            let error = Chunk::read(rest, true, &format, Some(first.position), 100).err().unwrap();
            assert!(error.to_string().starts_with(&expected), "{text:?}");
        }
    }

    for note in ["Hello,\n\nit broke, sadly.\nAnn", "a, b, c\nd", "a\nb, c, d, e\nf"] {
        let text = format!("id,shop,note,sum\n1,a,\"{note}\",5");
        check(&text, &["id|shop|note|sum", &format!("2: 1|a|{note}|5")]);
    }
    check("id,to,sum\n1,\"Li, Bo\nRome, IT\",5", &["id|to|sum", "2: 1|Li, Bo\nRome, IT|5"]);
}

#[test]
fn options_override_the_detection() {
    let separator = Some(Separator::Semicolon);
    let format = FileFormat { separator, skip: Some(1), header: Some(true), encoding: None };
    assert_eq!(read(b"\"title\n1;2,3,4\n5;6,7,8", &format), ["1|2,3,4", "3: 5|6,7,8"]);

    let format = FileFormat { header: Some(false), ..FileFormat::default() };
    assert_eq!(read(b"a,b", &format), ["column_1|column_2", "1: a|b"]);
}

/// Returns a file with quoted line breaks, blank lines and malformed rows, in one of several encodings.
fn random_file(random: &mut StdRng) -> Vec<u8> {
    let newline = *["\n", "\r\n", "\r"].choose(random).unwrap();
    let mut text = format!("Title{newline}id,note,sum{newline}");
    for id in 0..200 {
        let unusual = ["é", "\"a\r\nb\"", "\"a\rb\"\"\"", "\"a\"b", "\\N", "x,y"];
        let note = if id < 30 { "plain" } else { unusual.choose(random).unwrap() };
        text += &format!("{id},{note},1{}", newline.repeat(random.random_range(1..3)));
    }

    let text = if random.random() { text.trim_end() } else { &text };
    let marked = format!("\u{feff}{text}");
    match random.random_range(0..5) {
        0 => text.into(),
        1 => marked.into(),
        2 => text.chars().map(|character| character as u8).collect(),
        3 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        _ => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    }
}

#[test]
fn chunks_and_samples_have_the_rows_of_the_whole_file() {
    let format = FileFormat::default();
    for seed in 0..60 {
        let random = &mut StdRng::seed_from_u64(seed);
        let data = random_file(random);
        let expected = read(&data, &format);

        let mut lines = Vec::new();
        let mut position = None;
        let mut start = 0;
        while start < data.len() {
            let end = data.len().min(start + random.random_range(100..300));
            let rows_max = random.random_range(1..20);
            let chunk =
                Chunk::read(&data[start..end], end == data.len(), &format, position, rows_max).unwrap();
            lines.extend(position.is_none().then(|| chunk.headers.join("|")));
            lines.extend(chunk.rows.iter().map(|row| describe(row, 3)));
            position = Some(chunk.position);
            start += chunk.bytes;
        }
        assert_eq!(lines, expected, "seed {seed}");

        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&data).unwrap();
        let mut compressed = encoder.finish().unwrap();
        compressed.truncate(compressed.len() * 3 / 4);
        assert!(FileSample::new(compressed.clone(), false, format, data.len()).is_err());

        let sample = FileSample::new(compressed, true, format, random.random_range(500..5000)).unwrap();
        let mut rows = Vec::new();
        let mut collect = |row: &Record| {
            rows.push(describe(row, 3));
            true
        };
        sample.scan(&mut collect).unwrap();

        let valid = expected[1..].iter().filter(|line| line.contains('|')).take(rows.len());
        assert!(rows.len() > 10 && rows.iter().eq(valid), "seed {seed}");
    }
}

#[test]
fn chunk_without_a_complete_row_is_an_error() {
    let format = FileFormat::default();
    let first = Chunk::read(b"a,b\n1,2\n3,\"x\ny\nz", false, &format, None, 10).unwrap();
    assert_eq!((first.rows.len(), first.bytes), (1, 7));

    for (data, expected) in [(&b"\n3,\"x\ny\nz"[..], "line 3: quoted field"), (b"\n3,xyz", "is too long")] {
        let error = Chunk::read(data, false, &format, Some(first.position), 10).err().unwrap();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
