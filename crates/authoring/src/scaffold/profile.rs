//! Column statistics and type inference. Every row is read, and memory use is independent of the file size.

use super::{PackOptions, Source, time_formats::TimeFormat};
use crate::names::{self, snake_case};
use anyhow::{Result, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};
use tollgate_analysis::{
    mapping::{is_null_marker, unique_headers},
    numbers::plain_number,
    times::{parse_clock, parse_time},
};
use tollgate_rules::model::NumberFormat;
use tollgate_schema::{
    redact,
    token::TOKEN_BYTES,
    types::{TEXT, Type},
    value::{Decimal, parse_boolean, parse_uuid},
};

/// The number of leading values from which uniqueness is estimated.
const SAMPLE_VALUES: u64 = 10_000;
const EXAMPLE_ROWS: u64 = 5;
/// The maximum number of distinct values in a categorical column, such as a label.
const CATEGORIES_MAX: usize = 64;

/// Words that indicate money, the most likely name of an event's amount first.
pub(super) const MONEY: &str = "amount amt cents total price sales revenue value sum betrag bedrag montant importe \
    importo monto valor belopp kwota";

/// Words that indicate a time. Only such a column is taken for serial dates, which resemble postal codes.
const DATES: &str = "date time datetime timestamp created at ts dt day datum fecha";

const CARD_NUMBERS: &str = "pan cc_num cc_number card_num card_number card_no cardnumber cardno ccnum \
    primary_account_number";
const SECURITY_CODES: &str =
    "cvv cvc csc cvn cav security_code card_code verification_code verification_value pin";
/// Words that indicate something about a security code rather than the code itself.
const CODE_PROPERTIES: &str = "result response match check status present provided entered tries attempts id";
const TRACKS: [&str; 8] =
    ["track1", "track2", "track_1", "track_2", "track1_data", "track2_data", "track_data", "magstripe"];

/// The statistics of all columns of a file.
pub struct FileProfile {
    pub(super) columns: Vec<Profile>,
    pub rows: u64,
    pub(super) malformed_rows: u64,
    pub(super) number_format: NumberFormat,
    /// A warning that the numbers also fit another format.
    pub(super) number_warning: Option<String>,
}

/// The statistics of one column. Each count is the number of values that are valid in that form.
#[derive(Default)]
pub(super) struct Profile {
    pub(super) header: String,
    /// The header in snake case.
    pub(super) name: String,
    /// The type in a Parquet file.
    declared: Option<Type>,
    pub(super) present: u64,
    /// The text in the first rows, shortened.
    pub(super) examples: Vec<String>,
    /// The spellings of NULL that occur.
    pub(super) null_markers: BTreeSet<String>,
    booleans: u64,
    uuids: u64,
    integers: u64,
    /// Integers such as `7.0`, which pandas writes if a column has missing values.
    pub(super) float_integers: u64,
    decimals: u64,
    pub(super) numbers: u64,
    /// Digits that a numeric type would not preserve, such as `007`.
    codes: u64,
    /// Amounts such as `$1,234.50`, and amounts such as `1.234,50 €`.
    formatted: [u64; 2],
    /// The first number whose value depends on the format, such as `4.400`.
    ambiguous: Option<String>,
    /// Whether an integer from 1 to 999 occurs, and whether a larger one occurs without separators.
    has_short_integer: bool,
    has_long_integer: bool,
    times: u64,
    /// Times of day, such as `10:20:30`.
    pub(super) clocks: u64,
    /// Values with a colon, which every time of day has.
    colons: u64,
    /// Values other than numbers that have a digit, and no spaces or colons.
    alphanumerics: u64,
    /// Candidate timestamp formats with their counts.
    pub(super) formats: Vec<TimeFormat>,
    may_be_serial: bool,
    pub(super) fraction_digits_max: usize,
    pub(super) bytes_max: usize,
    pub(super) has_negative: bool,
    /// Numbers that are large enough to be Unix times.
    pub(super) epochs: u64,
    /// Valid card numbers, and any numbers of their length.
    card_numbers: u64,
    long_numbers: u64,
    /// Values in which a card number is followed by the separator of a magnetic stripe.
    tracks: u64,
    /// Other values that contain a card number.
    pub(super) card_mentions: u64,
    /// Values that a `TOKEN` column would reject.
    pub(super) untokenizable: u64,
    sample: BTreeSet<u64>,
    /// The first distinct values with their counts.
    values: BTreeMap<String, u64>,
}

