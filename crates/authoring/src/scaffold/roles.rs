//! Assigns columns to roles. A role without an option is guessed from the names and values of the columns.

use super::{
    OptionStyle, PackOptions,
    profile::{FileProfile, MONEY, Profile, number},
    time_formats::TimeFormat,
};
use crate::{names::snake_case, suggest::REVIEWS_DEFAULT};
use anyhow::{Context, Result, bail, ensure};
use tollgate_analysis::{
    mapping::{ROW_INTERVAL_US, TIME_JOINER},
    times::SERIAL_FORMAT,
};
use tollgate_cel::format_duration;
use tollgate_rules::model::NumberFormat;
use tollgate_schema::{
    duration, suggest::did_you_mean, timestamp::MICROS_PER_DAY, types::Type, value::parse_boolean,
};

// The words that indicate each role, most likely first.
const EVENTS: &str = "transaction payment trans txn tx event charge transfer order invoice request reference";
const KEYS: &str = "id uuid key num number no nr ref reference fingerprint token hash name address";
const TIMES: &str = "created datetime timestamp transaction trans tx purchase event time at ts date dt step";
const COUNTERS: &str = "created datetime timestamp time at ts date dt epoch step";
const CYCLES: &str = "of since duration spent elapsed";
const OTHER_TIMES: &str = "birth dob signup opened expiry expires due updated refunded previous";
const PAYERS: &str = "entity customer cust user account acct client payer sender buyer player member wallet orig \
    cardholder card cc pan email iban";
const PAYEES: &str =
    "terminal merchant payee counterparty recipient receiver beneficiary dest seller shop store device ip";
const QUALIFIERS: &str = "from to source src origin destination credit bank tx";
pub(super) const LABELS: &str = "is_fraud isfraud fraud fraudulent label chargeback cbk laundering class target \
    scenario disputed dispute";
const MEASURES: &str = "balance saldo boeksaldo discount tax fee score rate ratio percent lat latitude lon \
    long lng longitude distance";
const NON_LATIN_MONEY: [&str; 4] = ["金额", "金額", "금액", "сумма"];
const DEVICES: &str = "device ip";
const RECEIVERS: &str = "to dest destination target";
pub(super) const LABEL_DELAY_DEFAULT_US: i64 = 7 * MICROS_PER_DAY;

/// The number of distinct values from which a column can be a key without being named like one.
const KEY_VARIETY_MIN: usize = 100;

/// The share of the rows from which a flag more likely marks genuine events than fraud. Some datasets are
/// balanced, so half is not enough.
const INVERTED_SHARE: f64 = 0.75;

const LABEL_TIMES: &str = "label labeled labelled known fraud chargeback reported dispute disputed";

/// The index of the file column that has each role, and the settings for reading it.
pub(super) struct Roles {
    pub(super) id: Option<usize>,
    /// The column of the event time, or those of its date followed by that of its time of day. It is empty if
    /// the times follow from the order of the rows.
    pub(super) time: Vec<usize>,
    pub(super) time_format: Option<String>,
    /// The unit of `time`, if it counts from an arbitrary start.
    pub(super) time_unit_us: Option<i64>,
    pub(super) entities: Vec<usize>,
    pub(super) amount: Option<usize>,
    /// The currency of all amounts, unless `currency_column` is set.
    pub(super) currency: Option<String>,
    pub(super) currency_column: Option<usize>,
    pub(super) has_minor_units: bool,
    pub(super) label: Option<usize>,
    pub(super) fraud: Vec<String>,
    pub(super) label_time: Option<usize>,
    /// The delay of the labels that have no time.
    pub(super) label_delay_us: Option<i64>,
    pub(super) reviews_per_day: u32,
    pub(super) style: OptionStyle,
    pub(super) warnings: Vec<String>,
}

/// The columns of a file, and the indexes of those that already have a role.
struct Candidates<'a> {
    columns: &'a [Profile],
    taken: Vec<usize>,
    style: OptionStyle,
}

