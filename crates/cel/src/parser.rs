//! Reads expressions by CEL's grammar. Knows no names and no types; whatever the text, it ends in a tree of
//! limited depth or in an error.

use crate::{
    error::ExpressionError,
    lexer::{Lexer, Token},
    syntax::{DEPTH_MAX, Name, Operator, Span, Syntax, SyntaxKind},
};

/// The longest text of an expression or a template.
pub(crate) const TEXT_BYTES_MAX: usize = 16 << 10;

/// A piece of a template: its text as it is, or an expression in braces.
#[derive(Debug)]
pub(crate) enum Piece<'t> {
    Text(String),
    Expression(Syntax<'t>),
}

struct Parser<'t> {
    tokens: Lexer<'t>,
    token: Token<'t>,
    span: Span,
    /// How many expressions the present one stands in.
    depth: u16,
    /// Where the last token before the present one ended.
    end: u32,
}

/// The whole text as one expression.
pub(crate) fn parse(text: &str) -> Result<Syntax<'_>, ExpressionError> {
    check_length(text)?;
    let mut parser = Parser::new(text, 0)?;
    let syntax = parser.expression()?;
    match parser.token {
        Token::End => Ok(syntax),
        _ => Err(parser.unexpected("the expression should end here")),
    }
}

/// A text with expressions in braces; `{{` and `}}` stand for the braces themselves.
pub(crate) fn parse_template(text: &str) -> Result<Vec<Piece<'_>>, ExpressionError> {
    check_length(text)?;
    let mut pieces = Vec::new();
    let mut plain = String::new();
    let mut rest = text;
    while let Some(place) = rest.find(['{', '}']) {
        let at = text.len() - rest.len() + place;
        plain.push_str(&rest[..place]);
        let brace = &rest[place..place + 1];
        if rest[place + 1..].starts_with(brace) {
            plain.push_str(brace);
            rest = &rest[place + 2..];
            continue;
        }
        if brace == "}" {
            return Err(ExpressionError::new(at, "this brace closes nothing; write }} for the brace itself"));
        }
        if !plain.is_empty() {
            pieces.push(Piece::Text(std::mem::take(&mut plain)));
        }
        let end = end_of_braces(text, at)?;
        let mut parser = Parser::new(&text[..end], at + 1)?;
        pieces.push(Piece::Expression(parser.expression()?));
        if parser.token != Token::End {
            return Err(parser.unexpected("a closing brace should stand here"));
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
    let message = format!("the text has {} bytes; {TEXT_BYTES_MAX} are allowed", text.len());
    Err(ExpressionError::new(0, message))
}

/// Where the brace at that byte is closed; braces in quotes are none.
fn end_of_braces(text: &str, at: usize) -> Result<usize, ExpressionError> {
    let mut rest = at + 1;
    loop {
        let Some(place) = text[rest..].find(['}', '"', '\'']) else {
            let message = "this brace is not closed; write {{ for the brace itself";
            return Err(ExpressionError::new(at, message));
        };
        if text.as_bytes()[rest + place] == b'}' {
            return Ok(rest + place);
        }
        // A raw text's backslashes escape nothing.
        let quote = rest + place;
        let start = if text[..quote].ends_with(['r', 'R']) { quote - 1 } else { quote };
        rest = Lexer::new(text, start).read()?.1.end as usize;
    }
}

impl<'t> Parser<'t> {
    fn new(text: &'t str, at: usize) -> Result<Parser<'t>, ExpressionError> {
        let mut tokens = Lexer::new(text, at);
        let (token, span) = tokens.read()?;
        Ok(Parser { tokens, token, span, depth: 0, end: span.start })
    }

    fn advance(&mut self) -> Result<(Token<'t>, Span), ExpressionError> {
        let (token, span) = self.tokens.read()?;
        self.end = self.span.end;
        Ok((std::mem::replace(&mut self.token, token), std::mem::replace(&mut self.span, span)))
    }

    fn take(&mut self, sign: &str) -> Result<bool, ExpressionError> {
        let is_it = matches!(self.token, Token::Sign(found) if found == sign);
        if is_it {
            self.advance()?;
        }
        Ok(is_it)
    }

    fn expect(&mut self, sign: &str, what: &str) -> Result<(), ExpressionError> {
        if self.take(sign)? { Ok(()) } else { Err(self.unexpected(what)) }
    }

    fn unexpected(&self, expected: &str) -> ExpressionError {
        let hint = match self.token {
            Token::Sign("=") => "; to compare, write ==",
            Token::Sign("&") => "; to join conditions, write &&",
            Token::Sign("|") => "; to join conditions, write ||",
            Token::Name("and" | "AND") => "; write && for and",
            Token::Name("or" | "OR") => "; write || for or",
            _ => "",
        };
        let message = match self.token {
            Token::End => format!("the text ends too early: {expected}"),
            _ => format!("`{}` stands here, but {expected}{hint}", self.span.of(self.tokens.text)),
        };
        ExpressionError::new(self.span.start as usize, message)
    }

    /// From the start to the last token that was read.
    fn since(&self, start: u32) -> Span {
        Span { start, end: self.end }
    }

    /// `condition ? this : that`, or what binds tighter.
    fn expression(&mut self) -> Result<Syntax<'t>, ExpressionError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            let message = format!("the expression is nested more than {DEPTH_MAX} deep; split it by [let]");
            return Err(ExpressionError::new(self.span.start as usize, message));
        }
        let condition = self.either()?;
        let syntax = if self.take("?")? {
            let this = self.either()?;
            self.expect(":", "a choice goes on with `:` and what counts otherwise")?;
            let that = self.expression()?;
            let span = condition.span.to(that.span);
            Syntax::new(span, SyntaxKind::Choice(Box::new([condition, this, that])))?
        } else {
            condition
        };
        self.depth -= 1;
        Ok(syntax)
    }

    fn either(&mut self) -> Result<Syntax<'t>, ExpressionError> {
        let first = self.both()?;
        if self.token != Token::Sign("||") {
            return Ok(first);
        }
        let mut parts = vec![first];
        while self.take("||")? {
            parts.push(self.both()?);
        }
        Syntax::new(self.since(parts[0].span.start), SyntaxKind::Either(parts))
    }

    fn both(&mut self) -> Result<Syntax<'t>, ExpressionError> {
        let first = self.operation(1)?;
        if self.token != Token::Sign("&&") {
            return Ok(first);
        }
        let mut parts = vec![first];
        while self.take("&&")? {
            parts.push(self.operation(1)?);
        }
        Syntax::new(self.since(parts[0].span.start), SyntaxKind::Both(parts))
    }

    /// Comparisons, sums and products, of at least that precedence.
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
            Token::Sign("==") => Operator::Equal,
            Token::Sign("!=") => Operator::NotEqual,
            Token::Sign("<") => Operator::Less,
            Token::Sign("<=") => Operator::LessOrEqual,
            Token::Sign(">") => Operator::Greater,
            Token::Sign(">=") => Operator::GreaterOrEqual,
            Token::Name("in") => Operator::In,
            Token::Sign("+") => Operator::Add,
            Token::Sign("-") => Operator::Subtract,
            Token::Sign("*") => Operator::Multiply,
            Token::Sign("/") => Operator::Divide,
            Token::Sign("%") => Operator::Remainder,
            _ => return None,
        })
    }

    fn unary(&mut self) -> Result<Syntax<'t>, ExpressionError> {
        let (start, sign) = (self.span.start, self.token.clone());
        if sign != Token::Sign("!") && sign != Token::Sign("-") {
            return self.member();
        }
        self.advance()?;
        // The smallest integer has no positive counterpart.
        if sign == Token::Sign("-")
            && let Token::Integer(magnitude) = self.token
            && magnitude == i64::MIN.unsigned_abs()
        {
            self.advance()?;
            return Syntax::new(self.since(start), SyntaxKind::Integer(i64::MIN));
        }
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(ExpressionError::new(start as usize, "there are too many signs in a row"));
        }
        let of = Box::new(self.unary()?);
        self.depth -= 1;
        let form = if sign == Token::Sign("!") { SyntaxKind::Not(of) } else { SyntaxKind::Negative(of) };
        Syntax::new(self.since(start), form)
    }

    fn member(&mut self) -> Result<Syntax<'t>, ExpressionError> {
        let start = self.span.start;
        let mut syntax = self.primary()?;
        loop {
            if self.take(".")? {
                let name = self.name("a name follows a dot")?;
                let form = match self.arguments()? {
                    Some(arguments) => {
                        SyntaxKind::Call { target: Some(Box::new(syntax)), function: name, arguments }
                    }
                    None => SyntaxKind::Member(Box::new(syntax), name),
                };
                syntax = Syntax::new(self.since(start), form)?;
            } else if self.token == Token::Sign("[") {
                let message = "nothing has places here; of a history, .last().column is the newest row's";
                return Err(ExpressionError::new(self.span.start as usize, message));
            } else {
                return Ok(syntax);
            }
        }
    }

    fn name(&mut self, what: &str) -> Result<Name<'t>, ExpressionError> {
        match self.token {
            Token::Name(text) => Ok(Name { text, span: self.advance()?.1 }),
            _ => Err(self.unexpected(what)),
        }
    }

    /// What stands in parentheses, if they follow.
    fn arguments(&mut self) -> Result<Option<Vec<Syntax<'t>>>, ExpressionError> {
        if !self.take("(")? { Ok(None) } else { self.list(")").map(Some) }
    }

    fn list(&mut self, closing: &str) -> Result<Vec<Syntax<'t>>, ExpressionError> {
        let mut items = Vec::new();
        while !self.take(closing)? {
            if !items.is_empty() {
                self.expect(",", &format!("`,` or `{closing}` should"))?;
                // A comma may stand behind the last one.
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
            || matches!(self.token, Token::Sign(sign) if sign != "(" && sign != "[")
        {
            return Err(self.unexpected("a value should"));
        }
        let (token, span) = self.advance()?;
        let form = match token {
            Token::Sign("(") => {
                let mut inner = self.expression()?;
                self.expect(")", "the parenthesis should be closed")?;
                inner.span = self.since(span.start);
                return Ok(inner);
            }
            Token::Sign(_) => SyntaxKind::List(self.list("]")?),
            Token::Name("true") => SyntaxKind::Truth(true),
            Token::Name("false") => SyntaxKind::Truth(false),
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
            Token::End => return Err(self.unexpected("a value should")),
        };
        Syntax::new(self.since(span.start), form)
    }
}
