//! Handlers for `/api/v1/packs/{pack}/drafts`. A draft stores only the files that differ from its base
//! version, but requests and responses contain all files.

use crate::{
    AppState, HttpContext,
    arguments::{Author, Json, JsonBody, QueryParams, author_of},
    budget,
    error::{ApiError, Result},
    pack_edits::check_size,
    packs::{Files, analyze, candidate, deployed_pack, files_of},
    versions::{self, VersionReference},
};
use axum::{
    extract::{Extension, Path, State},
    http::StatusCode,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_api_http::{route, routing::Routes};
use tollgate_authoring::merge::{Side, merge};
use tollgate_config::limits;
use tollgate_node::{calls::system, security::Caller};
use tollgate_registry::{
    drafts::{CHANGES_BYTES_MAX, Draft, DraftDelete, DraftList, DraftRead, DraftWrite},
    stored_models::ModelRetain,
};
use tollgate_rules::{
    deploy::versions::Versions,
    model::{Ruleset, iso},
    model_store,
};
use tollgate_schema::catalog::PackDef;
use tollgate_services::rules::{deployment::version, pack_tests};
use utoipa::{IntoParams, ToSchema};

/// The new text by file name, or `None` for a deleted file.
type Changes = BTreeMap<String, Option<String>>;

pub(crate) fn routes() -> Routes {
    vec![
        route!(list_drafts, Read(Rules), Leader, Retry, reads_rows = false),
        route!(get_draft, Read(Rules), Leader, Retry, reads_rows = false),
        route!(save_draft, Change(Rules), Leader, Retry, reads_rows = false),
        route!(discard_draft, Change(Rules), Leader, Retry, reads_rows = false),
        route!(rebase_draft, Change(Rules), Leader, Retry, reads_rows = false),
    ]
}

/// Undeployed changes to a pack.
#[derive(Serialize, ToSchema)]
struct PackDraft {
    name: String,
    /// An opaque number that changes with every write. The next write must repeat it.
    revision: i64,
    /// The author of the last write.
    author: Option<String>,
    updated_at: String,
    /// The ruleset that the changes apply to. Send it as `If-Match` when you deploy the draft.
    base: String,
    base_version: Option<u32>,
    /// The ruleset of the draft's files.
    ruleset: String,
    /// Whether `base` is no longer active.
    stale: bool,
    /// The contents of all files by name. Omitted in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    files: Option<BTreeMap<String, String>>,
}

/// The drafts of a pack.
#[derive(Serialize, ToSchema)]
struct PackDraftList {
    drafts: Vec<PackDraft>,
}

/// The location of a draft.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct DraftPath {
    /// The pack name.
    pack: String,
    /// The draft name.
    name: String,
}

/// Access to the drafts of one pack.
struct Drafts<'a> {
    context: &'a HttpContext,
    pack: PackDef,
    active: Ruleset,
    versions: Versions,
}

