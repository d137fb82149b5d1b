//! Lets a random share of a policy's declines through, so that their outcomes can be observed.
//!
//! A customer gets one draw per day, for their first eligible decline. Whether an event is eligible depends
//! only on what happened before its draw, so weighting the passed events by the inverse of their probability
//! gives unbiased estimates for all eligible declines.

use super::{
    stored_decision::{ControlDraw, StoredDecision},
    system_tables::Partitions,
};
use crate::model::{ControlGroup, MILLION, NO_SCORE, Policy, decision_id, scaled_amount};
use ring::hmac;
use std::{borrow::Cow, mem::replace, sync::OnceLock};
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateControlDraws},
    transaction::Outcome,
};
use tollgate_schema::{timestamp::MICROS_PER_DAY, value::Value};

static SECRET: OnceLock<hmac::Key> = OnceLock::new();

/// Sets the secret that makes this process's draws unpredictable. Later calls have no effect.
///
/// Replicas apply a leader's writes instead of repeating its draws, so the secret is never stored or shared.
/// Without one, as in tests and the simulator, the draws are reproducible.
pub fn set_secret(secret: &[u8]) {
    SECRET.get_or_init(|| hmac::Key::new(hmac::HMAC_SHA256, secret));
}

/// Draws for a declined event if it is eligible, and accepts it if it is drawn. `hits` holds the indexes of
/// the matched rules.
#[cold]
pub(super) fn draw<'p>(
    policy: &Policy,
    control: &'p ControlGroup,
    partitions: &mut Partitions<'_, '_>,
    home: usize,
    decision: &mut StoredDecision<'p>,
    hits: &[u16],
) -> Result<(), Abort> {
    debug_assert!(decision.evaluation.outcome.is_declined(), "only declines are drawn");

    let amount = policy.event.money.map(|money| &decision.event[money]).filter(|amount| !amount.is_null());
    let is_small = amount.is_some_and(|amount| match amount {
        // A huge float has no scaled value.
        Value::Float(float) if float.abs() >= 1e18 => false,
        amount => scaled_amount(amount).saturating_abs() <= control.amount_max,
    });

    // A decline by default can be a blocklist too, if the rules accept only what is not listed.
    let logic = &policy.logic;
    let has_formula = logic.scoring.as_ref().is_some_and(|scoring| scoring.formula.is_some());
    let is_default =
        !has_formula && !hits.iter().any(|hit| logic.is_adverse(&logic.rules[usize::from(*hit)]));
    let is_exempt = is_default || hits.iter().any(|hit| control.exempt_rules.contains(hit));

    let Some(customer) = policy.customer(&decision.event).filter(|key| !key.is_null()) else { return Ok(()) };
    if !is_small || is_exempt || decision.evaluation.score == Some(NO_SCORE) {
        return Ok(());
    }

    // Callers can choose an event's time, so the day is that of the server.
    let at = partitions.now_us;
    let day = at.div_euclid(MICROS_PER_DAY);
    let placement = partitions.store(home).placement();
    let (partition, count) = placement.map_or((0, 1), |(ring, partition)| (partition, ring.partitions()));
    let budget = budget_of(control.passes_per_day, partition.into(), count.into(), day);

    let id_of = |subject: &str| {
        let hash = decision_id(&policy.id.full_name, &format!("{day}{subject}"));
        (u128::from_be_bytes(hash) >> 65) as i64
    };
    let budget_id = id_of("");
    let customer_id = id_of(&format!(" {customer}"));

    let mut tx = partitions.at(home);
    let passes = tx.read().tollgate_control_draws().get(budget_id).map_or(0, |row| row.passes());
    if i64::from(passes) >= budget || tx.read().tollgate_control_draws().get(customer_id).is_some() {
        return Ok(());
    }

    // The draw depends only on the customer and the day, so it is the same even if a procedure rolls back.
    let is_passed = number_for(customer_id) % u64::from(MILLION) < control.per_million.into();
    let row = TollgateControlDraws { id: customer_id, passes: is_passed.into(), at };
    tx.tollgate_control_draws().insert(row)?;

    let mut withheld = None;
    if is_passed {
        tx.tollgate_control_draws().upsert(TollgateControlDraws { id: budget_id, passes: passes + 1, at })?;

        let evaluation = &mut decision.evaluation;
        let outcome = replace(&mut evaluation.outcome, Outcome::Accept);
        let action = replace(&mut evaluation.action, Cow::from(&control.action));
        evaluation.customer = None;
        withheld = Some((outcome, action));
    }

    decision.extras.control = Some(ControlDraw { per_million: control.per_million, withheld });
    Ok(())
}

/// Returns a partition's part of the daily budget. The partitions take turns getting the remainder.
fn budget_of(total: u32, partition: i64, partitions: i64, day: i64) -> i64 {
    (i64::from(total) + (partition + day).rem_euclid(partitions)) / partitions
}

/// Returns a pseudorandom number that cannot be computed without the secret.
fn number_for(id: i64) -> u64 {
    let key = SECRET.get().cloned().unwrap_or_else(|| hmac::Key::new(hmac::HMAC_SHA256, &[]));
    let tag = hmac::sign(&key, &id.to_le_bytes());
    u64::from_le_bytes(*tag.as_ref().first_chunk().expect("a tag has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_budgets_add_up_to_the_total() {
        for (total, partitions, day) in [(0, 4, 1), (3, 16, 20_000), (50, 16, -3), (64, 64, 7), (9, 1, 2)] {
            let budgets = (0..partitions).map(|partition| budget_of(total, partition, partitions, day));
            assert_eq!(budgets.sum::<i64>(), i64::from(total));
        }
    }
}
