//! The `[models]` of a policy: each is a file of the pack and expressions for its inputs, and its name stands
//! for its score.

use super::{PolicyCompiler, definitions_of};
use crate::compile::definition::ModelDefinition;
use rustc_hash::FxHashMap;
use std::{cell::RefCell, sync::Arc};
use tollgate_cel::{
    Compiler, find_file,
    models::{self, Model},
};
use tollgate_schema::catalog::PackDef;

/// The models of a policy, which all score each event, and the model files of a pack.
const MODELS_MAX: usize = 16;

/// The names of the files that a pack's policies have their models in.
pub fn model_files(pack: &PackDef) -> Vec<String> {
    let models = definitions_of(pack).flat_map(|(_, _, definition)| definition.models.0);
    models.map(|(_, model)| model.file.into_inner()).collect()
}

/// A file is read and held once, however many policies name it.
#[derive(Default)]
pub(super) struct ModelCache(RefCell<FxHashMap<String, Result<Arc<Model>, String>>>);

impl ModelCache {
    fn get(&self, pack: &PackDef, file: &str) -> Result<Arc<Model>, String> {
        let (_, text) = find_file(&pack.files, file)?;
        let mut known = self.0.borrow_mut();
        if known.len() == MODELS_MAX && !known.contains_key(file) {
            return Err(format!("a pack has at most {MODELS_MAX} files of models"));
        }
        // An error may quote a name of any length from the file.
        let read = || models::read(file, text).map(Arc::new).map_err(|error| format!("{file}: {error:.300}"));
        known.entry(file.to_string()).or_insert_with(read).clone()
    }
}

impl PolicyCompiler<'_> {
    pub(super) fn models(&mut self, compiler: &mut Compiler<'_>) {
        let models = self.needed(&self.definition.models);
        for (name, definition) in models.iter().take(MODELS_MAX) {
            if let Err(message) = self.model(compiler, name, definition) {
                self.findings.error(definition.file.span().start, message);
            }
        }
        if let Some((_, ModelDefinition { file, .. })) = models.get(MODELS_MAX) {
            self.findings.error(file.span().start, format!("a policy has at most {MODELS_MAX} models"));
        }
    }

    /// An error is about the model as a whole. Those of single inputs are told at their places.
    fn model(
        &mut self,
        compiler: &mut Compiler<'_>,
        name: &str,
        definition: &ModelDefinition,
    ) -> Result<(), String> {
        let file = definition.file.get_ref();
        let model = self.surroundings.models.get(self.surroundings.pack, file)?;
        if definition.inputs.len() != model.inputs {
            let (wanted, given) = (model.inputs, definition.inputs.len());
            return Err(format!("{file} was trained with {wanted} inputs, and `inputs` has {given}"));
        }
        let mut inputs = Vec::new();
        for (position, input) in definition.inputs.iter().enumerate() {
            let text = input.get_ref();
            match compiler.model_input(text) {
                Ok(input) => inputs.push(input),
                Err(error) => self.findings.error_in_text(input.span(), error.at, error.message),
            }
            // Inputs in the wrong order still give scores, so nothing else would tell.
            let trained = model.input_names.iter().take(model.inputs).position(|name| name == text);
            if let Some(trained) = trained.filter(|trained| *trained != position) {
                let (here, there) = (position + 1, trained + 1);
                let message = format!("`{text}` is input {here} here, and was input {there} in training");
                self.findings.warning(input.span().start, message);
            }
        }
        compiler.define_model(name, model, &inputs).map_err(|error| error.message)
    }
}
