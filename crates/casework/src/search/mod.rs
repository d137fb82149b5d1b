//! Decision search and totals (docs/internals/decision-index.md).
//!
//! The [`indexer`] follows each partition's decisions in the background. It adds them to the stored
//! [`totals`], and to blocks of search terms that let a [`scan`] skip ranges without matches. Both kinds of
//! read also cover the decisions that the indexer has not reached. [`merge`] combines the partitions.

mod blocks;
pub mod cells;
mod entity_plan;
pub(crate) mod events;
pub mod fields;
pub mod filter;
pub mod indexer;
pub mod keys;
pub mod merge;
mod partition;
pub mod sample;
pub mod scan;
mod terms;
pub mod totals;
mod varint;

pub use events::EventSearch;

use tollgate_procedures::{abort::Abort, procedure::Procedure, system_call::SystemCall, transaction::Tx};
use tollgate_rules::{
    Policies, Policy,
    event_reader::EventReaders,
    runtime::{labels, stored_decision::DecisionHeader},
};
use tollgate_storage::{Store, typed::Access};

/// Returns the system procedures that index, search, count and sample stored decisions.
pub(crate) fn procedures(policies: &Policies, readers: &EventReaders) -> [Procedure; 6] {
    let searched = policies.clone();
    let readers = readers.clone();
    let search = move |tx: &mut Tx<'_>, call: scan::DecisionSearch| {
        let is_grouped = call.probe.filter.is_grouped();
        let mut matches = scan::search(&searched, tx, call)?;
        for hit in matches.hits.iter_mut().filter(|_| !is_grouped) {
            hit.description = describe(&searched, &readers, tx.store(), &hit.decision)?;
        }
        Ok(matches)
    };

    [
        procedure(policies, indexer::step),
        procedure(policies, indexer::count).freeing_space(),
        Procedure::system(search).read_only(),
        procedure(policies, totals::read).read_only(),
        procedure(policies, sample::count_hours).read_only(),
        procedure(policies, sample::draw).read_only(),
    ]
}

/// Returns the description of a stored decision's event, if its table has a reader and still has its row.
fn describe(
    policies: &Policies,
    readers: &EventReaders,
    store: &Store,
    decision: &[u8],
) -> Result<Option<String>, Abort> {
    let header = DecisionHeader::read(decision)?;
    let Some(Policy { event, .. }) = policies.get(&header.pack, &header.policy).map(|policy| &**policy)
    else {
        return Ok(None);
    };
    let Some(reader) = readers.get(&event.table_name) else { return Ok(None) };

    let mut decision = header.decode()?;
    decision.adapt_to(event);
    let row = labels::event_row(event, store, &decision).ok().flatten();
    Ok(row.map(|row| reader.record(store, row.as_ref()).summary))
}

fn procedure<C: SystemCall>(
    policies: &Policies,
    code: fn(&Policies, &mut Tx<'_>, C) -> Result<C::Answer, Abort>,
) -> Procedure {
    let policies = policies.clone();
    Procedure::system(move |tx, call| code(&policies, tx, call))
}
