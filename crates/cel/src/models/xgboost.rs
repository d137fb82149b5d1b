//! Parses the JSON written by XGBoost's `save_model`. The structs declare only the fields needed for scoring.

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
    /// The index of the first tree of each boosting round, followed by the total number of trees.
    #[serde(default)]
    iteration_indptr: Vec<usize>,
    trees: Vec<Tree>,
}

#[derive(Deserialize)]
struct Tree {
    /// The left child of each node, or -1 for a leaf.
    left_children: Vec<i64>,
    right_children: Vec<i64>,
    default_left: Vec<u8>,
    split_indices: Vec<i64>,
    /// The threshold of each branch, or the value of each leaf.
    split_conditions: Vec<f32>,
    #[serde(default)]
    split_type: Vec<u8>,
}

pub(super) fn read(text: &str) -> Result<Model, String> {
    // Check the booster first. Other boosters have different fields and would cause a confusing parse error.
    let booster = learner::<Name>(text)?.gradient_booster.name;
    require!(booster == "gbtree", "booster {booster} is not supported; train with gbtree");
    let learner = learner::<Booster>(text)?;
    let (objective, parameters) = (learner.objective.name.as_str(), &learner.learner_model_param);
    let is_probability = PROBABILITIES.contains(&objective);
    require!(
        is_probability || SUMS.contains(&objective),
        "objective {objective} is not supported; use one of: {}",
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
    // Early stopping leaves the rounds after the best one in the file. Skip them, as `predict_proba` does.
    if let Some(best) = &learner.attributes.best_iteration {
        let end = iteration_indptr.get(number::<usize>("best_iteration", best)?.saturating_add(1));
        trees.truncate(*end.ok_or(
            "iteration_indptr has no entry for best_iteration; save the model with a newer XGBoost version",
        )?);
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
    learner.map_err(|error| format!("file is not valid output of XGBoost's save_model: {error}"))
}

fn number<T: FromStr>(name: &str, text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("invalid value '{text}' for {name}"))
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
        require!(count > 0 && lengths == [count; 4], "node arrays are empty or differ in length");
        let child = |child: i64| match usize::try_from(child) {
            Ok(child) if child < count => Ok((root + child) as u32),
            _ => Err(format!("node {child} does not exist")),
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
