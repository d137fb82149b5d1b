//! Helpers for reading and copying files, and for raising the open file limit in tests with many sockets.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Raises the open file limit for this process and for servers started later. Panics if the hard limit is
/// below `count`.
pub(crate) fn allow_open(count: u64) {
    let allowed = allow_open_up_to(count);
    assert!(allowed >= count, "this test needs {count} open files, the hard limit is {allowed}");
}

/// Raises the open file limit to `count`, capped at the hard limit, and returns the capped value.
pub(crate) fn allow_open_up_to(count: u64) -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    #[allow(unsafe_code, reason = "the standard library has no resource limits")]
    // SAFETY: getrlimit writes to the structure it is given and to nothing else.
    let read = unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) };
    assert_eq!(read, 0, "getrlimit failed");

    let count = count.min(limit.rlim_max);
    if limit.rlim_cur >= count {
        return count;
    }

    limit.rlim_cur = count;
    #[allow(unsafe_code, reason = "the standard library has no resource limits")]
    // SAFETY: setrlimit only reads the structure it is given.
    let written = unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) };
    assert_eq!(written, 0, "setrlimit failed");
    count
}

/// Returns the concatenated contents of all files under `path`. Skips files that are deleted concurrently.
pub(crate) fn contents(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| contents(&entry.path())).collect(),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned(),
    }
}

/// Copies a bundled pack into `directory` and returns the path of the copy. `rules deploy` writes to the pack
/// directory, so it must not run in the source tree.
pub(crate) fn copy_pack(name: &str, directory: &Path) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("procedures/packs").join(name);
    let copy = directory.join(name);
    fs::create_dir(&copy).unwrap();
    for (file, text) in tollgate_node::settings::packs::read(&source).unwrap().files {
        fs::write(copy.join(file), text).unwrap();
    }

    copy
}
