//! In which order a program's questions are answered, and which of them together.

use crate::{
    code::{Code, Node, NodeId, reached},
    evaluate::Scope,
    inputs::RuleInputs,
    observed::Observed,
    scan::HistoryScan,
    totals::WindowTotals,
};
use std::sync::Arc;
use tollgate_schema::value::Value;

/// Answers all questions of a program, in their order. Each step only needs what those before it answered.
#[derive(Debug)]
pub(crate) struct Plan {
    steps: Vec<Step>,
}

#[derive(Debug)]
struct Step {
    /// The first question that it answers; the others follow.
    first: usize,
    count: usize,
    /// Without one, the question is a single value.
    walk: Option<HistoryScan>,
    /// Spares large entities the walk, or a part of it.
    totals: Option<WindowTotals>,
}

impl Plan {
    /// Gives the code's questions the order in which they are answered.
    pub(crate) fn new(mut code: Code) -> (Arc<Code>, Plan) {
        let groups = groups(&code);
        let order: Vec<usize> = groups.iter().flatten().copied().collect();
        code.reorder_questions(&order);
        let code = Arc::new(code);
        let mut first = 0;
        let steps = groups.iter().map(|group| {
            let mut walk: Option<HistoryScan> = None;
            let mut questions = Vec::new();
            for question in first..first + group.len() {
                if let Node::Aggregate(aggregate) = code.node(code.questions[question]) {
                    let place = *aggregate as usize;
                    let walk = walk.get_or_insert_with(|| HistoryScan::new(&code.aggregates[place]));
                    walk.add(&code, question, place);
                    questions.push((question, place));
                }
            }
            let step = Step { first, count: group.len(), walk, totals: WindowTotals::new(&code, &questions) };
            first += group.len();
            step
        });
        let steps = steps.collect();
        (code, Plan { steps })
    }

    /// `answers`: one for each question. Whatever they hold is overwritten.
    pub(crate) fn observe(
        &self,
        code: &Code,
        event: &[Value],
        at_us: i64,
        facts: &impl RuleInputs,
        answers: &mut [Observed],
    ) {
        for step in &self.steps {
            let (known, open) = answers.split_at_mut(step.first);
            let scope = Scope::new(code, event, at_us, known, &facts);
            let open = &mut open[..step.count];
            match (&step.walk, &step.totals) {
                (Some(walk), Some(totals)) => totals.observe(walk, &scope, facts, step.first, open),
                (Some(walk), None) => _ = walk.observe(&scope, facts, step.first, open),
                (None, _) => open[0] = scope.observation(code.questions[step.first]),
            }
        }
    }
}

/// The round of some questions, the entity and the history that their walk is over, and the questions.
type Group = (usize, Option<(u16, u16)>, Vec<usize>);

/// The questions in the order in which they can be answered, those together that one walk answers.
fn groups(code: &Code) -> Vec<Vec<usize>> {
    let mut rounds = vec![0_usize; code.questions.len()];
    let mut groups: Vec<Group> = Vec::new();
    for (question, node) in code.questions.iter().enumerate() {
        let round = needed(code, *node).into_iter().map(|needed| rounds[needed] + 1).max().unwrap_or(0);
        rounds[question] = round;
        let history = match code.node(*node) {
            Node::Aggregate(aggregate) => {
                let aggregate = &code.aggregates[*aggregate as usize];
                Some((aggregate.entity, aggregate.history))
            }
            _ => None,
        };
        let group =
            groups.iter_mut().find(|(other, of, _)| history.is_some() && (*other, *of) == (round, history));
        match group {
            Some((_, _, questions)) => questions.push(question),
            None => groups.push((round, history, vec![question])),
        }
    }
    groups.sort_by_key(|(round, ..)| *round);
    groups.into_iter().map(|(_, _, questions)| questions).collect()
}

/// The questions whose answers a node needs.
fn needed(code: &Code, node: NodeId) -> Vec<usize> {
    let parts = reached(vec![node], |node, open| code.visit_parts(node, |part| open.push(part)));
    let question = |part| match code.node(part) {
        Node::Observed(question) => Some(usize::from(*question)),
        _ => None,
    };
    parts.into_iter().filter_map(question).collect()
}
