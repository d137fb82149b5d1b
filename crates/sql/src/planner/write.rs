//! Planning of INSERT, UPSERT, UPDATE, DELETE and TRUNCATE. Literals are validated against their target
//! columns at planning time.

mod clauses;

use super::{
    Planner, Relation, Typed, expression::start_of, from::reject_table_modifiers, split_name,
    tokens::TokenUse,
};
use crate::{
    Constraint, Datum, ErrorKind, SqlError, SqlType, Verb, Write,
    error::Result,
    expression::Expr,
    plan::Node,
    script::Syntax,
    write::{Action, Change, Insert},
};
use clauses::{Target, slots_of};
use sqlparser::ast::{self, SetExpr, TableFactor};
use tollgate_schema::{
    catalog::{ColumnDef, TableDef, TableId, TableKind},
    suggest::did_you_mean,
    types::Type,
    value::convert,
};

/// The clauses of an UPDATE, DELETE or TRUNCATE.
#[derive(Default)]
struct ChangeSyntax<'a> {
    assignments: &'a [ast::Assignment],
    /// The tables of FROM or USING.
    others: &'a [ast::TableWithJoins],
    returning: Option<&'a [ast::SelectItem]>,
    selection: Option<&'a ast::Expr>,
    order: &'a [ast::OrderByExpr],
    limit: Option<&'a ast::Expr>,
}

fn expected(form: &str) -> SqlError {
    SqlError::new(ErrorKind::Unsupported, format!("expected {form}"))
}

impl<'a> Planner<'a> {
    pub(super) fn write(&mut self, syntax: &'a Syntax) -> Result<Write> {
        self.add_named_queries(syntax.with.as_ref())?;
        match &syntax.tree {
            ast::Statement::Insert(insert) => self.insert(insert, syntax.is_upsert),
            ast::Statement::Update(ast::Update {
                table,
                assignments,
                from,
                selection,
                returning,
                or: None,
                order_by,
                limit: None,
                on_cluster: None,
                output: None,
                settings: None,
                update_token: _,
                optimizer_hints: _,
            }) if order_by.is_empty() && !matches!(from, Some(ast::UpdateTableFromKind::BeforeSet(_))) => {
                let others = match from {
                    Some(ast::UpdateTableFromKind::AfterSet(others)) => &others[..],
                    _ => &[],
                };
                let syntax = ChangeSyntax {
                    assignments,
                    others,
                    selection: selection.as_ref(),
                    returning: returning.as_deref(),
                    ..ChangeSyntax::default()
                };
                self.change(Verb::Update, target(table)?, &syntax)
            }
            ast::Statement::Update(_) => {
                Err(expected("UPDATE table SET column = value, … [FROM …] [WHERE condition] [RETURNING …]"))
            }
            ast::Statement::Delete(ast::Delete {
                tables,
                from: ast::FromTable::WithFromKeyword(from),
                using,
                selection,
                returning,
                order_by: order,
                limit,
                on_cluster: None,
                output: None,
                settings: None,
                delete_token: _,
                optimizer_hints: _,
            }) if tables.is_empty() && from.len() == 1 => {
                let syntax = ChangeSyntax {
                    assignments: &[],
                    others: using.as_deref().unwrap_or_default(),
                    returning: returning.as_deref(),
                    selection: selection.as_ref(),
                    order,
                    limit: limit.as_ref(),
                };

                self.change(Verb::Delete, target(&from[0])?, &syntax)
            }
            ast::Statement::Truncate(ast::Truncate {
                table_names,
                partitions: None,
                identity: None,
                cascade: None,
                if_exists: false,
                on_cluster: None,
                table: _,
            }) if table_names.len() == 1 => {
                self.change(Verb::Truncate, (&table_names[0].name, None), &ChangeSyntax::default())
            }
            ast::Statement::Truncate(_) => Err(expected("TRUNCATE TABLE table")),
            _ => Err(expected(
                "DELETE FROM table [USING …] [WHERE condition] [RETURNING …] [[ORDER BY …] LIMIT rows]",
            )),
        }
    }

