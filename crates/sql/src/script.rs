//! Parses SQL into syntax trees and numbers its parameters. VoltDB syntax that `sqlparser` does not support
//! is first rewritten at the token level.

use crate::{
    Conventions, ErrorKind, PlanBudget, SqlError,
    budget::interruptible,
    dialect::{BoundedDialect, is_name, parser_token, postgres, too_deep},
    error::Result,
    limits::{
        NAME_BYTES_MAX, NESTING_MAX, PARAMETERS_MAX, POSTGRES_PARAMETERS_MAX, STATEMENTS_MAX, TEXT_BYTES_MAX,
        WORDS_MAX,
    },
    query_syntax,
};
use sqlparser::{
    ast,
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Location, Span, Token, TokenWithSpan, Word},
};
use tollgate_schema::{
    ddl::Position,
    lexer::{self, Kind, Lexer},
};

/// Stack space per syntax tree level. Each level corresponds to a word, an operator or a parenthesis. In
/// unoptimized builds, the parser uses several frames of up to 52 KiB per level.
const LEVEL_STACK_BYTES: usize = 128 << 10;

/// One or more parsed queries or DML statements.
#[derive(Debug)]
pub struct Script {
    pub(crate) statements: Vec<Syntax>,
    pub(crate) parameters: usize,
    pub(crate) budget: PlanBudget,
    /// The memory charged to the budget.
    bytes: usize,
    /// An upper bound on the depth of the syntax trees.
    levels: usize,
}

impl Drop for Script {
    fn drop(&mut self) {
        let statements = std::mem::take(&mut self.statements);
        // Dropping needs much smaller frames than parsing.
        with_stack(self.levels / 64, || drop(statements));
        self.budget.release(self.bytes);
    }
}

/// Runs `work` with enough stack for `levels` levels. Untouched stack pages use no memory.
fn with_stack<T>(levels: usize, work: impl FnOnce() -> T) -> T {
    let bytes = (4 + levels) * LEVEL_STACK_BYTES;
    stacker::maybe_grow(bytes, bytes, work)
}

/// One parsed statement, with its parameters normalized to `$n`.
#[derive(Debug)]
pub(crate) struct Syntax {
    pub(crate) tree: ast::Statement,
    /// The WITH clause of a write statement.
    pub(crate) with: Option<ast::With>,
    pub(crate) span: Span,
    /// Whether the statement is an UPSERT. The parser lacks that keyword, so `tree` holds an INSERT.
    pub(crate) is_upsert: bool,
    /// Whether the statement is prefixed with EXPLAIN.
    pub(crate) is_explanation: bool,
    pub(crate) analysis: Option<crate::explain::Analysis>,
}

impl Script {
    /// Parses a script under VoltDB conventions.
    ///
    /// # Errors
    ///
    /// See [`Script::parse_as`].
    pub fn parse(text: &str, budget: &PlanBudget) -> Result<Option<Script>> {
        Script::parse_as(text, Conventions::VoltDb, budget)
    }

