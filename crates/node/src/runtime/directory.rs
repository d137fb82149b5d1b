//! The data directory: who owns it, what was fixed when it was made, and whether it is a member's copy.

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File, TryLockError},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::UNIX_EPOCH,
};
use tollgate_cluster::DatabaseId;
use tollgate_config::Config;
use tollgate_registry::Registry;
use tollgate_schema::{catalog::Catalog, ddl};
use tollgate_sys::clock;

/// Written once, when the directory is made.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Identity {
    /// Of this directory's layout.
    version: u32,
    partitions: u16,
    cluster_start_ms: i64,
    /// In a restored directory, the epoch of the cluster that was backed up.
    #[serde(default, skip_serializing_if = "is_zero")]
    epoch: u64,
}

/// Keeps files readable by earlier versions until an epoch is started.
fn is_zero(epoch: &u64) -> bool {
    *epoch == 0
}

/// Written once, when the node founds a cluster or joins one. No backup has it: what is restored is a node
/// alone.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberIdentity {
    /// Random, and never 0.
    pub cluster: u64,
    pub member: u64,
    pub name: String,
    /// Of the cluster that it joined.
    pub cluster_start_ms: Option<i64>,
    /// The cluster epoch; 0 for a cluster that was initialized without data.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub epoch: u64,
}

const MEMBER_IDENTITY: &str = "cluster.toml";

impl MemberIdentity {
    /// `None`: the directory belongs to no cluster.
    pub fn read(directory: &Path) -> Result<Option<MemberIdentity>> {
        let path = directory.join(MEMBER_IDENTITY);
        let read = || anyhow::Ok(toml::from_str(&fs::read_to_string(&path)?)?);
        path.try_exists()?.then(read).transpose().with_context(|| path.display().to_string())
    }

    /// Makes the directory if there is none. Fails if it has an identity, even one that came meanwhile.
    pub fn write(&self, directory: &Path) -> Result<()> {
        if !is_database(directory) {
            create(directory)?;
        }
        let (draft, path) =
            (directory.join(format!("member-{}", self.member)), directory.join(MEMBER_IDENTITY));
        write(directory, &draft, &toml::to_string(self)?)?;
        let linked = fs::hard_link(&draft, &path);
        fs::remove_file(&draft)?;
        linked.and_then(|()| File::open(directory)?.sync_all()).with_context(|| path.display().to_string())
    }
}

/// Marks a directory that `tollgate restore` created.
pub const RESTORED: &str = "restored";
pub(crate) const AWAITS_INIT: &str = "this data directory was restored from a backup and does not serve in a \
    cluster until you run `tollgate cluster init`. Run it on exactly one node, and start the others with empty \
    data directories";

/// Returns whether this is a restored cluster node that no operator has chosen yet.
pub(crate) fn awaits_init(config: &Config) -> bool {
    let has = |name| config.data_dir.join(name).exists();
    config.cluster.is_on() && has(RESTORED) && !has(MEMBER_IDENTITY)
}

/// Marks a database that runs without compiled schemas. The data records this too, but
/// `compiled_schemas = "auto"` must be resolved before recovery.
pub const NO_COMPILED_SCHEMAS: &str = "no-compiled-schemas";

/// Returns whether the database uses the compiled schemas, or `None` if the node has neither started nor
/// joined a cluster.
pub fn uses_compiled_schemas(directory: &Path) -> Result<Option<bool>> {
    let has_joined = MemberIdentity::read(directory)?.is_some_and(|member| member.cluster_start_ms.is_some());
    Ok((has_joined || has_served(directory)).then(|| !directory.join(NO_COMPILED_SCHEMAS).exists()))
}

/// Durably records whether the database uses the compiled schemas.
pub fn record_compiled_schemas(directory: &Path, are_enabled: bool) -> Result<()> {
    let path = directory.join(NO_COMPILED_SCHEMAS);
    let changed = match (are_enabled, path.exists()) {
        (true, true) => fs::remove_file(&path),
        (false, false) => File::options().write(true).create_new(true).mode(0o600).open(&path).map(drop),
        _ => return Ok(()),
    };
    changed.and_then(|()| File::open(directory)?.sync_all()).with_context(|| path.display().to_string())
}

