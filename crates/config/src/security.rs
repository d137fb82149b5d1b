//! The `[tls]`, `[[users]]` and `[security]` sections (docs/operations/security.md). Error messages and
//! `Debug` output never include passwords.

use crate::{
    Config, units,
    validation::{InvalidSetting, invalid, require},
};
use hyper::header::HeaderName;
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::{Path, PathBuf},
};
use tollgate_sys::{http_client::Url, password::Password};

/// TLS settings for all client ports. TLS is disabled unless a certificate is set.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsConfig {
    /// PEM file with the certificate chain, starting with the server certificate.
    #[serde(deserialize_with = "units::path")]
    pub certificate: PathBuf,
    /// PEM file with the certificate's private key.
    #[serde(deserialize_with = "units::path")]
    pub key: PathBuf,
    /// PEM file with the CA certificates used to verify clients.
    #[serde(deserialize_with = "units::path")]
    pub client_ca: PathBuf,
    pub client_certificates: ClientCertificateRule,
}

/// Whether clients must present a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientCertificateRule {
    #[default]
    None,
    Optional,
    Required,
}

/// A `[[users]]` entry. These users exist independently of the database and cannot be modified at runtime.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserConfig {
    pub name: String,
    /// Inline password. Without it or `password_file`, the user needs a certificate or single sign-on.
    pub password: Option<Password>,
    #[serde(default, deserialize_with = "units::path")]
    pub password_file: PathBuf,
    #[serde(default)]
    pub roles: Vec<String>,
}

/// Login and browser session settings.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SecurityConfig {
    /// Whether a proxy terminates TLS for this node, which makes `[tls]` unnecessary.
    pub behind_tls_proxy: bool,
    /// Number of consecutive failed logins that locks a user out.
    pub login_attempts: u32,
    #[serde(deserialize_with = "units::milliseconds")]
    pub lockout_ms: u32,
    /// Maximum lifetime of a browser session.
    #[serde(deserialize_with = "units::milliseconds")]
    pub session_ms: u32,
    /// Idle timeout of a browser session.
    #[serde(deserialize_with = "units::milliseconds")]
    pub session_idle_ms: u32,
    /// Whether a session cookie is valid only from the address that logged in.
    pub bind_sessions: bool,
    /// Roles for single sign-on users, keyed by identity provider group.
    pub groups: BTreeMap<String, Vec<String>>,
    pub proxy: ProxyConfig,
    pub oidc: OidcConfig,
    /// Whether in-process clients bypass authentication, so that the demo simulators keep running after the
    /// first user is created. It cannot be set in the file.
    #[serde(skip)]
    pub admits_simulators: bool,
}

/// The `[security.proxy]` section: trusted reverse proxies in front of the HTTP port.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProxyConfig {
    /// Trusted proxy addresses. The last entry of their `X-Forwarded-For` header is the client address.
    pub addresses: Vec<IpAddr>,
    /// Header that carries the user name. If empty, proxy authentication is disabled.
    pub user_header: String,
    /// Header that carries the user's comma-separated groups.
    pub groups_header: String,
}

/// The `[security.oidc]` section: single sign-on with OpenID Connect.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OidcConfig {
    /// Issuer URL. If empty, OpenID Connect is disabled.
    pub issuer: String,
    pub client_id: String,
    /// Empty for a public client.
    #[serde(deserialize_with = "units::path")]
    pub client_secret_file: PathBuf,
    /// `https://host:port` at which browsers reach the HTTP port.
    pub public_url: String,
    pub scopes: String,
    pub user_claim: String,
    pub groups_claim: String,
    /// A further audience that bearer tokens can have. Empty for none.
    pub audience: String,
    /// PEM file with the CA certificates used to verify the issuer. If empty, the system trust store is used.
    #[serde(deserialize_with = "units::path")]
    pub ca: PathBuf,
}

