//! SQL values, types, casts and scalar functions, with the budgets that bound their cost.
//!
//! This is the part of SQL evaluation that needs no plan and no table. It performs no I/O and reads no clock.

mod array;
pub mod budget;
pub mod cast;
pub mod datum;
pub mod error;
mod extension;
pub mod functions;
pub mod limits;
pub mod numeric;
pub mod postgres;
mod random;
mod types;

pub use array::Array;
pub use budget::{PlanBudget, Usage};
pub use cast::cast;
pub use datum::{Datum, Interval};
pub use error::{Constraint, ErrorKind, SqlError};
pub use extension::{Extension, RowIterator, TableFunction};
pub use functions::Function;
pub use numeric::Numeric;
pub use random::Random;
pub use types::{Column, ResultSet, SqlType};
