//! Compiles the `[models]` section. A model consists of a file in the pack and an expression for each input.
//! In rules, the model's name evaluates to its score.

use super::{PolicyCompiler, definitions_of};
use crate::compile::definition::ModelDefinition;
use rustc_hash::FxHashMap;
use std::{cell::RefCell, sync::Arc};
use tollgate_cel::{
    Compiler, find_file,
    models::{self, Model},
};
use tollgate_schema::catalog::PackDef;

/// The maximum number of models per policy, and of model files per pack. Every model scores every event.
const MODELS_MAX: usize = 16;

/// Returns the names of the model files that a pack's policies use.
pub fn model_files(pack: &PackDef) -> Vec<String> {
    let models = definitions_of(pack).flat_map(|(_, _, definition)| definition.models.0);
    models.map(|(_, model)| model.file.into_inner()).collect()
}

/// A cache of parsed models, so that policies can share a file.
#[derive(Default)]
pub(super) struct ModelCache(RefCell<FxHashMap<String, Result<Arc<Model>, String>>>);

impl ModelCache {
    fn get(&self, pack: &PackDef, file: &str) -> Result<Arc<Model>, String> {
        let (_, text) = find_file(&pack.files, file)?;
        let mut cache = self.0.borrow_mut();
        if cache.len() == MODELS_MAX && !cache.contains_key(file) {
            return Err(format!("too many model files; a pack can have at most {MODELS_MAX}"));
        }
        // Truncate the error, because it may quote an arbitrarily long name from the file.
        let read = || models::read(file, text).map(Arc::new).map_err(|error| format!("{file}: {error:.300}"));
        cache.entry(file.to_string()).or_insert_with(read).clone()
    }
}

impl PolicyCompiler<'_> {
    pub(super) fn models(&mut self, compiler: &mut Compiler<'_>) {
        let models = self.used_definitions(&self.definition.models);
        for (name, definition) in models.iter().take(MODELS_MAX) {
            if let Err(message) = self.model(compiler, name, definition) {
                self.diagnostics.error(definition.file.span().start, message);
            }
        }
        if let Some((_, ModelDefinition { file, .. })) = models.get(MODELS_MAX) {
            self.diagnostics
                .error(file.span().start, format!("too many models; a policy can have at most {MODELS_MAX}"));
        }
    }

    /// Compiles a model. Errors in individual inputs are reported at their own locations instead of being
    /// returned.
    fn model(
        &mut self,
        compiler: &mut Compiler<'_>,
        name: &str,
        definition: &ModelDefinition,
    ) -> Result<(), String> {
        let file = definition.file.get_ref();
        let model = self.context.models.get(self.context.pack, file)?;
        if definition.inputs.len() != model.inputs {
            let (expected, given) = (model.inputs, definition.inputs.len());
            return Err(format!("{file} was trained with {expected} inputs, but `inputs` has {given}"));
        }
        let mut inputs = Vec::new();
        for (position, input) in definition.inputs.iter().enumerate() {
            let text = input.get_ref();
            match compiler.model_input(text) {
                Ok(input) => inputs.push(input),
                Err(error) => self.diagnostics.error_in_text(input.span(), error.at, error.message),
            }
            // Warn about misordered inputs. The model still produces scores for them, so the problem is easy
            // to miss.
            let trained = model.input_names.iter().take(model.inputs).position(|name| name == text);
            if let Some(trained) = trained.filter(|trained| *trained != position) {
                let (here, there) = (position + 1, trained + 1);
                let message = format!("`{text}` is input {here} here, but was input {there} in training");
                self.diagnostics.warning(input.span().start, message);
            }
        }
        compiler.define_model(name, model, &inputs).map_err(|error| error.message)
    }
}
