//! Planning of a single SELECT: WHERE, GROUP BY, HAVING, window functions, the select list, DISTINCT and
//! ORDER BY.

use super::{
    Field, Planner, Relation, Scope, Typed, expression::start_of, query::OrderAndLimit, size_of_expr,
    split_name,
};
use crate::{
    ErrorKind, PlanBudget, SqlError, SqlType,
    error::Result,
    expression::{Expr, Slot, Slots},
    plan::{JoinKind, Node, SortKey},
};
use sqlparser::ast;

/// The planned expressions of all clauses except FROM and WHERE, before they are assembled into nodes.
struct Clauses {
    columns: Vec<(String, Typed)>,
    keys: Vec<Expr>,
    having: Vec<Expr>,
    /// The DISTINCT ON keys, if any.
    distinct: Option<Vec<Expr>>,
    order: Vec<SortKey>,
}

impl<'a> Planner<'a> {
    pub(super) fn select(
        &mut self,
        select: &'a ast::Select,
        mut order_and_limit: OrderAndLimit<'a>,
    ) -> Result<Relation> {
        let target_types = std::mem::take(&mut self.insert_types);
        reject_unsupported_clauses(select)?;
        match select.top.as_ref().and_then(|top| top.quantity.as_ref()) {
            Some(ast::TopQuantity::Constant(count)) => {
                order_and_limit.limit = Expr::Literal(i64::try_from(*count).ok().into())
            }
            Some(ast::TopQuantity::Expr(count)) => order_and_limit.limit = self.count(Some(count))?,
            None => {}
        }
        let Relation { node, fields } = self.from(&select.from)?;
        self.with_scope(fields, |planner| {
            let node = node.filter(planner.conditions(select.selection.as_ref())?);
            let clauses = planner.clauses(select, &target_types, order_and_limit.order)?;
            let is_distinct = select.distinct == Some(ast::Distinct::Distinct);
            planner
                .assemble(node, clauses, is_distinct, order_and_limit)
                .map_err(|error| error.at(select.select_token.0.span))
        })
    }

    fn clauses(
        &mut self,
        select: &'a ast::Select,
        target_types: &[SqlType],
        order: &'a [ast::OrderByExpr],
    ) -> Result<Clauses> {
        let scope = self.scope();
        (scope.aggregates, scope.windows, scope.table_functions) =
            (Some(Vec::new()), Some(Vec::new()), Some(Vec::new()));
        scope.named_windows = &select.named_window;
        let mut columns = Vec::new();
        for item in &select.projection {
            self.add_item(item, &mut columns)?;
            super::check_width(columns.len())?;
            self.spend(self.scopes.iter().map(|scope| scope.fields.len()).sum())?;
        }
        // In INSERT … SELECT, an untyped value takes the type of its target column.
        for ((_, typed), target) in
            columns.iter_mut().zip(target_types).filter(|((_, typed), _)| typed.sql_type == SqlType::Unknown)
        {
            *typed = Typed::new(self.convert(typed.clone(), *target)?, *target);
        }
        self.scope().aliases = columns.clone();
        let order =
            order.iter().map(|key| self.result_key(&key.expr).map(|expr| self.sort_key(expr, key.options)));
        let order = order.collect::<Result<_>>()?;
        let distinct = match &select.distinct {
            Some(ast::Distinct::On(keys)) => {
                Some(keys.iter().map(|key| self.result_key(key)).collect::<Result<_>>()?)
            }
            _ => None,
        };
        let group_by = match &select.group_by {
            ast::GroupByExpr::Expressions(keys, modifiers) if modifiers.is_empty() => keys,
            _ => return Err(SqlError::unsupported("this form of GROUP BY")),
        };
        let windows = self.scope().windows.take();
        let having = self.conditions(select.having.as_ref())?;
        let keys =
            group_by.iter().map(|key| self.position(key)?.map_or_else(|| Ok(self.expr(key)?.expr), Ok));
        let keys = keys.collect::<Result<_>>()?;
        self.scope().windows = windows;
        Ok(Clauses { columns, keys, having, distinct, order })
    }

