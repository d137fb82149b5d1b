//! IP networks in CIDR notation.

use core::net::IpAddr;

/// An IP address prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Network {
    address: IpAddr,
    bits: u32,
}

impl Network {
    /// Parses `10.0.0.0/8`, `2001:db8::/32`, or a single address.
    pub(crate) fn parse(text: &str) -> Option<Network> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits.parse().ok()?)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().ok()?;
        let bits_max = if address.is_ipv4() { 32 } else { 128 };
        let bits = bits.unwrap_or(bits_max);

        let network = match address.to_canonical() {
            mapped if mapped != address && bits >= 96 => Network { address: mapped, bits: bits - 96 },
            _ => Network { address, bits },
        };

        (bits <= bits_max).then_some(network)
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        // IPv4-mapped IPv6 addresses are compared as IPv4.
        match (self.address, address.to_canonical()) {
            (IpAddr::V4(prefix), IpAddr::V4(other)) => {
                (prefix.to_bits() ^ other.to_bits()).checked_shr(32 - self.bits).unwrap_or(0) == 0
            }
            (IpAddr::V6(prefix), IpAddr::V6(other)) => {
                (prefix.to_bits() ^ other.to_bits()).checked_shr(128 - self.bits).unwrap_or(0) == 0
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv4_mapped_network_matches_ipv4_addresses() {
        let has =
            |network, address: &str| Network::parse(network).unwrap().contains(address.parse().unwrap());
        assert!(has("::ffff:10.0.0.0/104", "::ffff:10.1.2.3") && has("::ffff:10.1.2.3", "10.1.2.3"));
        assert!(!has("::ffff:10.0.0.0/104", "11.1.2.3"));
    }

    #[test]
    fn network_matches_addresses_by_prefix() {
        let check = |network: &str, address: &str, expected: bool| {
            let found = Network::parse(network).unwrap().contains(address.parse().unwrap());
            assert_eq!(found, expected, "{address} in {network}");
        };
        check("10.0.0.0/8", "10.255.0.1", true);
        check("10.0.0.0/8", "11.0.0.1", false);
        check("0.0.0.0/0", "11.0.0.1", true);
        check("10.0.0.1", "10.0.0.1", true);
        check("10.0.0.1", "10.0.0.2", false);
        check("10.0.0.0/8", "::ffff:10.0.0.1", true);
        check("2001:db8::/32", "2001:db8:1::1", true);
        check("::/0", "2001:db8:1::1", true);
        check("::/0", "1.2.3.4", false);

        for text in ["", "10.0.0/8", "10.0.0.0/33", "10.0.0.0/-1", "::/129", "example.com"] {
            assert_eq!(Network::parse(text), None, "{text}");
        }
    }
}
