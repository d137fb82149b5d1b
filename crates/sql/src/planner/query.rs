//! Planning of query-level constructs: WITH, set operations, VALUES, ORDER BY and LIMIT.

use super::{Field, Planner, Relation, expression::start_of, resolve_unknown};
use crate::{
    Datum, SqlError, SqlType,
    error::Result,
    expression::{Expr, Slot},
    plan::{Node, SortKey, Window, WindowFrame, WindowFunction, WorkTable},
    postgres::Coercion,
};
use sqlparser::ast::{self, SetExpr, SetOperator, SetQuantifier};
use tollgate_schema::{catalog::CompareOp, value::ArithmeticOp};

/// A common table expression (CTE). Like a view, it is expanded at every reference.
pub(super) struct NamedQuery<'a> {
    definition: &'a ast::Cte,
    may_recurse: bool,
    /// Number of scopes that were open at its definition.
    scopes: usize,
    /// The work table, its columns and whether it has been referenced. Set only while the recursive term is
    /// planned.
    work_table: Option<(WorkTable, Vec<Field>, bool)>,
    /// The cache through which the references to a volatile CTE share its rows.
    cache: Option<usize>,
}

/// ORDER BY, OFFSET and LIMIT.
pub(super) struct OrderAndLimit<'a> {
    pub(super) order: &'a [ast::OrderByExpr],
    offset: Expr,
    pub(super) limit: Expr,
    /// The slot for the rank of each row, if the limit is WITH TIES.
    pub(super) rank: Option<Slot>,
}

impl Default for OrderAndLimit<'_> {
    fn default() -> Self {
        OrderAndLimit { order: &[], offset: Expr::NULL, limit: Expr::NULL, rank: None }
    }
}

impl OrderAndLimit<'_> {
    pub(super) fn sort(self, node: Node, keys: Vec<SortKey>) -> Node {
        if let Some(slot) = self.rank {
            let window = Box::new(Window {
                slot,
                function: WindowFunction::Rank,
                arguments: Vec::new(),
                partition: Vec::new(),
                order: keys,
                frame: WindowFrame::default(),
            });

            let skipped = Expr::Coalesce(vec![self.offset.clone(), Expr::Literal(0.into())]);
            let rank = Expr::Arithmetic(ArithmeticOp::Subtract, Box::new([Expr::Slot(slot), skipped]));
            let is_within_limit = |row| Expr::compare(CompareOp::LessOrEqual, row, self.limit.clone());
            let conditions = [Expr::Literal(1.into()), rank].map(is_within_limit);
            let node =
                Node::Window { input: Box::new(node), window, carried: Vec::new() }.filter(conditions.into());
            return OrderAndLimit { offset: self.offset, ..OrderAndLimit::default() }.sort(node, Vec::new());
        }

        if keys.is_empty() && self.offset == Expr::NULL && self.limit == Expr::NULL {
            return node;
        }

        Node::Sort {
            input: Box::new(node),
            keys,
            offset: self.offset,
            limit: self.limit,
            carried: Vec::new(),
        }
    }
}

impl<'a> Planner<'a> {
    pub(super) fn query(&mut self, query: &'a ast::Query) -> Result<Relation> {
        self.query_as(query, None)
    }

    /// Brings the queries of a WITH clause into scope.
    pub(super) fn add_named_queries(&mut self, with: Option<&'a ast::With>) -> Result<()> {
        let Some(with) = with else { return Ok(()) };
        self.check_named_queries(with)?;

        for definition in &with.cte_tables {
            self.named_queries.push(NamedQuery {
                definition,
                may_recurse: with.recursive,
                scopes: self.scopes.len(),
                work_table: None,
                cache: None,
            });
        }

        Ok(())
    }

    /// Plans a query. If it is the body of a recursive CTE, `recursion` is that CTE's index.
    fn query_as(&mut self, query: &'a ast::Query, recursion: Option<usize>) -> Result<Relation> {
        self.count_relation()?;
        let known = self.named_queries.len();
        self.add_named_queries(query.with.as_ref())?;

        let order_and_limit = self.order_and_limit(query)?;
        let relation = self.nested(4, |planner| match (&*query.body, recursion) {
            (SetExpr::Select(select), _) => planner.select(select, order_and_limit),
            (
                SetExpr::SetOperation { op: SetOperator::Union, set_quantifier, left, right },
                Some(position),
            ) => {
                let relation = planner.recursion(position, [left, right], is_all(*set_quantifier)?)?;
                planner.sorted(relation, order_and_limit)
            }
            (body, _) => planner.body(body).and_then(|relation| planner.sorted(relation, order_and_limit)),
        });

        self.named_queries.truncate(known);
        relation
    }

