//! Parses the statement forms that exist only in PostgreSQL's dialect: `IF [NOT] EXISTS`, `OR REPLACE VIEW`,
//! and lists of actions or of objects to drop.

use super::{
    super::{
        DdlErrorKind, Result,
        statement::{
            AlterTable, Drop, DropKind, KeyKind, Name, ObjectKind, Precondition, Statement, TableChange,
        },
        tokens::Tokens,
    },
    alter, index, postgres_types, table, view,
};

/// Words that follow CREATE in unsupported statements, with the remedy.
const UNSUPPORTED: [(&[&str], &str); 5] = [
    (&["TEMP", "TEMPORARY", "UNLOGGED", "GLOBAL", "LOCAL"], "create an ordinary table or view"),
    (&["MATERIALIZED"], "use CREATE VIEW, which keeps aggregates over one table up to date"),
    (&["SCHEMA", "DATABASE"], "all tables are in the schema public"),
    (&["SEQUENCE"], "generate identifiers in the client"),
    (&["TYPE", "DOMAIN"], "use a built-in type with a CHECK constraint"),
];

/// Parses one statement and expands it into simple ones. Returns `None`, without consuming anything, if its
/// form is common to both dialects.
pub(super) fn statements(tokens: &mut Tokens<'_>) -> Result<Option<Vec<Statement>>> {
    for (words, remedy) in UNSUPPORTED {
        if let Some(word) = words.iter().find(|word| tokens.is_next(&format!("CREATE {word}"))) {
            return Err(DdlErrorKind::Unsupported
                .at(tokens.at(), format!("CREATE {word} is not supported; {remedy}")));
        }
    }

    for kind in [DropKind::Table, DropKind::View, DropKind::Index] {
        if tokens.accept(&format!("DROP {}", kind.word())) {
            return drop_list(tokens, kind).map(Some);
        }
    }

    if tokens.accept("ALTER TABLE") {
        return alter_table(tokens).map(Some);
    }

    let unique = tokens.accept("CREATE UNIQUE INDEX").then_some(KeyKind::Unique);
    let statement = if unique.is_some() || tokens.accept("CREATE INDEX") {
        // Every index is built without blocking writes.
        tokens.accept("CONCURRENTLY");
        let precondition = precondition(tokens, ObjectKind::Index, false)?;
        index::create_index(tokens, unique)?.only_if(precondition)
    } else if tokens.accept("CREATE TABLE IF NOT EXISTS") {
        let precondition =
            Precondition { kind: ObjectKind::Relation, name: peek_name(tokens)?, must_exist: false };
        table::create_table(tokens)?.only_if(Some(precondition))
    } else if tokens.accept("CREATE OR REPLACE VIEW") {
        Statement::ReplaceView(peek_name(tokens)?, Box::new(view::create_view(tokens, false)?))
    } else {
        return Ok(None);
    };

    Ok(Some(vec![statement]))
}

fn peek_name(tokens: &mut Tokens<'_>) -> Result<Name> {
    let start = tokens.mark();
    let name = tokens.name("a name")?;
    tokens.rewind(start);
    Ok(name)
}

/// Parses an optional `IF EXISTS` or `IF NOT EXISTS` before a name.
fn precondition(tokens: &mut Tokens<'_>, kind: ObjectKind, must_exist: bool) -> Result<Option<Precondition>> {
    if !tokens.accept(if must_exist { "IF EXISTS" } else { "IF NOT EXISTS" }) {
        return Ok(None);
    }
    Ok(Some(Precondition { kind, name: peek_name(tokens)?, must_exist }))
}

fn cascade(tokens: &mut Tokens<'_>) -> bool {
    !tokens.accept("RESTRICT") && tokens.accept("CASCADE")
}

/// Parses `[IF EXISTS] name, … [CASCADE | RESTRICT]`. As in VoltDB, `IF EXISTS` may also follow the names.
fn drop_list(tokens: &mut Tokens<'_>, kind: DropKind) -> Result<Vec<Statement>> {
    let mut if_exists = tokens.accept("IF EXISTS");
    let names = view::comma_separated(tokens, |tokens| tokens.name(&format!("the {} name", kind.word())))?;
    if_exists |= tokens.accept("IF EXISTS");

    let cascade = cascade(tokens);
    Ok(names
        .into_iter()
        .map(|name| Statement::Drop(Drop { kind, name, if_exists, cascade, signature: None }))
        .collect())
}

/// Parses `[IF EXISTS] [ONLY] name action, …`.
fn alter_table(tokens: &mut Tokens<'_>) -> Result<Vec<Statement>> {
    let if_exists = tokens.accept("IF EXISTS");
    tokens.accept("ONLY");
    let name = tokens.name("a table name")?;
    let exists = Precondition { kind: ObjectKind::Relation, name: name.clone(), must_exist: true };

    view::comma_separated(tokens, |tokens| {
        let start = tokens.mark();
        let (change, precondition) = match action(tokens, &name)? {
            Some(action) => action,
            None => {
                tokens.rewind(start);
                (alter::change(tokens)?, None)
            }
        };

        let alter = AlterTable { name: name.clone(), change, cascade: cascade(tokens) };
        Ok(Statement::AlterTable(alter).only_if(precondition).only_if(if_exists.then(|| exists.clone())))
    })
}

/// Parses an action that VoltDB lacks, or returns `None`.
fn action(tokens: &mut Tokens<'_>, table: &Name) -> Result<Option<(TableChange, Option<Precondition>)>> {
    if tokens.accept("DROP CONSTRAINT") {
        let precondition = precondition(tokens, ObjectKind::Constraint(table.clone()), true)?;
        return Ok(Some((
            TableChange::DropConstraint(Some(tokens.name("a constraint name")?)),
            precondition,
        )));
    }

    if tokens.is_next("RENAME") {
        let message = "RENAME is not supported; create the new table or column and copy the values";
        return Err(DdlErrorKind::Unsupported.at(tokens.at(), message));
    }

    let Some(verb) = ["ADD", "DROP", "ALTER"].into_iter().find(|verb| tokens.accept(verb)) else {
        return Ok(None);
    };

    tokens.accept("COLUMN");
    if verb == "ALTER" {
        return Ok(alter_column(tokens)?.map(|change| (change, None)));
    }

    let precondition = precondition(tokens, ObjectKind::Column(table.clone()), verb == "DROP")?;
    let change = match verb {
        _ if precondition.is_none() => return Ok(None),
        "DROP" => TableChange::DropColumn(tokens.name("a column name")?),
        _ => alter::add_column(tokens)?,
    };
    Ok(Some((change, precondition)))
}

fn alter_column(tokens: &mut Tokens<'_>) -> Result<Option<TableChange>> {
    let column = tokens.name("a column name")?;
    Ok(if tokens.accept("DROP DEFAULT") {
        Some(TableChange::SetDefault { column, default: None })
    } else if tokens.accept("DROP NOT NULL") {
        Some(TableChange::SetNullable { column, nullable: true })
    } else if tokens.accept("TYPE") || tokens.accept("SET DATA TYPE") {
        let declared = postgres_types::declared_type(tokens)?;
        if tokens.peek().is_name() && !tokens.is_next("CASCADE") {
            return Err(tokens.unsupported(&format!("{} in ALTER COLUMN … TYPE", tokens.found())));
        }
        Some(TableChange::SetType(column, declared))
    } else {
        None
    })
}
