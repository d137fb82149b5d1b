//! Type checking of function calls: overload resolution and compile-time arguments such as regular
//! expressions and time zones.

use super::{Checked, Checker, Resolved, SPECIAL_FORMS};
use crate::{
    budget::MeteredRegex,
    calendar::Zone,
    code::{Node, NodeId, Resource},
    names::find_file,
    network::Network,
    scalar::{Kind, Scalar},
    signatures::{Function, Parameter, SIGNATURES, Signature},
    syntax::{Name, Span, Syntax, SyntaxKind},
    timetable::Timetable,
};
use tollgate_schema::suggest::did_you_mean;

/// Size classes for a compiled regular expression, in bytes. The `regex` crate does not report the actual
/// size, so the smallest class that fits is charged against `PATTERNS_BYTES_MAX`.
const PATTERN_BYTES: [usize; 3] = [1 << 14, 1 << 17, 1 << 20];

/// The total size limit for a program's regular expressions. A ten-character pattern can compile to 1 MiB.
pub(super) const PATTERNS_BYTES_MAX: usize = 32 << 20;

/// The maximum number of timetables per program. Each can grow to several megabytes.
const TIMETABLES_MAX: usize = 4;

/// The `math` functions whose result type depends on their arguments.
pub(crate) const MATH_FUNCTIONS: [(&str, Function); 8] = [
    ("least", Function::Least),
    ("greatest", Function::Greatest),
    ("abs", Function::Absolute),
    ("sign", Function::Sign),
    ("floor", Function::Floor),
    ("ceil", Function::Ceiling),
    ("round", Function::Round),
    ("trunc", Function::Truncate),
];

