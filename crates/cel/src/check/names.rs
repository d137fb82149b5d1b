//! Name resolution for lambda variables, definitions, event fields, entities and columns.

use super::{Checked, Checker, Resolved};
use crate::{
    ExpressionErrorKind,
    code::{ColumnLocation, Node, NodeId, reachable},
    scalar::{Kind, Scalar},
    syntax::{Name, Span, Syntax, SyntaxKind},
};
use tollgate_schema::{catalog::TableDef, suggest::did_you_mean};

impl Checker<'_> {
    /// Describes what `name` already refers to, for use in name conflict errors. Ignores lambda variables.
    pub(super) fn name_conflict(&self, name: &str) -> Option<&'static str> {
        let matches_name = |other: &str| other.eq_ignore_ascii_case(name);
        if self.definitions.iter().any(|definition| definition.name == name) {
            Some("defined")
        } else if self.names.variables.iter().any(|variable| matches_name(&variable.name)) {
            Some("an event field")
        } else if self.names.entities.iter().any(|entity| matches_name(&entity.name)) {
            Some("an entity")
        } else {
            ["now", "lists", "math"].contains(&name).then_some("a reserved name")
        }
    }

    pub(super) fn name(&mut self, name: &str, span: Span) -> Checked<Resolved> {
        if let Some((_, resolved)) = self.bound.iter().rev().find(|(bound, _)| bound == name) {
            return Ok(match resolved {
                Resolved::Element { node, depth } if *depth == self.depth => Resolved::Scalar(*node),
                other => other.clone(),
            });
        }

        if let Some(definition) = self.definitions.iter().find(|definition| definition.name == name) {
            let resolved = definition.resolved.clone();
            match resolved {
                // For a boolean definition, its inputs make a more useful explanation than its result.
                Resolved::Scalar(node) if self.builder.code.kind(node) != Kind::Bool => {
                    self.record(span, node)
                }
                _ => {
                    for subexpression in definition.recorded.clone() {
                        self.push_recorded(subexpression);
                    }
                }
            }
            return Ok(resolved);
        }

        let matches_name = |other: &str| other.eq_ignore_ascii_case(name);
        if let Some((position, kind)) = self.variable(name) {
            let node = self.stored_value(Node::Variable(position), kind, span)?;
            self.record(span, node);
            return Ok(Resolved::Scalar(node));
        }

        if let Some(entity) = self.names.entities.iter().position(|entity| matches_name(&entity.name)) {
            return Ok(Resolved::Entity(entity));
        }

        match name {
            "now" => self.node(Node::Now, Kind::Time, span).map(Resolved::Scalar),
            "lists" => Ok(Resolved::Lists),
            _ => Err(self.unknown_name_error(name, span)),
        }
    }

    /// Adds a node that reads an event field or a history column. A BOOLEAN is stored as 0 or 1, so it
    /// becomes an integer comparison, which filters and rule indexes can optimize.
    fn stored_value(&mut self, node: Node, kind: Kind, span: Span) -> Checked<NodeId> {
        if kind != Kind::Bool {
            return self.node(node, kind, span);
        }

        let number = self.node(node, Kind::Integer, span)?;
        let one = self.constant(&Scalar::Integer(1), span)?;
        self.node(Node::CompareIntegers(crate::syntax::Operator::Equal, number, one), kind, span)
    }

    /// Returns the index and type of the event field called `name`.
    pub(crate) fn variable(&self, name: &str) -> Option<(u16, Kind)> {
        let mut variables = self.names.variables.iter().enumerate();
        let (position, variable) =
            variables.find(|(_, variable)| variable.name.eq_ignore_ascii_case(name))?;
        Some((position as u16, Kind::from_type(variable.column_type)))
    }

    /// Returns the error for a name whose definition was rejected.
    pub(super) fn invalid_name_error(&self, name: &str, span: Span) -> Option<super::ExpressionError> {
        let is_invalid = self.failed_names.iter().any(|failed| failed == name);
        is_invalid.then(|| {
            self.error(span, format!("the definition of `{name}` has an error"))
                .with_kind(ExpressionErrorKind::InvalidDefinition)
        })
    }

    /// Checks a numeric expression in which `parameter` is an integer that follows the event's fields. Also
    /// returns whether the expression uses it.
    pub(crate) fn formula(&mut self, syntax: &Syntax<'_>, parameter: &str) -> Checked<(NodeId, bool)> {
        let variable =
            self.node(Node::Variable(self.names.variables.len() as u16), Kind::Integer, syntax.span)?;
        self.bound.push((parameter.to_owned(), Resolved::Scalar(variable)));

        let node = self.scalar(syntax)?;
        let code = &self.builder.code;
        let is_used_by = |roots| {
            let parts = reachable(roots, |node, pending| code.visit_parts(node, |part| pending.push(part)));
            parts.contains(&variable)
        };

        let message = if !code.kind(node).is_number() {
            format!("`{}` is {}, not a number", self.text(syntax.span), code.kind(node).description())
        } else if is_used_by(code.queries.clone()) {
            format!(
                "`{parameter}` is not known until histories and lists have been read; use it outside them"
            )
        } else {
            return Ok((node, is_used_by(vec![node])));
        };

        Err(self.error(syntax.span, message))
    }

    fn unknown_name_error(&self, name: &str, span: Span) -> super::ExpressionError {
        if let Some(error) = self.invalid_name_error(name, span) {
            return error;
        }

        let has_column = |(_, resolved): &&(String, Resolved)| {
            let Resolved::Row { entity, history, .. } = resolved else { return false };
            self.history_table(*entity, *history).column(name).is_some()
        };

        if let Some((row, _)) = self.bound.iter().rfind(has_column) {
            return self
                .error(span, format!("unknown name `{name}`; did you mean {row}.{name}?"))
                .with_kind(ExpressionErrorKind::UnknownName);
        }

        let bound = self.bound.iter().rev().map(|(name, _)| name.as_str());
        let definitions = self.definitions.iter().map(|definition| definition.name.as_str());
        let variables = self.names.variables.iter().map(|variable| variable.name.as_str());
        let entities = self.names.entities.iter().map(|entity| entity.name.as_str());
        let known = bound.chain(definitions).chain(variables).chain(entities).chain(["now", "lists", "math"]);

        self.error(span, format!("unknown name `{name}`{}", did_you_mean(name, known)))
            .with_kind(ExpressionErrorKind::UnknownName)
    }

    pub(super) fn member(&mut self, receiver: &Syntax<'_>, name: Name<'_>, span: Span) -> Checked<Resolved> {
        if let SyntaxKind::Call { target: Some(target), function, arguments } = &receiver.kind
            && matches!(function.text, "last" | "first")
            && arguments.is_empty()
            && let Resolved::Rows(rows) = self.resolve(target)?
        {
            return self.row_member(rows, function.text == "last", name, span).map(Resolved::Scalar);
        }

        match self.resolve(receiver)? {
            Resolved::Entity(entity) => self
                .entity_member(entity, name, span)
                .map_err(|error| self.invalid_name_error(name.text, name.span).unwrap_or(error)),
            Resolved::Row { entity, history, depth } => {
                self.column(entity, history, name, self.depth - depth, span).map(Resolved::Scalar)
            }
            Resolved::Lists => {
                let found = self.names.lists.iter().position(|list| list.eq_ignore_ascii_case(name.text));
                found.map(Resolved::List).ok_or_else(|| {
                    let hint = did_you_mean(name.text, self.names.lists.iter().map(String::as_str));
                    let unknown = self.error(name.span, format!("unknown list `{}`{hint}", name.text));
                    self.invalid_name_error(name.text, name.span).unwrap_or(unknown)
                })
            }
            Resolved::Rows(rows) => {
                let text = self.text(receiver.span);
                let message = match rows.element {
                    None => format!(
                        "`{text}` is a list of events; use {text}.last().{0} for the newest value or \
                         {text}.map(e, e.{0}) for all values",
                        name.text
                    ),
                    Some(_) => format!("`{text}` is a list and has no field `{}`", name.text),
                };

                Err(self.error(name.span, message))
            }
            Resolved::Scalar(node) => {
                let text = self.text(receiver.span);
                let kind = self.builder.code.kind(node).description();
                Err(self.error(name.span, format!("`{text}` is {kind} and has no field `{}`", name.text)))
            }
            other => Err(self.not_scalar_error(receiver.span, &other)),
        }
    }

    fn history_table(&self, entity: usize, history: usize) -> &TableDef {
        self.names.catalog.table(self.names.entities[entity].histories[history].table)
    }

    /// Resolves a column of a history row. `level` is 0 for the innermost scan and increases outward.
    pub(super) fn column(
        &mut self,
        entity: usize,
        history: usize,
        name: Name<'_>,
        level: usize,
        span: Span,
    ) -> Checked<NodeId> {
        let table = self.history_table(entity, history);
        let Some(column) = table.column(name.text) else {
            let hint = did_you_mean(name.text, table.columns.iter().map(|column| column.name.as_str()));
            let table = table.name.to_ascii_lowercase();
            return Err(self.error(
                name.span,
                format!("{table} has no column `{}`{}", name.text, lowercase_hint(&hint)),
            ));
        };

        let column_type = table.columns[column].column_type;
        let location = ColumnLocation::new(table.layout.slots[column], column_type);
        let column =
            Node::Column { level: level as u8, location, is_nullable: table.columns[column].nullable };
        self.stored_value(column, Kind::from_type(column_type), span)
    }

    fn entity_member(&mut self, entity: usize, name: Name<'_>, span: Span) -> Checked<Resolved> {
        let definition = &self.names.entities[entity];
        let matches_name = |other: &str| other.eq_ignore_ascii_case(name.text);
        if let Some(history) = definition.histories.iter().position(|history| matches_name(&history.name)) {
            return Ok(Resolved::Rows(self.rows(entity, history)));
        }

        if let Some(ledger) = definition.ledgers.iter().position(|ledger| matches_name(&ledger.name)) {
            let kind = if definition.ledgers[ledger].is_tag { Kind::Bool } else { Kind::Integer };
            let node = Node::Balance { entity: entity as u16, ledger: ledger as u16 };
            return self.query_node(node, kind, span).map(Resolved::Scalar);
        }

        let table = definition.row.map(|row| self.names.catalog.table(row));
        let column = table.and_then(|table| Some((table, table.column(name.text)?)));
        let Some((table, column)) = column else {
            let histories = definition.histories.iter().map(|history| history.name.as_str());
            let columns =
                table.iter().flat_map(|table| table.columns.iter().map(|column| column.name.as_str()));
            let ledgers = definition.ledgers.iter().map(|ledger| ledger.name.as_str());
            let hint = lowercase_hint(&did_you_mean(name.text, histories.chain(columns).chain(ledgers)));
            let missing = if table.is_some() { "history or column" } else { "history" };
            let message = format!("`{}` has no {missing} `{}`{hint}", definition.name, name.text);
            return Err(self.error(name.span, message));
        };

        let definition = &table.columns[column];
        let column_type = definition.column_type;
        let default_now = definition.default_now;
        let location = ColumnLocation::new(table.layout.slots[column], column_type);

        let default_value = definition.default.clone();
        let default = if default_now {
            Some(self.node(Node::Now, Kind::Time, span)?)
        } else {
            let scalar = default_value
                .as_boolean(column_type)
                .map(Scalar::Bool)
                .or_else(|| Scalar::from_value(&default_value));
            scalar.map(|default_value| self.constant(&default_value, span)).transpose()?
        };

        let node = Node::EntityColumn { entity: entity as u16, location, default };
        self.query_node(node, Kind::from_type(column_type), span).map(Resolved::Scalar)
    }
}

/// Lowercases a suggestion, because expressions conventionally spell column names in lower case.
fn lowercase_hint(hint: &str) -> String {
    hint.to_ascii_lowercase()
}
