//! `POST /api/v1/tokens`: tokenizes card or phone numbers for use in lists and queries. The numbers are sent
//! in the body, because proxies log URLs.
//!
//! `GET /api/v1/tokens/data-key` returns the setting with which another database computes the same tokens.

use crate::{
    AppState,
    arguments::Json,
    body,
    error::{ApiError, Result},
    route,
    routing::{Idempotency, Routes},
};
use axum::{body::Body, extract::State};
use serde::{Deserialize, Serialize};
use tollgate_config::limits::TOKEN_NUMBERS_MAX;
use tollgate_node::{calls::system, security::token_key};
use tollgate_procedures::builtin::data_key::DataKeyRead;
use tollgate_rules::formats::tokens::NO_KEY;
use utoipa::ToSchema;

pub(crate) fn routes() -> Routes {
    // A caller who can tokenize arbitrary numbers can reverse tokens by brute force.
    vec![
        route!(tokenize, Read(Personal), Leader, Retry, idempotency = Idempotency::Inherent),
        route!(get_data_key, Read(Admin), Leader, Retry),
    ]
}

/// The numbers to tokenize.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TokenizeRequest {
    /// Card or phone numbers.
    numbers: Vec<String>,
}

/// The result of tokenization.
#[derive(Serialize, ToSchema)]
struct TokenList {
    /// One token for each number, in request order.
    tokens: Vec<String>,
}

/// Tokenize card or phone numbers
#[utoipa::path(
    post,
    path = "/api/v1/tokens",
    tag = "tokens",
    request_body = TokenizeRequest,
    responses((status = 200, description = "The tokens.", body = TokenList)),
)]
async fn tokenize(State(context): AppState, body: Body) -> Result<Json<TokenList>> {
    // Discard the parser's error message, which could contain a card number.
    let TokenizeRequest { numbers } = serde_json::from_slice(&body::read(body).await?).map_err(|_| {
        ApiError::malformed(r#"request body must be {"numbers": ["…"]}, with each number in quotes"#)
    })?;
    let key = context.router.token_key().ok_or_else(|| ApiError::not_found(NO_KEY))?;

    if numbers.len() > TOKEN_NUMBERS_MAX {
        return Err(ApiError::parameter(
            "numbers",
            format!("too many numbers; the limit is {TOKEN_NUMBERS_MAX} per request"),
        ));
    }

    let tokens = numbers.iter().enumerate().map(|(position, number)| {
        key.token(number).map_err(|reason| ApiError::parameter(&format!("numbers[{position}]"), reason))
    });
    let tokens = tokens.collect::<Result<Vec<_>, _>>()?;
    Ok(Json(TokenList { tokens }))
}

/// The key from which tokens are derived.
#[derive(Serialize, ToSchema)]
struct EncryptedDataKey {
    /// The value for the `token_data_key` setting. It is encrypted with the token key.
    token_data_key: String,
}

/// Get the encrypted data key
#[utoipa::path(
    get,
    path = "/api/v1/tokens/data-key",
    tag = "tokens",
    responses((status = 200, description = "The encrypted data key.", body = EncryptedDataKey)),
)]
async fn get_data_key(State(context): AppState) -> Result<Json<EncryptedDataKey>> {
    let stored = system::call(&context.router, Some(0), DataKeyRead {}).await?;
    let stored = stored.ok_or_else(|| ApiError::not_found(NO_KEY))?;
    Ok(Json(EncryptedDataKey { token_data_key: token_key::export(&stored) }))
}
