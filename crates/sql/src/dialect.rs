//! The sqlparser dialect: the generic grammar, with hooks that bound the parser's work.
//!
//! sqlparser backtracks, which takes exponential time on nested input, and its own depth limit covers only
//! some of its recursions. The parser calls the dialect's methods throughout parsing, so enforcing the limits
//! in these hooks covers every SQL construct. When a limit is exceeded, a hook unwinds the stack, because
//! returning an error would only make the parser backtrack.

pub(crate) mod postgres;

use crate::{
    Conventions, ErrorKind, PlanBudget, SqlError,
    budget::interrupt,
    limits::{NESTING_MAX, TEXT_BYTES_MAX},
};
use sqlparser::{
    ast::Expr,
    dialect::{Dialect, GenericDialect},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Token, Tokenizer},
};
use std::{any::TypeId, cell::Cell};
use tollgate_schema::lexer::{self, Kind, Lexer};

/// The approximate parser work between two calls of a hook.
const STEPS_PER_HOOK: usize = 8;

#[derive(Debug)]
pub(crate) struct BoundedDialect {
    budget: PlanBudget,
    is_postgresql: bool,
    /// For each token, how many more times an expression may be parsed from there.
    attempts_left: Vec<Cell<u8>>,
    /// Bounds the backtracking in clauses without expressions.
    hooks_left: Cell<usize>,
    depth: Cell<usize>,
    /// Set while `parse_prefix` hands control back to the parser's own implementation.
    is_delegating: Cell<bool>,
}

impl BoundedDialect {
    /// Creates the dialect for one statement of a script. Longer scripts are allowed less backtracking.
    pub(crate) fn new(
        conventions: Conventions,
        budget: &PlanBudget,
        tokens: usize,
        text_bytes: usize,
    ) -> BoundedDialect {
        let attempts = (4 * TEXT_BYTES_MAX / text_bytes).min(128);
        BoundedDialect {
            budget: budget.clone(),
            is_postgresql: conventions == Conventions::PostgreSql,
            attempts_left: vec![Cell::new(attempts as u8); tokens + 1],
            hooks_left: Cell::new(16 * attempts * (tokens + 1)),
            depth: Cell::new(0),
            is_delegating: Cell::new(false),
        }
    }

    fn count_hook(&self) {
        self.hooks_left.set(self.hooks_left.get().checked_sub(1).unwrap_or_else(|| too_ambiguous()));
        if let Err(error) = self.budget.spend(STEPS_PER_HOOK) {
            interrupt(error);
        }
    }
}

fn too_ambiguous() -> ! {
    let message = "the statement is too complex to parse: check its nested expressions and subqueries for a \
                   syntax error, or nest them less deeply";
    interrupt(SqlError::syntax(message))
}

pub(crate) fn too_deep() -> SqlError {
    let message = format!("the statement is nested too deeply: use at most {NESTING_MAX} levels");
    SqlError::new(ErrorKind::Limit, message)
}

macro_rules! enable {
    ($($feature:ident),* $(,)?) => {
        $(fn $feature(&self) -> bool {
            true
        })*
    };
}

impl Dialect for BoundedDialect {
    fn dialect(&self) -> TypeId {
        self.count_hook();
        TypeId::of::<GenericDialect>()
    }

    fn prec_unknown(&self) -> u8 {
        self.count_hook();
        GenericDialect.prec_unknown()
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        if self.is_postgresql { postgres::precedence(parser).map(Ok) } else { None }
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        if self.is_delegating.take() {
            return None;
        }

        let attempts = &self.attempts_left[parser.index().min(self.attempts_left.len() - 1)];
        attempts.set(attempts.get().checked_sub(1).unwrap_or_else(|| too_ambiguous()));

        let depth = self.depth.replace(self.depth.get() + 1);
        if depth >= NESTING_MAX {
            interrupt(too_deep());
        }

        let expr = if self.is_postgresql
            && let Some(expr) = postgres::prefix(parser)
        {
            expr
        } else {
            self.is_delegating.set(true);
            parser.parse_prefix()
        };
        self.depth.set(depth);

        // If this error were returned, the parser would retry `NOT` or `CASE` as a column name and could
        // misread the statement.
        if matches!(expr, Err(ParserError::RecursionLimitExceeded)) {
            interrupt(too_deep());
        }

        Some(expr)
    }

