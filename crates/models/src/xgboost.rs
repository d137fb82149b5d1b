//! Reads the output of XGBoost's `save_model`. The structs declare only the fields that Tollgate needs.

use crate::{
    CATBOOST,
    bounded::{List, collect},
    forest::{Branch, CLASSES_MAX, CategorySet, Forest, Node, TREES_MAX, Test, Weight},
    require,
    steps::{INPUTS_MAX, InputKind, Link, Model, Operand, Precision, Step, or_default},
    ubjson,
};
use serde::Deserialize;
use std::{borrow::Cow, collections::BTreeSet, fmt::Display, ops::Add, str::FromStr};

/// The newest major and minor version that `tests/models/zoo.py` has been run with.
const TESTED_VERSION: (u32, u32) = (3, 5);

#[derive(Deserialize)]
struct Document {
    learner: Learner,
    #[serde(default)]
    version: (u32, u32, u32),
}

#[derive(Deserialize)]
struct Learner {
    attributes: Attributes,
    #[serde(default)]
    feature_names: List<String, { 64 * INPUTS_MAX }>,
    gradient_booster: Booster,
    learner_model_param: Parameters,
    objective: Objective,
}

#[derive(Deserialize)]
struct Attributes {
    best_iteration: Option<String>,
}

#[derive(Deserialize)]
struct Parameters {
    base_score: String,
    num_feature: String,
    num_class: Option<String>,
    num_target: Option<String>,
}

