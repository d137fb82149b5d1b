//! `POST /api/v1/tokens`: tokenizes card or phone numbers for use in lists and queries. The numbers are sent
//! in the body, because proxies log URLs.

use crate::{
    AppState,
    arguments::Json,
    body,
    error::{ApiError, Result},
    route,
    routing::Routes,
};
use axum::{body::Body, extract::State};
use serde::{Deserialize, Serialize};
use tollgate_config::limits::TOKEN_NUMBERS_MAX;
use tollgate_rules::formats::tokens::{INVALID_NUMBER, NO_KEY};
use utoipa::ToSchema;

pub(crate) fn routes() -> Routes {
    // A caller who can tokenize arbitrary numbers can reverse tokens by brute force.
    vec![route!(tokenize, Read(Personal), Leader, Retry)]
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
        key.token(number).ok_or_else(|| ApiError::parameter(&format!("numbers[{position}]"), INVALID_NUMBER))
    });
    let tokens = tokens.collect::<Result<Vec<_>, _>>()?;
    Ok(Json(TokenList { tokens }))
}
