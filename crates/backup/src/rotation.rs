//! Replaces the token key during a restore (docs/operations/token-keys.md).
//!
//! The log and the older snapshots contain the data key as the old token key encrypted it. The result
//! therefore has one new snapshot per partition and an empty log. Data files are reused.

use crate::{Progress, offline};
use anyhow::{Context, Result, ensure};
use std::{fs, path::Path};
use tollgate_cluster::{replica::Position, snapshot};
use tollgate_engine::partition::Partition;
use tollgate_node::security::token_key::{self, WrappingKey};
use tollgate_procedures::builtin::data_key;
use tollgate_storage::{Store, tier::DiskError};

/// The options for replacing the token key.
pub struct Rotation {
    /// The key that the backup requires.
    pub old: Option<WrappingKey>,
    pub new: WrappingKey,
    /// Whether to generate a new data key, which changes all future tokens. The old key is then not needed.
    pub resets_tokens: bool,
}

impl Rotation {
    /// Moves the database in `staging` to the snapshots and the log of `data_dir`.
    pub(crate) fn run(
        &self,
        staging: &Path,
        data_dir: &Path,
        partitions: u16,
        progress: &mut dyn Progress,
    ) -> Result<()> {
        let (mut state, last) = offline::recover_state(staging, partitions)?;
        self.replace_key(state.partitions[0].store_mut())?;

        let stores = Vec::from_iter(state.partitions.iter().map(Partition::store));
        let directory = &state.snapshots.directory;
        directory.tier.select(offline::tiered_tables(&stores), 0);

        // The next index gives the new snapshots their own names.
        let position = Position { index: last.index + 1, term: last.term };
        let timestamp_us = state.partitions.iter().map(Partition::last_timestamp_us).max().unwrap_or(0);
        progress.begin_rows("rewriting", stores.iter().map(|store| rows(store)).sum());
        for (partition, store) in (0..).zip(stores) {
            DiskError::catch(|| {
                offline::write_snapshot(directory, partition, store, position, timestamp_us)
            })??;
            progress.add(rows(store));
        }
        drop(state);

        let snapshots = data_dir.join("snapshots");
        fs::rename(staging.join("snapshots"), &snapshots).context("cannot move the snapshots")?;
        for entry in fs::read_dir(&snapshots)? {
            let entry = entry?;
            let parsed = entry.file_name().to_str().and_then(snapshot::parse_file_name);
            if parsed.is_some_and(|(_, index)| index < position.index) {
                fs::remove_file(entry.path()).context("cannot remove an old snapshot")?;
            }
        }

        offline::start_log(data_dir, position)
    }

    fn replace_key(&self, store: &mut Store) -> Result<()> {
        let stored = data_key::read(store).context(
            "the database has never had a token key; restore it without a new key, and configure one",
        )?;
        ensure!(
            self.resets_tokens || stored.fingerprint != self.new.fingerprint(),
            "the database already uses the new token key; generate another with `openssl rand -hex 32`"
        );

        let replacement = if self.resets_tokens {
            self.new.reset(&stored)?
        } else {
            token_key::rewrap(&stored, self.old.as_ref(), &self.new)
                .context("the configuration must name the current token key")?
        };

        data_key::replace(store, &replacement)?;
        store.release_to(store.mark());
        drop(store.take_effects());
        Ok(())
    }
}

fn rows(store: &Store) -> u64 {
    let tables = (0..).zip(&store.catalog().tables);
    tables.filter(|(_, table)| !table.is_view()).map(|(id, _)| store.count(id)).sum()
}
