//! Maps the fields of an input file to table columns and converts their values.

use anyhow::{Result, anyhow, bail, ensure};
use csv::StringRecord;
use tollgate_client::catalog::{DeclaredField, DeclaredTable};
use tollgate_formats::{csv::first_record, decimal_text};
use tollgate_procedures::parameter::CSV_NULL;
use tollgate_schema::{
    suggest::did_you_mean,
    types::Type,
    value::{Value, convert, decimal::DECIMAL_SCALE, round_to_decimal, timestamp::parse_any_year},
};
use tollgate_sql::{SqlType, postgres};

/// Whether the first line names the columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Header {
    /// Treat it as a header if all fields look like names and at least one matches a column.
    Auto,
    Yes,
    No,
}

/// Supported field separators, most common first.
pub(super) const SEPARATORS: [(u8, &str); 4] =
    [(b',', "commas"), (b'\t', "tabs"), (b';', "semicolons"), (b'|', "vertical bars")];

/// The source of each column's value, in table order.
#[derive(Debug)]
pub(super) struct ColumnMap {
    columns: Vec<(DeclaredField, Origin)>,
    fields: usize,
}

#[derive(Debug)]
enum Origin {
    Field(usize),
    Default(Value),
}

fn position(columns: &[DeclaredField], field: &str) -> Option<usize> {
    columns.iter().position(|column| column.name.eq_ignore_ascii_case(field.trim()))
}

/// Detects the separator from the first line. Candidates are ranked by the number of column names they
/// produce, then by whether the field count matches the table, then by whether they split the line at all.
pub(super) fn detect_separator(beginning: &[u8], columns: &[DeclaredField]) -> u8 {
    let score = |separator: u8| {
        let first = first_record(beginning, separator);
        let named = first.iter().filter(|field| position(columns, field).is_some()).count();
        (named, first.len() == columns.len(), first.len() > 1)
    };

    let mut best = SEPARATORS[0].0;
    for (separator, _) in SEPARATORS {
        if score(separator) > score(best) {
            best = separator;
        }
    }

    best
}

impl ColumnMap {
    /// Builds the mapping from the first line and returns whether that line is a header. `now_us` is the
    /// value for missing columns that default to the current time.
    pub(super) fn new(
        table: &DeclaredTable,
        first: &StringRecord,
        header: Header,
        now_us: i64,
    ) -> Result<(ColumnMap, bool)> {
        let columns = &table.columns;
        let named: Vec<Option<usize>> = first.iter().map(|field| position(columns, field)).collect();
        let is_header = match header {
            Header::No => false,
            Header::Auto => named.iter().any(Option::is_some) && first.iter().all(looks_like_name),
            Header::Yes => true,
        };
        if !is_header {
            let origins = columns.iter().cloned().zip((0..).map(Origin::Field)).collect();
            return Ok((ColumnMap { columns: origins, fields: columns.len() }, false));
        }
        if let Some(unknown) = named.iter().position(Option::is_none) {
            bail!(unknown_column(table, first[unknown].trim(), header));
        }

        let origin = |(column, declared): (usize, &DeclaredField)| -> Result<(DeclaredField, Origin)> {
            let mut fields = (0..named.len()).filter(|&field| named[field] == Some(column));
            let field = fields.next();
            ensure!(fields.next().is_none(), "duplicate column {} in the header", declared.name);
            let origin = match field {
                Some(field) => Origin::Field(field),
                None => Origin::Default(default_of(declared, now_us)),
            };
            Ok((declared.clone(), origin))
        };

        let origins = columns.iter().enumerate().map(origin).collect::<Result<_>>()?;
        Ok((ColumnMap { columns: origins, fields: named.len() }, true))
    }

    /// Returns the columns that are missing from the file.
    pub(super) fn missing(&self) -> Vec<&str> {
        let missing = self.columns.iter().filter(|(_, origin)| matches!(origin, Origin::Default(_)));
        missing.map(|(declared, _)| declared.name.as_str()).collect()
    }

    /// Returns the column name for a field, or the field's number if it has no column.
    pub(super) fn name_of(&self, field: usize) -> String {
        let column =
            self.columns.iter().find(|(_, origin)| matches!(origin, Origin::Field(index) if *index == field));
        column.map_or_else(|| format!("field {}", field + 1), |(declared, _)| declared.name.clone())
    }

