//! FROM: tables, views, subqueries and functions, and the joins between them. It never knows in which order
//! they will be read.

use super::{Field, Planner, Relation, call::arguments, expression::find_field, size_of_node, split_name};
use crate::{
    ErrorKind, Script, SqlError,
    error::Result,
    expression::Expr,
    plan::{Access, JoinKind, Load, Node, Placement, Scan},
};
use sqlparser::ast::{self, JoinConstraint, JoinOperator, TableFactor};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{ColumnDef, CompareOp, QueryView, TableId},
    mask::{Mask, has_personal_order},
    suggest::did_you_mean,
};

/// Which rows of a join stay without a partner.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outer {
    Neither,
    Left,
    Right,
    Both,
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

    /// `before` are the columns to its left, which what is lateral may read.
    fn joins(&mut self, item: &'a ast::TableWithJoins, before: &[Field]) -> Result<Relation> {
        let mut left = self.factor(&item.relation, before)?;
        for join in &item.joins {
            let (outer, constraint) = match &join.join_operator {
                JoinOperator::Join(on) | JoinOperator::Inner(on) | JoinOperator::CrossJoin(on) => {
                    (Outer::Neither, on)
                }
                JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (Outer::Left, on),
                JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (Outer::Right, on),
                JoinOperator::FullOuter(on) => (Outer::Both, on),
                _ => return Err(SqlError::unsupported("this kind of join")),
            };
            let right = self.factor(&join.relation, &[before, &left.fields].concat())?;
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
        // The columns of both sides are copied, and searched for each shared name.
        let searches = match constraint {
            JoinConstraint::Using(names) => names.len(),
            JoinConstraint::Natural => left.fields.len(),
            JoinConstraint::On(_) | JoinConstraint::None => 0,
        };
        self.spend((left.fields.len() + right.fields.len()) * (64 + searches))?;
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
            JoinConstraint::On(_) | JoinConstraint::None => Vec::new(),
        };
        let (mut fields, mut conditions, mut computed) = (Vec::new(), Vec::new(), Vec::new());
        for name in &shared {
            let [of_left, of_right] =
                [replace_field(&mut left.fields, name)?, replace_field(&mut right.fields, name)?];
            conditions.push(Expr::Compare(CompareOp::Equal, self.pair(of_left.typed(), of_right.typed())?));
            fields.push(match outer {
                Outer::Neither | Outer::Left => of_left,
                Outer::Right => of_right,
                Outer::Both => {
                    let (field, expr) = self.first_of(&of_left.name, [of_left.typed(), of_right.typed()])?;
                    computed.push((field.slot, expr));
                    field
                }
            });
        }
        fields.extend(left.fields.into_iter().chain(right.fields));
        if let JoinConstraint::On(on) = constraint {
            conditions = self.within(fields.clone(), |planner| planner.conditions(Some(on)))?;
        }
        let (left, right) = (left.node, right.node);
        if matches!(outer, Outer::Right | Outer::Both) && !right.outer(0).is_disjoint(&left.written()) {
            return Err(SqlError::syntax("the right side of a RIGHT or FULL join can't read the left one"));
        }
        let node = match outer {
            Outer::Neither => left.join(JoinKind::Inner, right, conditions),
            Outer::Left => left.join(JoinKind::Left, right, conditions),
            Outer::Right => right.join(JoinKind::Left, left, conditions),
            Outer::Both => {
                let lonely = right.clone().join(JoinKind::Anti, left.clone(), conditions.clone());
                // Both sides are read twice.
                self.count_joins(8)?;
                self.grow(size_of_node(&lonely))?;
                Node::Union { inputs: vec![left.join(JoinKind::Left, right, conditions), lonely] }
            }
        };
        Ok(Relation { node: node.project(computed), fields })
    }

    fn factor(&mut self, factor: &'a TableFactor, before: &[Field]) -> Result<Relation> {
        self.count_relation()?;
        let (relation, alias) = match factor {
            TableFactor::Table {
                name,
                alias,
                args: None,
                version: None,
                sample: None,
                with_hints,
                partitions,
                ..
            } if with_hints.is_empty() && partitions.is_empty() => (self.table(name)?, alias),
            TableFactor::Table { name, alias, args: Some(list), with_ordinality, .. } => (
                self.function(
                    &split_name(name)?.1.value,
                    arguments(&list.args)?,
                    *with_ordinality,
                    alias.as_ref(),
                    before,
                )?,
                alias,
            ),
            TableFactor::Function { name, args, alias, .. } => (
                self.function(&split_name(name)?.1.value, arguments(args)?, false, alias.as_ref(), before)?,
                alias,
            ),
            TableFactor::UNNEST { alias, array_exprs, with_offset: false, with_ordinality, .. } => (
                self.function(
                    "unnest",
                    array_exprs.iter().collect(),
                    *with_ordinality,
                    alias.as_ref(),
                    before,
                )?,
                alias,
            ),
            TableFactor::Derived { lateral, subquery, alias } => {
                let visible = if *lateral { before.to_vec() } else { Vec::new() };
                (self.within(visible, |planner| planner.query(subquery))?, alias)
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                (self.deeper(4, |planner| planner.joins(table_with_joins, before))?, alias)
            }
            _ => return Err(SqlError::unsupported("this kind of table")),
        };
        let relation = self.aliased(relation, alias.as_ref())?;
        let bytes = |field: &Field| size_of::<Field>() + field.table.len() + field.name.len();
        self.state.budget.hold(relation.fields.iter().map(bytes).sum()).map(|()| relation)
    }

    pub(super) fn aliased(
        &self,
        mut relation: Relation,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Relation> {
        let Some(alias) = alias else { return Ok(relation) };
        relation.fields.retain(|field| !field.is_replaced);
        if alias.columns.len() > relation.fields.len() {
            let message = format!("{} has {} columns, and more are named", alias.name, relation.fields.len());
            return Err(SqlError::syntax(message).at(alias.name.span));
        }
        let table = self.name_of(&alias.name)?;
        relation.fields.iter_mut().for_each(|field| field.table = table.clone());
        for (field, column) in relation.fields.iter_mut().zip(&alias.columns) {
            field.name = self.name_of(&column.name)?;
        }
        Ok(relation)
    }

    /// The rows of a function; one that gives a value gives one row. A single column is called like the
    /// table.
    fn function(
        &mut self,
        name: &str,
        written: Vec<&'a ast::Expr>,
        is_numbered: bool,
        alias: Option<&ast::TableAlias>,
        before: &[Field],
    ) -> Result<Relation> {
        let name = name.to_ascii_lowercase();
        let mut arguments = self.within(before.to_vec(), |planner| planner.exprs(written))?;
        let mut relation = match self.table_function(&name, &mut arguments, is_numbered)? {
            Some(relation) => relation,
            None => {
                let (value, slot) = (self.apply(&name, arguments)?, self.slot());
                let fields = vec![Field::new(self.folded(&name), slot, value.sql_type)];
                Relation { node: Node::Values { rows: vec![vec![value.expr]], slots: vec![slot] }, fields }
            }
        };
        relation.fields.iter_mut().for_each(|field| field.table = name.clone());
        if let Some(alias) = alias.filter(|_| relation.fields.len() == 1 + usize::from(is_numbered)) {
            relation.fields[0].name = self.name_of(&alias.name)?;
        }
        Ok(relation)
    }

    /// What WITH has named comes first, then the user's tables and views, then those of the extension.
    fn table(&mut self, name: &ast::ObjectName) -> Result<Relation> {
        let ((schema, last), catalog) = (split_name(name)?, self.setting.catalog);
        if schema.is_none()
            && let Some(relation) = self.named_query(last)?
        {
            return Ok(relation);
        }
        let schema = schema.map(|schema| schema.value.to_ascii_lowercase());
        let view = catalog
            .query_view(&last.value)
            .filter(|_| schema.as_ref().is_none_or(|schema| schema == "public"));
        let added = || self.setting.extension?.table(schema.as_deref(), &last.value.to_ascii_lowercase());
        let mut relation = match (self.find_table(name), view) {
            (Ok(table), _) => {
                let (scan, fields) = self.scan(table);
                Relation { node: Node::Scan(Box::new(scan)), fields }
            }
            (Err(_), Some(view)) => {
                self.query_view(view).map_err(|error| SqlError { position: None, ..error }.at(last.span))?
            }
            (Err(error), None) => {
                let table = added().ok_or(error)?;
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
        relation.fields.iter_mut().for_each(|field| field.table = self.folded(&last.value));
        Ok(relation)
    }

    /// The server's own tables are not there for SQL.
    pub(super) fn find_table(&self, name: &ast::ObjectName) -> Result<TableId> {
        let ((schema, last), catalog) = (split_name(name)?, self.setting.catalog);
        let is_public = schema.is_none_or(|schema| schema.value.eq_ignore_ascii_case("public"));
        catalog
            .find(&last.value)
            .filter(|table| is_public && !catalog.table(*table).is_internal())
            .ok_or_else(|| {
                let tables = catalog
                    .tables
                    .iter()
                    .filter(|table| !table.is_internal())
                    .map(|table| table.name.as_str());
                let hint = did_you_mean(
                    &last.value,
                    tables.chain(catalog.query_views.iter().map(|view| view.name.as_str())),
                );
                SqlError::new(ErrorKind::UnknownTable, format!("there is no table {name}{hint}"))
                    .at(last.span)
            })
    }

    /// A walk over all of a table's rows, with the columns that clients know.
    pub(super) fn scan(&mut self, id: TableId) -> (Scan, Vec<Field>) {
        let catalog = self.setting.catalog;
        let (table, first) = (catalog.table(id), self.state.frame.slots);
        let load = |(column, place): (&ColumnDef, &_)| Load {
            slot: self.slot(),
            place: *place,
            column_type: column.column_type,
        };
        let columns: Arc<[Load]> = table.columns.iter().zip(&table.layout.slots).map(load).collect();
        let fields = table.visible().iter().zip(&*columns).map(|(column, load)| Field {
            table: self.folded(&table.name),
            declared: Some(column.column_type),
            ..Field::new(self.folded(&column.name), load.slot, column.column_type.into())
        });
        let fields = fields.collect();
        let placement = match table.partition_column {
            _ if catalog.is_replicated(id) => Placement::Replicated,
            None if table.is_view() => Placement::Parts,
            _ => Placement::All,
        };
        let mask = self.setting.masks_personal.then(|| Mask::of(catalog, id)).flatten().map(Arc::new);
        let (ranges, conditions, early, late) = Default::default();
        (
            Scan {
                table: id,
                first,
                columns,
                mask,
                hides_order: self.setting.masks_personal && has_personal_order(catalog, id),
                placement,
                access: Access::WALK,
                ranges,
                conditions,
                summary: None,
                early,
                late,
            },
            fields,
        )
    }

    /// The rows of a view that is not stored. Its query sees nothing of the statement that reads it.
    pub(super) fn query_view(&mut self, view: &QueryView) -> Result<Relation> {
        let in_view =
            |error: SqlError| SqlError { message: format!("view {}: {}", view.name, error.message), ..error };
        let script = Script::parse(&view.sql, &self.state.budget)
            .map_err(in_view)?
            .filter(|script| script.parameters == 0);
        let Some((script, [crate::script::Syntax { tree: ast::Statement::Query(query), .. }])) =
            script.as_ref().map(|script| (script, &script.statements[..]))
        else {
            return Err(in_view(SqlError::syntax("expected one query without parameters")));
        };
        // A view gives the same to every client, but for the case of its names.
        let setting =
            super::PlanContext { conventions: super::Conventions::VoltDb, extension: None, ..*self.setting };
        let mut planner = Planner::new(&setting, std::mem::take(&mut self.state));
        let relation = script.with_stack(|| planner.query(query));
        self.state = planner.state;
        let mut relation = relation.map_err(in_view)?;
        if !view.columns.is_empty() && view.columns.len() != relation.fields.len() {
            let (named, selected) = (view.columns.len(), relation.fields.len());
            return Err(in_view(SqlError::syntax(format!(
                "{named} columns are named, and {selected} selected"
            ))));
        }
        for (position, field) in relation.fields.iter_mut().enumerate() {
            field.name = self.folded(view.columns.get(position).unwrap_or(&field.name));
        }
        Ok(relation)
    }
}

/// Takes the column that USING names out of sight, and gives one that may stand for it.
fn replace_field(fields: &mut [Field], name: &ast::Ident) -> Result<Field> {
    let missing =
        || SqlError::new(ErrorKind::UnknownColumn, format!("{name} is not on both sides of the join"));
    let found = find_field(fields, None, name)
        .and_then(|found| found.ok_or_else(missing))
        .map_err(|error| error.at(name.span))?
        .clone();
    fields
        .iter_mut()
        .filter(|field| field.slot == found.slot && field.name == found.name)
        .for_each(|field| field.is_replaced = true);
    Ok(Field { table: String::new(), ..found })
}
