//! Version numbers. A ruleset gets its pack's next number when it first becomes active, and keeps it after a
//! rollback. The numbers are derived from the deployment history, which is append-only.

use super::deployments;
use crate::model::Ruleset;
use std::collections::BTreeSet;
use tollgate_procedures::{
    builtin::tables::TollgateDeploymentsRef,
    procedure::Procedure,
    system_call::{message, system_call},
};
use tollgate_storage::typed::Access;

message! {
    /// The rulesets of a pack that have been active.
    struct Versions {
        /// The rulesets in version order, starting with version 1.
        rulesets: Vec<i64>,
    }
}

system_call! {
    /// Returns the versions of a pack. Must run in partition 0.
    VersionsRead("@Versions") -> Versions {
        pack: String,
    }
}

impl Versions {
    /// Numbers the rulesets in a pack's history rows, which must be ordered by `SERIAL`.
    pub fn from_history<'r>(history: impl IntoIterator<Item = TollgateDeploymentsRef<'r>>) -> Versions {
        let mut seen = BTreeSet::new();
        let activated = history.into_iter().filter(deployments::is_activation).map(|row| row.ruleset());
        Versions { rulesets: activated.filter(|ruleset| seen.insert(*ruleset)).collect() }
    }

    /// Returns the number of a ruleset, or `None` if it has never been active.
    pub fn number(&self, ruleset: Ruleset) -> Option<u32> {
        self.rulesets.iter().position(|known| *known == ruleset.0).map(|index| index as u32 + 1)
    }

    /// Returns the ruleset with a version number.
    pub fn ruleset(&self, number: u32) -> Option<Ruleset> {
        self.rulesets.get(number.checked_sub(1)? as usize).copied().map(Ruleset)
    }
}

pub(crate) fn procedure() -> Procedure {
    let read = Procedure::system(|tx, VersionsRead { pack }| {
        Ok(Versions::from_history(deployments::rows(tx.store(), &pack)))
    });
    read.read_only()
}
