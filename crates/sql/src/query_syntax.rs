//! Query syntax that `sqlparser` lacks. Its tokens are rewritten into syntax that the parser accepts.

use crate::{SqlError, error::Result, explain::Analysis, plan::Exclusion, script::is_any_keyword};
use sqlparser::{
    ast,
    keywords::Keyword,
    tokenizer::{Token, TokenWithSpan},
};

/// The function that represents GROUPING SETS. ROLLUP and CUBE are also parsed as functions.
pub(crate) const GROUPING_SETS: &str = "grouping sets";

/// The function that represents the DISTINCT of GROUP BY, as the first item of that clause.
pub(crate) const DISTINCT_SETS: &str = "distinct sets";

/// The options of a frame's EXCLUDE clause. The index of the option is appended to the name of the window
/// that the specification refers to, after a NUL.
const EXCLUSIONS: [(&str, Exclusion); 4] = [
    ("NO OTHERS", Exclusion::NoOthers),
    ("CURRENT ROW", Exclusion::CurrentRow),
    ("GROUP", Exclusion::Group),
    ("TIES", Exclusion::Ties),
];

/// Returns the name of the window that `spec` refers to, and its EXCLUDE option.
pub(crate) fn window_options(spec: &ast::WindowSpec) -> (Option<&str>, Exclusion) {
    let name = spec.window_name.as_ref().map_or("", |name| &name.value);
    let (name, index) = name.split_once('\0').unwrap_or((name, ""));
    let option = index.parse().ok().and_then(|index: usize| EXCLUSIONS.get(index));
    (Some(name).filter(|name| !name.is_empty()), option.map_or(Exclusion::NoOthers, |option| option.1))
}

/// Returns whether `tokens` start with the space-separated keywords and punctuation. `|` separates
/// alternatives.
fn starts_with(tokens: &[TokenWithSpan], pattern: &str) -> bool {
    let mut tokens = tokens.iter();
    pattern.split(' ').all(|words| {
        tokens.next().is_some_and(|token| {
            words.split('|').any(|word| match &token.token {
                Token::LParen => word == "(",
                Token::RParen => word == ")",
                Token::Comma => word == ",",
                token => is_any_keyword(token, &[word]),
            })
        })
    })
}

/// Rewrites grouping sets, EXCLUDE, `TABLE name` and other forms that have an equivalent.
pub(crate) fn rewrite(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    use Token::{Comma, LParen, RParen};

    let mut output = Vec::<TokenWithSpan>::with_capacity(tokens.len());
    let mut offset = 0;

    // Indexes in `output` of the open parentheses, and of the one that was closed last.
    let mut open = Vec::new();
    let mut closed = 0_usize;
    while let Some(first) = tokens.get(offset) {
        let word = Token::make_keyword;
        let span = first.span;
        let is = |pattern: &str| starts_with(&tokens[offset..], pattern);
        let follows = |pattern| offset > 0 && starts_with(&tokens[offset - 1..], pattern);
        let keyword = if let Token::Word(word) = &first.token { word.keyword } else { Keyword::NoKeyword };

        let (consumed, replacement) = match keyword {
            _ if first.token == LParen
                && tokens.get(offset + 1).is_some_and(|next| next.token == RParen)
                && follows("BY|DISTINCT|(|,") =>
            {
                (2, vec![word("ROLLUP"), LParen, RParen])
            }
            Keyword::GROUPING if is("GROUPING SETS (") => (2, vec![word(GROUPING_SETS)]),
            Keyword::DISTINCT if follows("BY") => (1, vec![word(DISTINCT_SETS), LParen, RParen, Comma]),
            Keyword::TABLE if offset == 0 || follows("(|)|UNION|INTERSECT|EXCEPT|ALL") => {
                (1, vec![word("SELECT"), Token::Mul, word("FROM")])
            }
            Keyword::FROM if starts_with(&tokens[offset.saturating_sub(3)..], "EXISTS ( SELECT FROM") => {
                (1, vec![word("NULL"), word("FROM")])
            }
            // A function is always lateral. With the keyword, the parser rejects WITH ORDINALITY.
            Keyword::LATERAL
                if follows("FROM|JOIN|,")
                    && !is("LATERAL (")
                    && starts_with(tokens.get(offset + 2..).unwrap_or_default(), "(") =>
            {
                (1, Vec::new())
            }
            // Materialization affects the result only of a volatile CTE, which is always materialized.
            Keyword::MATERIALIZED if follows("AS MATERIALIZED (") => (1, Vec::new()),
            Keyword::NOT if follows("AS NOT MATERIALIZED (") => (2, Vec::new()),
            Keyword::ROW | Keyword::ROWS
                if follows(") ROW|ROWS ONLY")
                    && let Some(fetch) = closed.checked_sub(2)
                    && starts_with(&output[fetch..], "FETCH FIRST|NEXT (") =>
            {
                output.splice(fetch..closed, [TokenWithSpan { token: word("LIMIT"), span }]);
                (2, Vec::new())
            }
            Keyword::EXCLUDE
                if follows("PRECEDING|FOLLOWING|ROW")
                    && let Some(index) =
                        EXCLUSIONS.iter().position(|(words, _)| is(&format!("EXCLUDE {words} )")))
                    && let Some(&start) = open.last() =>
            {
                add_exclusion(&mut output, start + 1, index);
                (1 + EXCLUSIONS[index].0.split(' ').count(), Vec::new())
            }
            _ => {
                match first.token {
                    LParen => open.push(output.len()),
                    RParen => closed = open.pop().unwrap_or(0),
                    _ => {}
                }
                (1, vec![first.token.clone()])
            }
        };

        output.extend(replacement.into_iter().map(|token| TokenWithSpan { token, span }));
        offset += consumed;
    }

    output
}

