//! Trained models that give an event a score: [`xgboost`] and [`onnx`] read a pack's file into the [`steps`]
//! that compute it, of which a [`forest`] is one. What was read can't fail or loop, and scores the same on
//! every machine. docs/guides/models.md is the user's side of it.
//!
//! Never knows: expressions, events, the store.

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

/// Whether a file of a pack is a model, by its name.
pub fn is_model(file: &str) -> bool {
    file.ends_with(ONNX_SUFFIX) || file.ends_with(".json")
}

/// The text that a pack keeps of a model's file: base64 if its format is binary.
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
    // The program `base64` breaks its lines.
    let letters: String = text.split_ascii_whitespace().collect();
    STANDARD.decode(letters).map_err(|error| format!("send it in base64: {error}"))
}

/// Reads what [`model_text`] made. An error says what is wrong with the file.
pub fn read(file: &str, text: &str) -> Result<Model, String> {
    require!(text.len() <= DDL_BYTES_MAX, "it has more than {DDL_BYTES_MAX} bytes; train a smaller model");
    if file.ends_with(".json") {
        return xgboost::read(text);
    }
    require!(file.ends_with(ONNX_SUFFIX), "the file of a model is an .onnx, or a .json of XGBoost");
    onnx::read(&file_bytes(file, text)?)
}
