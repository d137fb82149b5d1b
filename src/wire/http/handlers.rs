//! Who answers a request at this node: a policy, or else the route of the server's own.

use super::policies;
use crate::status::node::Shared;
use axum::{
    Router,
    extract::Request,
    response::{IntoResponse, Response},
};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use std::sync::Arc;
use tollgate_procedures::rules::policy::is_server_path;

pub(super) struct Handlers {
    shared: Arc<Shared>,
    routes: TowerToHyperService<Router>,
}

impl Handlers {
    pub(super) fn new(shared: Arc<Shared>, routes: Router) -> Handlers {
        Handlers { shared, routes: TowerToHyperService::new(routes) }
    }

    /// The paths of policies come and go with deployments, so they are none of the routes.
    pub(super) async fn answer(&self, request: Request) -> Response {
        match is_server_path(request.uri().path()) {
            true => self.routes.call(request).await.into_response(),
            false => Box::pin(policies::decide(&self.shared, request)).await.into_response(),
        }
    }
}