    /// Parses semicolon-separated statements whose parameters are either all `?` or all `$n`. `budget` also
    /// covers planning the script later.
    ///
    /// Returns `None` if `text` starts with DDL, which is parsed by [`tollgate_schema::ddl`].
    ///
    /// # Errors
    ///
    /// Fails if `text` is empty, has a syntax error or exceeds a limit.
    pub fn parse_as(text: &str, conventions: Conventions, budget: &PlanBudget) -> Result<Option<Script>> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(SqlError::new(
                ErrorKind::Limit,
                format!("the SQL text is longer than {TEXT_BYTES_MAX} bytes"),
            ));
        }

        if Lexer::new(text).find(|token| !token.is(";")).is_some_and(|first| first.starts_ddl()) {
            // Reserve memory for the DDL syntax tree, which the caller builds next. Its nodes are small, so
            // the estimate is based on the token count.
            budget.hold(Lexer::new(text).count() * 2 * size_of::<TokenWithSpan>())?;
            return Ok(None);
        }

        let bytes = syntax_bytes(text);
        let mut script =
            Script { statements: Vec::new(), parameters: 0, budget: budget.clone(), bytes, levels: 0 };
        budget.hold(bytes)?;

        let mut tokens = tokenize(text, conventions)?;
        script.parameters = number_parameters(&mut tokens, conventions)?;
        for tokens in
            tokens.split(|token| token.token == Token::SemiColon).filter(|tokens| !tokens.is_empty())
        {
            if script.statements.len() == STATEMENTS_MAX {
                return Err(SqlError::new(
                    ErrorKind::Limit,
                    format!("too many statements (limit {STATEMENTS_MAX})"),
                ));
            }

            let levels = count_levels(tokens, conventions)?;
            script.levels = script.levels.max(levels);
            script.statements.push(with_stack(levels, || syntax(tokens, conventions, text.len(), budget))?);
        }

        if script.statements.is_empty() {
            return Err(SqlError::syntax("the SQL text contains no statement"));
        }

        Ok(Some(script))
    }

    /// Runs `work`, which may recurse over the syntax trees, with enough stack.
    pub(crate) fn with_stack<T>(&self, work: impl FnOnce() -> T) -> T {
        with_stack(self.levels, work)
    }

    /// Returns the total number of parameters in the script.
    pub fn parameters(&self) -> usize {
        self.parameters
    }
}

/// Returns the first token of a statement, or the keyword that follows its WITH clause.
pub fn main_keyword(statement: &str) -> Option<lexer::Token<'_>> {
    let mut tokens = Lexer::new(statement);
    let first = tokens.next()?;
    if !first.is("WITH") {
        return Some(first);
    }

    let mut depth = 0_isize;
    let mut follows_group = false;
    for token in tokens {
        if follows_group && token.is_any(&["SELECT", "INSERT", "UPDATE", "DELETE"]) {
            return Some(token);
        }
        depth += isize::from(token.is("(")) - isize::from(token.is(")"));
        follows_group = depth == 0 && token.is(")");
    }

    Some(first)
}

/// Returns whether every statement in `text` is a query, based on its [`main_keyword`].
pub fn only_reads(text: &str) -> bool {
    let is_query =
        |first: lexer::Token<'_>| first.is_any(&["(", "SELECT", "WITH", "VALUES", "TABLE", "EXPLAIN"]);
    text.len() > TEXT_BYTES_MAX
        || lexer::statements(text).all(|range| main_keyword(&text[range]).is_none_or(is_query))
}

/// Estimates the memory for the tokens and syntax trees of `text` before they are allocated.
fn syntax_bytes(text: &str) -> usize {
    const QUERY_BYTES: usize = size_of::<ast::Query>() + size_of::<ast::SetExpr>() + size_of::<ast::Select>();

    let mut bytes = 4 * text.len();
    let mut parentheses = 0;
    for token in Lexer::new(text) {
        bytes += 2 * size_of::<TokenWithSpan>()
            + match token.text {
                "," | ")" | ";" => 0,
                "(" => 2 * size_of::<ast::Expr>(),
                // Each pair of parentheses around a query is another query.
                _ if token.is_any(&["SELECT", "VALUES", "WITH", "TABLE", "FROM"]) => {
                    (1 + parentheses) * QUERY_BYTES
                }
                _ if matches!(token.kind, Kind::Word | Kind::QuotedName) => size_of::<ast::TableFactor>(),
                _ => size_of::<ast::Expr>(),
            };
        parentheses = if token.is("(") { NESTING_MAX.min(parentheses + 1) } else { 0 };
    }

    bytes
}

