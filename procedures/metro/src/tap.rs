//! Tap codes and the response to a tap: `card_accepted TINYINT, message STRING`.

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

/// The `card_events.activity_code` of an entry.
pub const ENTRY: i8 = 1;
pub const EXIT: i8 = -1;

/// The `card_events.accept` value of an accepted tap.
pub const ACCEPTED: i8 = 1;
pub const REJECTED: i8 = 0;
pub const FRAUD: i8 = -1;

/// The range of timestamps that can be formatted: the years 1 to 9999.
const TIMES_US: std::ops::RangeInclusive<i64> = -62_135_596_800_000_000..=253_402_300_799_999_999;

/// Converts a tap's timestamp from milliseconds to microseconds, checking its range.
pub(crate) fn event_time_us(date_time_ms: i64) -> Result<i64, Abort> {
    date_time_ms
        .checked_mul(1000)
        .filter(|us| TIMES_US.contains(us))
        .ok_or_else(|| Abort::user(format!("date_time {date_time_ms} ms is out of range")))
}

pub(crate) fn unknown_station(station_id: i32) -> Abort {
    Abort::user(format!("unknown station {station_id}"))
}

/// The response to a tap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TapResponse {
    CardInvalid,
    CardDisabled,
    /// The balance, in cents.
    InsufficientBalance(i32),
    CardExpired,
    Fraudulent,
    /// The remaining balance, in cents.
    RemainingBalance(i32),
    /// The expiration time of an unlimited card, in microseconds since the Unix epoch.
    CardExpires(i64),
    ExitRecorded,
}

impl TapResponse {
    fn accepted(self) -> i8 {
        let accepted = matches!(
            self,
            TapResponse::RemainingBalance(_) | TapResponse::CardExpires(_) | TapResponse::ExitRecorded
        );
        i8::from(accepted)
    }

    /// Writes the message. This runs for every tap, so it avoids `std::fmt` where possible.
    #[inline]
    fn put_message(self, row: &mut RowWriter<'_>) {
        match self {
            TapResponse::CardInvalid => row.put_str("Card Invalid"),
            TapResponse::CardDisabled => row.put_str("Card Disabled"),
            TapResponse::CardExpired => row.put_str("Card Expired"),
            TapResponse::Fraudulent => row.put_str("Fraudulent transaction"),
            TapResponse::ExitRecorded => row.put_str(""),
            TapResponse::InsufficientBalance(cents) => {
                with_money("Card has insufficient balance: ", cents, |text| row.put_pieces(text))
            }
            TapResponse::RemainingBalance(cents) => {
                with_money("Remaining Balance: ", cents, |text| row.put_pieces(text))
            }
            TapResponse::CardExpires(us) => {
                row.put_pieces(&["Card Expires: ", &timestamp::Display(us).to_string()])
            }
        };
    }
}

/// Formats cents as `D.CC`.
pub(crate) fn money(cents: i32) -> String {
    with_money("", cents, |text| text.concat())
}

/// Passes `prefix` and the amount as `D.CC` to `consume` as string fragments, without allocating.
#[inline(always)]
fn with_money<T>(prefix: &str, cents: i32, consume: impl FnOnce(&[&str]) -> T) -> T {
    let amount = cents.unsigned_abs();
    let mut dollars = itoa::Buffer::new();
    let digit = |number: u32| &"0123456789"[number as usize % 10..][..1];
    let sign = if cents < 0 { "-" } else { "" };
    consume(&[prefix, sign, dollars.format(amount / 100), ".", digit(amount / 10), digit(amount)])
}

static HEADER: LazyLock<TableHeader> =
    LazyLock::new(|| TableHeader::new(TapResponse::RESULT_COLUMNS.iter().copied()));

impl ToResults for TapResponse {
    const RESULT_COLUMNS: &'static [(&'static str, Type)] =
        &[("card_accepted", Type::TinyInt), ("message", VARCHAR_DEFAULT)];

    #[inline]
    fn to_results(self, results: &mut Results<'_>) {
        results.one_row(&HEADER, |row| self.put_message(row.put_i8(self.accepted())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn money_formats_as_dollars_and_cents() {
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
