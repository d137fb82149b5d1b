//! Matching of values against list entries.

use super::text::{clip, with_text_of};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use tollgate_cel::parse_ip;
use tollgate_procedures::parameter::ValueError;
use tollgate_schema::{
    types::Type,
    value::{Value, convert},
};

/// The sentinel entry that marks a list as created.
pub const LIST_MARKER: &str = "";

/// The maximum length of a prefix entry.
const PREFIX_CHARACTERS_MAX: usize = 64;

/// The match mode of a list.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize, serde::Serialize, utoipa::ToSchema,
)]
#[schema(as = ListMatching)]
#[serde(rename_all = "lowercase")]
pub enum Matching {
    #[default]
    Exact,
    /// Values that start with the entry, such as BINs and dialing codes.
    Prefix,
    /// IP addresses within a CIDR block such as `10.0.0.0/8`.
    Network,
}

impl Matching {
    /// Returns the canonical form of an entry, or an error if it could never match.
    pub fn entry(self, text: &str) -> Result<String, ValueError> {
        match self {
            Matching::Prefix if text.chars().count() > PREFIX_CHARACTERS_MAX => {
                Err(ValueError::Invalid(format!("prefix is longer than {PREFIX_CHARACTERS_MAX} characters")))
            }
            Matching::Exact | Matching::Prefix => Ok(text.to_string()),
            Matching::Network => {
                let (address, bits) =
                    text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));

                // The prefix length of an IPv4-mapped IPv6 address is relative to 128 bits.
                let written_bits = if address.contains(':') { Ipv6Addr::BITS } else { Ipv4Addr::BITS };
                let network = address.trim().parse::<IpAddr>().ok().and_then(|address| {
                    let address = address.to_canonical();
                    let address_bits = width_of(address);
                    let bits = bits.map_or(Some(written_bits), |bits| bits.trim().parse().ok())?;
                    let bits = bits.checked_sub(written_bits - address_bits)?;
                    (bits <= address_bits).then(|| network_of(address, bits))
                });

                network.ok_or_else(|| {
                    ValueError::Invalid(format!(
                        "invalid network '{text}'; expected CIDR notation such as 10.0.0.0/8"
                    ))
                })
            }
        }
    }

    /// Returns the entry that a rule adds for an event value. CIDR blocks are rejected so that a caller
    /// cannot list every address by sending `0.0.0.0/0`. Long values are truncated so that they still match.
    pub fn entry_of_event(self, value: &str) -> Option<String> {
        if self == Matching::Network {
            return parse_ip(value).map(|address| network_of(address, width_of(address)));
        }

        let value = match value.char_indices().nth(PREFIX_CHARACTERS_MAX) {
            Some((end, _)) if self == Matching::Prefix => &value[..end],
            _ => clip(value),
        };
        self.entry(value).ok().filter(|entry| entry != LIST_MARKER)
    }

    /// Returns the canonical form like [`Matching::entry`], but also normalizes numbers (`0042` becomes `42`)
    /// if the list has a numeric type.
    pub(crate) fn typed_entry(self, text: &str, number_type: Option<Type>) -> Result<String, ValueError> {
        let number_type = match number_type {
            Some(number_type) if self == Matching::Exact => number_type,
            _ => return self.entry(text),
        };

        let number = convert(&Value::from(text.trim()), number_type).ok();
        let entry = number.and_then(|number| with_text_of(&number, str::to_string));
        entry.ok_or_else(|| {
            ValueError::Invalid(format!(
                "invalid entry '{text}': the list holds values of type {number_type}"
            ))
        })
    }

    /// Returns whether `contains` is true for any entry that would match `value`.
    #[inline]
    pub fn any_entry(self, value: &str, mut contains: impl FnMut(&str) -> bool) -> bool {
        // Looking up each possible prefix of the value avoids scanning the list.
        match self {
            Matching::Exact => value != LIST_MARKER && contains(value),
            Matching::Prefix => {
                let mut characters = value.char_indices().take(PREFIX_CHARACTERS_MAX);
                characters.any(|(offset, last)| contains(&value[..offset + last.len_utf8()]))
            }
            Matching::Network => parse_ip(value).is_some_and(|address| {
                (0..=width_of(address)).any(|bits| contains(&network_of(address, bits)))
            }),
        }
    }
}

/// Returns the width of an address in bits.
fn width_of(address: IpAddr) -> u32 {
    if address.is_ipv4() { Ipv4Addr::BITS } else { Ipv6Addr::BITS }
}

fn network_of(address: IpAddr, bits: u32) -> String {
    debug_assert!(bits <= if address.is_ipv4() { 32 } else { 128 }, "the prefix is longer than the address");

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
    fn ipv4_mapped_networks_are_normalized() {
        let entries = ["::ffff:11.2.0.0/104", "::ffff:11.0.0.1", "::ffff:11.0.0.0/8", "2001:db8::1/32"];
        let entries = entries.map(|text| Matching::Network.entry(text).unwrap_or_default());
        assert_eq!(entries, ["11.0.0.0/8", "11.0.0.1/32", "", "2001:db8::/32"]);
    }

    #[test]
    fn spelling_of_an_address_does_not_bypass_a_network_list() {
        for value in ["10.0.0.1:80", "010.0.0.001", "[::ffff:10.0.0.1]:443"] {
            assert!(Matching::Network.any_entry(value, |entry| entry == "10.0.0.0/8"), "{value}");
            assert_eq!(Matching::Network.entry_of_event(value).as_deref(), Some("10.0.0.1/32"));
        }
        assert_eq!(Matching::Network.entry_of_event("0.0.0.0/0"), None);
    }

    #[test]
    fn truncated_entry_matches_original_value() {
        for matching in [Matching::Exact, Matching::Prefix] {
            for value in [64, 65, 2000].map(|characters| "é".repeat(characters)) {
                let entry = matching.entry_of_event(&value).expect("an entry");
                assert!(matching.any_entry(clip(&value), |candidate| candidate == entry), "{matching:?}");
            }
        }
    }
}
