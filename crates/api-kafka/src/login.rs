//! SASL authentication of Kafka connections.
//!
//! Clients must log in unless authentication is disabled or their certificate identifies a user. Until then,
//! they can send only ApiVersions, SaslHandshake and SaslAuthenticate.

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

/// Maximum frame size before authentication.
const FRAME_BYTES_MAX: usize = 64 << 10;

/// The authentication state of a connection.
pub(crate) enum Login {
    /// The client has logged in, or authentication is disabled.
    Done,
    /// The client is authenticated by its certificate, but can still log in as another user.
    Certified,
    /// The client must select a SASL mechanism.
    AwaitingHandshake,
    /// A SASL exchange is in progress. `raw` means that tokens have no Kafka header, as after a version 0
    /// handshake.
    InProgress { exchange: Box<Exchange>, raw: bool },
}

impl Login {
    pub(crate) fn new(security: &Arc<Security>, identity: &ClientIdentity) -> (Login, Caller) {
        let origin = Origin::new("kafka", identity.address.ip());
        let user = identity.user.as_ref().filter(|name| security.accounts().users.contains_key(*name));
        let certified = user.and_then(|name| security.log_in_trusted(name, identity.user_id, origin).ok());
        match certified.or_else(|| security.simulator(identity, origin)) {
            Some(caller) => (Login::Certified, caller),
            None => (
                if security.is_auth_disabled() { Login::Done } else { Login::AwaitingHandshake },
                security.anonymous(origin),
            ),
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        matches!(self, Login::Done | Login::Certified)
    }

    pub(crate) fn takes_raw_tokens(&self) -> bool {
        matches!(self, Login::InProgress { raw: true, .. })
    }

    /// Returns whether an API is allowed in the current state.
    pub(crate) fn allows(&self, api: ApiKey) -> bool {
        self.is_done() || Login::is_pre_auth_api(api)
    }

    /// Returns whether an API is allowed before authentication.
    pub(crate) fn is_pre_auth_api(api: ApiKey) -> bool {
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
        let context = &self.broker.context;
        let mut offered = context.config.kafka.mechanisms(context.config.is_encrypted());
        if context.security.is_auth_disabled() {
            offered.clear();
        }

        let mechanisms = offered.iter().map(|mechanism| mechanism.name().to_string()).collect();
        let chosen = Mechanism::from_name(&request.mechanism).filter(|chosen| offered.contains(chosen));
        let error = match chosen {
            None => ErrorCode::UnsupportedSaslMechanism,
            Some(_) if matches!(self.login, Login::Done) => ErrorCode::IllegalSaslState,
            Some(mechanism) => {
                let exchange = Box::new(Exchange::new(
                    mechanism,
                    *clock::secret().first_chunk().expect("a nonce is shorter than a secret"),
                ));
                self.login = Login::InProgress { exchange, raw: version == 0 };
                ErrorCode::None
            }
        };

        SaslHandshakeResponse { error, mechanisms }
    }

    /// Runs one step of the SASL exchange. An error response closes the connection.
    pub(crate) async fn authenticate(
        &mut self,
        request: &SaslAuthenticateRequest,
    ) -> SaslAuthenticateResponse {
        // Wait only once, so that repeated failures cannot indefinitely block other clients at the same
        // address.
        if let Some(end) = self.broker.recent_failures.delayed_until(self.slot.peer.ip()) {
            tokio::time::sleep_until(end.into()).await;
        }

        let Login::InProgress { exchange, .. } = &mut self.login else {
            let text = "SaslAuthenticate must be preceded by SaslHandshake".to_string();
            return SaslAuthenticateResponse {
                error: ErrorCode::IllegalSaslState,
                error_message: Some(text),
                ..SaslAuthenticateResponse::default()
            };
        };

        let security = &self.broker.context.security;
        let origin = self.caller.origin;
        let (step, outcome) = security.sasl_step(exchange, &request.auth_bytes.0, origin);
        match step {
            Step::Continue(bytes) => {
                SaslAuthenticateResponse { auth_bytes: bytes.into(), ..Default::default() }
            }
            Step::Done { bytes, .. } => {
                self.caller =
                    outcome.and_then(Result::ok).expect("a completed exchange has an authenticated user");
                self.login = Login::Done;
                self.slot.record_login();
                SaslAuthenticateResponse { auth_bytes: bytes.into(), ..Default::default() }
            }
            Step::Refused { reason, bytes } => {
                self.broker.recent_failures.record(self.slot.peer.ip(), clock::now());
                let error = outcome.and_then(Result::err).unwrap_or_else(|| {
                    security.reject_login("", origin, "malformed or replayed SASL message");
                    LoginError::Credentials
                });

                // Do not log an unknown user name, because it is often a password typed into the wrong field.
                let detail = if matches!(reason, SaslError::Credentials { .. }) {
                    error.to_string()
                } else {
                    reason.to_string()
                };

                self.slot.refuse(Reason::Login, &detail);
                SaslAuthenticateResponse {
                    error: ErrorCode::SaslAuthenticationFailed,
                    error_message: Some(format!("Authentication failed: {error}")),
                    auth_bytes: bytes.into(),
                    ..SaslAuthenticateResponse::default()
                }
            }
        }
    }

    /// Handles a raw SASL token. This framing has no error field, so a failure just closes the connection.
    pub(crate) async fn login_token(&mut self, token: &bytes::Bytes) -> Disposition {
        let response =
            self.authenticate(&SaslAuthenticateRequest { auth_bytes: Secret(token.clone()) }).await;
        let mut frame = (response.auth_bytes.len() as i32).to_be_bytes().to_vec();
        frame.extend_from_slice(&response.auth_bytes);

        if response.error.is_error() {
            Disposition::Last(Out::default())
        } else {
            Disposition::Now(frame.into())
        }
    }
}