impl Candidates<'_> {
    /// Takes the column that an option names.
    fn named(&mut self, option: &str, name: Option<&String>) -> Result<Option<usize>> {
        let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(None) };
        let option = self.style.name(option);
        let headers = || self.columns.iter().map(|column| column.header.as_str());
        let loose =
            |name: &str| name.to_lowercase().replace(|character: char| !character.is_alphanumeric(), "");
        let index = headers().position(|header| header == name);
        let Some(index) = index.or_else(|| headers().position(|header| loose(header) == loose(name))) else {
            let mut hint = did_you_mean(name, headers());
            if hint.is_empty() {
                hint = format!("; use one of: {}", self.headers());
            }
            bail!("{option}: the file has no column {name}{hint}");
        };

        ensure!(!self.columns[index].header.is_empty(), "{option}: give the column a name in the header");
        ensure!(
            !self.columns[index].holds_authentication_data(),
            "{option}: {name} holds security codes, PINs or track data, which are discarded; use another"
        );
        ensure!(!self.taken.contains(&index), "{option}: {name} already has a role; use another column");

        self.taken.push(index);
        Ok(Some(index))
    }

    /// Takes the remaining column with the lowest rank, unless the option for this role `is_given`.
    fn guess<R: Ord>(&mut self, is_given: bool, rank: impl Fn(&Profile) -> Option<R>) -> Option<usize> {
        if is_given {
            return None;
        }

        let free = self
            .columns
            .iter()
            .enumerate()
            .filter(|(index, column)| !self.taken.contains(index) && !column.header.is_empty())
            .filter(|(_, column)| !column.holds_authentication_data());
        let (_, index) = free.filter_map(|(index, column)| Some((rank(column)?, index))).min()?;
        self.taken.push(index);
        Some(index)
    }

    /// Takes the columns that the `time` option names.
    fn named_time(&mut self, option: Option<&String>) -> Result<Vec<usize>> {
        let Some(option) = option else { return Ok(Vec::new()) };
        let is_header = self.columns.iter().any(|column| column.header == *option);
        let parts = option.splitn(if is_header { 1 } else { 4 }, TIME_JOINER);
        parts.filter_map(|part| self.named("time", Some(&part.to_owned())).transpose()).collect()
    }

    /// Takes a column of timestamps, or the columns of a date and of a time of day.
    fn guess_time(&mut self, is_sparse: impl Fn(&Profile) -> bool) -> Vec<usize> {
        let is_part = |name: &str, column: &Profile| column.name == name && column.is_mostly(column.numbers);
        let has_parts =
            ["year", "month", "day"].iter().all(|name| self.columns.iter().any(|it| is_part(name, it)));
        let has_timestamps = self
            .columns
            .iter()
            .any(|it| has_times(it) && time_rank(it).is_some() && !it.is_named(OTHER_TIMES));

        let mut time = Vec::new();
        if has_parts && !has_timestamps {
            for name in ["year", "month", "day"] {
                time.extend(self.guess(false, |column| is_part(name, column).then_some(())));
            }
        } else {
            time.extend(self.guess(false, |column| Some((is_sparse(column), time_rank(column)?))));
        }

        let is_date = match time[..] {
            [index] => self.columns[index].has_only_dates(),
            _ => time.len() == 3,
        };
        time.extend(self.guess(!is_date, |column| column.is_mostly(column.clocks).then_some(())));
        time
    }

    fn headers(&self) -> String {
        self.columns.iter().map(|column| column.header.as_str()).collect::<Vec<_>>().join(", ")
    }
}

