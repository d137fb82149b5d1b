//! Tests the interactive `tollgate sql` shell, which `shell.py` drives through a pseudoterminal.

use crate::compat::tools;
use crate::support::{Server, Settings, programs};

#[test]
fn shell_supports_editing_completion_paste_and_interrupt() {
    let mut python = tools::python();
    let server = Server::with(&Settings::default());
    let directory = tempfile::tempdir().unwrap();
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/shell.py"));
    python.args([env!("CARGO_BIN_EXE_tollgate"), "sql", "--volt-address", &server.volt.to_string()]);
    programs::run(python.current_dir(directory.path()).env("TOLLGATE_HISTORY_FILE", "history"));
}
