//! Conditions on the fields of events. No index covers them, so a search checks each candidate.

use crate::explanation;
use std::cmp::Ordering;
use tollgate_procedures::{abort::Abort, system_call::message};
use tollgate_rules::{
    model::{ColumnSource, OutputField, Policy, iso},
    runtime::stored_decision::{DecisionHeader, DecisionOutline},
};
use tollgate_schema::{
    catalog::Catalog,
    record::column_value,
    row::RowRef,
    token::is_token,
    types::{TEXT, Type},
    value::{ConvertError, Value, compare, convert},
};

const CONDITIONS_MAX: usize = 16;

message! {
    /// A comparison operator.
    enum Comparison {
        Equal,
        NotEqual,
        Less,
        LessOrEqual,
        Greater,
        GreaterOrEqual,
    }
}

impl Comparison {
    /// The operators, each before those that are a prefix of it.
    const SYMBOLS: [(&str, Comparison); 7] = [
        ("==", Self::Equal),
        ("!=", Self::NotEqual),
        ("<=", Self::LessOrEqual),
        (">=", Self::GreaterOrEqual),
        ("=", Self::Equal),
        ("<", Self::Less),
        (">", Self::Greater),
    ];

    fn is_range(self) -> bool {
        !matches!(self, Self::Equal | Self::NotEqual)
    }

    fn accepts(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::NotEqual => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
        }
    }
}

message! {
    /// A comparison of a field with a constant.
    struct Condition {
        field: String,
        comparison: Comparison,
        /// The constant, or `None` to test whether the field is missing.
        value: Option<String>,
    }
}

/// The reason that a condition is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConditionError {
    #[error(
        "condition {0} is malformed: expected a field, one of = != < <= > >=, and a value, as in \
         country=DE,amount>=100; put a value in double quotes if it is empty, starts with a single quote or \
         contains any of ,\"=!<>"
    )]
    Syntax(usize),
    #[error("there are too many conditions: the limit is {CONDITIONS_MAX}")]
    TooMany,
    #[error("compare {0} with null or with a token only by = or !=")]
    Unordered(String),
    /// The message omits the value, which may be a card number.
    #[error("{0} is tokenized: get the token from POST /api/v1/tokens")]
    NoToken(String),
    #[error("{0}: {1}")]
    Value(String, ConvertError),
}

impl Condition {
    /// Parses a list such as `country=DE,amount>=100,device=null,shop!="Smith, Inc."`.
    ///
    /// # Errors
    ///
    /// Fails if a condition is malformed, or if there are too many.
    pub fn parse_list(mut text: &str) -> Result<Vec<Condition>, ConditionError> {
        let mut conditions = Vec::new();
        while conditions.len() < CONDITIONS_MAX {
            let malformed = ConditionError::Syntax(conditions.len() + 1);
            let Some((condition, rest)) = Condition::parse(text) else { return Err(malformed) };
            conditions.push(condition);

            if rest.is_empty() {
                return Ok(conditions);
            }
            text = rest.strip_prefix(',').ok_or(malformed)?;
        }

        Err(ConditionError::TooMany)
    }

    /// Parses the first condition, and returns it with the remaining text.
    fn parse(text: &str) -> Option<(Condition, &str)> {
        const RESERVED: [char; 6] = [',', '"', '=', '!', '<', '>'];

        let (field, rest) = text.split_at(text.find(RESERVED)?);
        let field = Some(field.trim()).filter(|field| !field.is_empty())?.to_string();
        let (symbol, comparison) = Comparison::SYMBOLS.into_iter().find(|(it, _)| rest.starts_with(it))?;
        let rest = rest[symbol.len()..].trim_start();

        let (value, length) = if rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
            (Some(strings.next()?.ok()?), strings.byte_offset())
        } else {
            let length = rest.find(RESERVED).unwrap_or(rest.len());
            let word = Some(rest[..length].trim_end()).filter(|word| !word.is_empty())?;

            // Single quotes would become part of the value, which would silently match nothing.
            if word.starts_with('\'') {
                return None;
            }
            ((word != "null").then(|| word.to_string()), length)
        };