impl Roles {
    pub(super) fn find(options: &PackOptions, file: &FileProfile) -> Result<Roles> {
        let columns = &file.columns[..];
        let style = options.style;
        let mut free = Candidates { columns, taken: Vec::new(), style };
        let id = free.named("id", options.id.as_ref())?;
        let mut time = free.named_time(options.time.as_ref())?;
        let amount = free.named("amount", options.amount.as_ref())?;
        let label = free.named("label", options.label.as_ref())?;
        let label_time = free.named("label_time", options.label_time.as_ref())?;
        let currency_column = free.named("currency_column", options.currency_column.as_ref())?;
        let mut entities = Vec::new();
        for name in options.entities.iter().flatten() {
            entities.extend(free.named("entities", Some(name))?);
        }

        let is_sparse = |column: &Profile| column.present * 10 < file.rows * 9;
        if options.time.is_none() {
            time = free.guess_time(is_sparse);
        } else if let [index] = time[..] {
            let is_date = columns[index].has_only_dates();
            time.extend(free.guess(!is_date, |column| column.is_mostly(column.clocks).then_some(())));
        }

        let mut warnings = Vec::from_iter(time_warning(options, columns, &time)?);
        let label = label.or(free.guess(options.label.is_some(), |column| {
            let rank = column.rank(LABELS)?;
            let has_values = column
                .categories()
                .is_some_and(|all| options.fraud.iter().any(|label| all.contains_key(label)));
            (has_values || fraud_values(column).is_some()).then_some((rank, column.name.len()))
        }));
        let missing_label = format!(
            "cannot find the labels; {} with one of these headers: {}",
            style.instruction("label"),
            free.headers()
        );
        ensure!(label.is_some() || options.label_time.is_none() && options.fraud.is_empty(), missing_label);

        if label.is_none() && options.label.is_none() {
            warnings.push(format!(
                "the file seems to have no labels, so the rules only flag outliers; if it has any, {}",
                style.instruction("label")
            ));
        }

        let label_time = label_time.or(free.guess(
            options.label_time.is_some() || label.is_none() || time.is_empty(),
            |column| {
                let rank = column.rank(LABEL_TIMES)?;
                (has_times(column) && !column.is_named(OTHER_TIMES) && !column.is_named(KEYS)).then_some(rank)
            },
        ));

        let amount = if options.amount.is_some() { amount } else { guess_amount(&mut free, file, is_sparse) };
        let id = id.or(free.guess(options.id.is_some(), |column| {
            let rank = column.rank(&format!("{EVENTS} id uuid"))?;
            let is_id = column.is_unique()
                && !is_sparse(column)
                && is_key(column, EVENTS)
                && !column.holds_card_numbers();
            is_id.then_some((column.name != "id", rank))
        }));
        if options.entities.is_none() {
            entities = guess_entities(&mut free, is_sparse);
        }

        let has_currency = options.currency.is_some() || options.currency_column.is_some();
        let currency_column = currency_column.or(free.guess(has_currency, |column| {
            let is_currency = column.is_named("currency ccy wahrung devise moneda") && column.bytes_max == 3;
            is_currency.then_some(column.name.len())
        }));

        check_contents(amount.map(|index| &columns[index]), label_time.map(|index| &columns[index]), style)?;

        // The year, month and day need no format.
        let first_time = time.first().map(|index| &columns[*index]).filter(|_| time.len() < 3);
        let unit_us = duration_us(&style.name("time_unit"), options.time_unit.as_deref())?;
        let delay_us = duration_us(&style.name("label_delay"), options.label_delay.as_deref())?;
        let time_format =
            first_time.map_or(Ok(None), |column| time_format(column, options, &mut warnings))?;

        // Made-up times cannot be compared with the times or delays of labels.
        let (label_time, delay_us, time_unit_us) = if time.is_empty() {
            (None, Some(0), Some(unit_us.filter(|unit_us| *unit_us > 0).unwrap_or(ROW_INTERVAL_US)))
        } else {
            (
                label_time,
                delay_us,
                first_time.map_or(Ok(None), |column| time_unit_us(column, unit_us, style, &mut warnings))?,
            )
        };

        let fraud = match label.map(|index| &columns[index]) {
            Some(column) if options.fraud.is_empty() => guess_fraud(column, file.rows, style, &mut warnings)?,
            Some(column) => requested_fraud(column, &options.fraud, style)?,
            None => Vec::new(),
        };

        Ok(Roles {
            id,
            time,
            time_format,
            time_unit_us,
            entities,
            amount,
            currency: currency(options, currency_column)?.filter(|_| amount.is_some()),
            currency_column: currency_column.filter(|_| amount.is_some()),
            has_minor_units: options
                .minor_units
                .unwrap_or(amount.is_some_and(|index| columns[index].is_named("cents minor"))),
            label,
            fraud,
            label_time,
            label_delay_us: label.and(delay_us.or(label_time.is_none().then_some(LABEL_DELAY_DEFAULT_US))),
            reviews_per_day: options.reviews_per_day.unwrap_or(REVIEWS_DEFAULT),
            style,
            warnings,
        })
    }