/// Converts the lexer's tokens for the parser.
fn tokenize(text: &str, conventions: Conventions) -> Result<Vec<TokenWithSpan>> {
    let mut tokens = Vec::new();
    let mut is_first = true;
    let mut lexer = Lexer::new(text);
    while let Some(lexeme) = lexer.next() {
        lexeme.check::<SqlError>()?;

        let Position { line, column } = lexeme.at;
        let start = Location::new(line.into(), column.into());
        let span = Span::new(start, start);
        if is_first && lexeme.starts_ddl() {
            return Err(
                SqlError::syntax("DDL cannot be combined with other statements in one request").at(span)
            );
        }
        is_first = lexeme.is(";");

        let previous = tokens.last().map(|last: &TokenWithSpan| &last.token);
        let token = match conventions {
            Conventions::VoltDb => parser_token(lexeme).map(Some),
            Conventions::PostgreSql => postgres::decode(lexeme, &mut lexer, previous),
        };
        let Some(mut token) = token.map_err(|message| SqlError::syntax(message).at(span))? else { continue };

        if let Token::Word(word) = &mut token {
            check_name(&word.value, span)?;
            if is_name(word.keyword, previous, &lexer) {
                word.keyword = Keyword::NoKeyword;
            }
        }
        tokens.push(TokenWithSpan { token, span });
    }

    Ok(tokens)
}

pub(crate) fn check_name(name: &str, span: Span) -> Result<()> {
    if name.len() > NAME_BYTES_MAX {
        let message = format!("the identifier {name:.40}… is too long: use at most {NAME_BYTES_MAX} bytes");
        return Err(SqlError::new(ErrorKind::Limit, message).at(span));
    }
    Ok(())
}

/// Returns an upper bound on the depth of a statement's syntax tree, and enforces the limits on it.
fn count_levels(tokens: &[TokenWithSpan], conventions: Conventions) -> Result<usize> {
    let mut words = 0;
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut constant_end = 0;

    for (index, TokenWithSpan { token, span }) in tokens.iter().enumerate() {
        // A constant at the start of a list item is a leaf of the tree, however long the list is.
        if conventions == Conventions::PostgreSql && matches!(token, Token::LParen | Token::Comma) {
            constant_end = index + 1 + postgres::constant_length(&tokens[index + 1..]);
        }

        match token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => words += usize::from(index >= constant_end && is_counted(token)),
        }

        deepest = deepest.max(depth);
        if depth > NESTING_MAX {
            return Err(too_deep().at(*span));
        }
        if words > WORDS_MAX {
            let message = format!("the statement has more than {WORDS_MAX} words and operators");
            return Err(SqlError::new(ErrorKind::Limit, message).at(*span));
        }
    }

    // Count each level of parentheses twice, because a parenthesized query uses the most stack frames.
    Ok(words + 2 * deepest)
}

/// Rewrites each `?` as `$n` and returns the number of parameters.
fn number_parameters(tokens: &mut [TokenWithSpan], conventions: Conventions) -> Result<usize> {
    let limit = if conventions == Conventions::VoltDb { PARAMETERS_MAX } else { POSTGRES_PARAMETERS_MAX };
    let mut marks = 0;
    let mut highest = 0;
    for TokenWithSpan { token, span } in tokens {
        let Token::Placeholder(name) = token else { continue };
        match name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok()) {
            Some(number) if number > 0 && marks == 0 => highest = highest.max(number),
            None if name == "?" && highest == 0 => {
                marks += 1;
                *name = format!("${marks}");
            }
            _ => {
                return Err(SqlError::syntax(format!(
                    "invalid parameter {name}; use either ? or $1, $2, … throughout"
                ))
                .at(*span));
            }
        }

        if marks.max(highest) > limit {
            return Err(
                SqlError::new(ErrorKind::Limit, format!("too many parameters (limit {limit})")).at(*span)
            );
        }
    }

    Ok(marks.max(highest))
}

