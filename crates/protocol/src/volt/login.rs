//! The login handshake, which authenticates the client and identifies the server node.

use ring::digest::{SHA256, digest};
use tollgate_schema::codec::{Cursor, frame, value};

/// The service name for password authentication.
const SERVICE_DATABASE: &str = "database";
/// The service name that the Java client sends for Kerberos authentication.
const SERVICE_KERBEROS: &str = "kerberos";

/// A password hash as sent by VoltDB clients. Plaintext passwords are also verified in this form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordHash {
    /// The only scheme that older clients and the Node client support.
    Sha1([u8; 20]),
    Sha256([u8; 32]),
}

impl PasswordHash {
    pub fn new(password: &str) -> PasswordHash {
        PasswordHash::Sha256(
            digest(&SHA256, password.as_ref()).as_ref().try_into().expect("a SHA-256 hash has 32 bytes"),
        )
    }
}

/// The first message that a client sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoginRequest<'a> {
    pub user: &'a str,
    /// The password hash. A client without a password sends the hash of the empty string.
    pub password: PasswordHash,
}

/// The result code of a rejected login. The server closes the connection after sending it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[repr(i8)]
pub enum LoginFailure {
    #[error("authentication failed")]
    Authentication = -1,
    #[error("too many connections")]
    TooManyConnections = 1,
    #[error("login timed out")]
    TimedOut = 2,
    #[error("malformed login message")]
    Malformed = 3,
    #[error("the node is still joining the cluster and is not accepting connections")]
    Joining = 4,
    #[error("the requested service is not available")]
    ServiceUnavailable = 5,
    #[error("this port requires TLS")]
    TlsRequired = 6,
    #[error("a client certificate is required")]
    CertificateRequired = 7,
    #[error("the client certificate was revoked")]
    CertificateRevoked = 8,
}

impl<'a> LoginRequest<'a> {
    /// Decodes a login from a frame without its length prefix. On error, returns the failure to send.
    pub fn read(body: &'a [u8]) -> Result<LoginRequest<'a>, LoginFailure> {
        let mut cursor = Cursor::new(body);
        let malformed = |_| LoginFailure::Malformed;
        let scheme = match cursor.u8("version").map_err(malformed)? {
            0 => 0,
            // Versions 1 and 2 (Java client 13 and later) share a layout. Assume that later versions do too;
            // if they differ, the hash length check rejects them.
            _ => cursor.u8("scheme").map_err(malformed)?,
        };

        let service = cursor.str("service").map_err(malformed)?;
        let user = cursor.nullable_str("user").map_err(malformed)?.unwrap_or("");
        if service != SERVICE_DATABASE && service != SERVICE_KERBEROS {
            return Err(LoginFailure::ServiceUnavailable);
        }

        // Scheme 2 is Kerberos, which is not supported.
        let password = match scheme {
            0 => cursor.rest().try_into().map(PasswordHash::Sha1),
            1 => cursor.rest().try_into().map(PasswordHash::Sha256),
            _ => return Err(LoginFailure::Authentication),
        };

        let password = password.map_err(|_| LoginFailure::Authentication)?;
        Ok(LoginRequest { user, password })
    }

    /// Appends a version 1 login frame with a SHA-256 password hash.
    pub fn write(out: &mut Vec<u8>, user: &str, password: &str) {
        let start = frame::begin(out);
        out.extend_from_slice(&[1, 1]);
        value::put_bytes(out, SERVICE_DATABASE.as_bytes());
        value::put_bytes(out, user.as_bytes());
        out.extend_from_slice(digest(&SHA256, password.as_bytes()).as_ref());
        frame::end(out, start);
    }
}

/// The response to a successful login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginReply<'a> {
    /// The ID of the responding node, as listed by `@Statistics TOPO` and `@SystemInformation`.
    pub host_id: i32,
    /// A connection ID that is unique within the node.
    pub connection_id: i64,
    /// The cluster start time. Together with [`LoginReply::leader_address`], it identifies the cluster, so it
    /// must be the same on all nodes.
    pub cluster_start_ms: i64,
    /// The IPv4 address of the coordinator, which must be the same on all nodes.
    pub leader_address: [u8; 4],
    pub build: &'a str,
}

impl<'a> LoginReply<'a> {
    /// Appends the reply frame. Send it in a single write, because the Node and Go clients fail if it is
    /// split.
    pub fn write(&self, out: &mut Vec<u8>) {
        let start = frame::begin(out);
        out.extend_from_slice(&[0, 0]);
        out.extend_from_slice(&self.host_id.to_be_bytes());
        out.extend_from_slice(&self.connection_id.to_be_bytes());
        out.extend_from_slice(&self.cluster_start_ms.to_be_bytes());
        out.extend_from_slice(&self.leader_address);
        value::put_bytes(out, self.build.as_bytes());
        frame::end(out, start);
    }