impl Checker<'_> {
    /// Checks a call without a receiver, such as `given(x)` or `size(x)`.
    pub(super) fn function(
        &mut self,
        function: Name<'_>,
        arguments: &[Syntax<'_>],
        span: Span,
    ) -> Checked<NodeId> {
        match (function.text, arguments) {
            ("given", [operand]) => return self.given(operand, span),
            ("coalesce", _) => return self.coalesce(arguments, span),
            ("join_key", _) => return self.join_key(arguments, span),
            ("lookup", _) => return self.lookup(arguments, span),
            _ => {}
        }

        let mut first = None;
        if let ("size", [operand]) = (function.text, arguments) {
            first = match self.resolve(operand)? {
                Resolved::Rows(rows) => {
                    return match self.history_method(rows, function, &[], span)? {
                        Resolved::Scalar(node) => Ok(node),
                        other => Err(self.not_scalar_error(span, &other)),
                    };
                }
                Resolved::Scalar(node) => Some(node),
                other => return Err(self.not_scalar_error(operand.span, &other)),
            };
        }

        let arguments: Vec<&Syntax<'_>> = arguments.iter().collect();
        self.call(function, &arguments, first, span)
    }

    fn given(&mut self, operand: &Syntax<'_>, span: Span) -> Checked<NodeId> {
        match self.resolve(operand)? {
            Resolved::Scalar(node) => self.node(Node::Given(node), Kind::Bool, span),
            Resolved::Entity(entity) => self.query_node(Node::Known(entity as u16), Kind::Bool, span),
            Resolved::Rows(_) => {
                let text = self.text(operand.span);
                Err(self.error(span, format!("given() does not apply to a history; use {text}.size() > 0")))
            }
            other => Err(self.not_scalar_error(operand.span, &other)),
        }
    }

    /// Checks a method call. `x.f(y)` is equivalent to `f(x, y)` unless `x` is a history or `math`.
    pub(super) fn method(
        &mut self,
        target: &Syntax<'_>,
        function: Name<'_>,
        arguments: &[Syntax<'_>],
        span: Span,
    ) -> Checked<Resolved> {
        if let SyntaxKind::Name("math") = target.kind {
            return self.math_call(function, arguments, span).map(Resolved::Scalar);
        }

        match self.resolve(target)? {
            Resolved::Rows(rows) => self.history_method(rows, function, arguments, span),
            Resolved::Scalar(node) => {
                let arguments: Vec<&Syntax<'_>> = [target].into_iter().chain(arguments).collect();
                self.call(function, &arguments, Some(node), span).map(Resolved::Scalar)
            }
            other => Err(self.not_scalar_error(target.span, &other)),
        }
    }

    /// Resolves the overload and builds the call node.
    ///
    /// `first` is the first argument if the caller has already checked it. Checking it twice would take
    /// exponential time for nested calls.
    fn call(
        &mut self,
        function: Name<'_>,
        arguments: &[&Syntax<'_>],
        first: Option<NodeId>,
        span: Span,
    ) -> Checked<NodeId> {
        let overloads = || SIGNATURES.iter().filter(|signature| signature.name == function.text);
        if overloads().next().is_none() {
            let known = SIGNATURES.iter().map(|signature| signature.name).chain(SPECIAL_FORMS);
            let hint = match math_names().find(|name| *name == function.text) {
                Some(name) => format!("; did you mean math.{name}?"),
                // `has` is the closest equivalent in standard CEL.
                None if function.text == "has" => "; did you mean given?".to_string(),
                None => did_you_mean(function.text, known),
            };
            return Err(self.error(function.span, format!("unknown function `{}`{hint}", function.text)));
        }

        // A resource argument is compiled from its string literal instead of being evaluated.
        let is_resource = |position: usize| {
            overloads().any(|signature| {
                !matches!(
                    signature.parameters.get(position),
                    None | Some(Parameter::Value(_) | Parameter::Number | Parameter::Any)
                )
            })
        };

        let mut nodes = Vec::with_capacity(arguments.len());
        for (position, argument) in arguments.iter().enumerate() {
            let is_text = matches!(argument.kind, SyntaxKind::Text(_));
            nodes.push(match first {
                Some(node) if position == 0 => Some(node),
                _ if is_resource(position) && is_text => None,
                _ => Some(self.scalar(argument)?),
            });
        }

        let kinds: Vec<Option<Kind>> =
            nodes.iter().map(|node| node.map(|node| self.builder.code.kind(node))).collect();
        let Some(signature) = overloads().find(|signature| accepts(signature, &kinds)) else {
            return Err(self.argument_error(function, &nodes, span));
        };

        for ((node, parameter), argument) in nodes.iter_mut().zip(signature.parameters).zip(arguments) {
            *node = Some(match (*node, parameter) {
                (Some(node), Parameter::Number) => self.converted(node, Kind::Float, argument.span)?,
                (Some(node), _) => node,
                (None, Parameter::Zone) => {
                    let zone = self.zone(argument)?;
                    self.node(Node::Resource(zone), Kind::Text, argument.span)?
                }
                (None, Parameter::Network) => self.network(argument)?,
                (None, Parameter::Timetable) => self.timetable(argument)?,
                (None, _) => self.pattern(argument)?,
            });
        }

        if let ([.., Parameter::Timetable], [Some(from), Some(to), Some(file)]) =
            (signature.parameters, &nodes[..])
        {
            self.check_station(*from, *file, arguments[0].span)?;
            self.check_station(*to, *file, arguments[1].span)?;
        }

        let nodes: Box<[NodeId]> = nodes.into_iter().flatten().collect();
        self.check_constants(signature.function, &nodes).map_err(|message| self.error(span, message))?;
        let call = Node::Call(signature.function, nodes);
        if signature.function.may_change() {
            return self.query_node(call, signature.result, span);
        }

        self.node(call, signature.result, span)
    }

    /// Rejects constant arguments that are invalid for every event.
    fn check_constants(&self, function: Function, arguments: &[NodeId]) -> Result<(), String> {
        let code = &self.builder.code;
        if function == Function::Extract
            && let Node::Resource(index) = code.node(arguments[1])
            && let Resource::Pattern(pattern) = &code.resources[usize::from(*index)]
            && pattern.groups() > 1
        {
            return Err("extract allows at most one capture group; write the others as (?:…)".to_owned());
        }

        if function == Function::IpPrefix {
            for (argument, (version, max)) in arguments[1..].iter().zip([(4, 32), (6, 128)]) {
                if let Some(Scalar::Integer(bits)) = code.constant(*argument)
                    && !(0..=max).contains(&bits)
                {
                    return Err(format!("invalid IPv{version} prefix length {bits}; use 0 to {max}"));
                }
            }
        }

        Ok(())
    }

    fn argument_error(
        &self,
        function: Name<'_>,
        nodes: &[Option<NodeId>],
        span: Span,
    ) -> super::ExpressionError {
        let kinds: Vec<&str> =
            nodes.iter().flatten().map(|node| self.builder.code.kind(*node).description()).collect();
        let actual = if kinds.is_empty() { "no arguments".to_owned() } else { kinds.join(", ") };

        let name = function.text;
        let overloads = SIGNATURES.iter().filter(|signature| signature.name == name);
        let mut examples: Vec<&str> = overloads.map(|signature| signature.example).collect();
        examples.dedup();

        self.error(
            span,
            format!("invalid arguments for {name}: got {actual}; usage: {}", examples.join(" or ")),
        )
    }

    fn pattern(&mut self, argument: &Syntax<'_>) -> Checked<NodeId> {
        let SyntaxKind::Text(text) = &argument.kind else {
            return Err(self.error(argument.span, "regular expression must be a string literal"));
        };

        if let Some(known) = self.patterns.get(text) {
            return self.node(Node::Resource(*known), Kind::Text, argument.span);
        }

        let build = |bytes: &usize| regex::RegexBuilder::new(text).size_limit(*bytes).build();
        let mut sizes = PATTERN_BYTES.iter().filter(|bytes| **bytes <= self.pattern_bytes_left);
        let Some(smallest) = sizes.next() else {
            return Err(self.error(argument.span, "regular expressions exceed the total size limit"));
        };

        let mut bytes = *smallest;
        let mut pattern = build(smallest);
        while let Err(regex::Error::CompiledTooBig(_)) = &pattern
            && let Some(larger) = sizes.next()
        {
            bytes = *larger;
            pattern = build(larger);
        }

        let pattern = pattern.map_err(|error| {
            let error = error.to_string();
            let last = error.lines().last().unwrap_or_default();
            self.error(
                argument.span,
                format!("invalid regular expression: {}", last.trim_start_matches("error: ")),
            )
        })?;

        let index = self.add_resource(Resource::Pattern(MeteredRegex::new(pattern)), argument.span)?;
        self.pattern_bytes_left -= bytes;
        self.patterns.insert(text.clone(), index);
        self.node(Node::Resource(index), Kind::Text, argument.span)
    }

    fn network(&mut self, argument: &Syntax<'_>) -> Checked<NodeId> {
        let SyntaxKind::Text(text) = &argument.kind else {
            return Err(self.error(argument.span, "network must be a string literal"));
        };

        let network = Network::parse(text).ok_or_else(|| {
            self.error(
                argument.span,
                format!("invalid network \"{text}\"; use CIDR notation, as in \"10.0.0.0/8\""),
            )
        })?;
        self.resource(Resource::Network(network), argument.span)
    }

    fn timetable(&mut self, argument: &Syntax<'_>) -> Checked<NodeId> {
        let span = argument.span;
        let SyntaxKind::Text(name) = &argument.kind else {
            return Err(self.error(span, "timetable file name must be a string literal"));
        };

        if let Some(known) = self.timetables.get(name) {
            return self.node(Node::Resource(*known), Kind::Text, span);
        }

        let (_, text) =
            find_file(self.names.files, name).map_err(|error| self.error(span, error.to_string()))?;
        if self.timetables.len() == TIMETABLES_MAX {
            return Err(self.error(span, format!("a policy can use at most {TIMETABLES_MAX} timetables")));
        }

        // Truncate the error because it may quote an arbitrarily long cell.
        let timetable =
            Timetable::read(text).map_err(|error| self.error(span, format!("{name}: {error:.300}")))?;
        let index = self.add_resource(Resource::Timetable(Box::new(timetable)), span)?;
        self.timetables.insert(name.clone(), index);
        self.node(Node::Resource(index), Kind::Text, span)
    }

    /// Rejects a station argument that cannot be in the timetable, because the rule would never match.
    fn check_station(&self, station: NodeId, file: NodeId, span: Span) -> Checked<()> {
        let code = &self.builder.code;
        let Node::Resource(index) = code.node(file) else { return Ok(()) };
        let Resource::Timetable(timetable) = &code.resources[usize::from(*index)] else { return Ok(()) };
        let message = match code.constant(station) {
            Some(Scalar::Text(name)) if timetable.named(&name).is_none() => {
                format!("the timetable has no station {name}{}", timetable.hint(&name))
            }
            Some(Scalar::Integer(number)) if timetable.numbered(number).is_none() => {
                format!("the timetable has no station {number}")
            }
            None if code.kind(station) == Kind::Integer && !timetable.has_numbers() => {
                format!("`{}` is an integer, but the timetable has no numeric station IDs", self.text(span))
            }
            _ => return Ok(()),
        };

        Err(self.error(span, message))
    }

    pub(super) fn resource(&mut self, resource: Resource, span: Span) -> Checked<NodeId> {
        let index = self.add_resource(resource, span)?;
        self.node(Node::Resource(index), Kind::Text, span)
    }

    fn add_resource(&mut self, resource: Resource, span: Span) -> Checked<u16> {
        let resources = &mut self.builder.code.resources;
        let index = u16::try_from(resources.len());
        resources.push(resource);
        index.map_err(|_| self.error(span, "too many regular expressions, networks and time zones"))
    }

    /// Resolves a time zone literal and returns its resource index.
    pub(super) fn zone(&mut self, argument: &Syntax<'_>) -> Checked<u16> {
        let SyntaxKind::Text(name) = &argument.kind else {
            return Err(
                self.error(argument.span, "time zone must be a string literal, such as \"Europe/Berlin\"")
            );
        };

        if let Some((_, known)) = self.zones.iter().find(|(other, _)| other == name) {
            return Ok(*known);
        }

        let Some(zone) = Zone::find(name) else {
            let names = Zone::names();
            let hint = did_you_mean(name, names.iter().map(String::as_str));
            return Err(self.error(argument.span, format!("unknown time zone \"{name}\"{hint}")));
        };

        let index = self.add_resource(Resource::Zone(zone), argument.span)?;
        self.zones.push((name.clone(), index));
        Ok(index)
    }

    fn math_call(&mut self, function: Name<'_>, arguments: &[Syntax<'_>], span: Span) -> Checked<NodeId> {
        let Some((_, known)) = MATH_FUNCTIONS.iter().find(|(name, _)| *name == function.text) else {
            if math_names().any(|name| name == function.text) {
                let qualified = Name { text: &format!("math.{}", function.text), span: function.span };
                return self.call(qualified, &Vec::from_iter(arguments), None, span);
            }

            let hint = match function.text {
                "ln" => "; did you mean log?".to_owned(),
                other => did_you_mean(other, math_names()),
            };
            return Err(self.error(function.span, format!("unknown function math.{}{hint}", function.text)));
        };

        let is_variadic = matches!(known, Function::Least | Function::Greatest);
        let mut numbers = Vec::with_capacity(arguments.len());
        for argument in arguments {
            match self.resolve(argument)? {
                Resolved::Constants(items) if is_variadic && arguments.len() == 1 => numbers.extend(items),
                Resolved::Scalar(node) => numbers.push(node),
                other => return Err(self.not_scalar_error(argument.span, &other)),
            }
        }

        let is_number = |node: &NodeId| self.builder.code.kind(*node).is_number();
        let is_arity_valid = !numbers.is_empty() && (is_variadic || numbers.len() == 1);
        if !is_arity_valid || !numbers.iter().all(is_number) {
            let example =
                if is_variadic { "(a, b) with numeric arguments" } else { "(a) with a numeric argument" };
            return Err(
                self.error(span, format!("invalid arguments; expected math.{}{example}", function.text))
            );
        }

        let mut result = numbers[0];
        if !is_variadic {
            let kind = self.builder.code.kind(result);
            return self.node(Node::Call(*known, [result].into()), kind, span);
        }

        for number in &numbers[1..] {
            let (left, right, kind) = self.promote(result, *number, span)?;
            result = self.node(Node::Call(*known, [left, right].into()), kind, span)?;
        }

        Ok(result)
    }
}

/// Returns the unqualified names of all functions in the `math` namespace.
fn math_names<'a>() -> impl Iterator<Item = &'a str> {
    let declared = SIGNATURES.iter().filter_map(|signature| signature.name.strip_prefix("math."));
    MATH_FUNCTIONS.iter().map(|(name, _)| *name).chain(declared)
}

fn accepts(signature: &Signature, kinds: &[Option<Kind>]) -> bool {
    signature.parameters.len() == kinds.len()
        && signature.parameters.iter().zip(kinds).all(|(parameter, kind)| match (parameter, kind) {
            (Parameter::Value(wanted), Some(kind)) => wanted == kind,
            (Parameter::Number, Some(kind)) => kind.is_number(),
            (Parameter::Any, Some(_)) => true,
            (Parameter::Pattern | Parameter::Network | Parameter::Zone | Parameter::Timetable, None) => true,
            _ => false,
        })
}