/// Parses one statement. `tokens` must not be empty.
fn syntax(
    tokens: &[TokenWithSpan],
    conventions: Conventions,
    text_bytes: usize,
    budget: &PlanBudget,
) -> Result<Syntax> {
    let is_explanation = tokens.len() > 1 && is_any_keyword(&tokens[0].token, &["EXPLAIN"]);
    let (analysis, tokens) =
        if is_explanation { query_syntax::explain_options(&tokens[1..])? } else { (None, tokens) };
    let mut tokens = rewrite(conventions, &wrap_leading_subqueries(&query_syntax::rewrite(tokens)));
    let TokenWithSpan { token: first, span } = &mut tokens[0];
    let span = *span;
    let is_upsert = is_any_keyword(first, &["UPSERT"]);
    let verbs = ["SELECT", "WITH", "VALUES", "INSERT", "UPDATE", "DELETE", "TRUNCATE", "CALL"];

    if is_upsert {
        *first = Token::make_keyword("INSERT");
    } else if is_any_keyword(first, &["DO"]) {
        return Err(SqlError::coded("0A000", "DO is not supported; use CREATE PROCEDURE and CALL").at(span));
    } else if *first != Token::LParen && !is_any_keyword(first, &verbs) {
        let message = "expected SELECT, INSERT, UPSERT, UPDATE, DELETE, TRUNCATE, EXPLAIN or DDL";
        return Err(SqlError::syntax(message).at(span));
    }

    let alias = take_insert_alias(&mut tokens);
    let dialect = BoundedDialect::new(conventions, budget, tokens.len(), text_bytes);
    let mut parser =
        Parser::new(&dialect).with_recursion_limit(NESTING_MAX).with_tokens_with_locations(tokens);
    let tree = interruptible(|| parser.parse_statement())?.map_err(parse_error)?;
    let (with, mut tree) = split_write(tree);
    if let ast::Statement::Insert(insert) = &mut tree {
        insert.table_alias = alias.map(|alias| ast::TableAliasWithoutColumns { explicit: true, alias });
    }

    let next = parser.peek_token();
    if next.token != Token::EOF {
        return Err(SqlError::syntax(format!("unexpected {}", next.token)).at(next.span));
    }

    Ok(Syntax { tree, with, span, is_upsert, is_explanation, analysis })
}

/// Separates a write statement from its WITH clause. The parser represents both together as a query.
fn split_write(tree: ast::Statement) -> (Option<ast::With>, ast::Statement) {
    use ast::SetExpr::{Delete, Insert, Update};

    let ast::Statement::Query(query) = tree else { return (None, tree) };
    // `main_keyword` does not recognize a write after the nonstandard `WITH … FROM table`.
    let is_standard =
        query.with.as_ref().is_some_and(|with| with.cte_tables.iter().all(|cte| cte.from.is_none()));
    match *query.body {
        Insert(write) | Update(write) | Delete(write) if is_standard => (query.with, write),
        _ => (None, ast::Statement::Query(query)),
    }
}

/// Removes and returns the alias in `INSERT INTO table AS alias`, which the generic grammar lacks.
fn take_insert_alias(tokens: &mut Vec<TokenWithSpan>) -> Option<ast::Ident> {
    let is_insert = |pair: &[TokenWithSpan]| {
        is_any_keyword(&pair[0].token, &["INSERT"]) && is_any_keyword(&pair[1].token, &["INTO"])
    };
    let start = tokens.windows(2).position(is_insert)?;
    let index = start + if tokens.get(start + 3)?.token == Token::Period { 5 } else { 3 };
    let [keyword, TokenWithSpan { token: Token::Word(word), span }] = tokens.get(index..index + 2)? else {
        return None;
    };
    if !is_any_keyword(&keyword.token, &["AS"]) {
        return None;
    }

    let alias = word.clone().into_ident(*span);
    tokens.drain(index..index + 2);
    Some(alias)
}

