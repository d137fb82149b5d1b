//! The assignment of cases and their verdicts. See [`tollgate_rules::runtime::cases`] for their storage.

mod queue;
mod responses;

pub use queue::{CaseCursor, CaseFilter, CasesList};
pub use responses::{
    CaseDetail, CasePage, CaseQueue, CaseSort, CaseStatus, CaseSummary, PersonalFields, VerdictEffect,
};

use crate::{
    comments::{self, CommentKind, Thread},
    reviews::{self, Verdict},
};
use std::sync::Arc;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::Tables,
    procedure::Procedure,
    system_call::system_call,
    transaction::{MultiTx, Tx},
};
use tollgate_rules::{
    model::{DecisionId, Policies, Policy, hex, parse_id},
    runtime::{cases::Case, system_tables::Partitions},
    with_footprint, with_policies,
};

system_call! {
    /// Returns a case with its reviews, or `None` if it does not exist.
    CaseGet("@Case") -> Option<CaseDetail> {
        id: String,
    }
}

system_call! {
    /// Assigns or releases an open case. Returns `None` if the case does not exist.
    CaseAssign("@CaseAssign") -> Option<CaseSummary> {
        id: String,
        assignee: Option<String>,
        /// The current assignee, which is required to take the case from another user.
        previous: Option<String>,
        author: String,
    }
}

system_call! {
    /// Returns the author's first open case. If they have none, assigns the first unassigned one to them.
    CaseTakeNext("@CaseTakeNext") -> Option<CaseSummary> {
        queue: Option<String>,
        sort: CaseSort,
        author: String,
    }
}

system_call! {
    /// Closes the pending reviews that a case had at `revision`. Returns `None` if the case does not exist.
    CaseClose("@CaseClose") -> Option<VerdictEffect> {
        id: String,
        revision: i16,
        /// The decision or event ID of the only review to close.
        review: Option<String>,
        verdict: String,
        note: Option<String>,
        author: String,
    }
}

pub(crate) fn procedures(policies: &Policies) -> Vec<Procedure> {
    vec![
        with_policies(policies, queue::list).read_only(),
        with_policies(policies, get).read_only(),
        with_policies(policies, assign),
        with_policies(policies, take_next),
        with_policies(policies, close),
        with_footprint(policies, comments::list, |_, _, call| call.subject.footprint()).read_only(),
        with_footprint(policies, comments::add, |_, _, call| call.subject.footprint()),
        with_footprint(policies, comments::delete, |_, _, call| call.subject.footprint()),
    ]
}

/// Returns the policies that have a review queue.
pub fn queues(policies: &Policies) -> impl Iterator<Item = &Policy> {
    policies.iter().map(Arc::as_ref).filter(|policy| policy.outputs.reviews_per_day.is_some())
}

/// Returns a case with its policy and partition.
pub(crate) fn find<'p>(
    policies: &'p Policies,
    tx: &mut MultiTx<'_>,
    id: &str,
) -> Option<(&'p Arc<Policy>, usize, Case)> {
    let id = parse_id(id)?;
    let (partition, case) = (0..tx.partitions())
        .find_map(|partition| Some((partition, Case::load(&tx.partition(partition), &id)?)))?;
    Some((policies.iter().find(|policy| policy.id.full_name == case.policy)?, partition, case))
}

fn get(policies: &Policies, tx: &mut MultiTx<'_>, call: CaseGet) -> Result<Option<CaseDetail>, Abort> {
    let Some((policy, partition, mut case)) = find(policies, tx, &call.id) else { return Ok(None) };
    case.members.sort_by_key(|member| member.at_us);
    let tx = tx.partition(partition);
    let reviews =
        case.members.iter().filter_map(|member| reviews::render(policy, &tx, &member.id).transpose());

    Ok(Some(CaseDetail {
        reviews: reviews.collect::<Result<_, _>>()?,
        case: CaseSummary::new(policy, &case),
    }))
}

fn assign(policies: &Policies, tx: &mut MultiTx<'_>, call: CaseAssign) -> Result<Option<CaseSummary>, Abort> {
    let Some((policy, partition, mut case)) = find(policies, tx, &call.id) else { return Ok(None) };
    let mut tx = tx.partition(partition);
    if case.closed_us.is_some() {
        return Err(Abort::user("case is closed, so its assignee cannot change"));
    }

    if let Some(other) = case.assignee.as_ref().filter(|current| **current != call.author)
        && call.assignee != case.assignee
        && call.previous != case.assignee
    {
        return Err(Abort::user(format!(
            "case is assigned to {other}; to take it over, set `previous` to {other}"
        )));
    }

    set_assignee(policy, &mut tx, &mut case, call.assignee.as_deref(), &call.author)?;
    Ok(Some(CaseSummary::new(policy, &case)))
}

