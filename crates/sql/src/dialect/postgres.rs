//! The parts of PostgreSQL's grammar that differ from the generic one: operator tokens, precedence and prefix
//! operators.

use sqlparser::{
    ast::{Expr, Ident, UnaryOperator},
    keywords::Keyword as K,
    parser::{Parser, ParserError},
    tokenizer::{Token, TokenWithSpan},
};
use tollgate_schema::lexer::{self, Kind, Lexer};

// These precedences fit between sqlparser's: OR 5, AND 10, LIKE 19, IN and BETWEEN 20, `+` 30, `*` 40, `::`
// 50.
const NOT: u8 = 15;
const IS: u8 = 17;
const COMPARISON: u8 = 18;
const OTHER_OPERATOR: u8 = 25;
const EXPONENT: u8 = 42;
const AT_TIME_ZONE: u8 = 44;
const SIGN: u8 = 46;

/// The operators for which sqlparser has a suitable token.
const PARSER_OPERATORS: &str = "+ - * / % ^ < > = <= >= <> != => || ~ ~* !~ !~* ~~ ~~* !~~ !~~*";

/// The longest sequence of characters that is read as one operator.
const OPERATOR_BYTES_MAX: usize = 16;

/// The keywords that an expression follows.
const BEFORE_EXPRESSION: &str = "\
    SELECT WHERE AND OR NOT WHEN THEN ELSE CASE ON BY HAVING LIMIT OFFSET TOP IN LIKE ILIKE \
    TO ESCAPE BETWEEN SYMMETRIC FROM FOR PLACING ZONE DISTINCT ALL VALUES RETURNING FIRST NEXT ROWS \
    RANGE GROUPS INTERVAL WITH BOTH LEADING TRAILING DATE TIMESTAMP";

/// Converts the lexeme that `lexer` just returned. Where PostgreSQL ends the token elsewhere, `lexer` is
/// moved there. Returns `None` for text without effect.
pub(crate) fn decode<'t>(
    mut lexeme: lexer::Token<'t>,
    lexer: &mut Lexer<'t>,
    previous: Option<&Token>,
) -> Result<Option<Token>, String> {
    let rest = &lexer.text()[lexeme.start..];
    let is_name_part = |letter: char| letter.is_alphabetic() || letter == '_';
    match lexeme.kind {
        Kind::Word if lexeme.is("COLLATE") => return skip_collation(lexer).map(|()| None),
        // VoltDB allows these characters in names. Here they start an operator, as in `tags@>'{a}'`.
        Kind::Word if let Some((name, tail)) = lexeme.text.split_once(['#', '@']) => {
            // The tail must not start a string, or other users of the lexer would see different statements.
            if tail.contains(['#', '@', '$'])
                || !tail.is_empty() && rest[lexeme.text.len()..].starts_with('\'')
            {
                return Err(format!("cannot read {:.40}; put spaces around operators", lexeme.text));
            }
            lexeme.text = name;
        }
        Kind::Number
            if lexeme.text.contains(['x', 'L']) || rest[lexeme.text.len()..].starts_with(is_name_part) =>
        {
            return Err(format!("trailing junk after numeric literal {:.40}", lexeme.text));
        }
        Kind::String if rest.starts_with('\'') => return continued_string(lexeme, lexer).map(Some),
        // `?` is both a parameter and a JSON operator.
        Kind::Parameter if !previous.is_some_and(ends_operand) => {}
        Kind::Symbol | Kind::Parameter if let Some(symbol) = leading_operator(rest) => {
            lexeme.text = symbol;
            if !PARSER_OPERATORS.split(' ').any(|known| known == symbol) {
                lexer.seek(lexeme.end());
                return Ok(Some(Token::CustomBinaryOperator(symbol.to_string())));
            }
        }
        _ => {}
    }

    lexer.seek(lexeme.end());
    super::parser_token(lexeme).map(Some)
}

fn is_literal(token: &Token) -> bool {
    matches!(
        token,
        Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::Placeholder(_)
    )
}

fn ends_operand(token: &Token) -> bool {
    match token {
        Token::Word(word) if word.quote_style.is_none() => {
            !BEFORE_EXPRESSION.split(' ').any(|keyword| keyword.eq_ignore_ascii_case(&word.value))
        }
        other => is_literal(other) || matches!(other, Token::Word(_) | Token::RParen | Token::RBracket),
    }
}

