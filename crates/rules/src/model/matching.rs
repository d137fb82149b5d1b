//! Matching of values against list entries.

use super::text::{clip, with_text_of};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use tollgate_schema::{
    types::Type,
    value::{Value, convert},
};

/// The sentinel entry that marks a list as created.
pub const MADE: &str = "";

/// The longest prefix that is looked for.
const PREFIX_CHARACTERS_MAX: usize = 64;

/// The match mode of a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Matching {
    #[default]
    Exact,
    /// Values that start with the entry, such as BINs and dialing codes.
    Prefix,
    /// The addresses in `10.0.0.0/8`.
    Network,
}

impl Matching {
    /// Returns the canonical form of an entry, or an error if it could never match.
    pub fn entry(self, text: &str) -> Result<String, String> {
        match self {
            Matching::Prefix if text.chars().count() > PREFIX_CHARACTERS_MAX => {
                Err(format!("a prefix has at most {PREFIX_CHARACTERS_MAX} characters"))
            }
            Matching::Exact | Matching::Prefix => Ok(text.to_string()),
            Matching::Network => {
                let (address, bits) =
                    text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
                // An address of IPv4 may be written as one of IPv6, and so have more bits.
                let written_bits = if address.contains(':') { Ipv6Addr::BITS } else { Ipv4Addr::BITS };
                let network = address_of(address).and_then(|(address, all)| {
                    let bits = bits.map_or(Some(written_bits), |bits| bits.trim().parse().ok())?;
                    let bits = bits.checked_sub(written_bits - all)?;
                    (bits <= all).then(|| network_of(address, bits))
                });
                network.ok_or_else(|| format!("'{text}' is no network, such as 10.0.0.0/8"))
            }
        }
    }

    /// Returns the entry that a rule adds for an event value. Networks are rejected, so that a caller cannot
    /// list everyone with 0.0.0.0/0, and long values are truncated, so that they still match.
    pub(crate) fn entry_of_event(self, value: &str) -> Option<String> {
        let is_network = self == Matching::Network && value.contains('/');
        let beyond = value.char_indices().nth(PREFIX_CHARACTERS_MAX).filter(|_| self == Matching::Prefix);
        let value = beyond.map_or(clip(value), |(end, _)| &value[..end]);
        self.entry(value).ok().filter(|entry| !is_network && entry != MADE)
    }

    /// As [`Matching::entry`], for a list of values that may be numbers of that type: `0042` is 42.
    pub(crate) fn typed_entry(self, text: &str, number_type: Option<Type>) -> Result<String, String> {
        let Some(number_type) = number_type.filter(|_| self == Matching::Exact) else {
            return self.entry(text);
        };
        let number = convert(&Value::from(text.trim()), number_type).ok();
        let entry = number.and_then(|number| with_text_of(&number, str::to_string));
        entry.ok_or_else(|| {
            format!("'{text}' would match nothing: the list has numbers of the type {number_type}")
        })
    }

    /// Returns whether `is_there` holds for any entry that would match `value`.
    #[inline]
    pub(crate) fn any_entry(self, value: &str, mut is_there: impl FnMut(&str) -> bool) -> bool {
        match self {
            Matching::Exact => value != MADE && is_there(value),
            Matching::Prefix => {
                let mut characters = value.char_indices().take(PREFIX_CHARACTERS_MAX);
                characters.any(|(at, last)| is_there(&value[..at + last.len_utf8()]))
            }
            Matching::Network => address_of(value)
                .is_some_and(|(address, all)| (0..=all).any(|bits| is_there(&network_of(address, bits)))),
        }
    }
}

/// Parses an address and returns it with its width in bits.
fn address_of(text: &str) -> Option<(IpAddr, u32)> {
    let address = text.trim().parse::<IpAddr>().ok()?.to_canonical();
    Some((address, if address.is_ipv4() { Ipv4Addr::BITS } else { Ipv6Addr::BITS }))
}

fn network_of(address: IpAddr, bits: u32) -> String {
    let first: IpAddr = match address {
        IpAddr::V4(address) => (address & Ipv4Addr::from_bits(!u32::MAX.unbounded_shr(bits))).into(),
        IpAddr::V6(address) => (address & Ipv6Addr::from_bits(!u128::MAX.unbounded_shr(bits))).into(),
    };
    format!("{first}/{bits}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_of_ipv4_may_be_written_as_ipv6() {
        let entries = ["::ffff:11.2.0.0/104", "::ffff:11.0.0.1", "::ffff:11.0.0.0/8", "2001:db8::1/32"];
        let entries = entries.map(|text| Matching::Network.entry(text).unwrap_or_default());
        assert_eq!(entries, ["11.0.0.0/8", "11.0.0.1/32", "", "2001:db8::/32"]);
    }

    #[test]
    fn the_entry_that_a_rule_makes_of_a_long_value_matches_that_value() {
        for matching in [Matching::Exact, Matching::Prefix] {
            for value in [64, 65, 2000].map(|characters| "é".repeat(characters)) {
                let entry = matching.entry_of_event(&value).expect("an entry");
                assert!(matching.any_entry(clip(&value), |asked| asked == entry), "{matching:?}");
            }
        }
    }
}
