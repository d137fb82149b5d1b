//! Generates the table of console files that `src/console.rs` embeds.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=console");
    let mut names = Vec::new();
    collect("", &mut names)?;
    names.sort();

    let entry = |name| {
        format!("({name:?}, include_str!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/console/\", {name:?})))")
    };
    let entries: Vec<String> = names.iter().map(entry).collect();
    let output = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    fs::write(output.join("console_files.rs"), format!("&[{}]", entries.join(",\n")))
}

/// Collects the paths of the web assets under `console/{prefix}`, skipping editors' temporary files.
fn collect(prefix: &str, names: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(Path::new("console").join(prefix))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') {
            continue;
        }

        if entry.file_type()?.is_dir() {
            collect(&format!("{prefix}{name}/"), names)?;
        } else if matches!(name.rsplit_once('.'), Some((_, "css" | "html" | "js" | "svg" | "txt"))) {
            names.push(format!("{prefix}{name}"));
        }
    }

    Ok(())
}
