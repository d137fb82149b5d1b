//! Decisions that were made, for whoever looks at them: by id, or the latest ones.

use crate::model::DecisionId;
use bytes::Bytes;
use std::ops::{Bound, Range};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateDecisions, TollgateDecisionsRef},
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use tollgate_schema::{catalog::TableId, row::RowRef, types::Type};
use tollgate_storage::{Store, key, typed::Access};

system_call! {
    /// The decision of that id, if the partition has it.
    DecisionFind("@Decision") -> Option<KeptDecision> {
        id: DecisionId,
    }
}

system_call! {
    /// The latest decisions of a partition before a moment, the newest first.
    DecisionsLatest("@Decisions") -> DecisionsPage {
        before_us: i64,
        limit: i64,
    }
}

system_call! {
    /// The catalogue, as DDL, that a pack's rules were deployed with; in partition 0.
    RulesetFind("@Ruleset") -> Option<KeptRuleset> {
        pack: String,
        ruleset: i64,
    }
}

message! {
    /// A row as it is stored.
    struct KeptRow {
        fixed: Bytes,
        tail: Bytes,
    }
}

message! {
    struct DecisionsPage {
        decisions: Vec<KeptDecision>,
        /// When it was read, by the partition's own time: whatever is decided there next is later.
        read_us: i64,
    }
}

message! {
    struct KeptDecision {
        id: DecisionId,
        /// See [`StoredDecision::read`](crate::runtime::stored_decision::StoredDecision::read).
        decision: Bytes,
    }
}

message! {
    struct KeptRuleset {
        /// When it was first deployed, in microseconds since 1970.
        at_us: i64,
        ddl: String,
    }
}

/// The index by time.
const IN_ORDER: usize = 0;

/// Decisions of one answer.
pub const DECISIONS_MAX: usize = 1000;

/// The procedures that read decisions.
pub(crate) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::own(find).read_only(),
        Procedure::own(latest).read_only(),
        Procedure::own(ruleset).read_only(),
    ]
}

fn kept(row: &TollgateDecisionsRef<'_>) -> KeptDecision {
    let id = row.id().try_into().expect("an id has sixteen bytes");
    KeptDecision { id, decision: Bytes::copy_from_slice(row.decision()) }
}

fn find(tx: &mut Tx<'_>, DecisionFind { id }: DecisionFind) -> Result<Option<KeptDecision>, Abort> {
    Ok(tx.read().tollgate_decisions().get(&id).map(|row| kept(&row)))
}

/// The decisions of a partition that were made at those times, the oldest first. `table`: that of decisions.
pub(crate) fn made_in(store: &Store, table: TableId, times_us: Range<i64>) -> Vec<TollgateDecisionsRef<'_>> {
    let [from, to] = [times_us.start, times_us.end].map(|time_us| {
        let mut bound = Vec::new();
        key::push_integer(time_us, Type::Timestamp, &mut bound);
        bound
    });
    let rows = store.index_range(table, IN_ORDER, Bound::Included(&from), Bound::Excluded(&to));
    rows.map(TollgateDecisionsRef::from).collect()
}

fn latest(tx: &mut Tx<'_>, call: DecisionsLatest) -> Result<DecisionsPage, Abort> {
    // An index is read forwards, so it is read in pieces that reach back further and further.
    const FIRST_PIECE_US: i64 = 10_000;
    let limit = usize::try_from(call.limit).unwrap_or(0).min(DECISIONS_MAX);
    let table = tx.tables()[usize::from(TollgateDecisions::ID)];
    let (mut found, mut width_us, mut before_us) =
        (Vec::new(), FIRST_PIECE_US, call.before_us.min(tx.now_us() + 1));
    while found.len() < limit && before_us > 0 {
        let from_us = before_us.saturating_sub(width_us).max(0);
        let rows = made_in(tx.store(), table, from_us..before_us);
        let newest = rows.into_iter().rev().take(limit - found.len());
        found.extend(newest.map(|row| kept(&row)));
        (before_us, width_us) = (from_us, width_us.saturating_mul(4));
    }
    Ok(DecisionsPage { decisions: found, read_us: tx.now_us() })
}

fn ruleset(
    tx: &mut Tx<'_>,
    RulesetFind { pack, ruleset }: RulesetFind,
) -> Result<Option<KeptRuleset>, Abort> {
    let read = tx.read();
    let found = read.tollgate_rulesets().get(&pack, ruleset);
    Ok(found.map(|row| KeptRuleset { at_us: row.at(), ddl: row.ddl().to_string() }))
}

impl From<RowRef<'_>> for KeptRow {
    fn from(row: RowRef<'_>) -> KeptRow {
        KeptRow { fixed: Bytes::copy_from_slice(row.fixed), tail: Bytes::copy_from_slice(row.tail) }
    }
}