    /// Returns whether the import computes the event time, so that its columns are not stored as they are.
    pub(super) fn has_derived_time(&self) -> bool {
        self.time.len() > 1 || self.time_unit_us.is_some()
    }
}

/// Checks that the column of amounts holds numbers, and that the column of label times holds timestamps.
fn check_contents(amount: Option<&Profile>, label_time: Option<&Profile>, style: OptionStyle) -> Result<()> {
    if let Some(column) = amount
        && !has_amounts(column)
    {
        bail!(
            "{}: {} does not hold numbers; use another column, or none",
            style.name("amount"),
            column.header
        );
    }

    if let Some(column) = label_time
        && column.present > 0
        && !has_times(column)
    {
        bail!(
            "{}: {} does not hold timestamps; use another column or {}",
            style.name("label_time"),
            column.header,
            style.name("label_delay")
        );
    }

    Ok(())
}

fn guess_amount(
    free: &mut Candidates<'_>,
    file: &FileProfile,
    is_sparse: impl Fn(&Profile) -> bool,
) -> Option<usize> {
    let named = free.guess(false, |column| {
        let header = column.header.to_lowercase();
        let rank = column.rank(MONEY).or(NON_LATIN_MONEY.iter().position(|word| header.contains(word)))?;
        has_amounts(column).then(|| (is_sparse(column), rank, column.name.len()))
    });

    // Without a telling name, an amount is a number with cents. Spreadsheets omit a final zero, but a plain
    // number with one fractional digit is more often a measurement.
    let digits_min = if file.number_format == NumberFormat::Plain { 2 } else { 1 };
    named.or(free.guess(named.is_some(), |column| {
        let is_number = matches!(column.value_type(), Type::Decimal | Type::Float);
        let has_cents = is_number && (digits_min..=2).contains(&column.fraction_digits_max);
        let is_amount = has_cents && column.present * 2 > file.rows && !column.is_named(MEASURES);
        is_amount.then_some((column.fraction_digits_max < 2, is_sparse(column), column.has_negative))
    }))
}

/// Guesses a payer, a payee and a device. Names take precedence, and values decide if none is telling.
fn guess_entities(free: &mut Candidates<'_>, is_sparse: impl Fn(&Profile) -> bool) -> Vec<usize> {
    let subjects = format!("{PAYERS} {PAYEES}");
    let by_name = |column: &Profile, words: &str| {
        // Many people share a name, but `nameOrig` with many values is a key.
        let is_name = column.is_named("name") && column.is_named(PAYERS) && column.categories().is_some();
        let key_rank = column.rank("fingerprint id").unwrap_or(usize::MAX);
        let is_payee = column.is_named(PAYEES) || column.is_named(RECEIVERS);
        let rank = (is_sparse(column), is_payee, column.is_named("name"), column.rank(words)?, key_rank);
        (is_key(column, &subjects) && !is_name).then_some(rank)
    };

    let mut entities = Vec::from_iter(free.guess(false, |column| by_name(column, PAYERS)));
    let payer = entities.first().map(|index| free.columns[*index].name.clone());
    let payee = free.guess(false, |column| by_name(column, PAYEES).filter(|_| !column.is_named(DEVICES)));

    // In a transfer, the payee is like the payer: `Account.1` or `to_account`.
    entities.extend(payee.or(free.guess(payee.is_some(), |column| {
        let is_repeated = column.name.strip_suffix("_1") == payer.as_deref() && payer.is_some();
        by_name(column, PAYERS).filter(|_| is_repeated || column.is_named(RECEIVERS))
    })));

    // As the only key, an address separates events better than what can be a device model.
    let devices = if entities.is_empty() { "ip device" } else { DEVICES };
    entities.extend(free.guess(entities.len() > 1, |column| by_name(column, devices)));
    entities.extend(free.guess(false, |column| by_name(column, "device")));
    entities.extend(free.guess(!entities.is_empty(), |column| column.holds_card_numbers().then_some(())));

    let is_found = !entities.is_empty();
    entities.extend(free.guess(is_found, |column| {
        let is_code = column.variety() >= KEY_VARIETY_MIN && column.looks_like_codes();
        let repeats = !column.is_unique() && !is_sparse(column);
        let rank = (!column.is_named("id"), std::cmp::Reverse(column.variety()));
        (repeats && (is_code || column.is_named("id"))).then_some(rank)
    }));
    entities
}

