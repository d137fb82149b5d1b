//! The PLAIN mechanism (RFC 4616), in which a single message contains the password. The caller is responsible
//! for encrypting the connection.

use super::{NAME_BYTES_MAX, Users, error::SaslError};
use tollgate_config::limits::PASSWORD_BYTES_MAX;

/// Returns the user name if the message contains valid credentials.
pub(super) fn authenticate(users: &impl Users, text: &str) -> Result<String, SaslError> {
    let mut fields = text.split('\0');
    let authzid = fields.next().unwrap_or_default();
    let user = bounded(fields.next(), "authcid", NAME_BYTES_MAX)?;
    let password = bounded(fields.next(), "passwd", PASSWORD_BYTES_MAX)?;

    let extra = fields.count();
    if extra > 0 {
        return Err(SaslError::ExtraFields { extra });
    }
    if !authzid.is_empty() && authzid != user {
        return Err(SaslError::OtherIdentity { user: user.to_owned() });
    }

    if users.admits_password(user, password) {
        Ok(user.to_owned())
    } else {
        Err(SaslError::Credentials { user: user.to_owned() })
    }
}

fn bounded<'a>(part: Option<&'a str>, field: &'static str, bytes_max: usize) -> Result<&'a str, SaslError> {
    let part = part.ok_or(SaslError::Missing { field })?;
    match part.len() {
        0 => Err(SaslError::Empty { field }),
        length if length > bytes_max => Err(SaslError::FieldTooLong { field, length, bytes_max }),
        _ => Ok(part),
    }
}
