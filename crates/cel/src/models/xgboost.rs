//! Reads the JSON that XGBoost's `save_model` writes. The structs have the members that a score depends on,
//! under the file's names.

use super::{
    forest::{Children, Comparison, Forest, Node},
    require,
    steps::{Model, Step, logistic},
};
use serde::Deserialize;
use std::str::FromStr;

/// Objectives whose score is a probability.
const PROBABILITIES: [&str; 2] = ["binary:logistic", "reg:logistic"];
/// Objectives whose score is the sum of the leaves.
const SUMS: [&str; 3] = ["reg:squarederror", "reg:absoluteerror", "reg:pseudohubererror"];

#[derive(Deserialize)]
struct Document<B> {
    learner: Learner<B>,
}

#[derive(Deserialize)]
struct Learner<B> {
    attributes: Attributes,
    #[serde(default)]
    feature_names: Vec<String>,
    gradient_booster: B,
    learner_model_param: Parameters,
    objective: Name,
}

#[derive(Deserialize)]
struct Attributes {
    best_iteration: Option<String>,
}

#[derive(Deserialize)]
struct Parameters {
    base_score: String,
    num_feature: String,
    num_target: Option<String>,
}

#[derive(Deserialize)]
struct Name {
    name: String,
}

#[derive(Deserialize)]
struct Booster {
    model: Trees,
}

#[derive(Deserialize)]
struct Trees {
    /// The first tree of each round of training, and the end of the last round.
    #[serde(default)]
    iteration_indptr: Vec<usize>,
    trees: Vec<Tree>,
}

#[derive(Deserialize)]
struct Tree {
    /// A leaf has -1.
    left_children: Vec<i64>,
    right_children: Vec<i64>,
    default_left: Vec<u8>,
    split_indices: Vec<i64>,
    /// The threshold of a branch, the value of a leaf.
    split_conditions: Vec<f32>,
    #[serde(default)]
    split_type: Vec<u8>,
}

pub(super) fn read(text: &str) -> Result<Model, String> {
    // Another booster has other members, so its name is looked at before they are missed.
    let booster = learner::<Name>(text)?.gradient_booster.name;
    require!(booster == "gbtree", "the booster {booster} is not supported; train with gbtree");
    let learner = learner::<Booster>(text)?;
    let (objective, parameters) = (learner.objective.name.as_str(), &learner.learner_model_param);
    let is_probability = PROBABILITIES.contains(&objective);
    require!(
        is_probability || SUMS.contains(&objective),
        "the objective {objective} is not supported; these are: {}",
        [&PROBABILITIES[..], &SUMS].concat().join(", ")
    );
    let targets = parameters.num_target.as_deref().unwrap_or("1");
    require!(targets == "1", "num_target is {targets}; train a model for each target");
    let (mut model, inputs) = Model::new(number("num_feature", &parameters.num_feature)?)?;
    model.input_names = learner.feature_names;

    let mut base = f64::from(number::<f32>("base_score", parameters.base_score.trim_matches(['[', ']']))?);
    if is_probability {
        require!(0.0 < base && base < 1.0, "base_score is {base}, which is not between 0 and 1");
        base = libm::log(base / (1.0 - base));
    }
    let Trees { iteration_indptr, mut trees } = learner.gradient_booster.model;
    // Early stopping leaves the rounds after the best one in the file, and `predict_proba` passes over them.
    if let Some(best) = &learner.attributes.best_iteration {
        let end = iteration_indptr.get(number::<usize>("best_iteration", best)?.saturating_add(1));
        trees.truncate(*end.ok_or("iteration_indptr lacks best_iteration; save it with a newer XGBoost")?);
    }
    let (mut nodes, mut roots) = (Vec::new(), Vec::new());
    for (position, tree) in trees.iter().enumerate() {
        roots.push(nodes.len());
        tree.append_to(&mut nodes).map_err(|error| format!("tree {position}: {error}"))?;
    }
    let sum = model.push(Step::Forest(inputs, Forest::new(nodes, roots, base, inputs.width)?))?;
    if is_probability {
        model.push(Step::Unary(sum, logistic))?;
    }
    Ok(model)
}

fn learner<'a, B: Deserialize<'a>>(text: &'a str) -> Result<Learner<B>, String> {
    let learner = serde_json::from_str(text).map(|Document { learner }| learner);
    learner.map_err(|error| format!("it is not what XGBoost's save_model writes: {error}"))
}

fn number<T: FromStr>(name: &str, text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{name} can't be '{text}'"))
}

impl Tree {
    fn append_to(&self, nodes: &mut Vec<Node>) -> Result<(), String> {
        require!(
            self.split_type.iter().all(|kind| *kind == 0),
            "categorical splits are not supported; train with an input for each category"
        );
        let (root, count) = (nodes.len(), self.left_children.len());
        let lengths = [
            self.right_children.len(),
            self.default_left.len(),
            self.split_indices.len(),
            self.split_conditions.len(),
        ];
        require!(count > 0 && lengths == [count; 4], "its lists are empty or differ in length");
        let child = |child: i64| match usize::try_from(child) {
            Ok(child) if child < count => Ok((root + child) as u32),
            _ => Err(format!("it has no node {child}")),
        };
        for (node, value) in self.split_conditions.iter().enumerate() {
            nodes.push(if self.left_children[node] == -1 {
                Node::leaf(f64::from(*value))?
            } else {
                let (yes, no) = (child(self.left_children[node])?, child(self.right_children[node])?);
                let missing = if self.default_left[node] == 0 { no } else { yes };
                Node::branch(
                    self.split_indices[node],
                    Comparison::Less,
                    *value,
                    Children { yes, no, missing },
                )?
            });
        }
        Ok(())
    }
}