/// Records an EXCLUDE option in the window specification that begins at `start`.
fn add_exclusion(tokens: &mut Vec<TokenWithSpan>, start: usize, index: usize) {
    let suffix = format!("\0{index}");
    let span = tokens[start].span;
    match &mut tokens[start].token {
        Token::Word(name) if name.keyword == Keyword::NoKeyword => name.value.push_str(&suffix),
        _ => tokens.insert(start, TokenWithSpan { token: Token::make_keyword(&suffix), span }),
    }
}

/// Parses the options that follow EXPLAIN. Returns them with the tokens of the explained statement.
pub(crate) fn explain_options(mut tokens: &[TokenWithSpan]) -> Result<(Option<Analysis>, &[TokenWithSpan])> {
    let mut analyzes = false;
    let mut analysis = Analysis { has_timing: true, has_summary: true };
    if starts_with(tokens, "(") && !starts_with(tokens, "( (|SELECT|WITH|VALUES|TABLE") {
        let end = tokens.iter().position(|token| token.token == Token::RParen).unwrap_or(tokens.len());
        for option in tokens[1..end].split(|token| token.token == Token::Comma) {
            let words: Vec<_> =
                option.iter().take(3).map(|word| word.token.to_string().to_uppercase()).collect();
            let text = words.join(" ").replace('\'', "");
            let (name, value) = text.split_once(' ').unwrap_or((&text, "ON"));
            let flag = match value {
                "ON" | "TRUE" | "1" => Some(true),
                "OFF" | "FALSE" | "0" => Some(false),
                _ => None,
            };

            match (name, flag) {
                ("ANALYZE" | "ANALYSE", Some(flag)) => analyzes = flag,
                ("TIMING", Some(flag)) => analysis.has_timing = flag,
                ("SUMMARY", Some(flag)) => analysis.has_summary = flag,
                // Plans have no estimates, buffers or further details to show.
                ("COSTS" | "VERBOSE" | "BUFFERS" | "SETTINGS" | "WAL", Some(_)) => {}
                ("FORMAT", _) if value == "TEXT" => {}
                ("FORMAT", _) => return Err(SqlError::unsupported("an EXPLAIN format other than TEXT")),
                _ => return Err(SqlError::syntax(format!("invalid EXPLAIN option {text:.40}"))),
            }
        }

        tokens = tokens.get(end + 1..).unwrap_or_default();
    } else {
        analyzes = starts_with(tokens, "ANALYZE|ANALYSE");
        if analyzes {
            tokens = &tokens[1..];
        }
        if starts_with(tokens, "VERBOSE") {
            tokens = &tokens[1..];
        }
    }

    if tokens.is_empty() {
        return Err(SqlError::syntax("expected a statement after EXPLAIN"));
    }

    Ok((analyzes.then_some(analysis), tokens))
}