/// Changes the assignee and records the activity.
pub(crate) fn set_assignee(
    policy: &Policy,
    tx: &mut Tx<'_>,
    case: &mut Case,
    assignee: Option<&str>,
    author: &str,
) -> Result<(), Abort> {
    let tables = &policy.sources.system_tables;
    let current = case.assignee.as_deref();
    if current == assignee {
        return Ok(());
    }

    let kind = if assignee.is_some() { CommentKind::Assigned } else { CommentKind::Released };
    Thread::of_case(tables, case).append(tx, kind, author, assignee.or(current).unwrap_or_default(), true)?;
    case.assign(tx, assignee)?;
    case.save(tables, tx)
}

fn take_next(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: CaseTakeNext,
) -> Result<Option<CaseSummary>, Abort> {
    let CaseTakeNext { queue, sort, author } = call;
    for assignee in [author.clone(), String::new()] {
        let filter = CaseFilter { queue: queue.clone(), assignee: Some(assignee), ..CaseFilter::default() };
        let mut page = queue::list(policies, tx, CasesList { filter, sort, cursor: None, limit: 1 })?;
        if let Some(CaseSummary { id, .. }) = page.cases.pop() {
            return assign(
                policies,
                tx,
                CaseAssign { id, assignee: Some(author.clone()), previous: None, author },
            );
        }
    }

    Ok(None)
}

fn close(policies: &Policies, tx: &mut MultiTx<'_>, call: CaseClose) -> Result<Option<VerdictEffect>, Abort> {
    let Some((policy, partition, mut case)) = find(policies, tx, &call.id) else { return Ok(None) };
    let verdict = Verdict::new(policy, &call.verdict, &call.author, call.note.as_deref())?;
    if !(1..=case.revision).contains(&call.revision) {
        let revision = call.revision;
        return Err(Abort::user(format!(
            "case has no revision {revision}; send the `revision` that you read"
        )));
    }

    let wanted = call.review.as_ref().map(|text| Vec::from_iter(reviews::candidate_ids(policy, text)));
    let seen = case.members.iter().filter(|member| {
        member.revision <= call.revision && wanted.as_ref().is_none_or(|ids| ids.contains(&member.id))
    });
    let pending = Vec::from_iter(seen.clone().filter(|member| member.is_pending).map(|member| member.id));

    if pending.is_empty() {
        check_retry(&tx.partition(partition), seen.map(|member| member.id), &verdict)?;
    } else if let Some(other) = case.assignee.as_ref().filter(|assignee| **assignee != call.author) {
        return Err(Abort::user(format!("case is assigned to {other}; take it over first")));
    } else {
        close_reviews(
            policy,
            &mut Partitions::all(tx, &policy.sources),
            partition,
            &mut case,
            &pending,
            &verdict,
        )?;
    }

    Ok(Some(VerdictEffect { closed: pending.len(), pending: case.pending().count() }))
}

/// Succeeds if the latest verdict on these closed reviews equals `verdict`.
fn check_retry(
    tx: &Tx<'_>,
    ids: impl Iterator<Item = DecisionId>,
    verdict: &Verdict<'_>,
) -> Result<(), Abort> {
    let read = tx.read();
    let latest = ids.filter_map(|id| read.tollgate_reviews().get(&id)).max_by_key(|row| row.closed_at());
    let latest =
        latest.ok_or_else(|| Abort::user("case has no such review at this revision; read it again"))?;
    let reviewer = latest.reviewer().unwrap_or_default();
    let label = latest.verdict().unwrap_or_default();
    if reviewer == verdict.reviewer && label == verdict.label {
        return Ok(());
    }

    Err(Abort::user(format!("already closed by {reviewer} with verdict {label}")))
}

/// Closes pending reviews of a case and records the activity.
pub(crate) fn close_reviews(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    partition: usize,
    case: &mut Case,
    ids: &[DecisionId],
    verdict: &Verdict<'_>,
) -> Result<(), Abort> {
    for id in ids {
        reviews::close_review(policy, partitions, (*id, partition), &hex(&case.id), verdict)?;
        case.record_verdict(id, verdict.label);
    }

    if case.pending().next().is_none() {
        case.assignee = Some(verdict.reviewer.into());
    }

    let tables = &policy.sources.system_tables;
    let mut tx = partitions.at(partition);
    let closed = ids.len();
    let total = case.members.len();
    let text = if closed < total {
        format!("{} ({closed} of {total} reviews)", verdict.label)
    } else {
        verdict.label.into()
    };

    Thread::of_case(tables, case).append(&mut tx, CommentKind::Verdict, verdict.reviewer, &text, true)?;
    case.save(tables, &mut tx)
}
