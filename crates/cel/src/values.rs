//! The typed results of value expressions and models, for features, outputs and score formulas.

use crate::{
    budget,
    compiler::ExpressionId,
    evaluate::NoValue,
    observations::Observations,
    program::Program,
    scalar::{Kind, Scalar},
};
use tollgate_schema::{
    types::{TEXT, Type, VALUE_BYTES_MAX},
    value::Value,
};

impl Kind {
    /// Returns the column type of an expression's values. A duration is a BIGINT in microseconds.
    pub fn column_type(self) -> Type {
        match self {
            Kind::Bool => Type::Boolean,
            Kind::Integer | Kind::Duration => Type::BigInt,
            Kind::Decimal => Type::Decimal,
            Kind::Float => Type::Float,
            Kind::Text => TEXT,
            Kind::Binary => Type::Varbinary { max: VALUE_BYTES_MAX },
            Kind::Time => Type::Timestamp,
        }
    }
}

impl Program {
    /// Works like [`Program::value`], but returns NULL instead of finding the cause of a missing value.
    #[inline(always)]
    pub fn value_or_null(
        &self,
        id: ExpressionId,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> Value {
        let node = self.value_node(id);
        budget::charge(self.code().weight(node));
        let scope = self.scope(event, at_us, observations);

        // Most features are numbers, which are faster without the detour through `Scalar`.
        match self.code().kind(node) {
            Kind::Integer => scope.integer(node).map_or(Value::Null, Value::BigInt),
            Kind::Float => scope.float(node).map_or(Value::Null, Value::Float),
            _ => scope.scalar(node).map_or(Value::Null, Scalar::into_value),
        }
    }

    /// Returns whether a value expression has no value because of a numeric overflow.
    pub fn value_overflows(
        &self,
        id: ExpressionId,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> bool {
        self.scope(event, at_us, observations).scalar(self.value_node(id)) == Err(NoValue::Overflow)
    }

    pub fn model_names(&self) -> impl Iterator<Item = &str> {
        self.code().models.iter().map(|call| call.name.as_str())
    }

    /// Returns the name and score of each model.
    pub fn model_scores<'a>(
        &'a self,
        event: &[Value],
        at_us: i64,
        observations: &Observations,
    ) -> impl Iterator<Item = (&'a str, Option<f64>)> {
        self.code().models.iter().zip(&self.code().scores).map(move |(call, score)| {
            match self.scope(event, at_us, observations).scalar(*score) {
                Ok(Scalar::Decimal(score)) => (call.name.as_str(), Some(score.to_f64())),
                _ => (call.name.as_str(), None),
            }
        })
    }
}
