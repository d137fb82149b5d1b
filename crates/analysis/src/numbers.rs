//! Parses the numbers that occur in files of past events.

use std::borrow::Cow;
use tollgate_rules::model::NumberFormat;

const CURRENCY_SYMBOLS: [char; 6] = ['$', '€', '£', '¥', '₹', ' '];

/// The thousands separators that do not depend on the format.
const SPACERS: [char; 4] = [' ', '\u{a0}', '\u{202f}', '\''];

/// Converts a number to plain notation. Returns `None` unless it is valid in the format. The plain format
/// returns any text unchanged.
pub fn plain_number(text: &str, format: NumberFormat) -> Option<Cow<'_, str>> {
    let (thousands, point) = match format {
        NumberFormat::Plain => return Some(text.into()),
        NumberFormat::Point => (',', '.'),
        NumberFormat::Comma => ('.', ','),
    };
    if !text.contains(thousands) && text.parse::<f64>().is_ok() {
        return Some(text.into());
    }

    // Accounting software puts a negative amount in parentheses, or its sign at the end.
    let trim = |text| {
        str::trim_matches(text, |character| CURRENCY_SYMBOLS.contains(&character) || character == '\u{a0}')
    };
    let text = trim(text);
    let enclosed = text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    let negated = enclosed.or(text.strip_prefix(['-', '−'])).or(text.strip_suffix('-'));
    let digits = trim(negated.or(text.strip_prefix('+')).unwrap_or(text));

    let (whole, fraction) = digits.split_once(point).unwrap_or((digits, ""));
    let groups =
        Vec::from_iter(whole.split(|character| character == thousands || SPACERS.contains(&character)));
    let is_grouped = match groups[..] {
        // India groups all but the last three digits in pairs.
        [first, ref middle @ .., last] => {
            (1..=3).contains(&first.len())
                && !first.starts_with('0')
                && middle.iter().all(|group| (2..=3).contains(&group.len()))
                && last.len() == 3
        }
        _ => !whole.is_empty() || !fraction.is_empty(),
    };
    let has_only_digits =
        groups.iter().chain([&fraction]).all(|part| part.bytes().all(|it| it.is_ascii_digit()));

    let sign = if negated.is_some() { "-" } else { "" };
    let zero = if whole.is_empty() { "0" } else { "" };
    let point = if fraction.is_empty() { "" } else { "." };
    (is_grouped && has_only_digits)
        .then(|| format!("{sign}{zero}{}{point}{fraction}", groups.concat()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_only_valid_numbers() {
        for (text, point, comma) in [
            ("45", Some("45"), Some("45")),
            ("45.25", Some("45.25"), None),
            ("45,25", None, Some("45.25")),
            ("1,234", Some("1234"), Some("1.234")),
            ("0.125", Some("0.125"), None),
            ("-$1,234.50", Some("-1234.50"), None),
            ("$-7.00", Some("-7.00"), None),
            ("($12.00)", Some("-12.00"), None),
            ("1 234,50 €", None, Some("1234.50")),
            ("1.234,50-", None, Some("-1234.50")),
            ("12,34,567.8", Some("1234567.8"), None),
            ("1e-3", Some("1e-3"), Some("1e-3")),
            ("01.02.2026", None, None),
            ("4111 1111 1111 1111", None, None),
            ("$", None, None),
        ] {
            assert_eq!(plain_number(text, NumberFormat::Point).as_deref(), point, "{text}");
            assert_eq!(plain_number(text, NumberFormat::Comma).as_deref(), comma, "{text}");
        }
    }
}
