//! The values of expressions, with SQL's logic of three values. It never knows where the slots were filled
//! from.

use super::{Cache, Context, Environment, Flow, Frame, Partitions, row_set::RowSet};
use crate::{
    Datum, Function, SqlError,
    cast::{arithmetic, cast},
    datum::bytes_of,
    error::Result,
    expression::{Expr, Subquery, SubqueryUse},
};
use smallvec::SmallVec;
use tollgate_schema::catalog::CompareOp;

/// A function that is given or gives so many bytes has done as much work as for one row.
const BYTES_PER_ROW: usize = 128;

/// The value of an expression that reads no slot and no table.
pub(crate) fn constant(expr: &Expr) -> Result<Datum> {
    let watch = &mut || Ok(());
    let mut environment = Environment { parameters: &[], now_us: 0, ring: None, memory_bytes: 0, watch };
    expr.value(&mut Context::new(Frame::default(), Partitions::Frozen(&[]), &mut environment))
}

impl Expr {
    #[inline]
    pub(crate) fn value(&self, context: &mut Context<'_>) -> Result<Datum> {
        match self.at_hand(context) {
            Some(datum) => Ok(datum.clone()),
            None => self.compute(context),
        }
    }

    /// The value, if nothing has to be computed for it.
    #[inline]
    pub(super) fn at_hand<'a>(&'a self, context: &'a Context<'_>) -> Option<&'a Datum> {
        match self {
            Expr::Slot(slot) => Some(&context.slots[*slot]),
            Expr::Literal(datum) => Some(datum),
            _ => None,
        }
    }

    fn compute(&self, context: &mut Context<'_>) -> Result<Datum> {
        match self {
            Expr::Now => Ok(Datum::Timestamp(context.now_us)),
            Expr::Arithmetic(op, sides) => {
                with_both(sides, context, |left, right| arithmetic(*op, left, right))?
            }
            Expr::Cast(of, to) => cast(of.value(context)?, *to),
            Expr::Case(parts) => {
                let (branches, otherwise) = parts.as_chunks::<2>();
                for [condition, value] in branches {
                    if condition.truth(context)? == Some(true) {
                        return value.value(context);
                    }
                }
                otherwise[0].value(context)
            }
            Expr::Coalesce(all) => {
                let mut values = all.iter().map(|expr| expr.value(context));
                values.find(|value| !matches!(value, Ok(Datum::Null))).unwrap_or(Ok(Datum::Null))
            }
            Expr::Array(all) => {
                all.iter().map(|expr| expr.value(context)).collect::<Result<_>>().map(Datum::Array)
            }
            Expr::Call(function, arguments) => call(function, arguments, context),
            Expr::Subquery(usage, subquery) => subquery.answer(*usage, context),
            Expr::Slot(_) | Expr::Literal(_) => self.value(context),
            _ => self.truth(context).map(Datum::from),
        }
    }

    /// `None`: it is not known, because of a NULL.
    #[inline]
    pub(crate) fn truth(&self, context: &mut Context<'_>) -> Result<Option<bool>> {
        match self {
            Expr::Compare(op, sides) => with_both(sides, context, |left, right| holds(*op, left, right)),
            _ => self.any_truth(context),
        }
    }

    fn any_truth(&self, context: &mut Context<'_>) -> Result<Option<bool>> {
        Ok(match self {
            Expr::Compare(..) => self.truth(context)?,
            Expr::Not(of) => of.truth(context)?.map(|truth| !truth),
            Expr::And(all) | Expr::Or(all) => {
                let decisive = matches!(self, Expr::Or(_));
                let mut outcome = Some(!decisive);
                for condition in all {
                    match condition.truth(context)? {
                        Some(truth) if truth == decisive => return Ok(Some(decisive)),
                        Some(_) => {}
                        None => outcome = None,
                    }
                }
                outcome
            }
            Expr::IsNull(of) => Some(of.value(context)?.is_null()),
            Expr::Identical(sides) => Some(with_both(sides, context, |left, right| left == right)?),
            Expr::Any(op, sides) => {
                let (outcome, work) = with_both(sides, context, |value, array| {
                    (any(*op, value, array), array.elements().len())
                })?;
                context.spend(work / 8)?;
                outcome
            }
            Expr::In(value, sorted) => {
                let value = value.value(context)?;
                among(
                    &value,
                    sorted.binary_search(&value).is_ok(),
                    sorted.first().is_some_and(Datum::is_null),
                )
            }
            Expr::InSubquery(value, subquery) => {
                let value = value.value(context)?;
                let set = subquery.set(context)?;
                let has = |datum: &Datum| set.find(std::slice::from_ref(datum)).is_some();
                if set.len() == 0 { Some(false) } else { among(&value, has(&value), has(&Datum::Null)) }
            }
            _ => match self.value(context)? {
                Datum::Boolean(truth) => Some(truth),
                _ => None,
            },
        })
    }
}