impl Default for SecurityConfig {
    /// Returns defaults that follow PCI DSS 4, requirements 8.2.8 and 8.3.4.
    fn default() -> SecurityConfig {
        const MINUTE_MS: u32 = 60_000;

        SecurityConfig {
            behind_tls_proxy: false,
            login_attempts: 10,
            lockout_ms: 30 * MINUTE_MS,
            session_ms: 8 * 60 * MINUTE_MS,
            session_idle_ms: 15 * MINUTE_MS,
            bind_sessions: true,
            groups: BTreeMap::new(),
            proxy: ProxyConfig::default(),
            oidc: OidcConfig::default(),
            admits_simulators: false,
        }
    }
}

impl Default for OidcConfig {
    fn default() -> OidcConfig {
        OidcConfig {
            issuer: String::new(),
            client_id: String::new(),
            client_secret_file: PathBuf::new(),
            public_url: String::new(),
            scopes: "openid email".to_string(),
            user_claim: "email".to_string(),
            groups_claim: "groups".to_string(),
            audience: String::new(),
            ca: PathBuf::new(),
        }
    }
}

fn is_set(file: &Path) -> bool {
    !file.as_os_str().is_empty()
}

impl TlsConfig {
    pub fn is_enabled(&self) -> bool {
        is_set(&self.certificate)
    }

    fn check(&self) -> Result<(), InvalidSetting> {
        let verifies_clients = self.client_certificates != ClientCertificateRule::None;
        require!(
            ["tls.key", "tls.certificate"],
            is_set(&self.key) || !self.is_enabled(),
            "tls.key is missing, but tls.certificate is set"
        );
        require!(
            ["tls.key", "tls.certificate"],
            self.is_enabled() || !is_set(&self.key),
            "tls.certificate is missing, but tls.key is set"
        );
        require!(
            ["tls.client_certificates", "tls.certificate"],
            self.is_enabled() || !verifies_clients,
            "tls.client_certificates needs tls.certificate"
        );
        require!(
            ["tls.client_certificates", "tls.client_ca"],
            is_set(&self.client_ca) || !verifies_clients,
            "tls.client_certificates needs tls.client_ca"
        );
        require!(
            ["tls.client_certificates", "tls.client_ca"],
            verifies_clients || !is_set(&self.client_ca),
            "tls.client_ca is set, but tls.client_certificates is \"none\""
        );

        Ok(())
    }
}

impl OidcConfig {
    pub fn is_enabled(&self) -> bool {
        !self.issuer.is_empty()
    }

    fn check(&self) -> Result<(), InvalidSetting> {
        if !self.is_enabled() {
            require!(
                ["security.oidc.issuer", "security.oidc.client_id"],
                self.client_id.is_empty(),
                "security.oidc.issuer is missing, but client_id is set"
            );
            return Ok(());
        }

        let issuer: Url = self
            .issuer
            .parse()
            .map_err(|error| invalid!(["security.oidc.issuer"], "security.oidc.issuer {error}"))?;
        require!(
            ["security.oidc.issuer"],
            issuer.is_secure(),
            "security.oidc.issuer must begin with https:// so that its signing keys cannot be forged"
        );
        require!(
            ["security.oidc.client_id"],
            !self.client_id.is_empty(),
            "security.oidc.client_id is missing"
        );

        self.public_url.parse::<Url>().map(drop).map_err(|error| {
            invalid!(
                ["security.oidc.public_url"],
                "security.oidc.public_url (the external URL of the HTTP port) {error}"
            )
        })
    }
}

impl Config {
    /// Returns whether client traffic is encrypted, by this node or by a proxy.
    pub fn is_encrypted(&self) -> bool {
        self.tls.is_enabled() || self.security.behind_tls_proxy
    }

    /// Returns whether the configuration defines users or enables single sign-on.
    pub fn has_configured_logins(&self) -> bool {
        !self.users.is_empty() || self.has_sign_on()
    }

    /// Returns whether single sign-on is enabled, through a proxy or OpenID Connect.
    pub fn has_sign_on(&self) -> bool {
        let SecurityConfig { proxy, oidc, .. } = &self.security;
        !proxy.user_header.is_empty() || oidc.is_enabled()
    }