/// Wraps a subquery at the start of an IN list in a CASE expression. The parser would otherwise treat `IN
/// ((SELECT …), 2)` as a malformed subquery.
fn wrap_leading_subqueries(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    let token = |index: usize| tokens.get(index).map_or(&Token::EOF, |token| &token.token);
    let mut open = Vec::new();
    let mut enclosed = vec![false; tokens.len()];
    for index in 0..tokens.len() {
        if *token(index) == Token::LParen {
            open.push(index);
        } else if *token(index) == Token::RParen
            && let Some(first @ 2..) = open.pop()
            && is_any_keyword(token(first - 2), &["IN"])
            && *token(first - 1) == Token::LParen
            && is_any_keyword(token(first + 1), &["SELECT", "WITH"])
            && *token(index + 1) != Token::RParen
            && !is_any_keyword(
                token(index + 1),
                &["UNION", "INTERSECT", "EXCEPT", "ORDER", "LIMIT", "OFFSET", "FETCH"],
            )
        {
            enclosed[first] = true;
            enclosed[index] = true;
        }
    }

    let mut output = Vec::with_capacity(tokens.len());
    for (token, is_enclosed) in tokens.iter().zip(enclosed) {
        let word = |word| TokenWithSpan { token: Token::make_keyword(word), span: token.span };
        match (is_enclosed, &token.token) {
            (false, _) => output.push(token.clone()),
            (true, Token::LParen) => {
                output.extend([word("CASE"), word("WHEN"), word("TRUE"), word("THEN"), token.clone()])
            }
            (true, _) => output.extend([token.clone(), word("END")]),
        }
    }

    output
}

/// Rewrites `IN ?`, `IS DISTINCT FROM`, `STARTS WITH`, `VARCHAR(n BYTES)`, `NOT MIGRATING`, `TOP ?` and
/// `VALUES ?, ?` into syntax that the parser handles.
fn rewrite(conventions: Conventions, mut rest: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    let mut rewritten = Vec::with_capacity(rest.len());
    while let Some(first) = rest.first() {
        let token = |index: usize| rest.get(index).map_or(&Token::EOF, |token| &token.token);
        let is = |index: usize, word: &str| is_any_keyword(token(index), &[word]);
        let is_parameter = |index: usize| matches!(token(index), Token::Placeholder(_));
        let quantified = |op: Token, quantifier: &str, index: usize| {
            let quantifier = Token::make_keyword(quantifier);
            (index + 1, vec![op, quantifier, Token::LParen, token(index).clone(), Token::RParen])
        };
        let operator = |name| {
            vec![Token::make_keyword("OPERATOR"), Token::LParen, Token::make_word(name, None), Token::RParen]
        };

        let (consumed, replacement) = match token(0) {
            _ if conventions == Conventions::PostgreSql
                && let Some(found) = postgres::rewrite(&rewritten, rest) =>
            {
                found
            }
            _ if is(0, "NOT") && is(1, "IN") && is_parameter(2) => quantified(Token::Neq, "ALL", 2),
            _ if is(0, "IN") && is_parameter(1) => quantified(Token::Eq, "ANY", 1),
            // The parser gives these too low a precedence and would include a following AND or OR in the
            // right operand.
            _ if is(0, "IS") && is(1, "DISTINCT") && is(2, "FROM") => (3, operator("distinct")),
            _ if is(0, "IS") && is(1, "NOT") && is(2, "DISTINCT") && is(3, "FROM") => {
                (4, operator("identical"))
            }
            // Tollgate does not implement VoltDB's row migration.
            _ if conventions == Conventions::VoltDb && is(0, "NOT") && is(1, "MIGRATING") => {
                (2, vec![Token::make_keyword("TRUE")])
            }
            _ if is(0, "VALUES") && is_parameter(1) => {
                let mut values = vec![first.token.clone(), Token::LParen];
                values.extend(rest[1..].iter().map(|token| token.token.clone()));
                values.push(Token::RParen);
                (rest.len(), values)
            }
            _ if is(0, "TOP") && is_parameter(1) => {
                (2, vec![first.token.clone(), Token::LParen, token(1).clone(), Token::RParen])
            }
            _ if is(0, "STARTS") && is(1, "WITH") => (2, vec![Token::CaretAt]),
            Token::Number(..)
                if is(1, "BYTES") && *token(2) == Token::RParen && ends_in_varchar(&rewritten) =>
            {
                (2, vec![first.token.clone(), Token::make_keyword("OCTETS")])
            }
            _ => (1, vec![first.token.clone()]),
        };

        rewritten.extend(replacement.into_iter().map(|token| TokenWithSpan { token, span: first.span }));
        rest = &rest[consumed..];
    }

    rewritten
}