impl FileProfile {
    /// Scans a file. Fails if it cannot be read or has no rows.
    pub fn read(data: &dyn Source, options: &PackOptions) -> Result<FileProfile> {
        let file = FileProfile::scan(data, options, options.number_format.unwrap_or_default())?;

        // The numbers of a typed file are always plain.
        if options.number_format.is_some() || data.types().is_some() {
            return Ok(file);
        }

        let (format, ambiguous) = file.guess_number_format(data.has_semicolons());
        let number_warning = ambiguous.and_then(|column| {
            let text = column.ambiguous.as_ref()?;
            let other = if format == NumberFormat::Comma { NumberFormat::Point } else { NumberFormat::Comma };
            Some(format!(
                "{text} in {} is read as {}; if it means {}, {} {other}",
                column.header,
                number(&plain_number(text, format)?)?,
                number(&plain_number(text, other)?)?,
                options.style.instruction("number_format")
            ))
        });

        let file =
            if format == NumberFormat::Plain { file } else { FileProfile::scan(data, options, format)? };
        Ok(FileProfile { number_warning, ..file })
    }

    /// Returns the format of the numbers, and a column for which that is only the more likely one.
    fn guess_number_format(&self, has_semicolons: bool) -> (NumberFormat, Option<&Profile>) {
        let with_more = |style: usize| {
            let fits = move |column: &&Profile| {
                column.is_mostly(column.formatted[style])
                    && column.formatted[style] > column.formatted[1 - style]
            };
            self.columns.iter().filter(fits)
        };

        // A list such as `1,2` must not outvote amounts with a decimal point.
        let has_points = with_more(0).next().is_some();
        let has_commas = with_more(1).any(|column| !has_points || column.is_named(MONEY));

        // Other columns settle the format, but a misread amount is too costly to go unmentioned.
        let is_settled = has_points || has_commas;
        let ambiguous = self.columns.iter().filter(|column| column.has_ambiguous_numbers());
        let ambiguous = ambiguous.filter(|column| !is_settled || column.is_named(MONEY));
        let ambiguous = ambiguous.min_by_key(|column| !column.is_named(MONEY));
        let suggests_comma = ambiguous.is_some_and(|column| column.suggests_decimal_comma(has_semicolons));
        if has_commas || suggests_comma && !is_settled {
            return (NumberFormat::Comma, ambiguous);
        }

        let is_formatted = |it: &Profile| it.is_mostly(it.formatted[0]) && it.formatted[0] > it.numbers;
        let is_formatted = self.columns.iter().any(is_formatted);
        (if is_formatted { NumberFormat::Point } else { NumberFormat::Plain }, ambiguous)
    }

    fn scan(data: &dyn Source, options: &PackOptions, number_format: NumberFormat) -> Result<FileProfile> {
        let time_format = options.time_format.as_deref();
        let headers = unique_headers(data.headers());
        let columns = headers.iter().enumerate().map(|(index, header)| Profile {
            header: header.clone(),
            name: snake_case(header),
            declared: data.types().map(|types| types[index]),
            formats: Vec::from_iter(time_format.map(|format| TimeFormat::new(format.to_owned()))),
            may_be_serial: options.time_unit.is_none()
                && (names::rank(&snake_case(header), DATES).is_some()
                    || options.time.as_ref() == Some(header)),
            ..Profile::default()
        });

        let columns = columns.collect();
        let mut file =
            FileProfile { columns, rows: 0, malformed_rows: 0, number_format, number_warning: None };
        let malformed_rows = data.scan(&mut |row| {
            // Concatenated files repeat their header, each time with any byte order mark.
            let text = |index| row(index).unwrap_or_default().trim_start_matches('\u{feff}').trim();
            if data.headers().iter().enumerate().all(|(index, header)| text(index) == header) {
                file.malformed_rows += 1;
                return true;
            }

            file.rows += 1;
            for (index, column) in file.columns.iter_mut().enumerate() {
                if file.rows <= EXAMPLE_ROWS {
                    column.examples.push(format!("{:.60}", redact::text(row(index).unwrap_or_default())));
                }

                match row(index).map(str::trim) {
                    None | Some("") => {}
                    Some(text) if is_null_marker(text) => drop(column.null_markers.insert(text.to_owned())),
                    Some(text) => column.add(text, number_format),
                }
            }
            true
        })?;

        file.malformed_rows += malformed_rows;
        ensure!(
            file.rows > 0 || malformed_rows == 0,
            "no row has the {} fields of the header; {} if the header is not the first line, or {}",
            headers.len(),
            options.style.instruction("skip"),
            options.style.name("separator")
        );
        ensure!(file.rows > 0, "the file has no valid rows; it needs a header and events");
        Ok(file)
    }
}