/// Marks the directory of a member whose cluster was replaced, and contains the later epoch.
const SUPERSEDED: &str = "superseded";

/// Durably prevents a server from starting on the directory.
pub(crate) fn mark_superseded(directory: &Path, epoch: u64) -> Result<()> {
    // The name alone is enough, so a full disk that rejects the content does not defeat it.
    let mut file = File::create(directory.join(SUPERSEDED))?;
    let _ = write!(file, "{epoch}").and_then(|()| file.sync_all());
    Ok(File::open(directory)?.sync_all()?)
}

pub(crate) fn superseded_error(directory: &Path, epoch: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "this node's cluster was superseded by cluster epoch {epoch}, which `tollgate cluster init` started on a \
         copy of its data. Move {} aside, because it may hold decisions that the new cluster lacks, and start \
         the node with an empty data directory (docs/operations/cluster.md, \"Disaster recovery\")",
        directory.display()
    )
}

/// Returns the creation time of the database in milliseconds, and the epoch that it was restored from.
pub(crate) fn origin(directory: &Path) -> Result<(i64, u64)> {
    read_identity(directory).map(|identity| (identity.cluster_start_ms, identity.epoch))
}

/// Returns the `identity.toml` to store in a backup, which includes the current epoch.
pub fn identity_for_backup(directory: &Path) -> Result<String> {
    let identity = read_identity(directory)?;
    let epoch = MemberIdentity::read(directory)?.map_or(identity.epoch, |member| member.epoch);
    Ok(toml::to_string(&Identity { epoch, ..identity })?)
}

/// A file that says when it was made. A copy of it is made at another time, and still says the old one.
const BIRTH: &str = "birth";

/// Refuses a copy of a member's directory. It has forgotten the votes and the entries that the original has
/// promised since, and with one other node it is a majority that drops acknowledged decisions.
fn refuse_copy(directory: &Path) -> Result<()> {
    let path = directory.join(BIRTH);
    let is_original = || {
        let (said, birth) = (fs::read(&path)?, birth_of(&File::open(&path)?)?);
        // A system may tell the time of birth at one start and not at another.
        io::Result::Ok(said == birth || said.is_empty() || birth.is_empty())
    };
    ensure!(
        !path.exists() || is_original().with_context(|| path.display().to_string())?,
        "{} is a copy of a member's directory, and lacks what that member has acknowledged since. If it was moved \
         here whole after the node had stopped, and the original never runs again, remove {}. Else, if a majority \
         runs without this node, empty the directory: the node joins anew and gets all data",
        directory.display(),
        path.display()
    );
    renew_birth(directory)
}

/// Makes that file anew. Whoever brings back an older copy then has to bring back that file, too, though he
/// may leave alone what has not changed.
pub(crate) fn renew_birth(directory: &Path) -> Result<()> {
    let (draft, path) = (directory.join(BIRTH).with_extension("tmp"), directory.join(BIRTH));
    let renew = || {
        let mut file = File::create(&draft)?;
        file.write_all(&birth_of(&file)?)?;
        file.sync_all()?;
        // If a crash loses the new name, the file before is as true as it was.
        fs::rename(&draft, &path)
    };
    renew().with_context(|| path.display().to_string())
}

/// Empty where the file system keeps no such time.
fn birth_of(file: &File) -> io::Result<Vec<u8>> {
    let since_1970 = file.metadata()?.created().ok().and_then(|made| made.duration_since(UNIX_EPOCH).ok());
    Ok(since_1970.map_or_else(Vec::new, |time| format!("{}\n", time.as_nanos()).into_bytes()))
}

/// In layout 1 each partition had a raft group of its own.
const VERSION: u32 = 2;
const IDENTITY: &str = "identity.toml";
const TOKEN_KEY_FINGERPRINT: &str = "token-key-fingerprint";

