//! Temporary files for the sorts of an offline run.
//!
//! A tree is a list of sorted, uncompressed runs in unnamed files, which disappear with the process. It
//! supports only forward scans and no deletions, which makes it several times cheaper than the disk tier.

use std::{
    any::Any,
    cmp::Reverse,
    collections::{BinaryHeap, binary_heap::PeekMut},
    fs::File,
    io::{self, BufReader, BufWriter, Read, Write},
    ops::RangeInclusive,
    os::unix::fs::FileExt,
    sync::Arc,
};
use tollgate_analysis::Scratch;
use tollgate_storage::tier::{
    ALL_TIMES, Batch, Direction, DiskCursor, DiskError, DiskTree, DiskWriter, Entry, Scan,
};

/// The number of runs of similar size that are merged into one.
const MERGED_RUNS: usize = 32;
/// The number of buffers for runs that use as much memory as the buffer of a sort.
const RUN_BUFFERS: usize = 512;

/// Temporary storage in the directory that `TMPDIR` names.
#[derive(Clone, Copy)]
pub struct FileScratch {
    pub buffer_bytes: usize,
}

impl Scratch for FileScratch {
    fn create(&self) -> Box<dyn DiskWriter> {
        Box::new(*self)
    }

    fn buffer_bytes(&self) -> usize {
        self.buffer_bytes
    }
}

impl DiskWriter for FileScratch {
    fn write(
        &mut self,
        base: Option<&Arc<dyn DiskTree>>,
        _: i64,
        batch: &Batch,
    ) -> Result<Arc<dyn DiskTree>, DiskError> {
        let base = base.map(|tree| (&**tree as &dyn Any).downcast_ref::<Runs>().expect("a tree of runs"));
        let mut runs = base.map_or_else(Vec::new, |base| base.0.clone());
        let read_bytes = (self.buffer_bytes / RUN_BUFFERS).max(256);

        let mut writer = RunWriter::new(0, read_bytes)?;
        for change in batch.iter() {
            writer.push(change.key, change.value.expect("a sort deletes nothing"))?;
        }
        runs.push(writer.finish()?);

        while let Some(first) = runs.len().checked_sub(MERGED_RUNS)
            && runs[first].level == runs[runs.len() - 1].level
        {
            let mut writer = RunWriter::new(runs[first].level + 1, read_bytes)?;
            let inputs = Runs(runs.split_off(first));
            let mut cursor = inputs.scan(&Scan::ALL);
            while let Some((key, value)) = cursor.next()? {
                writer.push(key, value)?;
            }
            runs.push(writer.finish()?);
        }

        Ok(Arc::new(Runs(runs)))
    }
}

fn disk_error(error: io::Error) -> DiskError {
    let directory = std::env::temp_dir();
    let directory = directory.display();
    DiskError(format!(
        "cannot use a temporary file in {directory}: {error}; set TMPDIR to change the directory"
    ))
}

/// A file of entries in key order. Each has the lengths of its key and value, followed by both.
#[derive(Debug)]
struct Run {
    file: File,
    bytes: u64,
    /// The number of merges that its entries have been through.
    level: u32,
    read_bytes: usize,
    /// The keys and offsets of evenly spaced entries, starting with the first.
    index: Vec<(Box<[u8]>, u64)>,
    last_key: Vec<u8>,
}

struct RunWriter {
    run: Run,
    output: BufWriter<File>,
    /// The distance between the entries of the index, which doubles to bound its size.
    index_step: u64,
}

impl RunWriter {
    fn new(level: u32, read_bytes: usize) -> Result<RunWriter, DiskError> {
        let file = tempfile::tempfile().map_err(disk_error)?;
        let output = BufWriter::with_capacity(4 * read_bytes, file.try_clone().map_err(disk_error)?);
        let run = Run { file, bytes: 0, level, read_bytes, index: Vec::new(), last_key: Vec::new() };
        Ok(RunWriter { run, output, index_step: read_bytes as u64 })
    }

    fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), DiskError> {
        let run = &mut self.run;
        if run.index.len() > run.read_bytes / 64 {
            run.index = std::mem::take(&mut run.index).into_iter().step_by(2).collect();
            self.index_step *= 2;
        }
        if run.index.last().is_none_or(|(_, offset)| run.bytes - offset >= self.index_step) {
            run.index.push((key.into(), run.bytes));
        }

        let lengths = [key, value].map(|part| (part.len() as u32).to_le_bytes());
        for part in [lengths.as_flattened(), key, value] {
            self.output.write_all(part).map_err(disk_error)?;
            run.bytes += part.len() as u64;
        }

        key.clone_into(&mut run.last_key);
        Ok(())
    }

    fn finish(mut self) -> Result<Arc<Run>, DiskError> {
        self.output.flush().map_err(disk_error)?;
        Ok(Arc::new(self.run))
    }
}

