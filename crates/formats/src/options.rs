//! Parses the format properties of a topic. Property names follow VoltDB and are case-insensitive. Unknown
//! and unsupported properties are rejected.

use crate::error::FormatError;

/// The encoding of a message key or value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    #[default]
    Csv,
    Json,
    Avro,
    /// Supported only for incoming values.
    Protobuf,
}

/// The message format options of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The format of outgoing values: `topic.format`, `consumer.format` or `consumer.format.value`.
    pub value_format: Format,
    /// The format of outgoing keys: `topic.format`, `consumer.format` or `consumer.format.key`.
    pub key_format: Format,
    /// The format of incoming values: `topic.format` or `producer.format.value`.
    pub input_format: Format,
    /// Whether an incoming key supplies the first parameter: `producer.parameters.includeKey`.
    pub include_key: bool,
    /// Whether an incoming record may have unknown fields in place of missing ones: `unknown_fields`.
    pub ignores_unknown: bool,
    /// The columns of outgoing keys: `consumer.keys` or `consumer.key`. Defaults to the stream's key.
    pub key_columns: Option<Vec<String>>,
    /// The columns of outgoing values: `consumer.values` or `consumer.value`. Defaults to all columns.
    pub value_columns: Option<Vec<String>>,
    pub csv: CsvOptions,
    pub avro: AvroOptions,
}

/// The `config.csv.*` properties.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CsvOptions {
    pub separator: u8,
    pub quote: u8,
    /// The character that escapes a quote or itself in a quoted field. If `None`, quotes are doubled.
    pub escape: Option<u8>,
    /// The unquoted NULL marker. If `None`, NULL is an empty field, and `\N` is also accepted on input.
    pub null: Option<String>,
    /// Whether to reject unquoted strings on input.
    pub strict_quotes: bool,
    /// Whether to trim spaces and tabs around input fields.
    pub trim_whitespace: bool,
    /// Whether to quote every output field except NULL.
    pub quote_all: bool,
}

impl Default for CsvOptions {
    fn default() -> CsvOptions {
        CsvOptions {
            separator: b',',
            quote: b'"',
            escape: None,
            null: None,
            strict_quotes: false,
            trim_whitespace: true,
            quote_all: false,
        }
    }
}

/// The `config.avro.*` properties.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AvroOptions {
    /// The timestamp unit of outgoing records: `config.avro.timestamp`.
    pub timestamp: AvroTimestamp,
    /// The namespace of generated schemas: `config.avro.namespace`.
    pub namespace: Option<String>,
}

/// The unit of a TIMESTAMP in Avro.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AvroTimestamp {
    #[default]
    Microseconds,
    /// Milliseconds, rounded down.
    Milliseconds,
}

/// Properties that are valid but handled by other crates.
const READ_ELSEWHERE: [&str; 1] = ["on_error"];

/// Unsupported VoltDB properties, each with the reason shown to the user.
const UNSUPPORTED: [(&str, &str); 9] = [
    ("config.json.schema", "JSON objects use column names and have no schema"),
    ("config.json.producer.attributes", "an object has one member for each parameter"),
    ("config.json.consumer.attributes", "an object has one member for each column"),
    ("config.avro.geographypoint", "the GEOGRAPHY_POINT type is not available"),
    ("config.avro.geography", "the GEOGRAPHY type is not available"),
    ("opaque.partitioned", "use CREATE OPAQUE PARTITIONED TOPIC instead"),
    ("producer.format", "keys are always plain text; use producer.format.value"),
    ("producer.format.key", "incoming keys are always plain text"),
    ("config.csv.blank", "empty fields are NULL unless config.csv.null sets another marker"),
];

