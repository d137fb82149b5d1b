//! Reads the text that LightGBM's `save_model` writes.

use crate::{
    bounded::{List, collect},
    forest::{Branch, Forest, NODES_MAX, Node, Test, Weight},
    require,
    steps::{CATEGORIES_MAX, INPUTS_MAX, InputKind, Link, Model, Operand, Precision, Step},
    xgboost::number,
};
use serde_json::value::RawValue;
use std::{ops::Mul, str::FromStr};

const INVALID: &str = "file is truncated or not the output of LightGBM's save_model";

/// The newest format that `tests/models/zoo.py` has been run with. Files omit the library's version.
const TESTED_FORMAT: u32 = 4;

/// The `key=value` lines of the header or of a tree.
struct Section<'a>(Vec<(&'a str, &'a str)>);

impl<'a> Section<'a> {
    fn new(text: &'a str) -> Result<Section<'a>, String> {
        let lines = text.lines().map(|line| Ok(line.split_once('=').unwrap_or((line, ""))));
        collect("lines in a section", 64, lines).map(Section)
    }

    fn get(&self, key: &str) -> Option<&'a str> {
        self.0.iter().find(|(name, _)| *name == key).map(|(_, value)| value.trim())
    }

    fn words(&self, key: &str) -> impl Iterator<Item = &'a str> {
        self.get(key).unwrap_or_default().split_ascii_whitespace()
    }

    fn number<T: FromStr>(&self, key: &str) -> Result<T, String> {
        number(key, self.get(key).unwrap_or_default())
    }

    fn list<T: FromStr>(&self, key: &str, length: usize) -> Result<Vec<T>, String> {
        let list = collect("values in a line", NODES_MAX, self.words(key).map(|word| number(key, word)))?;
        require!(list.len() == length, "{key} has {} values instead of {length}", list.len());
        Ok(list)
    }
}

pub(crate) fn read(text: &str) -> Result<Model, String> {
    let (body, footer) = text.split_once("\nend of trees").ok_or(INVALID)?;
    let mut sections = body.split("\nTree=");
    let header = Section::new(sections.next().ok_or(INVALID)?)?;

    let inputs = header.number::<u32>("max_feature_idx")? as usize + 1;
    let (mut model, mut row) = Model::new(inputs, Precision::Double)?;
    let format: u32 = number("version", header.get("version").unwrap_or("v0").trim_start_matches('v'))?;
    model.untested_version = (format > TESTED_FORMAT).then(|| format!("LightGBM's format v{format}"));

    let names: Vec<&str> = header.words("feature_names").take(inputs).collect();

    // LightGBM generates names for the columns of an array.
    if names.first() != Some(&"Column_0") {
        model.name_inputs(&names);
    }

    let mut forest = Forest::new(header.number("num_tree_per_iteration")?, &[0.0])?;
    for (position, tree) in sections.enumerate() {
        let class = position % forest.outputs();
        append_tree(&Section::new(tree)?, class, &mut forest)
            .map_err(|error| format!("tree {position}: {error}"))?;
    }

    encode_categories(&header, footer, &mut model, &mut row)?;

    let sigmoid = header.words("objective").find_map(|word| word.strip_prefix("sigmoid:"));
    let mut scale: f64 = number("sigmoid", sigmoid.unwrap_or("1"))?;
    if header.get("average_output").is_some() {
        scale /= (forest.roots.len() / forest.outputs()) as f64;
    }

    let sums = model.push(Step::Forest(row, forest.into()))?;
    let sums = model.map_with(&sums, Operand::Constant(scale), f64::mul)?;
    model.finish(sums, link(&header)?)
}

fn link(header: &Section<'_>) -> Result<Link, String> {
    Ok(match header.words("objective").next().unwrap_or("custom") {
        "binary" | "cross_entropy" | "multiclassova" => Link::Logistic,
        "multiclass" => Link::Softmax,
        "poisson" | "gamma" | "tweedie" => Link::Other(libm::exp),
        "cross_entropy_lambda" => Link::Other(|sum| libm::log1p(libm::exp(sum))),
        _ if header.words("objective").any(|word| word == "sqrt") => Link::Other(|sum| sum * sum.abs()),
        "regression" | "regression_l1" | "huber" | "fair" | "quantile" | "mape" | "lambdarank"
        | "rank_xendcg" | "custom" => Link::Identity,
        other => return Err(format!("objective {other:.40} is not supported; see docs/guides/models.md")),
    })
}

