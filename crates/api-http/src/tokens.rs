//! `POST /api/v1/tokens`: the tokens of numbers, for lists and queries. The numbers are in the body, because
//! addresses end up in the logs of proxies.

use crate::{HttpContext, body, call::to_json, error::ApiError, procedures::json_response};
use axum::{body::Body, extract::State, http::StatusCode, response::Response};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use tollgate_config::limits::TOKEN_NUMBERS_MAX;
use tollgate_rules::formats::tokens::{NO_KEY, NO_NUMBER};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Numbers {
    numbers: Vec<String>,
}

pub(crate) async fn make(State(context): State<Arc<HttpContext>>, body: Body) -> Result<Response, ApiError> {
    // The parser's own words would repeat a number.
    let Numbers { numbers } = serde_json::from_slice(&body::read(body).await?)
        .map_err(|_| ApiError::malformed(r#"the body must be {"numbers": ["…"]}, each number in quotes"#))?;
    let key = context.router.token_key().ok_or_else(|| ApiError::not_found(NO_KEY))?;
    if numbers.len() > TOKEN_NUMBERS_MAX {
        return Err(ApiError::parameter("numbers", format!("ask for at most {TOKEN_NUMBERS_MAX} at once")));
    }
    let tokens = numbers.iter().enumerate().map(|(position, number)| {
        key.token(number).ok_or_else(|| ApiError::parameter(&format!("numbers[{position}]"), NO_NUMBER))
    });
    let tokens = tokens.collect::<Result<Vec<_>, _>>()?;
    json_response(StatusCode::OK, to_json(&json!({ "tokens": tokens }))?)
}
