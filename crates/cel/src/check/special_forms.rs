//! Type checking of the functions that a fixed signature cannot describe: `coalesce`, `join_key` and
//! `lookup`.

use super::{Checked, Checker};
use crate::{
    code::{Node, NodeId, Resource},
    lookup::LookupTable,
    names::find_file,
    scalar::Kind,
    signatures::Function,
    syntax::{Span, Syntax, SyntaxKind},
};

/// The names of the functions that have no entry in `SIGNATURES`.
pub(crate) const SPECIAL_FORMS: [&str; 4] = ["given", "coalesce", "join_key", "lookup"];

/// The limit on the total size of a program's lookup files, which count once for each column that is read.
const LOOKUP_BYTES_MAX: usize = 4 << 20;

impl Checker<'_> {
    /// Compiles `coalesce(a, b)` as `given(a) ? a : b`. Like `given`, it therefore propagates an overflow.
    pub(super) fn coalesce(&mut self, arguments: &[Syntax<'_>], span: Span) -> Checked<NodeId> {
        let nodes = self.variadic_arguments(arguments, "coalesce(device_id, ip)", span)?;
        let last = nodes.len() - 1;
        let mut result = nodes[last];

        for (node, argument) in nodes[..last].iter().zip(arguments).rev() {
            let code = &self.builder.code;
            let (value, fallback, kind) = match (code.kind(*node), code.kind(result)) {
                (left, right) if left == right => (*node, result, left),
                (left, right) if left.is_number() && right.is_number() => {
                    self.promote(*node, result, span)?
                }
                (left, right) => {
                    let message = format!(
                        "all arguments of coalesce must have the same type, but `{}` is {} and `{}` is {}",
                        self.text(argument.span),
                        left.description(),
                        self.text(arguments[last].span),
                        right.description()
                    );
                    return Err(self.error(argument.span, message));
                }
            };

            let is_given = self.node(Node::Given(*node), Kind::Bool, span)?;
            result = self.node(Node::Conditional(is_given, value, fallback), kind, span)?;
        }

        Ok(result)
    }

    pub(super) fn join_key(&mut self, arguments: &[Syntax<'_>], span: Span) -> Checked<NodeId> {
        let nodes = self.variadic_arguments(arguments, "join_key(bank, account)", span)?;
        self.node(Node::Call(Function::JoinKey, nodes.into()), Kind::Text, span)
    }

    fn variadic_arguments(
        &mut self,
        arguments: &[Syntax<'_>],
        usage: &str,
        span: Span,
    ) -> Checked<Vec<NodeId>> {
        if arguments.len() < 2 {
            return Err(self.error(span, format!("expected at least two arguments; usage: {usage}")));
        }
        arguments.iter().map(|argument| self.scalar(argument)).collect()
    }

    pub(super) fn lookup(&mut self, arguments: &[Syntax<'_>], span: Span) -> Checked<NodeId> {
        let usage = "lookup requires a literal file name, a string or integer key, and a literal column \
                     name; usage: lookup(\"rates.csv\", currency, \"rate\")";
        let [Syntax { kind: SyntaxKind::Text(file), .. }, key, Syntax { kind: SyntaxKind::Text(column), .. }] =
            arguments
        else {
            return Err(self.error(span, usage));
        };

        let key = self.scalar(key)?;
        let key_kind @ (Kind::Text | Kind::Integer) = self.builder.code.kind(key) else {
            return Err(self.error(arguments[1].span, usage));
        };

        let identity = (file.clone(), column.clone(), key_kind);
        if !self.lookups.contains_key(&identity) {
            let table = self.lookup_table(file, key_kind, column).map_err(|error| self.error(span, error))?;
            let kind = table.kind;
            let resource = self.resource(Resource::Lookup(Box::new(table)), span)?;
            self.lookups.insert(identity.clone(), (resource, kind));
        }

        let (table, kind) = self.lookups[&identity];
        let node = self.node(Node::Call(Function::Lookup, [table, key].into()), kind, span)?;
        self.record(span, node);
        Ok(node)
    }

    fn lookup_table(&mut self, file: &str, key_kind: Kind, column: &str) -> Result<LookupTable, String> {
        let (_, text) = find_file(self.names.files, file).map_err(|error| error.to_string())?;
        self.lookup_bytes += text.len();
        if self.lookup_bytes > LOOKUP_BYTES_MAX {
            let limit = LOOKUP_BYTES_MAX >> 20;
            return Err(format!("lookups read more than {limit} MiB; store {file} in an entity's row table"));
        }

        // Truncate the error because it may quote an arbitrarily long cell.
        LookupTable::read(text, key_kind, column).map_err(|error| format!("{file}: {error:.300}"))
    }
}
