//! The data directory: creation, locking, identity files, and detection of stale copies of a cluster member.

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};
use tollgate_cluster::{
    DatabaseId, FORMAT_VERSION, PREVIOUS_FORMAT_VERSION, UnsupportedVersion, check_version,
};
use tollgate_config::Config;
use tollgate_disk::FileLock;
use tollgate_registry::Registry;
use tollgate_sys::clock;

/// The contents of `identity.toml`, written when the database is created. Only the version ever changes.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Identity {
    /// The format version.
    version: u32,
    partitions: u16,
    cluster_start_ms: i64,
    /// In a restored directory, the epoch of the cluster that was backed up.
    epoch: u64,
}

/// The contents of `cluster.toml`, written once when the node initializes or joins a cluster. Backups omit
/// it, so a restored node is standalone.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberIdentity {
    /// The cluster ID, which is random and nonzero.
    pub cluster: u64,
    pub member: u64,
    pub name: String,
    /// The creation time of the joined cluster's database. `None` on the node that initialized the cluster.
    pub cluster_start_ms: Option<i64>,
    /// The cluster epoch; 0 for a cluster that was initialized without data.
    pub epoch: u64,
}

const MEMBER_IDENTITY: &str = "cluster.toml";

impl MemberIdentity {
    /// Reads the identity. Returns `None` if the directory is not part of a cluster.
    pub fn read(directory: &Path) -> Result<Option<MemberIdentity>> {
        let path = directory.join(MEMBER_IDENTITY);
        if !path.try_exists()? {
            return Ok(None);
        }

        let read = || anyhow::Ok(Some(toml::from_str(&fs::read_to_string(&path)?)?));
        read().with_context(|| path.display().to_string())
    }

    /// Writes the identity, creating the directory if necessary.
    ///
    /// # Errors
    ///
    /// Fails if an identity already exists, even if it was written concurrently.
    pub fn write(&self, directory: &Path) -> Result<()> {
        if !is_database(directory) {
            create(directory)?;
        }

        let temporary = directory.join(format!("member-{}", self.member));
        let path = directory.join(MEMBER_IDENTITY);
        write(directory, &temporary, &toml::to_string(self)?)?;

        // Unlike a rename, a hard link fails if the identity already exists.
        let linked = fs::hard_link(&temporary, &path);
        fs::remove_file(&temporary)?;
        linked.and_then(|()| sync_directory(directory)).with_context(|| path.display().to_string())
    }
}

/// Marks a directory that `tollgate restore` created, and contains that time in microseconds.
pub const RESTORED: &str = "restored";
pub(crate) const AWAITS_INIT: &str = "this data directory was restored from a backup and does not serve in a cluster until you run \
     `tollgate cluster init`. Run it on exactly one node, and start the others with empty data directories";

/// Contains a random ID of the restore that created the directory. A restored directory without it is from a
/// release that had no [promotion](crate::background::promotion), and may already be in production.
pub const RESTORE_ID: &str = "restore-id";

/// Returns the content of [`RESTORE_ID`], if the file exists.
pub(crate) fn restore_id(directory: &Path) -> Result<Option<i64>> {
    let path = directory.join(RESTORE_ID);
    let read = || anyhow::Ok(Some(fs::read_to_string(&path)?.parse()?));
    if path.try_exists()? { read().with_context(|| path.display().to_string()) } else { Ok(None) }
}

/// Returns whether this is a restored cluster node on which `tollgate cluster init` has not been run.
pub(crate) fn awaits_init(config: &Config) -> bool {
    let has = |name| config.data_dir.join(name).exists();
    config.cluster.is_enabled() && has(RESTORED) && !has(MEMBER_IDENTITY)
}

/// Marks a database that runs without compiled schemas. The data records this too, but
/// `compiled_schemas = "auto"` must be resolved before recovery.
pub const NO_COMPILED_SCHEMAS: &str = "no-compiled-schemas";

