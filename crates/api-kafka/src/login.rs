//! Who sends requests: clients log in first, unless the node is open or their certificate names a user. A
//! client that did not may ask for versions, choose a mechanism and log in, nothing else.

use crate::{connection::Disposition, dispatch::Session};
use std::sync::Arc;
use tollgate_config::{Mechanism, limits};
use tollgate_node::{
    ports::{client::ClientIdentity, port::Reason},
    security::{
        Caller, LoginError, Origin, Security,
        sasl::{Exchange, SaslError, Step},
    },
};
use tollgate_protocol::kafka::messages::{
    ApiKey, ErrorCode, Out,
    field::Secret,
    sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse},
    sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse},
};
use tollgate_sys::clock;

/// Of a client that has not logged in.
const FRAME_BYTES_MAX: usize = 64 << 10;

/// How far a connection's login has come.
pub(crate) enum Login {
    /// Whoever comes may send requests.
    Done,
    /// The same, by a certificate; the client may still log in as another user.
    Certified,
    /// A mechanism is to be chosen.
    Wanted,
    /// `raw`: tokens come without Kafka's headers, after the oldest handshake.
    Under { exchange: Box<Exchange>, raw: bool },
}

impl Login {
    pub(crate) fn new(security: &Arc<Security>, voucher: &ClientIdentity) -> (Login, Caller) {
        let origin = Origin::new("kafka", voucher.address.ip());
        let user = voucher.user.as_ref().filter(|name| security.accounts().users.contains_key(*name));
        let certified = user.and_then(|name| security.log_in_vouched(name, voucher.user_id, origin).ok());
        match certified.or_else(|| security.simulator(voucher, origin)) {
            Some(caller) => (Login::Certified, caller),
            None => {
                (if security.is_open() { Login::Done } else { Login::Wanted }, security.anonymous(origin))
            }
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        matches!(self, Login::Done | Login::Certified)
    }

    pub(crate) fn takes_raw_tokens(&self) -> bool {
        matches!(self, Login::Under { raw: true, .. })
    }

    /// Whether this may be asked now.
    pub(crate) fn allows(&self, api: ApiKey) -> bool {
        self.is_done() || Login::precedes(api)
    }

    /// What a client asks before it asks for anything.
    pub(crate) fn precedes(api: ApiKey) -> bool {
        matches!(api, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)
    }
}

impl Session {
    pub(crate) fn frame_bytes_max(&self) -> usize {
        if self.login.is_done() { limits::KAFKA_FRAME_BYTES_MAX } else { FRAME_BYTES_MAX }
    }

    pub(crate) fn handshake(
        &mut self,
        request: &SaslHandshakeRequest,
        version: i16,
    ) -> SaslHandshakeResponse {
        let context = &self.front.context;
        let mut offered = context.config.kafka.mechanisms(context.config.is_encrypted());
        offered.retain(|_| !context.security.is_open());
        let mechanisms = offered.iter().map(|mechanism| mechanism.name().to_string()).collect();
        let chosen = Mechanism::of_name(&request.mechanism).filter(|chosen| offered.contains(chosen));
        let error = match chosen {
            None => ErrorCode::UnsupportedSaslMechanism,
            Some(_) if matches!(self.login, Login::Done) => ErrorCode::IllegalSaslState,
            Some(mechanism) => {
                let exchange = Box::new(Exchange::new(
                    mechanism,
                    *clock::secret().first_chunk().expect("a nonce is shorter"),
                ));
                self.login = Login::Under { exchange, raw: version == 0 };
                ErrorCode::None
            }
        };
        SaslHandshakeResponse { error, mechanisms }
    }

    /// One step; an error ends the connection.
    pub(crate) async fn authenticate(
        &mut self,
        request: &SaslAuthenticateRequest,
    ) -> SaslAuthenticateResponse {
        // Once: who goes on to guess from the same address must not make others there wait for ever.
        if let Some(end) = self.front.refusals.end(self.place.peer.ip()) {
            tokio::time::sleep_until(end.into()).await;
        }
        let Login::Under { exchange, .. } = &mut self.login else {
            let text = "a mechanism must be chosen first".to_string();
            return SaslAuthenticateResponse {
                error: ErrorCode::IllegalSaslState,
                error_message: Some(text),
                ..SaslAuthenticateResponse::default()
            };
        };
        let (security, origin) = (&self.front.context.security, self.caller.origin);
        let (step, outcome) = security.step(exchange, &request.auth_bytes.0, origin);
        match step {
            Step::Continue(bytes) => {
                SaslAuthenticateResponse { auth_bytes: bytes.into(), ..Default::default() }
            }
            Step::Done { bytes, .. } => {
                self.caller =
                    outcome.and_then(Result::ok).expect("an exchange is done when its user is admitted");
                self.login = Login::Done;
                self.place.logged_in();
                SaslAuthenticateResponse { auth_bytes: bytes.into(), ..Default::default() }
            }
            Step::Refused { reason, bytes } => {
                self.front.refusals.note(self.place.peer.ip(), clock::now());
                let refusal = outcome.and_then(Result::err).unwrap_or_else(|| {
                    security.refuse("", origin, "a malformed or replayed message of SASL");
                    LoginError::Credentials
                });
                // The reason may have a name in it, and a name that nobody has is often a password.
                let detail = if matches!(reason, SaslError::Credentials { .. }) {
                    refusal.to_string()
                } else {
                    reason.to_string()
                };
                self.place.refuse(Reason::Login, &detail);
                SaslAuthenticateResponse {
                    error: ErrorCode::SaslAuthenticationFailed,
                    error_message: Some(format!("Authentication failed: {refusal}")),
                    auth_bytes: bytes.into(),
                    ..SaslAuthenticateResponse::default()
                }
            }
        }
    }

    /// A token without Kafka's header: a refusal is told by hanging up.
    pub(crate) async fn login_token(&mut self, token: &bytes::Bytes) -> Disposition {
        let answer = self.authenticate(&SaslAuthenticateRequest { auth_bytes: Secret(token.clone()) }).await;
        let mut frame = (answer.auth_bytes.len() as i32).to_be_bytes().to_vec();
        frame.extend_from_slice(&answer.auth_bytes);
        if answer.error.is_error() {
            Disposition::Last(Out::default())
        } else {
            Disposition::Now(frame.into())
        }
    }
}
