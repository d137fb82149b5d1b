//! Identifies the expressions and materialized views that give the same values as in PostgreSQL. Stored
//! expressions are evaluated with VoltDB's rules, so DDL in PostgreSQL's dialect can use only these.

use super::{Condition, Expression, Function};
use crate::{
    catalog::{Aggregate, Catalog, GroupExpr, TableDef, TableKind, ViewDef},
    refinement::{DeclaredType, Refinement},
    types::{TEXT, Type},
    value::Value,
};

impl Expression {
    /// Returns the expression's type in PostgreSQL, or `None` if its value there could differ.
    pub(crate) fn portable_type(&self, table: &TableDef) -> Option<Type> {
        let widest = |operands: Vec<&Expression>| {
            let operands =
                operands.into_iter().filter(|operand| **operand != Expression::Literal(Value::Null));
            let types =
                operands.map(|operand| operand.portable_type(table).filter(|found| found.is_integer()));
            types.collect::<Option<Vec<Type>>>()?.into_iter().max_by_key(|found| found.fixed_width())
        };

        match self {
            Expression::Column(column) => {
                let DeclaredType { storage, refinement } = table.columns[*column].declared_type();
                // Literals of the other types are parsed or compared differently.
                let is_portable = matches!(
                    refinement,
                    None | Some(Refinement::Varchar | Refinement::Token | Refinement::Numeric { .. })
                ) && !matches!(storage, Type::Float | Type::Varbinary { .. });
                is_portable.then_some(storage)
            }
            Expression::Literal(Value::BigInt(number)) => {
                Some(if i32::try_from(*number).is_ok() { Type::Integer } else { Type::BigInt })
            }
            Expression::Literal(Value::TinyInt(_)) => Some(Type::Boolean),
            Expression::Literal(Value::Decimal(_)) => Some(Type::Decimal),
            Expression::Literal(Value::Varchar(_)) => Some(TEXT),
            // Narrower integers overflow earlier in PostgreSQL.
            Expression::Arithmetic { left, right, .. } => {
                widest(vec![left, right]).filter(|found| *found == Type::BigInt)
            }
            Expression::Negate(operand) => widest(vec![operand]),
            Expression::Call { function: Function::Coalesce | Function::Abs, arguments } => {
                widest(arguments.iter().collect())
            }
            Expression::Call { function: Function::Lower | Function::Upper, arguments } => {
                arguments[0].portable_type(table).map(|_| TEXT)
            }
            Expression::Case { branches, otherwise }
                if branches.iter().all(|branch| branch.0.is_portable(table)) =>
            {
                widest(branches.iter().map(|(_, value)| value).chain(otherwise.as_deref()).collect())
            }
            _ => None,
        }
    }

    /// Returns whether the expression is a double-precision column.
    fn is_float_column(&self, table: &TableDef) -> bool {
        let Expression::Column(column) = self else { return false };
        matches!(
            table.columns[*column].declared_type(),
            DeclaredType { storage: Type::Float, refinement: None }
        )
    }

    /// Returns whether the expression has the same value in PostgreSQL, given that it is not compared.
    pub(crate) fn is_portable(&self, table: &TableDef) -> bool {
        match self {
            Expression::Column(column) => !table.columns[*column].declared_type().is_json(),
            _ => self.portable_type(table).is_some(),
        }
    }
}

impl Condition {
    pub(crate) fn is_portable(&self, table: &TableDef) -> bool {
        match self {
            Condition::Compare { left, right, .. } => {
                // Both dialects convert a number to FLOAT to compare it with a FLOAT column.
                let has_float_column = left.is_float_column(table) || right.is_float_column(table);
                [left, right].into_iter().all(|operand| match operand {
                    Expression::Literal(Value::Float(number)) => has_float_column && number.is_finite(),
                    _ => operand.is_float_column(table) || operand.portable_type(table).is_some(),
                })
            }
            Condition::IsNull(operand) => operand.is_portable(table),
            Condition::Not(operand) => operand.is_portable(table),
            Condition::And(all) | Condition::Or(all) => {
                all.iter().all(|condition| condition.is_portable(table))
            }
        }
    }
}

impl ViewDef {
    /// Returns the source column or computed column that a column of the view groups by or aggregates.
    fn input(&self, position: usize) -> Option<(usize, Option<Aggregate>)> {
        use {Aggregate::*, GroupExpr::*};

        if let Some(Column(column) | Truncate { column, .. } | TimeWindow { column, .. }) =
            self.groups.get(position)
        {
            return Some((*column, None));
        }

        match self.aggregates[position - self.groups.len()] {
            CountAll => None,
            aggregate @ (Count(column) | CountDistinct(column) | Sum(column) | Min(column) | Max(column)) => {
                Some((column, Some(aggregate)))
            }
        }
    }

    /// Returns the type that an input has in PostgreSQL, or `None` if its value there could differ.
    fn input_type(&self, source: &TableDef, input: usize) -> Option<DeclaredType> {
        match input.checked_sub(source.columns.len()) {
            None => Some(source.columns[input].declared_type()).filter(|declared| !declared.is_json()),
            Some(computed) => self.computed[computed].expression.portable_type(source).map(Into::into),
        }
    }

    /// Returns the refinement that a column of the view inherits from the source.
    pub(crate) fn refinement(&self, source: &TableDef, position: usize) -> Option<Refinement> {
        let (input, aggregate) = self.input(position)?;
        let is_truncated = !matches!(self.groups.get(position), None | Some(GroupExpr::Column(_)));
        match (aggregate, self.input_type(source, input)?.refinement?) {
            (Some(Aggregate::Sum(_)), Refinement::Numeric { scale, .. }) => {
                Some(Refinement::Numeric { precision: 38, scale })
            }
            (None | Some(Aggregate::Min(_) | Aggregate::Max(_)), same) if !is_truncated => Some(same),
            (None, Refinement::LocalTimestamp(_)) => Some(Refinement::LocalTimestamp(None)),
            _ => None,
        }
    }

    /// Returns whether the groups and aggregates have the same values and types as in PostgreSQL.
    pub(crate) fn has_portable_columns(&self, source: &TableDef) -> bool {
        let mut inputs =
            (0..self.groups.len() + self.aggregates.len()).filter_map(|position| self.input(position));
        inputs.all(|(input, aggregate)| {
            let Some(declared) = self.input_type(source, input) else { return false };
            let is_computed = input >= source.columns.len();
            match aggregate {
                Some(Aggregate::Count(_) | Aggregate::CountDistinct(_)) => true,
                // The scale of a literal is lost.
                _ if is_computed && declared.storage == Type::Decimal => false,
                Some(Aggregate::Sum(_)) => declared.refinement != Some(Refinement::Real),
                _ => declared.storage == self.column(source, input).0,
            }
        })
    }
}

impl Catalog {
    /// Returns the type of a column for PostgreSQL clients. It differs from the stored type only in a
    /// materialized view: the sum of BIGINT values is NUMERIC, and the minimum or maximum of strings is TEXT.
    pub fn postgres_type(&self, table: &TableDef, column: usize) -> DeclaredType {
        let stored = table.columns[column].declared_type();
        let TableKind::View(view) = &table.kind else { return stored };
        let Some((input, Some(aggregate))) = view.input(column) else { return stored };
        match (aggregate, view.input_type(self.table(view.source), input).unwrap_or(stored).storage) {
            (Aggregate::Sum(_), Type::BigInt) => Type::Decimal.into(),
            (Aggregate::Min(_) | Aggregate::Max(_), Type::Varchar { .. }) => TEXT.into(),
            _ => stored,
        }
    }
}