/// Returns whether the database uses the compiled schemas, or `None` if the node has neither started nor
/// joined a cluster.
pub fn uses_compiled_schemas(directory: &Path) -> Result<Option<bool>> {
    let has_joined = MemberIdentity::read(directory)?.is_some_and(|member| member.cluster_start_ms.is_some());
    if !has_joined && !has_served(directory) {
        return Ok(None);
    }
    Ok(Some(!directory.join(NO_COMPILED_SCHEMAS).exists()))
}

/// Durably records whether the database uses the compiled schemas.
pub fn record_compiled_schemas(directory: &Path, are_enabled: bool) -> Result<()> {
    let path = directory.join(NO_COMPILED_SCHEMAS);
    let changed = match (are_enabled, path.exists()) {
        (true, true) => fs::remove_file(&path),
        (false, false) => File::options().write(true).create_new(true).mode(0o600).open(&path).map(drop),
        _ => return Ok(()),
    };
    changed.and_then(|()| sync_directory(directory)).with_context(|| path.display().to_string())
}

/// Marks the directory of a member whose cluster was replaced, and contains the later epoch.
const SUPERSEDED: &str = "superseded";

/// Durably prevents a server from starting on the directory.
pub(crate) fn mark_superseded(directory: &Path, epoch: u64) -> Result<()> {
    // Only the file's existence matters, so ignore write errors such as a full disk.
    let mut file = File::create(directory.join(SUPERSEDED))?;
    let _ = write!(file, "{epoch}").and_then(|()| file.sync_all());
    Ok(sync_directory(directory)?)
}

pub(crate) fn superseded_error(directory: &Path, epoch: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "this node's cluster was superseded by cluster epoch {epoch}, which `tollgate cluster init` \
         started on a copy of its data. Move {} aside, because it may hold decisions that the new cluster \
         lacks, and start the node with an empty data directory (docs/operations/cluster.md, \"Disaster \
         recovery\")",
        directory.display()
    )
}

/// Returns the creation time of the database in milliseconds, and the epoch that it was restored from.
pub(crate) fn origin(directory: &Path) -> Result<(i64, u64)> {
    read_identity(directory).map(|identity| (identity.cluster_start_ms, identity.epoch))
}

/// Returns the time at which the directory was restored, or 0, and the current cluster epoch.
pub fn restore_marks(directory: &Path) -> Result<(i64, u64)> {
    let path = directory.join(RESTORED);
    let read = || anyhow::Ok(fs::read_to_string(&path)?.parse()?);
    let restored_us = if path.exists() { read().with_context(|| path.display().to_string())? } else { 0 };

    let epoch = read_identity(directory)?.epoch;
    Ok((restored_us, MemberIdentity::read(directory)?.map_or(epoch, |member| member.epoch)))
}

/// Returns the format version of a backup, and the `identity.toml` to store in it, which includes the current
/// epoch.
pub fn identity_for_backup(directory: &Path) -> Result<(u32, String)> {
    let identity = read_identity(directory)?;
    let epoch = MemberIdentity::read(directory)?.map_or(identity.epoch, |member| member.epoch);
    Ok((identity.version, toml::to_string(&Identity { epoch, ..identity })?))
}

/// Returns whether the identities of two backups differ at most in their format versions.
pub fn is_same_identity(first: &str, second: &str) -> bool {
    let parse = |text| toml::from_str(text).ok().map(|identity| Identity { version: 0, ..identity });
    first == second || parse(first).is_some_and(|first| Some(first) == parse(second))
}

pub(super) fn format_version(directory: &Path) -> Result<u32> {
    Ok(read_identity(directory)?.version)
}

/// Durably sets the directory's format version to that of this build.
pub(super) fn write_format_version(directory: &Path) -> Result<()> {
    write_identity(directory, &Identity { version: FORMAT_VERSION, ..read_identity(directory)? })
}

/// A file that contains its own creation time. In a copy, the content no longer matches the creation time.
const COPY_MARKER: &str = "birth";

