//! Binds a user to the first account of the identity provider that logs in with their name.
//!
//! A provider can give an email address or a user name to someone else. Only the issuer and the subject
//! identify a person (OpenID Connect Core, section 5.7).

use super::{
    Caller, ChangeError, LoginError, Origin, Security,
    accounts::{Accounts, Change, UserId},
    audit::Kind,
    oidc::OidcUser,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The account of the identity provider that may log in as a user.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Binding {
    user_id: UserId,
    issuer: String,
    subject: String,
}

impl Accounts {
    /// Returns the subject that a user is bound to, unless `candidate` is for a later user or provider.
    fn bound_subject(&self, name: &str, candidate: &Binding) -> Option<&str> {
        let binding = self.bindings.get(name)?;
        (binding.user_id == candidate.user_id && binding.issuer == candidate.issuer)
            .then_some(&binding.subject)
    }

    /// Stores a binding, unless another login has bound the user first.
    pub(super) fn bind(&mut self, name: String, binding: Binding) {
        if self.bound_subject(&name, &binding).is_none() {
            self.bindings.insert(name, binding);
        }
    }
}

impl Security {
    /// Logs in a person whom the identity provider has authenticated. Only the leader can store a binding, so
    /// a follower just enforces the existing ones.
    ///
    /// # Errors
    ///
    /// Fails if the binding cannot be stored. The inner result is that of the login.
    pub async fn log_in_from_provider(
        self: &Arc<Self>,
        OidcUser { name, groups, issuer, subject }: OidcUser,
        origin: Origin,
        method: &str,
    ) -> Result<Result<Caller, LoginError>, ChangeError> {
        let log_in = || self.log_in_external(&name, groups.iter().map(String::as_str), origin, method);
        let user = self.accounts().users.get(&name).cloned();
        let Some(user) = user.filter(|user| user.verifier.is_none() && !user.disabled) else {
            return Ok(log_in());
        };

        let binding = Binding { user_id: user.id, issuer, subject };
        let is_bound = self.accounts().bound_subject(&name, &binding).is_some();
        if !is_bound && self.replication.leadership().is_serving {
            let text = format!("user {name} is bound to the provider's subject {:.255}", binding.subject);
            let event = self.audit.event(Kind::Change, &name, Some(origin), text);
            self.change(Change::Bind(name.clone(), binding.clone()), Some(event)).await?;
        }

        if self.accounts().bound_subject(&name, &binding).is_some_and(|bound| bound != binding.subject) {
            let reason = format!(
                "user {name} belongs to another account of the identity provider; to change that, an \
                 administrator must remove the user and add them again"
            );
            return Ok(Err(self.reject_login(&name, origin, &reason)));
        }

        Ok(log_in())
    }
}
