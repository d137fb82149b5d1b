//! Validates materialized views: resolves their filter, groups and aggregates, and derives their columns.

use super::{
    super::{
        DdlError, DdlErrorKind, Dialect, Position, Result, read,
        render::table_text,
        statement::{AggregateFunction, ColumnRef, CreateView, Expr, ExprKind, Literal, Name, Statement},
    },
    Builder,
    columns::{self, COLUMNS_MAX},
    expression::{ExpectedType, NUMBER, Source, TIME, Typed},
};
use crate::{
    catalog::{
        Aggregate, ColumnDef, CompareOp, Comparison, Computed, GroupExpr, TableDef, TableKind, ViewDef,
    },
    expression::{Expression, Function},
    row::Layout,
    types::Type,
    value::{Decimal, Value},
};

/// A resolved SELECT or GROUP BY item.
#[derive(Clone, Debug, PartialEq)]
enum Resolved {
    Group(GroupExpr),
    Aggregate(Aggregate),
}

impl Builder {
    /// Builds a materialized view. The outer error means that the statement is invalid. The inner error means
    /// that the view cannot be materialized, but may still work as a virtual view.
    pub(super) fn view(&self, create: &CreateView) -> Result<Result<TableDef>> {
        let is_view =
            self.catalog.find(&create.source.text).is_some_and(|id| self.catalog.table(id).is_view());
        if is_view || self.catalog.query_view(&create.source.text).is_some() {
            return Ok(Err(DdlErrorKind::Unsupported
                .at(create.source.at, "a materialized view over another view is not supported")));
        }
        if let Some(inner) = create.items.iter().find_map(|item| item.expr.kind.inner_aggregate()) {
            let message = "an aggregate inside an expression is not supported in a materialized view";
            return Ok(Err(DdlErrorKind::Unsupported.at(inner.at, message)));
        }

        let source_id = self.find(&create.source, "table or stream")?;
        let source = self.catalog.table(source_id);
        if source.is_internal() {
            return Err(DdlError::at(create.source.at, "cannot create a view on a system table"));
        }

        let items = create.items.iter().map(|item| &item.expr).skip(COLUMNS_MAX);
        if let Some(item) = items.chain(create.groups.iter().skip(COLUMNS_MAX)).next() {
            return Err(DdlError::at(item.at, format!("too many columns: more than {COLUMNS_MAX}")));
        }

        let view = ViewDef {
            source: source_id,
            computed: Vec::new(),
            groups: Vec::new(),
            aggregates: Vec::new(),
            filter: Vec::new(),
        };

        let name = &create.source_alias.as_ref().unwrap_or(&create.source).text;
        let mut scope = Scope { source: Source { table: source, name }, create, view };
        scope.filter()?;
        scope.groups()?;

        if let Some(condition) = create.filter.iter().find(|expr| scope.loses_precision(expr)) {
            let message = "a materialized view rounds this FLOAT literal: write CAST(literal AS FLOAT)";
            return Ok(Err(DdlError::at(condition.at, message)));
        }

        if let Some(at) = scope.aggregates()? {
            let message = "a materialized view must select all GROUP BY expressions in order, followed by its \
                 aggregates";
            return Ok(Err(DdlError::at(at, message)));
        }

        let columns = scope.columns()?;
        let view = scope.view;
        let computes = !view.computed.is_empty();
        let layout = Layout::new(columns.iter().map(|column| column.column_type));
        let table = TableDef {
            partition_column: partition_column(&view, source),
            ..TableDef::new(create.name.text.clone(), TableKind::View(view), layout, columns)
        };

        // The canonical DDL may add casts and parentheses, and must still fit within the parser's limits.
        let parses_as_materialized =
            |text: &str| matches!(read::statements(text).as_deref(), Ok([Statement::CreateView(_)]));
        if computes && !parses_as_materialized(&table_text(&self.catalog, &table)) {
            return Err(DdlError::at(
                create.name.at,
                "the view's expressions are too long, or nested too deeply",
            ));
        }

        Ok(Ok(table))
    }
}