        Some((Condition { field, comparison, value }, rest[length..].trim_start()))
    }

    /// Returns the constant in a form that compares with the values of `field`.
    ///
    /// # Errors
    ///
    /// Fails if the constant or the operator does not suit the field.
    pub fn operand(&self, field: &Field<'_>) -> Result<Value, ConditionError> {
        let name = || field.name.to_string();
        if self.comparison.is_range() && (field.is_token || self.value.is_none()) {
            return Err(ConditionError::Unordered(name()));
        }

        let Some(text) = self.value.as_deref() else { return Ok(Value::Null) };
        if field.is_token && !is_token(text) {
            return Err(ConditionError::NoToken(name()));
        }

        // A bound need not fit in the column.
        let wide_type = match field.column_type {
            Type::TinyInt | Type::SmallInt | Type::Integer | Type::BigInt => Type::Decimal,
            Type::Varchar { .. } => TEXT,
            other => other,
        };
        convert(&text.into(), wide_type).map_err(|error| ConditionError::Value(name(), error))
    }
}

/// A searchable field of a policy: a value of its events, or a column that stores a computed output.
#[derive(Clone, Copy)]
pub struct Field<'a> {
    pub name: &'a str,
    pub column_type: Type,
    pub is_token: bool,
    source: Source,
}

#[derive(Clone, Copy)]
enum Source {
    /// The index of a value of the decision's event.
    Value(usize),
    /// The index of a column of the event's row.
    Column(usize),
}