    /// Checks what would go unnoticed in a CTE that is never referenced.
    fn check_named_queries(&self, with: &ast::With) -> Result<()> {
        let mut names = std::collections::BTreeSet::new();
        for ast::Cte { alias: ast::TableAlias { name, .. }, query, from, .. } in &with.cte_tables {
            use SetExpr::{Query, Select, SetOperation, Values};

            self.spend(64)?;
            if from.is_some()
                || !matches!(*query.body, Select(_) | Query(_) | SetOperation { .. } | Values(_))
            {
                return Err(SqlError::unsupported("a data-modifying statement inside a query"));
            }

            // An earlier CTE would read the table, whereas in PostgreSQL it reads this CTE.
            let catalog = self.context.catalog;
            let is_table = catalog.find(&name.value).is_some() || catalog.query_view(&name.value).is_some();
            if is_table && with.recursive && !names.is_empty() && self.is_postgresql() {
                return Err(SqlError::unsupported(format_args!("hiding table {name} in WITH RECURSIVE")));
            }
            if !names.insert(name.value.to_ascii_lowercase()) && self.is_postgresql() {
                return Err(SqlError::syntax(format!("WITH defines {name} more than once")).at(name.span));
            }
        }

        Ok(())
    }

    fn order_and_limit(&mut self, query: &'a ast::Query) -> Result<OrderAndLimit<'a>> {
        let has_unsupported_clause = !query.locks.is_empty()
            || query.for_clause.is_some()
            || query.settings.is_some()
            || query.format_clause.is_some()
            || !query.pipe_operators.is_empty();
        if has_unsupported_clause {
            return Err(SqlError::unsupported("a query with FOR, SETTINGS, FORMAT or a pipe"));
        }
        if query.order_by.as_ref().is_some_and(|order| order.interpolate.is_some()) {
            return Err(SqlError::unsupported("INTERPOLATE"));
        }

        let order = match query.order_by.as_ref().map(|order| &order.kind) {
            Some(ast::OrderByKind::Expressions(keys)) => &keys[..],
            Some(ast::OrderByKind::All(_)) => return Err(SqlError::unsupported("ORDER BY ALL")),
            None => &[],
        };

        let (offset, limit) = match &query.limit_clause {
            Some(ast::LimitClause::LimitOffset { limit, offset, limit_by }) if limit_by.is_empty() => {
                (offset.as_ref().map(|offset| &offset.value), limit.as_ref())
            }
            Some(ast::LimitClause::OffsetCommaLimit { offset, limit }) => (Some(offset), Some(limit)),
            Some(_) => return Err(SqlError::unsupported("LIMIT BY")),
            None => (None, None),
        };

        let limit = match &query.fetch {
            Some(_) if limit.is_some() => {
                return Err(SqlError::syntax("use either LIMIT or FETCH, not both"));
            }
            Some(fetch) if fetch.with_ties && order.is_empty() => {
                return Err(SqlError::syntax("WITH TIES requires ORDER BY"));
            }
            Some(fetch) if fetch.percent => {
                return Err(SqlError::unsupported("this form of FETCH"));
            }
            Some(ast::Fetch { quantity: None, .. }) => Expr::Literal(Datum::Integer(1)),
            Some(fetch) => self.count(fetch.quantity.as_ref())?,
            None => self.count(limit)?,
        };

        let has_ties = query.fetch.as_ref().is_some_and(|fetch| fetch.with_ties) && limit != Expr::NULL;
        Ok(OrderAndLimit { order, offset: self.count(offset)?, limit, rank: has_ties.then(|| self.slot()) })
    }

    /// Plans a LIMIT or OFFSET expression. Returns NULL if there is none.
    pub(super) fn count(&mut self, count: Option<&'a ast::Expr>) -> Result<Expr> {
        let Some(syntax) = count else { return Ok(Expr::NULL) };
        let typed = self.with_scope(Vec::new(), |planner| planner.expr(syntax))?;
        self.name_parameter(&typed, "rows");
        if self.is_postgresql() {
            return self.coerce(typed, SqlType::BigInt, crate::postgres::Coercion::Assignment);
        }

        let is_negative = matches!(typed.expr, Expr::Literal(Datum::Integer(..0)));
        if is_negative || !typed.sql_type.is_integer() && typed.sql_type != SqlType::Unknown {
            return Err(
                SqlError::syntax("LIMIT and OFFSET must be non-negative integers").at(start_of(syntax))
            );
        }

        self.convert(typed, SqlType::BigInt)
    }

    fn sorted(
        &mut self,
        Relation { node, fields }: Relation,
        order_and_limit: OrderAndLimit<'a>,
    ) -> Result<Relation> {
        let keys = self.with_scope(fields.clone(), |planner| {
            planner.scope().aliases =
                fields.iter().map(|field| (field.name.clone(), field.typed())).collect();
            planner.result_order(order_and_limit.order)
        })?;
        Ok(Relation { node: order_and_limit.sort(node, keys), fields })
    }

    fn body(&mut self, body: &'a SetExpr) -> Result<Relation> {
        self.count_relation()?;
        self.nested(2, |planner| match body {
            SetExpr::Select(select) => planner.select(select, OrderAndLimit::default()),
            SetExpr::Query(query) => planner.query(query),
            SetExpr::Values(values) => planner.values(&values.rows),
            SetExpr::SetOperation { op, set_quantifier, left, right } => {
                // Flatten a chain of unions into one node to avoid deep recursion.
                let mut first = &**left;
                let mut operands = vec![&**right];
                while let SetExpr::SetOperation { op: next_op, set_quantifier: next, left, right } = first
                    && *op == SetOperator::Union
                    && next_op == op
                    && next == set_quantifier
                {
                    operands.push(right);
                    first = left;
                }
                operands.push(first);

                let operands = operands.into_iter().rev().map(|operand| planner.body(operand));
                let operands = operands.collect::<Result<_>>()?;
                planner.set_operation(*op, is_all(*set_quantifier)?, operands)
            }

            _ => Err(SqlError::unsupported("a data-modifying statement inside a query")),
        })
    }

    fn values(&mut self, syntax: &'a [ast::Parens<Vec<ast::Expr>>]) -> Result<Relation> {
        self.insert_types.clear();
        let width = syntax.first().map_or(0, |row| row.len());
        if width == 0 || syntax.iter().any(|row| row.len() != width) {
            return Err(SqlError::syntax("VALUES lists must be non-empty and all have the same length"));
        }

        super::check_width(width)?;
        let mut rows = vec![Vec::new(); syntax.len()];
        let mut fields = Vec::new();
        for column in 0..width {
            let cells =
                self.with_scope(Vec::new(), |planner| planner.exprs(syntax.iter().map(|row| &row[column])))?;
            let (cells, sql_type) = self.unify(cells, "combine")?;
            let slot = self.slot_for(sql_type, &cells);
            for (row, cell) in rows.iter_mut().zip(cells) {
                row.push(cell);
            }

            let name = format!("{}{}", if self.is_postgresql() { "column" } else { "C" }, column + 1);
            fields.push(Field::new(name, slot, sql_type));
        }

        Ok(Relation { node: Node::Values { rows, slots: slots_of(&fields) }, fields })
    }

    fn set_operation(&mut self, op: SetOperator, is_all: bool, operands: Vec<Relation>) -> Result<Relation> {
        self.count_joins(1)?;
        let mut fields = Vec::new();
        for (column, first) in operands[0].fields.iter().enumerate() {
            let sources = || operands.iter().filter_map(|operand| operand.fields.get(column));
            let sql_type = self.common_type(sources().map(|source| source.sql_type), "combine")?;
            let is_integral = sources().all(|source| source.typed().has_only_integers());

            // A union can add a label to a column of tokens. The other operations compare their inputs.
            let is_mixed = op == SetOperator::Union && sources().any(|source| source.token_type().is_none());
            let declared = sources().find_map(Field::token_type).filter(|_| !is_mixed);
            let values = Vec::from_iter(sources().map(|source| Expr::Slot(source.slot)));
            fields.push(Field {
                declared,
                is_integral,
                ..Field::new(first.name.clone(), self.slot_for(sql_type, &values), sql_type)
            });
        }

        let inputs = operands
            .into_iter()
            .map(|operand| self.aligned(operand, &fields, op != SetOperator::Union))
            .collect::<Result<Vec<_>>>()?;
        let node = match op {
            SetOperator::Union if is_all => Node::Union { inputs },
            SetOperator::Union => {
                let keys = fields.iter().map(|field| Expr::Slot(field.slot)).collect();
                Node::Distinct { input: Box::new(Node::Union { inputs }), keys }
            }
            _ => {
                let inputs =
                    inputs.into_boxed_slice().try_into().expect("only a union has more than two inputs");
                Node::Intersection {
                    inputs,
                    is_except: op != SetOperator::Intersect,
                    is_all,
                    slots: slots_of(&fields),
                }
            }
        };

        Ok(Relation { node, fields })
    }

    /// Projects a relation onto the slots and types of `fields`.
    fn aligned(&mut self, relation: Relation, fields: &[Field], is_compared: bool) -> Result<Node> {
        if relation.fields.len() != fields.len() {
            let first = fields.len();
            let other = relation.fields.len();
            return Err(SqlError::syntax(format!(
                "queries in a set operation must have the same number of columns, found {first} and {other}"
            )));
        }

        let computed = fields.iter().zip(&relation.fields).map(|(to, from)| {
            let mut value = from.typed();
            // An untyped literal or parameter takes its type from the other queries.
            if let Node::Project { computed, .. } = &relation.node
                && from.sql_type == SqlType::Unknown
                && self.is_postgresql()
                && let Ok(index) = computed.binary_search_by_key(&from.slot, |(slot, _)| *slot)
                && let constant @ (Expr::Literal(_) | Expr::Slot(_)) = &computed[index].1
            {
                value.expr = constant.clone();
            }

            if to.token_type().is_some() {
                value = self.as_token(value, super::tokens::TokenUse::Equality)?;
            }

            let mut expr = self.coerce(value, to.sql_type, Coercion::Implicit)?;
            self.derive(to.slot, to.sql_type, [&expr]);
            if is_compared && self.carries_token(&Expr::Slot(to.slot), to.sql_type) {
                self.guard(&mut expr, to.sql_type)?;
            }

            Ok((to.slot, expr))
        });

        let computed = computed.collect::<Result<_>>()?;
        Ok(relation.node.project(computed))
    }

    /// Expands the CTE called `name`, or returns `None` if there is none.
    pub(super) fn named_query(&mut self, name: &ast::Ident) -> Result<Option<Relation>> {
        let is_match =
            |named: &NamedQuery<'_>| named.definition.alias.name.value.eq_ignore_ascii_case(&name.value);
        let Some(position) = self.named_queries.iter().rposition(is_match) else { return Ok(None) };
        let NamedQuery { definition, may_recurse, scopes, ref mut work_table, cache } =
            self.named_queries[position];
        let relation = if let Some((round, fields, is_read)) = work_table {
            *is_read = true;
            let round = *round;
            let mut fields = fields.clone();
            for field in &mut fields {
                field.slot = self.slot_for(field.sql_type, [&Expr::Slot(field.slot)]);
            }

            Relation { node: Node::WorkTableScan { slots: slots_of(&fields), round }, fields }
        } else {
            // Temporarily hide the CTEs and scopes that were introduced after this CTE's definition.
            let later_queries = self.named_queries.split_off(position + usize::from(may_recurse));
            let later_scopes = self.scopes.split_off(scopes);
            let volatile_calls = self.state.volatile_calls;
            let relation = self.query_as(&definition.query, may_recurse.then_some(position));
            self.named_queries.extend(later_queries);
            self.scopes.extend(later_scopes);

            let mut relation = relation?;
            if self.state.volatile_calls > volatile_calls {
                let shared = cache.unwrap_or_else(|| self.cache());
                self.named_queries[position].cache = Some(shared);

                // A correlated CTE must run again for each outer row, so it can have only one reference.
                if cache.is_some() || relation.node.outer(self.state.parameters.len()).is_empty() {
                    relation = self.materialized(relation, shared)?;
                }
            }

            relation
        };

        self.aliased(relation, Some(&definition.alias)).map(Some)
    }

    /// Plans `first UNION [ALL] step`, where `step` may reference the CTE at `position`.
    fn recursion(
        &mut self,
        position: usize,
        [first, step]: [&'a SetExpr; 2],
        is_all: bool,
    ) -> Result<Relation> {
        let first = self.body(first)?;
        let mut fields = Vec::new();
        for field in &first.fields {
            let sql_type = if field.sql_type.is_integer() && !self.is_postgresql() {
                SqlType::BigInt
            } else {
                resolve_unknown(field.sql_type)
            };
            fields.push(Field {
                declared: field.token_type(),
                ..Field::new(field.name.clone(), self.slot_for(sql_type, [&Expr::Slot(field.slot)]), sql_type)
            });
        }

        let round = WorkTable { slot: self.slot(), cache: self.cache() };
        self.named_queries[position].work_table = Some((round, fields.clone(), false));
        let step = self.body(step)?;
        if !self.named_queries[position].work_table.take().is_some_and(|(.., is_read)| is_read) {
            return self.set_operation(SetOperator::Union, is_all, vec![first, step]);
        }

        self.count_joins(1)?;
        let inputs = Box::new([self.aligned(first, &fields, false)?, self.aligned(step, &fields, false)?]);
        Ok(Relation { node: Node::Recursion { inputs, is_all, slots: slots_of(&fields), round }, fields })
    }
}

fn slots_of(fields: &[Field]) -> Vec<Slot> {
    fields.iter().map(|field| field.slot).collect()
}

fn is_all(quantifier: SetQuantifier) -> Result<bool> {
    match quantifier {
        SetQuantifier::All => Ok(true),
        SetQuantifier::Distinct | SetQuantifier::None => Ok(false),
        _ => Err(SqlError::unsupported("a set operation BY NAME")),
    }
}
