//! Whole queries: WITH, set operations, VALUES, ORDER BY and LIMIT around SELECTs. It never knows what a
//! SELECT has inside.

use super::{
    Field, Planner, Relation, Typed,
    expression::{common_type, start_of},
    settled,
};
use crate::{
    Datum, SqlError, SqlType,
    error::Result,
    expression::{Expr, Slot},
    plan::{Node, Round, SortKey},
};
use sqlparser::ast::{self, SetExpr, SetOperator, SetQuantifier};

/// A query that WITH has named. It is planned anew wherever it is read, like a view.
pub(super) struct NamedQuery<'a> {
    definition: &'a ast::Cte,
    may_recurse: bool,
    /// How many scopes there were where it was named.
    scopes: usize,
    /// While the step of its recursion is planned: the rows of the last round, and whether they were read.
    last_round: Option<(Round, Vec<Field>, bool)>,
}

/// ORDER BY, OFFSET and LIMIT.
pub(super) struct OrderAndLimit<'a> {
    pub(super) order: &'a [ast::OrderByExpr],
    offset: Expr,
    pub(super) limit: Expr,
}

impl Default for OrderAndLimit<'_> {
    fn default() -> Self {
        OrderAndLimit { order: &[], offset: Expr::NULL, limit: Expr::NULL }
    }
}

