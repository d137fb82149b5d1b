//! Expression evaluation, including SQL's three-valued logic and cached subqueries.

use super::{Cache, Context, Environment, Flow, Frame, Partitions, Reservation, row_set::RowSet};
use crate::{
    Datum, Function, PlanBudget, SqlError, Usage,
    budget::{STEPS_PER_ROW, held_bytes, steps_of},
    cast::{arithmetic, cast},
    datum::bytes_of,
    error::Result,
    expression::{Expr, Subquery, SubqueryUse},
    postgres::integer_arithmetic,
};
use smallvec::SmallVec;
use tollgate_schema::catalog::CompareOp;

/// A function processes this many bytes of its arguments and result in one step.
const FUNCTION_BYTES_PER_STEP: usize = 4;

/// Constant folding gives up beyond this much work or memory.
const FOLDING_STEPS_MAX: usize = 1 << 20;
const FOLDING_BYTES_MAX: usize = 4 << 20;

/// Evaluates an expression that reads no slot and no table. Returns `None` if it fails or is expensive.
pub(crate) fn constant(expr: &Expr, budget: &PlanBudget) -> Result<Option<Datum>> {
    let mut steps = 0;
    let mut watch = |usage: Usage| {
        steps += usage.rows * STEPS_PER_ROW;
        if steps > FOLDING_STEPS_MAX { Err(SqlError::value("too expensive to fold")) } else { Ok(()) }
    };
    let mut environment = Environment {
        parameters: &[],
        now_us: 0,
        random: Default::default(),
        clock: None,
        ring: None,
        memory_bytes: FOLDING_BYTES_MAX,
        watch: &mut watch,
    };

    let value = {
        let mut context = Context::new(Frame::default(), Partitions::Snapshots(&[]), &mut environment);
        match expr.value(&mut context) {
            Ok(value) if context.budget.report().is_ok() => Some(value),
            _ => None,
        }
    };

    // A function call that fails does not report the work it has done, so charge the maximum.
    if value.is_none() && matches!(expr, Expr::Call(..)) {
        steps = steps.max(FOLDING_STEPS_MAX);
    }
    budget.spend(steps)?;
    Ok(value)
}

impl Expr {
    /// Evaluates the expression, and charges the budget enough for the caller to compare, hash or copy the
    /// value once.
    #[inline]
    pub(crate) fn value(&self, context: &mut Context<'_>) -> Result<Datum> {
        let datum = self.uncharged_value(context)?;
        context.budget.spend(datum.steps())?;
        Ok(datum)
    }

    /// Evaluates the expression. The caller must charge the budget for its use of the value.
    #[inline]
    fn uncharged_value(&self, context: &mut Context<'_>) -> Result<Datum> {
        if let Some(datum) = self.as_datum(context) {
            return Ok(datum.clone());
        }

        let datum = self.compute(context)?;
        context.budget.track(&datum)?;
        Ok(datum)
    }

