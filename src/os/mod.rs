//! Operating system services: the [`clock`], [`threads`] and the [`throttle`] for background work, the
//! [`allocator`], limits on [`open_files`], resource [`usage`], [`process`] statistics and [`stop`] signals.

pub(crate) mod allocator;
pub(crate) mod child;
pub mod clock;
pub mod clock_guard;
pub(crate) mod crash;
pub(crate) mod logging;
pub(crate) mod open_files;
pub(crate) mod own_socket;
pub mod password;
pub(crate) mod process;
pub(crate) mod stop;
pub(crate) mod threads;
pub(crate) mod throttle;
pub(crate) mod usage;
