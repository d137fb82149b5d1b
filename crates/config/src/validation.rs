//! The error of configuration validation.

/// A setting that is out of range or conflicts with another one.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct InvalidSetting {
    /// The keys involved, as dotted paths without list indexes, such as `users.roles`.
    pub(crate) keys: Vec<String>,
    pub(crate) message: String,
}

/// Creates an [`InvalidSetting`]. The keys and the message are format strings.
macro_rules! invalid {
    ([$($key:tt),+], $($message:tt)+) => {
        $crate::InvalidSetting { keys: vec![$(format!($key)),+], message: format!($($message)+) }
    };
}

/// Returns early with an [`InvalidSetting`] for the keys unless the condition holds.
macro_rules! require {
    ($keys:tt, $condition:expr, $($message:tt)+) => {{
        let is_valid: bool = $condition;
        if !is_valid {
            return Err($crate::validation::invalid!($keys, $($message)+));
        }
    }};
}

pub(crate) use {invalid, require};
