//! System procedures that look up stored decisions and rulesets.

use bytes::Bytes;
use std::ops::{Bound, Range};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateDecisions, TollgateDecisionsRef},
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use tollgate_rules::{deploy::deployments::StoredRuleset, model::DecisionId};
use tollgate_schema::{catalog::TableId, row::RowRef, types::Type};
use tollgate_storage::{Store, key, typed::Access};

system_call! {
    /// Returns the decision with this ID, if it is in the partition.
    DecisionFind("@Decision") -> Option<EncodedDecision> {
        id: DecisionId,
    }
}

system_call! {
    /// Returns a partition's latest decisions before `before_us`, newest first.
    DecisionsLatest("@Decisions") -> DecisionsPage {
        before_us: i64,
        limit: i64,
    }
}

system_call! {
    /// Returns the catalog DDL that a ruleset was deployed with. Must run in partition 0.
    RulesetFind("@Ruleset") -> Option<StoredRuleset> {
        pack: String,
        ruleset: i64,
    }
}

message! {
    /// A row in storage format.
    struct EncodedRow {
        fixed: Bytes,
        tail: Bytes,
    }
}

message! {
    /// A page of decisions from one partition.
    struct DecisionsPage {
        decisions: Vec<EncodedDecision>,
        /// The partition's time at the read. All future decisions in the partition have later timestamps.
        read_us: i64,
    }
}

message! {
    /// A decision in storage format, with its ID.
    struct EncodedDecision {
        id: DecisionId,
        /// See [`StoredDecision::read`](tollgate_rules::runtime::stored_decision::StoredDecision::read).
        decision: Bytes,
    }
}

/// The index by time.
const BY_TIME: usize = 0;

/// The maximum number of decisions in a response.
pub const DECISIONS_MAX: usize = 1000;

/// Returns the system procedures that read decisions.
pub fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::system(find).read_only(),
        Procedure::system(latest).read_only(),
        Procedure::system(ruleset).read_only(),
    ]
}

fn copy_decision(row: &TollgateDecisionsRef<'_>) -> EncodedDecision {
    let id = row.id().try_into().expect("an ID is 16 bytes long");
    EncodedDecision { id, decision: Bytes::copy_from_slice(row.decision()) }
}

fn find(tx: &mut Tx<'_>, DecisionFind { id }: DecisionFind) -> Result<Option<EncodedDecision>, Abort> {
    Ok(tx.read().tollgate_decisions().get(&id).map(|row| copy_decision(&row)))
}

/// Returns a partition's decisions in a time range, oldest first. `table` is the decision table.
pub(crate) fn decisions_in_range(
    store: &Store,
    table: TableId,
    times_us: Range<i64>,
) -> impl Iterator<Item = TollgateDecisionsRef<'_>> {
    let [from, to] = [times_us.start, times_us.end].map(|time_us| {
        let mut bound = Vec::new();
        key::push_integer(time_us, Type::Timestamp, &mut bound);
        bound
    });
    let rows = store.index_range(table, BY_TIME, Bound::Included(&from), Bound::Excluded(&to));
    rows.map(TollgateDecisionsRef::from)
}

fn latest(tx: &mut Tx<'_>, call: DecisionsLatest) -> Result<DecisionsPage, Abort> {
    // Indexes only scan forward, so step backward in growing time windows.
    const INITIAL_WINDOW_US: i64 = 10_000;
    const WINDOW_ROWS_MAX: usize = 4 * DECISIONS_MAX;
    let limit = usize::try_from(call.limit).unwrap_or(0).min(DECISIONS_MAX);
    let table = tx.tables()[usize::from(TollgateDecisions::ID)];
    let (mut found, mut width_us, mut before_us) =
        (Vec::new(), INITIAL_WINDOW_US, call.before_us.min(tx.now_us() + 1));
    while found.len() < limit && before_us > 0 {
        let from_us = before_us.saturating_sub(width_us).max(0);
        let rows = decisions_in_range(tx.store(), table, from_us..before_us);
        let rows = Vec::from_iter(rows.take(WINDOW_ROWS_MAX));
        // After a gap, one window can span the whole history, such as millions of imported events.
        if rows.len() == WINDOW_ROWS_MAX && width_us > 1 {
            width_us = (width_us / 8).max(1);
            continue;
        }
        let newest = rows.into_iter().rev().take(limit - found.len());
        found.extend(newest.map(|row| copy_decision(&row)));
        (before_us, width_us) = (from_us, width_us.saturating_mul(4));
    }
    Ok(DecisionsPage { decisions: found, read_us: tx.now_us() })
}

fn ruleset(
    tx: &mut Tx<'_>,
    RulesetFind { pack, ruleset }: RulesetFind,
) -> Result<Option<StoredRuleset>, Abort> {
    let read = tx.read();
    let found = read.tollgate_rulesets().get(&pack, ruleset);
    Ok(found.map(|row| StoredRuleset { at_us: row.at(), ddl: row.ddl().to_string() }))
}

impl From<RowRef<'_>> for EncodedRow {
    fn from(row: RowRef<'_>) -> EncodedRow {
        EncodedRow { fixed: Bytes::copy_from_slice(row.fixed), tail: Bytes::copy_from_slice(row.tail) }
    }
}