/// Rejects a copy of a member's directory. A copy lacks the votes and entries that the original acknowledged
/// later, so it could help form a quorum that loses acknowledged decisions.
fn ensure_not_copy(directory: &Path) -> Result<()> {
    let path = directory.join(COPY_MARKER);
    let is_original = || {
        let recorded = fs::read(&path)?;
        let actual = creation_time(&File::open(&path)?)?;
        // The OS may report creation times at one startup and not at another.
        io::Result::Ok(recorded == actual || recorded.is_empty() || actual.is_empty())
    };

    ensure!(
        !path.exists() || is_original().with_context(|| path.display().to_string())?,
        "{} is a copy of a member's directory and lacks the writes that the member acknowledged later. If \
         it was moved intact after the node stopped, and the original will never run again, remove {}. \
         Otherwise, if a quorum is running without this node, empty the directory so that the node \
         rejoins and fetches all data",
        directory.display(),
        path.display()
    );

    match refresh_copy_marker(directory) {
        // The previous marker is still valid, and the running node refreshes it periodically.
        Err(error) if error.downcast_ref().is_some_and(super::disk_space::is_full) => Ok(()),
        outcome => outcome,
    }
}

/// Recreates the copy marker. This ensures that restoring an older copy replaces the marker, even with a tool
/// that skips unchanged files.
pub(crate) fn refresh_copy_marker(directory: &Path) -> Result<()> {
    let temporary = directory.join(COPY_MARKER).with_extension("tmp");
    let path = directory.join(COPY_MARKER);
    let renew = || {
        let mut file = File::create(&temporary)?;
        file.write_all(&creation_time(&file)?)?;
        file.sync_all()?;
        // No directory sync is needed: if a crash undoes the rename, the previous marker is still valid.
        fs::rename(&temporary, &path)
    };

    renew().with_context(|| path.display().to_string())
}

/// Returns the file's creation time as text, or nothing if the file system does not record it.
fn creation_time(file: &File) -> io::Result<Vec<u8>> {
    let since_1970 = file.metadata()?.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(since_1970.map_or_else(Vec::new, |time| format!("{}\n", time.as_nanos()).into_bytes()))
}

const IDENTITY: &str = "identity.toml";

/// An open, exclusively locked data directory.
pub struct DataDirectory {
    path: PathBuf,
    is_new: bool,
    pub cluster_start_ms: i64,
    pub member: Option<MemberIdentity>,
    _lock: FileLock,
}

/// Marks a directory that is waiting for its first start. An empty directory without this marker may be an
/// unmounted disk or the result of data loss.
const NEW: &str = "new";
const NEW_TEXT: &str =
    "This directory was created for a new database. The server removes this file on its first start.\n";

/// Creates a directory for a new database, or marks an existing empty one.
///
/// # Errors
///
/// Fails if the directory is not empty or cannot be written.
pub fn create(path: &Path) -> Result<()> {
    ensure!(is_unused(path)?, "{} is not empty; nothing was changed", path.display());
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .with_context(|| format!("cannot create {}", path.display()))?;
    write(path, &path.join(NEW), NEW_TEXT).with_context(|| format!("{}", path.display()))
}

/// Returns whether `path` holds a database, including one that has never been started.
pub fn is_database(path: &Path) -> bool {
    [IDENTITY, NEW].iter().any(|name| path.join(name).exists())
}

