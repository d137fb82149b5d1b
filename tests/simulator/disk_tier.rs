//! The disk tier of a simulated node. Flushes, snapshots and garbage collection are the server's, but a tree
//! is a map, and its checkpoint is one data file on the simulated disk.

use super::member::SNAPSHOTS;
use rand::{Rng as _, SeedableRng, rngs::SmallRng};
use std::{collections::BTreeMap, io, sync::Arc};
use tollgate_cluster::faulty_disk::FaultyDisk;
use tollgate_disk::DataFile;
use tollgate_engine::{call::PartitionId, engine::Engine};
use tollgate_lsm::{DataFiles, Fill, Tree};
use tollgate_node::runtime::disk_tier::DiskTier;
use tollgate_schema::catalog::Catalog;
use tollgate_storage::tier::{DiskError, DiskView, DiskWriter, Flush, MemoryDisk};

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
        let mut rng = SmallRng::seed_from_u64(seed);
        let files = DataFiles::new(Arc::new(disk.clone()), SNAPSHOTS.into(), rng.random());

        // With the small limit, recovery flushes too.
        let memory_bytes = if rng.random_bool(0.25) { 256 << 10 } else { 1 << 30 };
        let tier = Arc::new(DiskTier::new(files.clone(), Box::new(MapEngine(files)), memory_bytes));
        let names = ["counters", "recent", "latest"].into_iter().filter(|_| rng.random_bool(0.7));
        tier.select(names.map(|name| catalog.find(name).expect("the table exists")).collect(), 0);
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
            _ => {}
        }

        Ok(())
    }
}

struct MapEngine(Arc<DataFiles>);

struct MapTree {
    files: Arc<DataFiles>,
    partition: u32,
    map: MemoryDisk,
}

impl tollgate_lsm::Engine for MapEngine {
    fn open(&self, partition: u32, files: &[DataFile]) -> io::Result<Arc<dyn Tree>> {
        let mut entries = BTreeMap::new();
        for &file in files {
            let path = self.0.path(partition, file.id);
            tollgate_lsm::verify(&*self.0.disk, &path, file)?;
            let mut rest = &self.0.disk.read(&path)?[..];
            let mut field = || {
                let length = u16::from_le_bytes(rest.split_off(..2)?.try_into().unwrap());
                rest.split_off(..usize::from(length)).map(<[u8]>::to_vec)
            };
            entries.extend(std::iter::from_fn(|| field().zip(field())));
        }

        Ok(Arc::new(MapTree {
            files: self.0.clone(),
            partition,
            map: MemoryDisk::from_entries(entries.into()),
        }))
    }
}

impl Tree for MapTree {
    fn view(&self) -> io::Result<Arc<dyn DiskView>> {
        self.map.clone().view().map_err(io::Error::other)
    }

    fn write(&self, fill: Fill<'_>) -> Result<(), DiskError> {
        self.map.clone().write(fill)
    }

    fn checkpoint(&self) -> io::Result<Vec<DataFile>> {
        let mut content = Vec::new();
        for field in self.map.entries().iter().flat_map(|(key, value)| [key, value]) {
            content.extend((field.len() as u16).to_le_bytes());
            content.extend(field);
        }
        Ok(vec![self.files.write(self.partition, 0, &content)?])
    }
}
