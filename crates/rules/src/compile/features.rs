//! Compiles the named expressions of a policy, and the expressions that fill columns and response fields.

use super::{PolicyCompiler, event::EventColumns};
use crate::{
    model::{ComputedOutput, Feature, OutputField, Outputs},
    runtime::stored_decision::output_key,
};
use tollgate_cel::{Compiler, ExpressionError, Kind};
use tollgate_schema::{
    catalog::TableDef,
    suggest::did_you_mean,
    types::{Type, VARCHAR_DEFAULT},
};
use toml::Spanned;

/// The maximum number of features in a policy, and of computed outputs.
const VALUES_MAX: usize = 4_096;

/// A computed output whose expression has not been compiled yet.
pub(super) struct PendingOutput {
    destination: String,
    pub(super) text: Spanned<String>,
    /// The type of the column. A response field has the type of its expression.
    column_type: Option<Type>,
}

impl PolicyCompiler<'_> {
    /// Compiles `[let]`, `[features]` and `[models]`, in that order.
    pub(super) fn named_expressions(&mut self, compiler: &mut Compiler<'_>) -> Vec<Feature> {
        for name in self.context.invalid_names.iter().chain(&self.invalid_names) {
            compiler.mark_invalid(name);
        }

        for (name, text) in self.used_definitions(&self.definition.lets) {
            self.report(text, compiler.define(name, text.get_ref()));
        }

        let mut features = Vec::new();
        let definitions = self.used_definitions(&self.definition.features);
        for (name, text) in definitions.iter().take(VALUES_MAX) {
            if let Some((expression, kind)) = self.report(text, compiler.feature(name, text.get_ref())) {
                features.push(Feature { name: name.clone(), kind, expression });
            }
        }

        if let Some((_, text)) = definitions.get(VALUES_MAX) {
            self.diagnostics.error(
                text.span().start,
                format!("too many features; a policy can have at most {VALUES_MAX}"),
            );
        }

        self.models(compiler);
        for (name, _) in self.definition.models.0.iter() {
            compiler.mark_invalid(name);
        }

        features
    }

    /// Reports the error of the expression `text`, if it has one.
    pub(super) fn report<T>(
        &mut self,
        text: &Spanned<String>,
        result: Result<T, ExpressionError>,
    ) -> Option<T> {
        result.map_err(|error| self.diagnostics.error_in_text(text.span(), error)).ok()
    }

    /// Reports the error of `result`, if it has one, at a byte offset.
    pub(super) fn report_at<T>(&mut self, offset: usize, result: Result<T, impl ToString>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.diagnostics.error(offset, error.to_string());
                None
            }
        }
    }

    /// Resolves the response and the streams, and keeps the pending outputs that the current rules write.
    pub(super) fn outputs(&mut self, event: &EventColumns) -> Outputs {
        let response = self.response(event, self.definition.score.is_some() && self.is_synchronous());
        let publish = self.publish(event, self.definition.publish.as_ref());

        // Resolving an output queues its expressions, so those after this index belong to the alerts.
        let first_of_alerts = self.pending.len();
        let alerts = self.alerts(event);
        let alerts_if_late = self.alerts_if_late(event);

        // Asynchronous rules write only alerts. Synchronous rules write them only for late events.
        if !self.is_synchronous() {
            self.pending.drain(..first_of_alerts);
        } else if !alerts_if_late {
            self.pending.truncate(first_of_alerts);
        }

        Outputs {
            alerts,
            alerts_if_late,
            reviews_per_day: self.definition.review.as_ref().map(|review| review.a_day),
            review_within_us: self.review_within_us(),
            publish,
            response,
        }
    }

    /// Resolves the value of a response field: an event column, a decision field or an expression.
    pub(super) fn response_field(
        &mut self,
        event: &EventColumns,
        name: &str,
        text: &Spanned<String>,
    ) -> OutputField {
        match event.table.names.iter().position(|name| name == text.get_ref()) {
            Some(value) => OutputField::Value(value),
            None => self.output_field(format!("response field {name}"), None, text),
        }
    }

    /// Resolves the value of a column: a decision field or an expression.
    pub(super) fn column_field(
        &mut self,
        table: &TableDef,
        position: usize,
        text: &Spanned<String>,
    ) -> OutputField {
        let column = &table.columns[position];
        let destination = format!("column {}.{}", table.name, column.name);
        let field = self.output_field(destination, Some(column.column_type), text);
        if matches!(field, OutputField::Computed(..))
            && table.ttl.as_ref().is_some_and(|ttl| ttl.column == position)
        {
            let message = format!(
                "the TTL counts from {}, so it cannot be computed here; use [event.inputs]",
                column.name
            );
            self.diagnostics.error(text.span().start, message);
        }

        field
    }

    /// Returns the source of an unmapped column: the entry of `[event.columns]`, the `implicit` decision
    /// field or the feature with its name.
    pub(super) fn field_by_name(
        &mut self,
        table: &TableDef,
        position: usize,
        implicit: Option<OutputField>,
    ) -> Option<OutputField> {
        let policy = self.definition;
        let has_name =
            |(name, _): &&(String, Spanned<String>)| name.eq_ignore_ascii_case(&table.columns[position].name);
        let inherited = policy.event.iter().flat_map(|event| &event.columns.0).find(has_name);
        let text = match inherited {
            Some((_, text)) => text.clone(),
            None if implicit.is_some() => return implicit,
            None => policy
                .features
                .0
                .iter()
                .find(has_name)
                .map(|(name, text)| Spanned::new(text.span(), name.clone()))?,
        };

        Some(self.column_field(table, position, &text))
    }

    fn output_field(
        &mut self,
        destination: String,
        column_type: Option<Type>,
        text: &Spanned<String>,
    ) -> OutputField {
        let is_allowed =
            |(_, field): &(&str, OutputField)| column_type.is_none() || *field != OutputField::ReplyMillis;
        let fields = OutputField::NAMES.into_iter().filter(is_allowed);
        let source = text.get_ref();
        if let Some((_, field)) = fields.clone().find(|(name, _)| name == source) {
            return field;
        }

        // A response field gets its real type in `computed_outputs`, once its expression is compiled.
        let field = OutputField::Computed(output_key(&destination), column_type.unwrap_or(VARCHAR_DEFAULT));
        let hint = did_you_mean(source, fields.map(|(name, _)| name));
        let problem = if source.starts_with("decision.") || source.starts_with("reply.") {
            format!("unknown decision field '{source}'{hint}")
        } else if self.pending.len() == VALUES_MAX {
            format!("too many computed columns and response fields; a policy can have at most {VALUES_MAX}")
        } else {
            self.pending.push(PendingOutput { destination, text: text.clone(), column_type });
            return field;
        };

        self.diagnostics.error(text.span().start, problem);
        field
    }

    /// Compiles the pending outputs, and sets the types of the computed response fields.
    pub(super) fn computed_outputs(
        &mut self,
        compiler: &mut Compiler<'_>,
        outputs: &mut Outputs,
    ) -> Vec<ComputedOutput> {
        let mut computed: Vec<ComputedOutput> = Vec::new();
        for PendingOutput { destination, text, column_type } in std::mem::take(&mut self.pending) {
            let Some((expression, kind)) = self.report(&text, compiler.typed_value(text.get_ref())) else {
                continue;
            };

            let key = output_key(&destination);
            let column_type = column_type.unwrap_or(kind.column_type());
            let offset = text.span().start;
            let text = text.into_inner();

            if !can_store(column_type, kind) {
                let message = format!(
                    "`{text}` has type {}, but {destination} is {column_type}; convert the value or change \
                     the column",
                    kind.column_type()
                );
                self.diagnostics.error(offset, message);
            } else if computed.iter().any(|other| other.key == key && other.text != text) {
                let message = format!("{destination} has two different expressions; use the same one");
                self.diagnostics.error(offset, message);
            }

            for (_, field) in &mut outputs.response {
                if matches!(field, OutputField::Computed(known, _) if *known == key) {
                    *field = OutputField::Computed(key, column_type);
                }
            }

            computed.push(ComputedOutput { destination, key, text, expression, column_type });
        }

        computed
    }
}

/// Returns whether a column can hold values of this kind, ignoring its range and length.
fn can_store(column_type: Type, kind: Kind) -> bool {
    match (Kind::from_type(column_type), kind) {
        (Kind::Integer, Kind::Bool | Kind::Duration) => true,
        (Kind::Decimal | Kind::Float, Kind::Integer | Kind::Decimal | Kind::Float) => true,
        (column, value) => column == value,
    }
}
