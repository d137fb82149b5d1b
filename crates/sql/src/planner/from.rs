//! Planning of the FROM clause: tables, views, subqueries, functions and joins. The optimizer chooses the
//! join order later.

use super::{
    Conventions, Field, Planner, Relation, call::arguments, expression::find_field, postgres::WholeRow,
    size_of_node, split_name,
};
use crate::{
    ErrorKind, Script, SqlError,
    error::Result,
    expression::{Expr, Slot},
    plan::{Access, JoinKind, Load, Node, Placement, Scan, ViewScan},
    system_view::{SYSTEM_SCHEMA, TokenRows},
};
use sqlparser::ast::{self, JoinConstraint, JoinOperator, TableFactor};
use std::{collections::BTreeSet, sync::Arc};
use tollgate_schema::{
    catalog::{CompareOp, QueryView, TableId},
    ddl::Dialect,
    mask::{Mask, has_personal_order},
    suggest::did_you_mean,
};

/// The sides of a join whose unmatched rows are preserved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outer {
    Neither,
    Left,
    Right,
    Both,
}

/// Rejects the modifiers that other SQL dialects allow on a table name, such as PARTITION and locking hints.
pub(super) fn reject_table_modifiers(factor: &TableFactor) -> Result<()> {
    // Every field is listed, so that a new one in the parser is a compile error and cannot be ignored.
    let TableFactor::Table {
        name: _,
        alias: _,
        sample: _,
        args,
        with_hints,
        version,
        with_ordinality,
        partitions,
        json_path,
        index_directives,
        inheritance,
    } = factor
    else {
        return Ok(());
    };

    let modifiers = [
        ("PARTITION after a table name", !partitions.is_empty()),
        ("a table hint", !with_hints.is_empty()),
        ("an index hint", !index_directives.is_empty()),
        ("a table version", version.is_some()),
        ("a JSON path after a table name", json_path.is_some()),
        ("table inheritance", inheritance.is_some()),
        ("WITH ORDINALITY on a table", *with_ordinality && args.is_none()),
        ("SETTINGS in a function call", args.as_ref().is_some_and(|args| args.settings.is_some())),
    ];

    match modifiers.into_iter().find(|(_, is_present)| *is_present) {
        Some((modifier, _)) => Err(SqlError::unsupported(modifier)),
        None => Ok(()),
    }
}

impl<'a> Planner<'a> {
    pub(super) fn from(&mut self, items: &'a [ast::TableWithJoins]) -> Result<Relation> {
        let Some((first, others)) = items.split_first() else {
            return Ok(Relation { node: Node::unit(), fields: Vec::new() });
        };

        let mut relation = self.joins(first, &[])?;
        for item in others {
            let next = self.joins(item, &relation.fields)?;
            relation = self.join(relation, next, Outer::Neither, &JoinConstraint::None)?;
        }

        Ok(relation)
    }

    /// Plans one FROM item and its joins. `preceding` holds the columns to its left, which LATERAL items may
    /// reference.
    fn joins(&mut self, item: &'a ast::TableWithJoins, preceding: &[Field]) -> Result<Relation> {
        let mut left = self.factor(&item.relation, preceding)?;
        for join in &item.joins {
            if join.global {
                return Err(SqlError::syntax(
                    "GLOBAL JOIN is not supported; for a table alias, write AS global",
                ));
            }

            let (outer, constraint) = match &join.join_operator {
                JoinOperator::Join(on) | JoinOperator::Inner(on) | JoinOperator::CrossJoin(on) => {
                    (Outer::Neither, on)
                }
                JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (Outer::Left, on),
                JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (Outer::Right, on),
                JoinOperator::FullOuter(on) => (Outer::Both, on),
                _ => return Err(SqlError::unsupported("this kind of join")),
            };

            let is_cross = matches!(join.join_operator, JoinOperator::CrossJoin(_));
            if self.is_postgresql() && !is_cross && matches!(constraint, JoinConstraint::None) {
                return Err(SqlError::syntax(
                    "JOIN requires ON or USING; use CROSS JOIN to combine all rows",
                ));
            }

            let right = self.factor(&join.relation, &[preceding, &left.fields].concat())?;
            left = self.join(left, right, outer, constraint)?;
        }

        Ok(left)
    }

