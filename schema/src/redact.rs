//! Redaction of card numbers in text that has no type: errors, logs, the audit log, notes and dead letters.
//! An ID can look like a card number, so keys, results and values that rules read must never be redacted.
//!
//! A card number has 13 to 19 digits, the prefix and length of a payment network, and a valid check digit. No
//! network starts with 1, which excludes current Unix times in every unit. All digits but the last four
//! become `*`, as PCI DSS 4.0 requirement 3.4.1 permits. The length is unchanged, so redaction is also safe
//! in binary encodings.

use crate::{catalog::TableDef, types::Type};
use std::{borrow::Cow, ops::Range};

const DIGITS_MIN: usize = 13;
const DIGITS_MAX: usize = 19;
const DIGITS_SHOWN: usize = 4;

/// The length from which a word of hexadecimal digits counts as a hash or an ID.
const HASH_DIGITS_MIN: usize = 24;

/// The names of the system table columns that hold text written by people.
const FREE_TEXT_COLUMNS: [&str; 7] = ["APPEAL", "BODY", "LAST_ERROR", "NOTE", "REASON", "REASONS", "RULING"];

/// The separators between the groups of a card number.
const SEPARATORS: [&str; 8] = [" ", "-", ".", "/", "+", "_", "\u{a0}", "\u{2013}"];

/// Returns the position of each card number, including the separators between its groups. A number can be
/// percent-encoded, as in a URL. The positions can overlap.
pub fn card_numbers(bytes: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut encoded = Vec::new();
    if bytes.contains(&b'%') {
        let (decoded, offsets) = percent_decode(bytes);
        encoded.extend(plain_numbers(&decoded).map(|number| offsets[number.start]..offsets[number.end]));
    }

    // The text is also searched as it is, because a percent sign can be a wildcard.
    plain_numbers(bytes).chain(encoded)
}

/// Returns the decoded bytes, and the original offsets of each of them and of the end.
fn percent_decode(bytes: &[u8]) -> (Vec<u8>, Vec<usize>) {
    let hex_at = |offset: usize| char::from(*bytes.get(offset)?).to_digit(16);
    let mut decoded = Vec::new();
    let mut offsets = vec![0];
    let mut next = 0;

    while let Some(mut byte) = bytes.get(next).copied() {
        next += 1;
        // Repeat to undo multiple encoding, such as `%2520` for a space.
        while byte == b'%'
            && let Some((high, low)) = hex_at(next).zip(hex_at(next + 1))
        {
            byte = (high * 16 + low) as u8;
            next += 2;
        }

        decoded.push(byte);
        offsets.push(next);
    }

    (decoded, offsets)
}

fn plain_numbers(bytes: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut next = 0;
    std::iter::from_fn(move || {
        loop {
            let start = next + bytes[next..].iter().position(u8::is_ascii_digit)?;
            let end = card_number_end(bytes, start);
            next = end.unwrap_or_else(|| start + digit_count(&bytes[start..]));
            if let Some(end) = end {
                return Some(start..end);
            }
        }
    })
}

/// Redacts one of the [`card_numbers`].
pub fn mask(number: &mut [u8]) {
    for digit in number.iter_mut().rev().filter(|byte| byte.is_ascii_digit()).skip(DIGITS_SHOWN) {
        *digit = b'*';
    }
}

/// Redacts the card numbers in bytes of any encoding. The result is borrowed if there are none.
pub fn bytes(original: &[u8]) -> Cow<'_, [u8]> {
    let mut redacted = Cow::from(original);
    for number in card_numbers(original) {
        mask(&mut redacted.to_mut()[number]);
    }

    redacted
}

/// Like [`bytes`], but also finds card numbers within longer runs of digits, as in a fixed-width record. This
/// alters many long reference numbers, so it does not suit text that people write.
pub fn record(original: &[u8]) -> Cow<'_, [u8]> {
    let mut redacted = bytes(original);
    let mut start = 0;
    for run in original.split(|byte| !byte.is_ascii_digit()) {
        if run.len() > DIGITS_MAX && (DIGITS_MIN..=DIGITS_MAX).any(|length| run.windows(length).any(is_valid))
        {
            mask(&mut redacted.to_mut()[start..start + run.len()]);
        }
        start += run.len() + 1;
    }

    redacted
}

