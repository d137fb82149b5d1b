//! Compiles the `[models]` section. A model consists of a file in the pack and an expression for each input.
//! In rules, the model's name evaluates to its score.

use super::PolicyCompiler;
use crate::compile::definition::ModelDefinition;
use rustc_hash::FxHashMap;
use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};
use tollgate_cel::{Compiler, find_file};
use tollgate_models::{Model, Samples, Scorer};
use tollgate_schema::catalog::PackDef;
use toml::Spanned;

/// The maximum number of models per policy, and of model files per pack. Every model scores every event.
const MODELS_MAX: usize = 16;

/// The limit on the cost of checking all samples of a pack, which every compilation incurs.
const SAMPLE_OPERATIONS_MAX: usize = 100_000_000;

/// Returns the names of the model files that a pack's policies use, even if the policies have errors.
pub fn model_files(pack: &PackDef) -> Vec<String> {
    let policies = pack.files.iter().filter(|(name, text)| super::is_policy(name) && text.contains("models"));
    let sections = policies.filter_map(|(_, text)| text.parse::<toml::Table>().ok()?.remove("models"));
    let models = sections.filter_map(|section| section.as_table().cloned()).flatten();
    models.filter_map(|(_, model)| Some(model.get("file")?.as_str()?.to_string())).collect()
}

/// A cache of parsed models, so that policies can share a file.
#[derive(Default)]
pub(super) struct ModelCache {
    parsed: RefCell<FxHashMap<String, Result<Arc<Model>, String>>>,
    /// The operations spent on checking samples.
    operations: Cell<usize>,
}

impl ModelCache {
    /// Accounts for reading `bytes` of text and for scoring operations.
    fn charge(&self, bytes: usize, operations: usize) -> Result<(), String> {
        self.operations.set(self.operations.get() + 8 * bytes + operations);
        if self.operations.get() > SAMPLE_OPERATIONS_MAX {
            return Err(format!(
                "checking the pack's samples takes over {SAMPLE_OPERATIONS_MAX} operations; use fewer rows"
            ));
        }
        Ok(())
    }

    fn get(&self, pack: &PackDef, file: &str) -> Result<Arc<Model>, String> {
        let (_, text) = find_file(&pack.files, file).map_err(|error| error.to_string())?;
        let mut cache = self.parsed.borrow_mut();
        if cache.len() == MODELS_MAX && !cache.contains_key(file) {
            return Err(format!("too many model files; a pack can have at most {MODELS_MAX}"));
        }

        // Truncate the error, because it may quote an arbitrarily long name from the file.
        let read = || {
            crate::model_store::resolve(file, text)
                .map_err(|error| format!("{file}: {:.300}", error.to_string()))
        };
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
        let LoadedModel { scorer, names, has_samples } = self.loaded_model(definition)?;
        let file = definition.file.get_ref();
        let offset = definition.file.span().start;
        let kinds = &scorer.model().inputs;
        let texts = self.model_inputs(definition);
        if texts.len() != kinds.len() {
            let expected = kinds.len();
            let actual = texts.len();
            return Err(format!("{file} was trained with {expected} inputs, but `inputs` has {actual}"));
        }

        let mut inputs = Vec::new();
        for (position, (input, kind)) in texts.iter().zip(kinds).enumerate() {
            let text = input.get_ref();
            match compiler.model_input(text, *kind) {
                Ok(input) => inputs.push(input),
                Err(error) if definition.inputs.is_none() => {
                    let message =
                        format!("{file} needs a feature `{text}`, or a list of `inputs`: {}", error.message);
                    self.diagnostics.expression_error(offset, error.kind, message);
                }
                Err(error) => self.diagnostics.error_in_text(input.span(), error),
            }

            // The model produces scores even for misordered inputs, so the problem is easy to miss.
            let trained = names.iter().position(|name| name.get_ref() == text);
            if let Some(trained) = trained.filter(|trained| *trained != position) {
                let here = position + 1;
                let there = trained + 1;
                let message = format!(
                    "`{text}` is input {here} here, but was input {there} in training; reorder `inputs`"
                );
                self.diagnostics.mistake(input.span().start, message);
            }
        }

        compiler.define_model(name, scorer.clone(), &inputs).map_err(|error| error.message)?;
        if !has_samples && inputs.len() == texts.len() {
            let remedy = format!(
                "write them with X[:100].assign(score=model.predict_proba(X[:100])[:, 1]).to_csv(\"{}\", \
                 index=False)",
                default_samples(file)
            );

            if let Some(version) = &scorer.model().untested_version {
                let cause = format!("{file} is from {version}, which is newer than Tollgate was tested with");
                self.diagnostics.mistake(offset, format!("{cause}, so it needs samples; {remedy}"));
            } else {
                let effect = "its scores are not checked against the training library";
                self.diagnostics.warning(offset, format!("{file} has no samples, so {effect}; {remedy}"));
            }
        }

        Ok(())
    }