    /// Parses a record into values in table order.
    pub(super) fn values(&self, record: &StringRecord, quoted_empty: &[usize]) -> Result<Vec<Value>> {
        if record.len() != self.fields {
            bail!("{} fields, {} expected", record.len(), self.fields);
        }

        let value = |(declared, origin): &(DeclaredField, Origin)| match origin {
            Origin::Default(value) => Ok(value.clone()),
            Origin::Field(field) => match &record[*field] {
                // Other types have no empty value, and some programs quote every field.
                "" if quoted_empty.contains(field)
                    && matches!(declared.declared_type, Type::Varchar { .. } | Type::Varbinary { .. }) =>
                {
                    parse_field(declared, "")
                }
                "" | CSV_NULL => Ok(Value::Null),
                text => parse_field(declared, text),
            },
        };

        self.loadable(self.columns.iter().map(value))
    }

    /// Converts a typed row into values in table order.
    pub(super) fn convert(&self, row: &[Value]) -> Result<Vec<Value>> {
        let value = |(declared, origin): &(DeclaredField, Origin)| match origin {
            Origin::Default(value) => Ok(value.clone()),
            Origin::Field(field) => convert_field(declared, &row[*field]),
        };
        self.loadable(self.columns.iter().map(value))
    }

    /// Collects the values of a row, and rejects any that the server would store as NULL.
    fn loadable(&self, values: impl Iterator<Item = Result<Value>>) -> Result<Vec<Value>> {
        let values = values.collect::<Result<Vec<_>>>()?;
        for ((declared, _), value) in self.columns.iter().zip(&values) {
            ensure!(
                !matches!(value, Value::Varchar(text) if text == CSV_NULL),
                "{}: cannot load the string {CSV_NULL}, which means NULL in the VoltDB protocol; insert this \
                 row with SQL, because the rejects file would also load it as NULL",
                declared.name
            );
        }

        Ok(values)
    }
}

/// Converts a typed value to the type of its column.
fn convert_field(declared: &DeclaredField, value: &Value) -> Result<Value> {
    let converted = match (value, declared.declared_type) {
        (Value::Varchar(text), _) => return parse_field(declared, text),
        (Value::Float(number), Type::Decimal) => {
            round_to_decimal(&Value::Varchar(decimal_text(*number)), DECIMAL_SCALE)
        }
        (_, column_type) => convert(value, column_type),
    };
    converted.map_err(|error| anyhow!("{}: {error}", declared.name))
}

/// Parses text, including the values that `tollgate sql` exports but VoltDB's formats lack.
fn parse_field(declared: &DeclaredField, text: &str) -> Result<Value> {
    let parse_time =
        |sql_type| Some(Value::Timestamp(postgres::input(text, sql_type, &postgres::UTC).ok()?.integer()));

    declared.parse(text).or_else(|error| {
        let value = match declared.declared_type {
            Type::Timestamp if declared.is_time_of_day => parse_time(SqlType::Time),
            Type::Timestamp if text.ends_with(" BC") => parse_time(SqlType::Timestamp),
            Type::Timestamp => parse_any_year(text).map(Value::Timestamp),
            // Negative infinity cannot be stored.
            Type::Float if matches!(text, "NaN" | "Infinity" | "inf") => text.parse().ok().map(Value::Float),
            _ => None,
        };
        value.ok_or(error)
    })
}

fn looks_like_name(field: &str) -> bool {
    let field = field.trim();
    field.starts_with(|character: char| character.is_alphabetic() || character == '_')
        && field.chars().all(|character| character.is_alphanumeric() || matches!(character, '_' | '-' | ' '))
}

fn default_of(declared: &DeclaredField, now_us: i64) -> Value {
    if declared.default_now {
        return Value::Timestamp(now_us);
    }
    declared.default.clone().unwrap_or(Value::Null)
}