    /// Borrows the value of a slot or literal. Returns `None` for expressions that need evaluation.
    #[inline]
    pub(crate) fn as_datum<'a>(&'a self, context: &'a Context<'_>) -> Option<&'a Datum> {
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
                with_operands(sides, context, |left, right| arithmetic(*op, left, right))?
            }
            Expr::Integer(op, result, sides) => {
                with_operands(sides, context, |left, right| integer_arithmetic(*op, *result, left, right))?
            }
            Expr::Cast(operand, to) => {
                let value = operand.value(context)?;
                context.budget.spend(value.bytes() - size_of::<Datum>())?;
                cast(value, *to)
            }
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
            Expr::Volatile(function, cache, operands) => function.evaluate(*cache, operands, context),
            Expr::Subquery(usage, subquery) => subquery.evaluate(*usage, context),
            Expr::Slot(_) | Expr::Literal(_) => self.value(context),
            _ => self.truth(context).map(Datum::from),
        }
    }

    /// Evaluates the expression as a condition. `None` is SQL's UNKNOWN.
    #[inline]
    pub(crate) fn truth(&self, context: &mut Context<'_>) -> Result<Option<bool>> {
        match self {
            Expr::Compare(op, sides) => with_operands(sides, context, |left, right| holds(*op, left, right)),
            _ => self.general_truth(context),
        }
    }

    fn general_truth(&self, context: &mut Context<'_>) -> Result<Option<bool>> {
        Ok(match self {
            Expr::Compare(..) => self.truth(context)?,
            Expr::Not(operand) => operand.truth(context)?.map(|truth| !truth),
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
            Expr::IsNull(operand) => Some(operand.uncharged_value(context)?.is_null()),
            Expr::Identical(sides) => Some(with_operands(sides, context, |left, right| left == right)?),
            Expr::Any(op, sides) if let Expr::Array(list) = &sides[1] => {
                any_of_list(*op, &sides[0].value(context)?, list, context)?
            }
            Expr::Any(op, sides) => with_operands(sides, context, |value, array| any(*op, value, array))?,
            Expr::In(value, sorted) => {
                let value = value.value(context)?;
                in_list_result(
                    &value,
                    sorted.binary_search(&value).is_ok(),
                    sorted.first().is_some_and(Datum::is_null),
                )
            }
            Expr::InSubquery(value, subquery) => {
                let value = value.value(context)?;
                let set = subquery.set(context)?;
                let has = |datum: &Datum| set.find(std::slice::from_ref(datum)).is_some();
                if set.len() == 0 {
                    Some(false)
                } else {
                    in_list_result(&value, has(&value), has(&Datum::Null))
                }
            }
            _ => match self.value(context)? {
                Datum::Boolean(truth) => Some(truth),
                _ => None,
            },
        })
    }
}

/// Calls `apply` with the values of both operands, borrowing them if possible.
#[inline]
fn with_operands<R>(
    sides: &[Expr; 2],
    context: &mut Context<'_>,
    apply: impl FnOnce(&Datum, &Datum) -> R,
) -> Result<R> {
    if let Some(left) = sides[0].as_datum(context)
        && let Some(right) = sides[1].as_datum(context)
    {
        let steps = left.steps().max(right.steps());
        let outcome = apply(left, right);
        context.budget.spend(steps)?;
        return Ok(outcome);
    }
    Ok(apply(&sides[0].value(context)?, &sides[1].value(context)?))
}

#[inline]
fn holds(op: CompareOp, left: &Datum, right: &Datum) -> Option<bool> {
    (!left.is_null() && !right.is_null()).then(|| op.holds(left.cmp(right)))
}

fn any(op: CompareOp, value: &Datum, array: &Datum) -> Option<bool> {
    let mut outcome = if array.is_null() { None } else { Some(false) };
    for element in array.elements() {
        match holds(op, value, element) {
            Some(true) => return Some(true),
            Some(false) => {}
            None => outcome = None,
        }
    }

    outcome
}

/// Evaluates a list only up to the first match, as a chain of ORs would.
fn any_of_list(
    op: CompareOp,
    value: &Datum,
    list: &[Expr],
    context: &mut Context<'_>,
) -> Result<Option<bool>> {
    let mut outcome = Some(false);
    for item in list {
        match holds(op, value, &item.value(context)?) {
            Some(true) => return Ok(Some(true)),
            Some(false) => {}
            None => outcome = None,
        }
    }

    Ok(outcome)
}

/// Returns the three-valued result of IN for a non-empty list.
fn in_list_result(value: &Datum, is_found: bool, has_null: bool) -> Option<bool> {
    (!value.is_null() && (is_found || !has_null)).then_some(is_found)
}