    fn add_item(&mut self, item: &'a ast::SelectItem, columns: &mut Vec<(String, Typed)>) -> Result<()> {
        let (table, options) = match item {
            ast::SelectItem::ExprWithAlias { expr, alias } => {
                columns.push((self.name_of(alias)?, self.expr(expr)?));
                return Ok(());
            }
            ast::SelectItem::UnnamedExpr(expr) => {
                let typed = self.expr(expr)?;
                columns.push((self.default_name(expr, &typed, columns.len()), typed));
                return Ok(());
            }
            ast::SelectItem::Wildcard(options) => (None, options),
            ast::SelectItem::QualifiedWildcard(
                ast::SelectItemQualifiedWildcardKind::ObjectName(table),
                options,
            ) => (Some(split_name(table)?.1), options),
            ast::SelectItem::QualifiedWildcard(..) => {
                return Err(SqlError::unsupported("applying .* to an expression"));
            }
        };
        if !options.to_string().is_empty() {
            return Err(SqlError::unsupported("* with a modifier such as EXCEPT or EXCLUDE")
                .at(options.wildcard_token.0.span));
        }
        let is_selected = |field: &&Field| {
            table.map_or(!field.is_replaced, |table| field.table.eq_ignore_ascii_case(&table.value))
        };
        let before = columns.len();
        columns.extend(
            self.scope().fields.iter().filter(is_selected).map(|field| (field.name.clone(), field.typed())),
        );
        if columns.len() == before {
            let message = table.map_or("SELECT * requires a FROM clause".to_string(), |table| {
                format!("missing FROM-clause entry for table {table}")
            });
            return Err(SqlError::new(ErrorKind::UnknownTable, message).at(options.wildcard_token.0.span));
        }
        self.grow(columns.len() - before)
    }

    /// Returns the name of an output column that has no alias.
    fn default_name(&mut self, mut expr: &ast::Expr, typed: &Typed, position: usize) -> String {
        let is_postgresql = self.is_postgresql();
        loop {
            let name = match expr {
                ast::Expr::Nested(inner) => {
                    expr = inner;
                    continue;
                }
                ast::Expr::Cast { expr: inner, .. } if is_postgresql => {
                    expr = inner;
                    continue;
                }
                ast::Expr::Identifier(name) => Some(name),
                ast::Expr::CompoundIdentifier(names) => names.last(),
                ast::Expr::Function(function) if is_postgresql => {
                    split_name(&function.name).ok().map(|(_, name)| name)
                }
                ast::Expr::Case { .. } if is_postgresql => return "case".to_string(),
                ast::Expr::Extract { .. } if is_postgresql => return "extract".to_string(),
                _ => None,
            };
            let is_match = |field: &&Field| {
                typed.expr == Expr::Slot(field.slot)
                    && name.is_some_and(|name| field.name.eq_ignore_ascii_case(&name.value))
            };
            return match (self.scopes.iter().flat_map(|scope| &scope.fields).find(is_match), name) {
                (Some(field), _) => field.name.clone(),
                (None, Some(name)) if is_postgresql => self.name_of(name).unwrap_or_default(),
                _ if is_postgresql => "?column?".to_string(),
                _ => format!("C{}", position + 1),
            };
        }
    }

