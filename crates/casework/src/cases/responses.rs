//! The HTTP API's representation of cases, and its masking.

use crate::{
    explanation::numeric,
    responses::{Numeric, Review},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_procedures::system_call::message;
use tollgate_rules::{
    masking::PersonalNames,
    model::{Currency, Policy, hex, iso, json_message},
    runtime::cases::Case,
};
use tollgate_schema::{catalog::Catalog, mask, value::Value};
use utoipa::ToSchema;

message! {
    /// The status of a case. It is open while any of its reviews is pending.
    // The discriminant is stored in rows.
    #[derive(Default, Serialize, Deserialize, ToSchema)]
    #[serde(rename_all = "lowercase")]
    enum CaseStatus {
        #[default]
        Open,
        Closed,
    }
}

message! {
    /// The order of cases: largest `amount`, highest `score`, greatest `age`, earliest `due` time, or most
    /// `recent` closing (opening, for open cases). Among equals, the oldest is first.
    #[derive(Serialize, Deserialize, ToSchema)]
    #[serde(rename_all = "lowercase")]
    enum CaseSort {
        Amount,
        Score,
        Age,
        Due,
        Recent,
    }
}

/// Up to 100 reviews of one customer in one queue and currency. While the case is open, its amount, score and
/// times cover only the pending reviews.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct CaseSummary {
    pub id: String,
    /// The policy, as `pack.policy`.
    pub queue: String,
    /// The customer's entity type, or null if the policy has no entities.
    pub entity: Option<String>,
    /// The customer's key.
    pub customer: String,
    pub status: CaseStatus,
    /// The user who works on the case, or who closed it.
    pub assignee: Option<String>,
    /// A number that increases whenever a review joins. Send it with a verdict.
    pub revision: i16,
    pub review_count: usize,
    pub pending_count: usize,
    /// The total amount, in the units of the event's column.
    pub amount: Option<Numeric>,
    pub currency: Option<String>,
    /// The highest score.
    pub score: Option<i16>,
    /// The names of the matched rules.
    pub rules: Vec<String>,
    /// The time of the oldest review.
    pub opened_at: String,
    pub due_at: String,
    pub closed_at: Option<String>,
    /// The verdict, or null if the case is open or its reviews have different verdicts.
    pub verdict: Option<String>,
}

impl CaseSummary {
    pub fn new(policy: &Policy, case: &Case) -> CaseSummary {
        let fixed_currency = match &policy.event.currency {
            Some(Currency::Fixed(code)) => Some(code.clone()),
            _ => None,
        };
        let entity = policy.sources.entities.iter().find(|entity| entity.value == policy.home());

        CaseSummary {
            id: hex(&case.id),
            queue: case.policy.clone(),
            entity: entity.map(|entity| entity.name.clone()),
            customer: case.customer.clone(),
            status: if case.closed_us.is_some() { CaseStatus::Closed } else { CaseStatus::Open },
            assignee: case.assignee.clone(),
            revision: case.revision,
            review_count: case.members.len(),
            pending_count: case.pending().count(),
            amount: case.amount().and_then(|amount| numeric(&Value::Decimal(amount))),
            currency: case.currency.clone().or(fixed_currency),
            score: case.score(),
            rules: case.rules.lines().map(String::from).collect(),
            opened_at: iso(case.opened_us()),
            due_at: iso(case.opened_us() + policy.outputs.review_within_us),
            closed_at: case.closed_us.map(iso),
            verdict: case.verdict.clone().filter(|verdict| case.closed_us.is_some() && !verdict.is_empty()),
        }
    }

    /// Replaces personal values with asterisks.
    pub fn mask(&mut self, personal: PersonalFields) {
        if personal.customer {
            self.customer = mask::text(&self.customer);
        }
        if personal.amount {
            self.amount = Some(Numeric::Text(mask::STARS.into()));
        }
    }
}

/// The fields of a queue's cases that are personal.
#[derive(Clone, Copy, Debug)]
pub struct PersonalFields {
    pub customer: bool,
    pub amount: bool,
}

impl PersonalFields {
    pub fn for_policy(policy: &Policy, catalog: &Catalog) -> PersonalFields {
        let personal = PersonalNames::for_policy(policy, catalog);
        let customer = personal.occurs_in(&policy.event.names[policy.home()]);
        PersonalFields { customer, amount: personal.has_personal_money }
    }
}

/// The number of cases in a queue.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct CaseQueue {
    /// The policy, as `pack.policy`.
    pub queue: String,
    pub open: u64,
    pub unassigned: u64,
    pub closed: u64,
    /// The number of open cases of each assignee.
    pub assignees: BTreeMap<String, u64>,
    /// The number of open cases past their due time, counted up to 100.
    pub overdue: u64,
    /// Whether more cases are overdue than were counted.
    pub more_overdue: bool,
    /// The time of the oldest pending review.
    pub oldest_at: Option<String>,
}

/// A page of cases.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct CasePage {
    pub cases: Vec<CaseSummary>,
    /// The number of cases that match the filters.
    pub total: u64,
    pub sort: CaseSort,
    /// The `cursor` parameter for the next page, or null if this is the last page.
    pub next_cursor: Option<String>,
    /// Whether cases may be missing, because more than 1,000 cases match `customer`.
    pub partial: bool,
    /// All queues, regardless of the filters.
    pub queues: Vec<CaseQueue>,
}

/// A case with its reviews, oldest first.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct CaseDetail {
    pub case: CaseSummary,
    pub reviews: Vec<Review>,
}

/// The effect of a verdict on one case.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct VerdictEffect {
    /// The number of reviews that the request closed, which is 0 for a retry.
    pub closed: usize,
    /// The number of reviews that are still pending, such as those that joined after `revision`.
    pub pending: usize,
}

json_message!(CaseSummary, CasePage, CaseDetail, VerdictEffect);
