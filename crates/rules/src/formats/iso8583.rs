//! Decodes and encodes ISO 8583:1987 card messages, which consist of a message type indicator (MTI), a bitmap
//! and the fields that the bitmap lists. Error messages never include field contents.

use super::{EventResult, MessageError, member_error};
use crate::model::{Content, Conversion, Dialect, Encoding, Input, Layout};
use tollgate_procedures::transaction::Outcome;

/// The layouts of fields 1 to 104 in the standard's notation. Lengths of `b` fields are in bytes.
const STANDARD: &str = "
    b8 n..19 n6 n12 n12 n12 n10 n8 n8 n8 n6 n6 n4 n4 n4 n4
    n4 n4 n3 n3 n3 n3 n3 n3 n2 n2 n1 x+n8 x+n8 x+n8 x+n8 n..11
    n..11 ns..28 z..37 ans...104 an12 an6 an2 an3 ans8 ans15 ans40 an..25 an..76 an...999 an...999 an...999
    an3 an3 an3 b8 n16 an...240 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999
        ans...999 ans...999 b8
    b1 n1 n2 n3 n3 n3 n4 n4 n6 n10 n10 n10 n10 n10 n10 n10
    n10 n12 n12 n12 n12 n16 n16 n16 n16 n42 an1 an2 an5 an7 an42 b8
    x+n16 ans25 n..11 n..11 ans..17 ans..28 ans..28 ans...100";

/// The layout of fields 105 to 127, which the standard reserves.
const RESERVED: &str = "ans...999";

/// The fields echoed in a response so that the sender can match it to the request.
const ECHOED: [usize; 16] = [2, 3, 4, 7, 11, 12, 13, 15, 23, 32, 33, 37, 41, 42, 49, 90];
const RESPONSE_CODE: usize = 39;

/// The fields with sensitive card data: track data, the PIN block and chip data.
const SECRET: [usize; 5] = [35, 36, 45, 52, 55];
const TRACKS: [usize; 3] = [35, 36, 45];

impl Layout {
    fn parse(notation: &str) -> Option<Layout> {
        let (content, rest) =
            notation.split_at(notation.find(|symbol: char| symbol == '.' || symbol.is_ascii_digit())?);
        let content = match content.trim() {
            "n" => Content::Digits,
            "x+n" => Content::Amount,
            "z" => Content::Track,
            "a" | "an" | "ns" | "ans" => Content::Text,
            "b" => Content::Bytes,
            _ => return None,
        };

        // Each dot stands for one digit of the length prefix.
        let length = rest.trim_start_matches('.');
        let prefix = rest.len() - length.len();
        let length_max = length.parse().ok()?;
        (prefix <= 4 && (1..10_000).contains(&length_max)).then_some(Layout { content, prefix, length_max })
    }
}

/// A request, an advice or a reversal.
pub struct Request<'a> {
    encoding: Encoding,
    /// The MTI with the repeat bit cleared, so that a retransmission is treated as the same event.
    mti: u16,
    fields: Vec<Field<'a>>,
}

struct Field<'a> {
    number: usize,
    /// The raw bytes, including the length prefix.
    bytes: &'a [u8],
    text: String,
}

impl Dialect {
    /// Creates a dialect with the standard field layouts.
    pub fn new(encoding: Encoding) -> Dialect {
        let notations = STANDARD.split_whitespace().chain([RESERVED; 23]).chain(["b8"]);
        let layouts =
            notations.map(|notation| Layout::parse(notation).expect("the built-in layouts are valid"));
        let layouts: Vec<_> = layouts.collect();
        debug_assert_eq!(layouts.len(), 128, "each field has a layout");

        Dialect { encoding, layouts }
    }

    /// Overrides the standard layout of a field.
    pub(crate) fn set(&mut self, field: &str, notation: &str) -> Result<(), String> {
        let number = number_of(field).filter(|number| *number != RESPONSE_CODE);
        let number =
            number.ok_or_else(|| format!("invalid field number '{field}'; expected 2 to 128, except 39"))?;
        let layout = Layout::parse(notation);
        self.layouts[number - 1] = layout.ok_or_else(|| {
            format!("invalid field layout '{notation}'; expected a layout such as n6, ans..99 or b...255")
        })?;

        Ok(())
    }

