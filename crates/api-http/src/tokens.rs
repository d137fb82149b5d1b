//! `POST /api/v1/tokens`: tokenizes card or phone numbers for use in lists and queries. The numbers are sent
//! in the body, because proxies log URLs.

use crate::{HttpContext, body, call::to_json, error::ApiError, procedures::json_response};
use axum::{body::Body, extract::State, http::StatusCode, response::Response};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use tollgate_config::limits::TOKEN_NUMBERS_MAX;
use tollgate_rules::formats::tokens::{INVALID_NUMBER, NO_KEY};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Numbers {
    numbers: Vec<String>,
}

pub(crate) async fn tokenize(
    State(context): State<Arc<HttpContext>>,
    body: Body,
) -> Result<Response, ApiError> {
    // Discard the parser's error message, which could contain a card number.
    let Numbers { numbers } = serde_json::from_slice(&body::read(body).await?).map_err(|_| {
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
    json_response(StatusCode::OK, to_json(&json!({ "tokens": tokens }))?)
}
