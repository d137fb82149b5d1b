//! Workload generators for the demos. They reach the server only through its public ports.
//!
//! - [`simulate`] generates trains, riders, recharges and payments.
//! - [`replay`] reads recorded taps from Transport for London's Oyster sample.
//! - [`audit`] verifies that a cluster under faults neither loses nor duplicates acknowledged taps.

pub mod audit;
pub mod replay;
pub mod simulate;
pub mod topic_reader;
