//! Whose a certificate is: the common name of its subject (RFC 5280, 4.1). Pure. It is asked only about
//! certificates that rustls has verified, and takes any bytes all the same.

const VERSION_TAG: u8 = 0xa0;
/// 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];

/// The tags and contents of the DER elements that follow each other, as far as they are whole.
fn elements(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = bytes.split_first_chunk()?;
        let (length, rest) = match first {
            ..=0x7f => (usize::from(first), rest),
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 3))?;
                (digits.iter().fold(0, |length, &digit| length << 8 | usize::from(digit)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        bytes = rest;
        Some((tag, content))
    })
}

/// `None`: it has none, or several, of which an authority may have checked only one.
pub(super) fn common_name(certificate: &[u8]) -> Option<&str> {
    let (_, signed) = elements(elements(certificate).next()?.1).next()?;
    // Before it stand the serial number, the algorithm, the issuer and the validity.
    let (_, subject) = elements(signed).skip_while(|(tag, _)| *tag == VERSION_TAG).nth(4)?;
    let mut names = elements(subject).flat_map(|(_, set)| elements(set)).filter_map(|(_, attribute)| {
        let mut parts = elements(attribute);
        (parts.next()?.1 == COMMON_NAME).then_some(parts.next()?.1)
    });
    std::str::from_utf8(names.next().filter(|_| names.next().is_none())?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

    #[test]
    fn it_is_the_subject_s_name_and_no_bytes_make_it_panic() {
        let named = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::OrganizationName, "metro");
            params.distinguished_name.push(DnType::CommonName, name);
            params
        };
        let authority = Issuer::new(named("admin"), KeyPair::generate().unwrap());
        let certificate = named("gate-7").signed_by(&KeyPair::generate().unwrap(), &authority).unwrap();
        let whole = certificate.der().to_vec();
        assert_eq!(common_name(&whole), Some("gate-7"));
        for at in 0..whole.len() {
            assert_eq!(common_name(&whole[..at]), None);
            for byte in [0, 0x7f, 0x80, 0x83, 0xff] {
                common_name(&[&whole[..at], &[byte], &whole[at + 1..]].concat());
            }
        }
    }
}
