//! Array functions and the built-in set-returning functions. Array subscripts start at 1.

use super::{Entry, MeteredEntry, text::join};
use crate::{
    Column, Datum, Interval, RowIterator, SqlError, SqlType, TableFunction, budget::check_array,
    cast::arithmetic, error::Result,
};
use tollgate_schema::{types::VALUE_BYTES_MAX, value::ArithmeticOp};

pub(super) const ENTRIES: &[Entry] = &[
    // `int2vector` subscripts start at 0.
    ("_element", "int2vector, bigint -> bigint", |a| {
        Ok(usize::try_from(a[1].integer()).ok().and_then(|index| a[0].elements().get(index)).cloned().into())
    }),
    ("array_upper", "int2vector, bigint -> integer", |a| Ok(bound(a, a[0].elements().len() as i64 - 1))),
    ("array_lower", "int2vector, bigint -> integer", |a| Ok(bound(a, 0))),
    ("_element", "array, bigint -> element", |a| {
        let index = usize::try_from(a[1].integer().saturating_sub(1)).ok();
        Ok(index.and_then(|index| a[0].elements().get(index)).cloned().unwrap_or_default())
    }),
    ("array_cat", "array, same => same", |a| {
        if a.iter().map(Datum::bytes).sum::<usize>() > VALUE_BYTES_MAX as usize {
            return Err(SqlError::value(format!("concatenated array exceeds {VALUE_BYTES_MAX} bytes")));
        }
        let both = || Datum::Array([a[0].elements(), a[1].elements()].concat().into());
        Ok(a.iter().any(|array| !array.is_null()).then(both).into())
    }),
    ("array_remove", "array, element => same", |a| {
        let others = a[0].elements().iter().filter(|element| **element != a[1]).cloned();
        Ok((!a[0].is_null()).then(|| Datum::Array(others.collect())).into())
    }),
    ("cardinality", "array -> integer", |a| Ok((a[0].elements().len() as i64).into())),
    ("array_length array_upper", "array, bigint -> integer", |a| Ok(bound(a, a[0].elements().len() as i64))),
    ("array_lower", "array, bigint -> integer", |a| Ok(bound(a, 1))),
    ("array_position", "array, element -> integer", |a| {
        Ok(a[0].elements().iter().position(|element| *element == a[1]).map(|index| index as i64 + 1).into())
    }),
    ("array_to_string", "array, text -> text", |a| join(a[0].elements(), a[1].as_str())),
];

pub(super) const METERED: &[MeteredEntry] = &[("string_to_array", "text, text -> text[]", |a, budget| {
    let parts = a[0].as_str().split(a[1].as_str()).filter(|_| !a[0].as_str().is_empty());
    let mut elements = Vec::new();
    for part in parts {
        budget.spend(8)?;
        elements.push(Datum::text(part));
        check_array(size_of_val(&elements[..]))?;
    }
    Ok(Datum::Array(elements.into()))
})];

/// Returns `bound`, or NULL if the array is empty or the requested dimension is not 1.
pub(crate) fn bound(arguments: &[Datum], bound: i64) -> Datum {
    (arguments[1].integer() == 1 && !arguments[0].elements().is_empty()).then_some(bound).into()
}

/// Returns the built-in table function with this name and these argument types.
pub fn table_function(name: &str, arguments: &[SqlType]) -> Option<TableFunction> {
    let column = |sql_type| vec![Column::new(name, sql_type)];
    Some(match (name, arguments) {
        ("unnest", [array]) => {
            let element =
                array.element().filter(|element| *element != SqlType::Unknown).unwrap_or(SqlType::Text);
            TableFunction::new(name, vec![element.array()], column(element), |arguments| {
                let array = arguments[0].clone();
                Ok(Box::new(
                    (0..array.elements().len()).map(move |index| vec![array.elements()[index].clone()]),
                ))
            })
        }
        ("generate_subscripts", [array @ (SqlType::Array(_) | SqlType::Vector), _]) => {
            let first = i64::from(*array != SqlType::Vector);
            TableFunction::new(
                name,
                vec![*array, SqlType::BigInt],
                column(SqlType::Integer),
                move |arguments| {
                    series(&[first, first + arguments[0].elements().len() as i64 - 1].map(Datum::Integer))
                },
            )
        }
        ("generate_series", [from, _, step]) if from.is_datetime() || *step == SqlType::Interval => {
            let parameters = vec![SqlType::Timestamp, SqlType::Timestamp, SqlType::Interval];
            TableFunction::new(name, parameters, column(SqlType::Timestamp), series)
        }
        ("generate_series", [_, _] | [_, _, _]) => {
            TableFunction::new(name, vec![SqlType::BigInt; arguments.len()], column(SqlType::BigInt), series)
        }
        _ => return None,
    })
}

/// Implements `generate_series(start, stop [, step])`.
fn series(arguments: &[Datum]) -> Result<RowIterator> {
    let (last, step) = (arguments[1].clone(), arguments.get(2).cloned().unwrap_or(Datum::Integer(1)));
    let zero =
        if let Datum::Interval(_) = step { Datum::Interval(Interval::default()) } else { Datum::Integer(0) };
    let direction = step.cmp(&zero);
    if direction.is_eq() {
        return Err(SqlError::value("step size cannot equal zero"));
    }
    let next = move |datum: &Datum| arithmetic(ArithmeticOp::Add, datum, &step).ok();
    let series = std::iter::successors(Some(arguments[0].clone()), next);
    Ok(Box::new(series.take_while(move |datum| datum.cmp(&last) != direction).map(|datum| vec![datum])))
}
