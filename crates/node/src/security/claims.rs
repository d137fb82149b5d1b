//! Reads a user from the claims of a token, which the provider's UserInfo response can complete.

use super::{oidc::SignOnError, token::TokenError};
use serde::Deserialize;
use serde_json::Value as Json;
use tollgate_config::OidcConfig;

/// The claims that say whether `email` is verified. Microsoft Entra ID uses the second.
const VERIFICATION_CLAIMS: [&str; 2] = ["email_verified", "xms_edov"];

/// A user identified by the OIDC provider.
pub struct OidcUser {
    pub(super) name: String,
    pub(super) groups: Vec<String>,
    pub(super) issuer: String,
    pub(super) subject: String,
}

impl OidcUser {
    /// Reads the verified `claims` of a token. `user_info` supplies those that it lacks.
    pub(super) fn new(
        config: &OidcConfig,
        claims: &Json,
        user_info: Option<&Json>,
    ) -> Result<Self, SignOnError> {
        let no_subject = || SignOnError::Refused(TokenError::Claim("sub".into()).to_string());
        let subject = claims["sub"].as_str().filter(|subject| !subject.is_empty()).ok_or_else(no_subject)?;
        if user_info.is_some_and(|info| info["sub"] != subject) {
            return Err(SignOnError::Refused("the provider's UserInfo describes another user".to_string()));
        }

        // An address and its verification must come from the same source.
        let name = match (name(config, claims), user_info) {
            (Err(_), Some(info)) if !info[&config.user_claim].is_null() => name(config, info)?,
            (name, _) => name?,
        };

        let groups = match &claims[&config.groups_claim] {
            Json::Null => user_info.map_or(&Json::Null, |info| &info[&config.groups_claim]),
            groups => groups,
        };
        let groups = match groups {
            Json::Null => Vec::new(),
            Json::String(group) => vec![group.clone()],
            groups => Vec::deserialize(groups).map_err(|_| invalid(&config.groups_claim, "groups_claim"))?,
        };

        Ok(OidcUser { name, groups, issuer: config.issuer.clone(), subject: subject.to_string() })
    }
}

/// Returns the user name in a set of claims.
pub(super) fn name(config: &OidcConfig, claims: &Json) -> Result<String, SignOnError> {
    let name =
        claims[&config.user_claim].as_str().ok_or_else(|| invalid(&config.user_claim, "user_claim"))?;

    // Some providers send these claims as strings.
    let flags = Vec::from_iter(VERIFICATION_CLAIMS.iter().filter_map(|claim| claims.get(claim)));
    let is_set = |flag: &&Json| **flag == true || matches!(flag.as_str(), Some("true" | "1"));
    let is_verified = !flags.is_empty() && flags.iter().all(is_set);
    if config.user_claim == "email" && !is_verified {
        let reason = "the provider has not verified the user's email; it must send email_verified or xms_edov \
                      as true, unless security.oidc.user_claim names another claim";
        return Err(SignOnError::Refused(reason.to_string()));
    }

    Ok(name.to_string())
}

fn invalid(claim: &str, setting: &str) -> SignOnError {
    SignOnError::Refused(format!("{}; check security.oidc.{setting}", TokenError::Claim(claim.into())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn user(mut claims: Json, user_info: Option<Json>) -> Option<(String, usize)> {
        claims["sub"] = json!("1");
        let user = OidcUser::new(&OidcConfig::default(), &claims, user_info.as_ref()).ok()?;
        Some((user.name, user.groups.len()))
    }

    #[test]
    fn groups_must_be_strings() {
        let count = |claim: Json| {
            Some(user(json!({ "email": "a@b", "email_verified": true, "groups": claim }), None)?.1)
        };

        assert_eq!([Json::Null, json!("a"), json!(["a", "b"])].map(count), [0, 1, 2].map(Some));
        assert_eq!([json!(7), json!(["a", 7]), json!({ "a": true })].map(count), [None; 3]);
    }

    #[test]
    fn email_must_be_verified() {
        for name in VERIFICATION_CLAIMS {
            let accepts = |claim: Json| user(json!({ "email": "a@b", name: claim }), None).is_some();
            assert_eq!([json!(true), json!("true"), json!("1")].map(accepts), [true; 3]);
            assert_eq!(
                [json!(false), json!("false"), json!("False"), json!(0), Json::Null].map(accepts),
                [false; 5]
            );
        }

        assert_eq!(user(json!({ "email": "a@b" }), None), None);
        assert_eq!(user(json!({ "email": "a@b", "email_verified": true, "xms_edov": false }), None), None);
    }

    #[test]
    fn user_info_completes_only_the_same_subject() {
        let info =
            |subject| json!({ "sub": subject, "email": "c@d", "email_verified": true, "groups": ["g"] });
        let verified = json!({ "email": "a@b", "email_verified": true });

        assert_eq!(user(json!({}), Some(info("1"))), Some(("c@d".into(), 1)));
        assert_eq!(user(verified.clone(), Some(info("1"))), Some(("a@b".into(), 1)));
        assert_eq!(user(verified, Some(info("2"))), None);
        assert_eq!(
            user(json!({ "email": "a@b" }), Some(json!({ "sub": "1", "email_verified": true }))),
            None
        );
    }
}
