//! `tollgate init`: writes a sample configuration and creates the data directory.

use super::{
    options,
    output::{print_line, print_warning, program},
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

/// Create a commented `tollgate.toml` and a data directory
#[derive(Args)]
pub(super) struct Init {
    /// Directory for `tollgate.toml` and the data directory; created if missing
    #[arg(long, value_name = "DIR", default_value = ".", conflicts_with = "config", value_parser = options::path())]
    dir: PathBuf,
    /// Only create the data directory for this existing configuration file
    #[arg(long, short, value_name = "FILE", value_parser = options::path())]
    config: Option<PathBuf>,
    /// Enable the tables, procedures and rules of an example application
    #[arg(long, value_name = "NAME", conflicts_with = "config")]
    example: Option<Example>,
}

impl Init {
    pub(super) fn run(self, binary: &Program) -> Result<ExitCode> {
        let path = self.config.clone().unwrap_or_else(|| self.dir.join("tollgate.toml"));
        if self.config.is_none() {
            write_sample(&self.dir, &path, binary.enables_compiled_schemas(self.example)?)?;
            choose_partitions(&path)?;
            print_line(&format!("created configuration file {}", path.display()))?;
        }

        let Config { data_dir, warnings, .. } = Config::load(Some(&path))?;
        for warning in warnings {
            print_warning(&warning);
        }

        if directory::is_database(&data_dir) {
            directory::check_format(&data_dir)?;
            print_line(&format!("{} already contains a database and was not modified", data_dir.display()))?;
        } else {
            directory::create(&data_dir)?;
            print_line(&format!("created data directory {}", data_dir.display()))?;
        }

        print_line(&format!("start a server with `{} serve --config {}`", program(), path.display()))?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Writes the configuration. The file is private: it may contain passwords.
fn write_sample(directory: &Path, path: &Path, compiled_schemas: bool) -> Result<()> {
    fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let sample = sample_for(directory)?;
    let sample =
        sample.replacen("compiled_schemas = false", &format!("compiled_schemas = {compiled_schemas}"), 1);

    let display_path = path.display();
    let mut file = match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => bail!(
            "{display_path} already exists; choose another directory with --dir, or create only the data \
             directory with --config {display_path}"
        ),
        Err(error) => return Err(error).with_context(|| format!("cannot create {display_path}")),
    };

    file.write_all(sample.as_bytes()).with_context(|| format!("cannot write {display_path}"))
}

/// Sets the partition count in a new configuration: that of its database if one exists, and otherwise one
/// that suits this machine.
fn choose_partitions(path: &Path) -> Result<()> {
    let config = Config::load(Some(path))?;
    let partitions =
        directory::partitions(&config.data_dir).unwrap_or_else(|_| config.recommended_partitions());

    let line = |count: u16| format!("\npartitions = {count}\n");
    let text = fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    let text = text.replacen(&line(Config::default().partitions), &line(partitions), 1);
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the sample configuration for `directory`. The server resolves paths against its working
/// directory, so `data_dir` is absolute unless `directory` is the current directory.
fn sample_for(directory: &Path) -> Result<String> {
    let canonical = |path: &Path| path.canonicalize().with_context(|| format!("{}", path.display()));
    let directory = canonical(directory)?;
    let default = Config::default().data_dir;
    if directory == canonical(Path::new("."))? {
        return Ok(SAMPLE.to_string());
    }

    let data_dir = directory.join(&default);
    let line = |path: &Path| -> Result<String> {
        let Some(path) = path.to_str() else {
            bail!("{}: paths in the configuration must be valid UTF-8", directory.display());
        };
        Ok(format!("data_dir = {}\n", toml::Value::from(path)))
    };

    Ok(SAMPLE.replacen(&line(&default)?, &line(&data_dir)?, 1))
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
            let exit_code = Init { dir: temporary.path().into(), config: None, example }.run(program).ok()?;
            assert_eq!(exit_code, ExitCode::SUCCESS);
            Some(Config::load(Some(&temporary.path().join("tollgate.toml"))).unwrap().compiled_schemas)
        };

        let custom = Program::Custom(Box::new(Registry::new()));
        let metro = Some(Example::Metro);
        assert_eq!(setting(&Program::Standard, None), Some(Disabled));
        assert_eq!(setting(&Program::Standard, metro), cfg!(feature = "demo").then_some(Enabled));
        assert_eq!(setting(&custom, None), Some(Enabled));
        assert_eq!(setting(&custom, metro), None);
    }

    #[test]
    fn partition_count_suits_the_machine_unless_a_database_exists() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("tollgate.toml");
        let init = || {
            let command = Init { dir: temporary.path().into(), config: None, example: None };
            assert_eq!(command.run(&Program::Standard).unwrap(), ExitCode::SUCCESS);
            Config::load(Some(&path)).unwrap()
        };

        let config = init();
        assert_eq!(config.partitions, config.recommended_partitions());

        directory::write_new_identity(&config.data_dir, 7).unwrap();
        fs::remove_file(&path).unwrap();
        assert_eq!(init().partitions, 7);
    }

    #[test]
    fn existing_configuration_is_not_overwritten() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().join("new");
        let path = dir.join("tollgate.toml");
        write_sample(&dir, &path, false).unwrap();

        let data_dir = dir.canonicalize().unwrap().join("tollgate-data");
        assert_eq!(Config::load(Some(&path)).unwrap().data_dir, data_dir, "data_dir should be absolute");

        fs::write(&path, "mine").unwrap();
        let error = write_sample(&dir, &path, false).unwrap_err();
        assert!(error.to_string().contains("already exists"), "{error}");
        assert_eq!(fs::read_to_string(&path).unwrap(), "mine");
    }

    #[test]
    fn current_directory_uses_relative_data_dir() {
        assert_eq!(sample_for(Path::new(".")).unwrap(), SAMPLE);
    }

    #[test]
    fn init_with_config_is_idempotent() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("some.toml");
        let data = temporary.path().join("disk/data");
        fs::write(&path, format!("data_dir = {data:?}")).unwrap();

        let init =
            || Init { dir: ".".into(), config: Some(path.clone()), example: None }.run(&Program::Standard);
        assert_eq!(init().unwrap(), ExitCode::SUCCESS);
        assert_eq!(init().unwrap(), ExitCode::SUCCESS);
        fs::rename(data.join("new"), data.join("something")).unwrap();
        assert!(init().unwrap_err().to_string().contains("not empty"));
    }
}
