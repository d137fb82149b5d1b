//! The storage of cases. A case groups one customer's reviews in one queue and currency.
//!
//! A review joins a case in the deciding transaction and leaves it in the transaction that expires or erases
//! it. Each pending review is claimed by the assignee of its case. All writes go through [`Case::save`],
//! which maintains the queue order and the counts.

use super::{
    stored_decision::StoredDecision,
    system_tables::{IndexKey, id_of},
};
use crate::model::{DecisionId, Policy, ReviewState, SystemTables, clip, decision_id, hex, text_of};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{
        Tables, TollgateCaseCounts, TollgateCaseReviews, TollgateCases, TollgateCasesRef, TollgateComments,
        TollgateCommentsRef,
    },
    transaction::Tx,
};
use tollgate_schema::{
    catalog::{TableDef, TableId},
    decision_tables::DecisionTable,
    row::RowRef,
    types::Type,
    value::{Decimal, Value, convert},
};
use tollgate_storage::{Store, typed::Access};

/// The maximum number of reviews in a case, which bounds the duration of a verdict's transaction. Further
/// reviews start another case.
pub const REVIEWS_MAX: i16 = 100;

/// The position of the index `TOLLGATE_CASES_OF_CUSTOMER`.
pub const CUSTOMER_INDEX: usize = 0;

pub type CaseId = [u8; 16];

/// A review's contribution to its case.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    pub id: DecisionId,
    /// The revision of the case at which the review joined.
    pub revision: i16,
    pub at_us: i64,
    pub amount: Option<Decimal>,
    pub score: Option<i16>,
    pub is_pending: bool,
}

impl Member {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.id);
        out.extend(self.revision.to_le_bytes());
        out.extend(self.at_us.to_le_bytes());
        out.extend(self.amount.map_or(i128::MIN, |amount| amount.0).to_le_bytes());
        out.extend(self.score.unwrap_or(-1).to_le_bytes());
        out.push(self.is_pending.into());
    }

    fn read(from: &mut &[u8]) -> Option<Member> {
        fn take<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
            from.split_off(..N)?.try_into().ok()
        }

        Some(Member {
            id: take(from)?,
            revision: i16::from_le_bytes(take(from)?),
            at_us: i64::from_le_bytes(take(from)?),
            amount: Some(i128::from_le_bytes(take(from)?)).filter(|amount| *amount != i128::MIN).map(Decimal),
            score: Some(i16::from_le_bytes(take(from)?)).filter(|score| *score >= 0),
            is_pending: take(from)? == [1],
        })
    }
}

/// A decoded row of `TOLLGATE_CASES`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Case {
    pub id: CaseId,
    /// The queue, as `pack.policy`.
    pub policy: String,
    pub customer: String,
    /// The currency, if it varies by event.
    pub currency: Option<String>,
    pub assignee: Option<String>,
    /// The number of reviews that have ever joined.
    pub revision: i16,
    pub closed_us: Option<i64>,
    /// The verdict of the closed reviews, which is empty if they differ.
    pub verdict: Option<String>,
    /// The names of the matched rules, one per line.
    pub rules: String,
    pub members: Vec<Member>,
}

impl From<RowRef<'_>> for Case {
    fn from(row: RowRef<'_>) -> Case {
        Case::decode(row.into())
    }
}

impl Case {
    fn decode(row: TollgateCasesRef<'_>) -> Case {
        let optional = |text: &str| (!text.is_empty()).then(|| text.into());
        let mut members = row.members();
        Case {
            id: id_of(row.id()),
            policy: row.policy().into(),
            customer: row.customer().into(),
            currency: optional(row.currency()),
            assignee: optional(row.assignee()),
            revision: row.revision(),
            closed_us: row.closed_at(),
            verdict: row.verdict().map(String::from),
            rules: row.rule_names().into(),
            members: std::iter::from_fn(|| Member::read(&mut members)).collect(),
        }
    }

    pub fn load(tx: &Tx<'_>, id: &[u8]) -> Option<Case> {
        tx.read().tollgate_cases().get(id).map(Case::decode)
    }

    /// Returns the case that a review belongs to.
    pub fn of_review(tx: &Tx<'_>, id: &DecisionId) -> Option<Case> {
        Case::load(tx, tx.read().tollgate_case_reviews().get(id)?.case_id())
    }

    /// Returns the key of the case's rows in `TOLLGATE_COMMENTS`.
    pub fn subject(&self) -> String {
        format!("case/{}", hex(&self.id))
    }

