//! The threads and files that run the engine, independent of any client protocol.
//!
//! - [`executor`], [`log_thread`], [`snapshot_thread`] and [`watchdog`] are the threads. Each executor has a
//!   [`mailbox`], and other components send requests through [`executors`].
//! - [`status_board`] holds the metrics that the threads publish.
//! - [`replication`] is their shared log, with its `backlog`.
//! - [`directory`] is the data directory, with its [`snapshot_files`] and [`log_end`].
//! - [`recover`] restores state from the directory, and [`upgrade`] converts an old one.

mod backlog;
pub mod clock_monitor;
pub mod directory;
pub mod executor;
pub mod executors;
pub mod log_end;
pub mod log_repair;
pub mod log_thread;
pub mod mailbox;
pub mod progress_monitor;
pub(crate) mod receipts;
pub mod recover;
pub mod recovery_progress;
pub mod replication;
pub mod snapshot_files;
pub mod snapshot_thread;
pub mod status_board;
pub(crate) mod stream_slice;
pub mod thread;
pub mod upgrade;
pub mod watchdog;