    fn is_column_alias(&self, keyword: &Keyword, parser: &mut Parser<'_>) -> bool {
        let starts_on_conflict = *keyword == Keyword::ON && parser.peek_keyword(Keyword::CONFLICT);
        !starts_on_conflict && GenericDialect.is_column_alias(keyword, parser)
    }

    fn is_identifier_start(&self, character: char) -> bool {
        GenericDialect.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        GenericDialect.is_identifier_part(character)
    }

    // The features of the generic dialect that the planner either supports or rejects by name.
    enable!(
        allow_extract_custom,
        allow_extract_single_quotes,
        supports_array_typedef_with_brackets,
        supports_bitwise_shift_operators,
        supports_comma_separated_trim,
        supports_connect_by,
        supports_empty_projections,
        supports_extract_comma_syntax,
        supports_filter_during_aggregation,
        supports_from_first_select,
        supports_group_by_with_modifier,
        supports_interpolate,
        supports_interval_options,
        supports_left_associative_joins_without_parens,
        supports_limit_by,
        supports_limit_comma,
        supports_named_fn_args_with_assignment_operator,
        supports_parens_around_table_factor,
        supports_prewhere,
        supports_select_format,
        supports_select_wildcard_except,
        supports_select_wildcard_exclude,
        supports_select_wildcard_ilike,
        supports_select_wildcard_rename,
        supports_select_wildcard_replace,
        supports_settings,
        supports_table_partitions,
        supports_window_clause_named_window_reference,
        supports_window_function_null_treatment_arg,
        supports_with_fill,
    );
}

/// Converts a lexeme that has passed [`lexer::Token::check`] to exactly one sqlparser token.
pub(crate) fn parser_token(lexeme: lexer::Token<'_>) -> Result<Token, String> {
    Ok(match (lexeme.kind, lexeme.text.as_bytes()[0].to_ascii_uppercase()) {
        (Kind::Word, _) => Token::make_word(lexeme.text, None),
        (Kind::QuotedName, quote) => Token::make_word(&lexeme.value(), Some(quote.into())),
        (Kind::Parameter, _) => Token::Placeholder(lexeme.text.to_string()),
        (Kind::String, b'\'' | b'$') => Token::SingleQuotedString(lexeme.value()),
        (Kind::String, b'E') => Token::EscapedStringLiteral(lexeme.value()),
        (Kind::String, b'N') => Token::NationalStringLiteral(lexeme.value()),
        (Kind::String, b'U') => Token::UnicodeStringLiteral(lexeme.value()),
        _ => match Tokenizer::new(&GenericDialect, lexeme.text).tokenize().map(<[_; 1]>::try_from) {
            Ok(Ok([token])) => token,
            _ => return Err(format!("malformed literal {:.40}", lexeme.text)),
        },
    })
}

/// Returns whether a word that sqlparser would read as a keyword is a name in this position. `rest` starts
/// after the word.
pub(crate) fn is_name(word: Keyword, previous: Option<&Token>, rest: &Lexer<'_>) -> bool {
    let follows = |keyword| matches!(previous, Some(Token::Word(previous)) if previous.keyword == keyword);
    let opens_group = || rest.peek().is_some_and(|next| next.is("("));
    let has_count = || rest.peek().is_some_and(|next| matches!(next.kind, Kind::Number | Kind::Parameter));

    match word {
        _ if previous == Some(&Token::Period) => true,
        Keyword::EXISTS | Keyword::TRIM | Keyword::UNNEST => !opens_group(),
        Keyword::TOP => !opens_group() && !has_count(),
        // These belong to Hive's `INSERT INTO LOCAL DIRECTORY` and SQLite's `UPDATE OR REPLACE`.
        Keyword::LOCAL | Keyword::DIRECTORY => follows(Keyword::INTO),
        Keyword::REPLACE => follows(Keyword::UPDATE),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_lexeme_converts_to_one_parser_token() {
        let literals =
            ["1", "1.", ".5", "1.5e-3", "2E4", "7L", "0xff", "x'00'", "N'é'", "U&'\\0041'", "$$ $$"];
        for text in lexer::OPERATORS.into_iter().chain(literals) {
            let lexeme = lexer::Lexer::new(text).next().unwrap();
            assert!(lexeme.text == text && parser_token(lexeme).is_ok(), "{text}");
        }
    }
}
