//! The part of the configuration about who may come in: `[tls]`, `[[users]]`, `[security]`
//! (docs/operations/security.md). A password is in no text that is made here.

use crate::{Config, units};
use anyhow::{Result, anyhow, ensure};
use hyper::header::HeaderName;
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::{Path, PathBuf},
};
use tollgate_sys::{http_client::Url, password::Password};

/// `[tls]`, for all ports of clients. Without a certificate, their connections are not encrypted.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsConfig {
    /// A PEM file: the server's certificate first, then those it was signed by.
    #[serde(deserialize_with = "units::path")]
    pub certificate: PathBuf,
    /// A PEM file with the certificate's private key.
    #[serde(deserialize_with = "units::path")]
    pub key: PathBuf,
    /// A PEM file with the authorities of client certificates.
    #[serde(deserialize_with = "units::path")]
    pub client_ca: PathBuf,
    pub client_certificates: ClientCertificateRule,
}

/// Whether clients show certificates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientCertificateRule {
    #[default]
    None,
    Optional,
    Required,
}

/// One of `[[users]]`: a user whom the node knows before it has any rows, and whom nobody can lock out by
/// changing them.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserConfig {
    pub name: String,
    /// With neither this nor a file, the user logs in by a certificate or by single sign-on.
    pub password: Option<Password>,
    #[serde(default, deserialize_with = "units::path")]
    pub password_file: PathBuf,
    #[serde(default)]
    pub roles: Vec<String>,
}

/// `[security]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SecurityConfig {
    /// Something before this node encrypts, so that it needs no `[tls]`.
    pub behind_tls_proxy: bool,
    /// After so many wrong passwords in a row a user is locked out.
    pub login_attempts: u32,
    #[serde(deserialize_with = "units::milliseconds")]
    pub lockout_ms: u32,
    /// A browser's session ends so long after its login.
    #[serde(deserialize_with = "units::milliseconds")]
    pub session_ms: u32,
    /// It also ends when it was not used for so long.
    #[serde(deserialize_with = "units::milliseconds")]
    pub session_idle_ms: u32,
    /// A session's cookie is taken only from the address that logged in.
    pub bind_sessions: bool,
    /// The roles of those who come by single sign-on, by their groups there.
    pub groups: BTreeMap<String, Vec<String>>,
    pub proxy: ProxyConfig,
    pub oidc: OidcConfig,
    /// Clients in the server's own process need no login: the simulators of a demo, which go on when somebody
    /// sets the first password. No file can say so.
    #[serde(skip)]
    pub admits_simulators: bool,
}

/// `[security.proxy]`: proxies before the HTTP port whose word is taken.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProxyConfig {
    /// The last address of their `X-Forwarded-For` is the client's.
    pub addresses: Vec<IpAddr>,
    /// The header in which they name the user; empty: they log nobody in.
    pub user_header: String,
    /// The header with that user's groups, commas between them.
    pub groups_header: String,
}

/// `[security.oidc]`: single sign-on by OpenID Connect.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OidcConfig {
    /// Empty: there is none.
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
    /// A PEM file with the authorities of the issuer's certificate; empty: the system's.
    #[serde(deserialize_with = "units::path")]
    pub ca: PathBuf,
}

impl Default for SecurityConfig {
    /// The numbers are those of PCI DSS 4, 8.2.8 and 8.3.4.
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
            ca: PathBuf::new(),
        }
    }
}

fn is_set(file: &Path) -> bool {
    !file.as_os_str().is_empty()
}

impl TlsConfig {
    pub fn is_on(&self) -> bool {
        is_set(&self.certificate)
    }

    fn check(&self) -> Result<()> {
        let asks = self.client_certificates != ClientCertificateRule::None;
        ensure!(is_set(&self.key) || !self.is_on(), "tls.key is missing, tls.certificate is set");
        ensure!(self.is_on() || !is_set(&self.key), "tls.certificate is missing, tls.key is set");
        ensure!(self.is_on() || !asks, "tls.client_certificates needs tls.certificate");
        ensure!(is_set(&self.client_ca) || !asks, "tls.client_certificates needs tls.client_ca");
        ensure!(
            asks || !is_set(&self.client_ca),
            "tls.client_ca is set, but tls.client_certificates is \"none\""
        );
        Ok(())
    }
}

impl OidcConfig {
    pub fn is_on(&self) -> bool {
        !self.issuer.is_empty()
    }

