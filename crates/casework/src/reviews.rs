//! The manual review queue. A review is open, claimed by one reviewer, or closed with a verdict. The verdict
//! becomes the event's label unless the event already has one.

use crate::{
    explanation,
    responses::{Review, ReviewPage},
};
use std::sync::Arc;
use tollgate_procedures::{
    Footprint, PartitionSet,
    abort::Abort,
    builtin::tables::{Tables, TollgateReviews, TollgateReviewsRef},
    system_call::system_call,
    transaction::MultiTx,
};
use tollgate_rules::{
    model::{DecisionId, Policies, Policy, PolicyName, ReviewState, clip, hex, iso, parse_id},
    runtime::{
        decision_ids, labels,
        system_tables::{IndexKey, Partitions, id_of},
    },
};
use tollgate_schema::{ring::Ring, suggest::nearest};
use tollgate_storage::typed::Access;

/// The page size of a review list.
const SHOWN_MAX: usize = 100;

pub const STATES: [ReviewState; 3] = [ReviewState::Open, ReviewState::Claimed, ReviewState::Closed];

system_call! {
    /// Returns the oldest reviews in `state` whose decisions were made after `after_us`.
    ReviewsList("@Reviews") -> ReviewPage {
        policy: PolicyName,
        state: ReviewState,
        after_us: i64,
    }
}

system_call! {
    /// Claims, releases or closes a review and returns it. The result is empty if there is none to claim.
    ReviewWork("@ReviewWork") -> ReviewPage {
        policy: PolicyName,
        /// The event or decision ID. If `None`, selects the review that the reviewer has already claimed, or
        /// else the oldest open one.
        id: Option<String>,
        state: ReviewState,
        reviewer: String,
        verdict: Option<String>,
        note: Option<String>,
    }
}

/// The decision ID and partition of a review.
type ReviewLocation = (DecisionId, usize);

struct Queue<'a, 's> {
    policy: &'a Arc<Policy>,
    partitions: Partitions<'a, 's>,
}

impl<'a, 's> Queue<'a, 's> {
    fn new(policies: &'a Policies, tx: &'a mut MultiTx<'s>, name: &PolicyName) -> Result<Self, Abort> {
        let policy = policies.find(name)?;
        if policy.outputs.reviews_per_day.is_none() {
            return Err(Abort::user(format!(
                "{} has no review queue; add a [review] section",
                policy.id.full_name
            )));
        }
        Ok(Queue { policy, partitions: Partitions::all(tx, &policy.sources) })
    }

    fn oldest(
        &self,
        state: ReviewState,
        after_us: i64,
        reviewer: Option<&str>,
        count: usize,
    ) -> Vec<ReviewLocation> {
        let (table, mut found) =
            (self.policy.sources.system_tables.table_id(TollgateReviews::ID), Vec::new());
        for (partition, store) in self.partitions.stores().into_iter().enumerate() {
            let rows =
                IndexKey::of(&self.policy.id.full_name).state(state as i8).rows(store, table, 0, after_us);
            let rows = rows
                .map(TollgateReviewsRef::from)
                .filter(|row| reviewer.is_none() || row.reviewer() == reviewer);
            found.extend(rows.take(count).map(|row| (row.at(), (id_of(row.id()), partition))));
        }
        found.sort_unstable();
        // The cursor is a timestamp, so include the reviews from all partitions that tie with the last one.
        let last_us = found.get(count - 1).map_or(i64::MAX, |(at_us, _)| *at_us);
        found.into_iter().take_while(|(at_us, _)| *at_us <= last_us).map(|(_, location)| location).collect()
    }

    /// Finds a review by ID.
    ///
    /// Events of several customers can share an ID, so this prefers the review that the reviewer has claimed.
    /// If there is none, a release request prefers a review claimed by anyone. A close request prefers a
    /// review that this reviewer has already closed, so that a retried request cannot label another
    /// customer's event.
    fn find(&mut self, text: &str, call: &ReviewWork) -> Result<ReviewLocation, Abort> {
        let mut found = Vec::new();
        let homes = candidate_ids(self.policy, text)
            .map(|id| decision_ids::locate(self.policy, &self.partitions, &id));
        let homes = homes.fold(PartitionSet::EMPTY, PartitionSet::union);
        // The generated ID of an event that has none of its own cannot be located.
        let homes = self.partitions.require(if homes.is_empty() { self.partitions.every() } else { homes });
        for id in candidate_ids(self.policy, text) {
            for partition in homes.iter().map(usize::from) {
                let tx = self.partitions.at(partition);
                let read = tx.read();
                let row =
                    read.tollgate_reviews().get(&id).filter(|row| row.policy() == self.policy.id.full_name);
                found.extend(row.map(|row| {
                    let is_in = |state: ReviewState| row.state() == state as i8;
                    let is_own = row.reviewer() == Some(&call.reviewer);
                    let is_preferred = match call.state {
                        ReviewState::Open => is_in(ReviewState::Claimed),
                        ReviewState::Claimed => false,
                        ReviewState::Closed => is_own,
                    };
                    let is_held = is_own && is_in(ReviewState::Claimed);
                    ((!is_held, !is_preferred, row.state(), row.at()), (id, partition))
                }));
            }
        }
        let best = found.into_iter().min().map(|(_, location)| location);
        best.ok_or_else(|| Abort::user(format!("{} has no review with ID {text}", self.policy.id.full_name)))
    }

