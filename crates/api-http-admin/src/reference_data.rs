//! `GET /api/v1/status/reference-data`: summarizes the data that all cells of a deployment should share.

use crate::{
    AppState,
    arguments::Json,
    error::{ApiError, Result},
};
use axum::extract::{Extension, State};
use std::time::Duration;
use tollgate_api_http::{route, routing::Routes};
use tollgate_node::{
    calls::request::{Lane, run_blocking},
    security::Caller,
};
use tollgate_registry::privileges::Permission;
use tollgate_services::status::reference_data::ReferenceData;
use tollgate_storage::tier::DiskError;
use tollgate_sys::clock;

const READ_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn routes() -> Routes {
    vec![route!(get_reference_data, Read(Monitor), Leader, Retry)]
}

/// Get the sizes and checksums of a cell's lists and reference tables
#[utoipa::path(
    get, path = "/api/v1/status/reference-data", tag = "monitoring",
    responses((status = 200, description = "The summaries, if this is a cell", body = ReferenceData))
)]
async fn get_reference_data(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
) -> Result<Json<ReferenceData>> {
    let gather = move || -> Result<ReferenceData> {
        let Some(cell) = context.router.ring().cell() else { return Ok(ReferenceData::default()) };
        let views = context.executors.freeze_all(READ_SNAPSHOT_TIMEOUT);
        let views = views.map_err(|error| ApiError::unavailable("unavailable", format!("{error:#}")))?;
        let views = views.into_iter().map(|view| view.rows).collect();

        let registry = context.router.registry();
        let key = &cell.ownership.key;
        DiskError::catch(|| ReferenceData::gather(views, registry.policies(), key, clock::wall_us()))
            .map_err(ApiError::internal)
    };
    let mut data = run_blocking(Lane::Query, gather).await??;

    // The checksum of a short list would confirm a guess of its entries.
    if !caller.privileges().has(Permission::Personal) {
        data.summaries.values_mut().for_each(|summary| summary.checksum = None);
    }
    Ok(Json(data))
}
