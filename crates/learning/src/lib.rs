//! Accuracy estimates from incomplete labels, and rule induction.
//!
//! - [`estimates`] computes precision and recall with inverse-probability weights.
//! - [`sample`] reduces any number of events to a weighted sample of bounded size.
//! - [`covering`] learns rules from that sample.
//! - [`drift`] compares two samples of a variable.
//!
//! The crate does not depend on policies or their language.

mod bins;
pub mod covering;
pub mod drift;
pub mod estimates;
pub mod sample;

pub use bins::{Condition, Test};
