//! The threads around the engine: [`executor`]s with their [`mailbox`]es, [`log_thread`], [`snapshot_thread`]
//! and [`watchdog`]; [`executors`], what others ask of them; [`status_board`], where they say how they are;
//! the data [`directory`] and how it is [`recover`]ed.
//!
//! It never knows: a protocol.

pub(crate) mod directory;
pub(crate) mod executor;
pub(crate) mod executors;
mod linger;
pub(crate) mod log_thread;
pub(crate) mod mailbox;
pub(crate) mod memory_provider;
pub mod recover;
pub mod recovery_progress;
pub mod snapshot_thread;
pub(crate) mod status_board;
pub(crate) mod stream_slice;
pub(crate) mod thread;
pub(crate) mod watchdog;