/// Redacts the card numbers in a string. The result is borrowed if there are none.
pub fn text(original: &str) -> Cow<'_, str> {
    match bytes(original.as_bytes()) {
        Cow::Borrowed(_) => original.into(),
        Cow::Owned(redacted) => String::from_utf8(redacted).expect("only ASCII digits are replaced").into(),
    }
}

/// Redacts the card numbers in a string in place.
pub fn in_place(original: &mut String) {
    if let Cow::Owned(redacted) = text(original) {
        *original = redacted;
    }
}

/// Replaces every digit of each number that has six or more, with or without separators. This is for text
/// that may quote a tokenized value of any kind.
pub fn long_numbers(original: &str) -> String {
    let is_numeric = |character: char| character.is_ascii_digit() || " +-./()".contains(character);
    let mask_part = |part: &str| match part.bytes().filter(u8::is_ascii_digit).count() {
        0..6 => part.to_string(),
        _ => part.replace(|character: char| character.is_ascii_digit(), "*"),
    };
    original.split_inclusive(|character| !is_numeric(character)).map(mask_part).collect()
}

impl TableDef {
    /// Returns the positions of the columns that the store redacts on every write.
    pub fn free_text_columns(&self) -> impl Iterator<Item = usize> {
        let is_system = self.is_internal() && self.derived_from().is_none();
        let is_free_text = move |position: &usize| {
            // A binary column with such a name, like the body of a decision, holds encoded data.
            let column = &self.columns[*position];
            is_system
                && matches!(column.column_type, Type::Varchar { .. })
                && FREE_TEXT_COLUMNS.contains(&column.name.as_str())
        };
        (0..self.columns.len()).filter(is_free_text)
    }
}

fn digit_count(bytes: &[u8]) -> usize {
    bytes.iter().take_while(|byte| byte.is_ascii_digit()).count()
}

/// Returns the end of the card number that begins with the run of digits at `start`, if there is one.
fn card_number_end(bytes: &[u8], start: usize) -> Option<usize> {
    let mut end = start + digit_count(&bytes[start..]);
    if end - start != 4 {
        // In a binary encoding, the tag or length of the next field can look like another digit.
        let is_binary = bytes[0] < b' ' && !bytes[0].is_ascii_whitespace();
        let mut ends = [end].into_iter().chain(is_binary.then_some(end - 1));
        return ends.find(|&end| is_valid(&bytes[start..end]) && !is_part_of_other_value(bytes, start..end));
    }

    // A printed number starts with a group of four digits, and has one kind of separator. What follows it,
    // such as an expiry date, can look like another group.
    let separator = SEPARATORS.into_iter().map(str::as_bytes).find(|text| bytes[end..].starts_with(text))?;
    let mut digits = bytes[start..end].to_vec();
    let mut longest = None;
    while let Some(rest) = bytes[end..].strip_prefix(separator)
        && digits.len() < DIGITS_MAX
    {
        let group = &rest[..digit_count(rest)];
        if !(1..=6).contains(&group.len()) {
            break;
        }

        digits.extend_from_slice(group);
        end += separator.len() + group.len();
        if is_valid(&digits) {
            longest = Some(end);
        }
        if group.len() < 4 {
            break;
        }
    }

    longest
}

/// Returns whether digits are the fraction of a number, or lie within a hash or a token.
fn is_part_of_other_value(bytes: &[u8], digits: Range<usize>) -> bool {
    let before = &bytes[..digits.start];
    let hex_before = before.iter().rev().take(HASH_DIGITS_MIN).take_while(|byte| byte.is_ascii_hexdigit());
    let hex_after =
        bytes[digits.end..].iter().take(HASH_DIGITS_MIN).take_while(|byte| byte.is_ascii_hexdigit());

    matches!(before, [.., b'0'..=b'9', b'.'])
        || hex_before.count() + digits.len() + hex_after.count() >= HASH_DIGITS_MIN
}

