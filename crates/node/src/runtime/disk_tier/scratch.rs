//! Temporary trees, for jobs whose intermediate results do not fit in memory.

use super::{DiskTier, ThrottledWriter, disk_error};
use std::sync::Arc;
use tollgate_lsm::{Fill, Tree};
use tollgate_storage::tier::{DiskError, DiskView, DiskWriter};

struct Scratch {
    tier: Arc<DiskTier>,
    tree: Option<Arc<dyn Tree>>,
}

impl DiskTier {
    /// Returns an empty temporary tree. Its files are removed once it and its views are dropped.
    pub fn scratch(self: &Arc<Self>) -> Box<dyn DiskWriter> {
        Box::new(Scratch { tier: self.clone(), tree: None })
    }
}

impl Scratch {
    fn tree(&mut self) -> Result<Arc<dyn Tree>, DiskError> {
        if let Some(tree) = &self.tree {
            return Ok(tree.clone());
        }
        // No partition has this number, so garbage collection ignores the tree's files.
        let tree = self.tier.engine.open(u32::MAX, &[]).map_err(disk_error)?;
        Ok(self.tree.insert(tree).clone())
    }
}

impl DiskWriter for Scratch {
    fn view(&mut self) -> Result<Arc<dyn DiskView>, DiskError> {
        self.tree()?.view().map_err(disk_error)
    }

    fn write(&mut self, fill: Fill<'_>) -> Result<(), DiskError> {
        let tree = self.tree()?;
        // The compaction thread does not know about temporary trees.
        while self.tier.compact(&*tree).map_err(disk_error)? {}
        ThrottledWriter { tree: &*tree, throttle: &mut |_| self.tier.require_disk_space() }.write(fill)
    }
}
