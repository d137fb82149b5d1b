//! The plan cache for queries and writes that have parameters.
//!
//! A plan is used only with the catalog, conventions, time zone, masking and token key that it was made for.
//! It contains nothing else from its session. Privileges are checked for every execution.

use super::{
    Request, Scope,
    plan_cache::{self, PlanCache},
};
use std::sync::{Arc, Weak};
use tollgate_schema::{catalog::Catalog, ring::Ring};
use tollgate_sql::{
    BoundStatement, Conventions, Datum, GenericPlan, PlanContext, Script, SqlType, Statement,
    postgres::TimeZone,
};

/// One execution of a statement.
#[derive(Clone, Copy)]
pub(super) struct Execution<'a> {
    pub(super) request: &'a Request,
    pub(super) scope: &'a Scope,
    pub(super) text: &'a str,
    pub(super) types: &'a [SqlType],
    pub(super) values: &'a [Datum],
}

impl<'a> Execution<'a> {
    /// Describes the execution of a request that is not a batch.
    pub(super) fn of(request: &'a Request, scope: &'a Scope) -> Execution<'a> {
        Execution { request, scope, text: &request.text, types: &request.types, values: &request.values }
    }

    /// Returns the planning context, including the values.
    pub(super) fn plan_context(self) -> PlanContext<'a> {
        PlanContext { types: self.types, values: Some(self.values), ..self.request.plan_context(self.scope) }
    }

    fn settings(self) -> Option<Settings> {
        let Execution { request, scope, text, types, values } = self;
        if !plan_cache::is_cacheable(text, values) || request.copy.is_some() {
            return None;
        }

        Some(Settings {
            types: GenericPlan::types_for(values, types, request.conventions)?,
            conventions: request.conventions,
            time_zone: request.time_zone.clone(),
            masks_personal: scope.masks_personal,
            has_token_key: scope.tokenizer.is_some(),
        })
    }
}

/// The inputs of the planner, apart from the text and the catalog.
#[derive(Clone, PartialEq)]
struct Settings {
    types: Vec<SqlType>,
    conventions: Conventions,
    time_zone: TimeZone,
    masks_personal: bool,
    /// A node's key never changes once it is set.
    has_token_key: bool,
}

struct Variant {
    settings: Settings,
    catalog: Weak<Catalog>,
    /// `None` if the statement must be planned with its values.
    plan: Option<Arc<GenericPlan>>,
}

/// The cached plans of queries and writes.
#[derive(Default)]
pub struct StatementPlans(PlanCache<Variant>);

impl StatementPlans {
    fn find(&self, execution: Execution<'_>, settings: &Settings) -> Option<Arc<Variant>> {
        let catalog = Arc::as_ptr(&execution.scope.catalog);
        self.0.get(execution.text, |variant| {
            variant.catalog.as_ptr() == catalog && variant.settings == *settings
        })
    }

    /// Returns the statement with its values, if it has a valid cached plan.
    pub(super) fn bind(&self, execution: Execution<'_>, ring: &Ring) -> Option<BoundStatement> {
        self.find(execution, &execution.settings()?)?.plan.as_ref()?.bind(execution.values, ring)
    }

    /// Caches a generic plan for a script whose only statement was just planned as `specific`.
    pub(super) fn learn(&self, execution: Execution<'_>, script: &Script, specific: &Statement, ring: &Ring) {
        let Some(settings) = execution.settings() else { return };
        if self.find(execution, &settings).is_some() {
            return;
        }

        let context = PlanContext { types: &settings.types, ..execution.plan_context() };
        let plan = GenericPlan::new(script, &context, specific, ring);
        // A NULL can simplify the specific plan, which says nothing about other values.
        if plan.is_none() && execution.values.iter().any(Datum::is_null) {
            return;
        }

        let catalog = Arc::downgrade(&execution.scope.catalog);
        let variant = Variant { settings: settings.clone(), catalog, plan };
        self.0.insert(execution.text, variant, |other| other.settings == settings);
    }
}
