//! Planning of a single SELECT: WHERE, GROUP BY, HAVING, window functions, the select list, DISTINCT and
//! ORDER BY.

use super::{
    Field, Planner, Relation, Typed,
    expression::{find_field, start_of},
    grouping::GroupBy,
    query::OrderAndLimit,
    size_of_expr, split_name,
};
use crate::{
    ErrorKind, PlanBudget, SqlError, SqlType,
    error::Result,
    expression::{Expr, Slot, Slots},
    plan::{JoinKind, Node, SortKey},
};
use sqlparser::ast;

/// The planned expressions of all clauses except FROM and WHERE, before they are assembled into nodes.
pub(super) struct Clauses {
    pub(super) columns: Vec<(String, Typed)>,
    pub(super) group_by: GroupBy,
    pub(super) having: Vec<Expr>,
    /// The set-returning function calls, innermost first.
    functions: Vec<Node>,
    /// The DISTINCT ON keys, if any.
    distinct: Option<Vec<Expr>>,
    order: Vec<SortKey>,
}

impl Clauses {
    /// Returns the expressions that are evaluated after grouping.
    pub(super) fn expressions_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let arguments = self.functions.iter_mut().filter_map(|function| match function {
            Node::Function { arguments, .. } => Some(arguments),
            _ => None,
        });
        let columns = self.columns.iter_mut().map(|(_, typed)| &mut typed.expr);
        let lists = [&mut self.having].into_iter().chain(&mut self.distinct).chain(arguments);
        columns.chain(lists.flatten()).chain(self.order.iter_mut().map(|key| &mut key.expr))
    }

    /// Removes and returns the set-returning functions on which GROUP BY depends.
    fn take_grouped_functions(&mut self) -> Vec<Node> {
        let mut read: Slots = self.group_by.keys.iter().flat_map(Expr::slots).collect();
        for function in self.functions.iter().rev() {
            if !function.written().is_disjoint(&read) {
                read.extend(function.outer(0));
            }
        }
        self.functions.extract_if(.., |function| !function.written().is_disjoint(&read)).collect()
    }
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
        scope.aggregates = Some(Vec::new());
        scope.windows = Some(Vec::new());
        scope.table_functions = Some(Vec::new());
        scope.named_windows = &select.named_window;

        let mut columns = Vec::new();
        for item in &select.projection {
            if let ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } = item {
                self.scope().items.push((without_parentheses(expr), columns.len()));
            }

            self.add_item(item, &mut columns)?;
            super::check_width(columns.len())?;
            self.spend(self.scopes.iter().map(|scope| scope.fields.len()).sum())?;
        }

        // In INSERT … SELECT, an untyped value takes the type of its target column.
        for ((_, typed), target) in columns.iter_mut().zip(target_types) {
            *typed = self.adopt_type(typed.clone(), *target)?;
            if typed.sql_type == SqlType::Unknown {
                *typed = Typed::new(self.convert(typed.clone(), *target)?, *target);
            }
        }

        self.scope().aliases = columns.clone();
        let order = self.result_order(order)?;
        let distinct: Option<Vec<Expr>> = match &select.distinct {
            Some(ast::Distinct::On(keys)) => {
                Some(keys.iter().map(|key| self.result_key(key)).collect::<Result<_>>()?)
            }
            _ => None,
        };

        if let Some(keys) = &distinct
            && self.is_postgresql()
        {
            self.spend(order.len() * keys.iter().map(size_of_expr).sum::<usize>())?;
            let leading = order.iter().take_while(|key| keys.contains(&key.expr)).count();
            let is_leading = |key: &Expr| order[..leading].iter().any(|other| other.expr == *key);
            if leading < order.len() && !keys.iter().all(is_leading) {
                let message = "ORDER BY must start with the expressions of DISTINCT ON";
                return Err(SqlError::syntax(message).with_state("42P10"));
            }
        }

        let windows = self.scope().windows.take();
        let group_by = self.group_by(&select.group_by)?;
        let functions = self.scope().table_functions.take().unwrap_or_default();
        let having = self.conditions(select.having.as_ref())?;

        // HAVING can refer to an output column, but not to one that is computed after it.
        let mut later: Slots = functions.iter().flat_map(Node::written).collect();
        for slot in group_by.keys.iter().flat_map(Expr::slots) {
            later.remove(&slot);
        }
        later.extend(windows.iter().flatten().map(|window| window.slot));
        if having.iter().any(|condition| !condition.slots().is_disjoint(&later)) {
            return Err(SqlError::syntax("window and set-returning functions are not allowed in HAVING"));
        }

        self.scope().windows = windows;
        Ok(Clauses { columns, group_by, having, functions, distinct, order })
    }

    pub(super) fn add_item(
        &mut self,
        item: &'a ast::SelectItem,
        columns: &mut Vec<(String, Typed)>,
    ) -> Result<()> {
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
            ast::SelectItem::ExprWithAliases { .. } => {
                return Err(SqlError::unsupported("a list of aliases for one expression"));
            }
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
    fn default_name(&mut self, expr: &ast::Expr, typed: &Typed, position: usize) -> String {
        if self.is_postgresql() {
            return super::postgres::column_name(expr);
        }

        let name = match without_parentheses(expr) {
            ast::Expr::Identifier(name) => Some(name),
            ast::Expr::CompoundIdentifier(names) => names.last(),
            _ => None,
        };

        let is_match = |field: &&Field| {
            typed.expr == Expr::Slot(field.slot)
                && name.is_some_and(|name| field.name.eq_ignore_ascii_case(&name.value))
        };
        let field = self.scopes.iter().flat_map(|scope| &scope.fields).find(is_match);
        field.map_or_else(|| format!("C{}", position + 1), |field| field.name.clone())
    }

    /// Resolves a positional reference such as `ORDER BY 2`. Returns `None` if `expr` is not a number.
    fn position(&mut self, expr: &ast::Expr) -> Result<Option<Expr>> {
        let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), span }) = expr else {
            let is_constant = match expr {
                ast::Expr::Value(literal) => !matches!(literal.value, ast::Value::Placeholder(_)),
                _ => false,
            };
            if is_constant && self.is_postgresql() {
                return Err(SqlError::syntax("expected a column or its position, found a constant")
                    .at(start_of(expr)));
            }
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

    /// Plans the ORDER BY clause of a query.
    pub(super) fn result_order(&mut self, keys: &'a [ast::OrderByExpr]) -> Result<Vec<SortKey>> {
        keys.iter().map(|key| self.result_key(&key.expr).and_then(|expr| self.sort_key(expr, key))).collect()
    }

    /// Plans a GROUP BY key. Input column names take precedence over output column names.
    pub(super) fn group_key(&mut self, expr: &'a ast::Expr) -> Result<Expr> {
        if let ast::Expr::Identifier(name) = without_parentheses(expr)
            && !(self.is_postgresql() && matches!(find_field(&self.scope().fields, None, name), Ok(None)))
        {
            return Ok(self.expr(expr)?.expr);
        }
        self.result_key(expr)
    }

    /// Plans an ORDER BY or DISTINCT ON key. Output column names take precedence over input column names.
    fn result_key(&mut self, expr: &'a ast::Expr) -> Result<Expr> {
        let is_postgresql = self.is_postgresql();
        let expr = if is_postgresql { without_parentheses(expr) } else { expr };
        self.spend(self.scopes.last().map_or(0, |scope| 4 * scope.aliases.len()))?;
        if let ast::Expr::Identifier(name) = expr {
            let wanted = self.name_of(name)?;
            let is_match =
                |alias: &str| alias == wanted || !is_postgresql && alias.eq_ignore_ascii_case(&wanted);
            let mut found = self.scope().aliases.iter().filter(|(alias, _)| is_match(alias));
            if let Some((_, typed)) = found.next().cloned() {
                for (_, other) in found.clone() {
                    if other.expr != typed.expr {
                        let message = format!("column {name} is ambiguous in the select list");
                        return Err(SqlError::syntax(message).at(start_of(expr)));
                    }
                }

                let compared = found.count();
                self.spend(compared * size_of_expr(&typed.expr))?;
                return Ok(self.copy(&typed)?.expr);
            }
        }

        if let Some(column) = self.position(expr)? {
            return Ok(column);
        }

        // A key that repeats an output column shares its subqueries and its volatile and set-returning calls.
        let scope = self.scope();
        let item = scope.items.iter().find(|(item, _)| *item == expr);
        match item.map(|(_, index)| scope.aliases[*index].1.clone()) {
            Some(column) => Ok(self.copy(&column)?.expr),
            None => Ok(self.expr(expr)?.expr),
        }
    }

    fn assemble(
        &mut self,
        mut node: Node,
        mut clauses: Clauses,
        is_distinct: bool,
        order_and_limit: OrderAndLimit<'a>,
    ) -> Result<Relation> {
        self.count_joins(clauses.functions.len())?;
        node = join_table_functions(node, clauses.take_grouped_functions());
        node = self.group(node, &mut clauses)?;
        for window in self.scope().windows.take().unwrap_or_default() {
            node = Node::Window { input: Box::new(node), window: Box::new(window), carried: Vec::new() };
        }

        let Clauses { columns, mut distinct, mut order, functions, .. } = clauses;
        node = join_table_functions(node, functions);

        let written = node.written();
        let mut computed = Vec::new();
        let mut fields = Vec::new();
        let mut selected = Slots::new();
        for (name, Typed { expr, sql_type, declared, is_integral, .. }) in columns {
            // Slots of an enclosing query must be copied, because an outer join may overwrite output slots
            // with NULL. So must a repeated column, because a grouping set may omit one of the two.
            let slot = match expr {
                Expr::Slot(slot)
                    if written.contains(&slot) && (selected.insert(slot) || !self.is_postgresql()) =>
                {
                    slot
                }
                _ => {
                    let slot = self.slot_for(sql_type, [&expr]);
                    computed.push((slot, expr));
                    slot
                }
            };
            fields.push(Field { declared, is_integral, ..Field::new(name, slot, sql_type) });
        }

        for key in order.iter_mut().map(|key| &mut key.expr).chain(distinct.iter_mut().flatten()) {
            replace(key, &computed, &self.state.budget)?;
        }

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
            let order =
                if order_and_limit.rank.is_some() { order.clone() } else { std::mem::take(&mut order) };
            let sorted = OrderAndLimit::default().sort(node, order);
            node = Node::Distinct { input: Box::new(sorted), keys };
        }

        Ok(Relation { node: order_and_limit.sort(node, order), fields })
    }
}

