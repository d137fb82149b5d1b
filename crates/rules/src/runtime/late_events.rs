//! Out-of-order events. An event that arrives after newer events of its entity is counted at its own
//! timestamp. The decisions on the newer events stand, but an alert reports each one that would have differed
//! under the current rules, lists and ledgers.

use super::{
    buffers::Buffers,
    evaluation,
    inputs::{StoreInputs, encoded},
    output_rows,
    stored_decision::{IdentifiedDecision, StoredDecision},
    system_tables::{self, Partitions},
};
use crate::model::{DataSources, Evaluation, Policy, RuleLogic, text_of};
use tollgate_cel::RuleInputs;
use tollgate_procedures::abort::Abort;
use tollgate_schema::{
    record::column_value,
    row::{RowBuf, RowRef},
    value::Value,
};

/// So many of the youngest are judged again: the late event's caller waits for that.
const DECISIONS_MAX: usize = 32;

/// A decision on an event that is newer than the late one.
pub(crate) struct LaterDecision {
    decided: IdentifiedDecision<'static>,
    /// That event's row, and the rows with the same timestamp that arrived after it.
    unseen: Vec<RowBuf>,
}

/// To be asked before the event has its row. Decisions that today's rules and facts would change anyway
/// are left out: this event is not the reason.
pub(crate) fn overtaking_decisions(
    policy: &Policy,
    partitions: &Partitions<'_, '_>,
    home: usize,
    late: &StoredDecision<'_>,
) -> Result<Vec<LaterDecision>, Abort> {
    if !policy.outputs.alerts_if_late {
        return Ok(Vec::new());
    }
    let store = partitions.store(home);
    let value = |row, value| {
        policy.event.column_of(value).map_or(Value::Null, |column| {
            column_value(store.catalog().table(policy.event.table), row, column)
        })
    };
    let key = encoded(&late.event[policy.event.home], policy.sources.entities[0].key_type);
    let rows = store.history_bytes(policy.event.table, &key).take(DECISIONS_MAX);
    let time = |row| value(row, policy.event.time);
    let is_younger = |row| matches!(time(row), Value::Timestamp(at_us) if at_us > late.at_us);
    let (younger, mut found) = (Vec::from_iter(rows.take_while(|row| is_younger(*row))), Vec::new());
    for (place, &row) in younger.iter().enumerate() {
        let id = value(row, policy.event.id.expect("it was checked"));
        let Some(decided) = system_tables::decision_in(
            &policy.event,
            &policy.sources,
            store,
            &policy.event.decision_id(&text_of(&id).unwrap_or_default()),
        )?
        else {
            continue;
        };
        let unseen = younger[..=place].iter().filter(|other| time(**other) == time(row));
        let overtaker = LaterDecision { decided, unseen: unseen.map(|row| row.to_buf()).collect() };
        if judge_again(&policy.logic, &policy.sources, partitions, home, &overtaker)?.action
            == overtaker.decided.decision.judgement.action
        {
            found.push(overtaker);
        }
    }
    Ok(found)
}

/// To be called when the late event has its row.
pub(crate) fn alert_of_changes(
    policy: &Policy,
    partitions: &mut Partitions<'_, '_>,
    home: usize,
    overtakers: Vec<LaterDecision>,
    late: &IdentifiedDecision<'_>,
) -> Result<(), Abort> {
    for overtaker in overtakers {
        let mut judgement = judge_again(&policy.logic, &policy.sources, partitions, home, &overtaker)?;
        let IdentifiedDecision { id, decision } = overtaker.decided;
        let (was, would) = (&decision.judgement.action, &judgement.action);
        if was != would {
            let late = &late.decision.event[policy.event.id.expect("it was checked")];
            let news = format!("{was} would have been {would} if {late} had come in time");
            judgement.reasons = std::iter::once(&*news).chain(judgement.reasons.iter()).collect();
            output_rows::alert(
                &policy.outputs,
                &mut partitions.at(home),
                &IdentifiedDecision { id, decision: StoredDecision { judgement, ..decision } },
            )?;
        }
    }
    Ok(())
}

fn judge_again<'p>(
    logic: &'p RuleLogic,
    sources: &'p DataSources,
    partitions: &Partitions<'_, '_>,
    home: usize,
    overtaker: &LaterDecision,
) -> Result<Evaluation<'p>, Abort> {
    let (stores, decision) = (partitions.stores(), &overtaker.decided.decision);
    let facts = StoreInputs::new(sources, partitions.seen_from(home, &stores), &decision.event);
    let facts = WithoutRows { facts, rows: &overtaker.unseen };
    let (judgement, _) = evaluation::evaluate(
        logic,
        &decision.event,
        decision.at_us,
        &facts,
        |rule| decision.has_muted(&rule.name),
        &mut Buffers::default(),
    )?;
    Ok(judgement)
}

/// An event has seen neither itself nor what came after it.
struct WithoutRows<'a> {
    facts: StoreInputs<'a>,
    rows: &'a [RowBuf],
}

impl RuleInputs for WithoutRows<'_> {
    fn is_known(&self, entity: usize) -> bool {
        self.facts.is_known(entity)
    }

    fn row(&self, entity: usize) -> Option<RowRef<'_>> {
        self.facts.row(entity)
    }

    fn balance(&self, entity: usize, ledger: usize) -> Option<i64> {
        self.facts.balance(entity, ledger)
    }

    fn visit_history<'a>(
        &'a self,
        entity: usize,
        history: usize,
        until_us: i64,
        mut visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        let is_unseen = |row| self.rows.iter().any(|unseen| unseen.as_ref() == row);
        self.facts.visit_history(entity, history, until_us, |row| is_unseen(row) || visit(row));
    }

    fn is_listed(&self, list: usize, value: &Value) -> bool {
        self.facts.is_listed(list, value)
    }
}
