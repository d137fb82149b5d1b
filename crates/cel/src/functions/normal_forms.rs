//! Functions that map the spellings of a name, account number or IP address to one normal form.

use super::{Arguments, Function};
use crate::{budget, evaluate::Outcome, scalar::Scalar};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use tollgate_schema::types::VALUE_BYTES_MAX;
use unicode_normalization::UnicodeNormalization;

/// Budget steps for the Unicode table lookups of one character.
const CHARACTER_STEPS: u64 = 8;

pub(super) fn call<'a>(function: Function, arguments: &Arguments<'_, 'a>) -> Outcome<Option<Scalar<'a>>> {
    let text = arguments.text(0)?;
    budget::charge(text.len() as u64);
    let result = match function {
        Function::Lower => Some(text.to_lowercase()),
        Function::Upper => Some(text.to_uppercase()),
        Function::TextNormal => Some(normalize_text(&text)),
        Function::IbanNormal => Some(normalize_iban(&text)),
        Function::IpNormal => parse_ip(&text).map(|address| address.to_string()),
        _ => ip_prefix(&text, arguments.integer(1)?, arguments.integer(2)?),
    };

    Ok(result.filter(|text| text.len() <= VALUE_BYTES_MAX as usize).map(|text| Scalar::Text(text.into())))
}

fn normalize_text(text: &str) -> String {
    let folded: String = if text.is_ascii() {
        text.chars().filter(is_visible).map(|character| character.to_ascii_lowercase()).collect()
    } else {
        // Charge after decomposition, which can turn one character into 18.
        let characters = text.chars().filter(is_visible).nfkd().inspect(|_| budget::charge(CHARACTER_STEPS));
        // The round trip through upper case folds letters with several lowercase forms, such as ß and ς.
        let upper = characters.flat_map(char::to_lowercase).flat_map(char::to_uppercase);
        upper.flat_map(char::to_lowercase).nfkc().collect()
    };

    folded.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns false for Unicode's default ignorable code points, the blank Braille pattern, and control
/// characters other than whitespace.
fn is_visible(character: &char) -> bool {
    match u32::from(*character) {
        0xAD | 0x34F | 0x61C | 0x115F | 0x1160 | 0x17B4 | 0x17B5 | 0x2800 | 0x3164 | 0xFEFF | 0xFFA0 => false,
        0x180B..=0x180F | 0x200B..=0x200F | 0x202A..=0x202E | 0x2060..=0x206F | 0xFE00..=0xFE0F => false,
        0xFFF0..=0xFFF8 | 0x1BCA0..=0x1BCA3 | 0x1D173..=0x1D17A | 0xE0000..=0xE0FFF => false,
        _ => character.is_whitespace() || !character.is_control(),
    }
}

fn normalize_iban(text: &str) -> String {
    let mut iban = normalize_text(text).to_ascii_uppercase();
    iban.retain(char::is_alphanumeric);

    // The print format can start with the word IBAN.
    match iban.strip_prefix("IBAN").map(str::as_bytes) {
        Some([b'A'..=b'Z', b'A'..=b'Z', b'0'..=b'9', b'0'..=b'9', ..]) => iban.split_off(4),
        _ => iban,
    }
}

/// Parses an address as proxies and logs write it: optionally with brackets, a zone, a port or leading zeros.
pub fn parse_ip(text: &str) -> Option<IpAddr> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(address.to_canonical());
    }

    let text = normalize_text(text);
    let host = text
        .rsplit_once(':')
        .filter(|(host, port)| (host.ends_with(']') || !host.contains(':')) && port.parse::<u16>().is_ok());
    let host = host.map_or(text.as_str(), |(host, _)| host);
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if host.contains(':') {
        return Some(host.split('%').next()?.parse::<Ipv6Addr>().ok()?.to_canonical());
    }

    let octets = host.splitn(4, '.').map(|octet| octet.parse().ok()).collect::<Option<Vec<u8>>>()?;
    <[u8; 4]>::try_from(octets).ok().map(IpAddr::from)
}

fn ip_prefix(text: &str, v4_bits: i64, v6_bits: i64) -> Option<String> {
    if !(0..=32).contains(&v4_bits) || !(0..=128).contains(&v6_bits) {
        return None;
    }

    Some(match parse_ip(text)? {
        IpAddr::V4(address) => {
            format!("{}/{v4_bits}", address & !Ipv4Addr::from_bits(u32::MAX.unbounded_shr(v4_bits as u32)))
        }
        IpAddr::V6(address) => {
            format!("{}/{v6_bits}", address & !Ipv6Addr::from_bits(u128::MAX.unbounded_shr(v6_bits as u32)))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normal_form_is_stable_across_case_and_composition() {
        for character in ('\0'..'\u{3400}').chain('\u{FB00}'..'\u{10500}') {
            let text = format!("a{character}");
            let normal = normalize_text(&text);
            for spelling in [normal.clone(), text.to_uppercase(), text.to_lowercase(), text.nfkd().collect()]
            {
                assert_eq!(normalize_text(&spelling), normal, "{:X}", u32::from(character));
            }
        }
    }
}
