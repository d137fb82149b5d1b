//! Converts between version numbers and rulesets in requests and responses.

use crate::{
    HttpContext,
    error::{ApiError, Result},
};
use serde::{Deserialize, Serialize};
use tollgate_node::calls::system;
use tollgate_rules::{
    deploy::versions::{Versions, VersionsRead},
    model::Ruleset,
};
use utoipa::ToSchema;

/// A version number, such as `3` or `"v3"`, or a ruleset of 16 hexadecimal digits.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(untagged, expecting = "expected a version number or a ruleset")]
pub enum VersionReference {
    Number(u32),
    Text(String),
}

impl VersionReference {
    pub(crate) fn number(&self) -> Option<u32> {
        match self {
            VersionReference::Number(number) => Some(*number),
            VersionReference::Text(text) if text.len() < 16 => {
                text.strip_prefix('v').unwrap_or(text).parse().ok()
            }
            VersionReference::Text(_) => None,
        }
    }

    /// Returns the ruleset. `parameter` names the reference in errors.
    pub(crate) async fn resolve(
        &self,
        context: &HttpContext,
        pack: &str,
        parameter: &str,
    ) -> Result<Ruleset> {
        if let VersionReference::Text(text) = self
            && self.number().is_none()
        {
            let reason =
                format!("invalid ruleset '{text:.100}'; expected 16 hexadecimal digits or a version number");
            return Ruleset::parse(text).ok_or_else(|| ApiError::parameter(parameter, reason));
        }

        let versions = read(context, pack).await?;
        let number = self.number().unwrap_or_default();
        versions.ruleset(number).ok_or_else(|| {
            let latest = versions.rulesets.len();
            ApiError::not_found(format!(
                "pack {pack} has no version {number}; its latest version is {latest}"
            ))
        })
    }
}

/// Returns the numbered versions of a pack.
pub(crate) async fn read(context: &HttpContext, pack: &str) -> Result<Versions> {
    Ok(system::call(&context.router, Some(0), VersionsRead { pack: pack.to_string() }).await?)
}