fn call(function: &Function, arguments: &[Expr], context: &mut Context<'_>) -> Result<Datum> {
    let mut values = SmallVec::<Datum, 4>::new();
    // Casts of a column or variable are frequent, and can borrow their argument.
    let values = if let [Expr::Slot(slot)] = arguments {
        std::slice::from_ref(&context.slots[*slot])
    } else {
        for argument in arguments {
            values.push(argument.uncharged_value(context)?);
        }
        &values[..]
    };
    if !function.takes_nulls && values.iter().any(Datum::is_null) {
        return Ok(Datum::Null);
    }

    let read_bytes = if function.is_constant_time { size_of_val(values) } else { bytes_of(values) };
    context.budget.spend(read_bytes / FUNCTION_BYTES_PER_STEP)?;
    let value = (function.code)(values, &mut context.budget)?;
    context.budget.spend(value.bytes() / FUNCTION_BYTES_PER_STEP)?;
    Ok(value)
}

impl Subquery {
    /// Returns whether the cached result was computed for the current values of the outer slots.
    fn is_cached(&self, context: &mut Context<'_>) -> Result<bool> {
        let (Cache::Datum(outer, _) | Cache::Set(outer, ..)) = &context.caches[self.cache] else {
            return Ok(false);
        };

        context.budget.spend(steps_of(outer))?;
        Ok(!self.is_volatile
            && self.outer.iter().zip(outer).all(|(slot, datum)| context.slots[*slot].is_identical(datum)))
    }

    /// Runs the subquery and passes each row's value to `consume`, which returns the bytes it retained and
    /// whether to continue. Returns the values of the outer slots and the reserved memory.
    fn visit(
        &self,
        context: &mut Context<'_>,
        consume: &mut dyn FnMut(Datum) -> Result<(usize, Flow)>,
    ) -> Result<(Vec<Datum>, Reservation)> {
        let mut reservation = Reservation::default();
        self.node.run(context, &mut |context| {
            let (bytes, flow) = consume(self.column.map_or(Datum::Null, |slot| context.slots[slot].clone()))?;
            context.reserve(&mut reservation, bytes)?;
            Ok(flow)
        })?;
        Ok((self.outer.iter().map(|slot| context.slots[*slot].clone()).collect(), reservation))
    }

    fn evaluate(&self, usage: SubqueryUse, context: &mut Context<'_>) -> Result<Datum> {
        if self.is_cached(context)?
            && let Cache::Datum(_, result) = &context.caches[self.cache]
        {
            return Ok(result.clone());
        }

        let mut values = SmallVec::<Datum, 1>::new();
        let (outer, mut reservation) = self.visit(context, &mut |datum| {
            if usage == SubqueryUse::Value && !values.is_empty() {
                return Err(SqlError::coded(
                    "21000",
                    "more than one row returned by a subquery used as an expression",
                ));
            }

            let bytes = held_bytes(std::slice::from_ref(&datum));
            values.push(datum);
            Ok((bytes, if usage == SubqueryUse::Exists { Flow::Stop } else { Flow::Continue }))
        })?;

        let result = match usage {
            SubqueryUse::Exists => Datum::Boolean(!values.is_empty()),
            SubqueryUse::Value => values.pop().unwrap_or_default(),
            SubqueryUse::Array => Datum::Array(values.into_iter().collect()),
        };

        context.release(&mut reservation);
        context.budget.track(&result)?;
        context.caches[self.cache] = Cache::Datum(outer, result.clone());
        Ok(result)
    }

    fn set<'c>(&self, context: &'c mut Context<'_>) -> Result<&'c RowSet> {
        if !self.is_cached(context)? {
            if let Cache::Set(_, _, mut previous) = std::mem::take(&mut context.caches[self.cache]) {
                context.release(&mut previous);
            }

            let mut set = RowSet::new(1);
            let (outer, reservation) =
                self.visit(context, &mut |datum| Ok((set.insert(&[datum]).1, Flow::Continue)))?;
            context.caches[self.cache] = Cache::Set(outer, set, reservation);
        }

        let Cache::Set(_, set, _) = &context.caches[self.cache] else {
            unreachable!("the set was cached above")
        };
        Ok(set)
    }
}
