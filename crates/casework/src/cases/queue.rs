//! Lists cases in queue order.
//!
//! Each index is ordered within a *group*: the cases of one partition, queue, status and assignee. A page
//! merges the heads of the matching groups, so its cost does not depend on the number of cases.

use super::{CasePage, CaseQueue, CaseSort, CaseStatus, CaseSummary, queues};
use std::{cmp::Reverse, collections::BinaryHeap, ops::Bound};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{
        TollgateCaseCounts, TollgateCaseCountsRef, TollgateCaseReviews, TollgateCaseReviewsRef,
        TollgateCases, TollgateCasesRef,
    },
    system_call::{message, system_call},
    transaction::MultiTx,
};
use tollgate_rules::{
    model::{Policies, Policy, hex, iso, parse_id, text_of},
    runtime::{
        cases::{CUSTOMER_INDEX, Case, CaseId},
        system_tables::{IndexKey, id_of},
    },
};
use tollgate_schema::{row::RowRef, types::Type};
use tollgate_storage::{Store, key};

/// The maximum number of cases that a filter by customer examines in each queue.
const CUSTOMER_CASES_MAX: usize = 1000;
/// The number up to which overdue cases are counted.
const OVERDUE_MAX: u64 = 100;

message! {
    /// The conditions that listed cases must meet.
    #[derive(Default)]
    struct CaseFilter {
        /// The policy, as `pack.policy`.
        queue: Option<String>,
        status: CaseStatus,
        /// The assignee, or an empty string for unassigned cases.
        assignee: Option<String>,
        customer: Option<String>,
        /// The decision or event ID of a review.
        decision: Option<String>,
    }
}

message! {
    /// The position of a case in an order.
    #[derive(Copy, PartialOrd, Ord)]
    struct CaseCursor {
        rank: i64,
        opened_us: i64,
        id: CaseId,
    }
}

impl CaseCursor {
    fn from_row(policy: &Policy, sort: CaseSort, row: RowRef<'_>) -> CaseCursor {
        let row = TollgateCasesRef::from(row);
        let (rank, opened_us) = match sort {
            CaseSort::Amount => (row.amount_rank(), row.opened_at()),
            CaseSort::Score => (row.score_rank(), row.opened_at()),
            CaseSort::Recent => (row.recency_rank(), row.opened_at()),
            CaseSort::Age => (row.opened_at(), 0),
            CaseSort::Due => (row.opened_at() + policy.outputs.review_within_us, 0),
        };

        CaseCursor { rank, opened_us, id: id_of(row.id()) }
    }

    fn encode(self, sort: CaseSort) -> String {
        format!("{}_{}_{}_{}", sort as u8, self.rank, self.opened_us, hex(&self.id))
    }

    /// Parses a `next_cursor`. Returns `None` if it is malformed or belongs to another order.
    pub fn parse(text: &str, sort: CaseSort) -> Option<CaseCursor> {
        let mut parts = text.splitn(4, '_');
        let mut number = || parts.next()?.parse().ok().filter(|number| *number != i64::MIN);
        let order = number()?;
        let rank = number()?;
        let opened_us = number()?;
        (order == sort as i64).then_some(CaseCursor { rank, opened_us, id: parse_id(parts.next()?)? })
    }
}

system_call! {
    /// Returns the cases after `cursor`.
    CasesList("@Cases") -> CasePage {
        filter: CaseFilter,
        sort: CaseSort,
        cursor: Option<CaseCursor>,
        limit: u16,
    }
}

struct Group<'a> {
    policy: &'a Policy,
    store: &'a Store,
    status: i8,
    assignee: String,
    cases: u64,
}

/// A case's position, queue and row.
type Entry<'a> = (CaseCursor, &'a Policy, RowRef<'a>);

