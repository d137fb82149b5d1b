//! `tollgate serve`: loads the configuration and runs a server until SIGINT or SIGTERM.

use super::{logging::start_logging, options, program::Program};
use crate::server::Node;
use anyhow::{Result, anyhow};
use clap::Args;
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};
use tollgate_config::{CompiledSchemas, Config, LogFormat, Override};
use tollgate_node::{peers::joining, runtime::directory, settings::packs};
use tollgate_registry::{Registry, registry::RegistryError};
use tollgate_schema::ddl::DdlErrorKind;
use tollgate_sys::stop::StopSignal;

/// Start a server; Ctrl-C or SIGTERM stops it cleanly
#[derive(Args, Default)]
pub(super) struct Serve {
    /// Configuration file [default: `./tollgate.toml` if it exists, otherwise built-in defaults]
    #[arg(long, short, value_name = "FILE", value_parser = options::path())]
    config: Option<PathBuf>,
    /// Directory for the write-ahead log and snapshots (overrides `data_dir`)
    #[arg(long, value_name = "DIR", value_parser = options::path())]
    data_dir: Option<PathBuf>,
    /// Create a new database if the data directory is missing or empty
    #[arg(long)]
    create: bool,
    /// Port for VoltDB clients (overrides `listen.volt`); 0 picks a free port
    #[arg(long, value_name = "PORT")]
    volt_port: Option<u16>,
    /// Port for HTTP (overrides `listen.http`); 0 picks a free port
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// Port for Kafka clients (overrides `listen.kafka`); 0 picks a free port
    #[arg(long, value_name = "PORT")]
    kafka_port: Option<u16>,
    /// Port for PostgreSQL clients (overrides `listen.postgres`); 0 picks a free port
    #[arg(long, value_name = "PORT")]
    postgres_port: Option<u16>,
    /// Name of this node in the cluster (overrides `cluster.name`)
    #[arg(long)]
    name: Option<String>,
    /// Host name or IP address advertised to peers and clients (overrides `cluster.host`)
    #[arg(long)]
    host: Option<String>,
    /// Log format, `text` or `json` (overrides `log_format`)
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<LogFormat>,
}

const DEFAULT_CONFIG_FILE: &str = "tollgate.toml";

/// Returns the file that `--config` names, or else the default one if it exists.
pub(super) fn config_file(option: Option<&Path>) -> Option<&Path> {
    option.or(Some(Path::new(DEFAULT_CONFIG_FILE)).filter(|file| file.exists()))
}

impl Serve {
    pub(super) fn run(self, program: Program) -> Result<ExitCode> {
        let config = self.config();
        let format = config.as_ref().ok().map(|config| config.log_format).or(self.log_format);
        start_logging("info", format.unwrap_or_else(|| LogFormat::for_invalid_config(self.file())))?;
        let mut config = config?;

        // A misspelled variable can be the reason that the node never finds its cluster, so warn first.
        for warning in config.warnings.drain(..) {
            tracing::warn!("{warning}");
        }
        for Override { key, variable } in &config.overrides {
            tracing::info!(%key, %variable, "the environment overrides a configuration key");
        }
        directory::check_format(&config.data_dir)?;

        let stop = StopSignal::on_signals()?;
        let mut candidates = candidate_registries(program, &config)?;
        let Some(index) = joining::wait_for_cluster(&config, &candidates, &stop)? else {
            return Ok(ExitCode::SUCCESS);
        };

        let node = Node::start(config, Arc::new(candidates.swap_remove(index)))?;
        stop.wait();
        tracing::info!("stopping; send the signal again to exit immediately");
        node.stop();
        Ok(ExitCode::SUCCESS)
    }

    fn file(&self) -> Option<&Path> {
        config_file(self.config.as_deref())
    }

    /// Returns the configuration. Options override the environment, which overrides the file.
    pub(super) fn config(&self) -> Result<Config> {
        let file = self.file();
        let mut config = Config::load(file)?;
        if let Some(data_dir) = &self.data_dir {
            config.data_dir.clone_from(data_dir);
        }

        // A mistyped `--data-dir` must not start a node that decides without its history.
        let is_first_start =
            self.data_dir.is_none() && file.is_some_and(|file| is_missing_beside(&config.data_dir, file));
        config.create_data_dir |= self.create || is_first_start;

        if let Some(port) = self.volt_port {
            config.listen.volt.set_port(port);
        }
        if let Some(port) = self.http_port {
            config.listen.http.set_port(port);
        }
        if let Some(port) = self.kafka_port {
            config.listen.kafka.set_port(port);
        }
        if let Some(port) = self.postgres_port {
            config.listen.set_postgres_port(port);
        }

        config.cluster.name = self.name.clone().unwrap_or(config.cluster.name);
        config.cluster.host = self.host.clone().unwrap_or(config.cluster.host);
        config.log_format = self.log_format.unwrap_or(config.log_format);

        let options = [
            ("data_dir", self.data_dir.is_some()),
            ("create_data_dir", self.create),
            ("cluster.name", self.name.is_some()),
            ("cluster.host", self.host.is_some()),
            ("log_format", self.log_format.is_some()),
        ];

        config.overrides.retain(|item| !options.contains(&(item.key.as_str(), true)));
        config.check_cluster().map_err(|error| config.name_variables(error))?;
        Ok(config)
    }
}