    /// Resolves a positional reference such as `ORDER BY 2`. Returns `None` if `expr` is not a number.
    fn position(&mut self, expr: &ast::Expr) -> Result<Option<Expr>> {
        let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), span }) = expr else {
            return Ok(None);
        };
        self.spend(digits.len())?;
        let column = digits
            .parse::<usize>()
            .ok()
            .and_then(|number| self.scope().aliases.get(number.checked_sub(1)?).cloned());
        let (_, typed) = column.ok_or_else(|| {
            SqlError::syntax(format!("position {digits} is not in the select list")).at(*span)
        })?;
        Ok(Some(self.copy(&typed)?.expr))
    }

    /// Plans an ORDER BY or DISTINCT ON key. Output column names take precedence over input column names.
    pub(super) fn result_key(&mut self, expr: &'a ast::Expr) -> Result<Expr> {
        if let ast::Expr::Identifier(name) = expr {
            self.spend(self.scopes.last().map_or(0, |scope| scope.aliases.len()))?;
            let mut found =
                self.scope().aliases.iter().filter(|(alias, _)| alias.eq_ignore_ascii_case(&name.value));
            if let Some((_, typed)) = found.next().cloned() {
                let mut compared = 0;
                if found.inspect(|_| compared += 1).any(|(_, other)| other.expr != typed.expr) {
                    return Err(SqlError::syntax(format!("column {name} is ambiguous in the select list"))
                        .at(start_of(expr)));
                }
                self.spend(compared * size_of_expr(&typed.expr))?;
                return Ok(self.copy(&typed)?.expr);
            }
        }
        self.position(expr)?.map_or_else(|| Ok(self.expr(expr)?.expr), Ok)
    }

    fn assemble(
        &mut self,
        mut node: Node,
        mut clauses: Clauses,
        is_distinct: bool,
        order_and_limit: OrderAndLimit<'a>,
    ) -> Result<Relation> {
        let functions = self.scope().table_functions.take().unwrap_or_default();
        self.count_joins(functions.len())?;
        for function in zip_table_functions(functions) {
            node = node.join(JoinKind::Inner, function, Vec::new());
        }
        node = self.group(node, &mut clauses)?;
        for window in self.scope().windows.take().unwrap_or_default() {
            node = Node::Window { input: Box::new(node), window: Box::new(window), carried: Vec::new() };
        }
        let Clauses { columns, distinct, mut order, .. } = clauses;
        let (written, mut computed, mut fields) = (node.written(), Vec::new(), Vec::new());
        for (name, Typed { expr, sql_type, declared }) in columns {
            // Slots of an enclosing query must be copied, because an outer join may overwrite output slots
            // with NULL.
            let slot = match expr {
                Expr::Slot(slot) if written.contains(&slot) => slot,
                _ => {
                    computed.push((self.slot(), expr));
                    computed[computed.len() - 1].0
                }
            };
            fields.push(Field { declared, ..Field::new(name, slot, sql_type) });
        }
        order.iter_mut().try_for_each(|key| replace(&mut key.expr, &computed, &self.state.budget))?;
        node = node.project(computed);
        if is_distinct {
            let slots: Slots = fields.iter().map(|field| field.slot).collect();
            if order
                .iter()
                .any(|key| key.expr.slots().intersection(&written).any(|slot| !slots.contains(slot)))
            {
                return Err(SqlError::syntax(
                    "for SELECT DISTINCT, ORDER BY expressions must appear in the select list",
                ));
            }
            node =
                Node::Distinct { input: Box::new(node), keys: slots.into_iter().map(Expr::Slot).collect() };
        }
        if let Some(keys) = distinct {
            let sorted = OrderAndLimit::default().sort(node, std::mem::take(&mut order));
            node = Node::Distinct { input: Box::new(sorted), keys };
        }
        Ok(Relation { node: order_and_limit.sort(node, order), fields })
    }

    /// Adds a grouping node if the query aggregates, and rewrites the clauses to read that node's output.
    fn group(&mut self, node: Node, clauses: &mut Clauses) -> Result<Node> {
        let aggregates = self.scope().aggregates.take().unwrap_or_default();
        if aggregates.is_empty() && clauses.keys.is_empty() && clauses.having.is_empty() {
            return Ok(node);
        }
        let mut ungrouped = node.written();
        let mut keys: Vec<(Slot, Expr)> = Vec::new();
        for key in clauses.keys.drain(..) {
            // A plain column keeps its slot, because subqueries and conditions already refer to it.
            keys.push(match key {
                Expr::Slot(slot) if ungrouped.contains(&slot) => (slot, key),
                _ => (self.slot(), key),
            });
        }
        let budget = self.state.budget.clone();
        let Scope { fields, windows, .. } = self.scope();
        let mut results: Slots = aggregates.iter().map(|(slot, _)| *slot).collect();
        results.extend(windows.iter().flatten().map(|window| window.slot));
        let before = keys
            .iter()
            .map(|(_, key)| key)
            .chain(aggregates.iter().flat_map(|(_, aggregate)| aggregate.expressions()));
        if !before.flat_map(Expr::slots).all(|slot| !results.contains(&slot)) {
            return Err(SqlError::syntax(
                "aggregate and window functions are not allowed in GROUP BY or inside an aggregate",
            ));
        }
        keys.iter().for_each(|(slot, _)| _ = ungrouped.remove(slot));
        let exprs = clauses.columns.iter_mut().map(|(_, typed)| &mut typed.expr).chain(&mut clauses.having);
        let exprs = exprs
            .chain(clauses.distinct.iter_mut().flatten())
            .chain(clauses.order.iter_mut().map(|key| &mut key.expr));
        for expr in exprs.chain(windows.iter_mut().flatten().flat_map(|window| window.expressions_mut())) {
            replace(expr, &keys, &budget)?;
            if let Some(slot) = expr.slots().intersection(&ungrouped).next() {
                let name =
                    fields.iter().find(|field| field.slot == *slot).map_or("a column", |field| &field.name);
                return Err(SqlError::syntax(format!(
                    "{name} must appear in the GROUP BY clause or be used in an aggregate function"
                )));
            }
        }
        Ok(Node::Group { input: Box::new(node), keys, aggregates }
            .filter(std::mem::take(&mut clauses.having)))
    }
}

