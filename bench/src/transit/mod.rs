//! The transit workload: stations, cards, tap streams and a reference model, shared by all contenders.

pub(crate) mod population;
pub(crate) mod random;
pub(crate) mod reference;
pub(crate) mod stream;