    /// Decodes a message. Errors name the offending field.
    pub fn read<'a>(&self, bytes: &'a [u8]) -> Result<Request<'a>, MessageError> {
        let mut reader = Reader { encoding: self.encoding, rest: bytes };

        // The lowest bit marks a repeat: 0101 is a retransmitted 0100.
        let mti = reader.number(4).map_err(|reason| member_error("mti", reason))? as u16 & !1;
        if ![100, 120, 200, 220, 400, 420].contains(&mti) {
            return Err(member_error(
                "mti",
                "must be 0100, 0120, 0200, 0220, 0400, 0420 or a repeat of one of them",
            ));
        }

        // The bit of field 1 announces a secondary bitmap, for fields 65 to 128.
        let mut bitmap = reader.bitmap()? << 64;
        if bitmap & bit(1) != 0 {
            bitmap |= reader.bitmap()?;
        }

        let mut fields = Vec::with_capacity(bitmap.count_ones() as usize);
        for number in (2..=128).filter(|number| bitmap & bit(*number) != 0) {
            let before = reader.rest;
            let text =
                reader.field(self.layouts[number - 1]).map_err(|reason| member_error(number, reason))?;

            // A left-padded card number would be misread as a different card. Real card numbers never start
            // with 0.
            if self.encoding == Encoding::Bcd && number == 2 && text.len() % 2 == 1 && text.starts_with('0') {
                return Err(member_error(number, layout_error("is left-padded but must be right-padded")));
            }

            fields.push(Field { number, bytes: &before[..before.len() - reader.rest.len()], text });
        }

        if !reader.rest.is_empty() {
            return Err(member_error(
                "bitmap",
                layout_error("the message has data after the last listed field"),
            ));
        }

        Ok(Request { encoding: self.encoding, mti, fields })
    }
}

fn bit(field: usize) -> u128 {
    debug_assert!((1..=128).contains(&field), "field {field} is not in the bitmap");
    1 << (128 - field)
}

fn number_of(member: &str) -> Option<usize> {
    member.parse().ok().filter(|number| (2..=128).contains(number) && !member.starts_with('0'))
}

/// Appends a hint to an error. The usual cause is that the sender uses a different layout for an earlier
/// field.
fn layout_error(problem: &str) -> String {
    format!("{problem}; check that the policy's format and [iso8583.fields] match the sender's")
}

fn hexadecimal(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789ABCDEF"[usize::from(digit)])).collect()
}

struct Reader<'a> {
    encoding: Encoding,
    rest: &'a [u8],
}

impl Reader<'_> {
    fn take(&mut self, count: usize) -> Result<&[u8], String> {
        self.rest.split_off(..count).ok_or_else(|| layout_error("unexpected end of message"))
    }

    /// Reads `count` bytes as Latin-1.
    fn text(&mut self, count: usize) -> Result<String, String> {
        Ok(self.take(count)?.iter().map(|byte| char::from(*byte)).collect())
    }

    /// Reads `count` characters or BCD nibbles. An odd number of nibbles is left-padded in a fixed-length
    /// field and right-padded otherwise.
    fn symbols(&mut self, count: usize, is_fixed: bool) -> Result<String, String> {
        if self.encoding != Encoding::Bcd {
            return self.text(count);
        }
        let start = if is_fixed { count % 2 } else { 0 };
        Ok(hexadecimal(self.take(count.div_ceil(2))?)[start..start + count].to_string())
    }

    fn digits(&mut self, count: usize, is_fixed: bool) -> Result<String, String> {
        let digits = self.symbols(count, is_fixed)?;
        if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(layout_error("is not a number"));
        }
        Ok(digits)
    }

    fn number(&mut self, count: usize) -> Result<usize, String> {
        debug_assert!(count <= 4, "an MTI or length prefix has at most four digits");
        Ok(self.digits(count, true)?.bytes().fold(0, |number, digit| number * 10 + usize::from(digit - b'0')))
    }

    /// Reads `count` bytes and returns them in hexadecimal.
    fn bytes(&mut self, count: usize) -> Result<String, String> {
        if self.encoding != Encoding::Ascii {
            return self.take(count).map(hexadecimal);
        }

        let text = self.text(2 * count)?.to_ascii_uppercase();
        if !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(layout_error("is not hexadecimal"));
        }
        Ok(text)
    }

    fn bitmap(&mut self) -> Result<u128, MessageError> {
        let digits = self.bytes(8).map_err(|reason| member_error("bitmap", reason))?;
        Ok(u128::from_str_radix(&digits, 16).expect("the bitmap is 16 hexadecimal digits"))
    }

    fn field(&mut self, Layout { content, prefix, length_max }: Layout) -> Result<String, String> {
        let is_fixed = prefix == 0;
        let length = if is_fixed { length_max } else { self.number(prefix)? };
        if length > length_max {
            return Err(layout_error(&format!("is longer than {length_max}")));
        }

        match content {
            Content::Digits => self.digits(length, is_fixed),
            Content::Track => self.symbols(length, is_fixed),
            Content::Text => Ok(self.text(length)?.trim_matches(' ').to_string()),
            Content::Bytes => self.bytes(length),
            Content::Amount => match self.take(1)? {
                b"C" | b"0" => self.digits(length, is_fixed),
                b"D" => Ok(format!("-{}", self.digits(length, is_fixed)?)),
                _ => Err(layout_error("must start with C or D")),
            },
        }
    }
}

