//! The handler for `/api/v1/packs/{pack}/edit`, which edits and describes pack files without storing them.

use crate::{
    AppState,
    arguments::{Json, JsonBody},
    error::{ApiError, Result},
    packs::{Files, PackCheck, analyze, candidate, check_files, deployed_pack, files_of},
};
use axum::extract::{Path, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_api_http::{
    route,
    routing::{Idempotency, Routes},
};
use tollgate_authoring::editing::{
    self, PolicyEdit,
    outline::{self, PolicyOutline, RuleFunction},
};
use tollgate_node::calls::models;
use tollgate_registry::Registry;
use tollgate_schema::ddl::DDL_BYTES_MAX;
use utoipa::ToSchema;

/// The maximum number of edits in a request, because each one parses the files again.
const EDITS_MAX: usize = 16;

/// Pack files and the edits to apply to them.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PackEditRequest {
    /// The file contents by name. The default is the active version.
    files: Option<BTreeMap<String, String>>,
    /// The policy to edit. Required with `edits`.
    policy: Option<String>,
    /// Up to 16 edits, which are applied in order.
    #[serde(default)]
    edits: Vec<PolicyEdit>,
}

/// The edited files, with their diagnostics and rules.
#[derive(Serialize, ToSchema)]
pub(crate) struct EditedPack {
    /// The file contents by name.
    files: BTreeMap<String, String>,
    /// The statements that were appended to `schema.sql` because the edited rules need them.
    added_indexes: Vec<String>,
    #[serde(flatten)]
    check: PackCheck,
    /// The policies whose files are valid TOML.
    policies: Vec<PolicyOutline>,
    functions: Vec<RuleFunction>,
}

pub(crate) fn routes() -> Routes {
    vec![route!(
        edit_pack,
        Read(Rules),
        Leader,
        Retry,
        reads_rows = false,
        idempotency = Idempotency::Inherent
    )]
}

/// List or edit the rules in pack files
///
/// Preserves comments and formatting. Nothing is stored: save the returned files as a draft, or deploy them.
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/edit",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name.")),
    request_body = PackEditRequest,
    responses((status = 200, description = "The files, even if they have errors.", body = EditedPack)),
)]
async fn edit_pack(
    State(context): AppState,
    Path(name): Path<String>,
    JsonBody(PackEditRequest { files, policy, edits }): JsonBody<PackEditRequest>,
) -> Result<Json<EditedPack>> {
    if edits.len() > EDITS_MAX {
        return Err(ApiError::parameter("edits", format!("send at most {EDITS_MAX} edits per request")));
    }
    if policy.is_none() && !edits.is_empty() {
        return Err(ApiError::parameter("policy", "specify the policy to edit"));
    }

    let registry = context.router.registry();
    let active = deployed_pack(&context, &name)?;
    let files = files.unwrap_or_else(|| files_of(&active));
    check_size(&files)?;

    let _models = models::load(&context.router, &candidate(active.name.clone(), files.clone())?).await?;
    analyze(move || edit(&registry, &active.name, files, &policy.unwrap_or_default(), &edits))
        .await?
        .map(Json)
}

/// Rejects files that are too large to deploy.
pub(crate) fn check_size(files: &Files) -> Result<()> {
    let bytes: usize = files.iter().map(|(name, text)| name.len() + text.len()).sum();
    if bytes > DDL_BYTES_MAX {
        return Err(ApiError::parameter(
            "files",
            format!("the files total {bytes} bytes; the limit is {DDL_BYTES_MAX}"),
        ));
    }

    Ok(())
}

fn edit(
    active: &Registry,
    pack: &str,
    mut files: Files,
    policy: &str,
    edits: &[PolicyEdit],
) -> Result<EditedPack> {
    for edit in edits {
        editing::apply(&mut files, policy, edit).map_err(|reason| ApiError::parameter("edits", reason))?;
        check_size(&files)?;
    }

    let compile =
        |files: &Files| candidate(pack.to_string(), files.clone()).map(|pack| check_files(active, &pack));
    let (mut check, mut compiled) = compile(&files)?;
    let findings = if edits.is_empty() { &[] } else { &check.findings[..] };
    let added_indexes = editing::add_missing_indexes(&mut files, findings);
    if !added_indexes.is_empty() {
        (check, compiled) = compile(&files)?;
    }

    let registry = compiled.as_ref().unwrap_or(active);
    let policies =
        outline::policies(pack, &files, &check.findings, (registry.policies(), registry.catalog()));
    Ok(EditedPack { files, added_indexes, check, policies, functions: outline::functions() })
}