impl Options {
    /// Parses all properties of a topic.
    ///
    /// # Errors
    ///
    /// Fails if a property is unknown, unsupported or repeated, or has an invalid value.
    pub fn parse(properties: &[(String, String)]) -> Result<Options, FormatError> {
        let mut options = Options::default();
        let mut formats = Formats::default();
        let mut seen: Vec<String> = Vec::new();
        for (name, value) in properties {
            let folded = name.to_ascii_lowercase();
            if seen.contains(&folded) {
                return Err(FormatError::Duplicate { name: name.clone() });
            }

            let property = Property { name, value: value.trim(), untrimmed: value };
            if !formats.apply(&folded, &property)? && !options.apply(&folded, &property)? {
                return Err(unrecognized(&folded, name));
            }

            seen.push(folded);
        }

        let consumer_format = formats.consumer.or(formats.topic).unwrap_or_default();
        options.value_format = formats.consumer_value.unwrap_or(consumer_format);
        options.key_format = formats.consumer_key.unwrap_or(consumer_format);
        options.input_format = formats.producer_value.or(formats.topic).unwrap_or_default();
        options.csv.check()?;
        Ok(options)
    }

    /// Applies one property. Returns false if it is not recognized.
    fn apply(&mut self, folded: &str, property: &Property<'_>) -> Result<bool, FormatError> {
        match folded {
            "producer.parameters.includekey" => self.include_key = property.flag()?,
            "unknown_fields" if property.value.eq_ignore_ascii_case("ignore") => self.ignores_unknown = true,
            "unknown_fields" => return Err(property.unsupported("the only value is ignore")),
            "consumer.keys" | "consumer.key" => self.key_columns = Some(property.columns()?),
            "consumer.values" | "consumer.value" => self.value_columns = property.columns_or_all()?,
            "config.csv.separator" => self.csv.separator = property.character()?,
            "config.csv.quote" => self.csv.quote = property.character()?,
            "config.csv.escape" => self.csv.escape = Some(property.character()?),
            "config.csv.null" => self.csv.null = Some(property.value.to_owned()),
            "config.csv.strictquotes" => self.csv.strict_quotes = property.flag()?,
            "config.csv.ignoreleadingwhitespace" => self.csv.trim_whitespace = property.flag()?,
            "config.csv.quoteall" => self.csv.quote_all = property.flag()?,
            "config.avro.timestamp" => self.avro.timestamp = property.avro_timestamp()?,
            "config.avro.namespace" => self.avro.namespace = Some(property.namespace()?),
            // Messages never include internal columns, so only `true` is accepted.
            "consumer.skip.internals" if property.flag()? => {}
            // Encoding a row cannot fail, so this has no effect.
            "consumer.skip.errors" => {
                property.flag()?;
            }
            // Rows are encoded when they are fetched, so only `false` is accepted.
            "topic.store.encoded" if !property.flag()? => {}
            "consumer.skip.internals" => {
                return Err(property.unsupported("messages never include internal columns"));
            }
            "topic.store.encoded" => return Err(property.unsupported("rows are always stored unencoded")),
            _ => return Ok(READ_ELSEWHERE.contains(&folded)),
        }

        Ok(true)
    }
}

fn unrecognized(folded: &str, name: &str) -> FormatError {
    match UNSUPPORTED.iter().find(|(unsupported, _)| *unsupported == folded) {
        Some((_, reason)) => FormatError::Unsupported { name: name.to_owned(), reason },
        None => FormatError::UnknownProperty { name: name.to_owned() },
    }
}

/// The format properties that were set. The most specific one takes precedence.
#[derive(Default)]
struct Formats {
    topic: Option<Format>,
    consumer: Option<Format>,
    consumer_key: Option<Format>,
    consumer_value: Option<Format>,
    producer_value: Option<Format>,
}

impl Formats {
    fn apply(&mut self, folded: &str, property: &Property<'_>) -> Result<bool, FormatError> {
        let slot = match folded {
            "topic.format" => &mut self.topic,
            "consumer.format" => &mut self.consumer,
            "consumer.format.key" => &mut self.consumer_key,
            "consumer.format.value" => &mut self.consumer_value,
            "producer.format.value" => &mut self.producer_value,
            _ => return Ok(false),
        };

        *slot = Some(property.format()?);
        Ok(true)
    }
}

/// An unparsed property.
struct Property<'a> {
    name: &'a str,
    value: &'a str,
    /// The original value, which is needed because a separator may be whitespace.
    untrimmed: &'a str,
}

