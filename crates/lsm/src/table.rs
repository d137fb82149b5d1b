//! A table of `lsm-tree`, with its identity as a data file.

use crate::{
    engine::WorkingTree,
    files::{checksum, describe},
    io_error,
};
use lsm_tree::{
    AbstractTree, CompressionType, GlobalTableId, SeqNo, Table,
    checksum::ChecksummedWriter,
    table::{
        Block, IndexBlock,
        filter::{block::FilterBlock, standard_bloom::Builder as Bloom},
    },
};
use std::{fs::File, io, sync::OnceLock};
use tollgate_disk::{DataFile, Disk};

pub(crate) struct TableFile {
    pub(crate) table: Table,
    /// The [`DataFile::id`].
    pub(crate) id: u64,
    pub(crate) bytes: u64,
    crc: OnceLock<u32>,
    cache_key: GlobalTableId,
    /// The index of the Bloom filter's partitions.
    filters: IndexBlock,
}

impl TableFile {
    /// Wraps a table. `listed` is its entry in the checkpoint, unless the table is new.
    pub(crate) fn new(tree: &WorkingTree, table: &Table, listed: Option<DataFile>) -> io::Result<TableFile> {
        let file = File::open(&*table.path)?;
        let filters = table.regions.filter_tli.ok_or_else(|| io::Error::other("a table has no filter"))?;
        Ok(TableFile {
            table: table.clone(),
            id: listed.map_or_else(|| tree.files.new_id(), |file| file.id),
            bytes: file.metadata()?.len(),
            crc: listed.map(|file| file.crc.into()).unwrap_or_default(),
            cache_key: (tree.engine.id(), table.id()).into(),
            filters: IndexBlock::new(
                Block::from_file(&file, filters, CompressionType::None).map_err(io_error)?,
            ),
        })
    }

    /// Returns the table's entry for a checkpoint. A new table is first read back and verified (invariant
    /// 16).
    pub(crate) fn data_file(&self, disk: &dyn Disk) -> io::Result<DataFile> {
        let crc = match self.crc.get() {
            Some(&crc) => crc,
            None => {
                let mut copy = ChecksummedWriter::new(io::sink());
                let crc = checksum(&*disk.open(&self.table.path)?, &mut copy)?;
                if copy.checksum() != self.table.checksum() {
                    return Err(describe(
                        "read back",
                        &self.table.path,
                        &io::Error::other("checksum mismatch"),
                    ));
                }

                *self.crc.get_or_init(|| crc)
            }
        };

        Ok(DataFile { id: self.id, number: self.table.id(), bytes: self.bytes, crc })
    }

    /// Returns `false` if the key range or a cached Bloom filter excludes the key.
    pub(crate) fn may_contain(&self, key: &[u8]) -> bool {
        if !self.table.metadata.key_range.contains_key(key) {
            return false;
        }

        let mut filters = self.filters.iter();
        filters.seek(key, SeqNo::MAX);
        let cached =
            filters.next().and_then(|filter| self.table.cache.get_block(self.cache_key, filter.offset));

        cached.is_none_or(|block| {
            FilterBlock::new(block).maybe_contains_hash(Bloom::get_hash(key)).unwrap_or(true)
        })
    }
}
