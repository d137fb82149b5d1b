//! The threads around the engine: [`executor`]s with their [`mailbox`]es, [`log_thread`], [`snapshot_thread`]
//! and [`watchdog`]; [`executors`], what others ask of them; [`status_board`], where they say how they are;
//! [`replication`], the log that they share, with its `backlog`; the data [`directory`] with its
//! [`snapshot_files`] and its [`log_end`], how it is [`recover`]ed, and the [`upgrade`] of an old one.
//!
//! It never knows: a protocol.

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
