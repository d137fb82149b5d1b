//! Handlers for compatibility levels (`/config`) and modes (`/mode`). The only supported mode is READWRITE.

use super::{
    change::Change,
    level::Level,
    request::{Query, body, check_subject},
    response::{Outcome, Rejection, respond},
    subject::Registry,
};
use serde::Deserialize;
use serde_json::json;

const MODE: &str = "READWRITE";

/// Maximum number of subject-level compatibility settings.
const LEVELS_MAX: usize = 10_000;

#[derive(Deserialize)]
struct LevelBody {
    compatibility: Option<String>,
}

#[derive(Deserialize)]
struct ModeBody {
    mode: Option<String>,
}

impl Registry {
    pub(super) fn level_for(&self, subject: &str, query: Query<'_>) -> Outcome {
        let level = match self.levels.get(subject) {
            Some(level) => *level,
            None if query.flag("defaultToGlobal") => self.global_level(),
            None => return Err(Rejection::NoLevel(subject.to_owned())),
        };
        respond(json!({ "compatibilityLevel": level.name() }))
    }

    pub(super) fn set_level(&self, subject: Option<&str>, bytes: &[u8]) -> Outcome {
        if let Some(name) = subject {
            check_subject(name)?;
        }
        if let Some(name) = subject
            && !self.levels.contains_key(name)
            && self.levels.len() >= LEVELS_MAX
        {
            return Err(Rejection::NotPermitted(format!(
                "at most {LEVELS_MAX} subjects can have their own compatibility level"
            )));
        }

        let request: LevelBody = body(bytes)?;
        let level =
            request.compatibility.as_deref().and_then(Level::from_name).ok_or(Rejection::InvalidLevel)?;
        let change = Change::SetLevel { subject: subject.map(str::to_owned), level: Some(level) };
        Ok((json!({ "compatibility": level.name() }), Some(change)))
    }

    /// Removes a subject's compatibility level and returns the previous value.
    pub(super) fn clear_level(&self, subject: &str) -> Outcome {
        let level = self.levels.get(subject).ok_or_else(|| Rejection::NoSubject(subject.to_owned()))?;
        let change = Change::SetLevel { subject: Some(subject.to_owned()), level: None };
        Ok((json!({ "compatibilityLevel": level.name() }), Some(change)))
    }

    /// Resets the global compatibility level and returns the previous value.
    pub(super) fn clear_global_level(&self) -> Outcome {
        let change = self.level.map(|_| Change::SetLevel { subject: None, level: None });
        Ok((json!({ "compatibilityLevel": self.global_level().name() }), change))
    }

    pub(super) fn mode(
        &self,
        method: &str,
        subject: Option<&str>,
        query: Query<'_>,
        bytes: &[u8],
    ) -> Outcome {
        match (method, subject) {
            ("GET", Some(subject)) if !query.flag("defaultToGlobal") => {
                Err(Rejection::NoMode(subject.to_owned()))
            }
            ("GET", _) => respond(json!({ "mode": MODE })),
            ("PUT", _) => {
                let request: ModeBody = body(bytes)?;
                match request.mode {
                    Some(mode) if mode.eq_ignore_ascii_case(MODE) => respond(json!({ "mode": MODE })),
                    _ => Err(Rejection::InvalidMode),
                }
            }
            _ => Err(Rejection::Method),
        }
    }
}
