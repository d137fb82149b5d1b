//! Declines: the failures that are stored for an idempotency key.
//!
//! An error message can quote a value that no table may store, such as a phone number that the procedure
//! tokenizes itself. A decline is therefore encrypted with a key that only its retry can derive.
//!
//! The plaintext is a byte for the kind, a byte for the length of the SQLSTATE, the SQLSTATE and the text.

use crate::failure::{Failure, FailureKind};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use tollgate_procedures::plpgsql::{Cause, Exception};

/// The kinds of declines, with the cause of their exceptions. The positions are stored.
const KINDS: [(FailureKind, Cause); 3] = [
    (FailureKind::Aborted, Cause::Raised),
    (FailureKind::Constraint, Cause::Constraint),
    (FailureKind::Statement, Cause::Statement),
];

/// The length at which a text is truncated, so that the decline fits its column.
const TEXT_BYTES_MAX: usize = 1_000_000;

/// Returns whether a procedure's failure is its verdict on the request. Invalid parameters are not, so that
/// the caller can correct them. Neither are the failures that depend on the state of the node.
pub(crate) fn is_decline(failure: &Failure) -> bool {
    let is_fatal = failure.exception.as_ref().is_some_and(|exception| exception.cause == Cause::Fatal);
    !is_fatal && KINDS.iter().any(|(kind, _)| *kind == failure.kind)
}

/// Encodes a decline whose row has the timestamp `at_us`.
pub(super) fn encrypt(failure: &Failure, key: &[u8; 32], at_us: i64) -> Vec<u8> {
    let kind = KINDS.iter().position(|(kind, _)| *kind == failure.kind).expect("the failure is a decline");
    let sqlstate = failure.exception.as_ref().map_or("", |exception| &exception.error.sqlstate);
    let sqlstate = &sqlstate[..sqlstate.floor_char_boundary(u8::MAX.into())];
    let text = &failure.text[..failure.text.floor_char_boundary(TEXT_BYTES_MAX)];

    let mut bytes = [&[kind as u8, sqlstate.len() as u8], sqlstate.as_bytes(), text.as_bytes()].concat();
    cipher(key).seal_in_place_append_tag(nonce(at_us), Aad::empty(), &mut bytes).expect("the text is short");
    bytes
}

/// Decodes a decline. If that is impossible, the call still must not run, so it gets an internal error.
pub(super) fn decrypt(stored: &[u8], key: &[u8; 32], at_us: i64) -> Failure {
    let mut bytes = stored.to_vec();
    let plaintext = cipher(key).open_in_place(nonce(at_us), Aad::empty(), &mut bytes);

    plaintext.ok().and_then(|plaintext| decode(plaintext)).unwrap_or_else(|| {
        Failure::new(
            FailureKind::Internal,
            "the call was already declined, but its stored error is unreadable",
        )
    })
}

fn decode(plaintext: &[u8]) -> Option<Failure> {
    let ([kind, sqlstate_bytes], rest) = plaintext.split_first_chunk()?;
    let (kind, cause) = *KINDS.get(usize::from(*kind))?;
    let (sqlstate, text) = str::from_utf8(rest).ok()?.split_at_checked(usize::from(*sqlstate_bytes))?;

    let exception = (!sqlstate.is_empty()).then(|| Exception::new(cause, sqlstate, text));
    Some(Failure { exception, is_replayed: true, ..Failure::new(kind, text) })
}

fn cipher(key: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has 32 bytes"))
}

/// Returns the nonce for a row. A key is used again only after its row has expired, and so at a later time.
fn nonce(at_us: i64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..size_of::<i64>()].copy_from_slice(&at_us.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}
