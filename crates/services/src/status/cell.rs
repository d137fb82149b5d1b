//! The role of a cluster among the [cells](tollgate_schema::cell) of a deployment.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_node::calls::router::CallRouter;
use tollgate_protocol::http::CellAddress;

/// The settings and the rules of a cell.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CellStatus {
    pub name: String,
    #[serde(flatten)]
    pub layout: CellLayout,
    /// The active ruleset of each pack.
    pub rulesets: BTreeMap<String, String>,
}

/// The settings that all cells of a deployment share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CellLayout {
    /// The column that assigns rows and calls to cells.
    pub key: String,
    pub partitioner: String,
    pub topic_partitions: u16,
    /// All cells, ordered by name.
    pub map: Vec<CellAddress>,
}

impl CellStatus {
    /// Returns `None` if the cluster holds all keys.
    pub fn gather(router: &CallRouter) -> Option<CellStatus> {
        let cell = router.ring().cell()?;
        let mut map = Vec::from_iter(cell.cells.iter().map(CellAddress::from));
        map.sort_by(|left, right| left.name.cmp(&right.name));
        let layout = CellLayout {
            key: cell.ownership.key.clone(),
            partitioner: cell.ownership.partitioner.name().to_string(),
            topic_partitions: cell.ownership.topic_partitions,
            map,
        };

        let registry = router.registry();
        let rulesets =
            registry.policies().iter().map(|policy| (policy.id.pack.clone(), policy.id.ruleset.to_string()));
        Some(CellStatus { name: cell.name.clone(), layout, rulesets: rulesets.collect() })
    }
}