/// An open data directory; no other process has it open.
pub struct DataDirectory {
    path: PathBuf,
    is_new: bool,
    pub cluster_start_ms: i64,
    pub member: Option<MemberIdentity>,
    // The lock lasts as long as the file is open.
    _lock: File,
}

/// Says that a directory was made and never served: the first start makes the rest. Without it an empty
/// directory is the place of a disk that is not mounted, or of files that are lost.
const NEW: &str = "new";
const NEW_TEXT: &str =
    "This directory was made for a new database. The first start of a server removes this file.\n";

/// Makes a directory for a new database, or marks an empty one as such.
///
/// # Errors
/// If anything is in it already.
pub fn create(path: &Path) -> Result<()> {
    ensure!(is_unused(path)?, "{} is not empty and is left as it is", path.display());
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.with_context(|| format!("{} could not be made", path.display()))?;
    write(path, &path.join(NEW), NEW_TEXT).with_context(|| format!("{}", path.display()))
}

/// Whether a database was made there, if only for later.
pub fn is_database(path: &Path) -> bool {
    [IDENTITY, NEW].iter().any(|name| path.join(name).exists())
}

/// Whether nothing is there, but for what a file system and a refused or killed start leave.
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
    /// Remembers the first token key by its fingerprint. With another key every card would be a new one, and
    /// a node that takes over would find none on any list.
    ///
    /// # Errors
    /// If the directory had a key before, and this is another one or none.
    pub fn hold_to_token_key(&self, fingerprint: Option<&str>) -> Result<()> {
        let path = self.path.join(TOKEN_KEY_FINGERPRINT);
        let name = || path.display().to_string();
        if !path.try_exists().with_context(name)? {
            return fingerprint.map_or(Ok(()), |first| write(&self.path, &path, first)).with_context(name);
        }
        ensure!(
            Some(fs::read_to_string(&path).with_context(name)?.trim()) == fingerprint,
            "token_key_file does not name the key that this data directory was used with: name that one again. \
             Only if no token of it matters any more, remove {}",
            path.display()
        );
        Ok(())
    }

    /// Opens the directory. A new one is made only if the configuration asks for it.
    pub fn open(config: &Config) -> Result<DataDirectory> {
        let path = config.data_dir.clone();
        if is_unused(&path)? {
            ensure!(
                config.create_data_dir,
                "there is no database in {0}. If its disk is not mounted, mount it. For a new database, `tollgate init` \
                 makes the directory, or start once with --create",
                path.display()
            );
            create(&path)?;
            tracing::info!("a new database is made in {}", path.display());
        }
        // What it holds is for its owner, whoever made it.
        let private = fs::set_permissions(&path, fs::Permissions::from_mode(0o700));
        private.with_context(|| format!("{} is not this user's own", path.display()))?;
        let lock = lock(&path)?;
        let is_new = path.join(NEW).exists() && !has_log(&path);
        let member = MemberIdentity::read(&path)?;
        check_member(config, member.as_ref(), is_new)?;
        if is_new {
            let joined_start_ms = member.as_ref().and_then(|member| member.cluster_start_ms);
            write_identity(&path, config.partitions, joined_start_ms.unwrap_or(clock::wall_us() / 1000))?;
        }
        let Identity { version, partitions, cluster_start_ms, .. } = read_identity(&path)?;
        ensure!(
            (1..=VERSION).contains(&version),
            "{}: layout version {version}, this binary knows {VERSION}",
            path.display()
        );
        ensure!(
            partitions == config.partitions,
            "{} was made with {partitions} partitions, the configuration says {}: the number is fixed when the \
             directory is made",
            path.display(),
            config.partitions
        );
        ensure!(
            is_new || has_log(&path),
            "{0} has an identity.toml and no log: if log/ is on a disk of its own, mount it; if it is lost, restore a \
             backup (`tollgate restore`, docs/operations/backup.md); if this database never served, remove {0} and make it again",
            path.display()
        );
        Ok(DataDirectory { path, is_new, cluster_start_ms, member, _lock: lock })
    }

    /// What its log and its snapshots name.
    pub fn database(&self) -> DatabaseId {
        DatabaseId(crc32c::crc32c(&self.cluster_start_ms.to_le_bytes()).max(1))
    }

    /// Records whether `registry` includes the compiled schemas.
    pub fn record_compiled_schemas(&self, registry: &Registry) -> Result<()> {
        record_compiled_schemas(&self.path, !registry.lacks_compiled_schemas())
    }

    /// Whether it never served.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// The log has begun: from now on it must be there, and it is of this layout.
    pub fn log_has_begun(&self) -> Result<()> {
        let Identity { version, partitions, cluster_start_ms, .. } = read_identity(&self.path)?;
        if version < VERSION {
            write_identity(&self.path, partitions, cluster_start_ms)?;
        }
        match fs::remove_file(self.path.join(NEW)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => File::open(&self.path).and_then(|directory| directory.sync_all()),
        }
        .with_context(|| format!("{}", self.path.display()))
    }

    pub fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    pub fn snapshots(&self) -> PathBuf {
        self.path.join("snapshots")
    }

    /// The schema that the first versions kept beside data that did not carry its own.
    pub fn legacy_schema(&self) -> Option<Arc<Catalog>> {
        legacy_schema(&self.path)
    }
}

