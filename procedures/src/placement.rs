//! The partitions in which a statement of a SQL or PL/pgSQL procedure runs.
//!
//! A statement must never run without a partition that holds one of its keys, because it would silently miss
//! those rows. A procedure is therefore [`Kind::Single`] only if all of its keys are its partitioning
//! parameter. In any other, the keys of each statement are computed before it runs.

use crate::{Kind, PartitionSet, transaction::AnyTx};
use tollgate_schema::ring::Ring;
use tollgate_sql::{
    PartitionScope, SqlError,
    embedded::{Prepared, Variables},
};
use tollgate_storage::{Store, typed::Access};

/// A call that holds this many partitions and needs another takes all, which bounds its restarts.
const HELD_PARTITIONS_MAX: usize = 4;

/// The stores that a statement runs on, and the ring if they are those of all partitions.
pub(crate) type Stores<'s, 'a> = (&'s mut [&'a mut Store], Option<&'a Ring>);

/// Returns the stores for a statement of a procedure of the given kind. A multi-partition transaction
/// restarts if it does not hold them.
///
/// # Errors
///
/// Fails if a directed procedure uses a key of another partition, or any other one a key of another cell.
#[inline]
pub(crate) fn stores_for<'s, 'a>(
    tx: &'s mut AnyTx<'_, 'a>,
    kind: Kind,
    prepared: &Prepared,
    variables: &mut Variables<'_>,
) -> Result<Stores<'s, 'a>, SqlError> {
    let tx = match tx {
        AnyTx::Single(tx) => {
            // Accessing the store also checks for cancellation.
            let placement = tx.store().placement();
            if kind == Kind::Directed
                && let Some((ring, local)) = placement
                && variables
                    .key_scopes(prepared, ring)
                    .any(|scope| matches!(scope, PartitionScope::One(id) if id != local))
            {
                let message = "the key belongs to another partition; remove DIRECTED to access it";
                return Err(SqlError::coded("0A000", message));
            }

            return Ok((tx.held_stores(), None));
        }
        AnyTx::Multi(tx) => tx,
    };

    tx.checkpoint().check_canceled();
    let ring = tx.ring();
    if let Some(cell) = ring.cell() {
        variables.check_cell(prepared, cell, tx.held_stores()[0].catalog())?;
    }

    let held = tx.held();
    Ok(match variables.key_scopes(prepared, ring).fold(PartitionScope::Any, PartitionScope::and) {
        PartitionScope::One(id) if held.contains(id) || held.len() < HELD_PARTITIONS_MAX => {
            tx.require(PartitionSet::one(id));
            let position = held.position(id).expect("the transaction restarts unless it holds the partition");
            (&mut tx.held_stores()[position..=position], None)
        }
        PartitionScope::Any => (&mut tx.held_stores()[..1], None),
        _ => (tx.stores(), Some(ring)),
    })
}
