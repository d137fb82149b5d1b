//! Detection of expressions that mistake a token for its number, and therefore never match.

use crate::{
    code::{Aggregate, Code, ColumnLocation, Node, NodeId},
    operands::parts_by_aggregate,
    program::Program,
    scalar::Kind,
    signatures::Function,
};
use rustc_hash::FxHashMap;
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

/// The entity and the history that the innermost scan reads.
type History = Option<(u16, u16)>;

impl Program {
    /// Returns the source text of an expression that compares a token with plaintext or reads its characters.
    pub fn token_misuse(&self, sources: &TokenSources<'_>) -> Option<String> {
        let code = self.code();
        let mut checker = Checker { code, sources, known: FxHashMap::default() };
        let misuse = parts_by_aggregate(code).find_map(|(aggregate, parts)| {
            parts.into_iter().find(|id| checker.is_misuse(*id, aggregate.map(history_of)))
        });
        misuse.map(|id| self.source_text(code.info(id).origin))
    }
}

fn history_of(&Aggregate { entity, history, .. }: &Aggregate) -> (u16, u16) {
    (entity, history)
}

struct Checker<'a> {
    code: &'a Code,
    sources: &'a TokenSources<'a>,
    known: FxHashMap<(NodeId, History), Contents>,
}

impl Checker<'_> {
    fn is_misuse(&mut self, id: NodeId, history: History) -> bool {
        // Two values that are both mixed, such as `coalesce(card, email)`, can match.
        let differ = |left: Contents, right: Contents| left != 0 && right != 0 && left != right;
        match self.code.node(id) {
            Node::Compare(_, left, right) => {
                differ(self.contents(*left, history), self.contents(*right, history))
            }
            Node::Listed { list, value } => {
                differ(self.contents(*value, history), contents_if(self.sources.lists[usize::from(*list)]))
            }
            Node::Call(Function::Hash | Function::Bucket | Function::JoinKey | Function::TextOfText, _) => {
                false
            }
            Node::Call(_, arguments) => {
                arguments.iter().any(|part| self.contents(*part, history) & TOKEN != 0)
            }
            _ => false,
        }
    }

    fn contents(&mut self, id: NodeId, history: History) -> Contents {
        if let Some(known) = self.known.get(&(id, history)) {
            return *known;
        }

        let Checker { code, sources, .. } = *self;
        let contents = match code.node(id) {
            _ if code.kind(id) != Kind::Text => PLAINTEXT,
            // A constant without digits is a placeholder, such as "none".
            Node::Text(text) if is_token(text) || !text.bytes().any(|byte| byte.is_ascii_digit()) => 0,
            Node::Variable(index) => contents_if(sources.variables.contains(&usize::from(*index))),
            Node::Column { level, location, .. } => match history {
                Some((entity, history)) if *level == 0 => {
                    column_contents(sources.histories[usize::from(entity)][usize::from(history)], *location)
                }
                _ => 0,
            },
            Node::EntityColumn { entity, location, .. } => {
                sources.rows[usize::from(*entity)].map_or(0, |table| column_contents(table, *location))
            }
            Node::Observed(query) => self.contents(code.queries[usize::from(*query)], history),
            Node::Conditional(_, first, second) => {
                self.contents(*first, history) | self.contents(*second, history)
            }
            Node::Aggregate(index) => {
                let aggregate = &code.aggregates[*index as usize];
                aggregate.element.map_or(0, |element| self.contents(element, Some(history_of(aggregate))))
            }
            // `string(x)` is the explicit cast.
            Node::Call(Function::TextOfText, _) => 0,
            _ => PLAINTEXT,
        };

        self.known.insert((id, history), contents);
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
