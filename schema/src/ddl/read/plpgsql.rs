//! Parses the parameter list and the quoted body of a PL/pgSQL procedure.

use super::super::{DdlError, DdlErrorKind, Position, Result, tokens::Tokens};
use crate::{
    lexer::Kind,
    plpgsql::{Fragment, Origin, ParameterDecl, ParameterMode, Plpgsql},
};

/// The maximum number of parameters, the same as in PostgreSQL.
const PARAMETERS_MAX: usize = 100;

/// Parses a parameter list, if there is one. The result has no body yet.
pub(super) fn signature(tokens: &mut Tokens<'_>) -> Result<Option<Plpgsql>> {
    let start = tokens.start_byte();
    let mut parameters = Vec::<ParameterDecl>::new();
    if !tokens.accept("(") {
        return Ok(None);
    }

    while !tokens.accept(")") {
        if !parameters.is_empty() && !tokens.accept(",") {
            return Err(tokens.expected("`,` or `)`"));
        }

        let at = tokens.at();
        let parameter = parameter(tokens, parameters.len() + 1)?;
        let problem = if parameters.len() == PARAMETERS_MAX {
            format!("exceeds the limit of {PARAMETERS_MAX} parameters")
        } else if parameters.iter().any(|other| other.name == parameter.name) {
            "is declared more than once".to_string()
        } else if parameter.mode == ParameterMode::Out && parameter.default.is_some() {
            "cannot have a default; declare it INOUT".to_string()
        } else if parameter.mode != ParameterMode::Out
            && parameter.default.is_none()
            && parameters.iter().any(|other| other.default.is_some())
        {
            "needs a default, because an earlier parameter has one".to_string()
        } else {
            parameters.push(parameter);
            continue;
        };
        return Err(DdlError::at(at, format!("parameter {} {problem}", parameter.name)));
    }

    let origin = if tokens.is_live { Origin::Request } else { Origin::Catalog };
    let body = Fragment { text: String::new(), at: tokens.at() };
    Ok(Some(Plpgsql { parameter_list: tokens.text_from(start).to_string(), parameters, body, origin }))
}

fn parameter(tokens: &mut Tokens<'_>, number: usize) -> Result<ParameterDecl> {
    if tokens.is_next("VARIADIC") {
        return Err(DdlErrorKind::Unsupported.at(tokens.at(), "VARIADIC is not supported; pass an array"));
    }

    let leading_mode = mode(tokens);
    let second = tokens.peek_second();
    let is_named =
        second.is_name() && !second.is_any(&["PRECISION", "VARYING", "WITH", "WITHOUT", "DEFAULT"]);
    let name = if is_named { parameter_name(tokens)? } else { format!("${number}") };
    let mode = leading_mode.or_else(|| mode(tokens)).unwrap_or(ParameterMode::In);

    let type_name = fragment(tokens, "a type", &["=", "DEFAULT"])?;
    let has_default = tokens.accept("DEFAULT") || tokens.accept("=");
    let default = if has_default { Some(fragment(tokens, "a default value", &[])?) } else { None };

    Ok(ParameterDecl { name, mode, type_name, default })
}

pub(super) fn parameter_name(tokens: &mut Tokens<'_>) -> Result<String> {
    let is_quoted = tokens.peek().kind == Kind::QuotedName;
    let name = tokens.name_as_written("a parameter name")?.text;
    Ok(if is_quoted { name } else { name.to_ascii_lowercase() })
}

fn mode(tokens: &mut Tokens<'_>) -> Option<ParameterMode> {
    match (tokens.accept("IN"), tokens.accept("OUT")) {
        (true, true) => Some(ParameterMode::InOut),
        (true, false) => Some(ParameterMode::In),
        (false, true) => Some(ParameterMode::Out),
        (false, false) => tokens.accept("INOUT").then_some(ParameterMode::InOut),
    }
}

/// Reads up to the end of the parameter, or up to one of `ends`.
fn fragment(tokens: &mut Tokens<'_>, description: &str, ends: &[&str]) -> Result<Fragment> {
    let start = tokens.start_byte();
    let at = tokens.at();
    let mut depth = 0;
    loop {
        match tokens.peek().text {
            "" | ";" => break,
            "(" | "[" => depth += 1,
            ")" | "]" if depth > 0 => depth -= 1,
            "," | ")" if depth == 0 => break,
            _ if depth == 0 && tokens.peek().is_any(ends) => break,
            _ => {}
        }
        tokens.take();
    }

    if tokens.start_byte() == start {
        return Err(tokens.expected(description));
    }

    Ok(Fragment { text: tokens.text_from(start).to_string(), at })
}

/// Reads the quoted body into `procedure`, and returns it with its quotes.
pub(super) fn body(tokens: &mut Tokens<'_>, procedure: &mut Plpgsql) -> Result<String> {
    let start = tokens.start_byte();
    let at = tokens.at();
    let Some(text) = tokens.peek().plain_string() else {
        return Err(tokens.expected("a PL/pgSQL body in dollar quotes, as in $$ BEGIN … END $$"));
    };

    tokens.take();
    let quoted = tokens.text_from(start);
    let tag = quoted.strip_prefix('$').and_then(|rest| rest.chars().position(|letter| letter == '$'));
    let column = at.column + tag.map_or(1, |length| length as u32 + 2);
    procedure.body = Fragment { text, at: Position { column, ..at } };
    Ok(quoted.to_string())
}

/// Parses the name after `LANGUAGE`.
pub(super) fn language(tokens: &mut Tokens<'_>) -> Result<()> {
    if tokens.accept_any(&["PLPGSQL", "'plpgsql'"]) {
        return Ok(());
    }
    let message = format!("language {} is not supported; use LANGUAGE plpgsql", tokens.found());
    Err(DdlErrorKind::Unsupported.at(tokens.at(), message))
}
