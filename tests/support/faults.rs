//! What goes wrong with the machine of one server: its disk, or its clock. `faults.c` stands between the
//! server and the system.

use super::{Server, Settings};
use std::{fs::OpenOptions, io::Write as _};

/// `faults.c` has the same list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// No sync ends.
    StalledDisk,
    /// The file system says that it has one block left.
    LittleRoom,
    /// Each sync fails.
    FullDisk,
    /// By two days.
    ClockAhead,
}

/// Of servers that can have faults. Each start is without one.
pub(crate) fn settings() -> Settings {
    let shell = concat!(
        "head -c 1 /dev/zero >fault; cc -shared -fPIC -o faults.so '",
        env!("CARGO_MANIFEST_DIR"),
        "/tests/support/faults.c' -ldl || exit; export LD_PRELOAD=./faults.so"
    );
    Settings { shell, ..Settings::default() }
}

/// It takes the place of the one before.
pub(crate) fn set(server: &Server, fault: Fault) {
    // The server has mapped the file, so it must not be cut.
    let file = OpenOptions::new().write(true).open(server.data_directory().with_file_name("fault"));
    file.and_then(|mut file| file.write_all(&[fault as u8])).expect("the server has these settings");
}
