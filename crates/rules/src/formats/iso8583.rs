//! ISO 8583:1987, the messages of card networks: a type, a bitmap, and the fields that it announces. No error
//! repeats what a field holds.

use super::{MessageError, Verdict, refusal};
use crate::model::{Content, Dialect, Encoding, Input, Layout, Reading};
use tollgate_procedures::transaction::Outcome;

/// Fields 1 to 104 in the standard's notation, sixteen to a row. Lengths of `b` are bytes.
const STANDARD: &str = "
    b8 n..19 n6 n12 n12 n12 n10 n8 n8 n8 n6 n6 n4 n4 n4 n4
    n4 n4 n3 n3 n3 n3 n3 n3 n2 n2 n1 x+n8 x+n8 x+n8 x+n8 n..11
    n..11 ns..28 z..37 ans...104 an12 an6 an2 an3 ans8 ans15 ans40 an..25 an..76 an...999 an...999 an...999
    an3 an3 an3 b8 n16 an...240 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999 ans...999
        ans...999 ans...999 b8
    b1 n1 n2 n3 n3 n3 n4 n4 n6 n10 n10 n10 n10 n10 n10 n10
    n10 n12 n12 n12 n12 n16 n16 n16 n16 n42 an1 an2 an5 an7 an42 b8
    x+n16 ans25 n..11 n..11 ans..17 ans..28 ans..28 ans...100";

/// The layout of fields 105 to 127, which the standard leaves to others.
const RESERVED: &str = "ans...999";

/// What an answer repeats, so that the sender finds its request.
const ECHOED: [usize; 16] = [2, 3, 4, 7, 11, 12, 13, 15, 23, 32, 33, 37, 41, 42, 49, 90];
const RESPONSE_CODE: usize = 39;

/// Tracks, the PIN block and the chip's data: they hold the card's number or its secrets.
const SECRET: [usize; 5] = [35, 36, 45, 52, 55];

impl Layout {
    fn parse(notation: &str) -> Option<Layout> {
        let (content, rest) = notation.split_at(notation.find(|c: char| c == '.' || c.is_ascii_digit())?);
        let content = match content.trim() {
            "n" => Content::Digits,
            "x+n" => Content::Amount,
            "z" => Content::Track,
            "a" | "an" | "ns" | "ans" => Content::Text,
            "b" => Content::Bytes,
            _ => return None,
        };
        let length = rest.trim_start_matches('.');
        let (prefix, length_max) = (rest.len() - length.len(), length.parse().ok()?);
        (prefix <= 4 && (1..10_000).contains(&length_max)).then_some(Layout { content, prefix, length_max })
    }
}

/// A request, an advice or a reversal.
pub struct Request<'a> {
    encoding: Encoding,
    /// A repeat has the type of what it repeats, so that it is the same event.
    mti: u16,
    fields: Vec<Field<'a>>,
}

struct Field<'a> {
    number: usize,
    /// As it came, with its length.
    bytes: &'a [u8],
    text: String,
}

impl Dialect {
    pub fn new(encoding: Encoding) -> Dialect {
        let notations = STANDARD.split_whitespace().chain([RESERVED; 23]).chain(["b8"]);
        let layouts = notations.map(|notation| Layout::parse(notation).expect("it is written above"));
        Dialect { encoding, layouts: layouts.collect() }
    }

    /// Gives a field another layout than the standard's.
    pub fn set(&mut self, field: &str, notation: &str) -> Result<(), String> {
        let number = number_of(field).filter(|number| *number != RESPONSE_CODE);
        let number =
            number.ok_or_else(|| format!("'{field}' is no field to lay out: 2 to 128, but not 39"))?;
        let layout = Layout::parse(notation);
        self.layouts[number - 1] =
            layout.ok_or_else(|| format!("'{notation}' is no layout, such as n6, ans..99 or b...255"))?;
        Ok(())
    }

    pub fn read<'a>(&self, bytes: &'a [u8]) -> Result<Request<'a>, MessageError> {
        let mut reader = Reader { encoding: self.encoding, rest: bytes };
        let mti = reader.number(4).map_err(|reason| refusal("mti", reason))? as u16 & !1;
        if ![100, 120, 200, 220, 400, 420].contains(&mti) {
            return Err(refusal("mti", "must be 0100, 0120, 0200, 0220, 0400, 0420 or the repeat of one"));
        }
        let mut bitmap = reader.bitmap()? << 64;
        if bitmap & bit(1) != 0 {
            bitmap |= reader.bitmap()?;
        }
        let mut fields = Vec::with_capacity(bitmap.count_ones() as usize);
        for number in (2..=128).filter(|number| bitmap & bit(*number) != 0) {
            let before = reader.rest;
            let text = reader.field(self.layouts[number - 1]).map_err(|reason| refusal(number, reason))?;
            // Filled up in front, it would be read as the number of another card. No card's number begins
            // with 0.
            if (self.encoding, number) == (Encoding::Bcd, 2) && text.len() % 2 == 1 && text.starts_with('0') {
                return Err(refusal(number, misfit("is filled up in front, and not behind")));
            }
            fields.push(Field { number, bytes: &before[..before.len() - reader.rest.len()], text });
        }
        if !reader.rest.is_empty() {
            return Err(refusal("bitmap", misfit("announces less than the message has")));
        }
        Ok(Request { encoding: self.encoding, mti, fields })
    }
}

fn bit(field: usize) -> u128 {
    1 << (128 - field)
}

fn number_of(member: &str) -> Option<usize> {
    member.parse().ok().filter(|number| (2..=128).contains(number) && !member.starts_with('0'))
}

