//! The manual review queue. A review is open, claimed by one reviewer, or closed with a verdict. The verdict
//! becomes the event's label unless the event already has one.

use crate::{
    cases, explanation,
    responses::{Review, ReviewPage},
};
use std::sync::Arc;
use tollgate_procedures::{
    Footprint, PartitionSet,
    abort::Abort,
    builtin::tables::{Tables, TollgateReviews, TollgateReviewsRef},
    system_call::system_call,
    transaction::{MultiTx, Tx},
};
use tollgate_rules::{
    model::{DecisionId, Policies, Policy, PolicyName, ReviewState, clip, hex, iso, parse_id},
    runtime::{
        cases::Case,
        decision_ids, labels, notifications,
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
        let table = self.policy.sources.system_tables.table_id(TollgateReviews::ID);
        let mut found = Vec::new();
        for (partition, store) in self.partitions.stores().into_iter().enumerate() {
            let rows =
                IndexKey::new(&self.policy.id.full_name).state(state as i8).rows(store, table, 0, after_us);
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
                let Some(row) = read.tollgate_reviews().get(&id) else { continue };
                if row.policy() != self.policy.id.full_name {
                    continue;
                }

                let is_in = |state: ReviewState| row.state() == state as i8;
                let is_own = row.reviewer() == Some(&call.reviewer);
                let is_preferred = match call.state {
                    ReviewState::Open => is_in(ReviewState::Claimed),
                    ReviewState::Claimed => false,
                    ReviewState::Closed => is_own,
                };

                let is_held = is_own && is_in(ReviewState::Claimed);
                let rank = (!is_held, !is_preferred, row.state(), row.at());
                found.push((rank, (id, partition)));
            }
        }

        let best = found.into_iter().min().map(|(_, location)| location);
        best.ok_or_else(|| Abort::user(format!("{} has no review with ID {text}", self.policy.id.full_name)))
    }

    fn render(&mut self, locations: &[ReviewLocation]) -> Result<ReviewPage, Abort> {
        let mut reviews = Vec::new();
        for (id, partition) in locations {
            reviews.extend(render(self.policy, &self.partitions.at(*partition), id)?);
        }
        Ok(ReviewPage { reviews })
    }

    /// Closes a review, or claims or releases its whole case.
    fn change(
        &mut self,
        (id, partition): ReviewLocation,
        call: &ReviewWork,
        verdict: Option<&Verdict<'_>>,
    ) -> Result<(), Abort> {
        let mut tx = self.partitions.at(partition);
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

        let mut case = Case::of_review(&tx, &id).ok_or_else(|| Abort::user("review has expired"))?;
        let assignee = (call.state == ReviewState::Claimed).then_some(&*call.reviewer);
        match verdict {
            Some(verdict) => {
                cases::close_reviews(self.policy, &mut self.partitions, partition, &mut case, &[id], verdict)
            }
            None => {
                tx.tollgate_reviews().update(&id, |review| {
                    review.set_note(call.note.as_deref().map(clip));
                })?;
                cases::set_assignee(self.policy, &mut tx, &mut case, assignee, &call.reviewer)
            }
        }
    }
}

/// Returns a review, if it exists.
pub(crate) fn render(policy: &Arc<Policy>, tx: &Tx<'_>, id: &DecisionId) -> Result<Option<Review>, Abort> {
    let read = tx.read();
    let decision = policy.sources.system_tables.decision(tx.store(), id)?;
    let Some(row) = read.tollgate_reviews().get(id) else { return Ok(None) };
    let values = decision.as_ref().map(|decision| decision.event_for(&policy.event));

    Ok(Some(Review {
        id: hex(id),
        case_id: read.tollgate_case_reviews().get(id).map(|link| hex(&id_of(link.case_id()))),
        at: iso(row.at()),
        due: iso(row.at() + policy.outputs.review_within_us),
        money: values.as_ref().and_then(|values| explanation::numeric(&values[policy.event.money?])),
        currency: values.as_ref().and_then(|values| policy.event.currency_of(values)).map(String::from),
        state: STATES.get(row.state() as usize).copied(),
        reviewer: row.reviewer().map(String::from),
        verdict: row.verdict().map(String::from),
        note: row.note().map(String::from),
        decision: decision.map(|decision| explanation::summary(id, &decision, Some(policy))),
    }))
}

/// A validated verdict.
pub(crate) struct Verdict<'a> {
    pub(crate) label: &'a str,
    pub(crate) reviewer: &'a str,
    note: Option<&'a str>,
}

impl<'a> Verdict<'a> {
    /// Rejects typos, because a review cannot be reopened and a misspelled "fraud" would count as legitimate.
    pub(crate) fn new(
        policy: &Policy,
        label: &'a str,
        reviewer: &'a str,
        note: Option<&'a str>,
    ) -> Result<Self, Abort> {
        // Skip verdicts that contain non-letters or are much longer, such as "nochargeback": their
        // resemblance to a fraud label is intentional.
        if !policy.event.is_fraud(Some(label))
            && label.chars().all(char::is_alphabetic)
            && let Some(suggestion) = nearest(label, policy.event.fraud.iter().map(String::as_str))
            && label.len() <= suggestion.len() + 1
        {
            return Err(Abort::user(format!(
                "verdict {label} would not count as fraud; did you mean {suggestion}?"
            )));
        }

        Ok(Verdict { label, reviewer, note })
    }
}

/// Closes a pending review, labels its event and publishes the verdict. Every verdict takes this path.
pub(crate) fn close_review(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    (id, partition): ReviewLocation,
    case_id: &str,
    verdict: &Verdict<'_>,
) -> Result<(), Abort> {
    let now_us = partitions.now_us;
    partitions.at(partition).tollgate_reviews().update(&id, |review| {
        review.set_state(ReviewState::Closed as i8);
        review.set_reviewer(Some(verdict.reviewer));
        review.set_closed_at(Some(now_us));
        review.set_verdict(Some(verdict.label));
        review.set_note(verdict.note.map(clip));
    })?;

    // An existing label, such as a chargeback, takes precedence over the verdict.
    if let Ok(column) = labels::label_column(policy, None)
        && labels::label_of(&policy.event, &policy.sources, partitions.store(partition), &id, column)?
            .is_none()
    {
        labels::label_in(policy, partitions, partition, &id, column, Some(verdict.label))?;
    }

    notifications::publish_verdict(policy, partitions, partition, &id, Some(case_id))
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
pub(crate) fn candidate_ids(policy: &Policy, text: &str) -> impl Iterator<Item = DecisionId> + use<> {
    let first = policy.event.decision_id_of_text(text);
    parse_id(text).into_iter().chain([first, policy.further_decision_id(&first)])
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

    let verdict = |label| Verdict::new(queue.policy, label, &call.reviewer, call.note.as_deref());
    let verdict = call.verdict.as_deref().map(verdict).transpose()?;
    let location = match &call.id {
        Some(id) => Some(queue.find(id, &call)?),
        None if call.state != ReviewState::Claimed => return Err(Abort::user("a review ID is required")),
        None => {
            let claimed = queue.oldest(ReviewState::Claimed, 0, Some(&call.reviewer), 1).pop();
            claimed.or_else(|| queue.oldest(ReviewState::Open, 0, None, 1).pop())
        }
    };

    if let Some(location) = location {
        queue.change(location, &call, verdict.as_ref())?;
    }
    queue.render(location.as_slice())
}
