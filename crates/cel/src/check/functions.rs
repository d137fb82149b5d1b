//! Calls of functions: which one is meant, by its name and the types of its arguments.

use super::{Checked, Checker, Resolved};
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

/// Bytes that a regular expression may take when it is compiled: the smallest of these that is enough counts
/// against [`PATTERNS_BYTES_MAX`], for nobody tells the exact number.
const PATTERN_BYTES: [usize; 3] = [1 << 14, 1 << 17, 1 << 20];

/// Bytes that all regular expressions of a program may take: ten letters can ask for a megabyte.
pub(super) const PATTERNS_BYTES_MAX: usize = 32 << 20;

/// Each may come to take megabytes.
const TIMETABLES_MAX: usize = 4;

/// Functions under `math`.
pub(crate) const MATHEMATICS: [(&str, Function); 8] = [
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
    /// `given(x)`, `size(x)`
    pub(super) fn function(
        &mut self,
        function: Name<'_>,
        arguments: &[Syntax<'_>],
        span: Span,
    ) -> Checked<NodeId> {
        if let ("given", [of]) = (function.text, arguments) {
            return self.given(of, span);
        }
        let mut first = None;
        if let ("size", [of]) = (function.text, arguments) {
            first = match self.meaning(of)? {
                Resolved::Rows(rows) => {
                    return match self.of_rows(rows, function, &[], span)? {
                        Resolved::Scalar(node) => Ok(node),
                        other => Err(self.no_scalar(span, &other)),
                    };
                }
                Resolved::Scalar(node) => Some(node),
                other => return Err(self.no_scalar(of.span, &other)),
            };
        }
        let arguments: Vec<&Syntax<'_>> = arguments.iter().collect();
        self.call(function, &arguments, first, span)
    }

    fn given(&mut self, of: &Syntax<'_>, span: Span) -> Checked<NodeId> {
        match self.meaning(of)? {
            Resolved::Scalar(node) => self.node(Node::Given(node), Kind::Truth, span),
            Resolved::Entity(entity) => self.asked(Node::Known(entity as u16), Kind::Truth, span),
            Resolved::Rows(_) => {
                let text = self.text(of.span);
                Err(self.error(span, format!("a history is always there; write {text}.size() > 0")))
            }
            other => Err(self.no_scalar(of.span, &other)),
        }
    }

    /// `x.f(y)`, which is `f(x, y)` but for histories and `math`.
    pub(super) fn method(
        &mut self,
        target: &Syntax<'_>,
        function: Name<'_>,
        arguments: &[Syntax<'_>],
        span: Span,
    ) -> Checked<Resolved> {
        if let SyntaxKind::Name("math") = target.form {
            return self.mathematics(function, arguments, span).map(Resolved::Scalar);
        }
        match self.meaning(target)? {
            Resolved::Rows(rows) => self.of_rows(rows, function, arguments, span),
            Resolved::Scalar(node) => {
                let arguments: Vec<&Syntax<'_>> = [target].into_iter().chain(arguments).collect();
                self.call(function, &arguments, Some(node), span).map(Resolved::Scalar)
            }
            other => Err(self.no_scalar(target.span, &other)),
        }
    }

    /// `first`: the first argument, if it was checked before. To check it again would double the work for
    /// each call that stands in another.
    fn call(
        &mut self,
        function: Name<'_>,
        arguments: &[&Syntax<'_>],
        first: Option<NodeId>,
        span: Span,
    ) -> Checked<NodeId> {
        let named = || SIGNATURES.iter().filter(|signature| signature.name == function.text);
        if named().next().is_none() {
            let known = SIGNATURES.iter().map(|signature| signature.name).chain(["given"]);
            let hint = match MATHEMATICS.iter().find(|(name, _)| *name == function.text) {
                Some((name, _)) => format!("; did you mean math.{name}?"),
                // CEL's own word for it.
                None if function.text == "has" => "; did you mean given?".to_string(),
                None => did_you_mean(function.text, known),
            };
            return Err(self.error(function.span, format!("there is no function `{}`{hint}", function.text)));
        }
        // What is made ready beforehand is no value of its own.
        let is_ready = |position: usize| {
            named().any(|signature| {
                !matches!(
                    signature.parameters.get(position),
                    None | Some(Parameter::Value(_) | Parameter::Number)
                )
            })
        };
        let mut nodes = Vec::with_capacity(arguments.len());
        for (position, argument) in arguments.iter().enumerate() {
            let is_text = matches!(argument.form, SyntaxKind::Text(_));
            nodes.push(match first.filter(|_| position == 0) {
                Some(node) => Some(node),
                None if is_ready(position) && is_text => None,
                None => Some(self.scalar(argument)?),
            });
        }
        let kinds = nodes.iter().map(|node| node.map(|node| self.builder.code.kind(node)));
        let kinds: Vec<Option<Kind>> = kinds.collect();
        let Some(signature) = named().find(|signature| fits(signature, &kinds)) else {
            return Err(self.misused(function, &nodes, span));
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
        let call = Node::Call(signature.function, nodes.into_iter().flatten().collect());
        if signature.function.may_change() {
            return self.asked(call, signature.result, span);
        }
        self.node(call, signature.result, span)
    }

    fn misused(&self, function: Name<'_>, nodes: &[Option<NodeId>], span: Span) -> super::ExpressionError {
        let given = nodes.iter().flatten().map(|node| self.builder.code.kind(*node).described());
        let given: Vec<&str> = given.collect();
        let given = if given.is_empty() { "nothing".to_owned() } else { given.join(", ") };
        let name = function.text;
        let named = SIGNATURES.iter().filter(|signature| signature.name == name);
        let mut examples: Vec<&str> = named.map(|signature| signature.example).collect();
        examples.dedup();
        self.error(span, format!("{name} is written {}; it was given {given}", examples.join(" or ")))
    }

    fn pattern(&mut self, argument: &Syntax<'_>) -> Checked<NodeId> {
        let SyntaxKind::Text(text) = &argument.form else {
            return Err(self.error(argument.span, "a regular expression is a text in quotes"));
        };
        if let Some(known) = self.patterns.get(text) {
            return self.node(Node::Resource(*known), Kind::Text, argument.span);
        }
        let build = |bytes: &usize| regex::RegexBuilder::new(text).size_limit(*bytes).build();
        let mut sizes = PATTERN_BYTES.iter().filter(|bytes| **bytes <= self.pattern_bytes_left);
        let Some(smallest) = sizes.next() else {
            return Err(self.error(argument.span, "the regular expressions are too large together"));
        };
        let (mut bytes, mut pattern) = (*smallest, build(smallest));
        while let (Err(regex::Error::CompiledTooBig(_)), Some(larger)) = (&pattern, sizes.next()) {
            (bytes, pattern) = (*larger, build(larger));
        }
        let pattern = pattern.map_err(|error| {
            let error = error.to_string();
            let last = error.lines().last().unwrap_or_default();
            self.error(
                argument.span,
                format!("no regular expression: {}", last.trim_start_matches("error: ")),
            )
        })?;
        let place = self.add_resource(Resource::Pattern(MeteredRegex::new(pattern)), argument.span)?;
        self.pattern_bytes_left -= bytes;
        self.patterns.insert(text.clone(), place);
        self.node(Node::Resource(place), Kind::Text, argument.span)
    }

    fn network(&mut self, argument: &Syntax<'_>) -> Checked<NodeId> {
        let SyntaxKind::Text(text) = &argument.form else {
            return Err(self.error(argument.span, "a network is a text in quotes"));
        };
        let network = Network::parse(text).ok_or_else(|| {
            self.error(argument.span, format!("\"{text}\" is no network; write it as in \"10.0.0.0/8\""))
        })?;
        self.resource(Resource::Network(network), argument.span)
    }

    fn timetable(&mut self, argument: &Syntax<'_>) -> Checked<NodeId> {
        let (SyntaxKind::Text(name), span) = (&argument.form, argument.span) else {
            return Err(self.error(argument.span, "a timetable is the name of a file in quotes"));
        };
        if let Some(known) = self.timetables.get(name) {
            return self.node(Node::Resource(*known), Kind::Text, span);
        }
        let (_, text) = find_file(self.names.files, name).map_err(|why| self.error(span, why))?;
        if self.timetables.len() == TIMETABLES_MAX {
            return Err(self.error(span, format!("a policy has at most {TIMETABLES_MAX} timetables")));
        }
        // An error may quote a cell of any length.
        let timetable =
            Timetable::read(text).map_err(|why| self.error(span, format!("{name}: {why:.300}")))?;
        let place = self.add_resource(Resource::Timetable(Box::new(timetable)), span)?;
        self.timetables.insert(name.clone(), place);
        self.node(Node::Resource(place), Kind::Text, span)
    }

    /// Refuses a station that the timetable can't have, for its rule would never hit.
    fn check_station(&self, station: NodeId, file: NodeId, span: Span) -> Checked<()> {
        let code = &self.builder.code;
        let Node::Resource(place) = code.node(file) else { return Ok(()) };
        let Resource::Timetable(timetable) = &code.resources[usize::from(*place)] else { return Ok(()) };
        let refusal = match code.constant(station) {
            Some(Scalar::Text(name)) if timetable.named(&name).is_none() => {
                format!("the timetable has no station {name}{}", timetable.hint(&name))
            }
            Some(Scalar::Integer(number)) if timetable.numbered(number).is_none() => {
                format!("the timetable has no station {number}")
            }
            None if code.kind(station) == Kind::Integer && !timetable.has_numbers() => {
                format!("`{}` is an integer, and the timetable's stations have names", self.text(span))
            }
            _ => return Ok(()),
        };
        Err(self.error(span, refusal))
    }

    fn resource(&mut self, resource: Resource, span: Span) -> Checked<NodeId> {
        let place = self.add_resource(resource, span)?;
        self.node(Node::Resource(place), Kind::Text, span)
    }

    fn add_resource(&mut self, resource: Resource, span: Span) -> Checked<u16> {
        let resources = &mut self.builder.code.resources;
        let place = u16::try_from(resources.len());
        resources.push(resource);
        place.map_err(|_| self.error(span, "there are too many patterns, networks and zones"))
    }

    /// Where a time zone is, among the resources.
    pub(super) fn zone(&mut self, argument: &Syntax<'_>) -> Checked<u16> {
        let SyntaxKind::Text(name) = &argument.form else {
            return Err(self.error(argument.span, "a time zone is a text in quotes: \"Europe/Berlin\""));
        };
        if let Some((_, known)) = self.zones.iter().find(|(other, _)| other == name) {
            return Ok(*known);
        }
        let Some(zone) = Zone::find(name) else {
            let names = Zone::names();
            let hint = did_you_mean(name, names.iter().map(String::as_str));
            return Err(self.error(argument.span, format!("there is no time zone \"{name}\"{hint}")));
        };
        let place = self.add_resource(Resource::Zone(zone), argument.span)?;
        self.zones.push((name.clone(), place));
        Ok(place)
    }

    fn mathematics(&mut self, function: Name<'_>, arguments: &[Syntax<'_>], span: Span) -> Checked<NodeId> {
        let Some((_, known)) = MATHEMATICS.iter().find(|(name, _)| *name == function.text) else {
            let hint = did_you_mean(function.text, MATHEMATICS.iter().map(|(name, _)| *name));
            return Err(self.error(function.span, format!("there is no math.{}{hint}", function.text)));
        };
        let takes_many = matches!(known, Function::Least | Function::Greatest);
        let mut numbers = Vec::with_capacity(arguments.len());
        for argument in arguments {
            match self.meaning(argument)? {
                Resolved::Constants(items) if takes_many && arguments.len() == 1 => numbers.extend(items),
                Resolved::Scalar(node) => numbers.push(node),
                other => return Err(self.no_scalar(argument.span, &other)),
            }
        }
        let is_number = |node: &NodeId| self.builder.code.kind(*node).is_number();
        let is_count_right = !numbers.is_empty() && (takes_many || numbers.len() == 1);
        if !is_count_right || !numbers.iter().all(is_number) {
            let example = if takes_many { "(a, b), with numbers" } else { "(a), with a number" };
            return Err(self.error(span, format!("write math.{}{example}", function.text)));
        }
        let mut result = numbers[0];
        if !takes_many {
            let kind = self.builder.code.kind(result);
            return self.node(Node::Call(*known, [result].into()), kind, span);
        }
        for number in &numbers[1..] {
            let (left, right, kind) = self.alike(result, *number, span)?;
            result = self.node(Node::Call(*known, [left, right].into()), kind, span)?;
        }
        Ok(result)
    }
}

fn fits(signature: &Signature, given: &[Option<Kind>]) -> bool {
    signature.parameters.len() == given.len()
        && signature.parameters.iter().zip(given).all(|(parameter, kind)| match (parameter, kind) {
            (Parameter::Value(wanted), Some(kind)) => wanted == kind,
            (Parameter::Number, Some(kind)) => kind.is_number(),
            (Parameter::Pattern | Parameter::Network | Parameter::Zone | Parameter::Timetable, None) => true,
            _ => false,
        })
}
