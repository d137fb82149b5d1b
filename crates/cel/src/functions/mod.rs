//! Evaluation of the built-in scalar functions. Arguments are already type-checked. An undefined result is
//! `None`, never a panic.

mod geo;
mod identifiers;
mod keys;
mod normal_forms;
mod numbers;
mod strings;
mod times;

pub use normal_forms::parse_ip;

use crate::{
    code::{Node, NodeId, Resource},
    evaluate::{Outcome, Scope},
    scalar::Scalar,
    signatures::{Family, Function},
};

impl Function {
    /// Evaluates the function. Returns `None` if it is undefined for these arguments.
    pub(crate) fn call<'a>(self, scope: &Scope<'a>, arguments: &[NodeId]) -> Outcome<Option<Scalar<'a>>> {
        let arguments = Arguments { scope, nodes: arguments };
        match self.family() {
            Family::Strings => strings::call(self, &arguments),
            Family::Numbers => numbers::call(self, &arguments),
            Family::Times => times::call(self, &arguments),
            Family::Identifiers => identifiers::call(self, &arguments),
            Family::NormalForms => normal_forms::call(self, &arguments),
            Family::Keys => keys::call(self, &arguments),
            Family::Powers => numbers::power(self, &arguments),
            Family::Geo => geo::call(self, &arguments),
        }
    }
}

/// The type-checked arguments of a call, evaluated on demand.
struct Arguments<'s, 'a> {
    scope: &'s Scope<'a>,
    nodes: &'s [NodeId],
}

impl<'a> Arguments<'_, 'a> {
    fn scalar(&self, position: usize) -> Outcome<Scalar<'a>> {
        self.scope.scalar(self.nodes[position])
    }

    fn text(&self, position: usize) -> Outcome<std::borrow::Cow<'a, str>> {
        self.scope.text(self.nodes[position])
    }

    fn integer(&self, position: usize) -> Outcome<i64> {
        self.scope.integer(self.nodes[position])
    }

    fn float(&self, position: usize) -> Outcome<f64> {
        self.scope.float(self.nodes[position])
    }

    /// Returns the precompiled argument at `position`, if it is a resource.
    fn resource(&self, position: usize) -> Option<&'a Resource> {
        match self.scope.code.node(self.nodes[position]) {
            Node::Resource(resource) => self.scope.code.resources.get(usize::from(*resource)),
            _ => None,
        }
    }
}