    /// Resolves the target table and checks that it supports `verb`.
    fn target_table(&self, name: &ast::ObjectName, verb: Verb) -> Result<(TableId, &'a TableDef)> {
        let catalog = self.context.catalog;
        let last = split_name(name)?.1;
        if let Some(view) = catalog.query_view(&last.value) {
            return Err(SqlError::syntax(format!(
                "{} is a view and cannot be modified; modify its base tables instead",
                view.name
            ))
            .at(last.span));
        }

        let id = self.find_table(name)?;
        let table = catalog.table(id);
        let reason = match &table.kind {
            TableKind::View(_)
                if matches!(verb, Verb::Delete | Verb::Truncate) && catalog.has_deletable_groups(id) =>
            {
                return Ok((id, table));
            }
            TableKind::View(view) if catalog.table(view.source).is_stream() => {
                let stream = &catalog.table(view.source).name;
                format!(
                    "is a view; insert into {stream} instead. A view over a stream supports only DELETE \
                     and TRUNCATE, and only if it groups by the partitioning column and has no \
                     COUNT(DISTINCT)"
                )
            }
            TableKind::View(view) => {
                format!(
                    "is a view and cannot be modified; modify {} instead",
                    catalog.table(view.source).name
                )
            }
            _ if verb == Verb::Upsert && table.primary_key.is_none() => {
                "has no primary key, which UPSERT requires".to_string()
            }
            TableKind::Stream { .. } if verb != Verb::Insert => {
                "is an append-only stream; its rows cannot be updated or deleted".to_string()
            }
            _ => return Ok((id, table)),
        };

        Err(SqlError::syntax(format!("{} {reason}", table.name)).at(last.span))
    }

    fn insert(&mut self, insert: &'a ast::Insert, is_upsert: bool) -> Result<Write> {
        let ast::Insert {
            or: None,
            ignore: false,
            table: ast::TableObject::TableName(name),
            overwrite: false,
            partitioned: None,
            replace_into: false,
            insert_alias: None,
            by_name: false,
            overriding: None,
            output: None,
            multi_table_insert_type: None,
            columns,
            source,
            on,
            returning,
            ..
        } = insert
        else {
            return Err(expected("INSERT INTO table [(columns)] followed by VALUES or a query"));
        };

        if is_upsert && (on.is_some() || returning.is_some()) {
            return Err(expected(
                "UPSERT without ON CONFLICT or RETURNING; use INSERT … ON CONFLICT DO UPDATE",
            ));
        }

        let verb = if is_upsert { Verb::Upsert } else { Verb::Insert };
        let (id, table) = self.target_table(name, verb)?;
        let names = columns.iter().map(unqualified_column).collect::<Result<Vec<_>>>()?;
        let mut targets = columns_of(table, names, "specified")?;
        if columns.is_empty() {
            targets = (0..table.visible().len()).collect();
        }

        // Without a column list, PostgreSQL uses the defaults for missing trailing values.
        let may_omit = columns.is_empty() && self.is_postgresql();
        let (node, values) = match source.as_deref().map(|query| (query, plain_values(query))) {
            None => (Node::unit(), Vec::new()),
            Some((_, Some(rows))) => {
                if may_omit && let Some(row) = rows.first() {
                    targets.truncate(row.len());
                }
                self.inserted_values(rows, table, &targets)?
            }
            Some((query, None)) => self.inserted_query(query, table, &targets, may_omit)?,
        };

        targets.truncate(values.len());
        let source = self.finish(node, &Vec::from_iter(slots_of(&values)))?;
        let (mut cells, preserved) = self.defaults(table, &targets, is_upsert)?;
        for (column, value) in targets.into_iter().zip(values) {
            cells[column] = value;
        }

        let alias = insert.table_alias.as_ref().map(|table_alias| &table_alias.alias);
        let target = Target { id, table, alias };
        let on_conflict = on.as_ref().map(|on| self.on_conflict(on, target).map(Box::new)).transpose()?;
        let returning = self.returning(returning.as_deref(), target, &[])?;
        let action = Action::Insert(Insert { source, cells, preserved, on_conflict });
        let personal = std::mem::take(&mut self.state.personal_writes);
        Ok(Write { table: id, verb, action, returning, personal, frame: self.state.frame })
    }

    /// Returns the default of each column, and the columns that an UPSERT preserves. Checks that the columns
    /// other than `targets` may be omitted.
    fn defaults(
        &mut self,
        table: &TableDef,
        targets: &[usize],
        is_upsert: bool,
    ) -> Result<(Vec<Expr>, Vec<usize>)> {
        let omitted: Vec<usize> =
            (0..table.visible().len()).filter(|column| !targets.contains(column)).collect();
        let mut key = table.primary_key.iter().flat_map(|key| &key.columns);
        if is_upsert && let Some(column) = key.find(|column| omitted.contains(column)) {
            return Err(SqlError::syntax(format!(
                "UPSERT must specify a value for primary key \"{}\"",
                table.columns[*column].name
            )));
        }

        let cells =
            table.visible().iter().map(|column| self.default_of(column)).collect::<Result<Vec<Expr>>>()?;
        let default_bytes = |cell: &Expr| if let Expr::Literal(datum) = cell { datum.bytes() } else { 0 };
        self.state.budget.hold(cells.iter().map(default_bytes).sum())?;

        // An UPSERT may update an existing row, so its missing values can only be detected at run time.
        if let Some(column) = omitted
            .iter()
            .find(|column| !is_upsert && cells[**column] == Expr::NULL && !table.columns[**column].nullable)
        {
            return Err(not_null(table, &table.columns[*column]));
        }

        Ok((cells, if is_upsert { omitted } else { Vec::new() }))
    }