impl<'a> Drafts<'a> {
    async fn load(context: &'a HttpContext, pack: &str) -> Result<Drafts<'a>> {
        budget::offload_handler().await;
        let pack = deployed_pack(context, pack)?;
        let versions = versions::read(context, &pack.name).await?;
        Ok(Drafts { context, active: tollgate_rules::ruleset(&pack), pack, versions })
    }

    fn describe(&self, draft: Draft, files: Option<Files>) -> PackDraft {
        let base = Ruleset(draft.base);
        PackDraft {
            name: draft.name,
            revision: draft.revision,
            author: draft.author,
            updated_at: iso(draft.revision),
            base: base.to_string(),
            base_version: self.versions.number(base),
            ruleset: Ruleset(draft.ruleset).to_string(),
            stale: base != self.active,
            files,
        }
    }

    async fn all(&self) -> Result<Vec<Draft>> {
        Ok(system::call(&self.context.router, Some(0), DraftList { pack: self.pack.name.clone() }).await?)
    }

    async fn list(&self) -> Result<Json<PackDraftList>> {
        let drafts = self.all().await?.into_iter().map(|draft| self.describe(draft, None));
        Ok(Json(PackDraftList { drafts: drafts.collect() }))
    }

    async fn base_files(&self, base: Ruleset) -> Result<Files> {
        if base == self.active {
            Ok(files_of(&self.pack))
        } else {
            Ok(files_of(&version(&self.context.rules, &self.pack, base).await?))
        }
    }

    /// Returns a draft and all of its files.
    async fn read(&self, name: &str) -> Result<(Draft, Files)> {
        let pack = &self.pack.name;
        let call = DraftRead { pack: pack.clone(), name: checked(name)? };
        let draft = system::call(&self.context.router, Some(0), call).await?;
        let draft =
            draft.ok_or_else(|| ApiError::not_found(format!("pack {pack} has no draft named {name}")))?;
        let changes: Changes = serde_json::from_str(&draft.changes).map_err(ApiError::internal)?;

        let mut files = self.base_files(Ruleset(draft.base)).await?;
        files.retain(|name, _| !changes.contains_key(name));
        files.extend(changes.into_iter().filter_map(|(name, text)| Some((name, text?))));
        Ok((draft, files))
    }

    /// Replaces the given revision of a draft.
    async fn write(
        &self,
        (name, revision): (&str, Option<i64>),
        author: Option<String>,
        base: Ruleset,
        files: Files,
    ) -> Result<Json<PackDraft>> {
        check_size(&files)?;
        let before = self.base_files(base).await?;
        let router = &self.context.router;
        let changed = before.keys().chain(files.keys()).filter(|name| before.get(*name) != files.get(*name));
        let changes: Changes = changed.map(|name| (name.clone(), files.get(name).cloned())).collect();

        let mut draft = Draft {
            pack: self.pack.name.clone(),
            name: checked(name)?,
            revision: revision.unwrap_or(0).max(-1),
            author,
            base: base.0,
            ruleset: tollgate_rules::ruleset(&candidate(String::new(), files.clone())?).0,
            changes: serde_json::json!(changes).to_string(),
        };
        if draft.changes.len() > CHANGES_BYTES_MAX {
            let reason = format!("the changed files exceed {CHANGES_BYTES_MAX} bytes as JSON");
            return Err(ApiError::parameter("files", reason));
        }

        let written = system::call(router, Some(0), DraftWrite { draft: draft.clone() }).await?;
        draft.revision = written.ok_or_else(|| draft_changed(name))?;

        // An uploaded model would otherwise expire before the draft. A missing one is a validation error.
        let models: Vec<_> =
            changes.values().flatten().filter_map(|text| model_store::referenced_hash(text)).collect();
        for hash in models.into_iter().take(limits::PACK_MODEL_REFERENCES_MAX) {
            let _ = system::call(router, Some(0), ModelRetain { sha256: hash.to_string() }).await;
        }

        Ok(Json(self.describe(draft, Some(files))))
    }

    async fn delete(&self, name: &str, revision: i64) -> Result<bool> {
        let call =
            DraftDelete { pack: self.pack.name.clone(), name: checked(name)?, revision: revision.max(0) };
        Ok(system::call(&self.context.router, Some(0), call).await?)
    }
}

fn checked(name: &str) -> Result<String> {
    if name.len() > 128 || name.contains(char::is_control) {
        return Err(ApiError::parameter("name", "use at most 128 bytes and no control characters"));
    }
    Ok(name.to_string())
}

fn draft_changed(name: &str) -> ApiError {
    let text = format!(
        "draft {name} was saved, deployed or discarded by another request; read it again for its revision"
    );
    ApiError::new(StatusCode::CONFLICT, "draft_changed", text)
}

/// Deletes the drafts whose changes are now active.
pub(crate) async fn remove_deployed(context: &HttpContext, pack: &str) -> Result<()> {
    let drafts = Drafts::load(context, pack).await?;
    for draft in drafts.all().await? {
        if draft.ruleset != drafts.active.0 {
            continue;
        }

        // The ruleset does not cover test files.
        let mut deployed = files_of(&drafts.pack);
        deployed.extend(pack_tests::stored(&context.rules, pack, drafts.active).await?);
        let (_, files) = drafts.read(&draft.name).await?;
        if files.iter().all(|(name, text)| deployed.get(name) == Some(text)) {
            drafts.delete(&draft.name, draft.revision).await?;
        }
    }

    Ok(())
}

/// List the drafts of a pack
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/drafts",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name.")),
    responses((status = 200, description = "The drafts, ordered by name.", body = PackDraftList)),
)]
async fn list_drafts(State(context): AppState, Path(pack): Path<String>) -> Result<Json<PackDraftList>> {
    Drafts::load(&context, &pack).await?.list().await
}

