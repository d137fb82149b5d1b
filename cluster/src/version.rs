//! The format version of data directories, log segments, snapshots, backups and peer connections.

/// The highest format version that this build supports. A data directory, its backups and its greetings get
/// it before they have data that the previous release would misread.
pub const FORMAT_VERSION: u32 = 18;

/// The version in log segments, rounds, blocks and snapshot files, which is the latest that changed a layout.
pub const LAYOUT_VERSION: u32 = 17;

/// The format version of the previous release.
pub const PREVIOUS_FORMAT_VERSION: u32 = 17;

/// The format version of the first release. Only development builds used lower numbers.
const FIRST_FORMAT_VERSION: u32 = 17;

/// The error for data or a peer whose version this build does not support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unsupported format version {} (this build uses version {FORMAT_VERSION}); {}", self.0, self.remedy())]
pub struct UnsupportedVersion(pub u32);

impl UnsupportedVersion {
    fn remedy(self) -> &'static str {
        if self.0 > FIRST_FORMAT_VERSION {
            "it comes from a newer release, so upgrade Tollgate"
        } else {
            "it comes from an earlier development build. Export the data with that build and load it into a \
             new database, with a new backup location (see docs/operations/upgrade.md)"
        }
    }
}

/// Checks the version of a data directory, a backup or a peer.
///
/// # Errors
///
/// Fails unless this build supports the version.
pub fn check_version(found: u32) -> Result<(), UnsupportedVersion> {
    if (FIRST_FORMAT_VERSION..=FORMAT_VERSION).contains(&found) {
        Ok(())
    } else {
        Err(UnsupportedVersion(found))
    }
}

/// Checks the version in a log segment, round, block or snapshot file.
///
/// # Errors
///
/// Fails unless it is [`LAYOUT_VERSION`].
pub fn check_layout(found: u32) -> Result<(), UnsupportedVersion> {
    if found == LAYOUT_VERSION { Ok(()) } else { Err(UnsupportedVersion(found)) }
}