/// Merges the set-returning functions of a select list so that they run in lockstep. A function that reads
/// another's output stays separate.
fn zip_table_functions(functions: Vec<Node>) -> Vec<Node> {
    let mut nodes: Vec<Node> = Vec::new();
    for next in functions {
        match (nodes.last_mut(), next) {
            (
                Some(Node::Function { function, arguments, slots }),
                Node::Function { function: other, arguments: more, slots: own },
            ) if more.iter().all(|argument| !argument.slots().iter().any(|slot| slots.contains(slot))) => {
                *function = function.clone().zip(other);
                arguments.extend(more);
                slots.extend(own);
            }
            (_, next) => nodes.push(next),
        }
    }
    nodes
}

/// Replaces subexpressions that appear in `computed` with their slots.
fn replace(expr: &mut Expr, computed: &[(Slot, Expr)], budget: &PlanBudget) -> Result<()> {
    budget.spend(computed.len() * size_of_expr(expr))?;
    match computed.iter().find(|(_, known)| known == expr && !matches!(known, Expr::Literal(_))) {
        Some((slot, _)) => *expr = Expr::Slot(*slot),
        None => expr.operands_mut().iter_mut().try_for_each(|operand| replace(operand, computed, budget))?,
    }
    Ok(())
}

/// Rejects clauses from other SQL dialects, which the parser accepts and the planner would otherwise ignore.
fn reject_unsupported_clauses(select: &ast::Select) -> Result<()> {
    let clauses = [
        ("SELECT INTO", select.into.is_some()),
        ("EXCLUDE", select.exclude.is_some()),
        ("LATERAL VIEW", !select.lateral_views.is_empty()),
        ("PREWHERE", select.prewhere.is_some()),
        ("CLUSTER BY", !select.cluster_by.is_empty()),
        ("DISTRIBUTE BY", !select.distribute_by.is_empty()),
        ("SORT BY", !select.sort_by.is_empty()),
        ("QUALIFY", select.qualify.is_some()),
        ("CONNECT BY", select.connect_by.is_some()),
        ("this form of TOP", select.top.as_ref().is_some_and(|top| top.percent || top.with_ties)),
        ("an empty select list", select.projection.is_empty()),
    ];
    match clauses.into_iter().find(|(_, is_present)| *is_present) {
        Some((clause, _)) => Err(SqlError::unsupported(clause).at(select.select_token.0.span)),
        None => Ok(()),
    }
}
