//! A recursive descent parser for CEL expressions and message templates. Source length and nesting depth are
//! limited, so it is safe for untrusted input.

use crate::{
    error::ExpressionError,
    lexer::{Lexer, Token},
    syntax::{DEPTH_MAX, Name, Operator, Span, Syntax, SyntaxKind},
};

/// The maximum length of an expression or template.
pub(crate) const TEXT_BYTES_MAX: usize = 16 << 10;

/// A piece of a template: literal text or an expression in braces.
#[derive(Debug)]
pub(crate) enum Piece<'t> {
    Text(String),
    Expression(Syntax<'t>),
}

struct Parser<'t> {
    tokens: Lexer<'t>,
    token: Token<'t>,
    span: Span,
    /// The current nesting depth.
    depth: u16,
    /// The end offset of the previous token.
    end: u32,
}

/// Parses all of `text` as one expression.
pub(crate) fn parse(text: &str) -> Result<Syntax<'_>, ExpressionError> {
    check_length(text)?;
    let mut parser = Parser::new(text, 0)?;
    let syntax = parser.expression()?;
    match parser.token {
        Token::End => Ok(syntax),
        _ => Err(parser.unexpected("the end of the expression")),
    }
}

/// Parses a string with expressions in braces. `{{` and `}}` are literal braces.
pub(crate) fn parse_template(text: &str) -> Result<Vec<Piece<'_>>, ExpressionError> {
    check_length(text)?;

    let mut pieces = Vec::new();
    let mut plain = String::new();
    let mut rest = text;
    while let Some(offset) = rest.find(['{', '}']) {
        let start = text.len() - rest.len() + offset;
        plain.push_str(&rest[..offset]);
        let brace = &rest[offset..offset + 1];
        if rest[offset + 1..].starts_with(brace) {
            plain.push_str(brace);
            rest = &rest[offset + 2..];
            continue;
        }

        if brace == "}" {
            return Err(ExpressionError::new(start, "unmatched closing brace; use }} for a literal brace"));
        }
        if !plain.is_empty() {
            pieces.push(Piece::Text(std::mem::take(&mut plain)));
        }

        let end = end_of_braces(text, start)?;
        let mut parser = Parser::new(&text[..end], start + 1)?;
        pieces.push(Piece::Expression(parser.expression()?));
        if parser.token != Token::End {
            return Err(parser.unexpected("a closing brace"));
        }

        rest = &text[end + 1..];
    }

    plain.push_str(rest);
    if !plain.is_empty() {
        pieces.push(Piece::Text(plain));
    }

    Ok(pieces)
}

fn check_length(text: &str) -> Result<(), ExpressionError> {
    if text.len() <= TEXT_BYTES_MAX {
        return Ok(());
    }
    let message = format!("expression is {} bytes long; the limit is {TEXT_BYTES_MAX}", text.len());
    Err(ExpressionError::new(0, message))
}

/// Returns the offset of the brace that closes the one at `opening`, skipping string literals.
fn end_of_braces(text: &str, opening: usize) -> Result<usize, ExpressionError> {
    let mut rest = opening + 1;
    loop {
        let Some(offset) = text[rest..].find(['}', '"', '\'']) else {
            let message = "unclosed brace; use {{ for a literal brace";
            return Err(ExpressionError::new(opening, message));
        };

        if text.as_bytes()[rest + offset] == b'}' {
            return Ok(rest + offset);
        }

        // Include the `r` prefix so that the lexer does not treat backslashes as escapes.
        let quote = rest + offset;
        let start = if text[..quote].ends_with(['r', 'R']) { quote - 1 } else { quote };
        rest = Lexer::new(text, start).read()?.1.end as usize;
    }
}