/// A field that does not fit mostly follows one that the sender lays out otherwise.
fn misfit(what: &str) -> String {
    format!("{what}; compare the policy's format and [iso8583.fields] with the sender's")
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
        self.rest.split_off(..count).ok_or_else(|| misfit("the message ends within it"))
    }

    /// Bytes beyond ASCII are Latin-1.
    fn text(&mut self, count: usize) -> Result<String, String> {
        Ok(self.take(count)?.iter().map(|byte| char::from(*byte)).collect())
    }

    /// In BCD an odd count is filled up: in front if it is fixed, else behind.
    fn symbols(&mut self, count: usize, is_fixed: bool) -> Result<String, String> {
        if self.encoding != Encoding::Bcd {
            return self.text(count);
        }
        let start = if is_fixed { count % 2 } else { 0 };
        Ok(hexadecimal(self.take(count.div_ceil(2))?)[start..start + count].to_string())
    }

    fn digits(&mut self, count: usize, is_fixed: bool) -> Result<String, String> {
        let digits = Some(self.symbols(count, is_fixed)?);
        digits
            .filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))
            .ok_or_else(|| misfit("is no number"))
    }

    fn number(&mut self, count: usize) -> Result<usize, String> {
        Ok(self.digits(count, true)?.bytes().fold(0, |number, digit| number * 10 + usize::from(digit - b'0')))
    }

    /// In hexadecimal.
    fn bytes(&mut self, count: usize) -> Result<String, String> {
        if self.encoding != Encoding::Ascii {
            return self.take(count).map(hexadecimal);
        }
        let text = Some(self.text(2 * count)?.to_ascii_uppercase());
        text.filter(|text| text.bytes().all(|byte| byte.is_ascii_hexdigit()))
            .ok_or_else(|| misfit("is not hexadecimal"))
    }

    fn bitmap(&mut self) -> Result<u128, MessageError> {
        let digits = self.bytes(8).map_err(|reason| refusal("bitmap", reason))?;
        Ok(u128::from_str_radix(&digits, 16).expect("they are sixteen hexadecimal digits"))
    }

    fn field(&mut self, Layout { content, prefix, length_max }: Layout) -> Result<String, String> {
        let is_fixed = prefix == 0;
        let length = if is_fixed { length_max } else { self.number(prefix)? };
        if length > length_max {
            return Err(misfit(&format!("is longer than {length_max}")));
        }
        match content {
            Content::Digits => self.digits(length, is_fixed),
            Content::Track => self.symbols(length, is_fixed),
            Content::Text => Ok(self.text(length)?.trim_matches(' ').to_string()),
            Content::Bytes => self.bytes(length),
            Content::Amount => match self.take(1)? {
                b"C" | b"0" => self.digits(length, is_fixed),
                b"D" => Ok(format!("-{}", self.digits(length, is_fixed)?)),
                _ => Err(misfit("begins with neither C nor D")),
            },
        }
    }
}

/// Why a column can't come from there.
pub(crate) fn check_input(input: &Input) -> Result<(), String> {
    let member = input.member();
    match number_of(&member) {
        Some(number) if SECRET.contains(&number) && input.reading != Reading::Given => {
            Err(format!("field {number} has a card's secrets, which are not stored: ask given({number})"))
        }
        None if !["mti", "id", "original"].contains(&member.as_str()) => {
            Err(format!("'{member}' is nothing in ISO 8583: a field from 2 to 128, mti, id or original"))
        }
        _ => Ok(()),
    }
}

/// Why an answer can't have that code.
pub(crate) fn check_code(code: &str) -> Result<(), String> {
    let is_code = code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_code.then_some(()).ok_or_else(|| format!("'{code}' is no response code: two characters, such as 05"))
}

impl Request<'_> {
    fn text(&self, number: usize) -> Option<&str> {
        self.fields.iter().find(|field| field.number == number).map(|field| field.text.as_str())
    }

    pub fn member(&self, name: &str) -> Option<String> {
        match name {
            "mti" => Some(format!("{:04}", self.mti)),
            // It is put together as field 90 is, so that a reversal names the id of what it reverses.
            "id" => {
                let (trace, time, acquirer) = (self.text(11)?, self.text(7)?, self.text(32).unwrap_or(""));
                Some(format!("{:04}{trace}{time}{acquirer:0>11}", self.mti))
            }
            "original" => {
                let (mti, rest) = self.text(90)?.get(..31)?.split_at_checked(4)?;
                Some(format!("{:04}{rest}", mti.parse::<u16>().ok()? & !1))
            }
            field => self.text(number_of(field)?).map(str::to_string),
        }
    }

    pub(super) fn answer(&self, verdict: &Verdict<'_>) -> Vec<u8> {
        let code = match (self.mti, verdict.code, verdict.outcome) {
            // An advice or a reversal tells what has happened: its sender repeats it until it is taken.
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
        let bitmap: u128 = fields.iter().map(|(number, _)| bit(*number)).sum();
        let (bitmap, length) = if bitmap as u64 == 0 { (bitmap, 8) } else { (bitmap | bit(1), 16) };
        let (mti, bitmap) = (format!("{:04}", self.mti + 10).into_bytes(), &bitmap.to_be_bytes()[..length]);
        let mut out = match self.encoding {
            Encoding::Ascii => [&mti, hexadecimal(bitmap).as_bytes()].concat(),
            Encoding::Binary => [&mti, bitmap].concat(),
            Encoding::Bcd => [&[0, 2].map(|at| (mti[at] << 4) | (mti[at + 1] & 15)), bitmap].concat(),
        };
        out.extend(fields.iter().flat_map(|(_, bytes)| *bytes));
        out
    }
}