    fn join(
        &mut self,
        mut left: Relation,
        mut right: Relation,
        outer: Outer,
        constraint: &'a JoinConstraint,
    ) -> Result<Relation> {
        self.count_joins(1)?;
        // Charge for copying the columns of both sides and searching them for each shared name.
        let searches = match constraint {
            JoinConstraint::Using(names) => names.len(),
            JoinConstraint::Natural => left.fields.len(),
            JoinConstraint::On(_) | JoinConstraint::None => 0,
            JoinConstraint::UsingAlias(..) => return Err(SqlError::unsupported("an alias after USING")),
        };

        self.spend((left.fields.len() + right.fields.len()) * (64 + searches))?;
        let tables: BTreeSet<_> = left.fields.iter().map(|field| &field.table).collect();
        let is_repeated = |field: &&Field| !field.table.is_empty() && tables.contains(&field.table);
        if self.is_postgresql()
            && let Some(Field { table, .. }) = right.fields.iter().find(is_repeated)
        {
            return Err(SqlError::coded("42712", format!("FROM has two tables named {table}; add an alias")));
        }

        if outer == Outer::Both {
            left = self.repeatable(left)?;
            right = self.repeatable(right)?;
        }

        let is_in = |field: &Field, others: &[Field]| {
            others.iter().any(|other| !other.is_replaced && other.name == field.name)
        };
        let shared: Vec<ast::Ident> = match constraint {
            JoinConstraint::Using(names) => {
                names.iter().map(|name| Ok(split_name(name)?.1.clone())).collect::<Result<_>>()?
            }
            JoinConstraint::Natural => {
                let shared =
                    left.fields.iter().filter(|field| !field.is_replaced && is_in(field, &right.fields));
                shared.map(|field| ast::Ident::new(&field.name)).collect()
            }
            JoinConstraint::On(_) | JoinConstraint::None | JoinConstraint::UsingAlias(..) => Vec::new(),
        };

        let mut fields = Vec::new();
        let mut conditions = Vec::new();
        let mut computed = Vec::new();
        for name in &shared {
            let left_field = replace_field(&mut left.fields, name)?;
            let right_field = replace_field(&mut right.fields, name)?;
            conditions.push(Expr::Compare(
                CompareOp::Equal,
                self.comparison_operands(left_field.typed(), right_field.typed())?,
            ));
            fields.push(self.merged_field(left_field, right_field, outer, &mut computed)?);
        }

        for (side, nulled_by) in [(&mut left, Outer::Right), (&mut right, Outer::Left)] {
            if outer != nulled_by && outer != Outer::Both {
                continue;
            }
            for field in &mut side.fields {
                field.whole_row = field.whole_row.max(WholeRow::Nullable);
            }
        }

        fields.extend(left.fields.into_iter().chain(right.fields));
        if let JoinConstraint::On(on) = constraint {
            conditions = self.with_scope(fields.clone(), |planner| planner.conditions(Some(on)))?;
        }

        let node = self.join_nodes(left.node, right.node, outer, conditions)?;
        Ok(Relation { node: node.project(computed), fields })
    }

    /// Returns the column that replaces the two columns of a USING join.
    fn merged_field(
        &mut self,
        left: Field,
        right: Field,
        outer: Outer,
        computed: &mut Vec<(Slot, Expr)>,
    ) -> Result<Field> {
        let declared = left.token_type().and(right.token_type());
        let (mut both, sql_type) = self.unify(vec![left.typed(), right.typed()], "compare")?;
        let prefers_right = outer == Outer::Neither && self.is_postgresql() && left.sql_type != sql_type;
        let (field, side) = if outer == Outer::Right || prefers_right { (right, 1) } else { (left, 0) };
        let expr = match outer {
            Outer::Both => Expr::Coalesce(both),
            _ if !self.is_postgresql() || field.sql_type == sql_type => return Ok(field),
            _ => both.swap_remove(side),
        };

        let slot = if let Expr::Slot(slot) = expr { slot } else { self.slot_for(sql_type, [&expr]) };
        if expr != Expr::Slot(slot) {
            computed.push((slot, expr));
        }

        Ok(Field { declared, ..Field::new(field.name, slot, sql_type) })
    }

