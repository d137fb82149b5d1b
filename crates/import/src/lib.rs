//! Consumes topics of an external Kafka cluster on the leader, and applies each record exactly once.
//!
//! The offsets are rows of the database, and commit in the same transaction as the effects of their records
//! (`tollgate_procedures::builtin::imports`). The brokers' copy of the offsets is only for lag monitors.
//!
//! In reading order:
//! - `controller` runs one thread per import. It watches the topic and the stored state, and reports status.
//! - `reader` runs while nothing prevents it, on a second thread. It consumes and applies batches of records.
//! - `merge` orders the records of all partitions by time. It performs no I/O.
//! - `order` keeps related imports in time order.
//! - `target` converts records to calls.
//! - `cell` restricts an import to the keys of a cell.
//! - `source` accesses the external cluster, and `outages` tracks the partitions that it cannot reach.

mod cell;
mod controller;
mod error;
mod merge;
mod order;
mod outages;
mod reader;
mod source;
mod target;

pub use error::ImportError;

use anyhow::{Context, Result};
use controller::Controller;
use order::{Peers, Progress, UNKNOWN_US};
use parking_lot::Mutex;
use source::Source;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread::JoinHandle,
    time::Instant,
};
use tollgate_config::import::{ImportConfig, Position};
use tollgate_kafka_client::Connector;
use tollgate_node::{
    background::{Supervisor, WorkKind},
    calls::{
        CallError,
        router::CallRouter,
        system::{self, SystemCalls},
    },
    runtime::thread::join,
};
use tollgate_procedures::{
    builtin::imports::{self, ImportClocksRetain, ImportRead, ImportUpdate, PartitionOffset},
    system_call::SystemCall,
};
use tollgate_schema::suggest::did_you_mean;
use tollgate_services::{
    records,
    rules::import_clocks::ImportClocks,
    schema_registry::Schemas,
    status::imports::{ImportState, ImportStatus, ImportStatusSource},
};
use tollgate_sys::stop::StopSignal;

/// Validates the settings of an import that depend on this build, but not on the schema. An import waits for
/// its target to be deployed.
///
/// # Errors
///
/// Returns an error that names the import and the invalid key.
pub fn check(import: &ImportConfig) -> Result<()> {
    records::import_options(import).with_context(|| format!("import {}: options", import.name))?;
    source::connector(import).map(drop)
}

/// The configured imports of a node.
pub struct Imports {
    all: Vec<Arc<Import>>,
    router: Arc<CallRouter>,
    /// The controllers, while this node is the leader.
    running: Mutex<Option<Controllers>>,
}

/// The threads of one leader epoch.
pub struct Controllers {
    stop: Arc<StopSignal>,
    threads: Vec<JoinHandle<()>>,
}

/// The destination of a seek.
#[derive(Clone, Copy, Debug)]
pub enum Seek {
    /// Moves all partitions. This also accepts a topic that was recreated or renamed.
    All(Position),
    Partition(i32, Position),
    Offset {
        partition: i32,
        offset: i64,
    },
}

/// A problem with records that does not stop an import.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Warning {
    ExpiredEntries,
    Disorder,
    RestampedEvents,
    MisplacedRecord,
}

/// The state that the threads of one import share.
struct Import {
    config: ImportConfig,
    connector: Connector,
    router: Arc<CallRouter>,
    schemas: Arc<Schemas>,
    clocks: Arc<ImportClocks>,
    status: Mutex<ImportStatus>,
    records: AtomicU64,
    dead_letters: AtomicU64,
    /// The last message of each problem that was not fatal, until an operator resumes the import.
    warnings: Mutex<BTreeMap<Warning, String>>,
    progress: Arc<Progress>,
    peers: Peers,
}

impl Import {
    /// Runs a call on the stored positions. It is allowed while writes are rejected, so that an operator can
    /// pause an import that has filled the memory.
    async fn call<C: SystemCall>(&self, call: C) -> Result<C::Answer, CallError> {
        SystemCalls::essential(&self.router).run_with(Some(imports::PARTITION), call).await
    }

    /// Shows a problem in the status. Only the first of a kind is logged, because every record could have it.
    fn warn(&self, kind: Warning, message: String) {
        let mut warnings = self.warnings.lock();
        if !warnings.contains_key(&kind) {
            tracing::warn!(import = self.config.name, "{message}");
        }
        warnings.insert(kind, message);
    }

    /// Returns an update that only begins a new epoch.
    fn update(&self) -> ImportUpdate {
        let name = self.config.name.clone();
        ImportUpdate { name, expected_epoch: None, is_paused: None, topic: None, offsets: Vec::new() }
    }

    fn read(&self) -> ImportRead {
        ImportRead { name: self.config.name.clone() }
    }
}

