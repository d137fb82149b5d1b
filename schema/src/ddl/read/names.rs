//! Parsers for the name lists that several statements share.

use super::super::{Result, statement::Name, tokens::Tokens};

/// Parses the role list of an ALLOW clause.
pub(super) fn roles(tokens: &mut Tokens<'_>) -> Result<Vec<String>> {
    let mut roles = vec![tokens.name_as_written("a role name")?.text];
    while tokens.accept(",") {
        roles.push(tokens.name_as_written("a role name")?.text);
    }
    Ok(roles)
}

pub(super) fn column_names(tokens: &mut Tokens<'_>) -> Result<Vec<Name>> {
    tokens.parenthesized_list(|tokens| tokens.name("a column name"))
}