    fn join_nodes(&mut self, left: Node, right: Node, outer: Outer, conditions: Vec<Expr>) -> Result<Node> {
        if matches!(outer, Outer::Right | Outer::Both) && !right.outer(0).is_disjoint(&left.written()) {
            return Err(SqlError::syntax(
                "the right side of a RIGHT or FULL JOIN cannot reference the left side",
            ));
        }

        Ok(match outer {
            Outer::Neither => left.join(JoinKind::Inner, right, conditions),
            Outer::Left => left.join(JoinKind::Left, right, conditions),
            Outer::Right => right.join(JoinKind::Left, left, conditions),
            Outer::Both if conditions.iter().any(Expr::is_volatile) => {
                return Err(SqlError::unsupported("a volatile function in the condition of a FULL JOIN"));
            }
            Outer::Both => {
                let unmatched_right = right.clone().join(JoinKind::Anti, left.clone(), conditions.clone());
                // Both sides are read twice.
                self.count_joins(8)?;
                self.grow(size_of_node(&unmatched_right))?;
                Node::Union { inputs: vec![left.join(JoinKind::Left, right, conditions), unmatched_right] }
            }
        })
    }

    fn factor(&mut self, factor: &'a TableFactor, preceding: &[Field]) -> Result<Relation> {
        self.count_relation()?;
        reject_table_modifiers(factor)?;

        let (relation, alias) = match factor {
            TableFactor::Table { name, alias, args: None, sample, .. } => {
                let table = self.table(name)?;
                (self.sampled(table, sample.as_ref())?, alias)
            }
            TableFactor::Table { name, alias, args: Some(list), with_ordinality, sample: None, .. } => {
                let name = &split_name(name)?.1.value;
                let arguments = arguments(&list.args)?;
                (self.function(name, arguments, *with_ordinality, alias.as_ref(), preceding)?, alias)
            }
            TableFactor::Function { name, args, with_ordinality, alias, .. } => {
                let name = &split_name(name)?.1.value;
                (self.function(name, arguments(args)?, *with_ordinality, alias.as_ref(), preceding)?, alias)
            }
            TableFactor::UNNEST { alias, array_exprs, with_offset: false, with_ordinality, .. } => {
                let arrays = array_exprs.iter().collect();
                (self.function("unnest", arrays, *with_ordinality, alias.as_ref(), preceding)?, alias)
            }
            TableFactor::Derived { lateral, subquery, alias, sample: None } => {
                let visible = if *lateral { preceding.to_vec() } else { Vec::new() };
                (self.with_scope(visible, |planner| planner.query(subquery))?, alias)
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                (self.nested(4, |planner| planner.joins(table_with_joins, preceding))?, alias)
            }
            _ => return Err(SqlError::unsupported("this kind of table")),
        };

        let relation = self.aliased(relation, alias.as_ref())?;
        let bytes = |field: &Field| size_of::<Field>() + field.table.len() + field.name.len();
        self.state.budget.hold(relation.fields.iter().map(bytes).sum())?;
        Ok(relation)
    }