fn leading_operator(text: &str) -> Option<&str> {
    let is_part = |offset: &usize| match text.as_bytes()[*offset..] {
        [] | [b'-', b'-', ..] | [b'/', b'*', ..] | [b'#', b'#', ..] => false,
        [b'?', ..] => *offset == 0,
        [byte, ..] => b"+-*/<>=~!@#%^&|".contains(&byte),
    };

    let symbol = &text[..=(0..OPERATOR_BYTES_MAX).take_while(is_part).last()?];
    if symbol.contains(['~', '!', '@', '#', '%', '^', '&', '|', '?']) {
        return Some(symbol);
    }

    // In `a*-b`, the sign belongs to the operand.
    Some(&symbol[..symbol.trim_end_matches(['+', '-']).len().max(1)])
}

/// Joins string literals that are separated only by a line break.
fn continued_string<'t>(mut part: lexer::Token<'t>, lexer: &mut Lexer<'t>) -> Result<Token, String> {
    let mut text = part.value();
    while let Some(next) =
        lexer.peek().filter(|next| next.kind == Kind::String && next.text.starts_with('\''))
    {
        if !lexer.text()[part.end()..next.start].contains(['\n', '\r']) {
            return Err("unexpected second string literal; use || to concatenate strings".to_string());
        }

        part = next;
        text += &part.value();
        lexer.seek(part.end());
    }

    Ok(Token::SingleQuotedString(text))
}

/// Consumes the name after COLLATE, which must select the byte order in which all strings are compared.
fn skip_collation(lexer: &mut Lexer<'_>) -> Result<(), String> {
    let is_qualified = lexer.peek().is_some_and(|schema| schema.value() == "pg_catalog");
    match lexer.nth(if is_qualified { 2 } else { 0 }).map(|name| name.value()).as_deref() {
        Some("default" | "C" | "POSIX" | "ucs_basic" | "C.utf8") => Ok(()),
        name => Err(format!("collation \"{:.60}\" does not exist; use \"C\"", name.unwrap_or_default())),
    }
}

fn keyword(token: &Token) -> K {
    if let Token::Word(word) = token { word.keyword } else { K::NoKeyword }
}

/// Rewrites `ISNULL`, `NOTNULL` and a quantified LIKE at the start of `rest`. Returns the number of tokens
/// that are replaced, and their replacement.
pub(crate) fn rewrite(before: &[TokenWithSpan], rest: &[TokenWithSpan]) -> Option<(usize, Vec<Token>)> {
    let first = &rest.first()?.token;
    let is = |word| crate::script::is_any_keyword(first, &[word]);
    let words = |words: &str| words.split(' ').map(Token::make_keyword).collect();
    let keywords = [0, 1, 2].map(|index| rest.get(index).map_or(K::NoKeyword, |token| keyword(&token.token)));

    // Any word can be an alias or a qualified column.
    if before.last().is_some_and(|last| last.token == Token::Period || keyword(&last.token) == K::AS) {
        return None;
    }

    Some(match keywords {
        _ if is("ISNULL") => (1, words("IS NULL")),
        _ if is("NOTNULL") => (1, words("IS NOT NULL")),
        [K::BETWEEN, K::ASYMMETRIC, _] => (2, words("BETWEEN")),
        [K::LIKE, K::ANY | K::SOME | K::ALL, _] => (1, vec![Token::DoubleTilde]),
        [K::ILIKE, K::ANY | K::SOME | K::ALL, _] => (1, vec![Token::DoubleTildeAsterisk]),
        [K::NOT, K::LIKE, K::ANY | K::SOME | K::ALL] => (2, vec![Token::ExclamationMarkDoubleTilde]),
        [K::NOT, K::ILIKE, K::ANY | K::SOME | K::ALL] => (2, vec![Token::ExclamationMarkDoubleTildeAsterisk]),
        _ => return None,
    })
}

/// Returns the precedence of the next token as an infix operator, if it differs from the generic one.
pub(super) fn precedence(parser: &Parser<'_>) -> Option<u8> {
    let token = |index| &parser.peek_nth_token_ref(index).token;
    Some(match token(0) {
        Token::Eq | Token::Neq | Token::Lt | Token::LtEq | Token::Gt | Token::GtEq => COMPARISON,
        Token::Caret => EXPONENT,
        Token::CustomBinaryOperator(_)
        | Token::StringConcat
        | Token::CaretAt
        | Token::Tilde
        | Token::TildeAsterisk
        | Token::ExclamationMarkTilde
        | Token::ExclamationMarkTildeAsterisk
        | Token::DoubleTilde
        | Token::DoubleTildeAsterisk
        | Token::ExclamationMarkDoubleTilde
        | Token::ExclamationMarkDoubleTildeAsterisk => OTHER_OPERATOR,
        Token::Word(word) => match word.keyword {
            K::AT if keyword(token(1)) == K::TIME => AT_TIME_ZONE,
            // IS [NOT] DISTINCT FROM has been rewritten as an operator whose name is a word.
            K::OPERATOR if *token(1) == Token::LParen => {
                if matches!((token(2), token(3)), (Token::Word(_), Token::RParen)) {
                    IS
                } else {
                    OTHER_OPERATOR
                }
            }
            K::OPERATOR | K::XOR | K::DIV | K::MATCH | K::MEMBER | K::REGEXP | K::RLIKE => 0,
            _ => return None,
        },
        _ => return None,
    })
}

