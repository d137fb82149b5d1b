//! Archive tests that use an in-memory target.

use super::{
    super::{
        manifest::{
            Piece, piece_name,
            tests::{file, manifest},
        },
        target::Target,
    },
    *,
};
use parking_lot::Mutex;

/// The files of a target, and the names of those that cannot be deleted.
#[derive(Default)]
pub(crate) struct Memory(Mutex<BTreeMap<String, Bytes>>, Mutex<Vec<String>>);

impl Target for Memory {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        self.0.lock().insert(name.to_string(), Bytes::copy_from_slice(content));
        Ok(())
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.0.lock().get(name).cloned().ok_or(NotFound).with_context(|| name.to_string())
    }

    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let files = self.0.lock();
        let found = files.iter().filter(|(name, _)| name.starts_with(directory));
        Ok(found.map(|(name, content)| (name.clone(), content.len() as u64)).collect())
    }

    fn delete(&self, name: &str) -> Result<()> {
        ensure!(self.1.lock().iter().all(|locked| locked != name), Protected("locked".to_string()));
        self.0.lock().remove(name).map(drop).with_context(|| format!("{name} is missing"))
    }

    fn describe(&self) -> String {
        "memory".to_string()
    }
}

const SNAPSHOT: &str = "00000000-0000000000000009.snapshot";

fn segment(number: u64) -> String {
    format!("{number:016x}.log")
}

/// Stores `contents` as consecutive pieces of a file.
fn stored(target: &Memory, name: &str, contents: &[&str]) -> StoredFile {
    let mut stored = file(name, &[]);
    for content in contents {
        let crc = crc32c::crc32c(content.as_bytes());
        target.put(&piece_name(name, stored.bytes(), crc), content.as_bytes()).unwrap();
        stored.pieces.push(Piece { bytes: content.len() as u64, crc });
    }
    stored
}

fn names(files: &[&StoredFile]) -> Vec<String> {
    files.iter().map(|file| file.name.clone()).collect()
}

/// Creates backups at 10 s, 20 s and 30 s, with a gap in the log between the last two.
fn three_backups(target: &Memory) -> Archive<'_> {
    let mut archive = Archive::open(target).unwrap();
    let files: [&[(String, &[&str])]; 3] = [
        &[(segment(1), &["a"]), (segment(2), &["b"]), (SNAPSHOT.to_string(), &["s"])],
        &[(segment(2), &["b", "c"]), (segment(3), &["d"])],
        &[(segment(9), &["e"])],
    ];

    for (files, seconds) in files.into_iter().zip([10, 20, 30]) {
        let files = files.iter().map(|(name, contents)| stored(target, name, contents)).collect();
        let mut backup = manifest(seconds * 1_000_000, files);
        backup.keep_s = 60;
        archive.add(backup).unwrap();
    }

    archive
}

#[test]
fn point_in_time_uses_files_of_adjacent_backups() {
    let target = Memory::default();
    let archive = three_backups(&target);
    let choose = |seconds: i64| archive.choose(Some(seconds * 1_000_000)).unwrap();
    let between = choose(15);
    assert_eq!(names(&between.segments), [segment(1), segment(2), segment(3)]);
    assert_eq!((between.segments[1].bytes(), names(&between.snapshots)), (2, vec![SNAPSHOT.to_string()]));
    assert_eq!(names(&choose(10).segments), [segment(1), segment(2)]);

    let gap = choose(25);
    assert_eq!(names(&gap.segments), [segment(9)]);

    let chains = archive.chains().into_iter().map(|(first, last)| (first.taken_us, last.taken_us));
    assert_eq!(chains.collect::<Vec<_>>(), [(10_000_000, 20_000_000), (30_000_000, 30_000_000)]);
    assert_eq!(names(&archive.choose(None).unwrap().segments), [segment(9)]);

    let error = archive.choose(Some(30_000_001)).err().unwrap().to_string();
    assert!(error.contains("ends at 1970-01-01T00:00:30.000000Z"), "{error}");
}

#[test]
fn corrupt_newest_manifest_is_reported() {
    let target = Memory::default();
    three_backups(&target);
    let name = "backups/00000000000040000000.toml";
    target.put(name, b"x").unwrap();

    let archive = Archive::open(&target).unwrap();
    for until_us in [None, Some(30_000_001)] {
        let error = archive.choose(until_us).err().unwrap().to_string();
        assert!(error.contains(name) && error.contains("--until 1970-01-01T00:00:30.000000Z"), "{error}");
    }

    assert_eq!(names(&archive.choose(Some(30_000_000)).unwrap().segments), [segment(9)]);
}

#[test]
fn reusable_data_ends_at_first_corrupt_piece() {
    let target = Memory::default();
    let mut archive = Archive::open(&target).unwrap();
    let files = [segment(1), segment(2), segment(3)].map(|name| stored(&target, &name, &["ab", "cd", "ef"]));
    archive.add(manifest(1, files.to_vec())).unwrap();

    let piece = |file: usize, index: usize| files[file].named_pieces().nth(index).unwrap().0;
    let corrupt = [piece(0, 0), piece(1, 1)];
    target.delete(&corrupt[0]).unwrap();
    target.put(&corrupt[1], b"cD").unwrap();

    // This leftover of an interrupted copy is shorter than the corrupt piece and must not replace it.
    stored(&target, &segment(2), &["ab", "c"]);
    let reusable = archive.reusable_files(&mut ()).unwrap();
    let sizes: Vec<_> = reusable.files.iter().map(|file| (file.name.clone(), file.bytes())).collect();
    assert_eq!(sizes, [(segment(2), 2), (segment(3), 6)]);
    assert!(reusable.corrupt.keys().eq(&corrupt), "{:?}", reusable.corrupt);
}

