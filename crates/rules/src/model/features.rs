//! Named features, and the expressions whose values go into columns and response fields.

use super::logic::RuleLogic;
use tollgate_cel::{ExpressionId, Kind, Observations, budget};
use tollgate_procedures::abort::Abort;
use tollgate_schema::{
    types::Type,
    value::{Value, convert},
};

/// An entry of `[features]`.
#[derive(Debug)]
pub struct Feature {
    pub name: String,
    pub kind: Kind,
    pub expression: ExpressionId,
}

/// An expression that fills a column or a response field.
#[derive(Debug)]
pub struct ComputedOutput {
    /// A description such as `column PAYMENTS.RISK`.
    pub(crate) destination: String,
    /// The hash of `destination`, under which decisions store the value.
    pub key: i64,
    pub(crate) text: String,
    pub expression: ExpressionId,
    pub(crate) column_type: Type,
}

impl RuleLogic {
    /// Returns the value of each feature, or NULL if it is missing.
    pub fn feature_values(
        &self,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> impl Iterator<Item = Value> {
        self.features
            .iter()
            .map(move |feature| self.program.value_or_null(feature.expression, event, at_us, observations))
    }

    /// Returns the key and value of each computed output.
    ///
    /// # Errors
    ///
    /// Fails if a value does not fit its column, or if the expressions exceed the evaluation budget.
    #[inline]
    pub fn computed_values(
        &self,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> Result<Vec<(i64, Value)>, Abort> {
        if self.computed.is_empty() {
            return Ok(Vec::new());
        }
        self.values_of(self.computed.iter(), event, at_us, observations)
    }

    /// Works like [`RuleLogic::computed_values`] for a subset of the outputs.
    pub fn values_of<'a>(
        &self,
        outputs: impl Iterator<Item = &'a ComputedOutput>,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> Result<Vec<(i64, Value)>, Abort> {
        let compute = |output: &ComputedOutput| {
            let ComputedOutput { destination, key, text, expression, column_type } = output;
            let value = self.program.value_or_null(*expression, event, at_us, observations);

            // The message omits the value, which can derive from personal data that the caller did not send.
            let error = |_| {
                Abort::user(format!(
                    "the value of `{text}` does not fit in {destination} of type {column_type}; limit the \
                     value or use a wider type"
                ))
            };
            Ok((*key, convert(&value, *column_type).map_err(error)?))
        };

        budget::limit(budget::EVENT_STEPS / 10, || outputs.map(compute).collect())
            .unwrap_or_else(|error| Err(Abort::User(error.to_string())))
    }

    /// Returns the source text of a computed output.
    pub fn computed_text(&self, key: i64) -> Option<&str> {
        self.computed.iter().find(|output| output.key == key).map(|output| output.text.as_str())
    }

    /// Returns the features, computed outputs and score formula, each with a name for display.
    pub(crate) fn value_expressions(&self) -> impl Iterator<Item = (&str, ExpressionId)> {
        let features = self.features.iter().map(|feature| (feature.name.as_str(), feature.expression));
        let computed = self.computed.iter().map(|output| (output.destination.as_str(), output.expression));
        let formula = self.scoring.as_ref().and_then(|scoring| scoring.formula.as_ref());
        features.chain(computed).chain(formula.map(|formula| ("[score]", formula.expression)))
    }
}
