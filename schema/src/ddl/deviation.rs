//! The parts of a script that are not applied as written.
//!
//! The parser can only report such a part together with its [`Risk`], so each one is either harmless or
//! requires the user's consent.

use super::{DdlError, DdlErrorKind, DdlWarning, Position};

/// The statement with which a schema file accepts [`Risk::Silent`] deviations, in upper case without spaces.
const CONSENT: &str = "SETIGNORE_UNSUPPORTED=ON";

/// The consequence of not applying a clause as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Risk {
    /// No data or result is affected, or whatever depends on the clause fails with an error.
    Harmless,
    /// Data can be lost, or a result can be wrong, without any further error.
    Silent,
}

/// A clause or statement that is not applied as written.
#[derive(Debug)]
pub(super) struct Deviation {
    pub(super) risk: Risk,
    pub(super) at: Position,
    pub(super) message: String,
}

impl Deviation {
    /// Returns the warning, or an error if the deviation needs consent that the script has not given.
    pub(super) fn accept(self, has_consent: bool) -> Result<DdlWarning, DdlError> {
        let Deviation { risk, at, message } = self;
        if risk == Risk::Harmless || has_consent {
            return Ok(DdlWarning { at, message });
        }

        let message = format!(
            "this is not supported; remove it, or add `SET ignore_unsupported = on;` to the schema file to \
             accept that {message}"
        );
        Err(DdlErrorKind::Unsupported.at(at, message))
    }
}

/// Returns whether a statement is `SET ignore_unsupported = on`.
pub(super) fn is_consent(statement: &str) -> bool {
    let compact = statement.bytes().filter(|byte| !byte.is_ascii_whitespace());
    compact.map(|byte| byte.to_ascii_uppercase()).eq(CONSENT.bytes())
}