/// Returns the registries that the node can serve, preferred one first. There are two only for a new cluster
/// node with `compiled_schemas = "auto"`, because the cluster that it joins may have the metro example.
fn candidate_registries(program: Program, config: &Config) -> Result<Vec<Registry>> {
    let load = |compiled| with_packs(with_schemas(compiled, &config.schema)?, &config.packs);
    let setting = match config.compiled_schemas {
        CompiledSchemas::Enabled => Some(true),
        CompiledSchemas::Disabled => Some(false),
        CompiledSchemas::Auto => directory::uses_compiled_schemas(&config.data_dir)?,
    };
    if setting.unwrap_or(program.enables_compiled_schemas(None)?) {
        return Ok(vec![load(program.into_registry())?]);
    }

    let without_example = load(Registry::without_compiled_schemas());
    if setting.is_none()
        && config.cluster.is_enabled()
        && let Ok(with_example) = load(program.into_registry())
    {
        // If the configured files depend on the example, loading them without it fails. That error is
        // ignored, which leaves the registry with the example as the only candidate.
        return Ok(without_example.into_iter().chain([with_example]).collect());
    }

    Ok(vec![without_example?])
}

/// Adds the configured DDL files after the compiled-in schemas.
fn with_schemas(registry: Registry, files: &[PathBuf]) -> Result<Registry> {
    let compiled = registry.catalog().clone();
    files.iter().try_fold(registry, |registry, file| {
        registry.schema_from_source(super::source::schema_file(file)?, []).map_err(|error| {
            if let RegistryError::Ddl { error: cause, .. } = &error
                && let DdlErrorKind::DuplicateRelation(Some(id)) = cause.kind
                && compiled.tables.get(usize::from(id)).is_some_and(|table| !table.is_internal())
            {
                let remedy = "set `compiled_schemas = false` to exclude it";
                return anyhow!("{error} (it is compiled into this server; {remedy})");
            }

            error.into()
        })
    })
}

/// Adds the configured rule packs.
fn with_packs(registry: Registry, directories: &[PathBuf]) -> Result<Registry> {
    directories.iter().try_fold(registry, |registry, pack_dir| Ok(registry.pack(&packs::read(pack_dir)?)?))
}

/// Returns whether `data_dir` is missing and has the same parent as the configuration file. In that case, the
/// cause cannot be an unmounted disk: the parent is readable, and if `data_dir` were a mount point, it would
/// be empty instead of missing.
fn is_missing_beside(data_dir: &Path, file: &Path) -> bool {
    let parent = |path: &Path| std::path::absolute(path).ok()?.parent()?.canonicalize().ok();
    !data_dir.exists() && parent(data_dir).is_some_and(|directory| parent(file) == Some(directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_override_configuration_file() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("some.toml");
        std::fs::write(&path, "data_dir = \"a\"\npartitions = 3\n[listen]\nvolt = \"0.0.0.0:1\"\n").unwrap();

        let serve = Serve {
            config: Some(path),
            data_dir: Some("b".into()),
            create: false,
            volt_port: Some(2),
            http_port: None,
            kafka_port: Some(3),
            postgres_port: None,
            ..Serve::default()
        };

        let config = serve.config().unwrap();
        assert_eq!((config.data_dir, config.partitions), ("b".into(), 3));
        assert_eq!(config.listen.volt.to_string(), "0.0.0.0:2");
        assert_eq!((config.listen.http.port(), config.listen.kafka.port()), (8080, 3));

        let serve = Serve { config: Some("missing.toml".into()), ..serve };
        assert!(serve.config().unwrap_err().to_string().contains("tollgate init"));
    }

    #[test]
    fn database_is_created_on_request_or_next_to_configuration() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("some.toml");

        let creates = |data_dir: PathBuf, create| {
            std::fs::write(&path, format!("data_dir = {data_dir:?}")).unwrap();
            let serve = Serve { config: Some(path.clone()), create, ..Serve::default() };
            serve.config().unwrap().create_data_dir
        };
        assert!(creates(temporary.path().join("data"), false));
        assert!(!creates(temporary.path().join("disk/data"), false));
        assert!(creates(temporary.path().join("disk/data"), true));

        std::fs::create_dir(temporary.path().join("disk")).unwrap();
        assert!(!creates(temporary.path().join("disk"), false), "an empty directory may be a mount point");
        assert!(!creates(temporary.path().join("disk/data"), false));
    }

    #[test]
    fn data_dir_option_creates_a_database_only_on_request() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("some.toml");
        std::fs::write(&path, "").unwrap();

        for create in [false, true] {
            let data_dir = Some(temporary.path().join("typo"));
            let serve = Serve { config: Some(path.clone()), data_dir, create, ..Serve::default() };
            assert_eq!(serve.config().unwrap().create_data_dir, create);
        }
    }
}
