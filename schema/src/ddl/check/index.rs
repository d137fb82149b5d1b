//! Indexes. One on expressions, or of some rows, is kept as it was declared; the columns that it begins with
//! are an index of all rows under the same name, which is what finds rows.

use super::{
    super::{
        DdlError,
        statement::{CreateIndex, IndexExpressions, KeyKind},
    },
    Builder, columns,
    expression::Source,
    find_column, find_columns,
};
use crate::{
    catalog::{ExpressionIndex, IndexDef, TableDef, UniqueExpressions},
    expression::Expression,
};

impl Builder {
    pub(super) fn create_index(&mut self, create: &CreateIndex) -> Result<(), DdlError> {
        if self.catalog.query_view(&create.table.text).is_some() && create.unique.is_none() {
            let (index, view) = (&create.name.text, &create.table.text);
            self.warn(create.name.at, format!("the index {index} is passed over: {view} is not stored"));
            return Ok(());
        }
        let id = self.find_own(&create.table, "table or view")?;
        let table = self.catalog.table(id);
        let (index, on_expressions) = self.index(create, table)?;
        self.refuse_known_index(None, &create.name.text, create.name.at)?;
        if create.unique == Some(KeyKind::Unique) {
            let of_parts = on_expressions.iter().flat_map(ExpressionIndex::unique_columns);
            let key: Vec<usize> = of_parts.chain(find_columns(table, &create.columns)?).collect();
            let what = format!("the unique index {}", create.name.text);
            columns::check_unique(table, &what, &key, create.name.at)?;
        }
        if create.unique == Some(KeyKind::AssumeUnique) {
            self.assumed_unique.push(create.name.text.clone());
        }
        let table = &mut self.catalog.tables[usize::from(id)];
        table.indexes.extend(index);
        table.expression_indexes.extend(on_expressions);
        table.expression_indexes.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(())
    }

    pub(in super::super) fn index(
        &self,
        create: &CreateIndex,
        table: &TableDef,
    ) -> Result<(Option<IndexDef>, Option<ExpressionIndex>), DdlError> {
        let name = &create.name.text;
        if table.is_stream() {
            let message = format!("{} is a stream: it keeps no rows to index", table.name);
            return Err(DdlError::at(create.table.at, message));
        }
        if table.is_view() && create.unique.is_some() {
            return Err(DdlError::at(
                create.name.at,
                "a view's rows are unique by their groups: a plain index will do",
            ));
        }
        let columns = find_columns(table, &create.columns)?;
        let unique = create.unique.is_some() && create.expressions.is_none();
        let index = (!columns.is_empty()).then(|| IndexDef { name: name.clone(), columns, unique });
        let Some(expressions) = &create.expressions else { return Ok((index, None)) };
        expressions.mentioned.iter().try_for_each(|column| find_column(table, column).map(drop))?;
        let unique = create.unique.map(|_| unique_expressions(table, expressions)).transpose()?;
        Ok((index, Some(ExpressionIndex { name: name.clone(), text: expressions.text.clone(), unique })))
    }
}

fn unique_expressions(table: &TableDef, written: &IndexExpressions) -> Result<UniqueExpressions, DdlError> {
    let source = Source { table, name: &table.name };
    let parts = written.parts.iter().map(|part| Ok(source.value(part)?.expression));
    Ok(UniqueExpressions {
        parts: parts.collect::<Result<Vec<Expression>, DdlError>>()?,
        filter: written.filter.as_ref().map(|filter| source.condition(filter)).transpose()?,
    })
}