impl Property<'_> {
    fn invalid(&self, expected: &'static str) -> FormatError {
        FormatError::Value { name: self.name.to_owned(), value: self.untrimmed.to_owned(), expected }
    }

    fn unsupported(&self, reason: &'static str) -> FormatError {
        FormatError::Unsupported { name: self.name.to_owned(), reason }
    }

    fn flag(&self) -> Result<bool, FormatError> {
        match self.value.to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err(self.invalid("true or false")),
        }
    }

    fn format(&self) -> Result<Format, FormatError> {
        match self.value.to_ascii_lowercase().as_str() {
            "csv" => Ok(Format::Csv),
            "json" => Ok(Format::Json),
            "avro" => Ok(Format::Avro),
            "protobuf" => Ok(Format::Protobuf),
            _ => Err(self.invalid("csv, json, avro or protobuf")),
        }
    }

    fn avro_timestamp(&self) -> Result<AvroTimestamp, FormatError> {
        match self.value.to_ascii_lowercase().as_str() {
            "microseconds" => Ok(AvroTimestamp::Microseconds),
            "milliseconds" => Ok(AvroTimestamp::Milliseconds),
            _ => Err(self.invalid("microseconds or milliseconds")),
        }
    }

    fn namespace(&self) -> Result<String, FormatError> {
        let is_name = |part: &str| {
            part.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
                && part.chars().all(|character| character.is_ascii_alphanumeric() || character == '_')
        };
        if self.value.split('.').all(is_name) {
            return Ok(self.value.to_owned());
        }

        Err(self.invalid("dot-separated names made of letters, digits and underscores"))
    }

    /// Parses one ASCII character. A tab may be written as `\t`.
    fn character(&self) -> Result<u8, FormatError> {
        if self.value == "\\t" {
            return Ok(b'\t');
        }

        match self.untrimmed.as_bytes() {
            [byte] if byte.is_ascii() && !matches!(byte, b'\n' | b'\r' | 0) => Ok(*byte),
            _ => Err(self.invalid("one ASCII character other than a line break")),
        }
    }

    fn columns(&self) -> Result<Vec<String>, FormatError> {
        let columns: Vec<String> = self.value.split(',').map(|name| name.trim().to_owned()).collect();
        if columns.iter().any(String::is_empty) {
            return Err(self.invalid("a comma-separated list of column names"));
        }
        Ok(columns)
    }

    /// Parses a column list. Returns `None` for `*`, which selects all columns.
    fn columns_or_all(&self) -> Result<Option<Vec<String>>, FormatError> {
        if self.value == "*" { Ok(None) } else { self.columns().map(Some) }
    }
}

impl CsvOptions {
    /// Rejects option combinations whose output could not be parsed back.
    fn check(&self) -> Result<(), FormatError> {
        let invalid = |name: &str, value: String, expected| {
            Err(FormatError::Value { name: format!("config.csv.{name}"), value, expected })
        };
        let display = |byte: u8| char::from(byte).to_string();
        let occurs_in_numbers = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.:".contains(&byte);

        if occurs_in_numbers(self.separator) {
            return invalid(
                "separator",
                display(self.separator),
                "a character other than a letter, a digit or +-.:",
            );
        }

        if self.quote == self.separator || occurs_in_numbers(self.quote) || b" \t".contains(&self.quote) {
            return invalid(
                "quote",
                display(self.quote),
                "a character other than the separator, whitespace, a letter, a digit or +-.:",
            );
        }

        if let Some(escape) = self.escape
            && (escape == self.separator || occurs_in_numbers(escape) || b" \t".contains(&escape))
        {
            return invalid(
                "escape",
                display(escape),
                "a character other than the separator, whitespace, a letter, a digit or +-.:",
            );
        }

        let Some(null) = &self.null else { return Ok(()) };
        let is_special = |byte: u8| byte == self.separator || byte == self.quote || b"\r\n".contains(&byte);
        if null.bytes().any(is_special) || null.trim_matches([' ', '\t']) != null {
            return invalid(
                "null",
                null.clone(),
                "a string without separators, quotes, line breaks or surrounding whitespace",
            );
        }

        Ok(())
    }

