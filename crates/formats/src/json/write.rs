//! Encodes a row as a JSON object.

use crate::{
    cells::{Cell, Cells, Column},
    text,
};

/// A JSON object encoder.
#[derive(Clone, Debug)]
pub(crate) struct JsonWriter {
    /// The precomputed bytes before each value: `{"A":`, then `,"B":` and so on.
    prefixes: Vec<Vec<u8>>,
}

impl JsonWriter {
    pub(crate) fn new(columns: &[Column]) -> JsonWriter {
        let prefix = |(position, column): (usize, &Column)| {
            let mut prefix = vec![if position == 0 { b'{' } else { b',' }];
            put_text(column.name.as_bytes(), &mut prefix);
            prefix.push(b':');
            prefix
        };
        JsonWriter { prefixes: columns.iter().enumerate().map(prefix).collect() }
    }

    /// Appends one object. `columns` must be the list passed to `new`, and `cells` a row of the same table.
    pub(crate) fn object(&self, columns: &[Column], mut cells: Cells<'_>, out: &mut Vec<u8>) {
        if columns.is_empty() {
            out.push(b'{');
        }

        for (prefix, column) in self.prefixes.iter().zip(columns) {
            out.extend_from_slice(prefix);
            put_cell(cells.read(column), out);
        }
        out.push(b'}');
    }
}

fn put_cell(cell: Cell<'_>, out: &mut Vec<u8>) {
    match cell {
        Cell::Null => out.extend_from_slice(b"null"),
        Cell::Boolean(_) => crate::csv::put_bare(cell, out),
        Cell::Integer(number) => text::put_integer(number, out),
        Cell::Decimal(number) => text::put_decimal(number, out),
        Cell::Float(number) if number.is_finite() => text::put_float(number, out),
        Cell::Text(bytes) => put_text(bytes, out),
        // Non-finite floats, binary values and timestamps have no JSON type, so they are written as strings.
        other => {
            out.push(b'"');
            crate::csv::put_bare(other, out);
            out.push(b'"');
        }
    }
}

/// Appends a quoted and escaped JSON string.
fn put_text(text: &[u8], out: &mut Vec<u8>) {
    let text = str::from_utf8(text).expect("a VARCHAR value is valid UTF-8");
    serde_json::to_writer(out, text).expect("writing to a Vec cannot fail");
}