#[derive(Deserialize)]
struct Objective {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Booster {
    name: String,
    model: Ensemble,
    /// The trees of the `dart` booster, which XGBoost 3.4 merged into `gbtree`.
    gbtree: Option<Dart>,
    /// The weight of each tree of the `dart` booster.
    weight_drop: List<f32>,
}

#[derive(Deserialize)]
struct Dart {
    model: Ensemble,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Ensemble {
    /// The index of the first tree of each boosting round, followed by the total number of trees.
    iteration_indptr: List<u32>,
    trees: List<Tree, TREES_MAX>,
    /// The class of each tree.
    tree_info: List<u16>,
    cats: Encodings,
    /// The weight of each tree of a `gbtree` booster that was trained with dropout.
    weight_drop: List<f32>,
    /// The coefficients of the `gblinear` booster by input and class, followed by the intercepts.
    weights: List<f32>,
}

#[derive(Default, Deserialize)]
struct Encodings {
    enc: List<Categories, { 64 * INPUTS_MAX }>,
}

/// The categories of a DataFrame column, in the order of their codes. XGBoost 3.1 added them.
#[derive(Deserialize)]
struct Categories {
    /// The boundaries of the strings. Absent if the categories are numbers.
    offsets: Option<List<u32>>,
    /// The numbers, or before XGBoost 3.5 the bytes of the strings.
    #[serde(default)]
    values: List<f64>,
    #[serde(default)]
    utf8_bytes: List<u8>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tree {
    /// The left child of each node, or -1 for a leaf.
    left_children: List<i32>,
    right_children: List<i32>,
    default_left: List<u8>,
    split_indices: List<i64>,
    /// The threshold of each branch, or the value of each leaf.
    split_conditions: List<Option<f32>>,
    split_type: List<u8>,
    sum_hessian: List<f32>,
    /// The codes that select the right child, for all categorical splits.
    categories: List<u32>,
    categories_nodes: List<u32>,
    categories_sizes: List<u32>,
    tree_param: TreeParameters,
}

#[derive(Default, Deserialize)]
struct TreeParameters {
    size_leaf_vector: Option<String>,
}

pub(crate) fn read_json(text: &str) -> Result<Model, String> {
    // Some versions write NaN, which is not JSON, as the threshold of a categorical split.
    let mut text = Cow::from(text);
    for (invalid, valid) in [("[NaN", "[null"), (",NaN", ",null")] {
        if text.contains(invalid) {
            text = text.replace(invalid, valid).into();
        }
    }

    translate(serde_json::from_str(&text).map_err(|error| {
        if text.contains("\"features_info\"") {
            CATBOOST.into()
        } else if text.contains("\"tree_structure\"") {
            "LightGBM's dump_model is not supported; use save_model(\"model.txt\")".into()
        } else {
            invalid(error)
        }
    })?)
}

pub(crate) fn read_binary(bytes: &[u8]) -> Result<Model, String> {
    translate(ubjson::from_slice(bytes).map_err(invalid)?)
}

fn invalid(error: impl Display) -> String {
    format!("file is not valid output of XGBoost's save_model: {error}")
}

pub(crate) fn number<T: FromStr>(name: &str, text: &str) -> Result<T, String> {
    text.trim().parse().map_err(|_| format!("invalid value '{text:.40}' for {name}"))
}

/// Returns the link function of an objective, and the base scores as margins.
fn objective(name: &str, base_score: &str) -> Result<(Link, Vec<f64>), String> {
    let (link, to_margin): (Link, fn(f64) -> f64) = match name {
        "binary:logistic" | "reg:logistic" => (Link::Logistic, |base| libm::log(base / (1.0 - base))),
        "multi:softprob" | "multi:softmax" => (Link::Softmax, f64::from),
        "binary:hinge" => (Link::Other(|sum| f64::from(sum > 0.0)), f64::from),
        "count:poisson" | "reg:gamma" | "reg:tweedie" | "survival:cox" | "survival:aft" => {
            (Link::Other(libm::exp), libm::log)
        }
        "reg:squarederror"
        | "reg:absoluteerror"
        | "reg:pseudohubererror"
        | "reg:squaredlogerror"
        | "reg:quantileerror"
        | "binary:logitraw"
        | "rank:pairwise"
        | "rank:ndcg"
        | "rank:map" => (Link::Identity, f64::from),
        _ => return Err(format!("objective {name:.40} is not supported; see docs/guides/models.md")),
    };

    let margins = base_score.trim_matches(['[', ']']).split(',').map(|text| {
        let margin = to_margin(number::<f32>("base_score", text)?.into());
        require!(margin.is_finite(), "base_score is {text:.40}, which is invalid for {name}");
        Ok(margin)
    });
    Ok((link, collect("base scores", CLASSES_MAX, margins)?))
}

fn translate(Document { learner, version: (major, minor, _) }: Document) -> Result<Model, String> {
    let parameters = learner.learner_model_param;
    let booster = learner.gradient_booster;
    let targets = parameters.num_target.as_deref().unwrap_or("1");
    require!(targets == "1", "num_target is {targets:.40}; train a model for each target");

    let (link, bases) = objective(&learner.objective.name, &parameters.base_score)?;
    let classes = number::<usize>("num_class", parameters.num_class.as_deref().unwrap_or("0"))?.max(1);
    let (mut model, mut row) =
        Model::new(number("num_feature", &parameters.num_feature)?, Precision::Single)?;
    model.name_inputs(&learner.feature_names);
    model.untested_version = ((major, minor) > TESTED_VERSION).then(|| format!("XGBoost {major}.{minor}"));

    let mut forest = Forest::new(classes, &bases)?;
    let mut ensemble = booster.gbtree.map_or(booster.model, |dart| dart.model);
    match booster.name.as_str() {
        "gbtree" | "dart" => {}
        "gblinear" => {
            let sums = linear(&mut model, &row, &ensemble.weights, forest.sums(&[]).collect())?;
            return model.finish(sums, link);
        }
        other => return Err(format!("booster {other:.40} is not supported; train with gbtree")),
    }

    let count = ensemble.trees.len();
    require!(classes == 1 || ensemble.tree_info.len() == count, "tree_info and trees differ in length");

    let is_dart = booster.name == "dart";
    let scales = if is_dart { booster.weight_drop } else { ensemble.weight_drop };
    require!(
        scales.len() == count || scales.is_empty() && !is_dart,
        "weight_drop and trees differ in length"
    );

    // Early stopping leaves the rounds after the best one in the file. Skip them, as `predict_proba` does.
    if let Some(best) = &learner.attributes.best_iteration {
        let end = ensemble.iteration_indptr.get(number::<usize>("best_iteration", best)?.saturating_add(1));
        let end = end.ok_or(
            "iteration_indptr has no entry for best_iteration; save the model with a newer XGBoost version",
        )?;
        ensemble.trees.0.truncate(*end as usize);
    }

    for (position, tree) in ensemble.trees.0.into_iter().enumerate() {
        let class = ensemble.tree_info.get(position).map_or(0, |class| usize::from(*class));
        let scale = scales.get(position).map_or(1.0, |scale| f64::from(*scale));
        tree.append_to(&mut forest, class, scale).map_err(|error| format!("tree {position}: {error}"))?;
    }

    let mut used = BTreeSet::new();
    used.extend(forest.nodes.iter().filter_map(|node| match node {
        Node::Branch(branch) => Some(branch.input as usize),
        _ => None,
    }));

    for (input, categories) in ensemble.cats.enc.iter().enumerate().take(row.len()) {
        if categories.values.is_empty() && categories.utf8_bytes.is_empty() {
            continue;
        }
        if used.contains(&input) {
            row[input] = categories.encode(&mut model, input)?;
        } else {
            model.inputs[input] = InputKind::Unused;
        }
    }

    let sums = model.push(Step::Forest(row, forest.into()))?;
    model.finish(sums, link)
}

fn linear(
    model: &mut Model,
    row: &[Operand],
    weights: &[f32],
    bases: Vec<f64>,
) -> Result<Vec<Operand>, String> {
    let classes = bases.len();
    let mut row = model.map_with(row, Operand::Constant(0.0), or_default)?;
    row.push(Operand::Constant(1.0));
    require!(weights.len() == row.len() * classes, "weights and inputs differ in number");

    let by_class = (0..classes).flat_map(|class| weights[class..].iter().step_by(classes));
    let sums = model.push(Step::Dense(row, by_class.copied().map(f64::from).collect()))?;
    sums.into_iter()
        .zip(bases)
        .map(|(sum, base)| model.binary(sum, Operand::Constant(base), f64::add))
        .collect()
}

impl Categories {
    /// Makes an input categorical, and returns its code.
    fn encode(&self, model: &mut Model, input: usize) -> Result<Operand, String> {
        let Some(offsets) = &self.offsets else {
            model.inputs[input] = InputKind::Double;
            return model.category_code(Operand::Slot(input), &self.values);
        };

        model.inputs[input] = InputKind::Text;
        let legacy: Vec<u8> = self.values.iter().map(|byte| *byte as i16 as u8).collect();

        // Those versions count characters instead of bytes, which shifts the offsets and truncates the list.
        require!(
            legacy.is_ascii(),
            "input {} has categories with non-ASCII characters, which XGBoost saves correctly only since \
             version 3.5; train with that version, or with ASCII or integer categories",
            input + 1
        );

        let bytes = if legacy.is_empty() { &self.utf8_bytes[..] } else { &legacy };
        let strings = offsets.windows(2).map(|ends| {
            model.intern(bytes.get(ends[0] as usize..ends[1] as usize).ok_or("invalid category offsets")?)
        });
        let strings = strings.collect::<Result<Vec<_>, _>>()?;
        model.category_code(Operand::Slot(input), &strings)
    }
}

fn category_set(codes: &[u32]) -> CategorySet {
    let mut codes = codes.to_vec();
    codes.sort_unstable();
    let word = |codes: &[u32]| (codes[0] / 32, codes.iter().fold(0, |word, code| word | (1 << (code % 32))));
    codes.chunk_by(|left, right| left / 32 == right / 32).map(word).collect()
}

impl Tree {
    fn append_to(&self, forest: &mut Forest, class: usize, scale: f64) -> Result<(), String> {
        require!(
            matches!(self.tree_param.size_leaf_vector.as_deref(), None | Some("0" | "1")),
            "vector leaves are not supported; train with multi_strategy=\"one_output_per_tree\""
        );

        let count = self.left_children.len();
        let lengths = [
            self.right_children.len(),
            self.default_left.len(),
            self.split_indices.len(),
            self.split_conditions.len(),
        ];
        require!(count > 0 && lengths == [count; 4], "node arrays are empty or differ in length");

        let root = forest.begin_tree(count)?;
        let first_set = forest.sets.len();
        let mut codes = &self.categories[..];
        let sets = self.categories_sizes.len();
        require!(sets <= count && sets == self.categories_nodes.len(), "category arrays differ in length");
        for size in self.categories_sizes.iter() {
            forest.sets.push(category_set(codes.split_off(..*size as usize).ok_or("too few categories")?));
        }

        let child = |child: i32| match usize::try_from(child) {
            Ok(child) if child < count => Ok((root + child) as u32),
            _ => Err(format!("node {child} does not exist")),
        };

        for (node, value) in self.split_conditions.iter().enumerate() {
            let value = value.map_or(f64::NAN, f64::from);
            if self.left_children[node] == -1 {
                forest.nodes.push(Node::Leaf(Weight::new(class, value * scale)?));
                continue;
            }

            let left = child(self.left_children[node])?;
            let right = child(self.right_children[node])?;
            let input = self.split_indices[node].try_into().unwrap_or(u32::MAX);
            let is_left = self.default_left[node] != 0;
            let (test, threshold, children, missing_passes) = match self.split_type.get(node) {
                None | Some(0) => (Test::Less, value, [left, right], is_left),
                Some(_) => {
                    let set = self.categories_nodes.binary_search(&(node as u32));
                    let set = first_set + set.map_err(|_| "split has no categories")?;
                    (Test::InSet, set as f64, [right, left], !is_left)
                }
            };
            forest.nodes.push(Node::Branch(Branch { input, test, threshold, children, missing_passes }));
        }

        forest.covers.extend(self.sum_hessian.iter().take(count));
        Ok(())
    }
}
