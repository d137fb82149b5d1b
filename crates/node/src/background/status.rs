//! The state of background work, as reported to operators.

use super::WorkKind;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The state of a piece of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum WorkState {
    /// The work is running, or waits until it is due.
    Running,
    /// The work reaches the outside, and waits until this restored copy is promoted.
    Withheld,
    /// The work has failed and will be retried.
    Failing,
    /// The work has failed and needs operator action.
    Stopped,
}

/// The current status of a piece of background work.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct WorkStatus {
    pub kind: WorkKind,
    pub name: String,
    pub state: WorkState,
    /// The time of the first of the current failures, in microseconds since the Unix epoch.
    pub failing_since_us: Option<i64>,
    /// The latest of those failures. It can quote rows and addresses, so only administrators receive it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The number of failed attempts since the work started on this node.
    pub failures: u64,
}

impl WorkStatus {
    pub fn has_failed(&self) -> bool {
        matches!(self.state, WorkState::Failing | WorkState::Stopped)
    }
}

impl fmt::Display for WorkStatus {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.state {
            WorkState::Running => "is running",
            WorkState::Withheld => "is withheld",
            WorkState::Failing => "is failing",
            WorkState::Stopped => "has stopped",
        };

        write!(out, "{} {} {state}", self.kind.name(), self.name)?;
        self.error.as_ref().map_or(Ok(()), |error| write!(out, ": {error}"))
    }
}