/// Returns whether `path` is missing or empty, ignoring `lost+found` and leftovers from a failed start.
fn is_unused(path: &Path) -> Result<bool> {
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        Err(error) => return Err(error).with_context(|| format!("{}", path.display())),
    };

    for entry in entries {
        let name = entry.with_context(|| format!("{}", path.display()))?.file_name();
        if !["lost+found", "lock", "new.tmp"].iter().any(|known| name == *known) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl DataDirectory {
    /// Opens and locks the directory. Creates it only if `create_data_dir` is set.
    ///
    /// # Errors
    ///
    /// Fails if the directory is missing, in use, incomplete, or inconsistent with the configuration.
    pub fn open(config: &Config) -> Result<DataDirectory> {
        let path = config.data_dir.clone();
        // This comes first, so that a directory with an unsupported version stays unchanged (invariant 12).
        check_format(&path)?;

        if is_unused(&path)? {
            ensure!(
                config.create_data_dir,
                "there is no database in {0}. Check that its disk is mounted. To create a new database, \
                 run `tollgate init` or start once with --create",
                path.display()
            );

            create(&path)?;
            tracing::info!("created a new database in {}", path.display());
        }

        // Restrict access to the owner, even if another tool created the directory.
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).with_context(|| {
            format!("cannot set the permissions of {}; check that the current user owns it", path.display())
        })?;

        let lock = lock(&path)?;
        // A crash can leave the marker behind after the log was created.
        let is_new = path.join(NEW).exists() && !has_log(&path);
        let member = MemberIdentity::read(&path)?;
        check_member(config, member.as_ref(), is_new)?;

        if is_new {
            // The database ID derives from this time, so a joining node must use that of its cluster.
            let joined_start_ms = member.as_ref().and_then(|member| member.cluster_start_ms);
            let identity = Identity {
                // The cluster may still have members of the previous release. If not, the version is raised.
                version: if joined_start_ms.is_some() { PREVIOUS_FORMAT_VERSION } else { FORMAT_VERSION },
                partitions: config.partitions,
                cluster_start_ms: joined_start_ms.unwrap_or(clock::wall_us() / 1000),
                epoch: 0,
            };
            write_identity(&path, &identity)?;
        }

        let Identity { partitions, cluster_start_ms, .. } = read_identity(&path)?;
        ensure!(
            partitions == config.partitions,
            "{0} was created with {partitions} partitions, but the configuration specifies {1}; set \
             `partitions = {partitions}`. To change the count, take a backup and run `tollgate restore \
             <BACKUP> --data-dir <NEW_DIR> --partitions {1}`",
            path.display(),
            config.partitions
        );

        ensure!(
            is_new || has_log(&path),
            "{0} has an identity.toml but no log. If log/ is on a separate disk, mount it. If it is lost, \
             restore a backup with `tollgate restore` (see docs/operations/backup.md). If this database \
             was never used, remove {0} and create it again",
            path.display()
        );

        Ok(DataDirectory { path, is_new, cluster_start_ms, member, _lock: lock })
    }

    /// Returns the database ID that is recorded in the WAL and in snapshots.
    pub fn database(&self) -> DatabaseId {
        database_started_at(self.cluster_start_ms)
    }

    /// Records whether `registry` includes the compiled schemas.
    pub fn record_compiled_schemas(&self, registry: &Registry) -> Result<()> {
        record_compiled_schemas(&self.path, !registry.lacks_compiled_schemas())
    }

    /// Returns whether this is the database's first start.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Records that the WAL exists. From now on, a missing WAL is an error.
    pub fn mark_log_started(&self) -> Result<()> {
        let removed = match fs::remove_file(self.path.join(NEW)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            removed => removed,
        };
        removed.and_then(|()| sync_directory(&self.path)).with_context(|| self.path.display().to_string())
    }

    pub fn snapshots(&self) -> PathBuf {
        self.path.join("snapshots")
    }
}

/// Writes a file atomically and durably, by renaming a temporary file.
pub(crate) fn write(directory: &Path, path: &Path, text: &str) -> Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(text.as_bytes())?;

    // Sync before the rename, or a crash could leave an incomplete file under the final name.
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    Ok(sync_directory(directory)?)
}

/// Makes the creation, removal and renaming of a directory's files durable.
fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn lock(directory: &Path) -> Result<FileLock> {
    let path = directory.join("lock");
    let lock = File::create(&path).with_context(|| format!("{}", path.display()))?;
    match FileLock::exclusive(lock) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            bail!("{} is in use by another server: stop it, or choose another data_dir", directory.display())
        }
        locked => locked.context("cannot lock the data directory"),
    }
}

