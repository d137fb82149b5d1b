//! The `[control]` section of a policy.

/// The probability 1, in parts per million.
pub const MILLION: u32 = 1_000_000;

/// The settings for letting a random share of the declines through, so that their outcomes can be observed.
#[derive(Debug)]
pub struct ControlGroup {
    /// The probability that an eligible decline is let through.
    pub(crate) per_million: u32,
    /// The largest eligible amount, in the unit of [`scaled_amount`](super::scaled_amount).
    pub(crate) amount_max: i128,
    /// The number of events that all partitions together may let through in a day.
    pub(crate) passes_per_day: u32,
    /// The action that replaces the decline.
    pub(crate) action: String,
    /// The indexes of the rules that must never be bypassed.
    pub(crate) exempt_rules: Vec<u16>,
}