/// See [`DataDirectory::legacy_schema`].
pub fn legacy_schema(data_dir: &Path) -> Option<Arc<Catalog>> {
    ddl::parse(&fs::read_to_string(data_dir.join("schema.sql")).ok()?).ok().map(Arc::new)
}

/// Under another name first, so that a crash leaves either none or all of it.
pub(crate) fn write(directory: &Path, path: &Path, text: &str) -> Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    Ok(File::open(directory)?.sync_all()?)
}

fn lock(directory: &Path) -> Result<File> {
    let path = directory.join("lock");
    let lock = File::create(&path).with_context(|| format!("{}", path.display()))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => {
            bail!("{} is in use by another server: stop it, or choose another data_dir", directory.display())
        }
        Err(TryLockError::Error(error)) => Err(error).context("the data directory's lock"),
    }
}

fn read_identity(directory: &Path) -> Result<Identity> {
    let path = directory.join(IDENTITY);
    match fs::read_to_string(&path) {
        Ok(text) => toml::from_str(&text).with_context(|| format!("{}", path.display())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            bail!(
                "{} has files and no {IDENTITY}: it is no data directory, or a backup has to be restored (docs/operations/backup.md)",
                directory.display()
            )
        }
        Err(error) => Err(error).with_context(|| format!("{}", path.display())),
    }
}

/// How many partitions the database in a directory has.
pub fn partitions(directory: &Path) -> Result<u16> {
    Ok(read_identity(directory)?.partitions)
}

/// Whether a server ever ran on that directory.
pub(crate) fn has_served(directory: &Path) -> bool {
    has_log(directory) || directory.join(IDENTITY).exists() && !directory.join(NEW).exists()
}

/// A member's directory is used by that member only: two nodes with one vote could elect two leaders.
fn check_member(config: &Config, member: Option<&MemberIdentity>, is_new: bool) -> Result<()> {
    let (path, name) = (config.data_dir.display(), &config.cluster.name);
    let superseded = config.data_dir.join(SUPERSEDED);
    if superseded.try_exists()? {
        return Err(superseded_error(&config.data_dir, &fs::read_to_string(superseded).unwrap_or_default()));
    }
    ensure!(!awaits_init(config), AWAITS_INIT);
    match member {
        Some(member) if !config.cluster.is_on() => bail!(
            "{path} is that of the node {:?} of a cluster, and the configuration has no [cluster]: put that back. A \
             node alone is made from a backup (docs/operations/cluster.md)",
            member.name
        ),
        Some(member) if member.name != *name => bail!(
            "{path} is that of the node {:?} of a cluster, and cluster.name is {name:?}. A new node begins with an \
             empty directory; a node alone is made from a backup (docs/operations/cluster.md)",
            member.name
        ),
        None if is_new && config.cluster.is_on() => {
            bail!("{path} has neither founded a cluster (`tollgate cluster init`) nor joined one")
        }
        Some(_) => refuse_copy(&config.data_dir),
        None => Ok(()),
    }
}