impl<'a> Group<'a> {
    fn all(policies: &'a Policies, stores: &[&'a Store]) -> Vec<Group<'a>> {
        let Some(any) = queues(policies).next() else { return Vec::new() };
        let table = any.sources.system_tables.table_id(TollgateCaseCounts::ID);
        let mut groups = Vec::new();
        for &store in stores {
            groups.extend(store.scan(table).filter_map(|row| {
                let row = TollgateCaseCountsRef::from(row.row());
                let policy = queues(policies).find(|policy| policy.id.full_name == row.policy())?;
                let status = row.status();
                let assignee = row.assignee().into();
                let cases = row.cases() as u64;
                Some(Group { policy, store, status, assignee, cases })
            }));
        }

        groups
    }

    fn entries(
        &self,
        sort: CaseSort,
        after: Option<CaseCursor>,
    ) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let policy = self.policy;
        let prefix = IndexKey::new(&policy.id.full_name).state(self.status).text(&self.assignee).into_bytes();
        let start = after.map(|CaseCursor { rank, opened_us, id }| {
            let numbers = match sort {
                CaseSort::Age => vec![rank],
                CaseSort::Due => vec![rank.saturating_sub(policy.outputs.review_within_us)],
                _ => vec![rank, opened_us],
            };

            let mut start = prefix.clone();
            for number in numbers {
                key::push_integer(number, Type::BigInt, &mut start);
            }
            key::push_text(Some(&id), &mut start);
            start
        });

        let index = match sort {
            CaseSort::Amount => 1,
            CaseSort::Score => 2,
            CaseSort::Recent => 3,
            CaseSort::Age | CaseSort::Due => 4,
        };

        let table = policy.sources.system_tables.table_id(TollgateCases::ID);
        let all = Bound::Included(&*prefix);
        let rows = self.store.index_range(table, index, start.as_deref().map_or(all, Bound::Excluded), all);
        rows.map(move |row| (CaseCursor::from_row(policy, sort, row), policy, row))
    }
}

impl CaseFilter {
    /// Returns whether the filter includes a queue.
    pub fn includes(&self, policy: &Policy) -> bool {
        self.queue.as_ref().is_none_or(|queue| *queue == policy.id.full_name)
    }

    fn matches(&self, status: i8, assignee: &str) -> bool {
        status == self.status as i8 && self.assignee.as_ref().is_none_or(|wanted| wanted == assignee)
    }
}

/// The first matching cases, including one more than the limit if there is a next page.
#[derive(Default)]
struct Selection<'a> {
    entries: Vec<Entry<'a>>,
    total: u64,
    is_partial: bool,
}

fn merge<'a>(groups: &[Group<'a>], call: &CasesList) -> Selection<'a> {
    let is_match = |group: &&Group<'_>| {
        call.filter.includes(group.policy) && call.filter.matches(group.status, &group.assignee)
    };
    let groups = groups.iter().filter(is_match);
    let mut found =
        Selection { total: groups.clone().map(|group| group.cases).sum(), ..Selection::default() };

    let mut sources = Vec::from_iter(groups.map(|group| group.entries(call.sort, call.cursor).peekable()));
    let heads =
        sources.iter_mut().enumerate().filter_map(|(index, source)| Some(Reverse((source.peek()?.0, index))));
    let mut heads = BinaryHeap::from_iter(heads);

    while found.entries.len() <= call.limit.into()
        && let Some(Reverse((_, index))) = heads.pop()
    {
        found.entries.extend(sources[index].next());
        if let Some((cursor, ..)) = sources[index].peek() {
            heads.push(Reverse((*cursor, index)));
        }
    }

    found
}