/// Returns whether ASCII digits have the prefix and length of a payment network, and pass the Luhn check.
fn is_valid(digits: &[u8]) -> bool {
    let is_issued = match (digits, digits.len()) {
        (_, length) if !(DIGITS_MIN..=DIGITS_MAX).contains(&length) => false,
        // Mir and the second series of Mastercard.
        ([b'2', b'2'..=b'7', ..], length) => length == 16,
        // American Express, and then Diners Club and JCB.
        ([b'3', b'4' | b'7', ..], length) => length == 15,
        ([b'3', b'0' | b'5' | b'6' | b'8' | b'9', ..], length) => length >= 14,
        // Visa.
        ([b'4', ..], length) => matches!(length, 13 | 16 | 19),
        // Mastercard, and then Maestro, Discover, UnionPay and RuPay.
        ([b'5', b'1'..=b'5', ..], length) => length == 16,
        ([b'5', b'0' | b'6'..=b'8', ..] | [b'6', ..], _) => true,
        // RuPay and Troy.
        ([b'8', b'1' | b'2', ..] | [b'9', b'7', b'9', b'2', ..], length) => length == 16,
        _ => false,
    };

    let weighted = digits.iter().rev().enumerate().map(|(position, digit)| {
        let value = u32::from(digit - b'0') << (position % 2);
        value / 10 + value % 10
    });
    is_issued && weighted.sum::<u32>() % 10 == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ddl;

    #[test]
    fn card_numbers_keep_their_length_and_last_four_digits() {
        for (original, expected) in [
            ("4111111111111111", "************1111"),
            ("é card4111111111111111,5555555555554444.", "é card************1111,************4444."),
            ("%B378282246310005^DOE", "%B***********0005^DOE"),
            ("\0 41111111111111112\x01a", "\0 ************11112\x01a"),
            ("3782-822463-10005", "****-******-*0005"),
            ("in 2026 4111 1111 1111 1111 1228 737", "in 2026 **** **** **** 1111 1228 737"),
            ("2223003122003222 6205500000000000004", "************3222 ***************0004"),
        ] {
            assert_eq!(text(original), expected);
        }
    }

    #[test]
    fn card_numbers_are_redacted_in_any_notation() {
        let digits = |original: &str| text(original).replace(|character: char| !character.is_numeric(), "");
        for separator in ["", " ", "-", ".", "/", "+", "_", "%20", "%2F", "%2520", "%C2%A0", "\u{2013}"] {
            let number = ["4012", "8888", "8888", "1881"].join(separator);
            assert_eq!(digits(&format!("GET /card-{number}/give")), "1881", "{separator}");
        }

        assert_eq!(text("%34012888888881%38%38%31"), "%**************%**%38%31");
        assert_eq!(text("LIKE '%4012888888881881%'"), "LIKE '%************1881%'");
    }

    #[test]
    fn records_lose_card_numbers_that_adjoin_other_digits() {
        let redacted = record(b"0200C164111111111111111001000,00000000000000000001");
        assert_eq!(&*redacted, b"0200C********************1000,00000000000000000001");
    }

    #[test]
    fn other_numbers_are_unchanged() {
        let times =
            (0..10).flat_map(|last| [13, 16, 19].map(|width| format!("{:0<1$}{last}", 18, width - 1)));
        let others = [
            "4111111111111112",
            "41111111111111110000",
            "0.4111111111111111",
            "tok_4111111111111111abcdef0123456789",
            "41111111-1111-4111-8111-111111111111",
            "4111 1111-1111 1111",
            "4111-",
        ];

        for original in times.chain(others.map(String::from)) {
            assert_eq!(text(&original), original);
        }
    }

    /// A new column must be added either to [`FREE_TEXT_COLUMNS`] or to the list in this test.
    #[test]
    fn every_long_string_in_a_system_table_is_classified() {
        // Keys, names and documents must not change. The audit log redacts its entries before it hashes them.
        const VERBATIM: &str = "ACTION CASE_ID CHANGES CONFIGS CONTENT COUNTERPART CURRENCY CUSTOMER DDL \
            ENTITY ENTITY_KEY ENTRY EVENT_ID FIELD GUARDS HOLDER KIND LEDGER METADATA MISSING NAME ORIGIN \
            PACK PARTITIONS PAYLOAD POLICY PROCEDURE_NAME REVIEWER RULE_NAME RULE_NAMES RULES SEVERITY STATE \
            SUBJECT USER_NAME VERDICT WEBHOOK";

        for table in ddl::parse(include_str!("../builtin.sql")).unwrap().tables {
            for (position, column) in table.columns.iter().enumerate() {
                let is_long = matches!(column.column_type, Type::Varchar { max: 256.., .. });
                let is_classified = table.free_text_columns().any(|free_text| free_text == position)
                    || VERBATIM.split(' ').any(|name| name == column.name);
                assert!(!is_long || is_classified, "{}.{}", table.name, column.name);
            }
        }
    }
}
