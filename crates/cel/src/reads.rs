//! Static analysis of a program's store accesses. Callers use it to decide where to run the program, to find
//! missing indexes and to estimate costs.

use crate::{
    code::{Aggregate, ColumnLocation, Node, NodeId, Reducer, Step, Window, reachable},
    compiler::ExpressionId,
    hot::is_summarized,
    program::Program,
    scalar::Kind,
    scan::computation,
    totals::Signatures,
};
use tollgate_schema::catalog::TableDef;

/// A history window with a bounded lookback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryWindow {
    pub entity: usize,
    pub history: usize,
    /// The maximum lookback from the event time, in microseconds.
    pub reach_us: i64,
    /// The source text of the aggregate that uses the window.
    pub text: String,
}

/// The requirements of all aggregates over one history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryUse {
    /// The maximum lookback in microseconds, or `None` if there is no fixed limit.
    pub reach_us: Option<i64>,
    /// Whether a result can depend on the order of rows with equal timestamps.
    pub depends_on_order: bool,
}

/// A store access or model call. These dominate the cost of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Read {
    /// A lookup in the list at index `list`. A nested lookup runs once per scanned row.
    List { list: usize, is_nested: bool },
    /// A lookup of this entity's row.
    Row(usize),
    /// A lookup in one of this entity's ledgers.
    Ledger(usize),
    /// An aggregate that scans short histories and uses running totals for long ones.
    Totals { entity: usize, history: usize, reach_us: Option<i64> },
    /// An aggregate that scans short histories and uses a sliding-window summary for long ones.
    Summary { entity: usize, history: usize, reach_us: Option<i64> },
    /// A history scan, which is subject to the scan limit.
    History {
        entity: usize,
        history: usize,
        /// The maximum lookback in microseconds, or `None` if there is no fixed limit.
        reach_us: Option<i64>,
        /// The maximum number of rows, if known.
        rows: Option<u32>,
        /// Whether rows are evaluated one at a time, which is several times slower than batch evaluation.
        is_row_by_row: bool,
        /// Whether the scan is repeated for each row of an enclosing scan.
        is_nested: bool,
    },
    /// A call to the model at this index.
    Model(usize),
}

/// A stored value. The indexes are those of a list, or of an entity and its ledger or history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    List(usize),
    Row(usize),
    Ledger(usize, usize),
    History(usize, usize),
}

/// The inputs of one query.
#[derive(Debug, Default)]
pub struct QueryReads {
    /// The indexes of the entity and its history, if the query is an aggregate.
    pub history: Option<(usize, usize)>,
    /// The values that the query reads itself, which include those of nested scans.
    pub accesses: Vec<Access>,
    /// The queries whose results it needs, directly or not.
    pub dependencies: Vec<usize>,
    columns: Vec<ColumnLocation>,
}

impl QueryReads {
    /// Returns whether the query may read a column of a history whose table is `table`.
    pub fn reads_column(&self, table: &TableDef, column: usize) -> bool {
        let column_type = table.columns[column].column_type;
        self.columns.contains(&ColumnLocation::new(table.layout.slots[column], column_type))
    }
}

impl Program {
    /// Returns the inputs of each query, in the order of the observations.
    pub fn query_reads(&self) -> Vec<QueryReads> {
        let code = self.code();
        let history_of = |node| {
            let Node::Aggregate(index) = code.node(node) else { return None };
            let aggregate = &code.aggregates[*index as usize];
            Some((aggregate.entity.into(), aggregate.history.into()))
        };

        let describe = |query: &NodeId| {
            let dependencies = self.queries_below(vec![*query]);
            let mut reads = QueryReads { history: history_of(*query), dependencies, ..QueryReads::default() };
            for node in reachable(vec![*query], |id, pending| code.visit_parts(id, |it| pending.push(it))) {
                reads.accesses.extend(match *code.node(node) {
                    Node::Listed { list, .. } => Some(Access::List(list.into())),
                    Node::EntityColumn { entity, .. } => Some(Access::Row(entity.into())),
                    Node::Balance { entity, ledger } => Some(Access::Ledger(entity.into(), ledger.into())),
                    Node::Column { location, .. } => {
                        reads.columns.push(location);
                        None
                    }
                    _ => history_of(node).map(|(entity, history)| Access::History(entity, history)),
                });
            }
            reads
        };

        code.queries.iter().map(describe).collect()
    }

    /// Returns whether an expression needs the result of the query at index `query`.
    pub fn needs_query(&self, expression: ExpressionId, query: usize) -> bool {
        self.queries_below(self.roots(expression)).contains(&query)
    }

    /// Returns the source text of the query at index `query`.
    pub fn query_text(&self, query: usize) -> String {
        self.source_text(self.code().info(self.code().queries[query]).origin)
    }