#[test]
fn retention_deletes_old_backups_and_unreferenced_pieces() {
    let target = Memory::default();
    let mut archive = three_backups(&target);
    let mut next = manifest(45_000_000, vec![stored(&target, &segment(9), &["e", "f"])]);
    next.keep_s = 20;
    archive.add(next.clone()).unwrap();

    let taken: Vec<i64> = archive.backups().iter().map(|backup| backup.taken_us / 1_000_000).collect();
    assert_eq!(taken, [20, 30, 45], "the last backup before the 20 s retention period must remain");
    assert_eq!(target.list("pieces").unwrap().len(), 5, "{:?}", target.list("pieces"));

    next.taken_us += 1;
    next.keep_s = 0;
    archive.add(next).unwrap();
    assert_eq!((archive.backups().len(), target.list("pieces").unwrap().len()), (1, 2));
    assert_eq!(Archive::open(&target).unwrap().backups(), archive.backups());
}

#[test]
fn intact_pieces_of_interrupted_backup_are_reused() {
    let target = Memory::default();
    let archive = three_backups(&target);
    stored(&target, &segment(9), &["e", "more"]);
    stored(&target, SNAPSHOT, &["half", " of it"]);

    let corrupt = stored(&target, &segment(10), &["damaged"]);
    target.put(&corrupt.named_pieces().next().unwrap().0, b"Damaged").unwrap();
    let reusable = archive.reusable_files(&mut ()).unwrap().files;
    let sizes: Vec<_> = reusable.iter().map(|file| (file.name.clone(), file.bytes())).collect();
    assert_eq!(sizes, [(SNAPSHOT.to_string(), 10), (segment(9), 5)]);

    let mut text = String::new();
    archive.read(&reusable[0]).read_to_string(&mut text).unwrap();
    assert_eq!(text, "half of it");

    let expected = protocol::fingerprint(10, &mut |offset, buffer| {
        buffer.copy_from_slice(&b"half of it"[offset as usize..][..buffer.len()]);
        Ok(())
    });
    assert_eq!(reusable[0].mark, expected.unwrap());
}

#[test]
fn read_error_names_the_corrupt_piece() {
    let target = Memory::default();
    let archive = Archive::open(&target).unwrap();
    let file = stored(&target, SNAPSHOT, &["first", "second"]);
    let second = file.named_pieces().nth(1).unwrap().0;
    target.put(&second, b"Second").unwrap();

    let error = archive.read(&file).read_to_end(&mut Vec::new()).unwrap_err();
    assert!(error.kind() == io::ErrorKind::InvalidData && error.to_string().contains(&second), "{error}");

    let (content, corruption) = archive.read_segment(&file);
    assert!(
        content == "firstSecond"
            && matches!(corruption, Some(PieceError::Corrupt(text)) if text.contains(&second))
    );

    target.delete(&second).unwrap();
    let (content, corruption) = archive.read_segment(&file);
    assert!(
        content == "first"
            && matches!(corruption, Some(PieceError::Corrupt(text)) if text.contains("is missing"))
    );
}

#[test]
fn unavailable_store_is_not_reported_as_corruption() {
    use crate::{restore::Restorable, target::Directory};

    for name in [segment(1), SNAPSHOT.to_string()] {
        let directory = tempfile::tempdir().unwrap();
        let target = Directory::open_for_write(directory.path()).unwrap();
        let file = stored(&Memory::default(), &name, &["content"]);
        let piece = directory.path().join(file.named_pieces().next().unwrap().0);
        let mut archive = Archive::open(&target).unwrap();

        archive.add(manifest(1, vec![file])).unwrap();
        let error = || format!("{:#}", Restorable::verify(&archive, None, &mut ()).err().unwrap());
        assert!(!error().contains("unavailable"), "a missing piece is corruption: {}", error());

        // A directory in its place makes the read fail.
        std::fs::create_dir(piece).unwrap();
        assert!(error().starts_with("the backup store is unavailable"), "{}", error());
        assert!(archive.reusable_files(&mut ()).is_err());
    }
}

#[test]
fn locked_files_remain_intact_and_do_not_fail_a_backup() {
    let target = Memory::default();
    let mut archive = Archive::open(&target).unwrap();
    let backup = |number: u64| {
        let mut backup = manifest(number as i64, vec![stored(&target, &segment(number), &["a"])]);
        backup.keep_s = 0;
        backup
    };

    let first = backup(1);
    let orphan = stored(&target, &segment(0), &["x", "y"]).named_pieces().next().unwrap().0;
    target.1.lock().extend([first.name(), orphan]);
    assert!(archive.add(first).unwrap().is_some());
    assert_eq!(target.list("pieces").unwrap().len(), 2, "only the unlocked orphan is deleted");
    assert!(archive.add(backup(2)).unwrap().is_some());
    assert_eq!((archive.backups().len(), target.list("pieces").unwrap().len()), (2, 3));

    target.1.lock().clear();
    assert!(archive.add(backup(3)).unwrap().is_none());
    assert_eq!((archive.backups().len(), target.list("pieces").unwrap().len()), (1, 1));
}
