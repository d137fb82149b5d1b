//! How large a text and its plan may be. Each limit is kept where what exceeds it comes in.

/// A text is at most this long.
pub const TEXT_BYTES_MAX: usize = 1 << 20;

/// Statements in one text.
pub const STATEMENTS_MAX: usize = 1_000;

/// Parameters of one text: as many as VoltDB takes.
pub const PARAMETERS_MAX: usize = 1_025;

/// Words and operators in one statement, values and punctuation not counted. The parser makes a tree of
/// `a OR b OR …` that is as deep as the chain is long, and dropping a tree takes stack.
pub(crate) const WORDS_MAX: usize = 3_000;

/// The parser nests parentheses and the like at most this deep.
pub(crate) const NESTING_MAX: usize = 60;

/// Expressions, queries and joins stand in each other at most this deep: planning and running them recurses.
pub(crate) const DEPTH_MAX: usize = 90;

/// Expressions and columns in one statement's plan. Views, WITH and some operators repeat what they are
/// given, so a short text could have a huge plan.
pub(crate) const PLAN_SIZE_MAX: usize = 600_000;

/// The length of an identifier. The planner copies a name for each column that carries it.
pub(crate) const NAME_BYTES_MAX: usize = 256;

/// Columns of one SELECT or VALUES: four times the widest table.
pub(crate) const COLUMNS_MAX: usize = 4_096;

/// The work of parsing and planning under one budget: a few seconds at most.
pub(crate) const PLAN_STEPS_MAX: usize = 400_000_000;

/// The estimated size of the syntax trees and plans under one budget.
pub(crate) const PLAN_BYTES_MAX: usize = 512 << 20;

/// The size of one array, about two million numbers. An operation on a single value is not interruptible.
pub const ARRAY_BYTES_MAX: usize = 64 << 20;

/// Tables and queries in one statement's plan.
pub(crate) const RELATIONS_MAX: usize = 1_000;

/// Joins, window functions and changes of set operation in one statement's plan: each makes it deeper.
pub(crate) const JOINS_MAX: usize = 100;

/// A recursive query takes at most so many rounds.
pub(crate) const ROUNDS_MAX: usize = 100_000;

/// Rows that the statements of one transaction change: other calls wait meanwhile, a tenth of a second for
/// plain tables, three for those with indexes and views.
pub const CHANGED_ROWS_MAX: usize = 100_000;

/// Those rows as they were and as they will be, in all partitions together: they are held in memory, and go
/// into one record of the log.
pub const CHANGED_BYTES_MAX: usize = 32 << 20;