    /// Returns the queries whose results `roots` need, directly or not.
    fn queries_below(&self, roots: Vec<NodeId>) -> Vec<usize> {
        let code = self.code();
        let mut queries = Vec::new();
        reachable(roots, |node, pending| match *code.node(node) {
            Node::Observed(query) => {
                queries.push(query.into());
                pending.push(code.queries[usize::from(query)]);
            }
            _ => code.visit_parts(node, |part| pending.push(part)),
        });
        queries
    }

    /// Returns the reads that `expressions` perform, sorted and deduplicated.
    pub fn reads_of(&self, expressions: impl Iterator<Item = ExpressionId>) -> Vec<Read> {
        let code = self.code();
        let mut reads = Vec::new();
        let mut signatures = Signatures::new(code);
        reachable(expressions.flat_map(|id| self.roots(id)).collect(), |node, pending| {
            match code.node(node) {
                Node::Observed(query) => pending.push(code.queries[usize::from(*query)]),
                Node::Listed { list, .. } => {
                    reads.push(Read::List { list: usize::from(*list), is_nested: code.info(node).levels > 0 })
                }
                Node::Balance { entity, .. } => reads.push(Read::Ledger(usize::from(*entity))),
                Node::EntityColumn { entity, .. } => reads.push(Read::Row(usize::from(*entity))),
                Node::Score(model) => reads.push(Read::Model(*model as usize)),
                Node::Aggregate(index) => {
                    let aggregate = &code.aggregates[*index as usize];
                    let entity = usize::from(aggregate.entity);
                    let history = usize::from(aggregate.history);

                    if signatures.of_aggregate(aggregate).is_some() {
                        reads.push(Read::Totals { entity, history, reach_us: reach_us(aggregate) });
                        return;
                    }
                    if code.info(node).levels == 0 && is_summarized(code, aggregate, &mut signatures) {
                        reads.push(Read::Summary { entity, history, reach_us: reach_us(aggregate) });
                        code.visit_parts(node, |part| pending.push(part));
                        return;
                    }

                    reads.push(Read::History {
                        entity,
                        history,
                        reach_us: reach_us(aggregate),
                        rows: match (aggregate.steps.first(), aggregate.reducer) {
                            (Some(Step::Recent(rows)), _) => Some(*rows),
                            (None, Reducer::OfNewestRow) => Some(1),
                            _ => None,
                        },
                        is_row_by_row: computation(code, aggregate).is_none(),
                        is_nested: code.info(node).levels > 0,
                    });
                }
                _ => {}
            }

            code.visit_parts(node, |part| pending.push(part));
        });

        reads.sort_unstable();
        reads.dedup();
        reads
    }

    /// Returns the pairs of list and event field for which membership alone makes a condition true.
    pub fn sufficient_lists(&self, condition: ExpressionId) -> Vec<(usize, usize)> {
        self.sufficient_lists_of(self.condition(condition))
    }

    fn sufficient_lists_of(&self, node: NodeId) -> Vec<(usize, usize)> {
        let code = self.code();
        let field = |node| match code.node(node) {
            Node::Variable(field) => Some(usize::from(*field)),
            _ => None,
        };

        match *code.node(node) {
            Node::Observed(query) => self.sufficient_lists_of(code.queries[usize::from(query)]),
            Node::Listed { list, value } => Vec::from_iter(field(value).map(|field| (list.into(), field))),
            Node::Or(left, right) => [left, right].map(|side| self.sufficient_lists_of(side)).concat(),
            // `given(field)` holds for every listed value.
            Node::And(left, right) => match (code.node(left), code.node(right), left, right) {
                (Node::Given(operand), _, _, test) | (_, Node::Given(operand), test, _) => {
                    let lists = self.sufficient_lists_of(test).into_iter();
                    lists.filter(|(_, listed)| field(*operand) == Some(*listed)).collect()
                }
                _ => Vec::new(),
            },
            _ => Vec::new(),
        }
    }

    /// Returns whether an expression has the same value regardless of the stored data.
    pub fn reads_only_event(&self, id: ExpressionId) -> bool {
        let code = self.code();
        let nodes = reachable(self.roots(id), |node, pending| match code.node(node) {
            Node::Observed(query) => pending.push(code.queries[usize::from(*query)]),
            _ => code.visit_parts(node, |part| pending.push(part)),
        });

        !nodes.into_iter().any(|node| {
            use Node::{Balance, EntityColumn, Known, Listed};
            matches!(
                code.node(node),
                Node::Aggregate(_) | Balance { .. } | EntityColumn { .. } | Known(_) | Listed { .. }
            )
        })
    }

    /// Returns whether any expression reads the entity's row, ledgers or histories.
    pub fn reads_entity(&self, entity: usize) -> bool {
        self.reads().any(|(read, _)| read == entity)
    }

