//! An operand that looks up a value for an earlier event. A file can lack a key that such events have, and
//! skipping them would let a limit be passed.

use super::Arguments;
use crate::{
    code::{Node, NodeId},
    evaluate::{NoValue, Outcome, Scope},
    scalar::Scalar,
};

/// Evaluates the first argument. The second is the row's action. A rejected event may be skipped, or one
/// payment in an unlisted currency would stop all others of its merchant.
pub(super) fn call<'a>(arguments: &Arguments<'_, 'a>) -> Outcome<Option<Scalar<'a>>> {
    let scope = arguments.scope;
    let is_rejected = || {
        arguments
            .text(1)
            .is_ok_and(|action| scope.code.rejections.iter().any(|rejection| *rejection == action))
    };

    match arguments.scalar(0) {
        Err(NoValue::Row) if !is_rejected() && is_unlisted(scope, arguments.nodes[0]) => {
            Err(NoValue::Unlisted)
        }
        operand => operand.map(Some),
    }
}

/// Returns whether a node has no value because a complete table lacks the row's key.
fn is_unlisted(scope: &Scope<'_>, id: NodeId) -> bool {
    let code = scope.code;
    let fails = |node: NodeId| code.info(node).levels > 0 && scope.scalar(node).is_err();

    match *code.node(id) {
        Node::Call(_, ref arguments)
            if let Some(table) = code.lookup_table(id)
                && let Ok(key) = scope.scalar(arguments[1]) =>
        {
            let is_blank = matches!(key, Scalar::Text(text) if text.trim_start().is_empty());
            table.is_complete && code.info(id).levels == 1 && !is_blank
        }
        Node::Conditional(condition, if_true, if_false) => match scope.boolean(condition) {
            Ok(holds) => is_unlisted(scope, if holds { if_true } else { if_false }),
            Err(_) => is_unlisted(scope, condition),
        },
        Node::Aggregate(_) => false,
        _ => {
            let mut failed = Vec::new();
            code.visit_parts(id, |part| failed.extend(fails(part).then_some(part)));
            !failed.is_empty() && failed.into_iter().all(|part| is_unlisted(scope, part))
        }
    }
}