fn currency(options: &PackOptions, column: Option<usize>) -> Result<Option<String>> {
    let Some(code) = options.currency.as_ref().filter(|code| !code.is_empty()) else { return Ok(None) };
    let style = options.style;
    ensure!(
        column.is_none(),
        "{} or {}, but not both",
        style.instruction("currency"),
        style.name("currency_column")
    );
    ensure!(
        code.len() == 3 && code.chars().all(|letter| letter.is_ascii_alphabetic()),
        "{}: {code:.20} is not a currency code; use three letters, such as USD",
        style.name("currency")
    );

    Ok(Some(code.to_ascii_uppercase()))
}

fn duration_us(option: &str, text: Option<&str>) -> Result<Option<i64>> {
    let parse = |text| duration::parse_us(text).ok().filter(|length_us| *length_us <= 3650 * MICROS_PER_DAY);
    text.map(|text| parse(text).with_context(|| format!("{option}: use a duration from 0s to 3650d")))
        .transpose()
}

fn has_times(column: &Profile) -> bool {
    column.has_dates() || column.is_mostly(column.epochs)
}

fn has_amounts(column: &Profile) -> bool {
    column.is_mostly(column.numbers)
}

/// Returns whether a column identifies one of `subjects`, as `card_id` does and `card_type` does not.
fn is_key(column: &Profile, subjects: &str) -> bool {
    let known = || [subjects, KEYS, QUALIFIERS].into_iter().flat_map(|words| words.split(' '));
    let mut words = column.name.trim_end_matches(char::is_numeric).split_terminator('_');
    words.all(|word| known().any(|known| matches!(word.strip_prefix(known), Some("" | "id"))))
        && column.present > 0
        && column.value_type() != Type::Boolean
}

fn time_rank(column: &Profile) -> Option<impl Ord + use<>> {
    let is_numeric = column.is_mostly(column.numbers);
    // A number such as `time_of_day` does not count from a start, and an ID can look like 20260302.
    let is_counter = column.is_named(COUNTERS) && (has_times(column) || !column.is_named(CYCLES));
    let is_time = is_numeric && is_counter || column.has_dates() && !(is_numeric && column.is_named(KEYS));
    let is_other = column.is_named(OTHER_TIMES) || column.is_named(LABEL_TIMES);
    let is_date_only = column.has_only_dates();
    is_time.then(|| (is_other, !has_times(column), is_date_only, column.rank(TIMES).unwrap_or(usize::MAX)))
}

/// Returns a warning if the events have no usable times. Fails if an option describes a missing time column.
fn time_warning(options: &PackOptions, columns: &[Profile], time: &[usize]) -> Result<Option<String>> {
    let style = options.style;
    if !time.is_empty() {
        let is_constant = |index: &usize| columns[*index].categories().is_some_and(|all| all.len() == 1);
        return Ok(time.iter().all(is_constant).then(|| {
            format!(
                "all events have the same time, so every window spans the whole file; if the time is a \
                 placeholder, set {} to none",
                style.name("time")
            )
        }));
    }

    ensure!(
        options.time_format.is_none(),
        "no column matches {}; correct it, or {}",
        style.name("time_format"),
        style.instruction("time")
    );

    let remedy = match columns.iter().find(|column| column.is_named("date time datetime timestamp")) {
        _ if options.time.is_some() => String::new(),
        Some(column) => format!(
            "; {} has no plausible dates, but if it holds the event time, {} and {}",
            column.header,
            style.instruction("time"),
            style.name("time_format")
        ),
        None => format!("; if a column holds the event time, {}", style.instruction("time")),
    };
    Ok(Some(format!(
        "without an event time, the rows are taken in file order at a made-up rate, so no rule reads earlier \
         events, label delays do not apply, and figures per day are arbitrary{remedy}"
    )))
}

