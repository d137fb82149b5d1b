//! Checks a model against the scores that its training library computed for sample rows.

use crate::{Input, InputKind, Model, ModelError, Scorer, require, steps::Precision};
use csv::StringRecord;

const ROWS_MAX: usize = 1000;

/// The number of sample rows that are retained for explanations.
const BACKGROUND_ROWS_MAX: usize = 100;

/// The accepted difference, which is relative for scores above 1. Libraries add up trees in 32-bit floats.
const TOLERANCE: f64 = 1e-4;

/// Numbers that commonly stand for a missing value.
const MISSING_MARKERS: [f64; 4] = [0.0, -1.0, -999.0, -9999.0];

/// A parsed samples file.
#[derive(Debug)]
pub struct Samples {
    /// The column name for each model input.
    pub names: Vec<String>,
    /// The column index for each model input.
    columns: Vec<usize>,
    pub(crate) rows: Vec<Row>,
}

#[derive(Debug)]
pub(crate) struct Row {
    line: u64,
    cells: StringRecord,
    pub(crate) score: Option<f64>,
}

fn number(cell: &str, line: u64, column: &str) -> Result<f64, String> {
    match cell.trim() {
        "" => Ok(f64::NAN),
        "true" | "True" | "TRUE" => Ok(1.0),
        "false" | "False" | "FALSE" => Ok(0.0),
        text => text.parse().map_err(|_| {
            format!("line {line}: `{column:.60}` is '{text:.60}', but the model needs a number")
        }),
    }
}

impl Samples {
    /// Parses CSV text with a column for each input of `model`, followed by the column `score`.
    ///
    /// # Errors
    ///
    /// Fails if the text is malformed, has the wrong columns, or has no rows or too many.
    pub fn parse(text: &str, model: &Model) -> Result<Samples, ModelError> {
        let invalid = |error| format!("invalid CSV: {error}");
        let mut reader = csv::Reader::from_reader(text.as_bytes());
        let header = reader.headers().map_err(invalid)?.clone();
        let mut header: Vec<&str> = header.iter().map(str::trim).collect();
        require!(header.pop() == Some("score"), "the last column must be `score`, the library's prediction");

        let positions: std::collections::BTreeMap<&str, usize> = header.iter().copied().zip(0..).collect();
        let named: Vec<usize> =
            model.input_names.iter().filter_map(|name| positions.get(&**name).copied()).collect();
        let expected = model.inputs.len();
        let found = header.len();
        let columns = if named.len() == expected { named } else { (0..found).collect() };
        require!(
            columns.len() == expected,
            "found {found} columns before `score`, but the model has {expected} inputs; write one column for \
             each input, with index=False"
        );

        let mut rows = Vec::new();
        for cells in reader.into_records() {
            require!(rows.len() < ROWS_MAX, "found more than {ROWS_MAX} rows; about 100 are enough");
            let cells = cells.map_err(invalid)?;
            let line = cells.position().map_or(0, csv::Position::line);
            let score = number(&cells[found], line, "score")?;
            rows.push(Row { line, cells, score: (!score.is_nan()).then(|| score.clamp(-1e12, 1e12)) });
        }

        require!(!rows.is_empty(), "found no rows; write about 100");
        Ok(Samples { names: columns.iter().map(|column| header[*column].into()).collect(), columns, rows })
    }

    /// Returns the number of operations that scoring every row takes.
    pub fn operations(&self, model: &Model) -> usize {
        self.rows.len() * (model.operations + model.inputs.len())
    }

    pub(crate) fn encode(&self, row: &Row, scorer: &Scorer) -> Result<Vec<f64>, String> {
        let encode = |(position, column): (usize, &usize)| {
            let input = match (scorer.model.inputs[position], &row.cells[*column]) {
                (InputKind::Unused, _) | (_, "") => Input::Missing,
                (InputKind::Text, text) => Input::Text(text),
                (_, text) => Input::Number(number(text, row.line, &self.names[position])?),
            };
            Ok(scorer.encode(position, input))
        };

        self.columns.iter().enumerate().map(encode).collect()
    }

    /// Checks every row's score, and returns the scorer with the rows as the baseline of its explanations.
    ///
    /// # Errors
    ///
    /// Fails if a cell is invalid or a score differs. The message names an option that would fix all rows,
    /// if there is one.
    pub fn verify(&self, mut scorer: Scorer) -> Result<Scorer, ModelError> {
        let mut background = Vec::new();
        let mut wrong = Vec::new();
        for (position, row) in self.rows.iter().enumerate() {
            let inputs = self.encode(row, &scorer)?;
            if !row.matches(&scorer, &inputs) {
                let found = scorer.predict(inputs.iter().copied());
                wrong.push((row, found, inputs.iter().any(|input| input.is_nan())));
            } else if position.is_multiple_of(self.rows.len().div_ceil(BACKGROUND_ROWS_MAX)) {
                background.push(inputs);
            }
        }

        let Some((row, found, _)) = wrong.first() else {
            scorer.background = background;
            return Ok(scorer);
        };

        let remedy = self.matching_option(&scorer).unwrap_or_else(|| {
            if let Some(version) = &scorer.model.untested_version {
                format!(
                    "the model is from {version}, which Tollgate may not read correctly; upgrade Tollgate, or \
                     train with an earlier version"
                )
            } else if wrong.iter().all(|(_, _, has_missing)| *has_missing) {
                "all of them have missing values, which a converter may handle differently; train with an \
                 imputer, or save an XGBoost or LightGBM model in its own format"
                    .into()
            } else {
                "write the samples from this model, with the columns in training order, or see \
                      \"Score differences\" in docs/guides/models.md"
                    .into()
            }
        });

        let describe = |score: Option<f64>| score.map_or("nothing".into(), |score| format!("{score:.6}"));
        let found = describe(*found);
        let expected = describe(row.score);
        Err(ModelError::ScoreMismatch(format!(
            "line {} scores {found}, but the training library scored {expected} ({} of {} rows differ); {remedy}",
            row.line,
            wrong.len(),
            self.rows.len()
        )))
    }

    /// Returns the change to the options that makes all rows match, if any.
    fn matching_option(&self, scorer: &Scorer) -> Option<String> {
        let class = scorer.class;
        let missing = scorer.missing;
        let markers =
            MISSING_MARKERS.map(|marker| (class, Some(marker), format!("set `missing = {marker}`")));
        let classes = (0..scorer.model.outputs.len().min(4))
            .map(|class| (class, missing, format!("set `class = {class}`")));
        let mut options =
            [(class, None, "remove `missing`".into())].into_iter().chain(markers).chain(classes);

        options.find_map(|(class, missing, remedy)| {
            let other = Scorer { class, missing, ..scorer.clone() };
            let matches =
                |row: &Row| self.encode(row, &other).is_ok_and(|inputs| row.matches(&other, &inputs));
            self.rows.iter().all(matches).then(|| format!("{remedy}, which makes all rows match"))
        })
    }
}

impl Row {
    fn matches(&self, scorer: &Scorer, inputs: &[f64]) -> bool {
        // pandas writes a float32 with too few digits to recover it as a double.
        [Precision::Double, Precision::Single].iter().any(|precision| {
            self.has_score(scorer.predict(inputs.iter().map(|input| precision.round(*input))))
        })
    }

    fn has_score(&self, found: Option<f64>) -> bool {
        match (found, self.score) {
            (Some(found), Some(expected)) => (found - expected).abs() <= TOLERANCE * expected.abs().max(1.0),
            (found, expected) => found == expected,
        }
    }
}
