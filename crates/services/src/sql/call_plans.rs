//! The plan cache for prepared CALL statements.
//!
//! It holds only plans that are cheap enough to run on a network thread.

use super::{
    Request,
    plan_cache::{self, PlanCache},
};
use std::sync::{Arc, Weak};
use tollgate_procedures::Procedure;
use tollgate_sql::{
    CallPlan, Conventions, Datum, SqlType,
    postgres::{self, TimeZone},
};

/// A CALL statement that is planned for any values of its placeholders.
pub(super) struct PreparedCall {
    /// The procedure's name as the statement spells it.
    pub(super) name: String,
    pub(super) plan: CallPlan,
    /// The version of the procedure whose parameters the plan matches.
    procedure: Weak<Procedure>,
    time_zone: TimeZone,
}

impl PreparedCall {
    /// Returns whether the plan was made for this version of the procedure.
    pub(super) fn is_for(&self, procedure: &Arc<Procedure>) -> bool {
        std::ptr::eq(self.procedure.as_ptr(), Arc::as_ptr(procedure))
    }

    fn matches(&self, request: &Request) -> bool {
        self.plan.placeholders == request.types && self.time_zone == request.time_zone
    }
}

/// The cached plans, by the text of their statement.
#[derive(Default)]
pub struct CallPlans(PlanCache<PreparedCall>);

impl CallPlans {
    pub(super) fn get(&self, request: &Request) -> Option<Arc<PreparedCall>> {
        self.0.get(&request.text, |prepared| prepared.matches(request))
    }

    /// Stores a plan that was made without the request's values.
    pub(super) fn insert(&self, request: &Request, name: String, procedure: &Arc<Procedure>, plan: CallPlan) {
        let time_zone = request.time_zone.clone();
        let prepared = PreparedCall { name, plan, procedure: Arc::downgrade(procedure), time_zone };
        self.0.insert(&request.text, prepared, |other| other.matches(request));
    }
}

/// Returns the values for a cached plan, or `None` if the request must be planned with its own values.
pub(super) fn typed_values(request: &Request) -> Option<Vec<Datum>> {
    let is_cacheable = request.conventions == Conventions::PostgreSql
        && request.values.len() == request.types.len()
        && plan_cache::is_cacheable(&request.text, &request.values);
    if !is_cacheable {
        return None;
    }

    // A string may have been sent without a type, and the planner would then convert it.
    let typed = |(value, sql_type): (&Datum, &SqlType)| match (value, sql_type) {
        (_, SqlType::Unknown) => None,
        (Datum::Text(_), SqlType::Text | SqlType::Varchar) => Some(value.clone()),
        (Datum::Text(text), SqlType::Uuid) => postgres::input(text, SqlType::Uuid, &request.time_zone).ok(),
        (Datum::Text(_), _) => None,
        _ => Some(value.clone()),
    };

    request.values.iter().zip(&request.types).map(typed).collect()
}
