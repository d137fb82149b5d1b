//! Compiles the `currency`, `currency_column` and `minor_units` keys of `[event]`.

use super::{PolicyCompiler, definition::EventDefinition, event::EventColumns};
use crate::model::{Currency, is_currency_code};
use tollgate_schema::{catalog::TableDef, suggest::did_you_mean, types::Type};
use toml::Spanned;

impl PolicyCompiler<'_> {
    /// Sets the currency and the unit of the event's amount.
    pub(super) fn currency(
        &mut self,
        definition: &EventDefinition,
        table: &TableDef,
        event: &mut EventColumns,
    ) {
        let EventDefinition { currency, currency_column, minor_units, .. } = definition;
        let Some(money) = event.table.money else {
            let keys = currency.iter().chain(currency_column).map(Spanned::span);
            let first = keys.chain(minor_units.iter().map(Spanned::span)).next();
            if let Some(span) = first
                && definition.money.is_none()
            {
                self.diagnostics
                    .error(span.start, "the event has no amount; set `money` to a numeric column");
            }

            return;
        };

        let is_cents = event.table.names[money].rsplit('_').next() == Some("cents");
        event.table.has_minor_units = minor_units.as_ref().map_or(is_cents, |flag| *flag.get_ref());
        event.table.currency = match (currency, currency_column) {
            (None, None) => None,
            (Some(code), None) => self.fixed_currency(code),
            (None, Some(name)) => self.currency_column(name, table, event),
            (Some(_), Some(name)) => {
                self.diagnostics
                    .error(name.span().start, "set either `currency` or `currency_column`, not both");
                None
            }
        };
    }

    fn fixed_currency(&mut self, code: &Spanned<String>) -> Option<Currency> {
        let text = code.get_ref();
        if is_currency_code(text) && *text == text.to_ascii_uppercase() {
            return Some(Currency::Fixed(text.clone()));
        }

        let message = format!(
            "invalid currency '{text}'; use an uppercase ISO 4217 code such as \"USD\", or name a column with \
             `currency_column`"
        );
        self.diagnostics.error(code.span().start, message);
        None
    }

    fn currency_column(
        &mut self,
        name: &Spanned<String>,
        table: &TableDef,
        event: &EventColumns,
    ) -> Option<Currency> {
        let offset = name.span().start;
        let name = name.get_ref();
        let Some(value) = event.value(name) else {
            let hint = did_you_mean(name, event.table.names.iter().map(String::as_str));
            self.diagnostics.error(offset, format!("{name} is not a column of the event{hint}"));
            return None;
        };

        let (column_type, _) = event.types[value];
        let is_personal = table.column(name).is_some_and(|column| table.columns[column].personal);
        let problem = if !column_type.is_integer() && !matches!(column_type, Type::Varchar { .. }) {
            "must be a VARCHAR or an integer"
        } else if is_personal || event.table.is_token(name) {
            "must not be PERSONAL or tokenized, because totals show its values"
        } else {
            return Some(Currency::Column(value));
        };

        self.diagnostics.error(offset, format!("currency column {name} {problem}"));
        None
    }
}