    fn render(&mut self, locations: &[ReviewLocation]) -> Result<ReviewPage, Abort> {
        let mut shown = Vec::new();
        for (id, partition) in locations {
            let tx = self.partitions.at(*partition);
            let (read, decision) = (tx.read(), self.policy.sources.system_tables.decision(tx.store(), id)?);
            let row = read.tollgate_reviews().get(id).expect("the review was just found");
            let event = &self.policy.event;
            let money = decision.as_ref().zip(event.money);
            let money =
                money.and_then(|(decision, money)| explanation::numeric(&decision.event_for(event)[money]));
            shown.push(Review {
                id: hex(id),
                at: iso(row.at()),
                due: iso(row.at() + self.policy.outputs.review_within_us),
                money,
                state: STATES.get(row.state() as usize).copied(),
                reviewer: row.reviewer().map(String::from),
                verdict: row.verdict().map(String::from),
                note: row.note().map(String::from),
                decision: decision.map(|decision| explanation::summary(id, &decision, Some(self.policy))),
            });
        }
        Ok(ReviewPage { reviews: shown })
    }

    fn change(&mut self, (id, partition): ReviewLocation, call: &ReviewWork) -> Result<(), Abort> {
        let (now_us, tx) = (self.partitions.now_us, &mut self.partitions.at(partition));
        let read = tx.read();
        let row = read.tollgate_reviews().get(&id).expect("the review was just found");
        match row.reviewer() {
            Some(other) if row.state() == ReviewState::Closed as i8 => {
                return Err(Abort::user(format!(
                    "review was already closed by {other} with verdict {}",
                    row.verdict().unwrap_or_default()
                )));
            }
            // Any user may release a review, because its reviewer may be unavailable.
            Some(other) if other != call.reviewer && call.state != ReviewState::Open => {
                return Err(Abort::user(format!("review is claimed by {other}; release it first")));
            }
            _ => {}
        }
        let claimed_at = match call.state {
            ReviewState::Open => None,
            ReviewState::Claimed => row.claimed_at().or(Some(now_us)),
            ReviewState::Closed => row.claimed_at(),
        };
        tx.tollgate_reviews().update(&id, |review| {
            review.set_state(call.state as i8);
            review.set_reviewer((call.state != ReviewState::Open).then_some(&call.reviewer));
            review.set_claimed_at(claimed_at);
            review.set_closed_at((call.state == ReviewState::Closed).then_some(now_us));
            review.set_verdict(call.verdict.as_deref());
            review.set_note(call.note.as_deref().map(clip));
        })?;
        // An existing label, such as a chargeback, takes precedence over the verdict.
        if let (Some(verdict), Ok(column)) = (&call.verdict, labels::label_column(self.policy, None))
            && labels::label_of(
                &self.policy.event,
                &self.policy.sources,
                self.partitions.store(partition),
                &id,
                column,
            )?
            .is_none()
        {
            labels::label_in(self.policy, &mut self.partitions, partition, &id, column, Some(verdict))?;
        }
        Ok(())
    }
}

pub(crate) fn list(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: ReviewsList,
) -> Result<ReviewPage, Abort> {
    let mut queue = Queue::new(policies, tx, &call.policy)?;
    queue.render(&queue.oldest(call.state, call.after_us, None, SHOWN_MAX))
}

/// Interprets `text` as a decision ID and as an event ID.
fn candidate_ids(policy: &Policy, text: &str) -> impl Iterator<Item = DecisionId> + use<> {
    parse_id(text).into_iter().chain([policy.event.decision_id_of_text(text)])
}

/// Returns the partitions in which the search for a review starts.
pub(crate) fn footprint(policies: &Policies, ring: &Ring, call: ReviewWork) -> Option<Footprint> {
    let policy = policies.find(&call.policy).ok()?;
    decision_ids::footprint(policy, ring, candidate_ids(policy, &call.id?))
}

pub(crate) fn update(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: ReviewWork,
) -> Result<ReviewPage, Abort> {
    let mut queue = Queue::new(policies, tx, &call.policy)?;
    if call.verdict.is_some() != (call.state == ReviewState::Closed) {
        return Err(Abort::user("a verdict is required to close a review and is not allowed otherwise"));
    }
    // Catch typos, because a review cannot be reopened and a misspelled "fraud" would count as legitimate.
    // Skip verdicts that contain non-letters or are much longer, such as "nochargeback": their resemblance to
    // a fraud label is intentional.
    if let Some(verdict) =
        call.verdict.as_deref().filter(|verdict| !queue.policy.event.is_fraud(Some(verdict)))
        && verdict.chars().all(char::is_alphabetic)
        && let Some(suggestion) = nearest(verdict, queue.policy.event.fraud.iter().map(String::as_str))
        && verdict.len() <= suggestion.len() + 1
    {
        return Err(Abort::user(format!(
            "verdict {verdict} would not count as fraud; did you mean {suggestion}?"
        )));
    }
    let location = match &call.id {
        Some(id) => Some(queue.find(id, &call)?),
        None if call.state != ReviewState::Claimed => return Err(Abort::user("a review ID is required")),
        None => {
            let own = queue.oldest(ReviewState::Claimed, 0, Some(&call.reviewer), 1).pop();
            own.or_else(|| queue.oldest(ReviewState::Open, 0, None, 1).pop())
        }
    };
    location.into_iter().try_for_each(|location| queue.change(location, &call))?;
    queue.render(location.as_slice())
}
