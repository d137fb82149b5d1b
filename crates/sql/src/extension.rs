//! What a front end adds to the dialect: tables that it computes, functions, names of types. It never knows
//! which front end that is.

use crate::{Column, Datum, Function, ResultSet, SqlError, SqlType};
use std::{fmt, sync::Arc};

/// Tables, functions and types of a front end. Every name comes in lower case.
pub trait Extension: Send + Sync {
    /// The table of that name, with its rows. Without a schema, the user's own tables come first. The user's
    /// tables are in the schema `public`.
    fn table(&self, _schema: Option<&str>, _name: &str) -> Option<Arc<ResultSet>> {
        None
    }

    /// The functions of that name; the first one that takes the arguments is called. They come before the
    /// built-in ones. A word such as `current_user` that is no column is a function without arguments.
    fn functions(&self, _name: &str) -> Vec<Function> {
        Vec::new()
    }

    /// The function of that name that stands in FROM, for arguments of these types.
    fn table_function(&self, _name: &str, _arguments: &[SqlType]) -> Option<TableFunction> {
        None
    }

    /// The function of one argument that a cast to the type of that name is. It comes before the built-in
    /// types.
    fn cast(&self, _from: SqlType, _to: &str) -> Option<Function> {
        None
    }

    /// Returns the function that converts result columns of this type, if clients cannot receive it.
    fn output(&self, _from: SqlType) -> Option<Function> {
        None
    }
}

/// The rows of a table function, made one by one.
pub type RowIterator = Box<dyn Iterator<Item = Vec<Datum>>>;

type TableCode = dyn Fn(&[Datum]) -> Result<RowIterator, SqlError> + Send + Sync;

/// A function that gives rows.
#[derive(Clone)]
pub struct TableFunction {
    pub(crate) name: String,
    pub(crate) parameters: Vec<SqlType>,
    pub(crate) columns: Vec<Column>,
    pub(crate) code: Arc<TableCode>,
}

impl TableFunction {
    /// The arguments are converted to the `parameters`. If one of them is NULL, there are no rows.
    pub fn new(
        name: &str,
        parameters: Vec<SqlType>,
        columns: Vec<Column>,
        code: impl Fn(&[Datum]) -> Result<RowIterator, SqlError> + Send + Sync + 'static,
    ) -> TableFunction {
        TableFunction { name: name.to_string(), parameters, columns, code: Arc::new(code) }
    }

    /// The rows of both side by side, with NULLs where one has ended. It takes the arguments of both.
    pub(crate) fn beside(self, other: TableFunction) -> TableFunction {
        let (count, widths) = (self.parameters.len(), [self.columns.len(), other.columns.len()]);
        let (left, right) = (self.code, other.code);
        let (parameters, columns) =
            ([self.parameters, other.parameters].concat(), [self.columns, other.columns].concat());
        TableFunction::new(&self.name, parameters, columns, move |arguments| {
            let mut both = [left(&arguments[..count])?.fuse(), right(&arguments[count..])?.fuse()];
            Ok(Box::new(std::iter::from_fn(move || {
                let rows = both.each_mut().map(Iterator::next);
                let has_more = rows.iter().any(Option::is_some);
                let filled = rows
                    .into_iter()
                    .zip(widths)
                    .flat_map(|(row, width)| row.unwrap_or(vec![Datum::Null; width]));
                has_more.then(|| filled.collect())
            })))
        })
    }
}

impl fmt::Debug for TableFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