fn without_parentheses(mut expr: &ast::Expr) -> &ast::Expr {
    while let ast::Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

/// Runs the set-returning functions of a select list for each row of `input`. Functions at the same nesting
/// level run in lockstep.
pub(super) fn join_table_functions(input: Node, functions: Vec<Node>) -> Node {
    let mut levels: Vec<Node> = Vec::new();
    for next in functions {
        let read = next.outer(0);
        let level =
            levels.iter().rposition(|node| !node.written().is_disjoint(&read)).map_or(0, |level| level + 1);
        match (levels.get_mut(level), next) {
            (
                Some(Node::Function { function, arguments, slots }),
                Node::Function { function: other, arguments: more, slots: more_slots },
            ) => {
                *function = function.clone().zip(other);
                arguments.extend(more);
                slots.extend(more_slots);
            }
            (_, next) => levels.push(next),
        }
    }

    levels.into_iter().fold(input, |node, function| node.join(JoinKind::Dependent, function, Vec::new()))
}

/// Replaces subexpressions that appear in `computed` with their slots.
pub(super) fn replace(expr: &mut Expr, computed: &[(Slot, Expr)], budget: &PlanBudget) -> Result<()> {
    budget.spend(computed.len() * size_of_expr(expr))?;
    match computed.iter().find(|(_, known)| known.is_identical(expr) && !matches!(known, Expr::Literal(_))) {
        Some((slot, _)) => *expr = Expr::Slot(*slot),
        None => {
            for operand in expr.operands_mut() {
                replace(operand, computed, budget)?;
            }
        }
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
        ("CONNECT BY", !select.connect_by.is_empty()),
        ("this form of TOP", select.top.as_ref().is_some_and(|top| top.percent || top.with_ties)),
        ("an empty select list", select.projection.is_empty()),
    ];

    match clauses.into_iter().find(|(_, is_present)| *is_present) {
        Some((clause, _)) => Err(SqlError::unsupported(clause).at(select.select_token.0.span)),
        None => Ok(()),
    }
}