    /// Decodes a reply from a frame without its length prefix. A rejected login is returned as an error.
    pub fn read(body: &'a [u8]) -> Result<LoginReply<'a>, LoginFailure> {
        let mut cursor = Cursor::new(body);
        let malformed = |_| LoginFailure::Malformed;
        cursor.u8("version").map_err(malformed)?;
        match cursor.i8("result code").map_err(malformed)? {
            0 => {}
            code => return Err(LoginFailure::from_code(code).unwrap_or(LoginFailure::Malformed)),
        }

        Ok(LoginReply {
            host_id: cursor.i32("host id").map_err(malformed)?,
            connection_id: cursor.i64("connection id").map_err(malformed)?,
            cluster_start_ms: cursor.i64("cluster start").map_err(malformed)?,
            leader_address: cursor.i32("leader address").map_err(malformed)?.to_be_bytes(),
            build: cursor.nullable_str("build").map_err(malformed)?.unwrap_or(""),
        })
    }
}

impl LoginFailure {
    pub const fn code(self) -> i8 {
        self as i8
    }

    pub fn from_code(code: i8) -> Option<LoginFailure> {
        use LoginFailure::*;

        [
            Authentication,
            TooManyConnections,
            TimedOut,
            Malformed,
            Joining,
            ServiceUnavailable,
            TlsRequired,
            CertificateRequired,
            CertificateRevoked,
        ]
        .into_iter()
        .find(|failure| failure.code() == code)
    }

    /// Appends the rejection frame.
    pub fn write(self, out: &mut Vec<u8>) {
        let start = frame::begin(out);
        out.extend_from_slice(&[0, self.code() as u8]);
        frame::end(out, start);
    }
}

#[cfg(test)]
mod tests {
    use super::{super::testing::*, *};

    const NO_PASSWORD: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    const SECRET: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
    const SECRET_SHA1: &str = "e5e9fa1ba31ecd1ae84f75caaa474f3a663f05f4";

    #[test]
    fn decodes_reference_requests() {
        let body = hex(&format!("01 01 00000008 6461746162617365 00000000 {NO_PASSWORD}"));
        let hash: [u8; 32] = hex(NO_PASSWORD).try_into().unwrap();
        let expected = LoginRequest { user: "", password: PasswordHash::Sha256(hash) };
        assert_eq!(LoginRequest::read(&body), Ok(expected));

        let java_13_body = hex(&format!("02 01 00000008 6461746162617365 00000000 {NO_PASSWORD}"));
        assert_eq!(LoginRequest::read(&java_13_body), Ok(expected));

        let body = hex(&format!("00 00000008 6461746162617365 00000003 626f62 {SECRET_SHA1}"));
        let hash: [u8; 20] = hex(SECRET_SHA1).try_into().unwrap();
        let expected = LoginRequest { user: "bob", password: PasswordHash::Sha1(hash) };
        assert_eq!(LoginRequest::read(&body), Ok(expected));
    }

    #[test]
    fn encoded_request_matches_reference() {
        let check = |user, password, expected: String| {
            let mut out = Vec::new();
            LoginRequest::write(&mut out, user, password);
            assert_eq!(out, hex(&expected));
        };

        check("", "", format!("00000032 01 01 00000008 6461746162617365 00000000 {NO_PASSWORD}"));
        check("bob", "secret", format!("00000035 01 01 00000008 6461746162617365 00000003 626f62 {SECRET}"));
    }

    #[test]
    fn invalid_requests_map_to_failure_codes() {
        let check = |body: &str, failure| assert_eq!(LoginRequest::read(&hex(body)), Err(failure), "{body}");
        check("", LoginFailure::Malformed);
        check("05", LoginFailure::Malformed);
        check("01 01 00000008 64617461", LoginFailure::Malformed);
        check("01 01 ffffffff 00000000", LoginFailure::Malformed);
        check("01 01 00000008 6461746162617365 00000000 00", LoginFailure::Authentication);
        check("01 02 00000008 6461746162617365 00000000", LoginFailure::Authentication);
        check("01 01 00000006 6578706f7274 00000000", LoginFailure::ServiceUnavailable);
    }

    #[test]
    fn reply_matches_reference() {
        let reply = LoginReply {
            host_id: 0,
            connection_id: 1,
            cluster_start_ms: 0x0000_014e_7308_dcdf,
            leader_address: [127, 0, 0, 1],
            build: "5.4_voltdb-5.4EA1-171-g17dad36-dirty-local",
        };

        let mut out = Vec::new();
        reply.write(&mut out);
        let mut body = hex("00 00 00000000 0000000000000001 0000014e7308dcdf 7f000001 0000002a");
        body.extend_from_slice(reply.build.as_bytes());
        assert_eq!(out[4..], body);
        assert_eq!(LoginReply::read(&out[4..]), Ok(reply));
    }

    #[test]
    fn failure_frames_round_trip() {
        let mut out = Vec::new();
        LoginFailure::Authentication.write(&mut out);
        assert_eq!(out, [0, 0, 0, 2, 0, 0xff]);

        for code in i8::MIN..=i8::MAX {
            if let Some(failure) = LoginFailure::from_code(code) {
                assert_eq!(failure.code(), code);
                assert_eq!(LoginReply::read(&[0, code as u8]), Err(failure));
            }
        }
    }

    #[test]
    fn malformed_input_does_not_panic() {
        let mut request = Vec::new();
        LoginRequest::write(&mut request, "bob", "secret");
        mutate(&[request[4..].to_vec()], |bytes| LoginRequest::read(bytes).is_ok());

        let mut reply = Vec::new();
        let address = [10, 0, 0, 1];
        LoginReply { host_id: 1, connection_id: 2, cluster_start_ms: 3, leader_address: address, build: "b" }
            .write(&mut reply);
        mutate(&[reply[4..].to_vec()], |bytes| LoginReply::read(bytes).is_ok());
    }
}