/// Shows the values of two expressions, without a copy where they are at hand.
#[inline]
fn with_both<R>(
    sides: &[Expr; 2],
    context: &mut Context<'_>,
    with: impl FnOnce(&Datum, &Datum) -> R,
) -> Result<R> {
    if let (Some(left), Some(right)) = (sides[0].at_hand(context), sides[1].at_hand(context)) {
        return Ok(with(left, right));
    }
    Ok(with(&sides[0].value(context)?, &sides[1].value(context)?))
}

#[inline]
fn holds(op: CompareOp, left: &Datum, right: &Datum) -> Option<bool> {
    (!left.is_null() && !right.is_null()).then(|| op.holds(left.cmp(right)))
}

fn any(op: CompareOp, value: &Datum, array: &Datum) -> Option<bool> {
    let mut outcome = (!array.is_null()).then_some(false);
    for element in array.elements() {
        match holds(op, value, element) {
            Some(true) => return Some(true),
            Some(false) => {}
            None => outcome = None,
        }
    }
    outcome
}

/// What IN says of a list that is not empty.
fn among(value: &Datum, is_found: bool, has_null: bool) -> Option<bool> {
    (!value.is_null() && (is_found || !has_null)).then_some(is_found)
}

fn call(function: &Function, arguments: &[Expr], context: &mut Context<'_>) -> Result<Datum> {
    let mut values = SmallVec::<[Datum; 4]>::new();
    for argument in arguments {
        values.push(argument.value(context)?);
    }
    if !function.takes_nulls && values.iter().any(Datum::is_null) {
        return Ok(Datum::Null);
    }
    let value = (function.code)(&values)?;
    context.spend((bytes_of(&values) + value.bytes()) / BYTES_PER_ROW)?;
    Ok(value)
}

impl Subquery {
    /// Whether its cache has the answer for what the outer slots hold now.
    fn is_cached(&self, context: &Context<'_>) -> bool {
        let (Cache::Datum(outer, _) | Cache::Set(outer, _)) = &context.caches[self.cache] else {
            return false;
        };
        self.outer.iter().zip(outer).all(|(slot, datum)| context.slots[*slot] == *datum)
    }

    /// Shows the value of each row until `take` has enough. `take` answers the bytes that it keeps.
    fn visit(
        &self,
        context: &mut Context<'_>,
        take: &mut dyn FnMut(Datum) -> Result<(usize, Flow)>,
    ) -> Result<Vec<Datum>> {
        let mut reservation = super::Reservation::default();
        self.node.run(context, &mut |context| {
            let (bytes, flow) = take(self.column.map_or(Datum::Null, |slot| context.slots[slot].clone()))?;
            context.reserve(&mut reservation, bytes).map(|()| flow)
        })?;
        // The answer for the next outer row takes the place of this one.
        if !self.outer.is_empty() {
            context.release(&mut reservation);
        }
        Ok(self.outer.iter().map(|slot| context.slots[*slot].clone()).collect())
    }

    fn answer(&self, usage: SubqueryUse, context: &mut Context<'_>) -> Result<Datum> {
        if let (true, Cache::Datum(_, answer)) = (self.is_cached(context), &context.caches[self.cache]) {
            return Ok(answer.clone());
        }
        let mut values = SmallVec::<[Datum; 1]>::new();
        let outer = self.visit(context, &mut |datum| {
            if usage == SubqueryUse::Value && !values.is_empty() {
                return Err(SqlError::value("a subquery that stands for one value gives more than one row"));
            }
            let bytes = datum.bytes();
            values.push(datum);
            Ok((bytes, if usage == SubqueryUse::Exists { Flow::Enough } else { Flow::More }))
        })?;
        let answer = match usage {
            SubqueryUse::Exists => Datum::Boolean(!values.is_empty()),
            SubqueryUse::Value => values.pop().unwrap_or_default(),
            SubqueryUse::Array => Datum::Array(values.into_iter().collect()),
        };
        context.caches[self.cache] = Cache::Datum(outer, answer.clone());
        Ok(answer)
    }

    fn set<'c>(&self, context: &'c mut Context<'_>) -> Result<&'c RowSet> {
        if !self.is_cached(context) {
            let mut set = RowSet::new(1);
            let outer = self.visit(context, &mut |datum| Ok((set.insert(&[datum]).1, Flow::More)))?;
            context.caches[self.cache] = Cache::Set(outer, set);
        }
        let Cache::Set(_, set) = &context.caches[self.cache] else { unreachable!("it was just made") };
        Ok(set)
    }
}
