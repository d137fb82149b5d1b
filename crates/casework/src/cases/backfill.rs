//! Builds cases for the pending reviews of earlier releases.
//!
//! During a rolling upgrade, an old leader can also change the reviews of existing cases. The backfill
//! therefore runs after the upgrade, and reconciles those cases first. It is idempotent, so a new leader
//! starts it over. A counter in partition 0 records its completion.

use super::queues;
use bytes::Bytes;
use std::ops::Bound;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateCases, TollgateCounters, TollgateReviews, TollgateReviewsRef},
    system_call::{message, system_call},
    transaction::{MultiTx, Tx},
};
use tollgate_rules::{
    model::{DecisionId, Policies, Policy, ReviewState, decision_id, hex},
    runtime::{
        cases::{self, CUSTOMER_INDEX, Case},
        system_tables::{IndexKey, decision_in, id_of},
    },
};
use tollgate_schema::types::Type;
use tollgate_storage::{Store, key, typed::Access};

/// The approximate number of reviews per step. Each step blocks all partitions.
const STEP_REVIEWS: usize = 128;
const PENDING: [ReviewState; 2] = [ReviewState::Claimed, ReviewState::Open];

message! {
    /// The progress of the backfill of one queue.
    #[derive(Default)]
    struct BackfillPosition {
        /// The number of completed scans. Each partition has three: cases, claimed reviews and open reviews.
        scan: u32,
        /// The last index key of the current scan.
        after: Option<Bytes>,
    }
}

system_call! {
    /// Runs one step of the backfill. Returns the next position, or `None` if it is complete.
    CasesBackfill("@CasesBackfill") -> Option<BackfillPosition> {
        queue: String,
        position: BackfillPosition,
    }
}

fn marker(policy: &Policy) -> String {
    format!("cases {}", hex(&decision_id("", &policy.id.full_name)))
}

/// Returns whether a queue may have pending reviews without a case.
pub(super) fn is_needed(policy: &Policy, stores: &[&Store]) -> bool {
    let tables = &policy.sources.system_tables;
    let has_reviews = |store, state: &ReviewState| {
        let key = IndexKey::of(&policy.id.full_name).state(*state as i8);
        key.all(store, tables.table_id(TollgateReviews::ID), 0).next().is_some()
    };
    IndexKey::of(marker(policy)).find(stores[0], tables.table_id(TollgateCounters::ID)).is_none()
        && stores.iter().any(|store| PENDING.iter().any(|state| has_reviews(*store, state)))
}

/// Updates a case to match its reviews, and saves it if it differed.
pub(super) fn reconcile(policy: &Policy, tx: &mut Tx<'_>, case: &mut Case) -> Result<(), Abort> {
    let (before, mut reviewers) = (case.clone(), Vec::new());
    for member in &before.members {
        let read = tx.read();
        let Some(review) = read.tollgate_reviews().get(&member.id).filter(|it| it.at() == member.at_us)
        else {
            case.members.retain(|other| other.id != member.id);
            tx.tollgate_case_reviews().delete(&member.id)?;
            continue;
        };
        match review.verdict() {
            Some(verdict) if member.is_pending => case.record_verdict(&member.id, verdict),
            Some(_) => {}
            None => reviewers.push(review.reviewer().map(String::from)),
        }
    }
    if reviewers.iter().any(|reviewer| *reviewer != case.assignee) {
        case.assign(tx, reviewers.iter().find_map(Option::as_deref))?;
    }
    if *case == before { Ok(()) } else { case.save(&policy.sources.system_tables, tx) }
}

/// Returns the case of a pending review, and creates it if necessary. Returns `None` if the review's decision
/// has expired before it joined a case.
pub(crate) fn case_of(
    policy: &Policy,
    tx: &mut Tx<'_>,
    partition: usize,
    id: &DecisionId,
) -> Result<Option<Case>, Abort> {
    if let Some(mut case) = Case::of_review(tx, id) {
        reconcile(policy, tx, &mut case)?;
        if case.pending().any(|member| member.id == *id) {
            return Ok(Some(case));
        }
    }
    let Some(known) = decision_in(&policy.event, &policy.sources, tx.store(), id)? else { return Ok(None) };
    let reviewer = tx.read().tollgate_reviews().get(id).and_then(|row| row.reviewer().map(String::from));
    cases::add_review(policy, (tx, partition), id, &known.decision, reviewer.as_deref()).map(Some)
}

/// Processes the next index key of a scan. Returns that key and the number of its reviews, or `None` at the
/// end of the scan.
fn advance(
    policy: &Policy,
    tx: &mut MultiTx<'_>,
    position: &BackfillPosition,
) -> Result<Option<(Vec<u8>, usize)>, Abort> {
    let (partition, tables) = (position.scan as usize / 3, &policy.sources.system_tables);
    let (tx, queue) = (&mut tx.partition(partition), || IndexKey::of(&policy.id.full_name));
    let next = |table, index, prefix: &[u8]| {
        let from = position.after.as_deref().map_or(Bound::Included(prefix), Bound::Excluded);
        tx.store().index_range(tables.table_id(table), index, from, Bound::Included(prefix)).next()
    };
    let Some(state) = (position.scan as usize % 3).checked_sub(1).map(|at| PENDING[at]) else {
        let Some(row) = next(TollgateCases::ID, CUSTOMER_INDEX, &queue().into_bytes()) else {
            return Ok(None);
        };
        let mut case = Case::from(row);
        let key = queue().text(&case.customer).state(case.closed_us.is_some().into());
        let key = key.state((case.revision >= cases::REVIEWS_MAX).into());
        let key = key.text(case.currency.as_deref().unwrap_or_default()).text(case.id);
        let reviews = case.members.len();
        reconcile(policy, tx, &mut case)?;
        return Ok(Some((key.into_bytes(), reviews)));
    };
    let mut key = queue().state(state as i8).into_bytes();
    let Some(row) = next(TollgateReviews::ID, 0, &key) else { return Ok(None) };
    key::push_integer(TollgateReviewsRef::from(row).at(), Type::BigInt, &mut key);
    let same_time = Bound::Included(&*key);
    let rows = tx.store().index_range(tables.table_id(TollgateReviews::ID), 0, same_time, same_time);
    let ids = Vec::from_iter(rows.map(|row| id_of(TollgateReviewsRef::from(row).id())));
    for id in &ids {
        if tx.read().tollgate_case_reviews().get(id).is_none() {
            case_of(policy, tx, partition, id)?;
        }
    }
    Ok(Some((key, ids.len())))
}

pub(crate) fn step(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: CasesBackfill,
) -> Result<Option<BackfillPosition>, Abort> {
    let policy = queues(policies).find(|policy| policy.id.full_name == call.queue);
    let policy = policy.ok_or_else(|| Abort::user(format!("queue {} no longer exists", call.queue)))?;
    let (name, mut position, mut reviews) = (&marker(policy), call.position, 0);
    if tx.partition(0).read().tollgate_counters().get(name).is_some() {
        return Ok(None);
    }
    while (position.scan as usize) < 3 * tx.partitions() {
        if reviews >= STEP_REVIEWS {
            return Ok(Some(position));
        }
        match advance(policy, tx, &position)? {
            Some((key, count)) => (position.after, reviews) = (Some(key.into()), reviews + count),
            None => position = BackfillPosition { scan: position.scan + 1, after: None },
        }
    }
    tx.partition(0).tollgate_counters().insert(TollgateCounters { name, next_number: 1 })?;
    Ok(None)
}
