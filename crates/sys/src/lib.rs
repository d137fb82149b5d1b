//! Operating system services, independent of the database.
//!
//! - Time and threads: [`clock`], [`threads`], [`stop`] signals, the [`throttle`] for background work, and
//!   [`offload`] for expensive parts of a request.
//! - Resources: the [`allocator`], the request [`memory_pool`], [`open_files`] and [`usage`].
//! - Network: [`tls`] and the [`http_client`].

pub mod allocator;
pub mod child;
pub mod clock;
pub mod clock_guard;
pub mod crash;
pub mod feature;
pub mod http_client;
pub mod local_socket;
pub mod logging;
pub mod memory_pool;
pub mod offload;
pub mod open_files;
pub mod password;
pub mod process;
pub mod stop;
pub mod threads;
pub mod throttle;
pub mod tls;
pub mod usage;