impl<'a> Field<'a> {
    /// Returns all fields of a policy that was compiled against `catalog`.
    pub fn all(policy: &'a Policy, catalog: &Catalog) -> Vec<Field<'a>> {
        if !policy.stores_decisions() {
            return Vec::new();
        }

        let event = &policy.event;
        let columns = &catalog.table(event.table).columns;
        let values = event.names.iter().enumerate().map(|(position, name)| Field {
            name,
            column_type: event.type_of(OutputField::Value(position)),
            is_token: event.tokens.contains(&position)
                || event.column_of(position).is_some_and(|column| columns[column].is_token()),
            source: Source::Value(position),
        });

        let is_computed = |column: &usize| {
            matches!(event.column_sources[*column], ColumnSource::Output(OutputField::Computed(..)))
        };
        let computed = (0..event.column_sources.len()).filter(is_computed).map(|column| Field {
            name: &event.column_names[column],
            column_type: columns[column].column_type,
            is_token: columns[column].is_token(),
            source: Source::Column(column),
        });

        values.chain(computed).collect()
    }

    /// Returns the field with this name, ignoring case.
    pub fn find(policy: &'a Policy, catalog: &Catalog, name: &str) -> Option<Field<'a>> {
        Field::all(policy, catalog).into_iter().find(|field| field.name.eq_ignore_ascii_case(name))
    }
}

message! {
    /// The part of a search that reads fields.
    struct FieldFilter {
        conditions: Vec<Condition>,
        /// The field whose value each match reports.
        group_by: Option<String>,
        /// The policies that can match. Each has all of the fields.
        scopes: Vec<PolicyScope>,
    }
}

message! {
    /// The decisions of one policy whose fields the caller may read.
    struct PolicyScope {
        pack: String,
        policy: String,
        /// The versions that made these decisions, or `None` for all.
        rulesets: Option<Vec<i64>>,
    }
}

impl FieldFilter {
    pub(super) fn scope(&self, pack: &str, policy: &str) -> Option<&PolicyScope> {
        self.scopes.iter().find(|scope| scope.pack == pack && scope.policy == policy)
    }
}

/// A [`FieldFilter`], resolved against one active policy.
pub(super) struct FieldPlan<'a> {
    pub(super) policy: &'a Policy,
    catalog: &'a Catalog,
    rulesets: Option<&'a [i64]>,
    conditions: Vec<(Field<'a>, Comparison, Value)>,
    group_by: Option<Field<'a>>,
}

/// A decision whose fields are read.
pub(super) struct Candidate<'a, 'd> {
    pub(super) header: &'a DecisionHeader<'d>,
    pub(super) outline: &'a DecisionOutline<'d>,
    /// The event's row, if it exists and the plan [reads it](FieldPlan::reads_row).
    pub(super) row: Option<RowRef<'a>>,
}

impl<'a> FieldPlan<'a> {
    /// Returns `None` if the filter excludes the policy.
    pub(super) fn new(
        filter: &'a FieldFilter,
        policy: &'a Policy,
        catalog: &'a Catalog,
    ) -> Result<Option<FieldPlan<'a>>, Abort> {
        let Some(scope) = filter.scope(&policy.id.pack, &policy.id.name) else { return Ok(None) };

        // The filter was valid when the search began.
        let changed = || Abort::user(format!("{} changed during the search; try again", policy.id.full_name));
        let find = |name: &str| Field::find(policy, catalog, name).ok_or_else(changed);
        let resolve = |condition: &Condition| {
            let field = find(&condition.field)?;
            Ok((field, condition.comparison, condition.operand(&field).map_err(|_| changed())?))
        };

        Ok(Some(FieldPlan {
            policy,
            catalog,
            rulesets: scope.rulesets.as_deref(),
            conditions: filter.conditions.iter().map(resolve).collect::<Result<_, Abort>>()?,
            group_by: filter.group_by.as_deref().map(find).transpose()?,
        }))
    }

    pub(super) fn reads_row(&self) -> bool {
        let mut fields = self.conditions.iter().map(|(field, ..)| field).chain(&self.group_by);
        fields.any(|field| matches!(field.source, Source::Column(_)))
    }

    pub(super) fn allows(&self, candidate: &Candidate<'_, '_>) -> Result<bool, Abort> {
        if self.rulesets.is_some_and(|rulesets| !rulesets.contains(&candidate.header.ruleset.0)) {
            return Ok(false);
        }

        for (field, comparison, operand) in &self.conditions {
            // As in a rule, a missing value is neither equal nor unequal to a constant.
            let value = self.read(field, candidate)?;
            if value.is_null() && !operand.is_null() || !comparison.accepts(compare(&value, operand)) {
                return Ok(false);
            }
        }

        Ok(true)
    }

    /// Returns the value of the field to group by, in a form that a condition accepts.
    pub(super) fn group(&self, candidate: &Candidate<'_, '_>) -> Result<Option<String>, Abort> {
        let Some(field) = &self.group_by else { return Ok(None) };

        Ok(match self.read(field, candidate)? {
            Value::Null => None,
            Value::Timestamp(time_us) => Some(iso(time_us)),
            number @ Value::Decimal(_) => explanation::text_of(&number),
            other => Some(other.to_text(field.column_type)),
        })
    }

    fn read(&self, field: &Field<'_>, candidate: &Candidate<'_, '_>) -> Result<Value, Abort> {
        let event = &self.policy.event;
        let position = match field.source {
            Source::Value(position) => position,
            Source::Column(column) => {
                let table = self.catalog.table(event.table);
                return Ok(candidate.row.map(|row| column_value(table, row, column)).into());
            }
        };

        Ok(match candidate.outline.value(event, position).and_then(|raw| raw.to_value()) {
            Some(value) => convert(&value, field.column_type).unwrap_or(Value::Null),
            // The field was added after the decision, so it has its default.
            None => candidate.header.decode()?.event_for(event).swap_remove(position),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Comparison::*, *};

    #[test]
    fn lists_of_conditions_are_parsed() {
        let parsed = Condition::parse_list(r#"a=New York, b >= -1.5 ,c!=null,d=="null",e<"x,\"=é" ,f="""#);
        let expected = [
            ("a", Equal, Some("New York")),
            ("b", GreaterOrEqual, Some("-1.5")),
            ("c", NotEqual, None),
            ("d", Equal, Some("null")),
            ("e", Less, Some("x,\"=é")),
            ("f", Equal, Some("")),
        ];
        let expected = expected.map(|(field, comparison, value)| Condition {
            field: field.into(),
            comparison,
            value: value.map(String::from),
        });

        assert_eq!(parsed, Ok(expected.into()));
    }

    #[test]
    fn malformed_conditions_are_rejected() {
        for text in ["", "a", "=1", "a=", "a!1", "a<>1", "a=>1", "a=\"x", "a=\"x\"y", "a='x'", "a=1 and b=2"]
        {
            assert_eq!(Condition::parse_list(text), Err(ConditionError::Syntax(1)), "{text}");
        }

        assert_eq!(Condition::parse_list("a=1,"), Err(ConditionError::Syntax(2)));
        assert_eq!(Condition::parse_list(&["a=1"; 17].join(",")), Err(ConditionError::TooMany));
    }
}
