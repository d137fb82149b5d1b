//! `tollgate sql` as a person uses it: `shell.py` types into a terminal and reads what it shows.

use crate::compat::tools;
use crate::support::{Server, Settings, programs};

#[test]
fn a_person_types_completes_pastes_and_interrupts() {
    let mut python = tools::python();
    let (server, directory) = (Server::with(&Settings::default()), tempfile::tempdir().unwrap());
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/shell.py"));
    python.args([env!("CARGO_BIN_EXE_tollgate"), "sql", "--server", &server.volt.to_string()]);
    programs::run(python.current_dir(directory.path()).env("TOLLGATE_HISTORY_FILE", "history"));
}
