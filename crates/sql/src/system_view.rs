//! System views: read-only relations in the schema `tollgate`, whose rows the server decodes from system
//! tables while a query runs.

use crate::{Datum, SqlError, SqlType};
use std::{fmt::Debug, ops::RangeInclusive};
use tollgate_schema::catalog::TableId;
use tollgate_storage::ReadSnapshot;

/// The schema of the system views.
pub const SYSTEM_SCHEMA: &str = "tollgate";

/// The structure of a system view. The names of the view and its columns are lowercase.
#[derive(Debug)]
pub struct ViewDefinition {
    pub name: &'static str,
    /// The system table that [`Query::tables`](crate::Query::tables) reports for the view. It determines the
    /// required permission. The view can read other tables too.
    pub table: &'static str,
    pub columns: &'static [(&'static str, SqlType)],
    /// The columns by which the view can look up rows.
    pub keys: &'static [&'static str],
    /// The timestamp column by which the view can read a range.
    pub time: Option<&'static str>,
}

/// The rows that a query needs. A view may return more, because the query checks its conditions again.
#[derive(Debug)]
pub struct ViewFilter<'a> {
    /// One of [`ViewDefinition::keys`] and its value.
    pub key: Option<(&'static str, &'a Datum)>,
    /// The range of [`ViewDefinition::time`], in microseconds since the Unix epoch.
    pub times: RangeInclusive<i64>,
}

/// A row that computes the value of a named column on demand.
pub type ViewRow<'a> = &'a dyn Fn(&str) -> Datum;

/// A consumer of rows that returns whether it wants more. Pass `None` for a stored row that yields no result,
/// so that the query is charged for reading it and can be canceled.
pub type ViewSink<'a> = &'a mut dyn FnMut(Option<ViewRow<'_>>) -> Result<bool, SqlError>;

/// The rows in which a column holds a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenRows {
    None,
    Some,
    All,
}

/// A system view, as one caller sees it.
pub trait SystemView: Debug + Send + Sync {
    fn definition(&self) -> &'static ViewDefinition;

    /// Returns the rows in which a column holds a token.
    fn tokens_in(&self, column: &str) -> TokenRows;

    /// Returns whether the rows can contain unmasked personal data.
    fn reveals_personal(&self) -> bool;

    /// Returns whether the order of the rows could reveal a masked value, so that they must be sorted.
    fn hides_order(&self) -> bool;

    /// Returns the tables that a scan may read.
    fn tables(&self) -> Vec<TableId>;

    /// Passes the rows of all partitions to `sink`.
    ///
    /// # Errors
    ///
    /// Fails if `sink` fails or a row cannot be decoded.
    fn scan(
        &self,
        partitions: &[&ReadSnapshot],
        filter: &ViewFilter<'_>,
        sink: ViewSink<'_>,
    ) -> Result<(), SqlError>;
}