    pub fn pending(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_pending)
    }

    /// Returns the reviews that the totals cover: the pending ones, or all if the case is closed.
    fn counted(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_pending || self.closed_us.is_some())
    }

    /// Returns the total amount, in the units of the event's column.
    pub fn amount(&self) -> Option<Decimal> {
        const MAX: i128 = 10_i128.pow(38) - 1;
        let total = self.counted().filter_map(|member| Some(member.amount?.0)).reduce(i128::saturating_add);
        total.map(|total| Decimal(total.clamp(-MAX, MAX)))
    }

    /// Returns the highest score.
    pub fn score(&self) -> Option<i16> {
        self.counted().filter_map(|member| member.score).max()
    }

    /// Returns the time of the oldest review.
    pub fn opened_us(&self) -> i64 {
        self.counted().map(|member| member.at_us).min().unwrap_or_default()
    }

    /// Marks a review as closed.
    pub fn record_verdict(&mut self, id: &DecisionId, verdict: &str) {
        for member in self.members.iter_mut().filter(|member| member.id == *id) {
            member.is_pending = false;
        }

        let is_unanimous = self.verdict.as_deref().is_none_or(|earlier| earlier == verdict);
        self.verdict = Some(if is_unanimous { verdict.into() } else { String::new() });
    }

    /// Sets the assignee, and claims or releases the pending reviews accordingly.
    pub fn assign(&mut self, tx: &mut Tx<'_>, assignee: Option<&str>) -> Result<(), Abort> {
        self.assignee = assignee.map(String::from);
        self.pending().try_for_each(|member| claim(tx, &member.id, assignee))
    }

    /// Writes the case. It is closed if no review is pending, and deleted if it has no reviews.
    pub fn save(&mut self, tables: &SystemTables, tx: &mut Tx<'_>) -> Result<(), Abort> {
        let before =
            tx.read().tollgate_cases().get(&self.id).map(|row| (row.status(), row.assignee().into()));
        let is_closed = self.pending().next().is_none();
        self.closed_us = is_closed.then(|| self.closed_us.unwrap_or(tx.now_us()));

        let after = if self.members.is_empty() {
            let subject = self.subject();
            let comments =
                IndexKey::new(&subject).rows(tx.store(), tables.table_id(TollgateComments::ID), 0, 0);
            for serial in Vec::from_iter(comments.map(|row| TollgateCommentsRef::from(row).serial())) {
                tx.tollgate_comments().delete(&subject, serial)?;
            }

            tx.tollgate_cases().delete(&self.id)?;
            None
        } else {
            self.write(tx)?;
            Some((i8::from(self.closed_us.is_some()), self.assignee.clone().unwrap_or_default()))
        };

        if before == after {
            return Ok(());
        }

        // Move the case from the count of its old status and assignee to that of the new ones.
        let policy = &*self.policy;
        for (group, change) in [(before, -1), (after, 1)] {
            let Some((status, assignee)) = group else { continue };
            let old = tx.read().tollgate_case_counts().get(policy, status, &assignee).map(|row| row.cases());
            let row =
                TollgateCaseCounts { policy, status, assignee: &assignee, cases: old.unwrap_or(0) + change };
            if row.cases > 0 {
                tx.tollgate_case_counts().upsert(row)?;
            } else {
                tx.tollgate_case_counts().delete(policy, status, &assignee)?;
            }
        }

        Ok(())
    }

    fn write(&self, tx: &mut Tx<'_>) -> Result<(), Abort> {
        debug_assert!(!self.members.is_empty(), "a case without reviews must be deleted");

        let mut members = Vec::new();
        for member in self.members.iter() {
            member.write(&mut members);
        }

        // The bits of a nonnegative float are ordered like its value.
        let rank = |amount: Decimal| -(amount.0.signum() as i64) * amount.to_f64().abs().to_bits() as i64;

        // Ranks are negated so that ascending order puts the highest first, and missing values last.
        tx.tollgate_cases().upsert(TollgateCases {
            id: &self.id,
            policy: &self.policy,
            customer: &self.customer,
            currency: self.currency.as_deref().unwrap_or_default(),
            assignee: self.assignee.as_deref().unwrap_or_default(),
            status: self.closed_us.is_some().into(),
            is_full: (self.revision >= REVIEWS_MAX).into(),
            revision: self.revision,
            opened_at: self.opened_us(),
            closed_at: self.closed_us,
            amount_rank: self.amount().map_or(i64::MAX, rank),
            score_rank: self.score().map_or(1, |score| -i64::from(score)),
            recency_rank: -self.closed_us.unwrap_or(self.opened_us()),
            verdict: self.verdict.as_deref(),
            rule_names: &self.rules,
            members: &members,
        })?;

        Ok(())
    }
}