/// Parses the start of an expression, or returns `None` if the generic grammar applies.
///
/// A prefix operator other than a sign becomes `Expr::Prefixed`, and so does the SYMMETRIC of a BETWEEN.
pub(super) fn prefix(parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
    let TokenWithSpan { token, span } = parser.peek_token_ref();
    let next = &parser.peek_nth_token_ref(1).token;
    let has_quoted_alias = matches!(next, Token::Word(alias) if alias.quote_style.is_some());
    let is_call = *next == Token::LParen;

    let (op, precedence) = match (token, keyword(token)) {
        (Token::Minus, _) => (Some(UnaryOperator::Minus), SIGN),
        (Token::Plus, _) => (Some(UnaryOperator::Plus), SIGN),
        (_, K::NOT) => (Some(UnaryOperator::Not), NOT),
        (Token::Tilde | Token::CustomBinaryOperator(_), _) => (None, OTHER_OPERATOR),
        (_, K::SYMMETRIC) => (None, OTHER_OPERATOR - 1),
        (_, K::ROW) if is_call => return Some(row(parser)),
        (_, K::TRIM) if is_call => return Some(trim(parser)),
        // sqlparser would discard the precision.
        (_, K::INTERVAL) if is_call => {
            return Some(parser.expected("a string, or a cast to interval(p)", parser.peek_nth_token(1)));
        }
        // Without a literal after it, the name of a type is the name of a column.
        (_, K::INTERVAL) if !is_literal(next) => {
            return Some(parser.parse_identifier().map(Expr::Identifier));
        }
        (_, K::DATE | K::TIME | K::TIMESTAMP | K::TEXT | K::UUID | K::JSON) if has_quoted_alias => {
            return Some(parser.parse_identifier().map(Expr::Identifier));
        }
        _ => return None,
    };

    let prefix = Ident::with_span(*span, token.to_string().to_ascii_lowercase());
    parser.advance_token();
    Some(parser.parse_subexpr(precedence).map(Box::new).map(|value| match op {
        Some(op) => Expr::UnaryOp { op, expr: value },
        None => Expr::Prefixed { prefix, value },
    }))
}

fn row(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    let values = parser.parse_comma_separated(Parser::parse_expr)?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Tuple(values))
}

/// Parses `TRIM([side] [characters] FROM string)` and `TRIM([side] [FROM] string [, characters])`.
fn trim(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    let trim_where = parser.maybe_parse(|parser| parser.parse_trim_where())?;
    let has_from = parser.parse_keyword(K::FROM);
    let mut expr = Box::new(parser.parse_expr()?);
    let mut trim_what = None;

    if !has_from && parser.parse_keyword(K::FROM) {
        trim_what = Some(expr);
        expr = Box::new(parser.parse_expr()?);
    } else if parser.consume_token(&Token::Comma) {
        trim_what = Some(Box::new(parser.parse_expr()?));
    }

    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Trim { expr, trim_where, trim_what, trim_characters: None })
}

/// Returns the number of tokens in a leading constant or parameter with an optional cast, such as `-1` or
/// `$1::TIMESTAMP WITH TIME ZONE`. Drivers generate long lists of these.
pub(crate) fn constant_length(tokens: &[TokenWithSpan]) -> usize {
    let token = |index: usize| tokens.get(index).map_or(&Token::EOF, |token| &token.token);
    let start = usize::from(*token(0) == Token::Minus);
    let is_constant =
        is_literal(token(start)) || matches!(keyword(token(start)), K::TRUE | K::FALSE | K::NULL);
    let continues_type = |index: &usize| {
        matches!(keyword(token(*index)), K::WITH | K::WITHOUT | K::TIME | K::ZONE | K::PRECISION | K::VARYING)
    };

    match (token(start + 1), token(start + 2)) {
        _ if !is_constant => 0,
        (Token::DoubleColon, Token::Word(_)) => {
            start + 3 + (start + 3..start + 6).take_while(continues_type).count()
        }
        _ => start + 1,
    }
}