    /// Returns the NULL marker, which is empty by default.
    pub(crate) fn null_text(&self) -> &str {
        self.null.as_deref().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(properties: &[(&str, &str)]) -> Result<Options, String> {
        let owned: Vec<_> =
            properties.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Options::parse(&owned).map_err(|error| error.to_string())
    }

    #[test]
    fn most_specific_format_takes_precedence() {
        let options = parse(&[("topic.format", "avro"), ("consumer.keys", "TRIP_ID, b")]).unwrap();
        let formats = (options.value_format, options.key_format, options.input_format);
        assert_eq!(formats, (Format::Avro, Format::Avro, Format::Avro));
        assert_eq!(options.key_columns, Some(vec!["TRIP_ID".to_owned(), "b".to_owned()]));

        let options = parse(&[
            ("consumer.format.key", "csv"),
            ("consumer.format", "JSON"),
            ("topic.format", "avro"),
            ("producer.format.value", "csv"),
            ("Producer.Parameters.includeKey", "true"),
        ])
        .unwrap();
        let formats = (options.value_format, options.key_format, options.input_format);
        assert_eq!(formats, (Format::Json, Format::Csv, Format::Csv));
        assert!(options.include_key);
    }

    #[test]
    fn parses_csv_and_avro_options() {
        let options = parse(&[
            ("config.csv.separator", "\\t"),
            ("config.csv.quote", "'"),
            ("config.csv.escape", "\\"),
            ("config.csv.null", "\\N"),
            ("config.csv.strictQuotes", "TRUE"),
            ("config.csv.ignoreLeadingWhitespace", "false"),
            ("config.csv.quoteAll", "true"),
            ("config.avro.timestamp", "milliseconds"),
            ("config.avro.namespace", "com.example"),
            ("consumer.skip.internals", "true"),
            ("topic.store.encoded", "false"),
            ("consumer.value", "*"),
            ("on_error", "dlq"),
        ])
        .unwrap();
        let expected = CsvOptions {
            separator: b'\t',
            quote: b'\'',
            escape: Some(b'\\'),
            null: Some("\\N".to_owned()),
            strict_quotes: true,
            trim_whitespace: false,
            quote_all: true,
        };
        assert_eq!(options.csv, expected);
        assert_eq!(options.avro.timestamp, AvroTimestamp::Milliseconds);
        assert_eq!(options.avro.namespace.as_deref(), Some("com.example"));
        assert_eq!(options.value_columns, None);
        assert_eq!(parse(&[("config.csv.separator", " ")]).map(|parsed| parsed.csv.separator), Ok(b' '));
    }

    #[test]
    fn errors_name_the_property() {
        let check = |name: &str, value: &str, expected: &str| {
            assert_eq!(parse(&[(name, value)]), Err(format!("property {name}: {expected}")));
        };
        check("topic.frmat", "csv", "unknown property");
        check("topic.format", "xml", "expected csv, json, avro or protobuf, found \"xml\"");
        check("producer.parameters.includeKey", "1", "expected true or false, found \"1\"");
        check(
            "config.csv.separator",
            ",,",
            "expected one ASCII character other than a line break, found \",,\"",
        );
        check(
            "config.csv.separator",
            "1",
            "expected a character other than a letter, a digit or +-.:, found \"1\"",
        );
        check(
            "config.csv.separator",
            "é",
            "expected one ASCII character other than a line break, found \"é\"",
        );
        check("consumer.skip.internals", "false", "not supported (messages never include internal columns)");
        check("topic.store.encoded", "true", "not supported (rows are always stored unencoded)");
        check("config.json.schema", "x", "not supported (JSON objects use column names and have no schema)");
        check("consumer.keys", "a,,b", "expected a comma-separated list of column names, found \"a,,b\"");
        assert!(parse(&[("config.csv.null", "a,b")]).is_err());
        assert!(parse(&[("config.csv.quote", ",")]).is_err());
        assert_eq!(
            parse(&[("topic.format", "csv"), ("TOPIC.FORMAT", "csv")]),
            Err("property TOPIC.FORMAT: specified more than once".to_owned())
        );
    }
}