    /// Returns the indexes of the columns that expressions read from the entity's row in `table`.
    pub fn row_columns(&self, entity: usize, table: &TableDef) -> Vec<usize> {
        let code = self.code();
        let is_read = |column: &usize| {
            let wanted = ColumnLocation::new(table.layout.slots[*column], table.columns[*column].column_type);
            code.queries.iter().any(|query| match code.node(*query) {
                Node::EntityColumn { entity: owner, location, .. } => {
                    usize::from(*owner) == entity && *location == wanted
                }
                _ => false,
            })
        };

        (0..table.visible().len()).filter(is_read).collect()
    }

    /// Returns whether any expression reads the given history.
    pub fn reads_history(&self, entity: usize, history: usize) -> bool {
        self.reads().any(|read| read == (entity, Some(history)))
    }

    /// Returns the aggregates over one history of an entity.
    fn aggregates_over(&self, (entity, history): (usize, usize)) -> impl Iterator<Item = &Aggregate> {
        self.code().aggregates.iter().filter(move |aggregate| {
            usize::from(aggregate.entity) == entity && usize::from(aggregate.history) == history
        })
    }

    /// Returns whether any expression may read a column of a history. `source` holds the indexes of the
    /// entity and its history, whose table is `table`.
    pub fn reads_column(&self, source: (usize, usize), table: &TableDef, column: usize) -> bool {
        self.history_columns(source, table).contains(&column)
    }

    /// Returns all columns for which [`Program::reads_column`] holds.
    pub fn history_columns(&self, source: (usize, usize), table: &TableDef) -> Vec<usize> {
        let code = self.code();
        let mut roots = Vec::new();
        for aggregate in self.aggregates_over(source) {
            aggregate.visit_row_parts(|part| roots.push(part));
        }

        // Include nested scans, which can refer to the enclosing row.
        let parts = reachable(roots, |id, pending| code.visit_parts(id, |part| pending.push(part)));
        let is_read = |column: &usize| {
            let wanted = ColumnLocation::new(table.layout.slots[*column], table.columns[*column].column_type);
            parts
                .iter()
                .any(|id| matches!(code.node(*id), Node::Column { location, .. } if *location == wanted))
        };

        (0..table.columns.len()).filter(is_read).collect()
    }

    /// Returns how expressions read a history. `source` holds the indexes of the entity and its history.
    pub fn history_use(&self, source: (usize, usize)) -> HistoryUse {
        use Reducer::{Average, Deviation, Exists, Greatest, Least, Percentile, Size, Sum};

        let code = self.code();
        let mut usage = HistoryUse { reach_us: Some(0), depends_on_order: false };
        for aggregate in self.aggregates_over(source) {
            usage.reach_us =
                usage.reach_us.zip(reach_us(aggregate)).map(|(longest, other)| longest.max(other));
            usage.depends_on_order |= aggregate.steps.iter().any(|step| matches!(step, Step::Recent(_)));
            usage.depends_on_order |= match aggregate.reducer {
                Size | Exists | Least | Greatest | Deviation | Percentile(_) => false,
                Sum | Average => aggregate.element.is_some_and(|element| code.kind(element) == Kind::Float),
                _ => true,
            };
        }

        usage
    }

    /// Returns whether any expression reads a list, a ledger or an entity's row.
    pub fn reads_state(&self) -> bool {
        let mut nodes = self.code().ids().map(|id| self.code().node(id));
        nodes.any(|node| {
            matches!(node, Node::Listed { .. } | Node::Balance { .. } | Node::EntityColumn { .. })
        })
    }

    /// Returns the entity and history of each read. The history is `None` for a row or ledger lookup.
    fn reads(&self) -> impl Iterator<Item = (usize, Option<usize>)> {
        let code = self.code();
        let histories = code
            .aggregates
            .iter()
            .map(|aggregate| (usize::from(aggregate.entity), Some(usize::from(aggregate.history))));
        let mut pending: Vec<NodeId> = code.queries.clone();
        let mut rows = Vec::new();

        while let Some(node) = pending.pop() {
            if let Node::EntityColumn { entity, .. } | Node::Balance { entity, .. } = code.node(node) {
                rows.push((usize::from(*entity), None));
            }
            code.visit_parts(node, |part| pending.push(part));
        }

        histories.chain(rows)
    }
}

/// Returns the maximum lookback of an aggregate, if it has a fixed limit.
pub(crate) fn reach_us(aggregate: &Aggregate) -> Option<i64> {
    let reaches = aggregate.windows.iter().filter_map(|window| match window {
        Window::Within(reach_us) | Window::Around(reach_us) => Some(*reach_us),
        Window::This(unit, _) => Some(unit.longest_us()),
        Window::Past | Window::OlderThan(_) | Window::Since(_) => None,
    });
    reaches.min()
}
