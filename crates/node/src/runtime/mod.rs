//! The threads and files that run the engine, independent of any client protocol.
//!
//! - [`executor`], [`log_thread`], [`snapshot_thread`] and [`watchdog`] are the threads. The executors share
//!   a `scheduler` and its [`mailbox`], to which other components send requests through [`executors`].
//! - [`status_board`] holds the metrics that the threads publish.
//! - [`replication`] is their shared log, with its `backlog`.
//! - [`directory`] is the data directory, with its [`snapshot_files`] and [`log_end`].
//! - [`disk_tier`] holds the rows that have left memory, and [`backpressure`] delays writes until they have.
//! - [`recover`] restores state from the directory.
//! - [`disk_space`] handles a full disk, and [`scrub`] finds corruption.

mod backlog;
pub mod backpressure;
pub mod clock_monitor;
pub mod directory;
pub mod disk_space;
pub mod disk_tier;
pub mod executor;
pub mod executors;
mod expiry_throttle;
pub mod format_version;
pub mod log_end;
pub mod log_repair;
pub mod log_thread;
pub mod mailbox;
pub mod progress_monitor;
pub(crate) mod receipts;
pub mod recover;
pub mod recovery_progress;
pub mod replication;
mod scheduler;
pub mod scrub;
pub mod snapshot_files;
pub mod snapshot_thread;
pub mod status_board;
pub mod thread;
pub mod watchdog;
