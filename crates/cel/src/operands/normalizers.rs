//! The functions that change the spelling of a string. A value that has passed through one equals only the
//! list entries that have passed through it too.

use super::resolve_query;
use crate::{
    code::{Code, Node, NodeId, reachable},
    program::Program,
    scalar::Kind,
    signatures::{Function, SIGNATURES},
};
use std::collections::BTreeSet;

impl Program {
    /// Returns the source text of each lookup in a list, with the normalizing functions of its value.
    pub fn list_lookups(&self, list: usize) -> impl Iterator<Item = (String, BTreeSet<&'static str>)> {
        let code = self.code();
        lookups(code, list)
            .map(|(lookup, value)| (self.source_text(code.info(lookup).origin), self.normalizers_of(value)))
    }

    /// Returns whether the result of `email_domain`, which is in lower case, is looked up in a list.
    pub fn looks_up_domains(&self, list: usize) -> bool {
        let code = self.code();
        let mut parts = lookups(code, list).flat_map(|(_, value)| text_parts(code, value));
        parts.any(|part| matches!(resolve_query(code, part), Node::Call(Function::EmailDomain, _)))
    }

    /// Returns the names of the normalizing functions that contribute to a string.
    pub(crate) fn normalizers_of(&self, value: NodeId) -> BTreeSet<&'static str> {
        let code = self.code();
        let name = |part| match resolve_query(code, part) {
            Node::Call(function, _) if is_normalizer(*function) => {
                Some(SIGNATURES.iter().find(|signature| signature.function == *function)?.name)
            }
            _ => None,
        };

        text_parts(code, value).into_iter().filter_map(name).collect()
    }

    /// Returns the variable that a string equals, apart from normalization.
    pub(crate) fn normalized_variable(&self, value: NodeId) -> Option<usize> {
        match resolve_query(self.code(), value) {
            Node::Variable(index) => Some(usize::from(*index)),
            Node::Call(function, arguments) if is_normalizer(*function) => {
                self.normalized_variable(arguments[0])
            }
            _ => None,
        }
    }
}

/// Returns each lookup in a list, and its value.
fn lookups(code: &Code, wanted: usize) -> impl Iterator<Item = (NodeId, NodeId)> {
    code.ids().filter_map(move |id| match *code.node(id) {
        Node::Listed { list, value } if usize::from(list) == wanted => Some((id, value)),
        _ => None,
    })
}

/// Returns the nodes whose characters can end up in a string.
fn text_parts(code: &Code, value: NodeId) -> Vec<NodeId> {
    reachable(vec![value], |id, pending| match *code.node(id) {
        _ if code.kind(id) != Kind::Text => {}
        Node::Observed(query) => pending.push(code.queries[usize::from(query)]),
        // The result is spelled as in the file, whatever the key.
        Node::Call(Function::Lookup, _) => {}
        _ => code.visit_parts(id, |part| pending.push(part)),
    })
}

fn is_normalizer(function: Function) -> bool {
    use Function as F;

    matches!(
        function,
        F::Lower
            | F::LowerAscii
            | F::Upper
            | F::UpperAscii
            | F::Trim
            | F::Replace
            | F::TextNormal
            | F::EmailNormal
            | F::IbanNormal
            | F::IpNormal
    )
}