/// Returns the view column that holds the source's partition column. If the view does not group by that
/// column, returns `None`, and each partition holds partial aggregates.
pub(super) fn partition_column(view: &ViewDef, source: &TableDef) -> Option<usize> {
    let column = source.partition_column?;
    view.groups.iter().position(|group| *group == GroupExpr::Column(column))
}

struct Scope<'a> {
    source: Source<'a>,
    create: &'a CreateView,
    /// The view being built.
    view: ViewDef,
}

impl<'a> Scope<'a> {
    fn groups(&mut self) -> Result<()> {
        for item in &self.create.groups {
            match self.resolve_group(item)? {
                Resolved::Group(group) if self.view.groups.contains(&group) => {
                    return Err(DdlError::at(item.at, "this expression is already in GROUP BY"));
                }
                Resolved::Group(group) => self.view.groups.push(group),
                Resolved::Aggregate(_) => {
                    return Err(DdlError::at(item.at, "aggregates are not allowed in GROUP BY"));
                }
            }
        }

        Ok(())
    }

    /// Resolves a GROUP BY item, which is an expression or a SELECT alias. Column names take precedence.
    fn resolve_group(&mut self, item: &Expr) -> Result<Resolved> {
        if let ExprKind::Column(ColumnRef { table: None, column }) = &item.kind
            && self.source.table.column(&column.text).is_none()
            && let Some(aliased) = self.aliased(column)
        {
            return self.resolve(aliased);
        }
        self.resolve(item)
    }

