//! The part of a topic that an import consumes in a [cell](tollgate_schema::cell), and the detection of
//! records that a producer has sent to the wrong partition.

use crate::{Import, ImportError};
use tollgate_config::import::{ImportConfig, ImportTarget};
use tollgate_procedures::builtin::imports::StoredImport;
use tollgate_schema::{
    cell::{CellMap, Ownership, Partitioner, key_column},
    value::Value,
};
use tollgate_services::records::SourceRecord;

/// Returns an import's configuration for one cell. All cells consume the same partitions of reference data,
/// so each must report its offsets to a consumer group of its own.
pub(crate) fn configure(import: &ImportConfig, cell: Option<&CellMap>) -> ImportConfig {
    match (cell, import.target()) {
        (Some(cell), ImportTarget::Table(_) | ImportTarget::List(_)) => {
            ImportConfig { group: format!("{}-{}", import.group(), cell.name), ..import.clone() }
        }
        _ => import.clone(),
    }
}

/// The partitions of a topic that an import consumes.
#[derive(Clone, Copy)]
pub(crate) enum Share<'a> {
    All,
    Cell(&'a CellMap),
}

impl Import {
    /// Returns the partitions to consume. In a cell, this fails until a table or procedure is deployed.
    pub(crate) fn share(&self) -> Result<Share<'_>, ImportError> {
        let Some(cell) = self.router.ring().cell() else { return Ok(Share::All) };
        let key = &cell.ownership.key;
        let registry = self.router.registry();
        let catalog = registry.catalog();

        match self.config.target() {
            ImportTarget::Policy(_) | ImportTarget::Labels(_) => Ok(Share::Cell(cell)),
            ImportTarget::List(_) => Ok(Share::All),
            ImportTarget::Table(name) => {
                let table = catalog
                    .find(name)
                    .ok_or_else(|| ImportError::NoTarget(format!("unknown table {name}")))?;
                if key_column(catalog.table(table), key).is_none() {
                    return Ok(Share::All);
                }

                // A tombstone has only the primary key, which must therefore determine the row's cell.
                let delete = registry.find(&format!("{name}.delete"));
                if delete.is_some_and(|delete| registry.get(delete).cell_parameter(key, catalog).is_none()) {
                    return Err(ImportError::PrimaryKeySpansCells {
                        table: name.to_string(),
                        key: key.clone(),
                    });
                }

                Ok(Share::Cell(cell))
            }
            ImportTarget::Procedure(name) => {
                let procedure = registry.get(crate::target::find_procedure(&registry, name)?);
                match procedure.cell_parameter(key, catalog) {
                    Some(_) => Ok(Share::Cell(cell)),
                    None => Err(ImportError::NoCellKey { procedure: name.to_string(), key: key.clone() }),
                }
            }
        }
    }
}

impl Share<'_> {
    /// Returns the partitions to consume from a topic that has `count`.
    ///
    /// A multiple of the configured count `n` moves no key to another cell, because a key in partition `p`
    /// would otherwise be in partition `p % n`.
    pub(crate) fn partitions(self, topic: &str, count: i32) -> Result<Vec<i32>, ImportError> {
        if let Share::Cell(cell) = self
            && let expected = cell.ownership.topic_partitions
            && count % i32::from(expected) != 0
        {
            return Err(ImportError::PartitionCount { topic: topic.to_string(), count, expected });
        }

        Ok((0..count).filter(|partition| self.contains(*partition)).collect())
    }

    fn contains(self, partition: i32) -> bool {
        match self {
            Share::All => true,
            Share::Cell(cell) => cell.owns(fold(cell, partition)),
        }
    }

    /// Omits the offsets of the partitions that went to another cell when this one was split.
    pub(crate) fn restrict(self, mut stored: StoredImport) -> StoredImport {
        stored.offsets.retain(|offset| self.contains(offset.partition));
        stored
    }
}

/// Returns the partition in the cell map that corresponds to a partition of the topic.
fn fold(cell: &CellMap, partition: i32) -> u16 {
    (partition % i32::from(cell.ownership.topic_partitions)) as u16
}

/// Returns the reason that a record with the cell key `value` must not be applied, if it is in the wrong
/// partition. That holds even if this cell owns both partitions, which a split can change.
pub(crate) fn misplacement(cell: &CellMap, record: &SourceRecord<'_>, value: &Value) -> Option<String> {
    const OTHER_HASHING: &str = "it was produced with another partition count or partitioner";

    let actual = fold(cell, record.part);
    let expected = cell.partition_of(value).filter(|expected| *expected != actual)?;

    let Ownership { key, partitioner, topic_partitions, .. } = &cell.ownership;
    let fits =
        |other: &Partitioner| record.key.is_some_and(|key| other.partition(key, *topic_partitions) == actual);
    let cause = match (record.key, Partitioner::ALL.into_iter().find(fits)) {
        (None, _) => format!("the record has no key; use the text of {key}"),
        (Some(text), _) if text != value.to_string().as_bytes() => {
            format!("the record's key is not the text of {key}, as it is stored")
        }
        // One record cannot distinguish the two causes, because any partitioner fits some keys by chance.
        (_, Some(other)) => format!(
            "{OTHER_HASHING}; the partitioner is {} only if all misplaced records name it",
            other.name()
        ),
        (_, None) => OTHER_HASHING.to_string(),
    };

    Some(format!(
        "the record is in partition {}, but {} assigns its {key} to partition {expected} of \
         {topic_partitions}: {cause}",
        record.part,
        partitioner.name()
    ))
}
