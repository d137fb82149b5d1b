//! Extension points through which a front end adds virtual tables, functions and types.

use crate::{Column, Datum, Function, ResultSet, SqlError, SqlType, budget::Budget};
use std::{fmt, sync::Arc};

/// A provider of additional tables, functions and types. All names are passed in lowercase.
pub trait Extension: Send + Sync {
    /// Returns the contents of a virtual table. User tables belong to the schema `public` and take precedence
    /// for unqualified names.
    fn table(&self, _schema: Option<&str>, _name: &str) -> Option<Arc<ResultSet>> {
        None
    }

    /// Returns the overloads of a function. The first one that accepts the arguments is called, and all take
    /// precedence over built-in functions.
    ///
    /// An identifier that is not a column, such as `current_user`, is looked up as a function without
    /// arguments.
    fn functions(&self, _name: &str) -> Vec<Function> {
        Vec::new()
    }

    /// Returns the table function with this name and these argument types.
    fn table_function(&self, _name: &str, _arguments: &[SqlType]) -> Option<TableFunction> {
        None
    }

    /// Returns the single-argument function that casts to the named type. It takes precedence over built-in
    /// casts.
    fn cast(&self, _from: SqlType, _to: &str) -> Option<Function> {
        None
    }

    /// Returns the function that converts result columns of this type, if clients cannot receive it.
    fn output(&self, _from: SqlType) -> Option<Function> {
        None
    }
}

/// The lazily produced rows of a table function.
pub type RowIterator = Box<dyn Iterator<Item = Vec<Datum>>>;

type TableCode = dyn Fn(&[Datum], &mut Budget<'_>) -> Result<RowIterator, SqlError> + Send + Sync;

/// A set-returning function.
#[derive(Clone)]
pub struct TableFunction {
    pub name: String,
    pub parameters: Vec<SqlType>,
    pub columns: Vec<Column>,
    pub code: Arc<TableCode>,
    /// Whether `code` is also called with NULL arguments.
    pub takes_nulls: bool,
}

impl TableFunction {
    /// Creates a table function. Arguments are converted to the types in `parameters`. If any argument is
    /// NULL, the function returns no rows.
    pub fn new(
        name: &str,
        parameters: Vec<SqlType>,
        columns: Vec<Column>,
        code: impl Fn(&[Datum]) -> Result<RowIterator, SqlError> + Send + Sync + 'static,
    ) -> TableFunction {
        let code: Arc<TableCode> = Arc::new(move |arguments, _| code(arguments));
        TableFunction { name: name.to_string(), parameters, columns, code, takes_nulls: false }
    }

    /// Calls the function.
    pub fn rows(&self, arguments: &[Datum], budget: &mut Budget<'_>) -> Result<RowIterator, SqlError> {
        if !self.takes_nulls && arguments.iter().any(Datum::is_null) {
            return Ok(Box::new(std::iter::empty()));
        }
        (self.code)(arguments, budget)
    }

    /// Combines two functions into one that returns their rows side by side, padding the shorter result with
    /// NULLs. The parameter lists are concatenated.
    pub fn zip(self, other: TableFunction) -> TableFunction {
        let count = self.parameters.len();
        let widths = [self.columns.len(), other.columns.len()];
        let left = self.clone();
        let right = other.clone();
        let parameters = [self.parameters, other.parameters].concat();
        let columns = [self.columns, other.columns].concat();

        let code: Arc<TableCode> = Arc::new(move |arguments, budget| {
            let mut both = [
                left.rows(&arguments[..count], budget)?.fuse(),
                right.rows(&arguments[count..], budget)?.fuse(),
            ];

            Ok(Box::new(std::iter::from_fn(move || {
                let rows = both.each_mut().map(Iterator::next);
                let has_more = rows.iter().any(Option::is_some);
                let filled = rows
                    .into_iter()
                    .zip(widths)
                    .flat_map(|(row, width)| row.unwrap_or(vec![Datum::Null; width]));
                has_more.then(|| filled.collect())
            })))
        });

        TableFunction { name: self.name, parameters, columns, code, takes_nulls: true }
    }
}

impl fmt::Debug for TableFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
