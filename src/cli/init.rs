//! `tollgate init`: the commented sample of a configuration, and the directory of a new database.

use super::{
    options,
    output::{print_line, program},
    program::{Example, Program},
};
use anyhow::{Context, Result, bail};
use clap::Args;
use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::ExitCode,
};
use tollgate_config::{Config, SAMPLE};
use tollgate_node::runtime::directory;

/// Write a commented tollgate.toml with every key and its default, and make the data directory
#[derive(Args)]
pub(super) struct Init {
    /// Where to write tollgate.toml and make the data directory beside it; made if it is missing
    #[arg(long, value_name = "DIR", default_value = ".", conflicts_with = "config", value_parser = options::path())]
    dir: PathBuf,
    /// Write no configuration, make the data directory that this one names
    #[arg(long, short, value_name = "FILE", value_parser = options::path())]
    config: Option<PathBuf>,
    /// Enable the tables, procedures and rules of an example application
    #[arg(long, value_name = "NAME", conflicts_with = "config")]
    example: Option<Example>,
}

impl Init {
    pub(super) fn run(self, binary: &Program) -> Result<ExitCode> {
        let (path, data_dir) = match &self.config {
            Some(path) => (path.clone(), Config::read(path)?.data_dir),
            None => {
                let path = self.dir.join("tollgate.toml");
                let data_dir =
                    write_sample(&self.dir, &path, binary.enables_compiled_schemas(self.example)?)?;
                print_line(&format!("{} written", path.display()))?;
                (path, data_dir)
            }
        };
        if directory::is_database(&data_dir) {
            print_line(&format!("{} holds a database already and is left as it is", data_dir.display()))?;
        } else {
            directory::create(&data_dir)?;
            print_line(&format!("{} made for a new database", data_dir.display()))?;
        }
        print_line(&format!("start a server with `{} serve --config {}`", program(), path.display()))?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Writes the configuration and returns its data directory. The file is private: it may contain passwords.
fn write_sample(directory: &Path, path: &Path, compiled_schemas: bool) -> Result<PathBuf> {
    fs::create_dir_all(directory).with_context(|| format!("{} could not be made", directory.display()))?;
    let (sample, data_dir) = sample_for(directory)?;
    let sample =
        sample.replacen("compiled_schemas = false", &format!("compiled_schemas = {compiled_schemas}"), 1);
    let shown = path.display();
    let mut file = match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => bail!(
            "{shown} is there already and is left as it is; name another place with --dir, or make only its data \
             directory with --config {shown}"
        ),
        Err(error) => return Err(error).with_context(|| format!("{shown} could not be made")),
    };
    file.write_all(sample.as_bytes()).with_context(|| format!("{shown} could not be written"))?;
    Ok(data_dir)
}

/// The sample for that directory, and the data directory that it names: the one beside it. A server reads a
/// relative path from where it is started, so anywhere but here the whole path is written.
fn sample_for(directory: &Path) -> Result<(String, PathBuf)> {
    let whole = |path: &Path| path.canonicalize().with_context(|| format!("{}", path.display()));
    let (directory, default) = (whole(directory)?, Config::default().data_dir);
    if directory == whole(Path::new("."))? {
        return Ok((SAMPLE.to_string(), default));
    }
    let data_dir = directory.join(&default);
    let line = |path: &Path| path.to_str().map(|path| format!("data_dir = {}\n", toml::Value::from(path)));
    let (Some(new), Some(old)) = (line(&data_dir), line(&default)) else {
        bail!("{}: a configuration can't name it, for it is not UTF-8", directory.display());
    };
    Ok((SAMPLE.replacen(&old, &new, 1), data_dir))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_config::CompiledSchemas::{Disabled, Enabled};
    use tollgate_registry::Registry;

    #[test]
    fn the_example_is_opt_in_and_custom_schemas_are_enabled() {
        let setting = |program: &Program, example| {
            let temporary = tempfile::tempdir().unwrap();
            Init { dir: temporary.path().into(), config: None, example }.run(program).ok()?;
            Some(Config::read(&temporary.path().join("tollgate.toml")).unwrap().compiled_schemas)
        };
        let (custom, metro) = (Program::Custom(Box::new(Registry::new())), Some(Example::Metro));
        assert_eq!(setting(&Program::Standard, None), Some(Disabled));
        assert_eq!(setting(&Program::Standard, metro), cfg!(feature = "demo").then_some(Enabled));
        assert_eq!(setting(&custom, None), Some(Enabled));
        assert_eq!(setting(&custom, metro), None);
    }

    #[test]
    fn a_sample_is_written_once() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().join("new");
        let path = dir.join("tollgate.toml");
        let data_dir = write_sample(&dir, &path, false).unwrap();
        assert_eq!(data_dir, dir.canonicalize().unwrap().join("tollgate-data"));
        assert_eq!(Config::read(&path).unwrap().data_dir, data_dir, "wherever a server is started");
        fs::write(&path, "mine").unwrap();
        let error = write_sample(&dir, &path, false).unwrap_err();
        assert!(error.to_string().contains("left as it is"), "{error}");
        assert_eq!(fs::read_to_string(&path).unwrap(), "mine");
    }

    #[test]
    fn here_the_sample_is_written_as_it_is() {
        assert_eq!(sample_for(Path::new(".")).unwrap(), (SAMPLE.to_string(), "tollgate-data".into()));
    }

    #[test]
    fn the_data_directory_of_a_configuration_is_made_once() {
        let temporary = tempfile::tempdir().unwrap();
        let (path, data) = (temporary.path().join("some.toml"), temporary.path().join("disk/data"));
        fs::write(&path, format!("data_dir = {data:?}")).unwrap();
        let init =
            || Init { dir: ".".into(), config: Some(path.clone()), example: None }.run(&Program::Standard);
        init().unwrap();
        init().unwrap();
        fs::rename(data.join("new"), data.join("something")).unwrap();
        assert!(init().unwrap_err().to_string().contains("not empty"));
    }
}
