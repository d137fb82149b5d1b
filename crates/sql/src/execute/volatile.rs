//! Evaluation of volatile functions, which read the caller's random generator or clock.

use super::{Cache, Context};
use crate::{
    Datum, ErrorKind, SqlError,
    error::Result,
    expression::{Expr, Volatile},
};

/// The interval at which `PG_SLEEP` checks for a timeout or cancellation.
const SLEEP_SECONDS_MAX: f64 = 0.005;

/// The caller's clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Returns monotonic nanoseconds.
    pub stopwatch_ns: fn() -> u64,
    /// Returns microseconds since the Unix epoch.
    pub wall_us: fn() -> i64,
    /// Blocks the thread. If this is `None`, `PG_SLEEP` fails with [`ErrorKind::Limit`].
    pub sleep: Option<fn(seconds: f64)>,
}

impl Volatile {
    pub(super) fn evaluate(
        self,
        cache: usize,
        operands: &[Expr],
        context: &mut Context<'_>,
    ) -> Result<Datum> {
        context.spend(1)?;
        match self {
            Volatile::Random => context.random.fraction(),
            Volatile::Uuid => context.random.uuid(),
            Volatile::ClockTimestamp => match context.clock {
                Some(clock) => Ok(Datum::Timestamp((clock.wall_us)())),
                None => Err(SqlError::unsupported("CLOCK_TIMESTAMP outside ad hoc SQL")),
            },
            Volatile::Sleep => match operands[0].value(context)? {
                Datum::Null => Ok(Datum::Null),
                seconds => sleep(seconds.float(), context).map(|()| Datum::text("")),
            },
            Volatile::Bind => {
                context.caches[cache] = Cache::Datum(Vec::new(), operands[0].value(context)?);
                operands[1].value(context)
            }
            Volatile::Bound => match &context.caches[cache] {
                Cache::Datum(_, value) => Ok(value.clone()),
                _ => unreachable!("an enclosing expression binds the value"),
            },
        }
    }
}

fn sleep(seconds: f64, context: &mut Context<'_>) -> Result<()> {
    let Some(&Clock { stopwatch_ns, sleep: Some(sleep), .. }) = context.clock else {
        let message = "PG_SLEEP would block other transactions here; use it only in an ad hoc SELECT";
        return Err(SqlError::new(ErrorKind::Limit, message));
    };

    let start = stopwatch_ns();
    let mut remaining = seconds;
    while remaining > 0.0 {
        sleep(remaining.min(SLEEP_SECONDS_MAX));
        context.budget.report()?;
        remaining = seconds - (stopwatch_ns() - start) as f64 / 1e9;
    }

    Ok(())
}
