//! What each rule costs, in words, for whoever writes it. The time of a rule is the time of what it reads in
//! the store, so that is what is told; how many rows there will be, only the data knows.

use crate::model::{DataSources, Policy, Rule, RuleLogic};
use tollgate_cel::{Read, span_text};

/// Rules that read the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cost<'a> {
    /// Their names, in the policy's order.
    pub rules: Vec<&'a str>,
    /// `a walk over 30d of user.payments`
    pub text: String,
}

/// The cost of each rule. What its texts show is read whether it hits or not.
pub fn rule_costs(policy: &Policy) -> Vec<Cost<'_>> {
    let mut costs: Vec<Cost<'_>> = Vec::new();
    for rule in &policy.logic.rules {
        let text = cost_of(&policy.logic, &policy.sources, rule);
        match costs.iter_mut().find(|cost| cost.text == text) {
            Some(cost) => cost.rules.push(&rule.name),
            None => costs.push(Cost { rules: vec![&rule.name], text }),
        }
    }
    for later in &policy.follow_ups {
        let delay = span_text(later.delay_us);
        let of_later = rule_costs(&later.rules).into_iter();
        costs.extend(
            of_later.map(|cost| Cost { text: format!("{delay} after the reply, {}", cost.text), ..cost }),
        );
    }
    costs
}

fn cost_of(logic: &RuleLogic, sources: &DataSources, rule: &Rule) -> String {
    let expressions = [Some(rule.condition), rule.reason, rule.customer, rule.severity].into_iter().flatten();
    let mut reads: Vec<String> =
        logic.program.reads_of(expressions).into_iter().map(|read| describe(logic, sources, read)).collect();
    if !rule.consequences.iter().all(|consequence| consequence.is_local(&sources.entities)) {
        reads.push("what it writes, in all partitions".to_string());
    }
    if reads.is_empty() { "the event alone".to_string() } else { reads.join("; ") }
}

fn describe(logic: &RuleLogic, sources: &DataSources, read: Read) -> String {
    let is_scattered = match read {
        Read::Totals { entity, history, .. } | Read::History { entity, history, .. } => {
            sources.entities[entity].histories[history].is_scattered
        }
        _ => false,
    };
    let (entity, text) = match read {
        Read::List { list, is_nested } => {
            let how_often = if is_nested { " for each row" } else { "" };
            return format!("a lookup in lists.{}{how_often}", sources.lists[list].name);
        }
        Read::Ledger(entity) => {
            (entity, format!("a lookup in a ledger of {}", sources.entities[entity].name))
        }
        Read::Model(model) => {
            let (name, operations) = logic.program.model_cost(model);
            return format!("up to {operations} operations of the model {name}");
        }
        Read::Row(entity) => (entity, format!("a lookup of the row of {}", sources.entities[entity].name)),
        Read::Totals { entity, history, reach_us } => {
            let (extent, of) = (reach_us.map_or("all".to_string(), span_text), &sources.entities[entity]);
            (entity, format!("running totals over {extent} of {}.{}", of.name, of.history_names[history]))
        }
        Read::History { entity, history, reach_us, rows, is_row_by_row, is_nested } => {
            let extent = match (rows, reach_us) {
                (Some(rows), _) => format!("the newest {rows}"),
                (None, Some(reach_us)) => span_text(reach_us),
                (None, None) => "up to all".to_string(),
            };
            let manner = match (is_nested, is_row_by_row) {
                (true, _) => ", anew for each row of another walk",
                (false, true) => ", row by row",
                (false, false) => "",
            };
            let of = &sources.entities[entity];
            (entity, format!("a walk over {extent} of {}.{}{manner}", of.name, of.history_names[history]))
        }
    };
    if sources.entities[entity].is_home && !is_scattered {
        text
    } else {
        format!("{text}, in all partitions")
    }
}
