//! Compiles `scan_limit` and `past_scan_limit`.

use super::{FALLBACK_ACTION, PolicyCompiler};
use crate::model::ScanLimitAction;
use tollgate_cel::{Compiler, Program, SCAN_LIMIT_MIN};
use tollgate_procedures::transaction::Outcome;

impl<'a> PolicyCompiler<'a> {
    /// Builds the program with the policy's scan limit.
    pub(super) fn finish_program(&mut self, mut compiler: Compiler<'_>) -> Program {
        if let Some(limit) = &self.definition.scan_limit {
            let rows = *limit.get_ref();
            if rows < SCAN_LIMIT_MIN {
                let message = format!("scan_limit is {rows}, but must be at least {SCAN_LIMIT_MIN}");
                self.diagnostics.error(limit.span().start, message);
            }
            compiler.set_scan_limit(rows);
        }

        compiler.finish()
    }

    pub(super) fn declared_scan_limit_action(&self) -> Option<&'a str> {
        if !self.is_synchronous() {
            return None;
        }
        self.definition.otherwise.as_ref()?.past_scan_limit.as_deref()
    }

    /// Returns the declared action, or else the mildest of `actions` that does not accept. Callers and
    /// columns are already prepared for those.
    pub(super) fn past_scan_limit(&mut self, actions: &[(String, Outcome)]) -> Option<ScanLimitAction> {
        let declared = self.declared_scan_limit_action();
        let eligible = actions
            .iter()
            .filter(|(action, outcome)| declared.map_or(*outcome != Outcome::Accept, |name| action == name));
        let mildest = eligible.min_by_key(|(_, outcome)| *outcome as u8).cloned();
        let (action, outcome) = mildest.unwrap_or_else(|| (FALLBACK_ACTION.to_owned(), Outcome::Review));
        self.is_synchronous().then_some(ScanLimitAction { action, outcome, is_declared: declared.is_some() })
    }
}