impl OrderAndLimit<'_> {
    pub(super) fn sort(self, node: Node, keys: Vec<SortKey>) -> Node {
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

    /// `recursion`: the position of the named query that this is, if it may read itself.
    fn query_as(&mut self, query: &'a ast::Query, recursion: Option<usize>) -> Result<Relation> {
        self.count_relation()?;
        let (known, scopes) = (self.named_queries.len(), self.scopes.len());
        if let Some(with) = &query.with {
            let named =
                |definition| NamedQuery { definition, may_recurse: with.recursive, scopes, last_round: None };
            self.named_queries.extend(with.cte_tables.iter().map(named));
        }
        let ending = self.ending(query)?;
        let relation = self.deeper(4, |planner| match (&*query.body, recursion) {
            (SetExpr::Select(select), _) => planner.select(select, ending),
            (
                SetExpr::SetOperation { op: SetOperator::Union, set_quantifier, left, right },
                Some(position),
            ) => {
                let relation = planner.recursion(position, [left, right], is_all(*set_quantifier)?)?;
                planner.sorted(relation, ending)
            }
            (body, _) => planner.body(body).and_then(|relation| planner.sorted(relation, ending)),
        });
        self.named_queries.truncate(known);
        relation
    }

    fn ending(&mut self, query: &'a ast::Query) -> Result<OrderAndLimit<'a>> {
        let has_foreign_clause =
            !query.locks.is_empty() || query.for_clause.is_some() || query.settings.is_some();
        if has_foreign_clause || query.format_clause.is_some() || !query.pipe_operators.is_empty() {
            return Err(SqlError::unsupported("a query with FOR, SETTINGS, FORMAT or a pipe"));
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
            Some(fetch) if fetch.percent || fetch.with_ties => {
                return Err(SqlError::unsupported("this form of FETCH"));
            }
            Some(ast::Fetch { quantity: None, .. }) => Expr::Literal(Datum::Integer(1)),
            Some(fetch) => self.count(fetch.quantity.as_ref())?,
            None => self.count(limit)?,
        };
        Ok(OrderAndLimit { order, offset: self.count(offset)?, limit })
    }

    /// A number of rows; NULL if none is written.
    pub(super) fn count(&mut self, count: Option<&'a ast::Expr>) -> Result<Expr> {
        let Some(written) = count else { return Ok(Expr::NULL) };
        let typed = self.within(Vec::new(), |planner| planner.expr(written))?;
        self.name_parameter(&typed, "rows");
        let is_negative = matches!(typed.expr, Expr::Literal(Datum::Integer(..0)));
        if is_negative || !typed.sql_type.is_integer() && typed.sql_type != SqlType::Unknown {
            return Err(SqlError::syntax("expected a number of rows, from 0").at(start_of(written)));
        }
        self.convert(typed, SqlType::BigInt)
    }

    fn sorted(&mut self, Relation { node, fields }: Relation, ending: OrderAndLimit<'a>) -> Result<Relation> {
        let keys = self.within(fields.clone(), |planner| {
            planner.scope().aliases =
                fields.iter().map(|field| (field.name.clone(), field.typed())).collect();
            let key = |key: &'a ast::OrderByExpr| {
                planner.result_key(&key.expr).map(|expr| planner.sort_key(expr, key.options))
            };
            ending.order.iter().map(key).collect()
        })?;
        Ok(Relation { node: ending.sort(node, keys), fields })
    }

    fn body(&mut self, body: &'a SetExpr) -> Result<Relation> {
        self.count_relation()?;
        self.deeper(2, |planner| match body {
            SetExpr::Select(select) => planner.select(select, OrderAndLimit::default()),
            SetExpr::Query(query) => planner.query(query),
            SetExpr::Values(values) => planner.values(&values.rows),
            SetExpr::SetOperation { op, set_quantifier, left, right } => {
                // A chain of unions is one node, and takes no stack.
                let (mut first, mut operands) = (&**left, vec![&**right]);
                while let SetExpr::SetOperation { op: SetOperator::Union, set_quantifier: next, left, right } = first
                    && (op, set_quantifier) == (&SetOperator::Union, next)
                {
                    operands.push(right);
                    first = left;
                }
                operands.push(first);
                let operands = operands.into_iter().rev().map(|operand| planner.body(operand)).collect::<Result<_>>()?;
                planner.set_operation(*op, is_all(*set_quantifier)?, operands)
            }
            _ => Err(SqlError::unsupported("a change of rows inside a query")),
        })
    }

    fn values(&mut self, written: &'a [Vec<ast::Expr>]) -> Result<Relation> {
        self.wanted.clear();
        let width = written.first().map_or(0, Vec::len);
        if width == 0 || written.iter().any(|row| row.len() != width) {
            return Err(SqlError::syntax("all rows of VALUES have the same number of values, one at least"));
        }
        super::check_width(width)?;
        let (mut rows, mut fields) = (vec![Vec::new(); written.len()], Vec::new());
        for column in 0..width {
            let cells =
                self.within(Vec::new(), |planner| planner.exprs(written.iter().map(|row| &row[column])))?;
            let (cells, sql_type) = self.unify(cells, "put together")?;
            rows.iter_mut().zip(cells).for_each(|(row, cell)| row.push(cell));
            let name = format!("{}{}", if self.is_postgresql() { "column" } else { "C" }, column + 1);
            fields.push(Field::new(name, self.slot(), sql_type));
        }
        Ok(Relation { node: Node::Values { rows, slots: slots_of(&fields) }, fields })
    }

    fn set_operation(&mut self, op: SetOperator, is_all: bool, operands: Vec<Relation>) -> Result<Relation> {
        self.count_joins(1)?;
        let mut fields = Vec::new();
        for (column, first) in operands[0].fields.iter().enumerate() {
            let types = operands.iter().filter_map(|operand| Some(operand.fields.get(column)?.sql_type));
            fields.push(Field::new(first.name.clone(), self.slot(), common_type(types, "put together")?));
        }
        let inputs =
            operands.into_iter().map(|operand| self.aligned(operand, &fields)).collect::<Result<Vec<_>>>()?;
        let node = match op {
            SetOperator::Union if is_all => Node::Union { inputs },
            SetOperator::Union => {
                let keys = fields.iter().map(|field| Expr::Slot(field.slot)).collect();
                Node::Distinct { input: Box::new(Node::Union { inputs }), keys }
            }
            _ => {
                let inputs = inputs.into_boxed_slice().try_into().expect("only unions have more than two");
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

    /// A node that gives the rows of a relation in the slots and types of these fields.
    fn aligned(&mut self, relation: Relation, fields: &[Field]) -> Result<Node> {
        if relation.fields.len() != fields.len() {
            let (one, other) = (fields.len(), relation.fields.len());
            return Err(SqlError::syntax(format!(
                "a query of {one} columns can't be put together with one of {other}"
            )));
        }
        let computed = fields
            .iter()
            .zip(&relation.fields)
            .map(|(to, from)| Ok((to.slot, self.convert(from.typed(), to.sql_type)?)));
        Ok(relation.node.project(computed.collect::<Result<_>>()?))
    }

    /// The rows of the query that WITH has named so. `None`: there is none.
    pub(super) fn named_query(&mut self, name: &ast::Ident) -> Result<Option<Relation>> {
        let is_it =
            |named: &NamedQuery<'_>| named.definition.alias.name.value.eq_ignore_ascii_case(&name.value);
        let Some(position) = self.named_queries.iter().rposition(is_it) else { return Ok(None) };
        let NamedQuery { definition, may_recurse, scopes, ref mut last_round } = self.named_queries[position];
        let relation = if let Some((round, fields, is_read)) = last_round {
            *is_read = true;
            let (round, mut fields) = (*round, fields.clone());
            fields.iter_mut().for_each(|field| field.slot = self.slot());
            Relation { node: Node::LastRound { slots: slots_of(&fields), round }, fields }
        } else {
            // It sees what there was where it was named.
            let later = (
                self.named_queries.split_off(position + usize::from(may_recurse)),
                self.scopes.split_off(scopes),
            );
            let relation = self.query_as(&definition.query, may_recurse.then_some(position));
            self.named_queries.extend(later.0);
            self.scopes.extend(later.1);
            relation?
        };
        self.aliased(relation, Some(&definition.alias)).map(Some)
    }

    /// `first UNION [ALL] step`, where the step may read the named query at that position.
    fn recursion(
        &mut self,
        position: usize,
        [first, step]: [&'a SetExpr; 2],
        is_all: bool,
    ) -> Result<Relation> {
        let first = self.body(first)?;
        let mut fields = Vec::new();
        for field in &first.fields {
            let sql_type =
                if field.sql_type.is_integer() { SqlType::BigInt } else { settled(field.sql_type) };
            fields.push(Field::new(field.name.clone(), self.slot(), sql_type));
        }
        let round = Round { slot: self.slot(), cache: self.cache() };
        self.named_queries[position].last_round = Some((round, fields.clone(), false));
        let step = self.body(step)?;
        if !self.named_queries[position].last_round.take().is_some_and(|(.., is_read)| is_read) {
            return self.set_operation(SetOperator::Union, is_all, vec![first, step]);
        }
        self.count_joins(1)?;
        let inputs = Box::new([self.aligned(first, &fields)?, self.aligned(step, &fields)?]);
        Ok(Relation { node: Node::Recursion { inputs, is_all, slots: slots_of(&fields), round }, fields })
    }

    /// The one expression that is the first of these that is not NULL, in a slot of its own.
    pub(super) fn first_of(&mut self, name: &str, both: [Typed; 2]) -> Result<(Field, Expr)> {
        let (both, sql_type) = self.unify(both.into(), "compare")?;
        Ok((Field::new(name.to_string(), self.slot(), sql_type), Expr::Coalesce(both)))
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
