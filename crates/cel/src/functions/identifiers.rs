//! Functions for email addresses, card numbers and IP addresses.

use super::{Arguments, Function};
use crate::{code::Resource, evaluate::Outcome, scalar::Scalar};

/// Providers that ignore dots in the local part of an address.
const DOT_INSENSITIVE_DOMAINS: [&str; 2] = ["gmail.com", "googlemail.com"];

/// Providers that ignore a `+tag` suffix in the local part.
const PLUS_ADDRESSING_DOMAINS: [&str; 17] = [
    "gmail.com",
    "googlemail.com",
    "outlook.com",
    "hotmail.com",
    "live.com",
    "msn.com",
    "icloud.com",
    "me.com",
    "mac.com",
    "fastmail.com",
    "fastmail.fm",
    "proton.me",
    "protonmail.com",
    "pm.me",
    "zoho.com",
    "gmx.net",
    "mailbox.org",
];

/// Pairs of an alias domain and its canonical domain.
const DOMAIN_ALIASES: [(&str, &str); 3] =
    [("googlemail.com", "gmail.com"), ("protonmail.com", "proton.me"), ("pm.me", "proton.me")];

/// The default length of a bank identification number (BIN).
const BIN_DIGITS: usize = 6;

pub(super) fn call<'a>(function: Function, arguments: &Arguments<'_, 'a>) -> Outcome<Option<Scalar<'a>>> {
    let text = arguments.scalar(0)?.to_string();
    Ok(match function {
        Function::EmailNormal => normalize_address(&text).map(|address| Scalar::Text(address.into())),
        Function::EmailDomain => split_address(&text).map(|(_, domain)| Scalar::Text(domain.into())),
        Function::InNetwork => {
            let Some(Resource::Network(network)) = arguments.resource(1) else { return Ok(None) };
            super::parse_ip(&text).map(|address| Scalar::Bool(network.contains(address)))
        }
        _ => {
            let digits = match function {
                Function::BinOfLength => usize::try_from(arguments.integer(1)?).unwrap_or(0),
                _ => BIN_DIGITS,
            };
            first_digits(&text, digits).map(|digits| Scalar::Text(digits.into()))
        }
    })
}

/// Splits an email address into its local part and domain. The domain is lowercased and stripped of trailing
/// dots.
fn split_address(text: &str) -> Option<(&str, String)> {
    let (name, domain) = text.trim().trim_end_matches('.').rsplit_once('@')?;
    (!name.is_empty() && !domain.is_empty()).then(|| (name, domain.to_lowercase()))
}

/// Returns the canonical form of an email address.
fn normalize_address(text: &str) -> Option<String> {
    let (name, domain) = split_address(text)?;
    let mut name = name.to_lowercase();
    if PLUS_ADDRESSING_DOMAINS.contains(&domain.as_str()) {
        name.truncate(name.find('+').filter(|index| *index > 0).unwrap_or(name.len()));
    }
    if DOT_INSENSITIVE_DOMAINS.contains(&domain.as_str()) {
        name.retain(|character| character != '.');
    }

    let alias = DOMAIN_ALIASES.iter().find(|(other, _)| *other == domain);
    let domain = alias.map_or(domain.as_str(), |(_, main)| main);
    Some(format!("{name}@{domain}"))
}

/// Returns the first `count` digits of a card number, ignoring spaces and hyphens.
fn first_digits(text: &str, count: usize) -> Option<String> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b' ' | b'-'));
    let digits: String = text.chars().filter(char::is_ascii_digit).take(count).collect();
    (is_number && count > 0 && digits.len() == count).then_some(digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_email_addresses() {
        for (text, normal) in [
            ("J.o.e+shop@GMail.com", "joe@gmail.com"),
            ("joe@googlemail.com", "joe@gmail.com"),
            ("J.Doe+x@outlook.com", "j.doe@outlook.com"),
            ("j.doe+x@firm.example", "j.doe+x@firm.example"),
            ("J.oe+x@gmail.com.", "joe@gmail.com"),
            ("x@MÜLLER.example", "x@müller.example"),
            ("+x@gmail.com", "+x@gmail.com"),
        ] {
            assert_eq!(normalize_address(text).as_deref(), Some(normal), "{text}");
        }

        for text in ["", "@", "joe", "joe@", "@gmail.com"] {
            assert_eq!(normalize_address(text), None, "{text}");
        }
    }

    #[test]
    fn extracts_bin_from_card_number() {
        assert_eq!(first_digits("4111 1111-1111 1111", 6).as_deref(), Some("411111"));
        assert_eq!(first_digits("41111", 6), None);
        assert_eq!(first_digits("tok_4111111111", 6), None);
        assert_eq!(first_digits("4111", 0), None);
    }
}