/// Rejects a database with another format version. Call this before reading or writing anything else in the
/// directory. A missing or corrupt identity is reported when the database is opened.
pub fn check_format(directory: &Path) -> Result<()> {
    let identity = fs::read_to_string(directory.join(IDENTITY)).unwrap_or_default();
    check_toml_version(&identity)
        .with_context(|| format!("cannot open the data directory {}", directory.display()))
}

/// Checks the `version` key of a TOML file, if it has one. The other keys depend on the version.
pub fn check_toml_version(text: &str) -> Result<(), UnsupportedVersion> {
    #[derive(Deserialize)]
    struct Versioned {
        version: u32,
    }

    let Ok(Versioned { version }) = toml::from_str(text) else { return Ok(()) };
    check_version(version)
}

fn read_identity(directory: &Path) -> Result<Identity> {
    let path = directory.join(IDENTITY);
    match fs::read_to_string(&path) {
        Ok(text) => toml::from_str(&text).with_context(|| format!("{}", path.display())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            bail!(
                "{} is not empty but has no {IDENTITY}; check data_dir, or restore a backup (see \
                 docs/operations/backup.md)",
                directory.display()
            )
        }
        Err(error) => Err(error).with_context(|| format!("{}", path.display())),
    }
}

/// Returns the partition count of the database in `directory`.
pub fn partitions(directory: &Path) -> Result<u16> {
    Ok(read_identity(directory)?.partitions)
}

/// Returns the ID of the database in a data directory.
pub fn database(directory: &Path) -> Result<DatabaseId> {
    Ok(database_started_at(read_identity(directory)?.cluster_start_ms))
}

fn database_started_at(cluster_start_ms: i64) -> DatabaseId {
    DatabaseId(crc32c::crc32c(&cluster_start_ms.to_le_bytes()).max(1))
}

/// Returns whether a server has ever run on `directory`.
pub(crate) fn has_served(directory: &Path) -> bool {
    has_log(directory) || directory.join(IDENTITY).exists() && !directory.join(NEW).exists()
}

/// Checks that a member's directory is used only by that member. Two nodes sharing one vote could elect two
/// leaders.
fn check_member(config: &Config, member: Option<&MemberIdentity>, is_new: bool) -> Result<()> {
    let path = config.data_dir.display();
    let name = &config.cluster.name;
    let superseded = config.data_dir.join(SUPERSEDED);
    if superseded.try_exists()? {
        return Err(superseded_error(&config.data_dir, &fs::read_to_string(superseded).unwrap_or_default()));
    }

    ensure!(!awaits_init(config), AWAITS_INIT);
    match member {
        Some(member) if !config.cluster.is_enabled() => bail!(
            "{path} belongs to cluster node {:?}, but the configuration has no [cluster] section. Add the \
             section back, or restore a backup to create a standalone node (see \
             docs/operations/cluster.md)",
            member.name
        ),
        Some(member) if member.name != *name => bail!(
            "{path} belongs to cluster node {:?}, but cluster.name is {name:?}. Use an empty directory \
             for a new node, or restore a backup to create a standalone node (see \
             docs/operations/cluster.md)",
            member.name
        ),
        None if is_new && config.cluster.is_enabled() => {
            bail!("{path} is not part of a cluster; run `tollgate cluster init` or join an existing cluster")
        }
        Some(_) => ensure_not_copy(&config.data_dir),
        None => Ok(()),
    }
}

fn write_identity(directory: &Path, identity: &Identity) -> Result<()> {
    write(directory, &directory.join(IDENTITY), &toml::to_string(identity)?)
}

/// Writes the identity of a new database whose log and snapshots already exist.
pub fn write_new_identity(directory: &Path, partitions: u16) -> Result<()> {
    let cluster_start_ms = clock::wall_us() / 1000;
    write_identity(directory, &Identity { version: FORMAT_VERSION, partitions, cluster_start_ms, epoch: 0 })
}