    fn inserted_values(
        &mut self,
        ast_rows: &'a [ast::Parens<Vec<ast::Expr>>],
        table: &TableDef,
        targets: &[usize],
    ) -> Result<(Node, Vec<Expr>)> {
        let mut rows = Vec::new();
        for row in ast_rows {
            check_count(table, targets, row.len())
                .map_err(|error| row.iter().fold(error, |error, cell| error.at(start_of(cell))))?;
            let cells = row.iter().zip(targets).map(|(cell, column)| (cell, &table.columns[*column]));
            rows.push(self.with_scope(Vec::new(), |planner| {
                cells.map(|(cell, column)| planner.cell(cell, table, column)).collect()
            })?);
        }

        let slots: Vec<_> = targets.iter().map(|_| self.slot()).collect();
        let values = slots.iter().copied().map(Expr::Slot).collect();
        Ok((Node::Values { rows, slots }, values))
    }

    fn inserted_query(
        &mut self,
        query: &'a ast::Query,
        table: &TableDef,
        targets: &[usize],
        may_omit: bool,
    ) -> Result<(Node, Vec<Expr>)> {
        self.insert_types = targets.iter().map(|column| self.column_type(&table.columns[*column])).collect();
        let Relation { node, fields } = self.query(query)?;
        if !may_omit || fields.len() > targets.len() {
            check_count(table, targets, fields.len())?;
        }

        let values = fields.iter().zip(targets).map(|(field, column)| {
            let column = &table.columns[*column];
            let mut value = field.typed();
            // A selected parameter or literal becomes a token as it does in VALUES.
            if column.is_token()
                && let Node::Project { computed, .. } = &node
                && let Some((_, constant)) = computed.iter().find(|(slot, _)| *slot == field.slot)
                && match constant {
                    Expr::Slot(slot) => *slot < self.state.parameters.len(),
                    other => matches!(other, Expr::Literal(_)),
                }
            {
                value.expr = constant.clone();
            }

            self.assigned(value, table, column)
        });

        let values = values.collect::<Result<_>>()?;
        Ok((node, values))
    }

    /// Plans the value assigned to a column, which may be the keyword DEFAULT.
    fn cell(&mut self, expr: &'a ast::Expr, table: &TableDef, column: &ColumnDef) -> Result<Expr> {
        let typed = match expr {
            ast::Expr::Identifier(word)
                if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("DEFAULT") =>
            {
                Typed::new(self.default_of(column)?, self.column_type(column))
            }
            _ => self.expr(expr)?,
        };

        self.assigned(typed, table, column).map_err(|error| error.at(start_of(expr)))
    }

    /// Coerces a value to its column's type. For an integer column, computed values are truncated, but a
    /// literal with a fraction is an error.
    fn assigned(&mut self, typed: Typed, table: &TableDef, column: &ColumnDef) -> Result<Expr> {
        let in_column =
            |error: SqlError| SqlError { message: format!("{}: {}", column.name, error.message), ..error };
        self.name_parameter(&typed, &column.name);
        self.track_personal_write(&typed.expr, table, column)?;

        let typed = if column.is_token() {
            self.as_token(typed, TokenUse::Assignment).map_err(in_column)?
        } else if self.carries_token(&typed.expr, typed.sql_type) {
            return Err(in_column(super::type_error(crate::LOSES_TOKEN.to_string())));
        } else {
            typed
        };
        let from = typed.sql_type;
        let is_cast = self.is_postgresql()
            || from == SqlType::Unknown
            || from > SqlType::BigInt && from.is_number() && !matches!(typed.expr, Expr::Literal(_));
        let expr = if is_cast { self.cast_to_column(typed, column).map_err(in_column)? } else { typed.expr };

        match expr {
            Expr::Literal(Datum::Null) if !column.nullable => Err(not_null(table, column)),
            Expr::Literal(datum) => {
                self.state.budget.hold(datum.bytes() - size_of::<Datum>())?;
                let value = match column.column_type {
                    // A declared scale permits rounding.
                    Type::Decimal => column.declared_type().assign(&datum.to_value()),
                    other => convert(&datum.to_value(), other),
                };
                let value = value.map_err(|error| in_column(error.into()))?;
                Ok(Expr::Literal(Datum::from_column(&value, column.column_type)))
            }
            expr => Ok(expr),
        }
    }

