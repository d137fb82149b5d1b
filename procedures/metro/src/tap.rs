//! What a tap is, and the answer to one: `card_accepted TINYINT, message STRING`.

use std::sync::LazyLock;
use tollgate_procedures::{
    abort::Abort,
    results::{Results, ToResults},
};
use tollgate_schema::{
    codec::table::{RowWriter, TableHeader},
    types::{Type, VARCHAR_DEFAULT},
    value::timestamp,
};

/// `card_events.activity_code`.
pub const ENTRY: i8 = 1;
pub const EXIT: i8 = -1;

/// `card_events.accept`.
pub const ACCEPTED: i8 = 1;
pub const REJECTED: i8 = 0;
pub const FRAUD: i8 = -1;

/// Times that can be printed: the years 1 to 9999.
const TIMES_US: std::ops::RangeInclusive<i64> = -62_135_596_800_000_000..=253_402_300_799_999_999;

/// A tap's time comes in milliseconds, is kept in microseconds.
pub(crate) fn event_time_us(date_time_ms: i64) -> Result<i64, Abort> {
    date_time_ms
        .checked_mul(1000)
        .filter(|us| TIMES_US.contains(us))
        .ok_or_else(|| Abort::user(format!("date_time {date_time_ms} ms is out of range")))
}

/// Why a station is refused: the text names it.
pub(crate) fn unknown_station(station_id: i32) -> Abort {
    Abort::user(format!("unknown station {station_id}"))
}

/// The answer to a tap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    CardInvalid,
    CardDisabled,
    /// The balance, in cents.
    InsufficientBalance(i32),
    CardExpired,
    Fraudulent,
    /// The balance that is left, in cents.
    RemainingBalance(i32),
    /// When an unlimited card ends, microseconds.
    CardExpires(i64),
    ExitRecorded,
}

impl Answer {
    fn accepted(self) -> i8 {
        let accepted =
            matches!(self, Answer::RemainingBalance(_) | Answer::CardExpires(_) | Answer::ExitRecorded);
        i8::from(accepted)
    }

    /// The text, without going through the formatting machinery: every tap has one.
    #[inline]
    fn put_message(self, row: &mut RowWriter<'_>) {
        match self {
            Answer::CardInvalid => row.put_str("Card Invalid"),
            Answer::CardDisabled => row.put_str("Card Disabled"),
            Answer::CardExpired => row.put_str("Card Expired"),
            Answer::Fraudulent => row.put_str("Fraudulent transaction"),
            Answer::ExitRecorded => row.put_str(""),
            Answer::InsufficientBalance(cents) => {
                with_money("Card has insufficient balance: ", cents, |text| row.put_pieces(text))
            }
            Answer::RemainingBalance(cents) => {
                with_money("Remaining Balance: ", cents, |text| row.put_pieces(text))
            }
            Answer::CardExpires(us) => {
                row.put_pieces(&["Card Expires: ", &timestamp::Display(us).to_string()])
            }
        };
    }
}

/// Cents as answers have them.
pub(crate) fn money(cents: i32) -> String {
    with_money("", cents, |text| text.concat())
}

/// Shows the pieces of some words with cents as `D.CC` behind them.
#[inline(always)]
fn with_money<T>(words: &str, cents: i32, show: impl FnOnce(&[&str]) -> T) -> T {
    let (amount, mut dollars) = (cents.unsigned_abs(), itoa::Buffer::new());
    let digit = |number: u32| &"0123456789"[number as usize % 10..][..1];
    let sign = if cents < 0 { "-" } else { "" };
    show(&[words, sign, dollars.format(amount / 100), ".", digit(amount / 10), digit(amount)])
}

static HEADER: LazyLock<TableHeader> =
    LazyLock::new(|| TableHeader::new([("card_accepted", Type::TinyInt), ("message", VARCHAR_DEFAULT)]));

impl ToResults for Answer {
    #[inline]
    fn to_results(self, results: &mut Results<'_>) {
        results.one_row(&HEADER, |row| self.put_message(row.put_i8(self.accepted())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn money_reads_as_dollars_and_cents() {
        let texts =
            [(0, "0.00"), (5, "0.05"), (99, "0.99"), (250, "2.50"), (-7, "-0.07"), (100_000, "1000.00")];
        for (cents, text) in texts {
            assert_eq!(money(cents), text);
        }
        for cents in [i32::MIN, i32::MAX] {
            assert_eq!(money(cents).replace('.', ""), cents.to_string());
        }
    }
}
