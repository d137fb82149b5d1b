//! `tollgate rules models`, and the transfer of model files to and from a server.

use super::api::{Api, cell, path, table};
use crate::cli::{options, output::progress_bar};
use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use std::{path::PathBuf, process::ExitCode};
use tollgate_api_http::model_files::{ModelChunk, ModelFile, ModelFileList, ModelUpload};
use tollgate_node::settings::packs;
use tollgate_registry::stored_models::CHUNK_BYTES;
use tollgate_rules::model_store;
use tollgate_schema::catalog::PackDef;

const ENDPOINT: &str = "model-files";

#[derive(Args)]
pub(super) struct Models {
    /// Upload a model file and print the reference to it; `deploy` does this automatically
    #[arg(long, value_name = "FILE", value_parser = options::path(), conflicts_with = "remove")]
    upload: Option<PathBuf>,
    /// Remove a model file; you can no longer roll back to it or explain its decisions
    #[arg(long, value_name = "SHA256")]
    remove: Option<String>,
    #[command(flatten)]
    api: Api,
}

impl Models {
    pub(super) fn run(self) -> Result<ExitCode> {
        let Models { upload, remove, api } = self;
        if let Some(file) = upload {
            let bytes = packs::read_model(&file)?;
            let hash = model_store::hash(&bytes);
            let model = upload_file(&api, &file.display().to_string(), &hash, &bytes)?;
            return api.print(&model, |_| format!("sha256:{hash}"));
        }

        if let Some(text) = remove {
            let hash = model_store::referenced_hash(&text).unwrap_or(&text);
            return api.print(&api.delete::<ModelFile>(&path(&[ENDPOINT, hash]))?, |_| {
                format!("removed model {hash}")
            });
        }

        api.print(&api.get(&path(&[ENDPOINT]))?, |list: &ModelFileList| {
            table(
                &list.models,
                &[
                    ("sha256", |model| cell(&model.sha256)),
                    (">bytes", |model| cell(&model.bytes)),
                    ("complete", |model| cell(&model.complete)),
                    ("used at", |model| cell(&model.used_at)),
                    ("packs", |model| cell(&model.packs)),
                ],
            )
        })
    }
}

/// Uploads the model files of a local pack, skipping the chunks that the server already has.
pub(super) fn upload(api: &Api, pack: &PackDef) -> Result<()> {
    for (file, hash) in model_store::references(pack) {
        if let Some(bytes) = model_store::local(hash) {
            upload_file(api, file, hash, &bytes).with_context(|| format!("cannot upload model {file}"))?;
        }
    }
    Ok(())
}

fn upload_file(api: &Api, file: &str, hash: &str, bytes: &[u8]) -> Result<ModelFile> {
    let mut model: ModelFile =
        api.post(&path(&[ENDPOINT, hash]), &ModelUpload { bytes: bytes.len() as u64 })?;
    let bar = progress_bar().with_message(format!("uploading {file}"));
    bar.set_length(bytes.len().div_ceil(CHUNK_BYTES) as u64);

    for (chunk, content) in (0_u64..).zip(bytes.chunks(CHUNK_BYTES)).skip(model.chunks as usize) {
        bar.set_position(chunk);
        let body = ModelChunk { data: STANDARD.encode(content) };
        model = api.post(&path(&[ENDPOINT, hash, &chunk.to_string()]), &body)?;
    }

    Ok(model)
}

/// Downloads a model file and verifies its hash.
pub(super) fn download(api: &Api, file: &str, hash: &str) -> Result<Vec<u8>> {
    let list: ModelFileList = api.get(&path(&[ENDPOINT]))?;
    let model = list.models.iter().find(|model| model.sha256 == hash);
    let chunks = model.with_context(|| model_store::missing(hash))?.chunks;

    let bar = progress_bar().with_message(format!("downloading {file}"));
    let mut bytes = Vec::new();

    bar.set_length(chunks.into());
    for chunk in bar.wrap_iter(0..chunks) {
        let ModelChunk { data } = api.get(&path(&[ENDPOINT, hash, &chunk.to_string()]))?;
        STANDARD.decode_vec(data, &mut bytes)?;
    }

    ensure!(model_store::hash(&bytes) == hash, "the download of {file} does not match its hash; try again");
    Ok(bytes)
}
