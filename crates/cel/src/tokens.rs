//! Detection of expressions that mistake a token for its number, and therefore never match.

use crate::{
    code::{Aggregate, Code, ColumnLocation, Node, NodeId},
    program::Program,
    scalar::Kind,
    signatures::Function,
};
use rustc_hash::{FxHashMap, FxHashSet};
use tollgate_schema::{catalog::TableDef, token::is_token};

/// The inputs of a program that can hold tokens.
pub struct TokenSources<'a> {
    /// The indexes of the tokenized event fields.
    pub variables: &'a [usize],
    /// Whether each list holds tokens.
    pub lists: Vec<bool>,
    /// The row table of each entity.
    pub rows: Vec<Option<&'a TableDef>>,
    /// The history tables of each entity.
    pub histories: Vec<Vec<&'a TableDef>>,
}

/// A set of the kinds of value that an expression can have. It is empty if any use is acceptable.
type Contents = u8;

const TOKEN: Contents = 1;
const PLAINTEXT: Contents = 2;

/// The entity and the history that a scan reads. Lists of scans start with the innermost.
type Scan = (u16, u16);

impl Program {
    /// Returns the source text of an expression that compares a token with plaintext or reads its characters.
    pub fn token_misuse(&self, sources: &TokenSources<'_>) -> Option<String> {
        let code = self.code();
        let mut checker = Checker { code, sources, known: FxHashMap::default() };
        let roots = code.ids().filter(|id| code.info(*id).levels == 0);
        let mut pending = Vec::from_iter(roots.map(|id| (id, Vec::new())));
        let mut visited = FxHashSet::default();

        // Scans of different tables can share a node, so check it for each combination that it depends on.
        while let Some((id, mut scans)) = pending.pop() {
            scans.truncate(code.info(id).levels.into());
            if !visited.insert((id, scans.clone())) {
                continue;
            }
            if checker.is_misuse(id, &scans) {
                return Some(self.source_text(code.info(id).origin));
            }

            if let Node::Aggregate(index) = code.node(id) {
                let aggregate = &code.aggregates[*index as usize];
                aggregate.visit_row_parts(|part| pending.push((part, enter(aggregate, &scans))));
            } else {
                code.visit_parts(id, |part| pending.push((part, scans.clone())));
            }
        }

        None
    }
}

/// Returns the scans that enclose the per-row expressions of an aggregate.
fn enter(aggregate: &Aggregate, outer: &[Scan]) -> Vec<Scan> {
    [&[(aggregate.entity, aggregate.history)], outer].concat()
}

struct Checker<'a> {
    code: &'a Code,
    sources: &'a TokenSources<'a>,
    known: FxHashMap<(NodeId, Vec<Scan>), Contents>,
}

impl Checker<'_> {
    fn is_misuse(&mut self, id: NodeId, scans: &[Scan]) -> bool {
        // Two values that are both mixed, such as `coalesce(card, email)`, can match.
        let differ = |left: Contents, right: Contents| left != 0 && right != 0 && left != right;
        match self.code.node(id) {
            Node::Compare(_, left, right) => {
                differ(self.contents(*left, scans), self.contents(*right, scans))
            }
            Node::Listed { list, value } => {
                differ(self.contents(*value, scans), contents_if(self.sources.lists[usize::from(*list)]))
            }
            Node::Call(Function::Hash | Function::Bucket | Function::JoinKey | Function::TextOfText, _) => {
                false
            }
            Node::Call(_, arguments) => arguments.iter().any(|part| self.contents(*part, scans) & TOKEN != 0),
            _ => false,
        }
    }

    fn contents(&mut self, id: NodeId, scans: &[Scan]) -> Contents {
        if let Some(known) = self.known.get(&(id, scans.to_vec())) {
            return *known;
        }

        let Checker { code, sources, .. } = *self;
        let contents = match code.node(id) {
            _ if code.kind(id) != Kind::Text => PLAINTEXT,
            // A constant without digits is a placeholder, such as "none".
            Node::Text(text) if is_token(text) || !text.bytes().any(|byte| byte.is_ascii_digit()) => 0,
            Node::Variable(index) => contents_if(sources.variables.contains(&usize::from(*index))),
            Node::Column { level, location, .. } => match scans.get(usize::from(*level)) {
                Some(&(entity, history)) => {
                    column_contents(sources.histories[usize::from(entity)][usize::from(history)], *location)
                }
                _ => 0,
            },
            Node::EntityColumn { entity, location, .. } => {
                sources.rows[usize::from(*entity)].map_or(0, |table| column_contents(table, *location))
            }
            Node::Observed(query) => self.contents(code.queries[usize::from(*query)], scans),
            Node::Conditional(_, first, second) => {
                self.contents(*first, scans) | self.contents(*second, scans)
            }
            Node::Aggregate(index) => {
                let aggregate = &code.aggregates[*index as usize];
                aggregate.element.map_or(0, |element| self.contents(element, &enter(aggregate, scans)))
            }
            Node::Arithmetic(..) | Node::Call(Function::JoinKey, _) => {
                let mut joined = PLAINTEXT;
                code.visit_parts(id, |part| joined |= self.contents(part, scans));
                joined
            }
            // `string(x)` is the explicit cast.
            Node::Call(Function::TextOfText, _) => 0,
            _ => PLAINTEXT,
        };

        self.known.insert((id, scans.to_vec()), contents);
        contents
    }
}

fn contents_if(is_token: bool) -> Contents {
    if is_token { TOKEN } else { PLAINTEXT }
}

fn column_contents(table: &TableDef, location: ColumnLocation) -> Contents {
    let mut columns = table.layout.slots.iter().zip(&table.columns);
    contents_if(columns.any(|(slot, column)| {
        column.is_token() && ColumnLocation::new(*slot, column.column_type) == location
    }))
}
