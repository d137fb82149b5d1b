//! Checkpoints. The manifest is the last file of a checkpoint, and assigns the others to trees and runs.
//!
//! It also repeats their footers, so that a tree can be opened without a lost file, and still knows which
//! reads need that file and when it expires.

use crate::{
    Engine, Tree,
    distribution::Span,
    encoding::{put_bytes, put_number, put_time, take_bytes, take_list, take_number, take_time},
    files::corrupt,
    is_corruption,
    run::{Part, Role, Run},
    table::{Footer, OwnedFile, Table},
    tree::Version,
};
use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
};
use tollgate_disk::DataFile;
use tollgate_storage::tier::{DiskTree, Trees};

impl Engine {
    /// Makes the trees of a partition durable, and returns their data files. From then on, the caller is
    /// responsible for [removing](crate::DataFiles::remove_unused) those files.
    pub fn checkpoint(&self, partition: u32, trees: &Trees) -> io::Result<Vec<DataFile>> {
        let mut listed = BTreeMap::new();
        let mut manifest = Vec::new();
        put_number(&mut manifest, trees.len() as u64);
        for (&(table, position), tree) in trees {
            let version = Tree::downcast(tree).version();
            for number in [table.into(), position.into(), version.runs.len() as u64] {
                put_number(&mut manifest, number);
            }
            for run in &version.runs {
                put_run(&mut manifest, run);
            }

            for Part { table, .. } in version.parts() {
                let file = &table.file;
                assert_eq!(file.partition, partition, "the tree belongs to another partition");
                file.is_listed.store(true, Relaxed);
                listed.insert(file.entry.id, table.clone());
            }
        }

        let mut footers = Vec::new();
        for table in listed.values() {
            table.footer.encode(&mut footers);
        }

        // This also syncs the directory, and with it the names of the table files.
        let manifest = self.files.write(partition, &[footers, manifest].concat())?;
        Ok(listed.values().map(|table| table.file.entry).chain([manifest]).collect())
    }

    /// Opens the trees of a checkpoint. A table file with a wrong length or a corrupt footer is reported, and
    /// fails only the reads that need it.
    pub fn open(self: &Arc<Self>, partition: u32, files: &[DataFile]) -> io::Result<Trees> {
        let Some((&manifest, files)) = files.split_last() else { return Ok(Trees::new()) };
        let own = |entry| OwnedFile::new(&self.files, partition, entry, true);
        let content = own(manifest).read(self, 0, manifest.bytes as usize, |bytes| {
            (crc32c::crc32c(bytes) == manifest.crc).then(|| bytes.to_vec())
        })?;
        self.descriptors.remove(&manifest.id);

        let malformed = || corrupt("the manifest is malformed");
        let mut input = &content[..];
        let mut tables = BTreeMap::new();
        for &file in files {
            let table = Table::new(self, own(file), Footer::decode(&mut input).ok_or_else(malformed)?);
            if let Err(error) = table.root()
                && !is_corruption(&error)
            {
                return Err(error);
            }
            tables.insert(file.id, table);
        }

        let take_tree = |input: &mut &[u8]| {
            let table = take_number(input)?.try_into().ok()?;
            let position = take_number(input)?.try_into().ok()?;
            let runs = take_list(input, |input| take_run(input, &tables))?;
            let tree: Arc<dyn DiskTree> = Tree::new(self, partition, Version { runs, ..Version::default() });
            Some(((table, position), tree))
        };
        let trees = take_list(&mut input, take_tree).ok_or_else(malformed)?;
        Ok(trees.into_iter().collect())
    }
}

fn put_run(output: &mut Vec<u8>, run: &Run) {
    put_number(output, run.layer);
    put_number(output, run.parts.len() as u64);
    for part in run.parts.iter() {
        put_number(output, part.table.file.entry.id);
        put_time(output, part.times.first, part.table.footer.times.first);
        put_bytes(output, part.from.as_deref().unwrap_or_default());
    }
}

fn take_run(input: &mut &[u8], tables: &BTreeMap<u64, Arc<Table>>) -> Option<Run> {
    let layer = take_number(input)?;
    let parts = take_list(input, |input| {
        let table = tables.get(&take_number(input)?)?.clone();
        let times = Span { first: take_time(input, table.footer.times.first)?, ..table.footer.times };
        let from = take_bytes(input)?;
        Some(Part { table, times, from: (!from.is_empty()).then(|| from.into()) })
    })?;
    Run::new(layer, Role::Idle, parts)
}
