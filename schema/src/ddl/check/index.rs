//! Validates `CREATE INDEX`.
//!
//! An expression index or partial index is stored as declared. Lookups use a plain index of the same name on
//! its leading columns, which covers all rows.

use super::{
    super::{
        DdlError, DdlErrorKind, Dialect, Result,
        statement::{CreateIndex, IndexExpressions, KeyKind},
    },
    Builder, columns, constraints,
    expression::Source,
    find_column, find_columns,
};
use crate::{
    catalog::{ExpressionIndex, IndexDef, TableDef, UniqueExpressions},
    expression::Expression,
};

impl Builder {
    pub(super) fn create_index(&mut self, create: &CreateIndex) -> Result<()> {
        if self.catalog.query_view(&create.table.text).is_some() && create.unique.is_none() {
            let index = &create.name.text;
            let view = &create.table.text;
            if self.dialect == Dialect::PostgreSql {
                return Err(DdlError::at(create.name.at, format!("cannot create an index on view {view}")));
            }

            self.warn(create.name.at, format!("index {index} is ignored: view {view} is not materialized"));
            return Ok(());
        }

        let id = self.find_modifiable(&create.table, "table or view")?;
        let table = self.catalog.table(id);
        let (index, expression_index) = self.index(create, table)?;
        self.reject_duplicate_index(None, &create.name.text, create.name.at)?;

        if create.unique == Some(KeyKind::Unique) {
            let part_columns = expression_index.iter().flat_map(ExpressionIndex::unique_columns);
            let key: Vec<usize> = part_columns.chain(find_columns(table, &create.columns)?).collect();
            let key_label = format!("the unique index {}", create.name.text);
            columns::check_unique(table, &key_label, &key, create.name.at)?;
        }

        if create.unique == Some(KeyKind::AssumeUnique) {
            self.assumed_unique.push(create.name.text.clone());
        }

        let table = &mut self.catalog.tables[usize::from(id)];
        table.indexes.extend(index);
        table.expression_indexes.extend(expression_index);
        table.expression_indexes.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(())
    }

    pub(in super::super) fn index(
        &self,
        create: &CreateIndex,
        table: &TableDef,
    ) -> Result<(Option<IndexDef>, Option<ExpressionIndex>)> {
        let name = &create.name.text;
        if table.is_stream() {
            let message = format!("cannot create an index on stream {}", table.name);
            return Err(DdlError::at(create.table.at, message));
        }

        if table.is_view() && create.unique.is_some() {
            return Err(DdlError::at(
                create.name.at,
                "cannot create a unique index on a view; use a non-unique index",
            ));
        }

        let columns = find_columns(table, &create.columns)?;
        let unique = create.unique.is_some() && create.expressions.is_none();
        constraints::check_key_types(table, &columns, create.name.at)?;

        let nulls_distinct = unique && create.nulls_distinct;
        let index =
            (!columns.is_empty()).then(|| IndexDef { name: name.clone(), columns, unique, nulls_distinct });
        let Some(expressions) = &create.expressions else { return Ok((index, None)) };
        for column in &expressions.mentioned {
            find_column(table, column)?;
        }

        // Only a unique index is type-checked, but the text of every index is stored.
        if table.columns.iter().any(|column| column.is_token())
            && crate::redact::card_numbers(expressions.text.as_bytes()).next().is_some()
        {
            let message = "an index on a table with a TOKEN column cannot contain a card number; get its \
                           token from /api/v1/tokens";
            return Err(DdlError::at(create.name.at, message));
        }

        let unique = create
            .unique
            .map(|_| unique_expressions(table, expressions, create.nulls_distinct))
            .transpose()?;
        let is_portable = |unique: &UniqueExpressions| {
            unique.parts.iter().all(|part| part.is_portable(table))
                && unique.filter.iter().all(|filter| filter.is_portable(table))
        };
        if self.dialect == Dialect::PostgreSql && !unique.iter().all(is_portable) {
            let message = "this expression is not supported in a unique index; store its value in a column";
            return Err(DdlErrorKind::Unsupported.at(create.name.at, message));
        }

        Ok((index, Some(ExpressionIndex { name: name.clone(), text: expressions.text.clone(), unique })))
    }
}

fn unique_expressions(
    table: &TableDef,
    parsed: &IndexExpressions,
    nulls_distinct: bool,
) -> Result<UniqueExpressions> {
    let source = Source { table, name: &table.name };
    let parts = parsed.parts.iter().map(|part| Ok(source.value(part)?.expression));
    Ok(UniqueExpressions {
        nulls_distinct,
        parts: parts.collect::<Result<Vec<Expression>>>()?,
        filter: parsed.filter.as_ref().map(|filter| source.condition(filter)).transpose()?,
    })
}
