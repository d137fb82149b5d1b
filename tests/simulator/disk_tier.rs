//! The disk tier of a simulated node: the server's storage engine on the simulated disk, with tiny files.

use super::member::SNAPSHOTS;
use rand::{RngExt as _, SeedableRng, rngs::SmallRng};
use std::{io, sync::Arc};
use tollgate_cluster::faulty_disk::FaultyDisk;
use tollgate_engine::{call::PartitionId, engine::Engine};
use tollgate_lsm::{DataFiles, Sizes};
use tollgate_node::runtime::disk_tier::DiskTier;
use tollgate_schema::catalog::Catalog;
use tollgate_storage::tier::Flush;

/// The tier of one incarnation of a member, with the work of its background threads.
pub(super) struct SimulatedTier {
    pub(super) tier: Arc<DiskTier>,
    /// Flushes that the executor has yet to install.
    pub(super) to_install: Vec<(PartitionId, Flush)>,
    rng: SmallRng,
}

impl SimulatedTier {
    /// Creates a tier with random settings, so that the members have different rows on disk.
    pub(super) fn new(disk: &FaultyDisk, catalog: &Catalog, seed: u64) -> SimulatedTier {
        // Dropping a tree removes files and ignores errors, so a member can outlive a power loss briefly.
        disk.stay_readable();

        let mut rng = SmallRng::seed_from_u64(seed);
        let files = DataFiles::new(Arc::new(disk.clone()), SNAPSHOTS.into(), rng.random());

        // With the small limit, recovery flushes too.
        let memory_bytes = if rng.random_bool(0.25) { 256 << 10 } else { 1 << 30 };
        let tier = Arc::new(DiskTier::new(files, Sizes::TINY, memory_bytes));

        // With a policy, the server's tiering rule selects the tables.
        if catalog.packs.is_empty() {
            let names =
                ["counters", "recent", "latest", "journal"].into_iter().filter(|_| rng.random_bool(0.7));
            tier.select(names.map(|name| catalog.find(name).expect("the table exists")).collect(), 0);
        }

        SimulatedTier { tier, to_install: Vec::new(), rng }
    }

    /// Runs a random piece of background work.
    pub(super) fn step(&mut self, engine: &mut Engine) -> io::Result<()> {
        match self.rng.random_range(0..100) {
            0 => self.tier.cache.clear(),
            1 => self.tier.collect_garbage()?,
            2..30 if !self.to_install.is_empty() => {
                if let Some(partition) = engine.partition_mut(self.to_install[0].0) {
                    partition.store_mut().install(self.to_install.remove(0).1);
                    drop(partition.store_mut().take_replaced());
                }
            }
            30..34 => self.tier.compact_all()?,
            _ => {}
        }

        Ok(())
    }
}
