//! What names stand for: rows of histories, definitions, the event's values, entities and their columns.

use super::{Checked, Checker, Resolved};
use crate::{
    code::{ColumnLocation, Node, NodeId},
    scalar::{Kind, Scalar},
    syntax::{Name, Span, Syntax, SyntaxKind},
};
use tollgate_schema::{catalog::TableDef, suggest::did_you_mean};

impl Checker<'_> {
    /// What a name is already, apart from histories' rows.
    pub(super) fn named(&self, name: &str) -> Option<&'static str> {
        let is_it = |other: &str| other.eq_ignore_ascii_case(name);
        if self.definitions.iter().any(|definition| definition.name == name) {
            Some("defined")
        } else if self.names.variables.iter().any(|variable| is_it(&variable.name)) {
            Some("a value of the event")
        } else if self.names.entities.iter().any(|entity| is_it(&entity.name)) {
            Some("an entity")
        } else {
            ["now", "lists", "math"].contains(&name).then_some("taken by the language")
        }
    }

    pub(super) fn name(&mut self, name: &str, span: Span) -> Checked<Resolved> {
        if let Some((_, meaning)) = self.bound.iter().rev().find(|(bound, _)| bound == name) {
            return Ok(match meaning {
                Resolved::Element { node, depth } if *depth == self.depth => Resolved::Scalar(*node),
                other => other.clone(),
            });
        }
        if let Some(definition) = self.definitions.iter().find(|definition| definition.name == name) {
            let meaning = definition.meaning.clone();
            match meaning {
                // What a condition looked at tells more than that it holds.
                Resolved::Scalar(node) if self.builder.code.kind(node) != Kind::Truth => self.see(span, node),
                _ => definition.seen.clone().into_iter().for_each(|seen| self.add_seen(seen)),
            }
            return Ok(meaning);
        }
        let is_it = |other: &str| other.eq_ignore_ascii_case(name);
        if let Some((position, kind)) = self.variable(name) {
            let node = self.node(Node::Variable(position), kind, span)?;
            self.see(span, node);
            return Ok(Resolved::Scalar(node));
        }
        if let Some(entity) = self.names.entities.iter().position(|entity| is_it(&entity.name)) {
            return Ok(Resolved::Entity(entity));
        }
        match name {
            "now" => self.node(Node::Now, Kind::Time, span).map(Resolved::Scalar),
            "lists" => Ok(Resolved::Lists),
            _ => Err(self.unknown(name, span)),
        }
    }

    /// The position and the kind of the event's value of that name.
    pub(crate) fn variable(&self, name: &str) -> Option<(u16, Kind)> {
        let mut variables = self.names.variables.iter().enumerate();
        let (position, variable) =
            variables.find(|(_, variable)| variable.name.eq_ignore_ascii_case(name))?;
        Some((position as u16, Kind::of(variable.column_type)))
    }

    fn unknown(&self, name: &str, span: Span) -> super::ExpressionError {
        if self.faulty_names.iter().any(|faulty| faulty == name) {
            return self.error(span, format!("`{name}` has an error where it is defined"));
        }
        let has_it = |(_, meaning): &&(String, Resolved)| {
            let Resolved::Row { entity, history, .. } = meaning else { return false };
            self.history_table(*entity, *history).column(name).is_some()
        };
        if let Some((row, _)) = self.bound.iter().rfind(has_it) {
            return self.error(span, format!("`{name}` is not known; did you mean {row}.{name}?"));
        }
        let bound = self.bound.iter().rev().map(|(name, _)| name.as_str());
        let definitions = self.definitions.iter().map(|definition| definition.name.as_str());
        let variables = self.names.variables.iter().map(|variable| variable.name.as_str());
        let entities = self.names.entities.iter().map(|entity| entity.name.as_str());
        let known = bound.chain(definitions).chain(variables).chain(entities).chain(["now", "lists", "math"]);
        self.error(span, format!("`{name}` is not known{}", did_you_mean(name, known)))
    }

    pub(super) fn member(&mut self, of: &Syntax<'_>, name: Name<'_>, span: Span) -> Checked<Resolved> {
        if let SyntaxKind::Call { target: Some(target), function, arguments } = &of.form
            && matches!(function.text, "last" | "first")
            && arguments.is_empty()
            && let Resolved::Rows(rows) = self.meaning(target)?
        {
            return self.row_member(rows, function.text == "last", name, span).map(Resolved::Scalar);
        }
        match self.meaning(of)? {
            Resolved::Entity(entity) => self.entity_member(entity, name, span),
            Resolved::Row { entity, history, depth } => {
                self.column(entity, history, name, self.depth - depth, span).map(Resolved::Scalar)
            }
            Resolved::Lists => {
                let found = self.names.lists.iter().position(|list| list.eq_ignore_ascii_case(name.text));
                found.map(Resolved::List).ok_or_else(|| {
                    let hint = did_you_mean(name.text, self.names.lists.iter().map(String::as_str));
                    self.error(name.span, format!("there is no list `{}`{hint}", name.text))
                })
            }
            Resolved::Rows(rows) => {
                let text = self.text(of.span);
                let message = match rows.element {
                    None => format!(
                        "`{text}` is a list of events; {text}.last().{0} is the newest one's {0}, and \
                         {text}.map(e, e.{0}) all of them",
                        name.text
                    ),
                    Some(_) => format!("`{text}` is a list and has no `{}`", name.text),
                };
                Err(self.error(name.span, message))
            }
            Resolved::Scalar(node) => {
                let (text, kind) = (self.text(of.span), self.builder.code.kind(node).described());
                Err(self.error(name.span, format!("`{text}` is {kind} and has no `{}`", name.text)))
            }
            other => Err(self.no_scalar(of.span, &other)),
        }
    }

    fn history_table(&self, entity: usize, history: usize) -> &TableDef {
        self.names.catalog.table(self.names.entities[entity].histories[history].table)
    }

    /// A column of a history's row, so many histories further out.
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
            return Err(
                self.error(name.span, format!("{table} has no column `{}`{}", name.text, folded(&hint)))
            );
        };
        let column_type = table.columns[column].column_type;
        let place = ColumnLocation::new(table.layout.slots[column], column_type);
        let column = Node::Column { level: level as u8, place, is_nullable: table.columns[column].nullable };
        self.node(column, Kind::of(column_type), span)
    }

    fn entity_member(&mut self, entity: usize, name: Name<'_>, span: Span) -> Checked<Resolved> {
        let described = &self.names.entities[entity];
        let is_it = |other: &str| other.eq_ignore_ascii_case(name.text);
        if let Some(history) = described.histories.iter().position(|history| is_it(&history.name)) {
            return Ok(Resolved::Rows(self.rows(entity, history)));
        }
        if let Some(ledger) = described.ledgers.iter().position(|ledger| is_it(&ledger.name)) {
            let kind = if described.ledgers[ledger].is_tag { Kind::Truth } else { Kind::Integer };
            let node = Node::Balance { entity: entity as u16, ledger: ledger as u16 };
            return self.asked(node, kind, span).map(Resolved::Scalar);
        }
        let table = described.row.map(|row| self.names.catalog.table(row));
        let column = table.and_then(|table| Some((table, table.column(name.text)?)));
        let Some((table, column)) = column else {
            let histories = described.histories.iter().map(|history| history.name.as_str());
            let columns = table.iter().flat_map(|table| table.columns.iter().map(|c| c.name.as_str()));
            let ledgers = described.ledgers.iter().map(|ledger| ledger.name.as_str());
            let hint = folded(&did_you_mean(name.text, histories.chain(columns).chain(ledgers)));
            let missing = if table.is_some() { "history or column" } else { "history" };
            let message = format!("`{}` has no {missing} `{}`{hint}", described.name, name.text);
            return Err(self.error(name.span, message));
        };
        let described = &table.columns[column];
        let (column_type, default_now) = (described.column_type, described.default_now);
        let place = ColumnLocation::new(table.layout.slots[column], column_type);
        let value = described.default.clone();
        let default = if default_now {
            Some(self.node(Node::Now, Kind::Time, span)?)
        } else {
            Scalar::of(&value).map(|value| self.constant(&value, span)).transpose()?
        };
        let node = Node::EntityColumn { entity: entity as u16, place, default };
        self.asked(node, Kind::of(column_type), span).map(Resolved::Scalar)
    }
}

/// Names of columns are written small in expressions.
fn folded(hint: &str) -> String {
    hint.to_ascii_lowercase()
}
