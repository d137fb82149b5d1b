//! The number formats of the terminal and HTML reports.

use crate::cli::output::{counted, grouped};
use tollgate_analysis::results::PolicyPerformance;
use tollgate_casework::responses::Numeric;

/// The ISO 4217 currencies whose minor unit is not a hundredth, with their number of decimal places.
const MINOR_DIGITS: [(usize, &str); 3] = [
    (0, "BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX UYI VND VUV XAF XOF XPF"),
    (3, "BHD IQD JOD KWD LYD OMR TND"),
    (4, "CLF UYW"),
];

/// Formats a count with a noun, such as `1,200 events`.
pub(super) fn count_of(count: u64, noun: &str) -> String {
    counted(grouped(count), noun)
}

/// Formats a number with thousands separators and a fixed number of decimal places.
pub(super) fn decimal(value: f64, places: usize) -> String {
    let text = format!("{:.places$}", value.abs());
    let (whole, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
    let whole = whole.parse().map_or_else(|_| whole.to_string(), grouped);
    let sign = if value < 0.0 { "-" } else { "" };
    format!("{sign}{whole}{fraction}")
}

/// Formats a fraction as a percentage. Only exactly none and all appear as 0% and 100%.
pub(super) fn percent(fraction: f64) -> String {
    match fraction * 100.0 {
        0.0 => "0%".to_string(),
        100.0 => "100%".to_string(),
        ..0.05 => "<0.1%".to_string(),
        99.95.. => ">99.9%".to_string(),
        value => format!("{value:.1}%"),
    }
}

/// Formats a confidence interval in percentages, rounded outward. Only one below 10% has a decimal place.
pub(super) fn interval([low, high]: [f64; 2]) -> String {
    let steps = if high < 0.1 { 10.0 } else { 1.0 };

    // The tolerance keeps 0.29, which is stored as 0.2899..., from becoming 28.
    let low = (low * 100.0 * steps + 1e-9).floor() / steps;
    let high = (high * 100.0 * steps - 1e-9).ceil().abs() / steps;
    format!("{low}–{high}%")
}

/// Formats a proportion with its confidence interval.
pub(super) fn estimate(value: Option<f64>, bounds: Option<[f64; 2]>) -> String {
    match (value, bounds) {
        (None, _) => "n/a".to_string(),
        (Some(value), None) => percent(value),
        (Some(value), Some(bounds)) => format!("{} ({})", percent(value), interval(bounds)),
    }
}

/// The format of a policy's amounts. It yields empty text if there are none, or if they cannot be added up.
#[derive(Clone, Copy, Default)]
pub(super) struct Money<'a> {
    currency: Option<&'a str>,
    /// Whether amounts are in the currency's minor unit, or `None` if they are not shown.
    minor_units: Option<bool>,
}

impl<'a> Money<'a> {
    /// Returns the format of the totals over all events.
    pub(super) fn of(performance: &'a PolicyPerformance) -> Money<'a> {
        match performance.outcomes.first() {
            Some(first) if !has_several_currencies(performance) => {
                Money::in_currency(performance, first.currency.as_deref())
            }
            _ => Money::default(),
        }
    }

    pub(super) fn in_currency(performance: &PolicyPerformance, currency: Option<&'a str>) -> Money<'a> {
        Money { currency, minor_units: performance.minor_units }
    }

    pub(super) fn total(self, amount: &Option<Numeric>) -> String {
        let amount = amount.as_ref().and_then(|amount| match amount {
            Numeric::Number(number) => number.as_f64(),
            Numeric::Text(text) => text.parse().ok(),
        });
        self.amount(amount.unwrap_or(f64::NAN))
    }

    pub(super) fn amount(self, stored: f64) -> String {
        let Some(is_minor) = self.minor_units else { return String::new() };
        if !stored.is_finite() {
            return "n/a".to_string();
        }

        let code = self.currency.unwrap_or_default();
        let listed = MINOR_DIGITS.iter().find(|(_, codes)| codes.split(' ').any(|listed| listed == code));
        let places = listed.map_or(2, |(places, _)| *places);
        let scale = 10f64.powi(places as i32);
        let value = if is_minor { stored.abs() / scale } else { stored.abs() };

        // An amount below the minor unit, as in bitcoin, must not appear to be zero.
        let is_tiny = value > 0.0 && value < 1.0 / scale;
        let number = decimal(value, if is_tiny { 8 } else { places });
        let sign = if stored < 0.0 { "-" } else { "" };
        match code {
            "" => format!("{sign}{number}"),
            "USD" => format!("{sign}${number}"),
            "EUR" => format!("{sign}€{number}"),
            "GBP" => format!("{sign}£{number}"),
            code => format!("{sign}{number} {code}"),
        }
    }

    /// Returns `, amount X` for the end of a sentence, or nothing if amounts are not shown.
    pub(super) fn clause(self, amount: &Option<Numeric>) -> String {
        self.minor_units.map(|_| format!(", amount {}", self.total(amount))).unwrap_or_default()
    }
}

pub(super) fn has_several_currencies(performance: &PolicyPerformance) -> bool {
    performance.outcomes.windows(2).any(|pair| pair[0].currency != pair[1].currency)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_does_not_hide_rare_events() {
        let percentages = [0.0, 0.0001, 0.5896, 0.9999, 1.0].map(percent);
        assert_eq!(percentages, ["0%", "<0.1%", "59.0%", ">99.9%", "100%"]);

        let intervals = [[0.0, 0.0], [0.0, 0.004], [0.29, 0.56], [0.996, 1.0]].map(interval);
        assert_eq!(intervals, ["0–0%", "0–0.4%", "29–56%", "99–100%"]);
    }

    #[test]
    fn amounts_follow_the_currency_and_unit() {
        for (currency, minor_units, stored, expected) in [
            (Some("USD"), Some(true), 123_456_789.0, "$1,234,567.89"),
            (Some("EUR"), Some(false), -1999.999, "-€2,000.00"),
            (Some("JPY"), Some(true), 1500.0, "1,500 JPY"),
            (Some("KWD"), Some(true), 1500.0, "1.500 KWD"),
            (Some("BTC"), Some(false), 0.0004, "0.00040000 BTC"),
            (None, Some(true), 1.0, "0.01"),
            (None, Some(true), f64::NAN, "n/a"),
            (None, None, 0.0, ""),
        ] {
            assert_eq!(Money { currency, minor_units }.amount(stored), expected);
        }
    }
}
