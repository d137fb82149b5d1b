//! Accuracy estimates from incomplete labels, and rule induction.
//!
//! - [`estimates`] computes precision and recall with inverse-probability weights.
//! - [`sample`] reduces any number of events to a weighted sample of bounded size.
//! - [`covering`] learns rules from that sample.
//!
//! The crate works on numbers, and does not depend on policies or their language.

mod bins;
pub mod covering;
pub mod estimates;
pub mod sample;

pub use bins::{Condition, Test};