/// Get a draft
#[utoipa::path(
    get,
    path = "/api/v1/packs/{pack}/drafts/{name}",
    tag = "packs",
    params(DraftPath),
    responses((status = 200, description = "The draft and its files.", body = PackDraft)),
)]
async fn get_draft(State(context): AppState, Path(path): Path<DraftPath>) -> Result<Json<PackDraft>> {
    let drafts = Drafts::load(&context, &path.pack).await?;
    let (draft, files) = drafts.read(&path.name).await?;
    Ok(Json(drafts.describe(draft, Some(files))))
}

/// The new contents of a draft.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DraftUpdate {
    /// The contents of all files by name. They do not have to compile.
    pub files: BTreeMap<String, String>,
    pub base: VersionReference,
    /// The revision to replace. Omit it to create the draft.
    pub revision: Option<i64>,
    /// The author to record if authentication is disabled.
    #[schema(value_type = Option<String>)]
    pub author: Option<Author>,
}

/// Create or replace a draft
#[utoipa::path(
    put,
    path = "/api/v1/packs/{pack}/drafts/{name}",
    tag = "packs",
    params(DraftPath),
    request_body = DraftUpdate,
    responses((status = 200, description = "The saved draft.", body = PackDraft)),
)]
async fn save_draft(
    State(context): AppState,
    Path(path): Path<DraftPath>,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<DraftUpdate>,
) -> Result<Json<PackDraft>> {
    let drafts = Drafts::load(&context, &path.pack).await?;
    let base = request.base.resolve(&context, &drafts.pack.name, "base").await?;
    if drafts.versions.number(base).is_none() {
        let reason = format!("ruleset {base} has never been active; specify the version that you edited");
        return Err(ApiError::parameter("base", reason));
    }

    drafts
        .write((&path.name, request.revision), author_of(&caller, request.author), base, request.files)
        .await
}

/// The precondition for discarding a draft.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct DiscardParams {
    /// The current revision.
    revision: i64,
}

/// Discard a draft
#[utoipa::path(
    delete,
    path = "/api/v1/packs/{pack}/drafts/{name}",
    tag = "packs",
    params(DraftPath, DiscardParams),
    responses((status = 200, description = "The remaining drafts.", body = PackDraftList)),
)]
async fn discard_draft(
    State(context): AppState,
    Path(path): Path<DraftPath>,
    QueryParams(DiscardParams { revision }): QueryParams<DiscardParams>,
) -> Result<Json<PackDraftList>> {
    let drafts = Drafts::load(&context, &path.pack).await?;
    if drafts.delete(&path.name, revision).await? {
        drafts.list().await
    } else {
        Err(draft_changed(&path.name))
    }
}

/// The options of a rebase.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DraftRebase {
    /// The current revision.
    revision: i64,
    prefer: Option<Side>,
    /// The author to record if authentication is disabled.
    #[schema(value_type = Option<String>)]
    author: Option<Author>,
}

/// Merge the active version into a draft
///
/// Fails with `merge_conflict` if both have changed the same or adjacent lines, unless `prefer` is set.
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/drafts/{name}/rebase",
    tag = "packs",
    params(DraftPath),
    request_body = DraftRebase,
    responses((status = 200, description = "The draft, based on the active version.", body = PackDraft)),
)]
async fn rebase_draft(
    State(context): AppState,
    Path(path): Path<DraftPath>,
    Extension(caller): Extension<Caller>,
    JsonBody(DraftRebase { revision, prefer, author }): JsonBody<DraftRebase>,
) -> Result<Json<PackDraft>> {
    let drafts = Drafts::load(&context, &path.pack).await?;
    let (draft, files) = drafts.read(&path.name).await?;
    let base = drafts.base_files(Ruleset(draft.base)).await?;
    let active = files_of(&drafts.pack);
    let merged = analyze(move || merge(&base, &files, &active, prefer)).await?.map_err(|conflicts| {
        let text = format!(
            "the draft and the active version change the same lines of {:.500}; set `prefer` to draft or \
             active",
            conflicts.join(", ")
        );
        ApiError::new(StatusCode::CONFLICT, "merge_conflict", text)
    })?;

    drafts.write((&path.name, Some(revision)), author_of(&caller, author), drafts.active, merged).await
}
