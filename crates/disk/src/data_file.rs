//! The identity and name of a data file. The disk tier writes these files, and snapshots reference them.

const SUFFIX: &str = ".sst";

/// An immutable file next to the snapshots that reference it. Equal IDs imply equal content on every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DataFile {
    /// A random number, which determines the [file name](data_file_name).
    pub id: u64,
    /// Length of the file in bytes.
    pub bytes: u64,
    /// CRC-32C of the whole file.
    pub crc: u32,
}

/// Returns the name of a group's [`DataFile`].
#[must_use]
pub fn data_file_name(group: u32, id: u64) -> String {
    format!("{group:08x}-{id:016x}{SUFFIX}")
}

/// Parses the group and ID from the name of a [`DataFile`].
#[must_use]
pub fn parse_data_file_name(name: &str) -> Option<(u32, u64)> {
    let (group, id) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    let group = u32::from_str_radix(group, 16).ok()?;
    let id = u64::from_str_radix(id, 16).ok()?;

    (data_file_name(group, id) == name).then_some((group, id))
}
