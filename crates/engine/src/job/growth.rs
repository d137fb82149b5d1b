//! Accepts or rejects a transaction by its net effect on the size of the tables, while space is short.

use super::{Job, Request, Scope};
use tollgate_registry::registry::WriteClass;
use tollgate_storage::Growth;

impl Job {
    /// Starts measuring a call's writes, unless they are accepted in any case. Returns the totals so far.
    #[inline]
    pub(super) fn limit_growth(&mut self, request: &Request<'_>) -> Option<Growth> {
        let Request { registered, batch, scope, .. } = *request;
        if registered.procedure.read_only || registered.procedure.frees_space {
            return None;
        }

        let limit = match (&batch.shortage, registered.write_class()) {
            (Some(_), _) => self.memory_budget.limit_when_full(),
            (None, WriteClass::Decision) => return None,
            (None, _) => self.memory_budget.limit()?,
        };

        let registry = self.registry.get();
        for &id in &scope.ids {
            self.partition(id).store_mut().limit_growth(limit, registry.movable_tables());
        }

        Some(self.growth(scope))
    }

    /// Returns whether a call may commit. `start` is the result of [`Job::limit_growth`].
    pub(super) fn accepts_growth(&mut self, request: &Request<'_>, start: Growth) -> bool {
        let growth = self.growth(request.scope) - start;
        match request.batch.shortage {
            Some(_) => growth.frees_space(),
            None => {
                self.memory_budget.spend(request.call.procedure, request.registered.write_class(), growth)
            }
        }
    }

    fn growth(&mut self, scope: &Scope) -> Growth {
        scope.ids.iter().map(|id| self.partition(*id).store().growth()).sum()
    }
}