fn unknown_column(table: &DeclaredTable, name: &str, header: Header) -> String {
    let names: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
    let hint = match did_you_mean(name, names.iter().copied()) {
        hint if hint.is_empty() => format!("; its columns are {}", names.join(", ")),
        hint => hint,
    };
    let header_hint =
        if header == Header::Auto { " (use --header no if the first line is data)" } else { "" };

    format!("header field {name:?} is not a column of {}{hint}{header_hint}", table.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stations() -> DeclaredTable {
        let column = |name: &str, declared_type, default| DeclaredField {
            name: name.to_string(),
            declared_type,
            default,
            default_now: declared_type == Type::Timestamp,
            has_postgres_input: false,
            is_time_of_day: false,
        };

        let columns = vec![
            column("STATION_ID", Type::SmallInt, None),
            column("NAME", Type::Varchar { max: 9, in_bytes: true }, None),
            column("FARE", Type::SmallInt, Some(Value::SmallInt(250))),
            column("SINCE", Type::Timestamp, None),
        ];
        DeclaredTable { name: "STATIONS".to_string(), columns }
    }

    fn record(fields: &[&str]) -> StringRecord {
        StringRecord::from(fields.to_vec())
    }

    fn map(fields: &[&str], header: Header) -> Result<(ColumnMap, bool), String> {
        ColumnMap::new(&stations(), &record(fields), header, 7).map_err(|error| error.to_string())
    }

    #[test]
    fn detects_header() {
        let is_header = |fields: &[&str], header| map(fields, header).unwrap().1;
        assert!(is_header(&["name", " Station_ID "], Header::Auto));
        assert!(!is_header(&["1", "Alewife", "250"], Header::Auto));
        assert!(!is_header(&["name", "1"], Header::Auto));
        assert!(!is_header(&["Alewife", "Davis"], Header::Auto));
        assert!(!is_header(&["station_id", "name", "fare"], Header::No));
    }

    #[test]
    fn rejects_unknown_and_duplicate_header_fields() {
        let error_for = |fields: &[&str], header| map(fields, header).unwrap_err();
        assert_eq!(
            error_for(&["station_id", "fares"], Header::Auto),
            "header field \"fares\" is not a column of STATIONS; did you mean FARE? (use --header no if \
             the first line is data)"
        );
        assert_eq!(
            error_for(&["1", "Alewife"], Header::Yes),
            "header field \"1\" is not a column of STATIONS; its columns are STATION_ID, NAME, FARE, SINCE"
        );
        assert_eq!(error_for(&["name", "NAME"], Header::Auto), "duplicate column NAME in the header");
    }

    #[test]
    fn detects_separator() {
        for (line, separator) in [
            ("station_id,name\n1,a\n", b','),
            ("station_id;name\n", b';'),
            ("station_id\tname", b'\t'),
            ("NAME|FARE", b'|'),
            ("1;\"a,b\";250;2024-01-01", b';'),
            ("1;Alewife", b';'),
            ("name", b','),
            ("1,\"a;b;c;d\",2,", b','),
            ("", b','),
        ] {
            assert_eq!(detect_separator(line.as_bytes(), &stations().columns), separator, "{line}");
        }
    }

    #[test]
    fn typed_null_marker_is_rejected_instead_of_becoming_null() {
        let (map, _) = map(&["name", "station_id"], Header::Yes).unwrap();
        for marker in [Value::from(CSV_NULL), Value::Varbinary(CSV_NULL.into())] {
            let error = map.convert(&[marker, Value::BigInt(1)]).unwrap_err().to_string();
            assert!(error.starts_with("NAME: cannot load the string \\N"), "{error}");
        }
    }

    #[test]
    fn floats_become_the_decimals_that_they_were_written_as() {
        let amount = DeclaredField { declared_type: Type::Decimal, ..stations().columns.remove(0) };
        let cases = [(20_000.01, "20000.01"), (19.99_f32.into(), "19.99"), (1.0 / 3.0, "0.333333333333")];
        for (number, expected) in cases {
            let converted = convert_field(&amount, &Value::Float(number)).unwrap();
            assert_eq!(converted, Value::Decimal(expected.parse().unwrap()));
        }

        assert!(convert_field(&amount, &Value::Float(f64::NAN)).is_err());
    }

    #[test]
    fn fields_become_values() {
        let (map, _) = map(&["name", "station_id"], Header::Auto).unwrap();
        assert_eq!(map.missing(), ["FARE", "SINCE"]);
        assert_eq!((map.name_of(0), map.name_of(5)), ("NAME".to_string(), "field 6".to_string()));

        let name = Value::Varchar("Alewife".to_string());
        let alewife = [Value::SmallInt(1), name, Value::SmallInt(250), Value::Timestamp(7)];
        assert_eq!(map.values(&record(&["Alewife", "1"]), &[]).unwrap(), alewife);
        assert_eq!(map.values(&record(&["", "1"]), &[]).unwrap()[1], Value::Null);
        assert_eq!(map.values(&record(&["\\N", "1"]), &[]).unwrap()[1], Value::Null);

        let all_quoted = map.values(&record(&["", ""]), &[0, 1]).unwrap();
        assert_eq!(all_quoted[..2], [Value::Null, Value::Varchar(String::new())]);

        for (fields, reason) in
            [(&["Alewife"][..], "1 fields, 2 expected"), (&["Alewife", "1", "2"], "3 fields, 2 expected")]
        {
            assert_eq!(map.values(&record(fields), &[]).unwrap_err().to_string(), reason);
        }

        for (fields, prefix) in [(["Alewife", "x"], "STATION_ID: "), (["Massachusetts", "1"], "NAME: ")] {
            let reason = map.values(&record(&fields), &[]).unwrap_err().to_string();
            assert!(reason.starts_with(prefix), "{reason}");
        }
    }
}
