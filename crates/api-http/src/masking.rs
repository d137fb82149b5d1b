//! Masks the personal data in responses.

use crate::{
    HttpContext,
    error::{ApiError, Result},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use tollgate_node::security::Caller;
use tollgate_registry::Registry;
use tollgate_rules::{Policy, masking};

/// Masks the personal data in `response` that the caller may not see. `source` names the data in the audit
/// log.
pub async fn masked_for<T: Serialize + DeserializeOwned>(
    context: &HttpContext,
    registry: &Registry,
    caller: &Caller,
    response: T,
    source: &str,
) -> Result<T> {
    if context.security.is_auth_disabled() {
        return Ok(response);
    }

    let response = serde_json::to_value(response).map_err(masking_failed)?;
    let mut historical = Vec::new();
    for version in masking::historical_rulesets(registry.mask_context(), &response) {
        historical.extend(context.historical_exposures.get(&context.router, version).await?);
    }

    let mask = |response: &mut Value| masking::mask(registry.mask_context(), &historical, response);
    serde_json::from_value(caller.mask_response(mask, response, source)).map_err(masking_failed)
}

/// Like [`masked_for`], but for ledger or list entries. `writes` selects the policies that create them.
pub fn masked_entries<T: Serialize + DeserializeOwned>(
    context: &HttpContext,
    caller: &Caller,
    writes: impl Fn(&Policy) -> bool,
    response: T,
    source: &str,
) -> Result<T> {
    if context.security.is_auth_disabled() {
        return Ok(response);
    }

    let registry = context.router.registry();
    let response = serde_json::to_value(response).map_err(masking_failed)?;
    let mask = |response: &mut Value| masking::mask_entries(registry.mask_context(), writes, response);
    serde_json::from_value(caller.mask_response(mask, response, source)).map_err(masking_failed)
}

/// Discards the error message, which could quote a personal value.
fn masking_failed(_: serde_json::Error) -> ApiError {
    ApiError::internal("cannot mask the personal data in the response".to_string())
}
