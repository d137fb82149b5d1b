//! Views: what they group, count and call their columns.

use super::{
    super::{
        DdlError, Position, read,
        render::table_text,
        statement::{AggregateWord, ColumnRef, CreateView, Expr, ExprKind, Literal, Name, Statement},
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

/// A SELECT item or a GROUP BY item, looked up.
#[derive(Clone, Debug, PartialEq)]
enum Resolved {
    Group(GroupExpr),
    Aggregate(Aggregate),
}

impl Builder {
    /// The inner error says why a view that may be right can't be stored.
    pub(super) fn view(&self, create: &CreateView) -> Result<Result<TableDef, DdlError>, DdlError> {
        let is_view =
            self.catalog.find(&create.source.text).is_some_and(|id| self.catalog.table(id).is_view());
        if is_view || self.catalog.query_view(&create.source.text).is_some() {
            return Ok(Err(DdlError::at(create.source.at, "a stored view over a view is not supported")));
        }
        if let Some(inner) = create.items.iter().find_map(|item| item.expr.kind.inner_aggregate()) {
            let message = "an aggregate stands by itself in a stored view, not within an expression";
            return Ok(Err(DdlError::at(inner.at, message)));
        }
        let source_id = self.find(&create.source, "table or stream")?;
        let source = self.catalog.table(source_id);
        if source.is_internal() {
            return Err(DdlError::at(create.source.at, "the server's own tables have no views"));
        }
        let items = create.items.iter().map(|item| &item.expr).skip(COLUMNS_MAX);
        if let Some(item) = items.chain(create.groups.iter().skip(COLUMNS_MAX)).next() {
            return Err(DdlError::at(item.at, format!("more than {COLUMNS_MAX} columns")));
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
        if create.is_live
            && let Some(condition) = create.filter.iter().find(|expr| scope.loses_precision(expr))
        {
            let message = "a materialized view rounds this FLOAT literal: write CAST(literal AS FLOAT)";
            return Ok(Err(DdlError::at(condition.at, message)));
        }
        if let Some(at) = scope.aggregates()? {
            let message =
                "a stored view selects all it groups by, in the order of GROUP BY, and then its aggregates";
            return Ok(Err(DdlError::at(at, message)));
        }
        let columns = scope.columns()?;
        let view = scope.view;
        let computes = !view.computed.is_empty();
        let table = TableDef {
            name: create.name.text.clone(),
            layout: Layout::new(columns.iter().map(|column| column.column_type)),
            columns,
            partition_column: partition_column(&view, source),
            kind: TableKind::View(view),
            primary_key: None,
            uniques: Vec::new(),
            indexes: Vec::new(),
            expression_indexes: Vec::new(),
            ttl: None,
        };
        // Casts and brackets may have come in, and the canonical text has to read.
        let is_stored =
            |text: &str| matches!(read::statements(text).as_deref(), Ok([Statement::CreateView(_)]));
        if computes && !is_stored(&table_text(&self.catalog, &table)) {
            return Err(DdlError::at(
                create.name.at,
                "the view's expressions are too long, or nested too deeply",
            ));
        }
        Ok(Ok(table))
    }
}

/// Which of the view's columns holds the source's partitioning column. `None` too when the view does not
/// group by it: then each partition has a part of each group.
pub(super) fn partition_column(view: &ViewDef, source: &TableDef) -> Option<usize> {
    let column = source.partition_column?;
    view.groups.iter().position(|group| *group == GroupExpr::Column(column))
}

struct Scope<'a> {
    source: Source<'a>,
    create: &'a CreateView,
    /// Under way.
    view: ViewDef,
}

impl<'a> Scope<'a> {
    fn groups(&mut self) -> Result<(), DdlError> {
        for item in &self.create.groups {
            match self.resolve_group(item)? {
                Resolved::Group(group) if self.view.groups.contains(&group) => {
                    return Err(DdlError::at(item.at, "the view groups by this already"));
                }
                Resolved::Group(group) => self.view.groups.push(group),
                Resolved::Aggregate(_) => {
                    return Err(DdlError::at(item.at, "a view can't group by an aggregate"));
                }
            }
        }
        Ok(())
    }

    /// A GROUP BY item: an expression, or the alias of one that is selected. Columns come before aliases.
    fn resolve_group(&mut self, item: &Expr) -> Result<Resolved, DdlError> {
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

    /// What follows the groups in SELECT. Answers the place of an item that is out of that order.
    fn aggregates(&mut self) -> Result<Option<Position>, DdlError> {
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

    fn resolve(&mut self, item: &Expr) -> Result<Resolved, DdlError> {
        Ok(match &item.kind {
            ExprKind::Call { function: Function::Truncate(unit), arguments } => {
                let column = self.column_of(&arguments[0], Some(TIME))?;
                Resolved::Group(GroupExpr::Truncate { unit: *unit, column })
            }
            ExprKind::Call { function: Function::TimeWindow { unit, count, end }, arguments } => {
                let column = self.column_of(&arguments[0], Some(TIME))?;
                Resolved::Group(GroupExpr::TimeWindow { unit: *unit, count: *count, column, end: *end })
            }
            ExprKind::Aggregate { function, of: None } => {
                debug_assert_eq!(*function, AggregateWord::Count);
                Resolved::Aggregate(Aggregate::CountAll)
            }
            ExprKind::Aggregate { function, of: Some(of) } => {
                let column = self.column_of(of, (*function == AggregateWord::Sum).then_some(NUMBER))?;
                Resolved::Aggregate(match function {
                    AggregateWord::Count => Aggregate::Count(column),
                    AggregateWord::CountDistinct => Aggregate::CountDistinct(column),
                    AggregateWord::Sum => Aggregate::Sum(column),
                    AggregateWord::Min => Aggregate::Min(column),
                    AggregateWord::Max => Aggregate::Max(column),
                })
            }
            _ => Resolved::Group(GroupExpr::Column(self.column_of(item, None)?)),
        })
    }

    /// The column of the source that the expression is, or the one that is computed by it.
    fn column_of(&mut self, expr: &Expr, wanted: Option<ExpectedType>) -> Result<usize, DdlError> {
        let typed = match wanted {
            Some(wanted) => self.source.operand(expr, wanted)?,
            None => self.source.value(expr)?,
        };
        if let Expression::Column(column) = typed.expression {
            return Ok(column);
        }
        let Typed { expression, value_type: Some(column_type), nullable, .. } = typed else {
            return Err(DdlError::at(expr.at, "NULL by itself has no type: CAST(NULL AS …) has"));
        };
        Ok(self.computed(Computed { expression, column_type, nullable }))
    }

    fn computed(&mut self, computed: Computed) -> usize {
        let known = self.view.computed.iter().position(|known| *known == computed);
        let position = known.unwrap_or_else(|| {
            self.view.computed.push(computed);
            self.view.computed.len() - 1
        });
        self.source.table.columns.len() + position
    }

    fn filter(&mut self) -> Result<(), DdlError> {
        for condition in &self.create.filter {
            let comparison = match &condition.kind {
                ExprKind::Compare { op, operands } => match self.literal(operands)? {
                    Some(value) => Comparison { column: self.column_of(&operands[0], None)?, op: *op, value },
                    None => self.any_condition(condition)?,
                },
                ExprKind::IsNull(of) => self.null(of, CompareOp::IsNull)?,
                ExprKind::Not(of) => match &of.kind {
                    ExprKind::IsNull(of) => self.null(of, CompareOp::IsNotNull)?,
                    _ => self.any_condition(condition)?,
                },
                _ => self.any_condition(condition)?,
            };
            self.view.filter.push(comparison);
        }
        Ok(())
    }

    fn null(&mut self, of: &Expr, op: CompareOp) -> Result<Comparison, DdlError> {
        Ok(Comparison { column: self.column_of(of, None)?, op, value: Value::Null })
    }

    /// The right side, if it is a literal that the left side may be.
    fn literal(&self, [left, right]: &[Expr; 2]) -> Result<Option<Value>, DdlError> {
        let ExprKind::Literal(kind) = &right.kind else { return Ok(None) };
        let Some(value_type) = self.source.value(left)?.value_type else { return Ok(None) };
        Ok(columns::value_of(&Literal { kind: kind.clone(), at: right.at }, value_type).ok())
    }

    /// Returns whether a comparison converts a FLOAT literal to an exact type, and so can select different
    /// rows than a query, which converts the other operand to FLOAT.
    fn loses_precision(&self, condition: &Expr) -> bool {
        let ExprKind::Compare { operands, .. } = &condition.kind else { return false };
        let right = self.source.value(&operands[1]).map(|typed| typed.expression);
        let Ok(Expression::Literal(Value::Float(float))) = right else { return false };
        // The two agree if the converted literal equals the FLOAT and its neighbors do not.
        let neighbors = match self.literal(operands) {
            Ok(Some(Value::BigInt(n))) => [n.saturating_sub(1), n, n.saturating_add(1)].map(|n| n as f64),
            Ok(Some(Value::Decimal(Decimal(n)))) => [n - 1, n, n + 1].map(|n| Decimal(n).to_f64()),
            _ => return false,
        };
        neighbors.map(|neighbor| neighbor == float) != [false, true, false]
    }

    /// A condition that is no comparison with a literal, as one: `CASE WHEN condition THEN 1 ELSE 0 END = 1`.
    fn any_condition(&mut self, condition: &Expr) -> Result<Comparison, DdlError> {
        let number = |number: i64| Expression::Literal(Value::BigInt(number));
        let branches = vec![(self.source.condition(condition)?, number(1))];
        let expression = Expression::Case { branches, otherwise: Some(Box::new(number(0))) };
        let column = self.computed(Computed { expression, column_type: Type::BigInt, nullable: false });
        Ok(Comparison { column, op: CompareOp::Equal, value: Value::BigInt(1) })
    }

    fn columns(&self) -> Result<Vec<ColumnDef>, DdlError> {
        let names = &self.create.column_names;
        if !names.is_empty() && names.len() != self.create.items.len() {
            let message = format!("{} names for {} columns", names.len(), self.create.items.len());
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
                (None, None, _) => format!("C{}", position + 1),
            };
            if columns.iter().any(|known| known.name == name) {
                return Err(DdlError::at(item.expr.at, format!("the view has a column {name} already")));
            }
            columns.push(ColumnDef {
                name,
                column_type,
                nullable,
                default: Value::Null,
                default_now: false,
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

    /// Sums are as wide as can be: VoltDB's BIGINT for integers.
    fn aggregate_type(&self, aggregate: &Aggregate) -> (Type, bool) {
        // Without groups there is a row even of no rows.
        let of = |column: &usize| {
            let (column_type, nullable) = self.view.column(self.source.table, *column);
            (column_type, nullable || self.view.groups.is_empty())
        };
        match aggregate {
            Aggregate::CountAll | Aggregate::Count(_) | Aggregate::CountDistinct(_) => (Type::BigInt, false),
            Aggregate::Min(column) | Aggregate::Max(column) => of(column),
            Aggregate::Sum(column) => match of(column) {
                (column_type, nullable) if column_type.is_integer() => (Type::BigInt, nullable),
                other => other,
            },
        }
    }
}