impl Imports {
    /// Creates the imports without starting them.
    ///
    /// # Errors
    ///
    /// Fails if the properties of one are invalid.
    pub fn new(
        configured: &[ImportConfig],
        router: &Arc<CallRouter>,
        schemas: &Arc<Schemas>,
        clocks: &Arc<ImportClocks>,
    ) -> Result<Imports> {
        let all = Vec::from_iter(configured.iter().map(|config| (config, Arc::default())));
        let import = |(config, progress): &(&ImportConfig, Arc<Progress>)| {
            let status = ImportStatus {
                name: config.name.clone(),
                topic: config.topic.clone(),
                target: config.target().to_string(),
                ..ImportStatus::default()
            };

            Ok(Arc::new(Import {
                connector: source::connector(config)?,
                config: cell::configure(config, router.ring().cell()),
                router: router.clone(),
                schemas: schemas.clone(),
                clocks: clocks.clone(),
                status: Mutex::new(status),
                records: AtomicU64::new(0),
                dead_letters: AtomicU64::new(0),
                warnings: Mutex::default(),
                progress: progress.clone(),
                peers: Peers::new(config, &all),
            }))
        };

        let all = all.iter().map(import).collect::<Result<_>>()?;
        Ok(Imports { all, router: router.clone(), running: Mutex::default() })
    }

    /// Starts the imports. Call this when the node has become the leader.
    ///
    /// # Errors
    ///
    /// Fails if a thread cannot be started.
    pub fn start(&self, supervisor: &Supervisor) -> Result<()> {
        // An import that is no longer configured must not delay expiry. If this fails, its clock expires.
        let router = self.router.clone();
        let names = Vec::from_iter(self.all.iter().map(|import| import.config.name.clone()));
        tokio::spawn(async move {
            let _ = system::call_each(&router, |_| ImportClocksRetain { names: names.clone() }).await;
        });

        let mut running = self.running.lock();
        let controllers = running.insert(Controllers { stop: Arc::default(), threads: Vec::new() });
        for import in &self.all {
            let work = supervisor.register(WorkKind::Import, &import.config.name);
            let reports = supervisor.register(WorkKind::ImportOffsets, &import.config.name);
            let stop = controllers.stop.clone();

            let mut controller = Controller::new(import.clone(), stop.clone(), work.clone(), reports);
            controllers.threads.push(work.spawn_thread(stop, move || Ok(controller.run()?))?);
        }

        Ok(())
    }

    /// Asks the imports to stop, and returns their threads if they were running.
    pub fn stop(&self) -> Option<Controllers> {
        self.running.lock().take().inspect(|controllers| controllers.stop.stop())
    }

    /// Pauses or resumes an import. No record is applied after a pause has returned.
    ///
    /// # Errors
    ///
    /// Fails if the import is unknown or the change cannot be stored.
    pub async fn set_paused(&self, name: &str, is_paused: bool) -> Result<(), ImportError> {
        let import = self.find(name)?;
        import.call(ImportUpdate { is_paused: Some(is_paused), ..import.update() }).await?;

        if !is_paused {
            import.warnings.lock().clear();
        }
        import.status.lock().state = if is_paused { ImportState::Paused } else { ImportState::Starting };
        Ok(())
    }

    /// Moves an import, and returns its new offsets. A paused import stays paused.
    ///
    /// # Errors
    ///
    /// Fails if the import or the position does not exist, or if the brokers are unreachable.
    pub async fn seek(&self, name: &str, seek: Seek) -> Result<Vec<PartitionOffset>, ImportError> {
        let import = self.find(name)?.clone();
        let stored = import.call(import.read()).await?;

        let blocking = import.clone();
        let resolve = move || {
            let source = Source::connect(&blocking.connector, &blocking.config)?;
            let topic = source.describe(blocking.share()?)?;
            if !matches!(seek, Seek::All(_)) {
                topic.check_identity(stored.topic.as_ref().ok_or(ImportError::NotStarted)?)?;
            }

            let offsets = source.resolve(&topic, seek)?;
            Ok::<_, ImportError>((topic, offsets))
        };
        let (topic, offsets) =
            tokio::task::spawn_blocking(resolve).await.map_err(|_| ImportError::Panicked)??;

        let update =
            ImportUpdate { topic: Some(topic.identity), offsets: offsets.clone(), ..import.update() };
        import.call(update).await?;
        import.progress.clock_us.store(UNKNOWN_US, Relaxed);
        Ok(offsets)
    }

    fn find(&self, name: &str) -> Result<&Arc<Import>, ImportError> {
        self.all.iter().find(|import| import.config.name == name).ok_or_else(|| {
            let hint = did_you_mean(name, self.all.iter().map(|import| import.config.name.as_str()));
            ImportError::UnknownImport { name: name.to_string(), hint }
        })
    }
}

impl Controllers {
    /// Waits until `deadline` for the threads to close their clients.
    pub fn join(self, deadline: Instant) {
        for thread in self.threads {
            join(thread, deadline);
        }
    }
}

impl ImportStatusSource for Imports {
    fn status(&self) -> Vec<ImportStatus> {
        if self.running.lock().is_none() {
            return Vec::new();
        }

        let status = |import: &Arc<Import>| ImportStatus {
            records: import.records.load(Relaxed),
            dead_letters: import.dead_letters.load(Relaxed),
            ..import.status.lock().clone()
        };
        self.all.iter().map(status).collect()
    }
}