/// A file and the offset of the next read, so that several scans can share the file.
struct ReadAt<'a>(&'a File, u64);

impl Read for ReadAt<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read_at(buffer, self.1)?;
        self.1 += count as u64;
        Ok(count)
    }
}

struct RunReader<'a> {
    input: BufReader<ReadAt<'a>>,
    remaining_bytes: u64,
    value: Vec<u8>,
}

impl RunReader<'_> {
    /// Reads the next entry. Returns false at the end of the run.
    fn advance(&mut self, key: &mut Vec<u8>) -> Result<bool, DiskError> {
        if self.remaining_bytes == 0 {
            return Ok(false);
        }

        let mut lengths = [[0; 4]; 2];
        self.input.read_exact(lengths.as_flattened_mut()).map_err(disk_error)?;
        for (part, length) in [key, &mut self.value].into_iter().zip(lengths) {
            part.resize(u32::from_le_bytes(length) as usize, 0);
            self.input.read_exact(part).map_err(disk_error)?;
            self.remaining_bytes -= (length.len() + part.len()) as u64;
        }

        Ok(true)
    }
}

/// The runs of a tree, oldest first.
#[derive(Debug)]
struct Runs(Vec<Arc<Run>>);

impl DiskTree for Runs {
    fn scan(&self, scan: &Scan<'_>) -> Box<dyn DiskCursor + '_> {
        assert!(scan.direction == Direction::Forward && scan.times == ALL_TIMES, "unsupported scan");

        let readers = self.0.iter().rev().filter_map(|run| {
            let (first_key, _) = run.index.first()?;
            if run.last_key[..] < *scan.from || scan.to.is_some_and(|to| **first_key >= *to) {
                return None;
            }

            let (_, offset) = run.index[run.index.partition_point(|(key, _)| **key <= *scan.from).max(1) - 1];
            let input = BufReader::with_capacity(run.read_bytes, ReadAt(&run.file, offset));
            Some(RunReader { input, remaining_bytes: run.bytes - offset, value: Vec::new() })
        });

        let readers = Vec::from_iter(readers);
        Box::new(Merge {
            heads: (0..readers.len()).map(|reader| Reverse((Vec::new(), reader))).collect(),
            readers,
            from: scan.from.to_vec(),
            to: scan.to.map(Vec::from),
        })
    }

    fn may_contain(&self, _: &[u8], _: &RangeInclusive<i64>) -> bool {
        true
    }

    fn has_corrupt_file(&self) -> bool {
        false
    }
}

struct Merge<'a> {
    /// The readers of the runs, newest first.
    readers: Vec<RunReader<'a>>,
    /// The current key of each reader that has one. It is empty before the first entry.
    heads: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
    /// The lowest key that the scan can still return.
    from: Vec<u8>,
    to: Option<Vec<u8>>,
}

impl DiskCursor for Merge<'_> {
    fn next(&mut self) -> Result<Option<Entry<'_>>, DiskError> {
        while let Some(mut head) = self.heads.peek_mut()
            && (head.0.0.is_empty() || head.0.0 < self.from)
        {
            let Reverse((key, reader)) = &mut *head;
            if !self.readers[*reader].advance(key)? {
                PeekMut::pop(head);
            }
        }

        let Some(Reverse((key, reader))) = self.heads.peek() else { return Ok(None) };
        if self.to.as_ref().is_some_and(|to| key >= to) {
            return Ok(None);
        }

        // This skips the same key in older runs.
        self.from.clone_from(key);
        self.from.push(0);
        Ok(Some((key, &self.readers[*reader].value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use tollgate_storage::tier::Change;

    #[test]
    fn scans_match_an_ordered_map_across_merges() {
        let key_of = |number: u64| [number.to_be_bytes(), [0; 8]].concat();
        let mut scratch = FileScratch { buffer_bytes: 0 };
        let mut model = BTreeMap::new();
        let mut tree = None;

        for round in 0..2 * MERGED_RUNS as u64 + 5 {
            let mut batch = Batch::default();
            for number in (0..round * 7 % 40).map(|index| (round * 31 + index * index) % 500) {
                let value = vec![round as u8; number as usize % 30];
                batch.push(Change { key: &key_of(number), prefix_len: 0, value: Some(&value) });
                model.insert(key_of(number), value);
            }

            batch.sort();
            let tree = tree.insert(scratch.write(tree.as_ref(), i64::MIN, &batch).unwrap());
            for [from, to] in [[0, 500], [round * 5, round * 6 + 1]].map(|bounds| bounds.map(key_of)) {
                let mut cursor = tree.scan(&Scan { from: &from, to: Some(&to), ..Scan::ALL });
                for (key, value) in model.range(from.clone()..to.clone()) {
                    assert_eq!(cursor.next().unwrap(), Some((&key[..], &value[..])));
                }
                assert_eq!(cursor.next().unwrap(), None);
            }
        }
    }
}