fn claim(tx: &mut Tx<'_>, id: &DecisionId, reviewer: Option<&str>) -> Result<(), Abort> {
    if tx.read().tollgate_reviews().get(id).is_some_and(|row| row.reviewer() != reviewer) {
        let now_us = tx.now_us();
        tx.tollgate_reviews().update(id, |review| {
            let state = if reviewer.is_some() { ReviewState::Claimed } else { ReviewState::Open };
            review.set_state(state as i8);
            review.set_reviewer(reviewer);
            review.set_claimed_at(reviewer.map(|_| now_us));
        })?;
    }

    Ok(())
}

/// Adds a pending review to its customer's open case, or to a new one. The decision's event must have the
/// policy's column layout.
pub(super) fn add_review(
    policy: &Policy,
    tx: &mut Tx<'_>,
    partition: usize,
    id: &DecisionId,
    decision: &StoredDecision<'_>,
) -> Result<(), Abort> {
    let tables = &policy.sources.system_tables;
    let event = &policy.event;

    // An ID can be reused after its decision has expired, which may be before its review has.
    remove_review(tables, tx, id)?;

    let customer = text_of(&decision.event[event.home]).unwrap_or_default();
    let currency = event.currency_column().and_then(|_| event.currency_of(&decision.event));

    // The two zeros select the cases that are neither closed nor full.
    let key = IndexKey::new(&policy.id.full_name).text(clip(&customer)).state(0).state(0);
    let key = key.text(currency.as_deref().unwrap_or_default());

    // Events without a key, or with a truncated one, may belong to different customers.
    let is_identified = !customer.is_empty() && clip(&customer) == customer;
    let first = key.all(tx.store(), tables.table_id(TollgateCases::ID), CUSTOMER_INDEX).next();
    let open = if is_identified { first.map(Case::from) } else { None };

    let mut case = open.unwrap_or_else(|| Case {
        id: decision_id(&hex(id), &format!("{partition} {}", decision.decided_us)),
        policy: policy.id.full_name.clone(),
        customer: clip(&customer).into(),
        currency: currency.map(String::from),
        ..Case::default()
    });

    case.revision += 1;
    case.members.push(Member {
        id: *id,
        revision: case.revision,
        at_us: decision.decided_us,
        amount: match event.money.map(|money| convert(&decision.event[money], Type::Decimal)) {
            Some(Ok(Value::Decimal(amount))) => Some(amount),
            _ => None,
        },
        score: decision.evaluation.score.filter(|score| *score >= 0),
        is_pending: true,
    });

    // The rule names are only a summary, so those that do not fit are omitted.
    for rule in &decision.evaluation.rules {
        if case.rules.len() + rule.len() < 1024 && case.rules.lines().all(|known| known != rule) {
            case.rules.extend([&**rule, "\n"]);
        }
    }

    claim(tx, id, case.assignee.as_deref())?;
    tx.tollgate_case_reviews().upsert(TollgateCaseReviews { id, case_id: &case.id })?;
    case.save(tables, tx)
}

/// Removes a review from its case, if it has one. This can be repeated after a failed disk read.
fn remove_review(tables: &SystemTables, tx: &mut Tx<'_>, id: &DecisionId) -> Result<(), Abort> {
    if let Some(mut case) = Case::of_review(tx, id) {
        case.members.retain(|member| member.id != *id);
        case.save(tables, tx)?;
    }

    tx.tollgate_case_reviews().delete(id)?;
    Ok(())
}

/// Returns whether the rows of a table must be passed to [`before_delete`].
pub fn tracks_reviews(table: &TableDef) -> bool {
    table.decision_table() == Some(DecisionTable::ReviewTimes)
}

/// Deletes the reviews of rows that are about to expire or be erased, and updates their cases. Does nothing
/// unless the table [tracks reviews](tracks_reviews).
pub fn before_delete<'r>(
    store: &mut Store,
    table: TableId,
    rows: impl IntoIterator<Item = RowRef<'r>>,
    now_us: i64,
) -> Result<(), Abort> {
    let catalog = store.catalog();
    let mut rows = rows.into_iter().peekable();
    let has_reviews = rows.peek().is_some() && tracks_reviews(catalog.table(table));
    if !has_reviews {
        return Ok(());
    }

    let tables = SystemTables::new(catalog);
    let mut tx = tables.tx(store, now_us);
    for row in rows {
        let id = id_of(row.tail_value(0).unwrap_or_default());
        remove_review(&tables, &mut tx, &id)?;
        tx.tollgate_reviews().delete(&id)?;
    }
    Ok(())
}