/// Returns whether the WAL has a segment, which is true of every database that has ever been served.
fn has_log(directory: &Path) -> bool {
    let Ok(entries) = fs::read_dir(directory.join("log")) else { return false };
    entries
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok())
        .any(|name| name.ends_with(".log") && !name.starts_with("spare-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(directory: &Path) -> Config {
        Config { data_dir: directory.join("data"), create_data_dir: true, ..Config::default() }
    }

    /// Simulates the creation of the WAL after the first election.
    fn begin_log(directory: &DataDirectory) {
        let log = directory.path.join("log");
        fs::create_dir_all(&log).expect("a directory");
        fs::write(log.join("0000000000000001.log"), "records").expect("a segment");
        directory.mark_log_started().expect("the log is marked as started");
    }

    fn open_error(config: &Config) -> String {
        DataDirectory::open(config).err().expect("open should fail").to_string()
    }

    #[test]
    fn directory_is_exclusive_and_partition_count_is_fixed() {
        let temporary = tempfile::tempdir().expect("a directory");
        let config = config(temporary.path());
        let first = DataDirectory::open(&config).expect("created");
        begin_log(&first);

        let error = open_error(&config);
        assert!(error.contains("in use by another server"), "{error}");

        let start = first.cluster_start_ms;
        drop(first);
        let again = DataDirectory::open(&config).expect("reopened");
        assert_eq!((again.cluster_start_ms, again.is_new()), (start, false));

        drop(again);
        let error = open_error(&Config { partitions: 7, ..config });
        assert!(error.contains("created with 4 partitions, but the configuration specifies 7"), "{error}");
    }

    /// The partition count can be changed until the database has been served.
    #[test]
    fn unserved_directory_is_still_new() {
        let temporary = tempfile::tempdir().expect("a directory");
        let config = Config { create_data_dir: false, ..config(temporary.path()) };
        fs::create_dir(&config.data_dir).expect("a directory");
        fs::write(config.data_dir.join(NEW).with_extension("tmp"), "").expect("a leftover temporary file");
        create(&config.data_dir).expect("created");
        assert!(create(&config.data_dir).is_err(), "creating it twice should fail");
        assert!(DataDirectory::open(&config).expect("opened").is_new());
        assert!(DataDirectory::open(&Config { partitions: 7, ..config }).expect("opened").is_new());
    }

    /// Treating the mount point as a new database would look like total data loss.
    #[test]
    fn unmounted_disk_is_not_treated_as_new_database() {
        let temporary = tempfile::tempdir().expect("a directory");
        let creating = config(temporary.path());
        let usual = Config { create_data_dir: false, ..creating.clone() };
        assert!(open_error(&usual).contains("there is no database in"), "missing directory");

        fs::create_dir(&usual.data_dir).expect("a mount point");
        assert!(open_error(&usual).contains("there is no database in"), "empty directory");

        begin_log(&DataDirectory::open(&creating).expect("created"));
        fs::remove_file(usual.data_dir.join("log/0000000000000001.log")).expect("the segment exists");
        assert!(open_error(&creating).contains("but no log"), "an empty log/ is rejected even with --create");

        fs::remove_file(usual.data_dir.join(IDENTITY)).expect("the identity file exists");
        assert!(open_error(&creating).contains("no identity.toml"));
    }

    /// Otherwise, an upgrade would leave a gap in the continuous backup.
    #[test]
    fn identity_of_a_backup_survives_a_new_format_version_but_not_a_new_epoch() {
        let identity = |version, epoch| {
            toml::to_string(&Identity { version, partitions: 2, cluster_start_ms: 5, epoch }).unwrap()
        };

        assert!(is_same_identity(&identity(17, 1), &identity(18, 1)));
        assert!(!is_same_identity(&identity(17, 1), &identity(17, 2)));
    }

    #[test]
    fn directory_is_accessible_only_to_owner() {
        let temporary = tempfile::tempdir().expect("a directory");
        let config = config(temporary.path());
        fs::create_dir(&config.data_dir).expect("a directory with default permissions");

        let directory = DataDirectory::open(&config).expect("created");
        let mode = fs::metadata(&directory.path).expect("the directory exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
    }
}