    fn change(
        &mut self,
        verb: Verb,
        (name, alias): (&ast::ObjectName, Option<&ast::Ident>),
        syntax: &ChangeSyntax<'a>,
    ) -> Result<Write> {
        let (id, table) = self.target_table(name, verb)?;
        let target = Target { id, table, alias };
        let (mut scan, fields) = self.target_row(target)?;
        let others = self.from(syntax.others)?;
        if let Some(field) = others.fields.iter().find(|field| field.table == fields[0].table) {
            let message = format!("table name {} is specified more than once; add an alias", field.table);
            return Err(SqlError::coded("42712", message));
        }
        if let Some(key) = syntax.order.first()
            && syntax.limit.is_none()
        {
            return Err(expected("LIMIT after ORDER BY; without LIMIT, all matching rows would be deleted")
                .at(start_of(&key.expr)));
        }

        let fields = [fields, others.fields.clone()].concat();
        let (assignments, conditions, order) = self.with_scope(fields, |planner| {
            let assignments = planner.assignments(syntax.assignments, table)?;
            Ok((assignments, planner.conditions(syntax.selection)?, planner.sort_keys(syntax.order)?))
        })?;
        let returning = self.returning(syntax.returning, target, &others.fields)?;

        let computed = assignments.iter().map(|(_, value)| value).chain(order.iter().map(|key| &key.expr));
        let mut needed = slots_of(computed.chain(returning.iter().flat_map(|returning| &returning.values)));
        let joined = if syntax.others.is_empty() {
            self.optimizer().plan_scan(&mut scan, conditions);
            None
        } else {
            Some(self.join_target(&mut scan, others.node, conditions, &mut needed)?)
        };

        scan.choose_columns(&needed);
        let limit = self.count(syntax.limit)?;
        let targets_view = table.is_view();
        let mut change = Change { scan, joined, assignments, order, limit, targets_view, is_in_place: false };
        change.is_in_place = change.joined.is_none() && change.sets_numbers_by_key(table);

        let action = Action::Change(Box::new(change));

        let personal = std::mem::take(&mut self.state.personal_writes);
        Ok(Write { table: id, verb, action, returning, personal, frame: self.state.frame })
    }
}

/// Returns the rows of a query that is only a VALUES list.
fn plain_values(query: &ast::Query) -> Option<&[ast::Parens<Vec<ast::Expr>>]> {
    match (&*query.body, &query.with, &query.order_by, &query.limit_clause, &query.fetch) {
        (SetExpr::Values(values), None, None, None, None) => Some(&values.rows),
        _ => None,
    }
}

fn target(item: &ast::TableWithJoins) -> Result<(&ast::ObjectName, Option<&ast::Ident>)> {
    reject_table_modifiers(&item.relation)?;

    match &item.relation {
        TableFactor::Table { name, alias, args: None, sample: None, .. }
            if item.joins.is_empty() && alias.iter().all(|alias| alias.columns.is_empty()) =>
        {
            Ok((name, alias.as_ref().map(|alias| &alias.name)))
        }
        _ => Err(expected("a single table name; list other tables in FROM or USING")),
    }
}

fn unqualified_column(name: &ast::ObjectName) -> Result<&ast::Ident> {
    match split_name(name)? {
        (None, column) => Ok(column),
        (Some(qualifier), _) => Err(expected("a column name without a table name").at(qualifier.span)),
    }
}

/// Resolves column names to indexes and rejects duplicates. `participle` is used in the error message.
fn columns_of<'n>(
    table: &TableDef,
    names: impl IntoIterator<Item = &'n ast::Ident>,
    participle: &str,
) -> Result<Vec<usize>> {
    let mut columns = Vec::new();
    for name in names {
        let Some(column) = table.column(&name.value).filter(|column| !table.columns[*column].hidden) else {
            let hint = did_you_mean(&name.value, table.visible().iter().map(|column| column.name.as_str()));
            return Err(SqlError::new(
                ErrorKind::UnknownColumn,
                format!("{} has no column {}{hint}", table.name, name.value),
            )
            .at(name.span));
        };

        if columns.contains(&column) {
            return Err(SqlError::syntax(format!(
                "column {} is {participle} more than once",
                table.columns[column].name
            ))
            .at(name.span));
        }
        columns.push(column);
    }

    Ok(columns)
}

fn check_count(table: &TableDef, targets: &[usize], found: usize) -> Result<()> {
    if found == targets.len() {
        return Ok(());
    }
    Err(SqlError::syntax(format!("expected {} values for {}, found {found}", targets.len(), table.name)))
}

fn not_null(table: &TableDef, column: &ColumnDef) -> SqlError {
    SqlError::new(
        ErrorKind::Constraint(Constraint::NotNull),
        format!("{}.{} must not be NULL", table.name, column.name),
    )
}
