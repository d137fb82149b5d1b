//! What the operating system gives: [`clock`], [`threads`] and a [`throttle`] for those that nobody waits
//! for, the [`placement`] of long work, processors that stay awake ([`idle_poll`]), [`memory`] and its
//! [`allocator`], [`open_files`], how much of each is in use ([`usage`], [`process`]), and how threads are
//! asked to end ([`stop`]).
//!
//! It never knows: a database.

pub(crate) mod allocator;
pub(crate) mod child;
pub mod clock;
pub mod clock_guard;
pub(crate) mod crash;
pub(crate) mod idle_poll;
pub(crate) mod logging;
pub(crate) mod memory;
pub(crate) mod open_files;
pub(crate) mod own_socket;
pub(crate) mod placement;
pub(crate) mod process;
pub(crate) mod stop;
pub(crate) mod threads;
pub(crate) mod throttle;
pub(crate) mod usage;