fn write_identity(directory: &Path, partitions: u16, cluster_start_ms: i64) -> Result<()> {
    let identity = Identity { version: VERSION, partitions, cluster_start_ms, epoch: 0 };
    write(directory, &directory.join(IDENTITY), &toml::to_string(&identity)?)
}

/// Whether the log has a segment. A database that ever served has one.
fn has_log(directory: &Path) -> bool {
    let names =
        fs::read_dir(directory.join("log")).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let mut names = names.filter_map(|name| name.into_string().ok());
    names.any(|name| name.ends_with(".log") && !name.starts_with("spare-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(directory: &Path) -> Config {
        Config { data_dir: directory.join("data"), create_data_dir: true, ..Config::default() }
    }

    /// As the log does when the first leader is there.
    fn begin_log(directory: &DataDirectory) {
        fs::create_dir_all(directory.log()).expect("a directory");
        fs::write(directory.log().join("0000000000000001.log"), "records").expect("a segment");
        directory.log_has_begun().expect("it is noted");
    }

    fn refusal(config: &Config) -> String {
        DataDirectory::open(config).err().expect("it is refused").to_string()
    }

    #[test]
    fn one_server_a_directory_and_a_fixed_number_of_partitions() {
        let temporary = tempfile::tempdir().expect("a directory");
        let config = config(temporary.path());
        let first = DataDirectory::open(&config).expect("made");
        begin_log(&first);
        let error = refusal(&config);
        assert!(error.contains("in use by another server"), "{error}");
        let start = first.cluster_start_ms;
        drop(first);
        let again = DataDirectory::open(&config).expect("again");
        assert_eq!((again.cluster_start_ms, again.is_new()), (start, false));
        drop(again);
        let error = refusal(&Config { partitions: 7, ..config });
        assert!(error.contains("made with 4 partitions, the configuration says 7"), "{error}");
    }

    /// The number of partitions may still be changed then.
    #[test]
    fn a_directory_that_never_served_is_still_new() {
        let temporary = tempfile::tempdir().expect("a directory");
        let config = Config { create_data_dir: false, ..config(temporary.path()) };
        fs::create_dir(&config.data_dir).expect("a directory");
        fs::write(config.data_dir.join(NEW).with_extension("tmp"), "").expect("what a kill leaves");
        create(&config.data_dir).expect("made");
        assert!(create(&config.data_dir).is_err(), "only once");
        assert!(DataDirectory::open(&config).expect("opened").is_new());
        assert!(DataDirectory::open(&Config { partitions: 7, ..config }).expect("opened").is_new());
    }

    /// It would look like a database that has lost everything.
    #[test]
    fn a_disk_that_is_not_mounted_is_no_new_database() {
        let temporary = tempfile::tempdir().expect("a directory");
        let made = config(temporary.path());
        let usual = Config { create_data_dir: false, ..made.clone() };
        assert!(refusal(&usual).contains("there is no database in"), "nothing is there");
        fs::create_dir(&usual.data_dir).expect("the place of a disk");
        assert!(refusal(&usual).contains("there is no database in"), "an empty directory is there");
        begin_log(&DataDirectory::open(&made).expect("made"));
        fs::remove_file(usual.data_dir.join("log/0000000000000001.log")).expect("it is there");
        assert!(refusal(&made).contains("and no log"), "log/ is empty, whoever asks");
        fs::remove_file(usual.data_dir.join(IDENTITY)).expect("it is there");
        assert!(refusal(&made).contains("no identity.toml"));
    }

    #[test]
    fn the_directory_is_for_its_owner_only() {
        let temporary = tempfile::tempdir().expect("a directory");
        let config = config(temporary.path());
        fs::create_dir(&config.data_dir).expect("a directory for everybody");
        let directory = DataDirectory::open(&config).expect("made");
        let mode = fs::metadata(&directory.path).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
    }
}