fn time_format(
    column: &Profile,
    options: &PackOptions,
    warnings: &mut Vec<String>,
) -> Result<Option<String>> {
    let style = options.style;
    let header = &column.header;
    let remedy = style.instruction("time_format");
    let formats = Vec::from_iter(column.best_formats());
    if formats.is_empty() {
        ensure!(
            column.has_dates() || column.is_mostly(column.numbers),
            "cannot read {header} as timestamps; use a matching {}, or another {}",
            style.name("time_format"),
            style.name("time")
        );
        return Ok(None);
    }

    // Most dates with a two-digit year also fit with the year first, so that reading needs evidence.
    let mut rivals = formats.iter().copied().filter(|format| !format.has_short_year_first());
    let is_best = |format: &&TimeFormat| {
        rivals
            .clone()
            .all(|rival| rival.pattern == format.pattern || format.evidence_against(rival).is_some())
    };
    let Some(format) = formats.iter().copied().rev().find(is_best) else {
        let patterns = Vec::from_iter(formats.iter().map(|format| format!("'{}'", format.pattern)));
        bail!("the dates in {header} are ambiguous; {remedy} {}", patterns.join(" or "));
    };

    let pattern = &format.pattern;
    let is_other = |other: &&TimeFormat| other.pattern != *pattern;
    let rival = rivals.find(is_other);
    let undecided = formats.iter().copied().filter(is_other).find(|it| format.evidence_against(it).is_none());
    if let Some(other) = undecided.or(rival) {
        let reason = format.evidence_against(other).unwrap_or("that is more common");
        warnings.push(format!(
            "the dates in {header} are read as '{pattern}', because {reason}; if that is wrong, {remedy} '{}'",
            other.pattern
        ));
    } else if let Some(other) = column.formats.iter().find(|other| other.casts_doubt_on(format)) {
        warnings.push(format!(
            "the dates in {header} are out of order as '{pattern}', but the {} that fit '{}' are in order; if \
             the column mixes both formats, convert it to one",
            other.count, other.pattern
        ));
    } else if pattern == SERIAL_FORMAT && options.time_format.is_none() {
        warnings.push(format!(
            "the numbers in {header} are read as the serial dates of a spreadsheet; if they count from another \
             start, {}",
            style.instruction("time_unit")
        ));
    }

    Ok(Some(pattern.clone()))
}

fn time_unit_us(
    column: &Profile,
    given_us: Option<i64>,
    style: OptionStyle,
    warnings: &mut Vec<String>,
) -> Result<Option<i64>> {
    ensure!(
        given_us.is_none_or(|unit_us| unit_us > 0 && column.is_mostly(column.numbers)),
        "{} must be positive and requires numbers in {}; correct or omit it",
        style.name("time_unit"),
        column.header
    );

    if given_us.is_some() || has_times(column) {
        return Ok(given_us);
    }

    let units = [("step hour hours", 3600), ("day days date", 86_400), ("minute minutes", 60)];
    let seconds = units.iter().find(|(words, _)| column.is_named(words)).map_or(1, |unit| unit.1);
    let unit_us = seconds * 1_000_000;
    warnings.push(format!(
        "the unit of {} is guessed to be {}, and all windows, label delays and figures per day depend on it; \
         if that is wrong, {}",
        column.header,
        format_duration(unit_us),
        style.instruction("time_unit")
    ));
    Ok(Some(unit_us))
}

fn listed<'a>(labels: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(labels.into_iter().map(String::as_str)).join(", ")
}