/// Checks that an input refers to a field that exists and may be stored. `feeds_token` is true for a source
/// field of a tokenized column.
pub(crate) fn check_input(input: &Input, feeds_token: bool) -> Result<(), String> {
    let member = input.member();
    match number_of(&member) {
        Some(number) if TRACKS.contains(&number) && feeds_token => Ok(()),
        Some(number) if SECRET.contains(&number) && input.conversion != Conversion::Given => Err(format!(
            "field {number} contains sensitive card data and cannot be stored; use given({number}) to test \
             for its presence, or map a track to an [event.fields] entry that a tokenized column reads"
        )),
        None if !["mti", "id", "original"].contains(&member.as_str()) => {
            Err(format!("unknown ISO 8583 field '{member}'; expected 2 to 128, mti, id or original"))
        }
        _ => Ok(()),
    }
}

/// Checks the format of a response code.
pub(crate) fn check_code(code: &str) -> Result<(), String> {
    let is_code = code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if !is_code {
        return Err(format!("invalid response code '{code}'; expected two characters, such as 05"));
    }
    Ok(())
}

impl Request<'_> {
    fn text(&self, number: usize) -> Option<&str> {
        self.fields.iter().find(|field| field.number == number).map(|field| field.text.as_str())
    }

    /// Returns a field by number, or one of the derived values `mti`, `id` and `original`.
    pub fn member(&self, name: &str) -> Option<String> {
        match name {
            "mti" => Some(format!("{:04}", self.mti)),
            // The ID has the layout of field 90, so a reversal's `original` equals the ID of the reversed
            // request.
            "id" => {
                let trace = self.text(11)?;
                let acquirer = self.text(32).unwrap_or("");

                // Terminals often omit the transmission time. The trace number alone would soon repeat.
                let time = match [7, 13, 12].map(|number| self.text(number)) {
                    [Some(sent), ..] => sent.to_string(),
                    [_, Some(date), Some(time)] => format!("{date}{time}"),
                    [.., time] => {
                        self.text(37).filter(|reference| !reference.is_empty()).or(time)?.to_string()
                    }
                };
                Some(format!("{:04}{trace}{time}{acquirer:0>11}", self.mti))
            }
            "original" => {
                // The first 31 digits are the MTI (4), trace number (6), time (10) and acquirer (11).
                let (mti, rest) = self.text(90)?.get(..31)?.split_at_checked(4)?;
                Some(format!("{:04}{rest}", mti.parse::<u16>().ok()? & !1))
            }
            field => self.text(number_of(field)?).map(str::to_string),
        }
    }

    pub(super) fn encode_response(&self, result: &EventResult<'_>) -> Vec<u8> {
        debug_assert!(self.mti.is_multiple_of(20), "only requests and advices have a response");

        let code = match (self.mti, result.code, result.outcome) {
            // Advices and reversals report completed actions. The sender retries until they are acknowledged.
            (120 | 220 | 400 | 420, ..) => "00",
            (_, Some(code), _) => code,
            (.., Outcome::Accept) => "00",
            (.., Outcome::Review | Outcome::None) => "01",
            (.., Outcome::Reject) => "05",
            (.., Outcome::Block) => "59",
        };

        let echoed = self.fields.iter().filter(|field| ECHOED.contains(&field.number));
        let mut fields: Vec<_> = echoed.map(|field| (field.number, field.bytes)).collect();
        fields.push((RESPONSE_CODE, code.as_bytes()));
        fields.sort_unstable();

        // The secondary bitmap is sent only if a field above 64 is present.
        let bitmap: u128 = fields.iter().map(|(number, _)| bit(*number)).sum();
        let (bitmap, length) = if bitmap as u64 == 0 { (bitmap, 8) } else { (bitmap | bit(1), 16) };

        // The third digit of the MTI is the message function: the response to 0100 is 0110.
        let mti = format!("{:04}", self.mti + 10).into_bytes();
        let bitmap = &bitmap.to_be_bytes()[..length];
        let mut out = match self.encoding {
            Encoding::Ascii => [&mti, hexadecimal(bitmap).as_bytes()].concat(),
            Encoding::Binary => [&mti, bitmap].concat(),
            Encoding::Bcd => {
                // The low nibble of an ASCII digit is its value.
                [&[0, 2].map(|index| (mti[index] << 4) | (mti[index + 1] & 15)), bitmap].concat()
            }
        };

        out.extend(fields.iter().flat_map(|(_, bytes)| *bytes));
        out
    }
}