/// Appends a tree's branches, followed by its leaves.
fn append_tree(tree: &Section<'_>, class: usize, forest: &mut Forest) -> Result<(), String> {
    require!(tree.get("is_linear") != Some("1"), "linear trees are not supported; train without linear_tree");
    let leaves = tree.number::<u32>("num_leaves")? as usize;
    let branches = leaves.checked_sub(1).ok_or("num_leaves is 0")?;
    let root = forest.begin_tree(branches + leaves)?;

    let first_set = forest.sets.len();
    let sets: usize = tree.number("num_cat")?;
    require!(sets <= branches, "num_cat exceeds the number of splits");
    if sets > 0 {
        let boundaries: Vec<usize> = tree.list("cat_boundaries", sets + 1)?;
        let words: Vec<u32> = tree.list("cat_threshold", boundaries[sets])?;
        for ends in boundaries.windows(2) {
            let words = words.get(ends[0]..ends[1]).ok_or("invalid cat_boundaries")?;
            forest.sets.push((0..).zip(words.iter().copied()).filter(|(_, word)| *word != 0).collect());
        }
    }

    let child = |child: i32| match usize::try_from(child) {
        Ok(branch) if branch < branches => Ok((root + branch) as u32),
        Err(_) if (!child as usize) < leaves => Ok((root + branches + !child as usize) as u32),
        _ => Err(format!("node {child} does not exist")),
    };

    let inputs = tree.list("split_feature", branches)?;
    let thresholds = tree.list::<f64>("threshold", branches)?;
    let left = tree.list("left_child", branches)?;
    let right = tree.list("right_child", branches)?;

    for (node, flags) in tree.list::<u8>("decision_type", branches)?.into_iter().enumerate() {
        let threshold = thresholds[node];
        let is_categorical = flags & 1 != 0;
        let is_left = flags & 2 != 0;
        let (test, threshold, missing_passes) = match flags >> 2 {
            _ if is_categorical => (Test::InSet, first_set as f64 + threshold, false),
            // The input was never missing in training, so LightGBM replaces NaN with zero.
            0 => (Test::AtMost, threshold, 0.0 <= threshold),
            1 => (Test::NonzeroAtMost, threshold, is_left),
            _ => (Test::AtMost, threshold, is_left),
        };

        let input = inputs[node];
        let children = [child(left[node])?, child(right[node])?];
        forest.nodes.push(Node::Branch(Branch { input, test, threshold, children, missing_passes }));
    }

    for value in tree.list("leaf_value", leaves)? {
        forest.nodes.push(Node::Leaf(Weight::new(class, value)?));
    }

    forest.covers.extend(tree.list::<f32>("internal_count", branches).unwrap_or_default());
    if leaves == 1 {
        forest.covers.push(1.0);
    } else {
        forest.covers.extend(tree.list::<f32>("leaf_count", leaves).unwrap_or_default());
    }
    Ok(())
}

/// Replaces the inputs that were pandas categoricals with their codes.
fn encode_categories(
    header: &Section<'_>,
    footer: &str,
    model: &mut Model,
    row: &mut [Operand],
) -> Result<(), String> {
    let line = |prefix| footer.lines().find_map(|line| line.strip_prefix(prefix));
    let invalid = |error| format!("invalid pandas_categorical: {error}");
    let columns: Option<List<&RawValue, INPUTS_MAX>> =
        serde_json::from_str(line("pandas_categorical:").unwrap_or("null")).map_err(invalid)?;
    let Some(columns) = columns.filter(|columns| !columns.is_empty()) else { return Ok(()) };

    // The file does not record which input each list belongs to. A numeric input has a range in brackets,
    // and a constant input of either type has `none`.
    let declared = line("[categorical_feature: ").unwrap_or_default().split([',', ']']).take(INPUTS_MAX);
    let declared: Vec<usize> = declared.filter_map(|input| input.parse().ok()).collect();
    let inputs = header.words("feature_infos").take(row.len()).enumerate();
    let inputs = inputs.filter(|(input, info)| declared.contains(input) || !info.starts_with(['[', 'n']));
    let inputs: Vec<usize> = inputs.map(|(input, _)| input).collect();

    require!(
        inputs.len() == columns.len(),
        "model has {} categorical features but {} pandas categoricals; give exactly the categorical features \
         the unordered dtype `category`",
        inputs.len(),
        columns.len()
    );

    for (input, column) in inputs.into_iter().zip(columns.iter()) {
        let values: List<&RawValue, CATEGORIES_MAX> = serde_json::from_str(column.get()).map_err(invalid)?;
        let is_text = values.iter().any(|value| value.get().starts_with('"'));
        let categories = values.iter().map(|value| match value.get() {
            json if is_text => {
                model.intern(serde_json::from_str::<String>(json).map_err(invalid)?.as_bytes())
            }
            json @ ("true" | "false") => Ok(f64::from(json == "true")),
            json => number("pandas_categorical", json),
        });

        let categories = categories.collect::<Result<Vec<_>, _>>()?;
        model.inputs[input] = if is_text { InputKind::Text } else { InputKind::Double };
        row[input] = model.category_code(row[input], &categories)?;
    }

    Ok(())
}