    /// Returns a model's input expressions, which default to the names used in training.
    pub(super) fn model_inputs<'d>(&self, definition: &'d ModelDefinition) -> &'d [Spanned<String>] {
        let default = || self.loaded_model(definition).ok().map(|loaded| &loaded.names[..]);
        definition.inputs.as_deref().or_else(default).unwrap_or_default()
    }

    fn loaded_model<'d>(&self, definition: &'d ModelDefinition) -> Result<&'d LoadedModel, String> {
        definition.loaded.get_or_init(|| self.load_model(definition)).as_ref().map_err(String::clone)
    }

    fn load_model(&self, definition: &ModelDefinition) -> Result<LoadedModel, String> {
        let pack = self.context.pack;
        let cache = &self.context.models;
        let file = definition.file.get_ref();

        let model = cache.get(pack, file)?;
        let scorer = Scorer::new(model.clone(), definition.class, definition.missing);
        let mut scorer = scorer.map_err(|error| format!("{file}: {error}"))?;
        cache.charge(model.input_names.iter().map(String::len).sum(), 0)?;

        let mut names = model.input_names.clone();
        let samples_file = match &definition.samples {
            Some(name) => Some(find_file(&pack.files, name.get_ref()).map_err(|error| error.to_string())?),
            None => find_file(&pack.files, &default_samples(file)).ok(),
        };

        if let Some((name, text)) = samples_file {
            // Charge before each step, so that an oversized file is rejected without doing the work.
            cache.charge(text.len(), 0)?;
            let samples = Samples::parse(text, &model).map_err(|error| format!("{name}: {error}"))?;
            cache.charge(0, samples.operations(&model))?;
            scorer = samples.verify(scorer).map_err(|error| format!("{name}: {error}"))?;
            if !are_identifiers(&names) {
                names = samples.names;
            }
        }

        if !are_identifiers(&names) && definition.inputs.is_none() {
            return Err(format!(
                "{file} does not name its {} inputs with identifiers; list them in `inputs`, or in the \
                     header of {}",
                model.inputs.len(),
                default_samples(file)
            ));
        }

        let names = names.into_iter().map(|name| Spanned::new(definition.file.span(), name)).collect();
        Ok(LoadedModel { scorer: scorer.into(), names, has_samples: samples_file.is_some() })
    }
}

/// A model that has passed the check of its samples, if it has any.
#[derive(Debug)]
pub(super) struct LoadedModel {
    scorer: Arc<Scorer>,
    /// The input names used in training, located at the `file` key.
    names: Vec<Spanned<String>>,
    has_samples: bool,
}

fn default_samples(file: &str) -> String {
    format!("{}.samples.csv", file.rsplit_once('.').map_or(file, |(stem, _)| stem))
}

/// Returns whether column names can serve as inputs. A name such as `0` or `a-b` is a valid expression too,
/// but has another meaning.
fn are_identifiers(names: &[String]) -> bool {
    let is_identifier = |name: &String| {
        name.starts_with(|first: char| !first.is_ascii_digit())
            && name.chars().all(|character| character.is_ascii_alphanumeric() || character == '_')
    };
    !names.is_empty() && names.iter().all(is_identifier)
}