impl<'t> Parser<'t> {
    fn new(text: &'t str, offset: usize) -> Result<Parser<'t>, ExpressionError> {
        let mut tokens = Lexer::new(text, offset);
        let (token, span) = tokens.read()?;
        Ok(Parser { tokens, token, span, depth: 0, end: span.start })
    }

    fn advance(&mut self) -> Result<(Token<'t>, Span), ExpressionError> {
        let (token, span) = self.tokens.read()?;
        self.end = self.span.end;
        Ok((std::mem::replace(&mut self.token, token), std::mem::replace(&mut self.span, span)))
    }

    fn take(&mut self, symbol: &str) -> Result<bool, ExpressionError> {
        let is_match = matches!(self.token, Token::Symbol(found) if found == symbol);
        if is_match {
            self.advance()?;
        }
        Ok(is_match)
    }

    fn expect(&mut self, symbol: &str, expected: &str) -> Result<(), ExpressionError> {
        if self.take(symbol)? { Ok(()) } else { Err(self.unexpected(expected)) }
    }

    fn unexpected(&self, expected: &str) -> ExpressionError {
        let hint = match self.token {
            Token::Symbol("=") => "; use == to compare",
            Token::Symbol("&") => "; use && to combine conditions",
            Token::Symbol("|") => "; use || to combine conditions",
            Token::Name("and" | "AND") => "; use && instead",
            Token::Name("or" | "OR") => "; use || instead",
            _ => "",
        };

        let message = match self.token {
            Token::End => format!("unexpected end of input: expected {expected}"),
            _ => format!("expected {expected}, found `{}`{hint}", self.span.slice(self.tokens.text)),
        };
        ExpressionError::new(self.span.start as usize, message)
    }

    /// Returns the span from `start` to the end of the last consumed token.
    fn span_from(&self, start: u32) -> Span {
        Span { start, end: self.end }
    }

    /// Parses a full expression, starting with the lowest-precedence operator, `?:`.
    fn expression(&mut self) -> Result<Syntax<'t>, ExpressionError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            let message = format!(
                "expression is nested more than {DEPTH_MAX} levels deep; split it into [let] definitions"
            );
            return Err(ExpressionError::new(self.span.start as usize, message));
        }

        let condition = self.logical_or()?;
        let syntax = if self.take("?")? {
            let if_true = self.logical_or()?;
            self.expect(":", "`:` followed by the else branch")?;
            let if_false = self.expression()?;
            let span = condition.span.to(if_false.span);
            Syntax::new(span, SyntaxKind::Conditional(Box::new([condition, if_true, if_false])))?
        } else {
            condition
        };

        self.depth -= 1;
        Ok(syntax)
    }

    fn logical_or(&mut self) -> Result<Syntax<'t>, ExpressionError> {
        let first = self.logical_and()?;
        if self.token != Token::Symbol("||") {
            return Ok(first);
        }

        let mut parts = vec![first];
        while self.take("||")? {
            parts.push(self.logical_and()?);
        }

        Syntax::new(self.span_from(parts[0].span.start), SyntaxKind::Or(parts))
    }

    fn logical_and(&mut self) -> Result<Syntax<'t>, ExpressionError> {
        let first = self.operation(1)?;
        if self.token != Token::Symbol("&&") {
            return Ok(first);
        }

        let mut parts = vec![first];
        while self.take("&&")? {
            parts.push(self.operation(1)?);
        }

        Syntax::new(self.span_from(parts[0].span.start), SyntaxKind::And(parts))
    }

    /// Parses comparison and arithmetic operators that bind at least as tightly as `precedence`.
    fn operation(&mut self, precedence: u8) -> Result<Syntax<'t>, ExpressionError> {
        let mut left = self.unary()?;
        while let Some(operator) = self.operator().filter(|found| found.precedence() >= precedence) {
            self.advance()?;
            let right = self.operation(operator.precedence() + 1)?;
            let span = left.span.to(right.span);
            left = Syntax::new(span, SyntaxKind::Operation(operator, Box::new([left, right])))?;
        }

        Ok(left)
    }

    fn operator(&self) -> Option<Operator> {
        Some(match self.token {
            Token::Symbol("==") => Operator::Equal,
            Token::Symbol("!=") => Operator::NotEqual,
            Token::Symbol("<") => Operator::Less,
            Token::Symbol("<=") => Operator::LessOrEqual,
            Token::Symbol(">") => Operator::Greater,
            Token::Symbol(">=") => Operator::GreaterOrEqual,
            Token::Name("in") => Operator::In,
            Token::Symbol("+") => Operator::Add,
            Token::Symbol("-") => Operator::Subtract,
            Token::Symbol("*") => Operator::Multiply,
            Token::Symbol("/") => Operator::Divide,
            Token::Symbol("%") => Operator::Remainder,
            _ => return None,
        })
    }

    fn unary(&mut self) -> Result<Syntax<'t>, ExpressionError> {
        let start = self.span.start;
        let symbol = self.token.clone();
        if symbol != Token::Symbol("!") && symbol != Token::Symbol("-") {
            return self.member();
        }

        self.advance()?;
        // The smallest integer has no positive counterpart.
        if symbol == Token::Symbol("-")
            && let Token::Integer(magnitude) = self.token
            && magnitude == i64::MIN.unsigned_abs()
        {
            self.advance()?;
            return Syntax::new(self.span_from(start), SyntaxKind::Integer(i64::MIN));
        }

        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(ExpressionError::new(start as usize, "too many consecutive unary operators"));
        }

        let operand = Box::new(self.unary()?);
        self.depth -= 1;
        let kind = if symbol == Token::Symbol("!") {
            SyntaxKind::Not(operand)
        } else {
            SyntaxKind::Negative(operand)
        };

        Syntax::new(self.span_from(start), kind)
    }

    fn member(&mut self) -> Result<Syntax<'t>, ExpressionError> {
        let start = self.span.start;
        let mut syntax = self.primary()?;
        loop {
            if self.take(".")? {
                let name = self.name("a name after the dot")?;
                let kind = match self.arguments()? {
                    Some(arguments) => {
                        SyntaxKind::Call { target: Some(Box::new(syntax)), function: name, arguments }
                    }
                    None => SyntaxKind::Member(Box::new(syntax), name),
                };
                syntax = Syntax::new(self.span_from(start), kind)?;
            } else if self.token == Token::Symbol("[") {
                let message =
                    "indexing is not supported; use .last().column to read the newest row of a history";
                return Err(ExpressionError::new(self.span.start as usize, message));
            } else {
                return Ok(syntax);
            }
        }
    }

    fn name(&mut self, expected: &str) -> Result<Name<'t>, ExpressionError> {
        match self.token {
            Token::Name(text) => Ok(Name { text, span: self.advance()?.1 }),
            _ => Err(self.unexpected(expected)),
        }
    }

    /// Parses a parenthesized argument list, if one follows.
    fn arguments(&mut self) -> Result<Option<Vec<Syntax<'t>>>, ExpressionError> {
        if self.take("(")? { self.list(")").map(Some) } else { Ok(None) }
    }

    fn list(&mut self, closing: &str) -> Result<Vec<Syntax<'t>>, ExpressionError> {
        let mut items = Vec::new();
        while !self.take(closing)? {
            if !items.is_empty() {
                self.expect(",", &format!("`,` or `{closing}`"))?;
                // List literals allow a trailing comma.
                if closing == "]" && self.take(closing)? {
                    break;
                }
            }
            items.push(self.expression()?);
        }

        Ok(items)
    }

    fn primary(&mut self) -> Result<Syntax<'t>, ExpressionError> {
        if matches!(self.token, Token::End)
            || matches!(self.token, Token::Symbol(symbol) if symbol != "(" && symbol != "[")
        {
            return Err(self.unexpected("a value"));
        }

        let (token, span) = self.advance()?;
        let kind = match token {
            Token::Symbol("(") => {
                let mut inner = self.expression()?;
                self.expect(")", "a closing parenthesis")?;
                inner.span = self.span_from(span.start);
                return Ok(inner);
            }
            Token::Symbol(_) => SyntaxKind::List(self.list("]")?),
            Token::Name("true") => SyntaxKind::Bool(true),
            Token::Name("false") => SyntaxKind::Bool(false),
            Token::Name("null") => SyntaxKind::Null,
            Token::Name(text) => match self.arguments()? {
                Some(arguments) => {
                    SyntaxKind::Call { target: None, function: Name { text, span }, arguments }
                }
                None => SyntaxKind::Name(text),
            },
            Token::Integer(magnitude) => match i64::try_from(magnitude) {
                Ok(number) => SyntaxKind::Integer(number),
                Err(_) => {
                    let message = format!("{magnitude} is too large for an integer");
                    return Err(ExpressionError::new(span.start as usize, message));
                }
            },
            Token::Number(text) => SyntaxKind::Number(text),
            Token::Text(text) => SyntaxKind::Text(text),
            Token::Binary(bytes) => SyntaxKind::Binary(bytes),
            Token::End => return Err(self.unexpected("a value")),
        };

        Syntax::new(self.span_from(span.start), kind)
    }
}