/// Guesses the labels that mean fraud, and warns if they are the majority or if other labels may mean it too.
fn guess_fraud(
    column: &Profile,
    rows: u64,
    style: OptionStyle,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>> {
    let header = &column.header;
    let remedy = style.instruction("fraud");
    let values = column.categories().with_context(|| {
        format!("{header} has too many distinct labels; {remedy}, or another {}", style.name("label"))
    })?;
    let fraud = fraud_values(column).with_context(|| {
        let all = listed(values.keys());
        format!("cannot determine which labels in {header} mean fraud; {remedy} with any of: {all}")
    })?;

    let share = fraud.iter().filter_map(|label| values.get(label)).sum::<u64>() as f64 / rows as f64;
    let percent = (share * 100.0).round();
    let others = Vec::from_iter(values.keys().filter(|label| !fraud.contains(label)).cloned());
    let fraud_list = listed(&fraud);
    let other_list = listed(&others);

    let is_flag = |label: &String| number(label).is_some() || parse_boolean(label).is_some();
    if share > INVERTED_SHARE && !others.is_empty() && values.keys().all(is_flag) {
        warnings.push(format!(
            "{header} is {fraud_list} in {percent}% of the rows, so the rarer {other_list} counts as fraud; if \
             that is wrong, {remedy}"
        ));
        return Ok(others);
    }

    if share > 0.5 {
        warnings.push(format!(
            "{percent}% of the rows count as fraud, because {header} is {fraud_list}; if that is wrong, {remedy}"
        ));
    } else if others.len() > 1 {
        warnings.push(format!(
            "these labels in {header} count as genuine: {other_list}; if any means fraud, {remedy} with all \
             that do"
        ));
    }

    Ok(fraud)
}

/// Returns the requested labels as the file spells them.
fn requested_fraud(column: &Profile, requested: &[String], style: OptionStyle) -> Result<Vec<String>> {
    let header = &column.header;
    let Some(values) = column.categories() else { return Ok(requested.to_vec()) };
    let all = listed(values.keys());

    let mut found = Vec::new();
    for wanted in requested {
        let is_same = |label: &&String| {
            label.eq_ignore_ascii_case(wanted)
                || number(label).is_some_and(|value| Some(value) == number(wanted))
        };
        let spellings: Vec<_> = values.keys().filter(is_same).cloned().collect();
        ensure!(
            !spellings.is_empty(),
            "{}: {header} never has the value {wanted}; use any of: {all}",
            style.name("fraud")
        );
        found.extend(spellings);
    }

    Ok(found)
}

/// Guesses the labels that mean fraud. Returns `None` if the column does not appear to hold labels.
pub(super) fn fraud_values(column: &Profile) -> Option<Vec<String>> {
    if column.is_named("score amount count rate id") {
        return None;
    }

    let values = column.categories()?;
    let with = |meaning| values.keys().filter(move |value| means_fraud(value) == Some(meaning));
    let fraud = Vec::from_iter(with(true).cloned());
    match (with(false).next(), &fraud[..]) {
        // A short file may have no fraud.
        (Some(genuine), []) => {
            let pairs =
                [("0", "1"), ("0.0", "1.0"), ("false", "true"), ("False", "True"), ("genuine", "fraud")];
            pairs.iter().find(|pair| pair.0 == genuine).map(|pair| vec![pair.1.to_owned()])
        }
        (None, []) => None,
        // Without a 0, any of the numbers could be the genuine class.
        (None, [_, _, ..]) if column.numbers > 0 => None,
        _ => Some(fraud),
    }
}

fn means_fraud(label: &str) -> Option<bool> {
    if let Some(number) = number(label) {
        return (number.fract() == 0.0).then_some(number > 0.0);
    }

    let name = snake_case(label);
    let has = |stems: &str| name.split('_').any(|word| stems.split(' ').any(|stem| word.starts_with(stem)));
    let genuine = has("no genuine legit good ok valid false").then_some(false);

    parse_boolean(label)
        .or(genuine)
        .or(has("fraud chargeback bad scam stolen takeover illicit").then_some(true))
}
