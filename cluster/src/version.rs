//! The format version of data directories, log segments, snapshots, backups and peer connections.

/// The format version that this build reads and writes. Development builds used lower numbers.
pub const FORMAT_VERSION: u32 = 17;

/// The error for data or a peer whose version is not [`FORMAT_VERSION`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unsupported format version {} (this build uses version {FORMAT_VERSION}); {}", self.0, self.remedy())]
pub struct UnsupportedVersion(pub u32);

impl UnsupportedVersion {
    fn remedy(self) -> &'static str {
        if self.0 > FORMAT_VERSION {
            "it comes from a newer release, so upgrade Tollgate"
        } else {
            "it comes from an earlier development build. Export the data with that build and load it into a \
             new database, with a new backup location (see docs/operations/upgrade.md)"
        }
    }
}

/// Checks a version that was read from a file or received from a peer.
///
/// # Errors
///
/// Fails unless this build supports the version.
pub fn check_version(found: u32) -> Result<(), UnsupportedVersion> {
    if found == FORMAT_VERSION { Ok(()) } else { Err(UnsupportedVersion(found)) }
}
