//! Generates a deterministic, time-ordered stream of payments. Each payment carries its columns, plus the
//! count and sum of the user's earlier payments in eight sliding windows.

use std::collections::BTreeMap;

use crate::transit::random::Random;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

/// The name and width of each window. For a payment at `t`, a window covers `(t - width, t]` and excludes the
/// payment itself.
pub(crate) const WINDOWS: [(&str, i64); 8] = [
    ("1m", MINUTE_MS),
    ("10m", 10 * MINUTE_MS),
    ("1h", HOUR_MS),
    ("6h", 6 * HOUR_MS),
    ("12h", 12 * HOUR_MS),
    ("1d", DAY_MS),
    ("3d", 3 * DAY_MS),
    ("7d", 7 * DAY_MS),
];

pub(crate) const COLUMNS: [&str; 3] = ["amount", "merchantRisk", "countryRisk"];

/// Number of fields per payment: the columns, followed by each window's count and sum.
pub(crate) const FIELDS: usize = COLUMNS.len() + 2 * WINDOWS.len();

/// 2026-01-05 05:00:00 UTC.
const FIRST_MS: i64 = 1_767_589_200_000;

/// Mean number of payments per user per day.
const PER_USER_AND_DAY: i64 = 4;

/// One in this many payments comes from a user who paid recently. Without these repeat payments, the short
/// windows would be empty.
const REPEAT_ONE_IN: u32 = 3;
/// Number of lookback distances for choosing that user: 1, 2, 4 and so on, up to 8,192 payments.
const REPEAT_DOUBLINGS: u32 = 14;

#[derive(Clone, Debug)]
pub(crate) struct Payment {
    pub(crate) user: i64,
    pub(crate) at_ms: i64,
    pub(crate) fields: [i64; FIELDS],
}

/// Returns the name by which rules refer to a field, such as `amount`, `count1m` or `sum1m`.
pub(crate) fn field_name(field: usize) -> String {
    match field.checked_sub(COLUMNS.len()) {
        None => COLUMNS[field].to_owned(),
        Some(value) => {
            let kind = ["count", "sum"][value % 2];
            format!("{kind}{}", WINDOWS[value / 2].0)
        }
    }
}

/// Generates `payments` payments spread over `users` users.
pub(crate) fn stream(seed: u64, payments: usize, users: u32) -> Vec<Payment> {
    let mut random = Random::new(seed);
    let mut histories: BTreeMap<i64, History> = BTreeMap::new();
    let mut stream: Vec<Payment> = Vec::with_capacity(payments);
    let step_ms = 2 * DAY_MS / (PER_USER_AND_DAY * i64::from(users));
    let mut at_ms = FIRST_MS;

    for number in 0..payments {
        at_ms += i64::from(random.below(step_ms as u32 + 1));
        let last = 1 << random.below(REPEAT_DOUBLINGS);
        let back = 1 + random.below(last) as usize;
        let user = match number.checked_sub(back) {
            Some(earlier) if random.one_in(REPEAT_ONE_IN) => stream[earlier].user,
            _ => i64::from(random.below(users)),
        };

        // The product skews the distribution toward small amounts.
        let amount = i64::from(1 + random.below(100) * random.below(100) * random.below(10) / 9);
        let history = histories.entry(user).or_default();
        let mut fields = [0; FIELDS];
        fields[0] = amount;
        fields[1] = i64::from(random.below(100));
        fields[2] = i64::from(random.below(100));
        fields[COLUMNS.len()..].copy_from_slice(&history.windows_at(at_ms));

        history.add(at_ms, amount);
        stream.push(Payment { user, at_ms, fields });
    }

    stream
}

/// A user's payments, with the start index and running sum of each window.
#[derive(Default)]
struct History {
    payments: Vec<(i64, i64)>,
    begins: [usize; WINDOWS.len()],
    sums: [i64; WINDOWS.len()],
}

impl History {
    fn windows_at(&mut self, at_ms: i64) -> [i64; 2 * WINDOWS.len()] {
        let mut values = [0; 2 * WINDOWS.len()];
        for (window, (_, width_ms)) in WINDOWS.iter().enumerate() {
            let begin = &mut self.begins[window];
            while let Some((paid_ms, amount)) = self.payments.get(*begin)
                && *paid_ms <= at_ms - width_ms
            {
                self.sums[window] -= amount;
                *begin += 1;
            }

            values[2 * window] = (self.payments.len() - *begin) as i64;
            values[2 * window + 1] = self.sums[window];
        }

        values
    }

    fn add(&mut self, at_ms: i64, amount: i64) {
        self.payments.push((at_ms, amount));
        for sum in &mut self.sums {
            *sum += amount;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks every window against a full scan. Returns the number of payments for which the shortest window
    /// was not empty, and the number for which the longest window had expired entries.
    fn compare(stream: &[Payment]) -> (usize, usize) {
        let mut filled = 0;
        let mut emptied = 0;
        for (number, payment) in stream.iter().enumerate() {
            let before = || stream[..number].iter().filter(|past| past.user == payment.user);
            for (window, (_, width_ms)) in WINDOWS.iter().enumerate() {
                let inside = before().filter(|past| past.at_ms > payment.at_ms - width_ms);
                let (count, sum) =
                    inside.fold((0, 0), |(count, sum), past| (count + 1, sum + past.fields[0]));
                let field = COLUMNS.len() + 2 * window;
                assert_eq!(payment.fields[field..field + 2], [count, sum], "payment {number}, {width_ms} ms");
            }

            filled += usize::from(payment.fields[COLUMNS.len()] > 0);
            emptied += usize::from(payment.fields[FIELDS - 2] < before().count() as i64);
        }

        (filled, emptied)
    }

    #[test]
    fn windows_match_full_scan() {
        // More users means a shorter interval between payments.
        let (filled, _) = compare(&stream(1, 2_000, 2_000));
        let (_, emptied) = compare(&stream(1, 2_000, 20));
        assert!(filled > 50 && emptied > 500, "{filled}, {emptied}");
    }

    #[test]
    fn field_names_follow_field_order() {
        assert_eq!([0, 3, FIELDS - 1].map(field_name), ["amount", "count1m", "sum7d"]);
    }
}
