//! The writers of trees: one for flushes, and one for jobs whose intermediate results do not fit in memory.

use super::DiskTier;
use std::{io, sync::Arc};
use tollgate_disk::WriteThrottle;
use tollgate_lsm::{TEMPORARY, Tree};
use tollgate_storage::tier::{Batch, DiskError, DiskTree, DiskWriter};

pub(super) struct FlushWriter<'a> {
    pub(super) tier: &'a DiskTier,
    pub(super) partition: u32,
    pub(super) throttle: &'a mut WriteThrottle<'a>,
}

impl DiskWriter for FlushWriter<'_> {
    fn write(
        &mut self,
        base: Option<&Arc<dyn DiskTree>>,
        cutoff: i64,
        batch: &Batch,
    ) -> Result<Arc<dyn DiskTree>, DiskError> {
        let base = base.map_or_else(|| self.tier.engine.create(self.partition), Tree::downcast);
        if !batch.is_empty() && base.has_backlog() {
            // The compaction thread reports errors.
            let _ = self.tier.compact(&base);
        }

        let tree = base.write(cutoff, batch, self.throttle).map_err(disk_error)?;
        Ok(tree)
    }
}

struct ScratchWriter(Arc<DiskTier>);

impl DiskTier {
    /// Returns a writer of temporary trees, whose files are removed when the trees are dropped.
    pub fn scratch(self: &Arc<Self>) -> Box<dyn DiskWriter> {
        Box::new(ScratchWriter(self.clone()))
    }
}

impl DiskWriter for ScratchWriter {
    fn write(
        &mut self,
        base: Option<&Arc<dyn DiskTree>>,
        cutoff: i64,
        batch: &Batch,
    ) -> Result<Arc<dyn DiskTree>, DiskError> {
        let tier = &self.0;
        let base = base.map_or_else(|| tier.engine.create(TEMPORARY), Tree::downcast);
        // The compaction thread does not know about temporary trees.
        while !batch.is_empty() && tier.compact(&base).map_err(disk_error)? {}

        let tree = base.write(cutoff, batch, &mut |_| tier.require_disk_space()).map_err(disk_error)?;
        Ok(tree)
    }
}

fn disk_error(error: io::Error) -> DiskError {
    DiskError(error.to_string())
}