/// Selects the cases of one customer or decision.
fn look_up<'a>(policies: &'a Policies, stores: &[&'a Store], call: &CasesList) -> Selection<'a> {
    let filter = &call.filter;
    let mut found = Selection::default();
    for policy in queues(policies).filter(|policy| filter.includes(policy)) {
        let cases = policy.sources.system_tables.table_id(TollgateCases::ID);
        let links = policy.sources.system_tables.table_id(TollgateCaseReviews::ID);
        let normalize = |text| Some(text_of(&policy.key(0, text)?)?.into_owned());
        let customer = filter.customer.as_deref().map(|text| normalize(text).unwrap_or_else(|| text.into()));
        let mut rows = Vec::new();

        for &store in stores {
            if let Some(text) = &filter.decision {
                rows.extend(crate::reviews::candidate_ids(policy, text).filter_map(|id| {
                    let link = TollgateCaseReviewsRef::from(IndexKey::new(id).find(store, links)?);
                    IndexKey::new(link.case_id()).find(store, cases)
                }));
            } else if let Some(customer) = &customer {
                let key = IndexKey::new(&policy.id.full_name).text(customer).state(filter.status as i8);
                rows.extend(key.all(store, cases, CUSTOMER_INDEX).take(CUSTOMER_CASES_MAX + 1));
            }
        }

        found.is_partial |= rows.len() > CUSTOMER_CASES_MAX;
        rows.retain(|row| {
            let row = TollgateCasesRef::from(*row);
            row.policy() == policy.id.full_name
                && filter.matches(row.status(), row.assignee())
                && customer.as_ref().is_none_or(|customer| customer == row.customer())
        });

        found
            .entries
            .extend(rows.into_iter().map(|row| (CaseCursor::from_row(policy, call.sort, row), policy, row)));
    }

    found.total = found.entries.len() as u64;
    found.entries.retain(|entry| Some(entry.0) > call.cursor);
    found.entries.sort_unstable_by_key(|entry| entry.0);
    found
}

fn count(policy: &Policy, groups: &[Group<'_>], now_us: i64) -> CaseQueue {
    let mut queue = CaseQueue { queue: policy.id.full_name.clone(), ..CaseQueue::default() };
    let mut heads = Vec::new();
    for group in groups.iter().filter(|group| std::ptr::eq(group.policy, policy)) {
        if group.status == CaseStatus::Closed as i8 {
            queue.closed += group.cases;
            continue;
        }

        queue.open += group.cases;
        match &*group.assignee {
            "" => queue.unassigned += group.cases,
            name => *queue.assignees.entry(name.into()).or_default() += group.cases,
        }

        let mut times = group.entries(CaseSort::Age, None).map(|entry| entry.0.rank).peekable();
        heads.extend(times.peek().copied());
        let overdue = times.take_while(|opened_us| opened_us + policy.outputs.review_within_us <= now_us);
        queue.overdue += overdue.take((OVERDUE_MAX + 1 - queue.overdue) as usize).count() as u64;
    }

    let overdue = queue.overdue.min(OVERDUE_MAX);
    let more_overdue = queue.overdue > OVERDUE_MAX;
    CaseQueue { overdue, more_overdue, oldest_at: heads.into_iter().min().map(iso), ..queue }
}

pub(crate) fn list(policies: &Policies, tx: &mut MultiTx<'_>, call: CasesList) -> Result<CasePage, Abort> {
    let now_us = tx.now_us();
    let stores: Vec<_> = tx.stores().iter().map(|store| &**store).collect();
    let groups = Group::all(policies, &stores);
    let limit = usize::from(call.limit);
    let Selection { entries, total, is_partial } = match (&call.filter.customer, &call.filter.decision) {
        (None, None) => merge(&groups, &call),
        _ => look_up(policies, &stores, &call),
    };
    let page = &entries[..limit.min(entries.len())];
    let resume_after = if entries.len() > limit { page.last() } else { None };

    Ok(CasePage {
        cases: page.iter().map(|(_, policy, row)| CaseSummary::new(policy, &Case::from(*row))).collect(),
        total,
        sort: call.sort,
        next_cursor: resume_after.map(|(cursor, ..)| cursor.encode(call.sort)),
        partial: is_partial,
        queues: queues(policies).map(|policy| count(policy, &groups, now_us)).collect(),
    })
}
