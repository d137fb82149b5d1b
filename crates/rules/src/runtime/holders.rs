//! Keeps ledger entries in the partition of their holder when the type of its key changes.
//!
//! Integers and strings hash differently. The schema change moves the entries, so that balances, caps and
//! idempotency keys need only one partition.

use super::{
    ledgers::BY_HOLDER,
    system_tables::{IndexKey, id_of},
};
use crate::model::{DecisionId, Policies, SystemTables};
use std::{collections::BTreeMap, ops::Bound};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{TollgateActiveLedgers, TollgateLedgers, TollgateLedgersRef},
};
use tollgate_schema::{
    catalog::TableId,
    types::{Type, VARCHAR_DEFAULT},
    value::{Value, convert},
};
use tollgate_storage::{
    Store, dynamic,
    tier::{Direction, RowStream},
};

/// The maximum number of entries in a ledger that a schema change moves.
const ENTRIES_MAX: usize = 10_000;
/// The number of holders per partition that show whether a ledger was written with another key type.
const SAMPLED_HOLDERS: usize = 32;
/// The length above which a holder may have been clipped, so that it does not hash like its key.
const HOLDER_BYTES_MAX: usize = 1_000;

/// Moves the entries of the ledgers whose key type has changed. `stores` must hold all partitions.
///
/// # Errors
///
/// Fails if such a ledger is too large for one transaction.
pub fn move_entries(stores: &mut [&mut Store], before: &Policies, after: &Policies) -> Result<(), Abort> {
    let tables = SystemTables::new(stores[0].catalog());
    let tables = [TollgateLedgers::ID, TollgateActiveLedgers::ID].map(|table| tables.table_id(table));
    let former_types = key_types(before);

    for (name, key_type) in key_types(after) {
        // A ledger that is new in these rules can have entries from earlier ones.
        let ledger = KeyedLedger { table: tables[0], name, key_type };
        if former_types.get(name) == Some(&key_type) || !stores.iter().any(|store| ledger.is_misplaced(store))
        {
            continue;
        }

        for (from, id, holder) in ledger.all_entries(stores)? {
            let Some((to, holder)) = ledger.destination(stores[from], &holder) else { continue };
            let key = [Value::Varbinary(id.to_vec())];

            for table in tables {
                let Some(mut row) = dynamic::find(stores[from], table, &key)? else { continue };
                let column =
                    stores[from].catalog().table(table).column("HOLDER").expect("entries have a holder");
                row[column] = Value::from(holder.as_str());

                dynamic::delete(stores[from], table, &key)?;
                dynamic::insert(stores[to], table, &row, 0)?;
            }
        }
    }

    Ok(())
}

/// Returns the widest type that hashes like the keys of each ledger, including those of suppressions.
fn key_types(policies: &Policies) -> BTreeMap<&str, Type> {
    let mut types = BTreeMap::new();
    let ledgers = policies.ledger_holders().map(|(entity, ledger)| (entity, &ledger.full_name));
    let suppressions = policies
        .iter()
        .filter_map(|policy| Some((policy.sources.entities.first()?, &policy.sources.suppressions)));

    for (entity, name) in ledgers.chain(suppressions) {
        types.entry(name.as_str()).or_insert(match entity.key_type {
            Type::Varchar { .. } => VARCHAR_DEFAULT,
            other if other.is_integer() => Type::BigInt,
            other => other,
        });
    }

    types
}

/// A ledger with the new type of its keys.
struct KeyedLedger<'a> {
    table: TableId,
    name: &'a str,
    key_type: Type,
}

impl KeyedLedger<'_> {
    /// Returns the new partition and spelling of a holder in `store`, if it is a valid key and one changes.
    fn destination(&self, store: &Store, holder: &str) -> Option<(usize, String)> {
        if holder.len() > HOLDER_BYTES_MAX {
            return None;
        }

        let (ring, from) = store.placement()?;
        let key = convert(&Value::from(holder), self.key_type).ok()?;
        let to = ring.partition_of_value(&key)?;
        let spelling = key.to_string();
        (to != from || spelling != holder).then_some((to.into(), spelling))
    }

    /// Streams the entries in holder order, starting after the holder `after`.
    fn entries<'s>(&self, store: &'s Store, after: Option<&str>) -> RowStream<'s> {
        let prefix = IndexKey::new(self.name).into_bytes();
        let after = after.map(|holder| IndexKey::new(self.name).text(holder).into_bytes());
        let all = Bound::Included(&prefix[..]);
        let from = after.as_deref().map_or(all, Bound::Excluded);
        store.reader(self.table).index_range(BY_HOLDER, from, all, Direction::Forward)
    }

    fn is_misplaced(&self, store: &Store) -> bool {
        let next = |after: Option<&str>| {
            let row = self.entries(store, after).next()?;
            Some(TollgateLedgersRef::from(row.row()).holder().to_string())
        };

        let holders = std::iter::successors(next(None), |holder| next(Some(holder.as_str())));
        holders.take(SAMPLED_HOLDERS).any(|holder| self.destination(store, &holder).is_some())
    }

    /// Returns the partition, ID and holder of each entry.
    fn all_entries(&self, stores: &[&mut Store]) -> Result<Vec<(usize, DecisionId, String)>, Abort> {
        let mut entries = Vec::new();
        for (partition, store) in stores.iter().enumerate() {
            for row in self.entries(store, None) {
                if entries.len() == ENTRIES_MAX {
                    return Err(Abort::user(format!(
                        "cannot change the key type of {}, because it has more than {ENTRIES_MAX} entries; \
                         keep the type, or first rename the ledger to start an empty one",
                        self.name
                    )));
                }

                let entry = TollgateLedgersRef::from(row.row());
                entries.push((partition, id_of(entry.id()), entry.holder().to_string()));
            }
        }

        Ok(entries)
    }
}
