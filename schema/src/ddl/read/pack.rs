//! Parses `CREATE PACK`, which embeds the files of a rule pack as string literals.

use super::super::{
    Result,
    statement::{CreatePack, Name, Statement},
    tokens::Tokens,
};

/// Parses `name FILE 'assess.toml' AS '…' [FILE …]` after `CREATE PACK`.
pub(super) fn create_pack(tokens: &mut Tokens<'_>) -> Result<Statement> {
    let name = tokens.name_as_written("a pack name")?;
    let mut files = Vec::new();
    while tokens.accept("FILE") {
        let at = tokens.at();
        let file = text(tokens, "a quoted file name")?;
        tokens.expect("AS")?;
        files.push((Name { text: file, at }, text(tokens, "the quoted file contents")?));
    }

    if files.is_empty() {
        return Err(tokens.expected("FILE"));
    }

    Ok(Statement::CreatePack(CreatePack { name, files }))
}

fn text(tokens: &mut Tokens<'_>, expected: &str) -> Result<String> {
    let Some(text) = tokens.peek().plain_string() else { return Err(tokens.expected(expected)) };
    tokens.take();
    Ok(text)
}