    fn check(&self) -> Result<()> {
        if !self.is_on() {
            ensure!(self.client_id.is_empty(), "security.oidc.issuer is missing, client_id is set");
            return Ok(());
        }
        let issuer: Url = self.issuer.parse().map_err(|error| anyhow!("security.oidc.issuer {error}"))?;
        ensure!(
            issuer.is_private(),
            "security.oidc.issuer must begin with https://, or others could forge its keys"
        );
        ensure!(!self.client_id.is_empty(), "security.oidc.client_id is missing");
        self.public_url.parse::<Url>().map(drop).map_err(|error| {
            anyhow!("security.oidc.public_url, at which browsers reach the HTTP port, {error}")
        })
    }
}

impl Config {
    /// Whether nobody else can read what clients send.
    pub fn is_encrypted(&self) -> bool {
        self.tls.is_on() || self.security.behind_tls_proxy
    }

    /// Whether somebody can log in whom no row names.
    pub fn names_users(&self) -> bool {
        !self.users.is_empty() || self.has_sign_on()
    }

    pub fn has_sign_on(&self) -> bool {
        let SecurityConfig { proxy, oidc, .. } = &self.security;
        !proxy.user_header.is_empty() || oidc.is_on()
    }

    /// What serde cannot check. What is wrong with a name or a password is found when the node starts.
    pub(crate) fn check_security(&self) -> Result<()> {
        self.tls.check()?;
        let mut names = BTreeSet::new();
        for UserConfig { name, password, password_file, roles } in &self.users {
            ensure!(names.insert(name), "users: {name:?} is there twice");
            ensure!(
                password.is_none() || !is_set(password_file),
                "users: {name:?} has a password and a password_file; keep the file"
            );
            ensure!(
                !roles.is_empty(),
                "users: {name:?} has no roles. Users now log in over every port, not only Kafka's, and may do what \
                 their roles allow: add roles = [\"application\"] to a program's, and roles = [\"admin\"] to your own \
                 (docs/operations/upgrade.md)"
            );
        }
        let SecurityConfig { login_attempts, session_ms, session_idle_ms, proxy, oidc, .. } = &self.security;
        ensure!(*login_attempts > 0, "security.login_attempts must be at least 1");
        ensure!(
            *session_ms.min(session_idle_ms) >= 1000,
            "security.session_ms and security.session_idle_ms must be at least \"1s\""
        );
        for (key, header) in [("user_header", &proxy.user_header), ("groups_header", &proxy.groups_header)] {
            let is_header = header.is_empty() || header.parse::<HeaderName>().is_ok();
            ensure!(is_header, "security.proxy.{key}: {header:?} is no name of a header");
        }
        ensure!(
            proxy.user_header.is_empty() || !proxy.addresses.is_empty(),
            "security.proxy.user_header needs security.proxy.addresses: anybody can send a header"
        );
        oidc.check()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER: &str = "[[users]]\nname = 'ann'\npassword = 'hunter2'\nroles = ['admin']\n";

    #[test]
    fn passwords_do_not_show() {
        let config = Config::parse(USER).unwrap();
        assert_eq!(config.users[0].password.as_ref().unwrap().reveal(), "hunter2");
        assert!(!format!("{config:?}").contains("hunter2"));
    }

    #[test]
    fn every_refusal_says_why() {
        for (text, part) in [
            (&*format!("{USER}{USER}"), "\"ann\" is there twice"),
            (&format!("{USER}password_file = 'f'"), "keep the file"),
            ("[[users]]\nname = 'a'\npassword = 'hunter2'", "add roles = [\"application\"]"),
            ("[tls]\ncertificate = 'c'", "tls.key is missing"),
            ("[tls]\nkey = 'c'", "tls.certificate is missing"),
            ("[tls]\nclient_certificates = 'required'", "needs tls.certificate"),
            ("[tls]\ncertificate = 'c'\nkey = 'k'\nclient_certificates = 'required'", "needs tls.client_ca"),
            ("[tls]\nclient_ca = 'c'", "client_certificates is \"none\""),
            ("[tls]\nclient_certificates = 'maybe'", "maybe"),
            ("[[users]]\nname = 'a'\npasswort = 'hunter2'", "line 3: unknown field `passwort`"),
            ("[[users]]\nname = 'a'\npassword = 424242", "line 3: users[0].password: a string in quotes"),
            ("[[users]]\nname = 'a'\npassword = hunter2", "line 3"),
            ("[security]\nlogin_attempts = 0", "at least 1"),
            ("[security]\nsession_idle_ms = 5", "at least \"1s\""),
            ("[security.proxy]\nuser_header = 'X-User'", "anybody can send a header"),
            ("[security.proxy]\ngroups_header = 'a b'", "no name of a header"),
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