fn ends_in_varchar(tokens: &[TokenWithSpan]) -> bool {
    let [.., name, open] = tokens else { return false };
    is_any_keyword(&name.token, &["VARCHAR", "CHAR", "CHARACTER", "VARYING"]) && open.token == Token::LParen
}

/// Converts a parser error, extracting the position from the end of its message.
fn parse_error(error: ParserError) -> SqlError {
    let (ParserError::TokenizerError(message) | ParserError::ParserError(message)) = error else {
        return too_deep();
    };

    let location = message.rsplit_once(" at Line: ").and_then(|(text, location)| {
        let (line, column) = location.split_once(", Column: ")?;
        Some((text, Some(Position { line: line.parse().ok()?, column: column.parse().ok()? })))
    });
    let (text, position) = location.unwrap_or((&message, None));

    let mut characters = text.chars();
    let message: String =
        characters.next().into_iter().flat_map(char::to_lowercase).chain(characters).collect();

    SqlError { position, ..SqlError::syntax(message) }
}

pub(crate) fn is_any_keyword(token: &Token, words: &[&str]) -> bool {
    let Token::Word(Word { value, quote_style: None, .. }) = token else { return false };
    words.iter().any(|word| value.eq_ignore_ascii_case(word))
}

/// Returns whether the token can add a level to the syntax tree.
fn is_counted(token: &Token) -> bool {
    match token {
        Token::Comma
        | Token::LParen
        | Token::RParen
        | Token::Number(..)
        | Token::SingleQuotedString(_)
        | Token::HexStringLiteral(_)
        | Token::Placeholder(_) => false,
        word => !is_any_keyword(word, &["NULL", "NOW", "CURRENT_TIMESTAMP", "DEFAULT"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_postgresql(text: &str) -> Result<usize> {
        Ok(Script::parse_as(text, Conventions::PostgreSql, &PlanBudget::default())?.unwrap().parameters())
    }

    #[test]
    fn postgresql_limits_allow_multi_row_inserts() {
        let rows = vec!["(?::TIMESTAMP WITH TIME ZONE, -1, TRUE)"; WORDS_MAX].join(",");
        assert_eq!(parse_postgresql(&format!("INSERT INTO t VALUES {rows}")), Ok(WORDS_MAX));
        assert_eq!(parse_postgresql("SELECT $65535"), Ok(65_535));

        for text in ["SELECT $65536".to_string(), format!("SELECT (1{})", "::int".repeat(WORDS_MAX))] {
            assert_eq!(parse_postgresql(&text).unwrap_err().kind, ErrorKind::Limit);
        }
    }

    #[test]
    fn question_mark_is_an_operator_only_after_an_operand() {
        assert_eq!(
            parse_postgresql("SELECT ?||'a', j ? 'a', j ?| ? FROM t WHERE a=? AND ?<b LIMIT ?"),
            Ok(5)
        );
    }

    #[test]
    fn operators_cannot_hide_a_statement_from_the_lexer() {
        for text in [r"SELECT a#e'\''; DELETE FROM t --'", "SELECT 1 +### 2; DELETE FROM t --###"] {
            let script = Script::parse_as(text, Conventions::PostgreSql, &PlanBudget::default());
            assert!(only_reads(text), "{text}");
            assert!(!script.is_ok_and(|script| script.unwrap().statements.len() > 1), "{text}");
        }
    }

    #[test]
    fn only_reads_checks_every_statement() {
        assert!(only_reads(
            "SELECT 1; (SELECT 2); WITH t AS (SELECT 3) SELECT * FROM t; EXPLAIN DELETE FROM t;"
        ));
        assert!(!only_reads("WITH a (b) AS (SELECT (1)) DELETE FROM t"));
        assert!(!only_reads("SELECT 1; DELETE FROM t") && !only_reads("CREATE TABLE t (a INTEGER)"));
    }
}
