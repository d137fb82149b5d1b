//! Size limits for SQL scripts, plans and transactions.

/// Maximum length of a script.
pub const TEXT_BYTES_MAX: usize = 1 << 20;

/// Maximum number of statements in a script.
pub const STATEMENTS_MAX: usize = 1_000;

/// Maximum number of parameters in a script, the same as in VoltDB.
pub const PARAMETERS_MAX: usize = 1_025;

/// Maximum number of parameters under PostgreSQL conventions, the same as in its wire protocol.
pub const POSTGRES_PARAMETERS_MAX: usize = 65_535;

/// Maximum number of words and operators in a statement, excluding literals and punctuation. A chain such as
/// `a OR b OR …` parses into a tree of the same depth, and dropping that tree uses stack space.
pub const WORDS_MAX: usize = 3_000;

/// Maximum nesting depth in the parser.
pub const NESTING_MAX: usize = 60;

/// Maximum nesting depth of expressions, queries and joins, which are planned and executed recursively.
pub const DEPTH_MAX: usize = 90;

/// Maximum number of expressions and columns in a plan. Views, WITH and some operators duplicate their input,
/// so a short statement can expand into a huge plan.
pub const PLAN_SIZE_MAX: usize = 600_000;

/// Maximum length of an identifier. The planner copies names for each column.
pub const NAME_BYTES_MAX: usize = 256;

/// Maximum number of columns in a SELECT or VALUES, four times the limit for a table.
pub const COLUMNS_MAX: usize = 4_096;

/// Maximum parsing and planning work per budget, equivalent to a few seconds.
pub(crate) const PLAN_STEPS_MAX: usize = 400_000_000;

/// Maximum estimated size of the syntax trees and plans per budget.
pub(crate) const PLAN_BYTES_MAX: usize = 512 << 20;

/// Maximum size of an array, about two million numbers. Operations on a single value cannot be interrupted.
pub const ARRAY_BYTES_MAX: usize = 64 << 20;

/// Maximum number of tables and subqueries in a plan.
pub const RELATIONS_MAX: usize = 1_000;

/// Maximum number of joins, window functions and switches between set operators in a plan. Each adds a level
/// to the plan tree.
pub const JOINS_MAX: usize = 100;

/// Maximum number of iterations of a recursive query.
pub const ROUNDS_MAX: usize = 100_000;

/// Maximum number of rows that one transaction may change. At this limit, other calls are blocked for about
/// 0.1 s with plain tables and 0.3 s with indexes and views.
pub const CHANGED_ROWS_MAX: usize = 100_000;

/// Maximum total size of the old and new versions of the changed rows, across all partitions. They are held
/// in memory and written to a single log record.
pub const CHANGED_BYTES_MAX: usize = 32 << 20;

/// Maximum total size of the rows that the statements of a read-write transaction return. It is below the
/// response size limits of all ports, so that the result of a committed transaction can be sent.
pub const RETURNED_BYTES_MAX: usize = 40 << 20;
