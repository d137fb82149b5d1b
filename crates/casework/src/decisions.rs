//! System procedures that look up stored decisions and rulesets.

use bytes::Bytes;
use std::ops::{Bound, Range};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::Tables,
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use tollgate_rules::{
    deploy::deployments::StoredRuleset,
    model::DecisionId,
    runtime::{stored_decision::DecisionHeader, system_tables::find_by_id},
};
use tollgate_schema::{
    catalog::TableId,
    decision_tables::{DecisionRow, DecisionTable},
    row::RowRef,
    types::Type,
};
use tollgate_storage::{
    Store, key,
    tier::{Direction, RowStream},
    typed::Access,
};

system_call! {
    /// Returns the decision with this ID, if it is in the partition.
    DecisionFind("@Decision") -> Option<EncodedDecision> {
        id: DecisionId,
    }
}

system_call! {
    /// Returns the catalog DDL that a ruleset was deployed with. Must run in partition 0.
    RulesetFind("@Ruleset") -> Option<StoredRuleset> {
        pack: String,
        ruleset: i64,
    }
}

system_call! {
    /// Returns the stored rulesets of a pack. Must run in partition 0.
    RulesetsList("@Rulesets") -> Vec<i64> {
        pack: String,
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
    /// A decision in storage format, with its ID.
    struct EncodedDecision {
        id: DecisionId,
        /// See [`StoredDecision::read`](tollgate_rules::runtime::stored_decision::StoredDecision::read).
        decision: Bytes,
    }
}

/// The index by time.
pub(crate) const BY_TIME: usize = 0;

/// The maximum number of decisions in a response.
pub const DECISIONS_MAX: usize = 1000;

/// Returns the system procedures that read decisions.
pub(crate) fn procedures() -> Vec<Procedure> {
    vec![
        Procedure::system(find).read_only(),
        Procedure::system(ruleset).read_only(),
        Procedure::system(rulesets).read_only(),
    ]
}

fn find(tx: &mut Tx<'_>, DecisionFind { id }: DecisionFind) -> Result<Option<EncodedDecision>, Abort> {
    let store = tx.store();
    let mut tables = store.catalog().decision_tables(DecisionTable::Decisions);
    let Some(row) = tables.find_map(|table| find_by_id(store, table, &id)) else { return Ok(None) };

    let header = DecisionHeader::from_row(DecisionRow(row), store)?;
    Ok(Some(EncodedDecision { id, decision: header.parts.concat().into() }))
}

/// Merges the decisions of several tables, each of which is ordered by time in `direction`.
pub(crate) fn merge_by_time<'a>(
    tables: impl Iterator<Item = RowStream<'a>>,
    direction: Direction,
) -> RowStream<'a> {
    let mut tables: Vec<_> = tables.map(Iterator::peekable).collect();
    Box::new(std::iter::from_fn(move || {
        let heads = tables
            .iter_mut()
            .enumerate()
            .filter_map(|(index, rows)| Some((DecisionRow(rows.peek()?.row()).at(), index)));
        let (_, index) = match direction {
            Direction::Forward => heads.min()?,
            Direction::Backward => heads.max()?,
        };
        tables[index].next()
    }))
}

/// Returns a partition's decisions in a time range, oldest first. `table` is the decision table.
pub(crate) fn decisions_in_range(
    store: &Store,
    table: TableId,
    times_us: Range<i64>,
) -> impl Iterator<Item = DecisionRow<'_>> {
    let from = time_key(times_us.start);
    let to = time_key(times_us.end);
    let rows = store.index_range(table, BY_TIME, Bound::Included(&from), Bound::Excluded(&to));
    rows.map(DecisionRow)
}

fn time_key(time_us: i64) -> Vec<u8> {
    let mut key = Vec::new();
    key::push_integer(time_us, Type::Timestamp, &mut key);
    key
}

fn ruleset(
    tx: &mut Tx<'_>,
    RulesetFind { pack, ruleset }: RulesetFind,
) -> Result<Option<StoredRuleset>, Abort> {
    let read = tx.read();
    let found = read.tollgate_rulesets().get(&pack, ruleset);
    Ok(found.map(|row| StoredRuleset { at_us: row.at(), ddl: row.ddl().to_string() }))
}

fn rulesets(tx: &mut Tx<'_>, RulesetsList { pack }: RulesetsList) -> Result<Vec<i64>, Abort> {
    let read = tx.read();
    let stored = read.tollgate_rulesets().scan().filter(|row| row.pack() == pack);
    Ok(stored.map(|row| row.ruleset()).collect())
}

impl From<RowRef<'_>> for EncodedRow {
    fn from(row: RowRef<'_>) -> EncodedRow {
        EncodedRow { fixed: Bytes::copy_from_slice(row.fixed), tail: Bytes::copy_from_slice(row.tail) }
    }
}