    pub(super) fn aliased(
        &self,
        mut relation: Relation,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Relation> {
        let Some(alias) = alias else { return Ok(relation) };
        relation.fields.retain(|field| !field.is_replaced);
        if alias.columns.iter().any(|column| column.data_type.is_some()) {
            return Err(SqlError::unsupported("a type in a column alias").at(alias.name.span));
        }

        if alias.columns.len() > relation.fields.len() {
            let message = format!(
                "table {} has only {} columns, but more column aliases were specified",
                alias.name,
                relation.fields.len()
            );
            return Err(SqlError::syntax(message).at(alias.name.span));
        }

        let table = self.name_of(&alias.name)?;
        for field in &mut relation.fields {
            field.table = table.clone();
            if self.is_postgresql() {
                field.sql_type = super::resolve_unknown(field.sql_type);
            }
        }

        for (field, column) in relation.fields.iter_mut().zip(&alias.columns) {
            field.name = self.name_of(&column.name)?;
        }

        Ok(relation)
    }

    /// Plans a function call in FROM. A scalar function produces one row. A single output column is named
    /// after the table alias, unless the function names it.
    fn function(
        &mut self,
        name: &str,
        ast_arguments: Vec<&'a ast::Expr>,
        with_ordinality: bool,
        alias: Option<&ast::TableAlias>,
        preceding: &[Field],
    ) -> Result<Relation> {
        let name = name.to_ascii_lowercase();
        let mut arguments = self.with_scope(preceding.to_vec(), |planner| planner.exprs(ast_arguments))?;
        let rows = match arguments.len() {
            2.. if name == "unnest" => self.unnest_all(&arguments, with_ordinality)?,
            _ => self.table_function(&name, &mut arguments, with_ordinality)?,
        };

        let mut relation = match rows {
            Some(relation) => relation,
            None if with_ordinality => {
                self.apply(&name, arguments)?;
                return Err(SqlError::unsupported("WITH ORDINALITY on a scalar function"));
            }
            None => {
                let value = self.apply(&name, arguments)?;
                let slot = self.slot_for(value.sql_type, [&value.expr]);
                let fields = vec![Field::new(self.fold_case(&name), slot, value.sql_type)];
                Relation { node: Node::Values { rows: vec![vec![value.expr]], slots: vec![slot] }, fields }
            }
        };

        for field in &mut relation.fields {
            field.table = name.clone();
        }

        if self.is_postgresql()
            && let [field] = &mut relation.fields[..]
        {
            field.whole_row = WholeRow::Scalar;
        }

        if let Some(alias) = alias
            && relation.fields.len() == 1 + usize::from(with_ordinality)
            && relation.fields[0].name.eq_ignore_ascii_case(&name)
        {
            relation.fields[0].name = self.name_of(&alias.name)?;
        }

        Ok(relation)
    }

    /// Plans `UNNEST(a, b, …)`, which has one column per array.
    fn unnest_all(&mut self, arrays: &[super::Typed], with_ordinality: bool) -> Result<Option<Relation>> {
        self.count_joins(arrays.len())?;
        let mut functions = Vec::new();
        let mut fields = Vec::new();
        for (array, number) in arrays.iter().zip(1..) {
            let is_numbered = with_ordinality && number == arrays.len();
            let Some(column) = self.table_function("unnest", &mut vec![array.clone()], is_numbered)? else {
                return Ok(None);
            };

            functions.push(column.node);
            fields.extend(column.fields);
        }

        Ok(Some(Relation { node: super::select::join_table_functions(Node::unit(), functions), fields }))
    }

    /// Resolves a table name, searching CTEs first, then user tables and views, then the extension's tables.
    fn table(&mut self, name: &ast::ObjectName) -> Result<Relation> {
        let (schema, last) = split_name(name)?;
        let catalog = self.context.catalog;
        if schema.is_none()
            && let Some(relation) = self.named_query(last)?
        {
            return Ok(relation);
        }

        let schema = schema.map(|schema| schema.value.to_ascii_lowercase());
        if schema.as_deref() == Some(SYSTEM_SCHEMA)
            && let Some(relation) = self.system_view(&last.value)
        {
            return Ok(relation);
        }

        let is_public = schema.as_ref().is_none_or(|schema| schema == "public");
        let view = if is_public { catalog.query_view(&last.value) } else { None };
        let extension_table =
            || self.context.extension?.table(schema.as_deref(), &last.value.to_ascii_lowercase());

        let mut relation = match (self.find_table(name), view) {
            (Ok(table), _) => self.stored_relation(table)?,
            (Err(_), Some(view)) => {
                self.query_view(view).map_err(|error| SqlError { position: None, ..error }.at(last.span))?
            }
            (Err(error), None) => {
                let table = extension_table().ok_or(error)?;
                self.state.budget.hold(table.rows.iter().map(|row| crate::datum::bytes_of(row)).sum())?;
                let field =
                    |column: &crate::Column| Field::new(column.name.clone(), self.slot(), column.sql_type);
                let fields: Vec<Field> = table.columns.iter().map(field).collect();

                Relation {
                    node: Node::Rows { table, slots: fields.iter().map(|field| field.slot).collect() },
                    fields,
                }
            }
        };

        for field in &mut relation.fields {
            field.table = self.fold_case(&last.value);
        }

        Ok(relation)
    }

    fn system_view(&mut self, name: &str) -> Option<Relation> {
        let mut views = self.context.system_views.iter();
        let view = views.find(|view| view.definition().name.eq_ignore_ascii_case(name))?.clone();
        let (stored, _) = self.scan(self.context.catalog.find(view.definition().table)?);
        let mut fields: Vec<_> = view
            .definition()
            .columns
            .iter()
            .map(|(column, sql_type)| Field {
                table: self.fold_case(name),
                ..Field::new(self.fold_case(column), self.slot(), *sql_type)
            })
            .collect();

        for (field, (column, _)) in fields.iter_mut().zip(view.definition().columns) {
            let tokens = view.tokens_in(column);
            field.declared = (tokens == TokenRows::All).then_some(tollgate_schema::token::TOKEN);
            if tokens != TokenRows::None {
                self.mark_carrier(field.slot);
            }
        }

        let scan = Scan {
            first: fields[0].slot,
            columns: fields.iter().map(|field| Load { slot: field.slot, ..stored.columns[0] }).collect(),
            mask: None,
            hides_order: view.hides_order(),
            view: Some(Box::new(ViewScan { view, key: None, from: Vec::new(), to: Vec::new() })),
            ..stored
        };

        Some(Relation { node: Node::Scan(Box::new(scan)), fields })
    }

    /// Returns the error message for an unknown table, if a system view was probably meant.
    fn system_view_hint(&self, schema: Option<&ast::Ident>, name: &str) -> Option<String> {
        let views = self.context.system_views.iter().map(|view| view.definition().name);
        let is_view = views.clone().any(|view| view.eq_ignore_ascii_case(name));
        let qualified = format!("{SYSTEM_SCHEMA}.{name}");
        match schema {
            None if is_view => Some(format!("table {name} does not exist; did you mean {qualified}?")),
            Some(schema) if schema.value.eq_ignore_ascii_case(SYSTEM_SCHEMA) => {
                Some(if is_view || self.context.system_views.is_empty() {
                    format!("cannot use {qualified} here; system views are only for ad hoc SELECT statements")
                } else {
                    format!("table {qualified} does not exist{}", did_you_mean(name, views))
                })
            }
            _ => None,
        }
    }

    /// Looks up a user table. System tables are not accessible from SQL.
    pub(super) fn find_table(&self, name: &ast::ObjectName) -> Result<TableId> {
        let (schema, last) = split_name(name)?;
        let catalog = self.context.catalog;
        let is_public = schema.is_none_or(|schema| schema.value.eq_ignore_ascii_case("public"));
        if is_public
            && let Some(table) = catalog.find(&last.value)
            && !catalog.table(table).is_internal()
        {
            return Ok(table);
        }

        let message = self.system_view_hint(schema, &last.value).unwrap_or_else(|| {
            let tables = catalog.tables.iter().filter(|table| !table.is_internal());
            let views = catalog.query_views.iter().map(|view| view.name.as_str());
            let hint = did_you_mean(&last.value, tables.map(|table| table.name.as_str()).chain(views));
            format!("table {name} does not exist{hint}")
        });
        Err(SqlError::new(ErrorKind::UnknownTable, message).at(last.span))
    }

    /// Returns a full scan of a table, and the fields for its non-hidden columns.
    pub(super) fn scan(&mut self, id: TableId) -> (Scan, Vec<Field>) {
        let catalog = self.context.catalog;
        let table = catalog.table(id);
        let first = self.state.frame.slots;
        let (columns, fields) = self.table_columns(table);
        self.track_personal_columns(id, first);

        let placement = match table.partition_column {
            _ if catalog.is_replicated(id) => Placement::Replicated,
            None if table.is_view() => Placement::PartialGroups,
            _ => Placement::All,
        };

        let mask =
            if self.context.masks_personal { Mask::for_table(catalog, id).map(Arc::new) } else { None };
        let scan = Scan {
            table: id,
            first,
            columns: columns.into(),
            mask,
            hides_order: self.context.masks_personal && has_personal_order(catalog, id),
            placement,
            access: Access::FULL_SCAN,
            disk_access: None,
            fallbacks: Vec::new(),
            time_bounds: Vec::new(),
            ranges: Vec::new(),
            conditions: Vec::new(),
            summary: None,
            view: None,
            early: Vec::new(),
            late: Vec::new(),
            used: Default::default(),
        };

        (scan, fields)
    }

    /// Expands a non-materialized view. Its query cannot reference the enclosing statement.
    pub(super) fn query_view(&mut self, view: &QueryView) -> Result<Relation> {
        let in_view =
            |error: SqlError| SqlError { message: format!("view {}: {}", view.name, error.message), ..error };

        // A view keeps the conventions that it was created with, so that all clients get the same rows.
        let conventions = match view.dialect {
            Dialect::VoltDb => Conventions::VoltDb,
            Dialect::PostgreSql => Conventions::PostgreSql,
        };
        let script = Script::parse_as(&view.sql, conventions, &self.state.budget)
            .map_err(in_view)?
            .filter(|script| script.parameters == 0);
        let Some((script, [crate::script::Syntax { tree: ast::Statement::Query(query), .. }])) =
            script.as_ref().map(|script| (script, &script.statements[..]))
        else {
            return Err(in_view(SqlError::syntax("expected one query without parameters")));
        };

        let context = super::PlanContext { conventions, extension: None, ..*self.context };
        let mut planner = Planner::new(&context, std::mem::take(&mut self.state));
        let relation = script.with_stack(|| planner.query(query));
        let relation = relation.and_then(|relation| planner.for_reader(relation, self.context.conventions));
        self.state = planner.state;

        let mut relation = relation.map_err(in_view)?;
        if !view.columns.is_empty() && view.columns.len() != relation.fields.len() {
            let named = view.columns.len();
            let selected = relation.fields.len();
            return Err(in_view(SqlError::syntax(format!(
                "{named} column names are specified, but the query returns {selected} columns"
            ))));
        }

        let mut names = std::collections::BTreeSet::new();
        for (position, field) in relation.fields.iter_mut().enumerate() {
            if !(self.is_postgresql() && view.dialect == Dialect::PostgreSql && view.columns.is_empty()) {
                field.name = self.fold_case(view.columns.get(position).unwrap_or(&field.name));
            }
            if view.dialect == Dialect::PostgreSql && !names.insert(field.name.clone()) {
                let message = format!("column {} is specified more than once; add an alias", field.name);
                return Err(in_view(SqlError::syntax(message)));
            }
        }

        Ok(relation)
    }
}

/// Hides a USING column from unqualified lookups, and returns a copy to serve as the merged column.
fn replace_field(fields: &mut [Field], name: &ast::Ident) -> Result<Field> {
    let missing = || {
        SqlError::new(ErrorKind::UnknownColumn, format!("column {name} must exist on both sides of the join"))
    };
    let found = find_field(fields, None, name)
        .and_then(|found| found.ok_or_else(missing))
        .map_err(|error| error.at(name.span))?
        .clone();

    for field in fields {
        if field.slot == found.slot && field.name == found.name {
            field.is_replaced = true;
        }
    }
    Ok(Field { table: String::new(), ..found })
}
