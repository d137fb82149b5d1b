//! Loading, scoring and explanation of XGBoost, LightGBM and ONNX models.
//!
//! [`read`] validates a file and translates it to a [`Model`], a list of scalar steps without loops. A
//! [`Scorer`] adds a policy's options. Scoring has a fixed maximum cost and gives the same result on every
//! machine. See `docs/guides/models.md` for the user guide.
//!
//! Model files are untrusted. Readers limit the length of every list while they decode it, and use ordered
//! maps, so that a file cannot cause hash collisions.

mod bounded;
mod contributions;
mod forest;
mod lightgbm;
mod onnx;
mod samples;
mod scorer;
mod steps;
mod ubjson;
mod xgboost;

#[cfg(test)]
mod tests;

pub use contributions::Contributions;
pub use samples::Samples;
pub use scorer::{Input, Scorer};
pub use steps::{InputKind, Model};

/// Returns the message as an error unless the condition holds.
macro_rules! require {
    ($condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($message)+).into());
        }
    };
}
use require;

/// The reason that a model cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ModelError {
    /// The model, its options or its samples are malformed or unsupported.
    #[error("{0}")]
    Invalid(String),
    /// The scores of the samples differ from those of the training library.
    #[error("{0}")]
    ScoreMismatch(String),
}

impl From<String> for ModelError {
    fn from(reason: String) -> ModelError {
        ModelError::Invalid(reason)
    }
}

/// The maximum size of a model file.
pub const BYTES_MAX: usize = 64 << 20;

const CATBOOST: &str = "CatBoost's own formats are not supported; use save_model(\"model.onnx\", \
    format=\"onnx\"), and encode categories as numbers instead of passing cat_features";

/// Parses a model. The extension of the file name determines the format.
///
/// # Errors
///
/// Fails if the model is malformed, too large or unsupported.
pub fn read(file: &str, bytes: &[u8]) -> Result<Model, ModelError> {
    require!(bytes.len() <= BYTES_MAX, "model is larger than {} MiB; train a smaller model", BYTES_MAX >> 20);
    require!(!bytes.starts_with(b"CBM1"), "{CATBOOST}");

    let text = || str::from_utf8(bytes).map_err(|error| format!("file is not text: {error}"));
    let model = match file.rsplit('.').next() {
        Some("json") => xgboost::read_json(text()?),
        Some("ubj") => xgboost::read_binary(bytes),
        Some("txt" | "lgb") => lightgbm::read(text()?),
        Some("onnx") => onnx::read(bytes),
        _ => Err("unknown model format; use .json or .ubj (XGBoost), .txt (LightGBM) or .onnx".into()),
    };

    // An error may quote an arbitrarily long name from the file.
    model.map_err(|error| ModelError::Invalid(format!("{error:.300}")))
}
