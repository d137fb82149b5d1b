//! The common name of a certificate's subject (RFC 5280, section 4.1).

use x509_parser::{asn1_rs::Tag, parse_x509_certificate};

/// Returns the common name, decoded according to its ASN.1 string type.
///
/// Returns `None` if it is missing or cannot be decoded unambiguously, or if there are several: the
/// certificate authority may have verified only one of them.
pub(super) fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let mut names = certificate.subject().iter_common_name();
    let name = names.next()?.attr_value();
    if names.next().is_some() {
        return None;
    }

    let utf8 = || String::from_utf8(name.data.to_vec()).ok();
    match name.tag() {
        Tag::Utf8String => utf8(),
        Tag::PrintableString | Tag::Ia5String | Tag::TeletexString if name.data.is_ascii() => utf8(),
        Tag::BmpString => {
            let (units, []) = name.data.as_chunks::<2>() else { return None };
            units.iter().map(|unit| char::from_u32(u16::from_be_bytes(*unit).into())).collect()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, DnValue, Issuer, KeyPair};

    #[test]
    fn returns_subject_name_and_tolerates_corrupt_input() {
        let named = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::OrganizationName, "metro");
            params.distinguished_name.push(DnType::CommonName, name);
            params
        };

        let authority = Issuer::new(named("admin"), KeyPair::generate().unwrap());
        let certificate = named("gate-7").signed_by(&KeyPair::generate().unwrap(), &authority).unwrap();
        let der = certificate.der().to_vec();
        assert_eq!(common_name(&der).as_deref(), Some("gate-7"));

        for offset in 0..der.len() {
            assert_eq!(common_name(&der[..offset]), None);
            for byte in [0, 0x7f, 0x80, 0x83, 0xff] {
                common_name(&[&der[..offset], &[byte], &der[offset + 1..]].concat());
            }
        }
    }

    #[test]
    fn the_name_is_decoded_according_to_its_string_type() {
        // In UTF-16, the first name has the same bytes as "gate" in UTF-8.
        for name in ["\u{6761}\u{7465}", "gate"] {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, DnValue::BmpString(name.try_into().unwrap()));
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            assert_eq!(common_name(certificate.der()).as_deref(), Some(name));
        }
    }
}
