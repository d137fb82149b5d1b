//! A strict parser for SCRAM client messages (RFC 5802, section 7). Attributes must appear in the order that
//! the grammar specifies.

use super::{NAME_BYTES_MAX, error::SaslError};
use base64::{Engine, engine::general_purpose::STANDARD};

const CLIENT_NONCE_BYTES_MAX: usize = 512;

/// `client-first-message`.
#[derive(Debug)]
pub(super) struct ClientFirst<'a> {
    /// Includes the trailing comma, as repeated in the final message.
    pub(super) gs2_header: &'a str,
    /// The part of the message that is signed.
    pub(super) bare: &'a str,
    pub(super) user: String,
    pub(super) nonce: &'a str,
}

/// `client-final-message`.
#[derive(Debug)]
pub(super) struct ClientFinal<'a> {
    pub(super) channel_binding: Vec<u8>,
    pub(super) nonce: &'a str,
    pub(super) proof: Vec<u8>,
    /// The part of the message that is signed.
    pub(super) without_proof: &'a str,
}

/// Parses the first message. `named` is the user name from the enclosing protocol, if any.
pub(super) fn client_first<'a>(text: &'a str, named: Option<&str>) -> Result<ClientFirst<'a>, SaslError> {
    let (flag, rest) = text.split_once(',').ok_or(SaslError::Missing { field: "gs2-header" })?;
    match flag {
        "n" | "y" => {}
        _ if flag.starts_with("p=") => return Err(SaslError::ChannelBinding),
        _ => return Err(SaslError::Character { field: "gs2-header" }),
    }

    let (authzid, bare) = rest.split_once(',').ok_or(SaslError::Missing { field: "authzid" })?;
    let gs2_header = &text[..text.len() - bare.len()];

    let mut fields = bare.split(',');
    let first = fields.next().unwrap_or_default();
    if first.starts_with("m=") {
        return Err(SaslError::MandatoryExtension);
    }

    let user = match named {
        Some(user) if first.starts_with("n=") => user.to_owned(),
        _ => sasl_name(value(Some(first), "n=", "username")?, "username")?,
    };
    let nonce = value(fields.next(), "r=", "nonce")?;
    check_nonce(nonce)?;
    fields.try_for_each(check_extension)?;

    // Like Kafka brokers, require the authorization identity to match the user.
    if !authzid.is_empty() && sasl_name(value(Some(authzid), "a=", "authzid")?, "authzid")? != user {
        return Err(SaslError::OtherIdentity { user });
    }

    Ok(ClientFirst { gs2_header, bare, user, nonce })
}

pub(super) fn client_final(text: &str) -> Result<ClientFinal<'_>, SaslError> {
    let (without_proof, proof) = text.rsplit_once(',').ok_or(SaslError::Missing { field: "proof" })?;
    let proof = base64(value(Some(proof), "p=", "proof")?, "proof")?;
    let mut fields = without_proof.split(',');
    let channel_binding = base64(value(fields.next(), "c=", "channel-binding")?, "channel-binding")?;
    let nonce = value(fields.next(), "r=", "nonce")?;

    fields.try_for_each(check_extension)?;
    Ok(ClientFinal { channel_binding, nonce, proof, without_proof })
}

fn value<'a>(part: Option<&'a str>, prefix: &str, field: &'static str) -> Result<&'a str, SaslError> {
    let value = part.and_then(|part| part.strip_prefix(prefix)).ok_or(SaslError::Missing { field })?;
    if value.is_empty() { Err(SaslError::Empty { field }) } else { Ok(value) }
}

fn base64(value: &str, field: &'static str) -> Result<Vec<u8>, SaslError> {
    STANDARD.decode(value).map_err(|_| SaslError::Base64 { field })
}

/// Decodes a `saslname`, in which `=2C` is a comma and `=3D` is an equals sign.
fn sasl_name(value: &str, field: &'static str) -> Result<String, SaslError> {
    if value.contains('\0') {
        return Err(SaslError::Character { field });
    }

    let mut parts = value.split('=');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if let Some(rest) = part.strip_prefix("2C") {
            name.push(',');
            name.push_str(rest);
        } else if let Some(rest) = part.strip_prefix("3D") {
            name.push('=');
            name.push_str(rest);
        } else {
            return Err(SaslError::Escape { field });
        }
    }

    if name.len() > NAME_BYTES_MAX {
        return Err(SaslError::FieldTooLong { field, length: name.len(), bytes_max: NAME_BYTES_MAX });
    }

    Ok(name)
}

/// Checks that a nonce is `printable`: ASCII without spaces or commas.
fn check_nonce(nonce: &str) -> Result<(), SaslError> {
    if nonce.len() > CLIENT_NONCE_BYTES_MAX {
        let length = nonce.len();
        return Err(SaslError::FieldTooLong { field: "nonce", length, bytes_max: CLIENT_NONCE_BYTES_MAX });
    }
    if !nonce.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',') {
        return Err(SaslError::Character { field: "nonce" });
    }

    Ok(())
}

/// Validates an extension. Optional ones are ignored, as the RFC requires. `tokenauth` is rejected, because
/// its credential is a delegation token rather than a password.
fn check_extension(part: &str) -> Result<(), SaslError> {
    let (attribute, value) = part.split_once('=').ok_or(SaslError::Extension)?;
    // The RFC allows only one-letter names, but Kafka's extensions use longer ones.
    if attribute.is_empty() || !attribute.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return Err(SaslError::Extension);
    }
    if value.is_empty() || value.contains('\0') {
        return Err(SaslError::Extension);
    }

    match attribute {
        "m" => Err(SaslError::MandatoryExtension),
        "tokenauth" if !value.eq_ignore_ascii_case("false") => Err(SaslError::DelegationToken),
        _ => Ok(()),
    }
}
