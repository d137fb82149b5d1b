//! Loading and scoring of XGBoost and ONNX models.
//!
//! Both formats are validated and translated to a common list of steps. Scoring a loaded model always
//! terminates and gives the same result on every machine. See `docs/guides/models.md` for the user guide.

mod forest;
mod onnx;
mod steps;
mod xgboost;

#[cfg(test)]
mod tests;

pub use steps::Model;

use base64::{Engine, engine::general_purpose::STANDARD};
use tollgate_schema::ddl::DDL_BYTES_MAX;

/// Returns the message as an error unless the condition holds.
macro_rules! require {
    ($condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($message)+));
        }
    };
}
use require;

const ONNX_SUFFIX: &str = ".onnx";

/// Returns whether the file name has a model extension (`.onnx` or `.json`).
pub fn is_model(file: &str) -> bool {
    file.ends_with(ONNX_SUFFIX) || file.ends_with(".json")
}

/// Converts a model file to the string that a pack stores. ONNX files are encoded as base64.
pub fn model_text(file: &str, bytes: &[u8]) -> String {
    if file.ends_with(ONNX_SUFFIX) { STANDARD.encode(bytes) } else { String::from_utf8_lossy(bytes).into() }
}

/// Returns the contents on disk of a pack's file; the inverse of [`model_text`].
///
/// # Errors
/// Fails if an ONNX model is not valid base64.
pub fn file_bytes(file: &str, text: &str) -> Result<Vec<u8>, String> {
    if !file.ends_with(ONNX_SUFFIX) {
        return Ok(text.into());
    }
    // The `base64` command wraps its output, so ignore whitespace.
    let encoded: String = text.split_ascii_whitespace().collect();
    STANDARD.decode(encoded).map_err(|error| format!("ONNX model must be encoded as base64: {error}"))
}

/// Parses a model from the output of [`model_text`].
///
/// # Errors
///
/// Returns a user-facing message if the model is malformed, too large or unsupported.
pub fn read(file: &str, text: &str) -> Result<Model, String> {
    require!(
        text.len() <= DDL_BYTES_MAX,
        "model is larger than {DDL_BYTES_MAX} bytes; train a smaller model"
    );
    if file.ends_with(".json") {
        return xgboost::read(text);
    }
    require!(file.ends_with(ONNX_SUFFIX), "model must be an .onnx file or an XGBoost .json file");
    onnx::read(&file_bytes(file, text)?)
}