    fn aliased(&self, alias: &Name) -> Option<&'a Expr> {
        let has_alias = |name: &Option<Name>| name.as_ref().is_some_and(|name| name.text == alias.text);
        self.create.items.iter().find(|item| has_alias(&item.alias)).map(|item| &item.expr)
    }

    /// Resolves the aggregates that follow the groups in the SELECT list. Returns the position of the first
    /// item that is out of order or missing, if any.
    fn aggregates(&mut self) -> Result<Option<Position>> {
        for (position, item) in self.create.items.iter().enumerate() {
            match self.resolve(&item.expr)? {
                Resolved::Group(group) if self.view.groups.get(position) == Some(&group) => {}
                Resolved::Aggregate(aggregate) if position >= self.view.groups.len() => {
                    self.view.aggregates.push(aggregate);
                }
                _ => return Ok(Some(item.expr.at)),
            }
        }

        Ok(self.create.groups.get(self.create.items.len()).map(|group| group.at))
    }

    fn resolve(&mut self, item: &Expr) -> Result<Resolved> {
        Ok(match &item.kind {
            ExprKind::Call { function: Function::Truncate(unit), arguments } => {
                let column = self.column_of(&arguments[0], Some(TIME))?;
                Resolved::Group(GroupExpr::Truncate { unit: *unit, column })
            }
            ExprKind::Call { function: Function::TimeWindow { unit, count, end }, arguments } => {
                let column = self.column_of(&arguments[0], Some(TIME))?;
                Resolved::Group(GroupExpr::TimeWindow { unit: *unit, count: *count, column, end: *end })
            }
            ExprKind::Aggregate { function, operand: None } => {
                debug_assert_eq!(*function, AggregateFunction::Count);
                Resolved::Aggregate(Aggregate::CountAll)
            }
            ExprKind::Aggregate { function, operand: Some(operand) } => {
                let column =
                    self.column_of(operand, (*function == AggregateFunction::Sum).then_some(NUMBER))?;
                Resolved::Aggregate(match function {
                    AggregateFunction::Count => Aggregate::Count(column),
                    AggregateFunction::CountDistinct => Aggregate::CountDistinct(column),
                    AggregateFunction::Sum => Aggregate::Sum(column),
                    AggregateFunction::Min => Aggregate::Min(column),
                    AggregateFunction::Max => Aggregate::Max(column),
                })
            }
            _ => Resolved::Group(GroupExpr::Column(self.column_of(item, None)?)),
        })
    }

    /// Returns the column index for `expr`, adding a computed column unless it is a plain source column.
    fn column_of(&mut self, expr: &Expr, wanted: Option<ExpectedType>) -> Result<usize> {
        let typed = match wanted {
            Some(wanted) => self.source.operand(expr, wanted)?,
            None => self.source.value(expr)?,
        };
        if let Expression::Column(column) = typed.expression {
            return Ok(column);
        }

        let Typed { expression, value_type: Some(column_type), nullable, .. } = typed else {
            return Err(DdlError::at(expr.at, "cannot determine the type of NULL; use CAST(NULL AS type)"));
        };

        Ok(self.computed(Computed { expression, column_type, nullable }))
    }

    fn computed(&mut self, computed: Computed) -> usize {
        let existing = self.view.computed.iter().position(|existing| *existing == computed);
        let position = existing.unwrap_or_else(|| {
            self.view.computed.push(computed);
            self.view.computed.len() - 1
        });
        self.source.table.columns.len() + position
    }

    fn filter(&mut self) -> Result<()> {
        for condition in &self.create.filter {
            let comparison = match &condition.kind {
                ExprKind::Compare { op, operands } => match self.literal(operands)? {
                    Some(value) => Comparison { column: self.column_of(&operands[0], None)?, op: *op, value },
                    None => self.any_condition(condition)?,
                },
                ExprKind::IsNull(operand) => self.null(operand, CompareOp::IsNull)?,
                ExprKind::Not(negated) => match &negated.kind {
                    ExprKind::IsNull(operand) => self.null(operand, CompareOp::IsNotNull)?,
                    _ => self.any_condition(condition)?,
                },
                _ => self.any_condition(condition)?,
            };
            self.view.filter.push(comparison);
        }

        Ok(())
    }

    fn null(&mut self, operand: &Expr, op: CompareOp) -> Result<Comparison> {
        Ok(Comparison { column: self.column_of(operand, None)?, op, value: Value::Null })
    }

    /// Returns the right operand if it is a literal that converts to the left operand's type.
    fn literal(&self, operands @ [left, right]: &[Expr; 2]) -> Result<Option<Value>> {
        self.source.check_tokens(operands)?;
        let ExprKind::Literal(kind) = &right.kind else { return Ok(None) };
        let Some(value_type) = self.source.value(left)?.value_type else { return Ok(None) };
        Ok(columns::typed_literal(&Literal { kind: kind.clone(), at: right.at }, value_type).ok())
    }

    /// Returns whether a comparison with a FLOAT literal could select different rows in a view than in a
    /// query. A view converts the literal to the other operand's type, whereas a query converts that operand
    /// to FLOAT.
    fn loses_precision(&self, condition: &Expr) -> bool {
        let ExprKind::Compare { operands, .. } = &condition.kind else { return false };
        let right = self.source.value(&operands[1]).map(|typed| typed.expression);
        let Ok(Expression::Literal(Value::Float(float))) = right else { return false };

        // The view and the query agree if the converted literal is the only value of its type that converts
        // back to this FLOAT. Checking its two neighbors is enough.
        let neighbors = match self.literal(operands) {
            Ok(Some(Value::BigInt(bound))) => {
                [bound.saturating_sub(1), bound, bound.saturating_add(1)].map(|bound| bound as f64)
            }
            Ok(Some(Value::Decimal(Decimal(bound)))) => {
                [bound - 1, bound, bound + 1].map(|bound| Decimal(bound).to_f64())
            }
            _ => return false,
        };
        neighbors.map(|neighbor| neighbor == float) != [false, true, false]
    }

    /// Converts an arbitrary condition to the comparison `CASE WHEN condition THEN 1 ELSE 0 END = 1`.
    fn any_condition(&mut self, condition: &Expr) -> Result<Comparison> {
        let number = |number: i64| Expression::Literal(Value::BigInt(number));
        let branches = vec![(self.source.condition(condition)?, number(1))];
        let expression = Expression::Case { branches, otherwise: Some(Box::new(number(0))) };
        let column = self.computed(Computed { expression, column_type: Type::BigInt, nullable: false });
        Ok(Comparison { column, op: CompareOp::Equal, value: Value::BigInt(1) })
    }

    /// Checks that a view in PostgreSQL's dialect stores the values that PostgreSQL would compute.
    fn check_portable(&self) -> Result<()> {
        let create = self.create;
        let table = self.source.table;
        let is_portable =
            |filter: &Expr| self.source.condition(filter).is_ok_and(|condition| condition.is_portable(table));

        // A number in GROUP BY is a position in PostgreSQL.
        let has_position = create.groups.iter().any(|group| matches!(group.kind, ExprKind::Literal(_)));
        if self.view.has_portable_columns(table) && create.filter.iter().all(is_portable) && !has_position {
            return Ok(());
        }

        let message = "these expressions are not supported in a materialized view with PostgreSQL conventions; \
             use `tollgate sql --voltdb` to create it with VoltDB's";
        Err(DdlErrorKind::Unsupported.at(create.name.at, message))
    }

    fn columns(&self) -> Result<Vec<ColumnDef>> {
        let is_postgresql = self.create.dialect == Dialect::PostgreSql;
        if is_postgresql {
            self.check_portable()?;
        }

        let names = &self.create.column_names;
        if !names.is_empty() && names.len() != self.create.items.len() {
            let message = format!(
                "the view specifies {} column names, but its query returns {} columns",
                names.len(),
                self.create.items.len()
            );
            return Err(DdlError::at(self.create.name.at, message));
        }

        let types = self.view.groups.iter().map(|group| self.group_type(group));
        let types = types.chain(self.view.aggregates.iter().map(|aggregate| self.aggregate_type(aggregate)));
        let mut columns: Vec<ColumnDef> = Vec::new();

        for (position, (column_type, nullable)) in types.enumerate() {
            let item = &self.create.items[position];
            let name = match (names.get(position), &item.alias, &item.expr.kind) {
                (Some(name), _, _) | (None, Some(name), _) => name.text.clone(),
                (None, None, ExprKind::Column(reference)) => reference.column.text.clone(),
                (None, None, ExprKind::Aggregate { function, .. }) if is_postgresql => match function {
                    AggregateFunction::CountDistinct => "COUNT".to_owned(),
                    other => format!("{other:?}").to_ascii_uppercase(),
                },
                (None, None, _) if is_postgresql => {
                    return Err(DdlError::at(
                        item.expr.at,
                        "a materialized view needs an alias for this column",
                    ));
                }
                (None, None, _) => format!("C{}", position + 1),
            };
            if columns.iter().any(|existing| existing.name == name) {
                return Err(DdlErrorKind::DuplicateColumn
                    .at(item.expr.at, format!("the view already has a column named {name}")));
            }

            columns.push(ColumnDef {
                name,
                column_type,
                nullable,
                default: Value::Null,
                default_now: false,
                refinement: self.view.refinement(self.source.table, position),
                spelling: None,
                hidden: false,
                personal: false,
                added: 0,
            });
        }

        Ok(columns)
    }

    fn group_type(&self, group: &GroupExpr) -> (Type, bool) {
        let (GroupExpr::Column(column)
        | GroupExpr::Truncate { column, .. }
        | GroupExpr::TimeWindow { column, .. }) = group;
        self.view.column(self.source.table, *column)
    }

    /// Returns an aggregate's type and nullability. Integer sums are BIGINT, as in VoltDB.
    fn aggregate_type(&self, aggregate: &Aggregate) -> (Type, bool) {
        // Without GROUP BY, an empty source still produces one row, in which these aggregates are NULL.
        let type_of = |column: &usize| {
            let (column_type, nullable) = self.view.column(self.source.table, *column);
            (column_type, nullable || self.view.groups.is_empty())
        };

        match aggregate {
            Aggregate::CountAll | Aggregate::Count(_) | Aggregate::CountDistinct(_) => (Type::BigInt, false),
            Aggregate::Min(column) | Aggregate::Max(column) => type_of(column),
            Aggregate::Sum(column) => match type_of(column) {
                (column_type, nullable) if column_type.is_integer() => (Type::BigInt, nullable),
                other => other,
            },
        }
    }
}