fn hash(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(text)
}

pub(super) fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

impl Profile {
    fn add(&mut self, text: &str, format: NumberFormat) {
        self.present += 1;
        self.bytes_max = self.bytes_max.max(text.len());
        if self.present <= SAMPLE_VALUES {
            self.sample.insert(hash(text));
        }
        if self.values.len() <= CATEGORIES_MAX {
            match self.values.get_mut(text) {
                Some(count) => *count += 1,
                None => drop(self.values.insert(text.to_owned(), 1)),
            }
        }

        self.add_card_data(text);
        self.add_formatted_time(text);
        self.booleans += u64::from(parse_boolean(text).is_some());
        let plain = plain_number(text, format);
        let number = plain.as_deref().and_then(number);

        self.add_formatted_number(text, number.is_some());

        let Some((number, text)) = number.zip(plain.as_deref()) else {
            self.uuids += u64::from(text.len() == 36 && parse_uuid(text).is_some());
            // A failed parse is slow, because it tries every format.
            let may_be_time = self.present - self.times < SAMPLE_VALUES && text.starts_with(char::is_numeric);
            self.times += u64::from(may_be_time && parse_time(text).is_some());
            self.colons += u64::from(text.contains(':'));
            self.alphanumerics += u64::from(text.contains(char::is_numeric) && !text.contains([' ', ':']));
            self.clocks += u64::from(text.len() <= 18 && text.contains(':') && parse_clock(text).is_some());
            return;
        };

        let is_integer = text.parse::<i64>().is_ok_and(|number| number != i64::MIN);
        let is_padded = matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..] | [b'+', ..]);
        self.codes += u64::from(is_padded || !is_integer && !text.contains(['.', 'e', 'E']));
        self.numbers += 1;
        self.has_negative |= number < 0.0;
        self.integers += u64::from(is_integer);
        self.float_integers +=
            u64::from(text.strip_suffix(".0").is_some_and(|whole| whole.parse::<i64>().is_ok()));
        self.decimals += u64::from(is_integer || text.parse::<Decimal>().is_ok());
        self.epochs += u64::from(number >= 315_532_800.0);

        let digits = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
        self.fraction_digits_max = self.fraction_digits_max.max(digits);
    }

    fn add_formatted_number(&mut self, text: &str, is_number: bool) {
        let has_separator = text.contains(['.', ',']);
        let mut fits_both = true;

        // Most columns are ruled out by their first values, which saves parsing the rest.
        for (count, format) in self.formatted.iter_mut().zip([NumberFormat::Point, NumberFormat::Comma]) {
            let is_possible = self.present - *count < SAMPLE_VALUES;
            let fits = is_possible && (is_number && !has_separator || plain_number(text, format).is_some());
            *count += u64::from(fits);
            fits_both &= fits;
        }

        if fits_both && has_separator {
            self.ambiguous.get_or_insert_with(|| text.to_owned());
        } else if fits_both {
            let digits = text.bytes().filter(u8::is_ascii_digit).skip_while(|digit| *digit == b'0').count();
            self.has_short_integer |= (1..=3).contains(&digits);
            self.has_long_integer |= digits > 3;
        }
    }

    /// Returns whether every number with a separator has exactly three digits after it.
    fn has_ambiguous_numbers(&self) -> bool {
        self.ambiguous.is_some()
            && self.formatted[0] == self.formatted[1]
            && self.is_mostly(self.formatted[0])
    }

    /// Returns whether ambiguous numbers are more likely to have the format `1.234,5`.
    fn suggests_decimal_comma(&self, has_semicolons: bool) -> bool {
        let has_point = self.ambiguous.as_ref().is_some_and(|text| text.contains('.'));
        match (self.has_long_integer, self.has_short_integer) {
            // Thousands are not grouped, so the separator starts a fraction.
            (true, _) => !has_point,
            // A program that always writes three fractional digits would not write 800.
            (false, true) => has_point,
            (false, false) => has_semicolons,
        }
    }

    fn add_card_data(&mut self, text: &str) {
        let is_separator = |byte: u8| b" +-./()".contains(&byte);
        let is_tokenizable = text.len() <= TOKEN_BYTES
            && text.bytes().any(|byte| byte.is_ascii_alphanumeric())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || is_separator(byte));
        self.untokenizable += u64::from(!is_tokenizable);

        let text = text.strip_suffix(".0").unwrap_or(text);
        let is_digits = text.bytes().all(|byte| byte.is_ascii_digit() || is_separator(byte));
        self.long_numbers += u64::from(is_digits && text.bytes().filter(u8::is_ascii_digit).count() >= 12);

        let Some(number) = redact::card_numbers(text.as_bytes()).next() else { return };
        match text.as_bytes().get(number.end) {
            None if number.start == 0 => self.card_numbers += 1,
            Some(b'=' | b'^' | b'D') if number.start <= 2 => self.tracks += 1,
            _ => self.card_mentions += 1,
        }
    }

    /// Returns whether the values or the name indicate card numbers. A tenth of all IDs pass the Luhn check.
    pub(super) fn holds_card_numbers(&self) -> bool {
        let is_named = self.is_named(CARD_NUMBERS) && (self.long_numbers > 0 || self.present == 0);
        let is_common = self.card_numbers * 2 > self.long_numbers && self.card_numbers * 20 > self.present;
        (is_named || is_common) && !self.holds_authentication_data()
    }

    /// Returns whether these are security codes, PINs or track data, which PCI DSS forbids storing.
    pub(super) fn holds_authentication_data(&self) -> bool {
        // In India, a PIN code is a postal code of six digits.
        let is_postal = self.is_named("pin_code") && self.bytes_max >= 6;
        let has_codes = self.present == 0 || self.bytes_max >= 3 && self.is_mostly(self.numbers);
        let is_code =
            self.is_named(SECURITY_CODES) && !self.is_named(CODE_PROPERTIES) && has_codes && !is_postal;

        is_code
            || self.is_named("pin_block pinblock")
            || self.tracks > 0
            || TRACKS.contains(&self.name.as_str())
    }

    /// Selects candidate formats from the first values, and counts the values that match each.
    fn add_formatted_time(&mut self, text: &str) {
        if self.formats.is_empty() && self.present <= 10 {
            self.formats.extend(TimeFormat::fitting(text));
            self.formats.extend(TimeFormat::serial(text).filter(|_| self.may_be_serial));
        }

        for format in &mut self.formats {
            format.add(text);
        }
    }

    /// Returns the position of the first of the space-separated `words` that occurs in the column's name.
    pub(super) fn rank(&self, words: &str) -> Option<usize> {
        names::rank(&self.name, words)
    }

    pub(super) fn is_named(&self, words: &str) -> bool {
        self.rank(words).is_some()
    }

    /// Returns whether this is the unnamed index that pandas and R write.
    pub(super) fn is_row_index(&self) -> bool {
        self.header.trim().is_empty() || ["unnamed_0", "index_level_0"].contains(&self.name.as_str())
    }

    /// Returns whether the values are unique, apart from a few repeated rows.
    pub(super) fn is_unique(&self) -> bool {
        self.sample.len() as u64 * 100 >= self.present.clamp(1, SAMPLE_VALUES) * 95
    }

    /// Returns the number of distinct values among the first ones.
    pub(super) fn variety(&self) -> usize {
        self.sample.len()
    }

    /// Returns the distinct values with their counts, if there are few.
    pub(super) fn categories(&self) -> Option<&BTreeMap<String, u64>> {
        (self.values.len() <= CATEGORIES_MAX).then_some(&self.values)
    }

    /// Returns whether `count` valid values are enough for a role that requires their type.
    pub(super) fn is_mostly(&self, count: u64) -> bool {
        count * 3 > self.present * 2
    }

    /// Returns whether the values are timestamps in a form other than plain numbers.
    pub(super) fn has_dates(&self) -> bool {
        self.is_mostly(self.times) || self.best_formats().next().is_some()
    }

    pub(super) fn has_only_dates(&self) -> bool {
        let has_clocks = self.colons > 0 || self.fraction_digits_max > 0;
        self.has_dates() && self.bytes_max <= "Jan 21, 2026".len() && !has_clocks
    }

    /// Returns whether the values look like identifiers, such as `C1043` or an IBAN, and not like words.
    pub(super) fn looks_like_codes(&self) -> bool {
        self.is_mostly(self.codes + self.alphanumerics) && !self.has_dates()
    }

    /// Returns the formats that fit the most values, if the column needs a format.
    pub(super) fn best_formats(&self) -> impl Iterator<Item = &TimeFormat> {
        let best = self.formats.iter().map(|format| format.count).max();
        let best = best.filter(|count| self.is_mostly(*count) && *count > self.times);
        self.formats.iter().filter(move |format| Some(format.count) == best)
    }

    /// Returns the number of values that cannot be read as `column_type`.
    pub(super) fn misfits(&self, column_type: Type) -> u64 {
        let valid = match column_type {
            Type::Boolean => self.booleans,
            Type::BigInt | Type::Decimal | Type::Float => self.numbers,
            Type::Timestamp => {
                self.formats.iter().map(|format| format.count).fold(self.times + self.epochs, u64::max)
            }
            _ => self.present,
        };
        self.present - valid
    }

    /// Returns the type for an ID or an entity key. It fits every value, because any string can be a key.
    pub(super) fn key_type(&self) -> Type {
        match self.value_type() {
            Type::BigInt | Type::Float if self.integers + self.float_integers == self.present => Type::BigInt,
            Type::Uuid => Type::Uuid,
            _ => TEXT,
        }
    }

    pub(super) fn number_type(&self, is_exact: bool) -> Type {
        let is_fractional = matches!(self.declared, Some(Type::Float | Type::Decimal));
        if self.integers == self.numbers && !is_fractional {
            Type::BigInt
        } else if self.decimals == self.numbers && is_exact {
            Type::Decimal
        } else {
            Type::Float
        }
    }

    /// Returns the type for a column without a role. Up to 1% of the values can be invalid.
    pub(super) fn value_type(&self) -> Type {
        let fits = |count: u64| count > 0 && count * 100 >= self.present * 99;
        let is_flag = if self.numbers * 2 > self.present {
            self.is_named("is has flag") && self.booleans >= self.numbers
        } else {
            // A lone F or N is as likely to be a code.
            self.bytes_max > 2 || self.values.len() > 1
        };

        match self.declared {
            _ if self.holds_card_numbers() => TEXT,
            Some(known @ (Type::Boolean | Type::Uuid | Type::Timestamp | Type::Float | Type::Decimal)) => {
                known
            }
            Some(known) if known.is_integer() => Type::BigInt,
            _ if self.uuids == self.present.max(1) => Type::Uuid,
            _ if fits(self.times) => Type::Timestamp,
            None if fits(self.booleans) && is_flag => Type::Boolean,
            None if fits(self.numbers) && self.codes == 0 && !self.is_named("zip postal postcode phone") => {
                let digits = self.fraction_digits_max;
                self.number_type(digits == 2 || digits <= 4 && self.is_named(MONEY))
            }
            _ => TEXT,
        }
    }
}