    /// Validates the security sections. User names and passwords are validated later, at startup.
    pub(crate) fn check_security(&self) -> Result<(), InvalidSetting> {
        self.tls.check()?;

        let mut names = BTreeSet::new();
        for UserConfig { name, password, password_file, roles } in &self.users {
            require!(["users"], names.insert(name), "users: {name:?} is listed twice");
            require!(
                ["users.password", "users.password_file"],
                password.is_none() || !is_set(password_file),
                "users: {name:?} sets both password and password_file; remove password"
            );
            require!(
                ["users.roles"],
                !roles.is_empty(),
                "users: {name:?} has no roles; add roles = \
                 [\"application\"] for an application or roles = [\"admin\"] for an administrator"
            );
        }

        let SecurityConfig { login_attempts, session_ms, session_idle_ms, proxy, oidc, .. } = &self.security;
        require!(
            ["security.login_attempts"],
            *login_attempts > 0,
            "security.login_attempts must be at least 1"
        );
        require!(
            ["security.session_ms", "security.session_idle_ms"],
            *session_ms.min(session_idle_ms) >= 1000,
            "security.session_ms and security.session_idle_ms must be at least \"1s\""
        );

        for (key, header) in [("user_header", &proxy.user_header), ("groups_header", &proxy.groups_header)] {
            let is_header = header.is_empty() || header.parse::<HeaderName>().is_ok();
            require!(
                ["security.proxy.{key}"],
                is_header,
                "security.proxy.{key}: invalid header name {header:?}"
            );
        }

        require!(
            ["security.proxy.user_header", "security.proxy.addresses"],
            proxy.user_header.is_empty() || !proxy.addresses.is_empty(),
            "security.proxy.user_header requires security.proxy.addresses, because any client could forge \
             the header"
        );
        oidc.check()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER: &str = "[[users]]\nname = 'ann'\npassword = 'hunter2'\nroles = ['admin']\n";

    #[test]
    fn debug_output_hides_passwords() {
        let config = Config::parse(USER).unwrap();
        assert_eq!(config.users[0].password.as_ref().unwrap().reveal(), "hunter2");
        assert!(!format!("{config:?}").contains("hunter2"));
    }

    #[test]
    fn rejects_invalid_settings_without_leaking_passwords() {
        for (text, part) in [
            (&*format!("{USER}{USER}"), "\"ann\" is listed twice"),
            (&format!("{USER}password_file = 'f'"), "sets both password and password_file"),
            ("[[users]]\nname = 'a'\npassword = 'hunter2'", "add roles = [\"application\"]"),
            ("[tls]\ncertificate = 'c'", "tls.key is missing"),
            ("[tls]\nkey = 'c'", "tls.certificate is missing"),
            ("[tls]\nclient_certificates = 'required'", "needs tls.certificate"),
            ("[tls]\ncertificate = 'c'\nkey = 'k'\nclient_certificates = 'required'", "needs tls.client_ca"),
            ("[tls]\nclient_ca = 'c'", "client_certificates is \"none\""),
            ("[tls]\nclient_certificates = 'maybe'", "maybe"),
            ("[[users]]\nname = 'a'\npasswort = 'hunter2'", "line 3: unknown field `passwort`"),
            (
                "[[users]]\nname = 'a'\npassword = 424242",
                "line 3: users[0].password: expected a quoted string",
            ),
            ("[[users]]\nname = 'a'\npassword = hunter2", "line 3"),
            ("[security]\nlogin_attempts = 0", "at least 1"),
            ("[security]\nsession_idle_ms = 5", "at least \"1s\""),
            ("[security.proxy]\nuser_header = 'X-User'", "could forge the header"),
            ("[security.proxy]\ngroups_header = 'a b'", "invalid header name"),
            ("[security.oidc]\nissuer = 'http://sso'", "must begin with https://"),
            ("[security.oidc]\nissuer = 'https://sso'", "client_id is missing"),
            ("[security.oidc]\nissuer = 'https://sso'\nclient_id = 'c'", "public_url"),
        ] {
            let error = Config::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}\n{error}");
            assert!(!error.contains("hunter2") && !error.contains("424242"), "{error}");
        }
    }
}
