//! The error for functionality that was left out of this build.

/// Returns the message for an attempt to use `functionality` in a build without the Cargo feature `feature`.
pub fn missing(functionality: &str, feature: &str) -> String {
    format!(
        "this build does not support {functionality}; rebuild with `--features {feature}` or `--features full`, \
         or install a release package"
    )
}
